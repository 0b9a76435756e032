"""The options of ``python -m quorate.bench.growth``, and what its sections share."""

from __future__ import annotations

import argparse
import shutil
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from quorate.bench.harness.programs.arguments import count, counts, directory, new_file, number, numbers


@dataclass(kw_only=True)
class Options:
    """All options with their defaults, by the names on the command line."""

    only: Sequence[str] = ("state", "bytes", "snapshot", "compaction", "load", "idle")
    sizes: Sequence[float] = ()
    value_bytes: int = 4000
    entries: Sequence[float] = ()
    small_bytes: int = 100
    seconds: float = 10.0
    values: Sequence[int] = (128, 4096)
    percent: Sequence[float] = (10, 50, 80)
    compaction_seconds: float = 60.0
    compaction_keys: int = 200_000
    idle_seconds: float = 20.0
    idle_groups: Sequence[int] = (16, 200)
    missed: Sequence[int] = (200_000, 500, 100_000, 4)
    scales: Sequence[float] = (0.01, 0.1, 1)
    memory_mb: float = 512
    size_minutes: float = 60
    groups: int = 16
    nodes: int = 3
    port: int | None = None
    data: Path | None = None
    json: Path | None = None
    report: Path | None = None
    read: Path | None = None

    @property
    def states(self) -> list[tuple[int, int]]:
        """States to measure: entries, and bytes of each value."""
        sizes = self.sizes or (() if self.entries else (0.1, 0.5, 1.0))
        large = [(max(round(size * 1e9 / self.value_bytes), 1), self.value_bytes) for size in sizes]
        return large + [(round(millions * 1e6), self.small_bytes) for millions in self.entries]


def parse(given: Sequence[str] | None, sections: Iterable[str], description: str | None) -> Options:
    """Reads the command line. Exits if it is wrong."""
    parser = argparse.ArgumentParser(prog="python -m quorate.bench.growth", description=description)
    usual = Options()

    def add(flag: str, text: str, **more: Any) -> None:
        value = getattr(usual, flag.removeprefix("--").replace("-", "_"))
        shown = ",".join(map(str, value)) if isinstance(value, tuple) else value
        parser.add_argument(flag, help=f"{text} ({shown})" if shown else text, **more)

    def names(text: str) -> list[str]:
        for name in text.split(","):
            if name not in sections:
                raise argparse.ArgumentTypeError(f"unknown section {name!r}: one of {', '.join(sections)}")
        return text.split(",")

    def missed(text: str) -> list[int]:
        if len(found := counts(text)) != 4:
            raise argparse.ArgumentTypeError(f"{text!r}: expected four numbers separated by commas")
        return found

    add("--only", "sections to measure", type=names, metavar="NAMES")
    add("--sizes", "sizes of states; 0.1,0.5,1 unless --entries is given", type=numbers, metavar="GB")
    add("--value-bytes", "size of a value in these states", type=count)
    add("--entries", "states of small entries, by their number", type=numbers, metavar="MILLIONS")
    add("--small-bytes", "size of a value in these states", type=count)
    add("--seconds", "length of each load", type=number)
    add("--values", "sizes of values in the section bytes", type=counts, metavar="BYTES")
    add("--percent", "loads of the section load, relative to the peak", type=numbers)
    add("--compaction-seconds", "length of the load in the section compaction", type=number)
    add("--compaction-keys", "keys that it writes", type=count)
    add("--idle-seconds", "how long idle nodes are observed", type=number)
    add("--idle-groups", "groups of idle nodes", type=counts, metavar="GROUPS")
    add(
        "--missed",
        "what a node misses in the section snapshot",
        type=missed,
        metavar="PUTS,BYTES,KEYS,GROUPS",
    )
    add("--scales", "scales of the section size; 1 is ten times the usual", type=numbers)
    add("--memory-mb", "memory limit of each node in the section size", type=number, metavar="MB")
    add("--size-minutes", "time limit for each scale", type=number, metavar="MINUTES")
    add("--groups", "groups of all other clusters", type=count)
    add("--nodes", "nodes of clusters under load, and of idle ones", type=count)
    add("--port", "port of the first node; by default a free one", type=count)
    add(
        "--data", "directory for the nodes' data, which are removed at the end", type=directory, metavar="DIR"
    )
    add("--json", "keep the figures in this file", type=new_file, metavar="FILE")
    add("--report", "write a page with tables and plots", type=new_file, metavar="PAGE.html")
    add("--read", "measure nothing, and show the figures in this file", type=Path, metavar="FILE")
    return parser.parse_args(given, namespace=usual)


class SectionFailed(Exception):
    """A section could not be measured, and the text says why."""


def require_space(where: Path, needed_bytes: float) -> None:
    """Raises SectionFailed if a disk has less free space."""
    free = shutil.disk_usage(where).free
    if free < needed_bytes:
        raise SectionFailed(
            f"{needed_bytes / 1e9:.1f} GB are needed in {where}, {free / 1e9:.1f} GB are free: "
            "name another directory with --data, or smaller sizes"
        )

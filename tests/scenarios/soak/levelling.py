"""Measures memory, descriptors and disk, and judges whether they level off."""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from statistics import median
from typing import Final

JUDGED_FROM_S: Final = 3600.0
"""Histories fill for 15 minutes, and so do caches and write buffers. Shorter runs cannot level off."""
ALLOWED: Final = {
    "MiB of memory": (0.04, 2),
    "descriptors": (0.0, 8),
    "open tables": (0.0, 32),
    "MiB on disk": (0.2, 16),
    "rows": (0.1, 500),
}
"""By unit, the growth that passes for noise: a share, and an amount on top of it. A column family collects 8
tables before it compacts them, in each of a host's two stores. That would hide a leak of sockets, or pass for
one, so tables do not count as descriptors."""


def _anonymous_mib(pid: int) -> float:
    """Leaves out the pages of mapped files. They grow as rare code runs, and the kernel can drop them."""
    return int(Path(f"/proc/{pid}/status").read_text().partition("RssAnon:")[2].split()[0]) / 1024


def _open_files(pid: int) -> Iterator[str]:
    for link in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):  # The process has just closed it.
            yield os.readlink(link)


class Measurements:
    """Series of samples, each named by what was measured and the unit."""

    def __init__(self) -> None:
        self._series: Final[dict[tuple[str, str], list[tuple[float, float]]]] = defaultdict(list)

    def add(self, what: str, unit: str, at_s: float, value: float) -> None:
        self._series[what, unit].append((at_s, value))

    def latest_s(self, what: str, unit: str) -> float:
        """The time of a series' last sample; 0 if it has none."""
        samples = self._series.get((what, unit))
        return samples[-1][0] if samples else 0.0

    def add_processes(self, what: str, at_s: float, pids: Iterable[int]) -> None:
        with suppress(FileNotFoundError, ProcessLookupError, IndexError):  # One of them has just ended.
            used = [(_anonymous_mib(pid), [*_open_files(pid)]) for pid in pids]
            self.add(what, "MiB of memory", at_s, sum(memory for memory, _ in used))
            files = [file for _, files in used for file in files]
            # The name of a deleted table ends in "(deleted)", so such a leak counts as descriptors.
            tables = sum(file.endswith(".sst") for file in files)
            self.add(what, "descriptors", at_s, len(files) - tables)
            self.add(what, "open tables", at_s, tables)

    def add_directory(self, what: str, at_s: float, directory: Path) -> None:
        size = 0
        for folder, _, files in os.walk(directory):
            for file in files:
                with suppress(FileNotFoundError):  # A compaction has just deleted it.
                    size += Path(folder, file).stat().st_size
        self.add(what, "MiB on disk", at_s, size / 2**20)

    def quarters(self, seconds: float) -> dict[tuple[str, str], list[float | None]]:
        """The median of each quarter of a run, which evens out compactions. None: it has no sample."""
        found = {}
        for name, samples in sorted(self._series.items()):
            parts = [[value for at_s, value in samples if 4 * at_s // seconds == part] for part in range(4)]
            found[name] = [median(part) if part else None for part in parts]
        return found

    def problems(self, seconds: float, judged: Iterable[str]) -> Iterator[str]:
        """Compares the last quarter with the two before it. The first has the upgrade and the warm-up."""
        quarters = self.quarters(seconds)
        for wanted in judged:
            if not any(what == wanted for what, _ in quarters):
                yield f"{wanted} was never measured"
        for (what, unit), (_, *figures) in quarters.items():
            share, amount = ALLOWED[unit]
            if what not in judged:
                continue
            if None in figures:
                yield f"{what}: a quarter has no sample of {unit}"
            elif figures[-1] > (before := max(figures[:-1])) * (1 + share) + amount:
                yield f"{what} does not level off: {figures[-1]:.0f} {unit} after {before:.0f}"

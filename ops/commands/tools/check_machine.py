"""``quorate check perf`` checks a computer, ``quorate check data`` the data of a stopped node."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from time import monotonic
from typing import Annotated, Final

from quorate.ops.cli.arguments import GLOBAL, Positive
from quorate.ops.cli.exits import DONE, FAILED, USAGE, Failure, notice, one_line
from quorate.ops.cli.output import Column, Format, write_answer, write_line, write_rows
from quorate.ops.cli.program import Parameter
from quorate.ops.cli.values import show_bytes
from quorate.ops.nodes.config import GROUPS_DEFAULT
from quorate.ops.nodes.fitness import judge, measure

Written = Annotated[Format, Parameter(name=["--write", "-w"], group=GLOBAL)]
DataDirectory = Annotated[Path, Parameter(metavar="DIR")]
PROGRESS_S: Final = 2.0
_FINDINGS: Final = ("check", "found", "verdict", "reason")
_PARTS: Final = ("part", Column("rows"), Column("bytes", show_bytes), "fault")


def perf(
    directory: DataDirectory = Path(), /, *, groups: Positive = GROUPS_DEFAULT, write: Written = "table"
) -> int:
    """Check whether this computer is fit for a node: disk, processors, Python, clock, limits, memory.

    It takes about four seconds. Run it while the computer does its usual work. Exit code 0: fit, perhaps with
    weak points. 1: not fit.

    Parameters
    ----------
    directory
        Directory for the node's data, or one on the same disk. Default: the current directory.
    groups
        Number of groups that the node will have.
    write
        Output format.
    """
    if not directory.is_dir():
        raise Failure(f"{directory} is not a directory; name one on the disk for the data", USAGE)
    if not os.access(directory, os.W_OK):
        raise Failure(f"{directory} cannot be written: run the check as the node's user", USAGE)
    findings = judge(measure(directory), groups)
    bad = [one.check for one in findings if one.verdict == "unfit"]
    if write in ("json", "jsonl"):
        write_answer(write, {"fit": not bad, "findings": [one._asdict() for one in findings]})
    else:
        write_rows(write, _FINDINGS, [one._asdict() for one in findings])
    if bad:
        raise Failure(f"this computer is not fit for a node: {', '.join(bad)}", FAILED)
    return DONE


def data(directory: DataDirectory, /, *, write: Written = "table") -> int:
    """Read all data of a stopped node, and verify its checksums. This changes nothing.

    Exit code 0: the data is sound. 1: it is damaged, or cannot be read.

    Parameters
    ----------
    directory
        The node's data directory.
    write
        Output format.
    """
    from quorate.shards.ports.store import StoreDamaged, StoreFailed  # loads the store
    from quorate.shards.store.directory import DirectoryRefused
    from quorate.shards.store.verifying import verify

    try:
        parts = [one._asdict() for one in verify(directory, _progress())]
    except (DirectoryRefused, StoreDamaged, StoreFailed) as error:
        raise Failure(str(error)) from None
    except OSError as error:
        raise Failure(one_line(error)) from None
    faults = [one["fault"] for one in parts if one["fault"]]
    if write in ("json", "jsonl"):
        write_answer(write, {"sound": not faults, "parts": parts})
    else:
        write_rows(write, _PARTS, parts)
    if faults:
        raise Failure(f"{directory} is damaged: {faults[0]}; replace the node, see docs/operations.md")
    if write == "table":
        write_line(f"sound: {sum(one['rows'] or 0 for one in parts)} rows")
    return DONE


def _progress() -> Callable[[int], None]:
    """Reports the number of rows on standard error every few seconds."""
    last = monotonic()

    def tell(rows: int) -> None:
        nonlocal last
        if monotonic() - last > PROGRESS_S:
            last = monotonic()
            notice(f"{rows} rows verified")

    return tell

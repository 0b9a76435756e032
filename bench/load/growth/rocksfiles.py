"""Reads from RocksDB's files how much write-ahead logs grew, and when flushes and compactions ran."""

from __future__ import annotations

import re
import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

LOOK_SECONDS: Final = 0.02
"""How often file sizes are polled. After its last write, a write-ahead log exists for longer than this, until
its rows are flushed, so its final size is always seen."""
_EVENT: Final = re.compile(r"EVENT_LOG_v1 (\{.*\})")
KINDS: Final = ("flush", "compaction")


def databases(directory: Path) -> list[Path]:
    """Returns the RocksDB directories of the nodes whose data is under ``directory``."""
    return sorted(directory.glob("*/rocks"))


class WalGrowth:
    """Tracks the size of write-ahead logs from a background thread."""

    def __init__(self, databases: Sequence[Path]) -> None:
        self._databases: Final = databases
        self._sizes: Final[dict[Path, int]] = {}
        self._is_over: Final = threading.Event()
        self._look()
        self._first: Final = dict(self._sizes)
        self._thread: Final = threading.Thread(target=self._follow, daemon=True)
        self._thread.start()

    def _follow(self) -> None:
        while not self._is_over.wait(LOOK_SECONDS):
            self._look()

    def _look(self) -> None:
        for database in self._databases:
            for file in database.glob("*.log"):
                try:
                    self._sizes[file] = file.stat().st_size
                except FileNotFoundError:
                    continue  # The file was deleted after it was listed. Its last known size counts.

    def stop(self) -> int:
        """Ends the thread. Returns by how many bytes all logs grew."""
        self._is_over.set()
        self._thread.join()
        self._look()
        return sum(size - self._first.get(file, 0) for file, size in self._sizes.items())


class Job(NamedTuple):
    """A flush or a compaction. Times are those of ``time.time``."""

    kind: str
    """One of ``KINDS``."""
    began: float
    ended: float
    written_bytes: int


def jobs(database: Path, since: float) -> list[Job]:
    """Returns the flushes and compactions that ended after ``since``. The database must be closed, so that
    its log is complete. Raises ValueError if the log does not reach back that far."""
    files = sorted(database.glob("LOG.old.*"), key=lambda file: int(file.suffix[1:]))
    files.append(database / "LOG")
    if _began(files[0]) > since:
        raise ValueError(f"{files[0]} and later ones do not reach back to the start of the load")
    return [job for job in _jobs(_events(files)) if job.ended >= since]


def _began(file: Path) -> float:
    """Returns the timestamp of a log file's first line. Raises ValueError."""
    with file.open(errors="replace") as lines:
        return datetime.strptime(lines.readline().partition(" ")[0], "%Y/%m/%d-%H:%M:%S.%f").timestamp()


def _jobs(events: Iterable[Mapping[str, Any]]) -> list[Job]:
    found = []
    open_jobs: dict[int, tuple[str, float, int]] = {}
    for event in events:
        at, name, number = event["time_micros"] / 1e6, event["event"], event.get("job", 0)
        kind, _, what = name.partition("_")
        if kind in KINDS and what == "started":
            open_jobs[number] = (kind, at, 0)
        elif name == "table_file_creation" and number in open_jobs:
            of, began, written = open_jobs[number]
            open_jobs[number] = (of, began, written + event["file_size"])
        elif kind in KINDS and what == "finished" and number in open_jobs:
            found.append(Job(open_jobs[number][0], open_jobs[number][1], at, open_jobs.pop(number)[2]))
    return found


def _events(files: Iterable[Path]) -> Iterator[Mapping[str, Any]]:
    """Yields the JSON events in RocksDB's ``LOG`` files."""
    for file in files:
        for line in file.read_text(errors="replace").splitlines():
            if event := _EVENT.search(line):
                yield msgspec.json.decode(event[1], type=dict[str, Any])


def clipped(job: Job, began: float, ended: float) -> tuple[float, float] | None:
    """Returns the part of a job's duration that falls between ``began`` and ``ended``, as start and end in
    seconds after ``began``. Returns None if they do not overlap."""
    low, high = max(job.began, began), min(job.ended, ended)
    return (low - began, high - began) if low < high else None

"""Inspects RocksDB's files to find out how much the write-ahead logs grew, and when flushes and compactions
ran."""

from __future__ import annotations

import re
import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

POLL_SECONDS: Final = 0.02
"""The interval between polls of the file sizes. RocksDB keeps a finished write-ahead log until its rows are
flushed. That takes longer than this interval, so a poll always sees the log's final size."""
_EVENT: Final = re.compile(r"EVENT_LOG_v1 (\{.*\})")
KINDS: Final = ("flush", "compaction")


def find_databases(directory: Path) -> list[Path]:
    """Returns the RocksDB directories of the nodes whose data is under ``directory``."""
    return sorted(directory.glob("*/rocks"))


class WalGrowth:
    """Tracks the size of write-ahead logs from a background thread."""

    def __init__(self, databases: Sequence[Path]) -> None:
        self._databases: Final = databases
        self._sizes: Final[dict[Path, int]] = {}
        self._is_over: Final = threading.Event()
        self._record_sizes()
        self._initial_sizes: Final = dict(self._sizes)
        self._thread: Final = threading.Thread(target=self._poll_until_stopped, daemon=True)
        self._thread.start()

    def _poll_until_stopped(self) -> None:
        while not self._is_over.wait(POLL_SECONDS):
            self._record_sizes()

    def _record_sizes(self) -> None:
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
        self._record_sizes()
        return sum(size - self._initial_sizes.get(file, 0) for file, size in self._sizes.items())


class Job(NamedTuple):
    """A flush or a compaction. The times are ``time.time`` values."""

    kind: str
    """One of ``KINDS``."""
    began: float
    ended: float
    written_bytes: int


def read_jobs(database: Path, since: float) -> list[Job]:
    """Returns the flushes and compactions that ended after ``since``. The database must be closed, so that
    its log is complete. Raises ValueError if the log does not reach back that far."""
    files = sorted(database.glob("LOG.old.*"), key=lambda file: int(file.suffix[1:]))
    files.append(database / "LOG")
    if _read_start_time(files[0]) > since:
        raise ValueError(f"{files[0]} and later ones do not reach back to the start of the load")
    return [job for job in _collect_jobs(_read_events(files)) if job.ended >= since]


def _read_start_time(file: Path) -> float:
    """Returns the timestamp of a log file's first line. Raises ValueError."""
    with file.open(errors="replace") as lines:
        return datetime.strptime(lines.readline().partition(" ")[0], "%Y/%m/%d-%H:%M:%S.%f").timestamp()


def _collect_jobs(events: Iterable[Mapping[str, Any]]) -> list[Job]:
    finished_jobs = []
    open_jobs: dict[int, tuple[str, float, int]] = {}
    for event in events:
        event_time, name, job_id = event["time_micros"] / 1e6, event["event"], event.get("job", 0)
        kind, _, phase = name.partition("_")
        if kind in KINDS and phase == "started":
            open_jobs[job_id] = (kind, event_time, 0)
        elif name == "table_file_creation" and job_id in open_jobs:
            job_kind, began, written = open_jobs[job_id]
            open_jobs[job_id] = (job_kind, began, written + event["file_size"])
        elif kind in KINDS and phase == "finished" and job_id in open_jobs:
            finished_jobs.append(
                Job(open_jobs[job_id][0], open_jobs[job_id][1], event_time, open_jobs.pop(job_id)[2])
            )
    return finished_jobs


def _read_events(files: Iterable[Path]) -> Iterator[Mapping[str, Any]]:
    """Yields the JSON events in RocksDB's ``LOG`` files."""
    for file in files:
        for line in file.read_text(errors="replace").splitlines():
            if event := _EVENT.search(line):
                yield msgspec.json.decode(event[1], type=dict[str, Any])


def clip_job(job: Job, began: float, ended: float) -> tuple[float, float] | None:
    """Returns the part of a job's duration that falls between ``began`` and ``ended``, as start and end in
    seconds after ``began``. Returns None if they do not overlap."""
    low, high = max(job.began, began), min(job.ended, ended)
    return (low - began, high - began) if low < high else None

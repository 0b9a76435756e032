"""A history recorder for runs on real processes. It also counts calls, and records which grants may have lost
their lease."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Final

from quorate.bench.verify.checker.kinds import OPERATIONS
from quorate.bench.verify.checker.record import Recorder
from quorate.primitives.handles.handle import Lease
from quorate.primitives.handles.holding import Held

ALL: Final = "all"
"""A placeholder for a workload's name. It marks a gap during which no workload had an acknowledged write."""
GAP_SECONDS: Final = 0.25
"""If no change is acknowledged for more than this many seconds, the period counts as a gap."""
WORKLOAD_GAP_SECONDS: Final = 0.75
"""The minimum time without an acknowledged change that counts as a gap of one workload. It is longer than
``GAP_SECONDS``, because a workload's few callers also pause."""


@dataclass
class Counts:
    """Counts this process's calls by outcome, since the last report."""

    writes: int = 0
    reads: int = 0
    failed: int = 0
    unknown: int = 0
    written_at: dict[str, float] = field(default_factory=dict)
    """The time of the last acknowledged change of each workload. The key ``ALL`` covers all workloads."""
    gaps: list[tuple[str, float, float]] = field(default_factory=list)
    """The gaps that have ended, as (workload name or ``ALL``, start time, end time)."""

    def record_write(self, workload: str) -> None:
        """Counts an acknowledged change, and records the gap that it ends, if any."""
        self.writes += 1
        now = time.monotonic()
        for name, threshold in ((ALL, GAP_SECONDS), (workload, WORKLOAD_GAP_SECONDS)):
            last_write_at = self.written_at.get(name, now)
            if now - last_write_at > threshold:
                self.gaps.append((name, last_write_at, now))
            self.written_at[name] = now

    def take_report(self) -> dict[str, Any]:
        """Returns the counts for the report, and resets them to 0."""
        answer = {
            "at": time.monotonic(),
            "writes": self.writes,
            "reads": self.reads,
            "failed": self.failed,
            "unknown": self.unknown,
            "gaps": self.gaps,
        }
        self.writes = self.reads = self.failed = self.unknown = 0
        self.gaps = []
        return answer


class LiveRecorder(Recorder):
    """Records the calls of one workload on a real cluster."""

    __slots__ = ("_calls", "_counts", "_leases", "_workload", "unknown")

    def __init__(
        self,
        write: Callable[[str], object],
        now_us: Callable[[], int],
        counts: Counts,
        workload: str,
        **metadata: Any,
    ) -> None:
        super().__init__(write, now_us, workload=workload, **metadata)
        self.unknown = 0
        """The number of calls so far whose outcome is unknown."""
        self._counts: Final = counts
        self._workload: Final = workload
        self._calls: Final[dict[str, tuple[str, str, str, list[Any]]]] = {}
        """Maps each process to its call in progress, as (kind, name, operation, arguments)."""
        self._leases: Final[dict[tuple[str, str, int], Lease]] = {}
        """The leases of the grants that are currently held, keyed by (kind, name, token)."""

    def invoke(
        self,
        process: str,
        kind: str,
        name: str,
        op: str,
        args: Any = (),
        *,
        read: str | None = None,
        **extra: Any,
    ) -> None:
        super().invoke(process, kind, name, op, args, read=read, **extra)
        if op != "expire":
            self._calls[process] = kind, name, op, list(args)

    def ok(self, process: str, result: Any = None, *, position: int | None = None) -> None:
        # Record expired leases first, so that they precede the next grant in the history even if this process
        # runs late.
        self.record_expiries()
        super().ok(process, result, position=position)
        kind, name, op, args = self._calls.pop(process)
        if op in ("release", "resign") and result:
            self._leases.pop((kind, name, args[0]), None)
        if kind == "watch" or OPERATIONS[kind][op].is_query:
            self._counts.reads += 1
        else:
            self._counts.record_write(self._workload)

    def fail(self, process: str, error: object) -> None:
        super().fail(process, error)
        del self._calls[process]
        self._counts.failed += 1

    def info(self, process: str, error: object) -> None:
        super().info(process, error)
        del self._calls[process]
        self._counts.unknown += 1
        self.unknown += 1

    def on_granted(self, grant: Held, kind: str, name: str) -> None:
        """Tracks the lease of a grant until its release is acknowledged."""
        self._leases[kind, name, grant.token] = grant._lease
        self.follow(kind, name, grant.token, grant.remaining)

    def record_expiries(self) -> None:
        """Records an expiry event for each tracked grant whose lease has run out. Call this several times a
        second."""
        for (kind, name, token), lease in list(self._leases.items()):
            if not lease.remaining():
                del self._leases[kind, name, token]
                self.expire(kind, name, token)

    def open_calls(self) -> list[str]:
        """Returns a readable description of each call that has not ended."""
        return [f"{kind} {op} by {process}" for process, (kind, _, op, _) in self._calls.items()]

"""Collects slow calls for the node's log."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from quorate.primitives.host.requests import NAMES, command, query
from quorate.primitives.wire.ids import GroupId
from quorate.primitives.wire.operations import Refused
from quorate.primitives.wire.records import Command, CommandBatch, Query, Record
from quorate.shards.replica.interfaces.requests import ProposedEntry

WINDOW_US: Final = 10_000_000
LINES_PER_WINDOW_MAX: Final = 10
"""The maximum number of lines about slow calls that are logged in each ``WINDOW_US``. Further slow calls are
only counted."""
NEVER_US: Final = 1 << 61  # Compiled code compares larger integers slowly.
_NO_LINES: Final[Sequence[dict[str, Any]]] = ()


class SlowCalls:
    """Builds the node's log lines about slow calls, at a limited rate. A line has the operation and the
    duration of each phase, but never a primitive's name, a key or a value."""

    __slots__ = ("_lines", "_lines_in_window", "_suppressed_calls", "_window_start_us", "count", "limit_us")

    def __init__(self, slow_ms: int) -> None:
        """A call counts as slow if it takes ``slow_ms`` or longer. With 0, no call counts as slow."""
        self.limit_us: Final = slow_ms * 1000 if slow_ms else NEVER_US
        self.count = 0
        """The number of slow calls since the node started."""
        self._lines: list[dict[str, Any]] = []
        self._lines_in_window = 0
        """How many lines were logged in the current window of the rate limit."""
        self._suppressed_calls = 0
        self._window_start_us = 0
        """When the current window of the rate limit began."""

    def take(self, now_us: int) -> Sequence[dict[str, Any]]:
        """Removes and returns the pending log lines about slow calls, each as a dict of fields. If the rate
        limit has suppressed lines, a line ``{"left_out": number of calls}`` follows when the limit's period
        ends."""
        if not self._lines_in_window:
            return _NO_LINES
        if now_us - self._window_start_us >= WINDOW_US:
            if self._suppressed_calls:
                self._lines.append({"left_out": self._suppressed_calls})
            self._lines_in_window = self._suppressed_calls = 0
        if not self._lines:
            return _NO_LINES
        lines, self._lines = self._lines, []
        return lines

    def add_entry(self, group: GroupId, entry: ProposedEntry, now_us: int, trace: str = "") -> None:
        """Adds one line for the node's log about the calls in ``entry``, which was just applied and took too
        long. ``trace`` is the distributed trace id of one of these calls; empty if none is traced."""
        origins = entry.origins
        calls = [record for position, record in enumerate(entry.records) if origins[position].node]
        if not calls:
            return  # The entry has only the node's internal records, and no client calls.
        first_call, count = calls[0], 0
        for record in calls:
            count += len(record.args) if isinstance(record, CommandBatch) else 1
        committed_us = entry.committed_us or now_us
        sent_us = min(entry.proposed_us + entry.run_us, committed_us)
        sync_us = max(0, min(entry.synced_us or committed_us, committed_us) - max(entry.written_us, sent_us))
        self._add_line(
            count,
            now_us,
            trace,
            {
                "operation": command_name(first_call),
                "group": int(group),
                "calls": count,
                "total_ms": _to_ms(now_us - entry.arrived_us),
                "queue_ms": _to_ms(entry.proposed_us - entry.arrived_us),
                "sync_ms": _to_ms(sync_us),
                "replication_ms": _to_ms(committed_us - sent_us - sync_us),
                "apply_ms": _to_ms(now_us - committed_us + sent_us - entry.proposed_us),
            },
        )

    def add_query(
        self,
        group: GroupId,
        first_query: Query,
        calls: int,
        arrived_us: int,
        began_us: int,
        now_us: int,
        trace: str = "",
    ) -> None:
        """Adds one log line about a series of slow queries. ``calls`` is their number, and ``first_query`` is
        the first of them. They arrived at ``arrived_us``, waited until ``began_us``, and were answered by
        ``now_us``. ``trace`` is the distributed trace id, or empty if they are not traced."""
        began_us = max(began_us, arrived_us)
        self._add_line(
            calls,
            now_us,
            trace,
            {
                "operation": query_name(first_query),
                "group": int(group),
                "calls": calls,
                "total_ms": _to_ms(now_us - arrived_us),
                "wait_ms": _to_ms(began_us - arrived_us),
                "read_ms": _to_ms(now_us - began_us),
            },
        )

    def _add_line(self, calls: int, now_us: int, trace: str, line: dict[str, Any]) -> None:
        if trace:
            line["trace"] = trace
        self.count += calls
        if not self._lines_in_window:
            self._window_start_us = now_us
        if self._lines_in_window < LINES_PER_WINDOW_MAX:
            self._lines_in_window += 1
            self._lines.append(line)
        else:
            self._suppressed_calls += calls


def _to_ms(duration_us: int) -> float:
    return round(duration_us / 1000, 1)


def command_name(record: Record) -> str:
    """Returns a command's name for logs and traces: its primitive type and operation, as in ``map put``. Any
    other record is called ``session``."""
    if isinstance(record, (Command, CommandBatch)):
        return _operation_name(record.type, record.op, is_query=False)
    return "session"


def query_name(request: Query) -> str:
    """Returns a query's name for logs and traces: its primitive type and operation, as in ``map get``."""
    return _operation_name(request.type, request.op, is_query=True)


def _operation_name(type_: int, op: int, *, is_query: bool) -> str:
    """Converts the numbers of a primitive type and an operation to a name for logs and traces, such as
    ``map put``. Returns only the type's name if this release does not know the operation."""
    try:
        operation = query(type_, op) if is_query else command(type_, op)
    except Refused:  # A previous leader with a different release logged an unknown operation.
        return NAMES.get(type_, str(type_))
    return f"{NAMES[type_]} {operation.name.lower()}"

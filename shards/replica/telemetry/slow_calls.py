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
NOTED_MAX: Final = 10
"""The maximum number of lines about slow calls that are logged in each ``WINDOW_US``. Further slow calls are
only counted."""
NEVER_US: Final = 1 << 61  # Compiled code compares larger integers slowly.
_NONE: Final[Sequence[dict[str, Any]]] = ()


class SlowCalls:
    """Builds the node's log lines about slow calls, at a limited rate. A line has the operation and the
    duration of each phase, but never a primitive's name, a key or a value."""

    __slots__ = ("_began_us", "_left_out", "_lines", "_noted", "count", "limit_us")

    def __init__(self, slow_ms: int) -> None:
        """A call counts as slow if it takes ``slow_ms`` or longer. With 0, no call counts as slow."""
        self.limit_us: Final = slow_ms * 1000 if slow_ms else NEVER_US
        self.count = 0
        """The number of slow calls since the node started."""
        self._lines: list[dict[str, Any]] = []
        self._noted = 0
        """How many lines were logged in the current window of the rate limit."""
        self._left_out = 0
        self._began_us = 0
        """When the current window of the rate limit began."""

    def take(self, now_us: int) -> Sequence[dict[str, Any]]:
        """Removes and returns the pending log lines about slow calls, each as a dict of fields. If the rate
        limit has suppressed lines, a line ``{"left_out": number of calls}`` follows when the limit's period
        ends."""
        if not self._noted:
            return _NONE
        if now_us - self._began_us >= WINDOW_US:
            if self._left_out:
                self._lines.append({"left_out": self._left_out})
            self._noted = self._left_out = 0
        if not self._lines:
            return _NONE
        lines, self._lines = self._lines, []
        return lines

    def add_entry(self, group: GroupId, entry: ProposedEntry, now_us: int, trace: str = "") -> None:
        """Adds one line for the node's log about the calls in ``entry``, which was just applied and took too
        long. ``trace`` is the distributed trace id of one of these calls; empty if none is traced."""
        origins = entry.origins
        calls = [record for at, record in enumerate(entry.records) if origins[at].node]
        if not calls:
            return  # The entry has only the node's internal records, and no client calls.
        first, count = calls[0], 0
        for record in calls:
            count += len(record.args) if isinstance(record, CommandBatch) else 1
        committed_us = entry.committed_us or now_us
        sent_us = min(entry.proposed_us + entry.run_us, committed_us)
        sync_us = max(0, min(entry.synced_us or committed_us, committed_us) - max(entry.written_us, sent_us))
        self._add(
            count,
            now_us,
            trace,
            {
                "operation": command_name(first),
                "group": int(group),
                "calls": count,
                "total_ms": _ms(now_us - entry.arrived_us),
                "queue_ms": _ms(entry.proposed_us - entry.arrived_us),
                "sync_ms": _ms(sync_us),
                "replication_ms": _ms(committed_us - sent_us - sync_us),
                "apply_ms": _ms(now_us - committed_us + sent_us - entry.proposed_us),
            },
        )

    def add_query(
        self,
        group: GroupId,
        asked: Query,
        calls: int,
        arrived_us: int,
        began_us: int,
        now_us: int,
        trace: str = "",
    ) -> None:
        """Adds one line for the node's log about ``calls`` slow queries, of which ``asked`` is the first.
        They arrived at ``arrived_us``, waited until ``began_us``, and were answered by ``now_us``. ``trace``
        is the distributed trace id, if there is one."""
        began_us = max(began_us, arrived_us)
        self._add(
            calls,
            now_us,
            trace,
            {
                "operation": query_name(asked),
                "group": int(group),
                "calls": calls,
                "total_ms": _ms(now_us - arrived_us),
                "wait_ms": _ms(began_us - arrived_us),
                "read_ms": _ms(now_us - began_us),
            },
        )

    def _add(self, calls: int, now_us: int, trace: str, line: dict[str, Any]) -> None:
        if trace:
            line["trace"] = trace
        self.count += calls
        if not self._noted:
            self._began_us = now_us
        if self._noted < NOTED_MAX:
            self._noted += 1
            self._lines.append(line)
        else:
            self._left_out += calls


def _ms(duration_us: int) -> float:
    return round(duration_us / 1000, 1)


def command_name(record: Record) -> str:
    """Returns a command's name for logs and traces: its primitive type and operation, as in ``map put``. Any
    other record is called ``session``."""
    if isinstance(record, (Command, CommandBatch)):
        return _name(record.type, record.op, is_query=False)
    return "session"


def query_name(asked: Query) -> str:
    """Returns a query's name for logs and traces: its primitive type and operation, as in ``map get``."""
    return _name(asked.type, asked.op, is_query=True)


def _name(type_: int, op: int, *, is_query: bool) -> str:
    """Converts the numbers of a primitive type and an operation to a name for logs and traces, such as
    ``map put``. Returns only the type's name if this release does not know the operation."""
    try:
        operation = query(type_, op) if is_query else command(type_, op)
    except Refused:  # A previous leader with a different release logged an unknown operation.
        return NAMES.get(type_, str(type_))
    return f"{NAMES[type_]} {operation.name.lower()}"

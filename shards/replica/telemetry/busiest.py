"""Finds out which primitives, keys and clients keep a node busy.

The node samples one call every few rounds, and weights the sample by the number of calls that it represents.
So the counts are estimates, which are accurate when there are many calls.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from quorate.primitives.host.requests import command, query
from quorate.primitives.wire.ids import GroupId, PrimitiveId
from quorate.primitives.wire.operations import LOOKUP_KEY, Key, Refused
from quorate.primitives.wire.records import Command, CommandBatch, Query
from quorate.shards.replica.interfaces.requests import Origin, ProposedEntry

WINDOW_US: Final = 10_000_000
"""The length of a counting window. Reports cover the current window and the previous one."""
ROUNDS_PER_SAMPLE: Final = 8
"""The node samples one call every this many rounds of the engine's loop."""
COMBINATIONS_MAX: Final = 10_000
"""The maximum number of combinations of primitive, key and client that one window counts. Further
combinations are ignored."""


class CallSample(NamedTuple):
    """The group, primitive, key and client of a sampled call. Calls are counted by this tuple, to show what
    keeps a node busy."""

    group: GroupId
    type: int
    primitive: PrimitiveId
    key: bytes
    """The key that the call addresses, such as a map's key; empty if the call has no key."""
    session: bytes
    """The client's session; empty for queries."""
    connection: int
    """The client's connection to this node, for queries; otherwise 0."""


class CallSampler:
    """Counts one node's sampled calls by primitive, key and client."""

    __slots__ = ("_began_us", "_counts", "_previous", "_random_state", "_window")

    def __init__(self) -> None:
        self._counts: dict[CallSample, int] = {}
        self._previous: dict[CallSample, int] = {}
        self._window = -1
        self._began_us = -1
        self._random_state = 1

    def random_below(self, limit: int) -> int:
        """Returns a pseudo-random number with ``0 <= n < limit``. The sequence is the same in each run."""
        self._random_state = (self._random_state * 1103515245 + 12345) & 0x7FFFFFFF
        return (self._random_state >> 8) % limit

    def add_entry(self, now_us: int, group: GroupId, entry: ProposedEntry, candidate_count: int) -> None:
        """Counts one random call from the applied log entry ``entry``, for the statistics of the busiest
        primitives, keys and clients. The entry itself was drawn from ``candidate_count`` candidates. So the
        call's weight is ``candidate_count`` times the number of calls in the entry."""
        records = entry.records
        record = records[self.random_below(len(records))]
        if isinstance(record, Command):
            calls, args = 1, record.args
        elif isinstance(record, CommandBatch):
            calls, args = len(record.args), record.args[self.random_below(len(record.args))]
        else:
            return  # Records of the node itself and of sessions are not sampled.
        sample = CallSample(
            group,
            record.type,
            record.primitive,
            _find_key_argument(record.type, record.op, args, is_query=False),
            record.session_id,
            0,
        )
        self._add(now_us, sample, candidate_count * len(records) * calls)

    def add_query(
        self, now_us: int, group: GroupId, origin: Origin, request: Query, candidate_count: int
    ) -> None:
        """Counts the query ``request`` for the statistics of the busiest primitives, keys and clients. It was
        drawn at random from ``candidate_count`` candidates, and is weighted by that number."""
        key = _find_key_argument(request.type, request.op, request.args, is_query=True)
        sample = CallSample(group, request.type, request.primitive, key, b"", origin.connection)
        self._add(now_us, sample, candidate_count)

    def _add(self, now_us: int, sample: CallSample, calls: int) -> None:
        self._advance_window(now_us)
        count = self._counts.get(sample, 0)
        if count or len(self._counts) < COMBINATIONS_MAX:
            self._counts[sample] = count + calls * ROUNDS_PER_SAMPLE

    def _advance_window(self, now_us: int) -> None:
        if self._began_us < 0:
            self._began_us = now_us
        window = now_us // WINDOW_US
        if window != self._window:
            self._previous = self._counts if window == self._window + 1 else {}
            self._counts = {}
            self._window = window

    def recent_counts(self, now_us: int) -> tuple[dict[CallSample, int], float]:
        """Returns the estimated number of recent calls by primitive, key and client, and the seconds that
        these counts cover."""
        self._advance_window(now_us)
        totals = dict(self._previous)
        for sample, count in self._counts.items():
            totals[sample] = totals.get(sample, 0) + count
        return totals, max(1, min(now_us - self._began_us, WINDOW_US + now_us % WINDOW_US)) / 1_000_000


def _find_key_argument(type_: int, op: int, args: Sequence[Any], *, is_query: bool) -> bytes:
    """Returns the first of a call's arguments that is a key, such as a map's key. Empty if there is none, or
    if the operation is unknown."""
    try:
        operation = query(type_, op) if is_query else command(type_, op)
    except Refused:  # A node with a different release logged an operation that this one does not know.
        return b""
    for position, argument in enumerate((*operation.arguments, *operation.each)):
        if position < len(args) and (argument is LOOKUP_KEY or isinstance(argument, Key)):
            return bytes(args[position])
    return b""

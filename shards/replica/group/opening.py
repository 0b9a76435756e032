"""Partitions that a group opens on first use, and the requests that wait for it.

When a request names a partition that the group does not know, the leader looks up the primitive in the group
that owns its name, with a linearizable read. Then it logs an OPEN record with the revision that it had at the
lookup. The record is refused if a deletion was logged in between. Until then all requests for the slot wait,
so that each session's commands stay in order.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple

from quorate.primitives.host.applier import Applier
from quorate.primitives.host.transactions import has_steps, steps_of
from quorate.primitives.wire.ids import SLOTS, PrimitiveId
from quorate.primitives.wire.records import Command, CommandBatch, Query, Type
from quorate.primitives.wire.transaction_records import as_command
from quorate.shards.replica.group.held import drop_ended
from quorate.shards.replica.interfaces.requests import Origin

GONE_KEPT_MAX: Final = 1024
ATTEMPTS_MAX: Final = 60
"""Attempts for one lookup, a tick apart: about three seconds."""
PARKED_MAX: Final = 8192


class PartitionLookup(NamedTuple):
    """A lookup in the catalog, to learn the type and configuration of a partition that this group has not
    opened yet."""

    slot: int
    primitive: PrimitiveId
    partition: int
    asked: int
    """This group's revision when the lookup began. The partition is not opened if a deletion was logged after
    this revision."""


class Openings:
    """Tracks the partitions that a group's leader is opening, and the requests that wait for them. A group
    opens a partition on first use: it looks up the primitive's type and configuration in the catalog, and
    logs them."""

    __slots__ = ("_asking", "_attempts", "_gone", "_parked_count", "lookups", "parked")

    def __init__(self) -> None:
        self.parked: dict[int, deque[tuple[Origin, bytes]]] = {}
        """The requests that wait for a partition to open, by slot, as (origin, encoded request). Callers must
        not modify the dict."""
        self._asking: dict[int, PartitionLookup] = {}
        self._attempts: dict[int, int] = {}
        self._gone: dict[tuple[int, PrimitiveId, int], None] = {}
        """Partitions known to be deleted, by slot, primitive and partition."""
        self._parked_count = 0
        self.lookups: list[PartitionLookup] = []
        """Lookups for the engine to send."""

    def is_gone(self, slot: int, primitive: PrimitiveId, partition: int) -> bool:
        """Whether an earlier catalog lookup has shown that the partition was deleted, or does not belong in
        ``slot``. Both results are permanent, so the lookup need not be repeated."""
        return (slot, primitive, partition) in self._gone or primitive.slot >= SLOTS

    def are_needed(self, applier: Applier, asked: Command | CommandBatch | Query) -> bool:
        """Whether the request ``asked`` must wait for a catalog lookup, because this group has no state for
        its partition yet and does not know the partition to be deleted."""
        if asked.type <= Type.SYSTEM:
            return self.addressed(applier, asked) is not asked
        if applier.knows(asked.slot, asked.primitive, asked.partition):
            return False
        return not self.is_gone(asked.slot, asked.primitive, asked.partition)

    def addressed(
        self, applier: Applier, asked: Command | CommandBatch | Query
    ) -> Command | CommandBatch | Query:
        """Returns the first step of a transaction whose partition must be opened; otherwise the request
        itself. Raises ``BadRecord`` if the transaction is malformed."""
        if isinstance(asked, Command) and has_steps(asked.type, asked.op):
            for part in steps_of(asked.op, asked.body):
                if part.partition is not None and part.type > Type.SYSTEM:
                    step = as_command(asked, part)
                    if self.are_needed(applier, step):
                        return step
        return asked

    def park(self, slot: int, origin: Origin, data: bytes) -> bool:
        """Queues the encoded request ``data`` until the group has opened a partition in ``slot`` that it uses
        for the first time. Returns False, without queuing it, if too many requests wait already."""
        if self._parked_count >= PARKED_MAX:
            return False
        self.parked.setdefault(slot, deque()).append((origin, data))
        self._parked_count += 1
        return True

    def park_again(self, slot: int, waited: deque[tuple[Origin, bytes]]) -> None:
        """Puts the requests ``waited`` back at the end of the slot's queue. They have waited for one
        partition to open, and must wait again because an earlier request needs another partition of the same
        slot."""
        self.parked[slot].extend(waited)
        self._parked_count += len(waited)

    def ask(self, lookup: PartitionLookup) -> None:
        """Queues a catalog lookup for the type and configuration of a partition, unless a lookup for the same
        slot is under way."""
        if lookup.slot not in self._asking:
            self._asking[lookup.slot] = lookup
            self._attempts[lookup.slot] = 0
            self.lookups.append(lookup)

    def asking(self, slot: int) -> PartitionLookup | None:
        """The catalog lookup that is under way to open a partition in ``slot``; None if there is none."""
        return self._asking.get(slot)

    def again(self, slot: int, asked: int) -> bool:
        """Queues the unanswered catalog lookup for a partition in ``slot`` again. ``asked`` is the group's
        current revision. Returns False, without queuing it, after too many attempts."""
        lookup = self._asking.get(slot)
        if lookup is None:
            return True
        self._attempts[slot] += 1
        if self._attempts[slot] > ATTEMPTS_MAX:
            return False
        lookup = lookup._replace(asked=asked)
        self._asking[slot] = lookup
        self.lookups.append(lookup)
        return True

    def gone(self, lookup: PartitionLookup) -> None:
        """Remembers that the catalog does not have the partition that ``lookup`` asked for, so that later
        requests for it need no lookup."""
        if len(self._gone) >= GONE_KEPT_MAX:
            del self._gone[next(iter(self._gone))]
        self._gone[lookup.slot, lookup.primitive, lookup.partition] = None

    def release(self, slot: int) -> deque[tuple[Origin, bytes]]:
        """Ends the catalog lookup for a partition in ``slot``. Returns the requests that waited for the
        partition to open, in order of arrival."""
        self._asking.pop(slot, None)
        self._attempts.pop(slot, None)
        waited = self.parked.pop(slot, None) or deque()
        self._parked_count -= len(waited)
        return waited

    def drop(self, has_ended: Callable[[Origin], bool]) -> list[Origin]:
        """Drops the requests that wait for a partition to open and whose client connection has closed, as
        ``has_ended`` tells. Returns their origins (reply addresses)."""
        dropped = drop_ended(self.parked, has_ended)
        self._parked_count -= len(dropped)
        return dropped

    def clear(self) -> list[tuple[Origin, bytes]]:
        """Abandons all catalog lookups, and returns the requests that waited for a partition to open, as
        (origin, encoded request). Call it when this replica stops leading."""
        waited = [item for slot in list(self.parked) for item in self.release(slot)]
        self._asking.clear()
        self.lookups.clear()
        return waited

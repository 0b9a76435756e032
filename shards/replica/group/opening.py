"""Opens a group's partitions on first use, and queues the requests that wait for a partition to open.

When a request names a partition that the group does not know, the leader looks up the primitive in the group
that owns its name, with a linearizable read. Then it logs an OPEN record that carries the group's revision at
the time of the lookup. The record is refused if a deletion was logged in between. So a deleted partition
never opens again.

Meanwhile the request waits in a queue. A session's commands in one slot share a queue, because they must stay
in order. The queries for one partition share another queue. No queue blocks another queue.

If the name's group has no leader, any of its replicas may answer, since an id's type and configuration never
change. That replica may have missed the deletion. But a deletion is logged in the slot of every partition,
open or not. So the OPEN record then has revision 0, and is refused if the slot has ever seen a deletion.

If that OPEN record is refused, or if no replica answers, the leader refuses the waiting requests with
``WRONG_SLOT`` and a text that names the group. When they get ``WRONG_SLOT``, clients retry
only the calls for that slot. After ``UNAVAILABLE`` they would pause all calls to this group, which is
healthy.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection
from typing import Final, NamedTuple

from quorate.primitives.host.applier import Applier
from quorate.primitives.host.transactions import decode_steps, has_steps
from quorate.primitives.wire.ids import SLOTS, PrimitiveId
from quorate.primitives.wire.records import Command, CommandBatch, Query, Type
from quorate.primitives.wire.transaction_records import as_command
from quorate.shards.replica.group.held import drop_ended
from quorate.shards.replica.interfaces.requests import Origin

GONE_CACHED_MAX: Final = 1024
ATTEMPTS_MAX: Final = 6
"""The maximum number of retries of one catalog lookup. Retries are a tick apart, so together they take about
0.3 s. That time plus a client's longest backoff must stay below 1.5 s, because a client then suspects that
this leader has failed."""
PARKED_MAX: Final = 8192

Place = tuple[int, PrimitiveId, int]
"""A partition: its slot, its primitive and its number."""
QueueKey = tuple[int, bytes]
"""Identifies a queue of requests that wait for a partition to open. The first item is the slot. The second
item is the session's id for a queue of commands, or the encoded partition for a queue of queries."""


def queue_key_of(request: Command | CommandBatch | Query) -> QueueKey:
    """Returns the key of the queue in which a request waits for a partition to open."""
    if isinstance(request, Query):
        return request.slot, request.primitive.to_bytes() + request.partition.to_bytes(2, "big")
    return request.slot, request.session_id


def format_name_unreachable(group: int) -> str:
    """Returns the error text for a request that fails because ``group``, which stores its primitive's name,
    does not answer."""
    return f"group {group}, which has the name of a primitive, does not answer"


class PartitionLookup(NamedTuple):
    """A lookup in the catalog, to learn the type and configuration of a partition that this group has not
    opened yet."""

    slot: int
    primitive: PrimitiveId
    partition: int
    asked: int
    """This group's revision when the lookup began. The partition is not opened if a deletion was logged after
    this revision."""

    @property
    def place(self) -> Place:
        """The partition to open."""
        return self.slot, self.primitive, self.partition


class _Opening:
    """A partition that is being opened."""

    __slots__ = ("attempts", "lookup", "queue_keys")

    def __init__(self, lookup: PartitionLookup) -> None:
        self.lookup = lookup
        self.attempts = 0
        self.queue_keys: Final[list[QueueKey]] = []
        """The queues whose first request waits for this partition."""


class Openings:
    """Tracks the partitions that a group's leader is opening, and the requests that wait for them. A group
    opens a partition on first use: it looks up the primitive's type and configuration in the catalog, and
    logs them."""

    __slots__ = (
        "_gone",
        "_openings",
        "_parked_count",
        "_proposal_counter",
        "_proposed",
        "lookups",
        "parked",
        "refusals",
    )

    def __init__(self) -> None:
        self.parked: dict[QueueKey, deque[tuple[Origin, bytes]]] = {}
        """The requests that wait for a partition to open, by queue, as (origin, encoded request). Callers
        must not modify the dict."""
        self.refusals: Final[dict[PrimitiveId, bytes]] = {}
        """The encoded refusal for each primitive whose last lookup has failed. A query for such a primitive
        gets the refusal at once, so that retried queries cannot fill up the queues and crowd out other
        requests."""
        self._openings: dict[Place, _Opening] = {}
        self._proposed: Final[dict[int, Place]] = {}
        """The partitions whose OPEN record has no answer yet, by the number of the request."""
        self._proposal_counter = 0
        self._gone: dict[Place, None] = {}
        """Partitions known to be deleted."""
        self._parked_count = 0
        self.lookups: list[PartitionLookup] = []
        """Lookups for the engine to send."""

    def is_gone(self, slot: int, primitive: PrimitiveId, partition: int) -> bool:
        """Whether an earlier catalog lookup has shown that the partition was deleted, or does not belong in
        ``slot``. Both results are permanent, so the lookup need not be repeated."""
        return (slot, primitive, partition) in self._gone or primitive.slot >= SLOTS

    def needs_lookup(self, applier: Applier, request: Command | CommandBatch | Query) -> bool:
        """Whether ``request`` must wait for a catalog lookup. It must wait if this group has no state for the
        request's partition yet, unless the partition is known to be deleted."""
        if request.type <= Type.SYSTEM:
            return self.find_step_to_open(applier, request) is not request
        if applier.has_partition(request.slot, request.primitive, request.partition):
            return False
        return not self.is_gone(request.slot, request.primitive, request.partition)

    def find_step_to_open(
        self, applier: Applier, request: Command | CommandBatch | Query
    ) -> Command | CommandBatch | Query:
        """If ``request`` is a transaction, returns its first step whose partition must be opened. If there is
        no such step, returns ``request`` itself. Raises ``BadRecord`` if the transaction is malformed."""
        if isinstance(request, Command) and has_steps(request.type, request.op):
            for part in decode_steps(request.op, request.body):
                if part.partition is not None and part.type > Type.SYSTEM:
                    step = as_command(request, part)
                    if self.needs_lookup(applier, step):
                        return step
        return request

    def park(self, queue_key: QueueKey, origin: Origin, data: bytes, needed: Place | None) -> bool:
        """Queues the encoded request ``data`` under the key ``queue_key``. If the queue is new, it waits for
        the partition ``needed``. Call :meth:`ask` for that partition first. Returns False, without queuing
        the request, if too many requests wait already."""
        if self._parked_count >= PARKED_MAX:
            return False
        if needed is not None and queue_key not in self.parked:
            self.parked[queue_key] = deque()
            self._openings[needed].queue_keys.append(queue_key)
        self.parked[queue_key].append((origin, data))
        self._parked_count += 1
        return True

    def park_again(self, queue_key: QueueKey, requests: deque[tuple[Origin, bytes]]) -> None:
        """Puts ``requests`` back at the end of their queue. They have waited for one partition
        to open, and must wait again because an earlier request needs another partition."""
        self.parked[queue_key].extend(requests)
        self._parked_count += len(requests)

    def ask(self, lookup: PartitionLookup) -> None:
        """Queues a catalog lookup for the type and configuration of a partition, unless a lookup for that
        partition is already in progress."""
        if lookup.place not in self._openings:
            self._openings[lookup.place] = _Opening(lookup)
            self.lookups.append(lookup)

    def get_lookup(self, place: Place) -> PartitionLookup | None:
        """Returns the catalog lookup that is in progress to open a partition, or None if there is none."""
        opening = self._openings.get(place)
        return None if opening is None else opening.lookup

    def retry_lookup(self, place: Place, revision: int) -> bool:
        """Queues the unanswered catalog lookup for a partition again. ``revision`` is the group's current
        revision. Returns False, without queuing it, after too many attempts."""
        opening = self._openings.get(place)
        if opening is None:
            return True
        opening.attempts += 1
        if opening.attempts > ATTEMPTS_MAX:
            return False
        opening.lookup = opening.lookup._replace(asked=revision)
        self.lookups.append(opening.lookup)
        return True

    def remember_refusal(self, primitive: PrimitiveId, refusal: bytes) -> None:
        """Remembers the encoded refusal for a primitive whose lookup was given up."""
        if len(self.refusals) >= GONE_CACHED_MAX:
            del self.refusals[next(iter(self.refusals))]
        self.refusals[primitive] = refusal

    def assign_proposal_number(self, place: Place) -> int:
        """Assigns a 32-bit request number to the proposal of a partition's OPEN record, and returns the
        number."""
        self._proposal_counter = (self._proposal_counter + 1) & 0xFFFF_FFFF
        self._proposed[self._proposal_counter] = place
        return self._proposal_counter

    def take_proposal(self, number: int) -> Place | None:
        """Forgets the OPEN proposal with the request number ``number``, which has been answered, and returns
        its partition. Returns None if the leadership was lost in the meantime."""
        return self._proposed.pop(number, None)

    def remember_gone(self, lookup: PartitionLookup) -> None:
        """Remembers that the catalog does not have the partition that ``lookup`` asked for, so that later
        requests for it need no lookup."""
        if len(self._gone) >= GONE_CACHED_MAX:
            del self._gone[next(iter(self._gone))]
        self._gone[lookup.place] = None

    def release(self, place: Place) -> list[tuple[QueueKey, deque[tuple[Origin, bytes]]]]:
        """Ends the catalog lookup for a partition. Returns the queues that waited for the partition to open,
        each with its requests in order of arrival."""
        opening = self._openings.pop(place, None)
        queues = (
            []
            if opening is None
            else [(queue_key, self.parked.pop(queue_key)) for queue_key in opening.queue_keys]
        )
        self._parked_count -= sum([len(waited) for _, waited in queues])
        return queues

    def release_slots(self, slots: Collection[int]) -> list[tuple[QueueKey, deque[tuple[Origin, bytes]]]]:
        """Ends the catalog lookups for all partitions in ``slots``. Returns the queues that waited for them,
        each with its requests in order of arrival."""
        places = [place for place in self._openings if place[0] in slots]
        return [released for place in places for released in self.release(place)]

    def drop(self, has_ended: Callable[[Origin], bool]) -> list[Origin]:
        """Drops the waiting requests whose client connection has closed. ``has_ended`` tests a request's
        connection. Returns the origins (reply addresses) of the dropped requests."""
        dropped = drop_ended(self.parked, has_ended)
        self._parked_count -= len(dropped)
        return dropped

    def clear(self) -> list[tuple[Origin, bytes]]:
        """Abandons all catalog lookups, and returns the requests that waited for a partition to open, as
        (origin, encoded request). Call it when this replica stops leading."""
        waiting_requests = [item for requests in self.parked.values() for item in requests]
        self.parked.clear()
        self._parked_count = 0
        self._openings.clear()
        self._proposed.clear()
        self.refusals.clear()
        self.lookups.clear()
        return waiting_requests

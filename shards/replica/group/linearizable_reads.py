"""Tracks the linearizable reads of one group, from their arrival until they are answered.

One ReadIndex round serves all reads that wait when it begins (Ongaro's Raft thesis, section 6.4). Keepalives
are served in the same way: a lease is confirmed from applied state, once a round has completed that began
after the keepalive arrived.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from quorate.primitives.wire.ids import GROUP_SLOT, NodeId
from quorate.primitives.wire.records import Query
from quorate.raftgroup.ordering import Ordering
from quorate.raftgroup.types import Index
from quorate.shards.replica.interfaces.requests import Origin

NO_MAP_VERSION: Final = -1
"""The ``map_version`` of a keepalive from a client that sends no version and cannot follow slot
moves."""


class LeaseCheck(NamedTuple):
    """A keepalive that asks for one session's lease to be confirmed."""

    node: NodeId
    connection: int
    keepalive: int
    """The number of the keepalive, which the reply repeats."""
    session_id: bytes
    number: int
    slot: int = GROUP_SLOT
    """Selects which of the session's registrations to confirm. If the value is ``GROUP_SLOT``, ``number`` is
    the session's number in this group. Any other value is a slot that has brought the registration here from
    another group. ``number`` is then the session's number in that slot."""
    map_version: int = NO_MAP_VERSION
    """The version of the client's shard map."""

    @property
    def follows_slot_moves(self) -> bool:
        """Whether the client that sent this keepalive can keep its session when slots move to another group.
        A client shows that by sending the version of its shard map."""
        return self.map_version != NO_MAP_VERSION


class FreshnessCheck(NamedTuple):
    """A replica's request for the leader's commit index. The replica needs that index to prove that its state
    is fresh enough for reads with a staleness bound."""

    node: NodeId
    number: int
    """The number of the request, which the reply repeats."""


class StateCheck(NamedTuple):
    """A read barrier for a component of this node. It is answered once the local state contains all writes
    that were acknowledged before the request."""

    origin: Origin


PendingRead = tuple[Origin, Query, int] | LeaseCheck | StateCheck
"""Anything that waits for a ReadIndex round: a query as (origin, query, arrival time in µs), a keepalive, or
a read barrier."""
_NO_PROOFS: Final[list[FreshnessCheck]] = []


class LinearizableReads:
    """Queues a leader's linearizable reads. A read waits until a ReadIndex round has confirmed the leadership
    and the leader has applied that round's commit index."""

    __slots__ = ("_checks_by_round", "_queued", "_rounds", "_serving", "freshness_checks")

    def __init__(self) -> None:
        self._queued: list[PendingRead] = []
        """The reads that wait for the next ReadIndex round to begin."""
        self.freshness_checks: list[FreshnessCheck] = []
        """Other replicas' requests for the commit index that wait for the next ReadIndex round."""
        self._checks_by_round: dict[int, list[FreshnessCheck]] = {}
        """Other replicas' requests for the commit index, grouped by the ReadIndex round that they wait for.
        The key is the round's context."""
        self._rounds: dict[int, list[PendingRead]] = {}
        """The reads of each unconfirmed ReadIndex round, by the round's context, which is its serial
        number."""
        self._serving: list[tuple[Index, list[PendingRead]]] = []
        """The reads of confirmed ReadIndex rounds, oldest first, with the index that must be applied before
        they are answered."""

    def add(self, read: PendingRead) -> None:
        """Queues a read for the next ReadIndex round."""
        self._queued.append(read)

    def add_freshness_check(self, check: FreshnessCheck) -> None:
        """Queues another replica's request for the commit index. The request waits for the next ReadIndex
        round."""
        self.freshness_checks.append(check)

    @property
    def has_waiting(self) -> bool:
        """Whether any read, or any replica's request for the commit index, is waiting."""
        return bool(
            self._queued or self.freshness_checks or self._rounds or self._checks_by_round or self._serving
        )

    def begin(self, replica: Ordering) -> None:
        """Starts a ReadIndex round on the leader ``replica``. All newly queued reads join that round, and so
        do other replicas' requests for the commit index."""
        if self._queued:
            context = replica.read()
            if context is not None:
                self._rounds.setdefault(context, []).extend(self._queued)
                self._queued = []
        if self.freshness_checks:
            context = replica.read()
            if context is not None:
                self._checks_by_round.setdefault(context, []).extend(self.freshness_checks)
                self.freshness_checks = []

    def on_round_confirmed(self, context: int, index: Index) -> list[FreshnessCheck]:
        """Handles a majority's confirmation of the ReadIndex round whose serial number is ``context``. This
        also confirms all earlier rounds. The reads of these rounds may be answered once the commit index
        ``index`` is applied. Returns the other replicas' requests for the commit index that waited for these
        rounds. The caller answers those requests with ``index``."""
        for round_context in [known for known in self._rounds if known <= context]:
            self._serving.append((index, self._rounds.pop(round_context)))
        if not self._checks_by_round:
            return _NO_PROOFS
        return [
            proof
            for earlier in [known for known in self._checks_by_round if known <= context]
            for proof in self._checks_by_round.pop(earlier)
        ]

    def pop_lost_round(self, context: int) -> list[PendingRead]:
        """Removes and returns the reads of the ReadIndex round ``context``, which will not be confirmed.
        Other replicas' requests for the commit index in that round are dropped, because their senders repeat
        them."""
        self._checks_by_round.pop(context, None)
        return self._rounds.pop(context, [])

    @property
    def is_serving(self) -> bool:
        """Whether any read has passed its ReadIndex round but is not answered yet, usually because entries
        must be applied first."""
        return bool(self._serving)

    def pop_due(self, applied: Index) -> list[PendingRead]:
        """Removes and returns the reads that can be answered now: their ReadIndex round is confirmed, and its
        commit index is at most the applied index ``applied``."""
        serving = self._serving
        ready: list[PendingRead] = []
        while serving and serving[0][0] <= applied:
            ready.extend(serving.pop(0)[1])
        return ready

    def put_back(self, reads: list[PendingRead]) -> None:
        """Requeues reads that :meth:`pop_due` returned and the caller did not answer. They come first in the
        next engine round."""
        self._serving.insert(0, (Index(0), reads))

    def clear(self) -> list[PendingRead]:
        """Returns and forgets all reads, when the leadership is lost."""
        dropped = [*self._queued]
        for reads in self._rounds.values():
            dropped.extend(reads)
        for _, reads in self._serving:
            dropped.extend(reads)
        self._queued = []
        self.freshness_checks = []
        self._checks_by_round.clear()
        self._rounds.clear()
        self._serving.clear()
        return dropped

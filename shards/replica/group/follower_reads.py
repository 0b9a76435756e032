"""Serves reads that need not be linearizable. Any voter can answer them, whether or not it is the leader.

A sequential or causal query names a revision, and is answered once this replica has applied it. A stale query
names the greatest age that its answer may have. For a stale query, a replica must prove how old its own state
is. It asks the group's leader, which confirms with a ReadIndex round that it still leads, and returns its
commit index. Once that index is applied here, the state is no older than the *beginning* of this exchange,
however late the reply came. One exchange serves all queries that wait, and an exchange begins only when a
query needs one.

No query waits long, and none has a timer: each engine round checks the waiting queries. A query that cannot
be answered in time is refused, so that the client turns to the leader or another replica.
"""

from __future__ import annotations

from collections.abc import Iterator
from enum import Enum
from typing import Final, NamedTuple

from quorate.primitives.errors import Code
from quorate.primitives.wire.records import Query, Read, encode_answer
from quorate.raftgroup.types import Index
from quorate.shards.replica.interfaces.requests import Origin

WAIT_MS: Final = 300
"""The longest that a query waits."""
ROUND_MS: Final = 100
"""A replica asks the leader for its commit index again if it has had no reply for this long."""
ROUNDS_MAX: Final = 4
"""The maximum number of unanswered requests for the commit index that a replica remembers. The replica
forgets older requests, and ignores their replies."""
WAITING_MAX: Final = 8192
UNPROVEN: Final = encode_answer(
    Code.UNAVAILABLE, 0, b"the replica could not prove in time that its state is as fresh as requested"
)
AHEAD: Final = encode_answer(
    Code.BAD_REQUEST,
    0,
    b"the position is ahead of the group: it comes from another cluster, or from before a restore",
)
DRIFT_DIVISOR: Final = 50
"""The age of the state is overestimated by one part in this number, in case the local clock runs slow."""


class ReadDecision(Enum):
    """Says whether a replica's own state is fresh enough to answer a sequential, causal or stale read. If the
    state is not fresh enough, the value gives the reason."""

    SERVE = "serve"
    BEHIND = "behind"
    """This replica has not applied the revision that the query names."""
    UNPROVEN = "unproven"
    """This replica cannot prove that its state is as fresh as the query needs."""


class WaitingQuery(NamedTuple):
    """A read that waits until this replica's state is fresh enough, with its reply address and arrival
    time."""

    origin: Origin
    query: Query
    arrived_ms: int


class _ProvenState(NamedTuple):
    began_ms: int
    index: Index  # type: ignore[assignment]  # hides tuple.index, which is not needed
    """The state is as fresh as ``began_ms`` once this index is applied."""


class FollowerReads:
    """Queues the reads that any replica may answer (sequential, causal or stale reads) until this replica's
    state is fresh enough for them, and tracks how fresh that state is known to be."""

    __slots__ = (
        "_new",
        "_number",
        "_proofs",
        "_proven_ms",
        "_rounds",
        "_waiting",
        "has_leftover",
        "has_waiting",
        "patience",
    )

    def __init__(self) -> None:
        self._new: list[tuple[Origin, Query]] = []
        self._waiting: list[WaitingQuery] = []
        self.has_waiting = False
        """Whether any query waits."""
        self.has_leftover = False
        """Whether a query that could be answered was left for the next round."""
        self.patience = 1.0
        """The factor that scales ``WAIT_MS`` and ``ROUND_MS`` for stale reads. It grows with the election
        timeout, because a proof of freshness takes two round trips."""
        self._number = 0
        self._rounds: dict[int, int] = {}
        """When each unanswered request for the leader's commit index was sent, by the request's number."""
        self._proofs: list[_ProvenState] = []
        """The leader's replies whose commit index this replica has not applied yet."""
        self._proven_ms: int | None = None
        """The applied state is proven to contain all writes that were committed before this time. None if
        there is no such proof yet."""

    def set_first_number(self, number: int) -> None:
        """Sets the starting number for the requests that ask the leader for its commit index. Each start of
        the node uses different numbers, so that a late reply from before a restart cannot match a new
        request."""
        self._number = number

    def add(self, origin: Origin, query: Query) -> bool:
        """Queues a sequential, causal or stale read until this replica's state is fresh enough for it.
        Returns False, without queuing it, if too many reads wait."""
        if len(self._new) + len(self._waiting) >= WAITING_MAX:
            return False
        self._new.append((origin, query))
        self.has_waiting = True
        return True

    def clear(self) -> list[Origin]:
        """Returns the origins of all queries that wait, and forgets them."""
        origins = [pending.origin for pending in self._waiting] + [origin for origin, _ in self._new]
        self._waiting, self._new = [], []
        self.has_waiting = self.has_leftover = False
        return origins

    def put_back(self, pending: WaitingQuery) -> None:
        """Puts a read from :meth:`pop_due` back into the queue, because the caller has no capacity to answer
        it in this round. Call it before taking the next read from :meth:`pop_due`, so that the reads keep
        their order."""
        self._waiting.append(pending)
        self.has_leftover = True

    def pop_due(
        self, now_ms: int, applied: Index, revision: int, *, leads: bool
    ) -> Iterator[tuple[WaitingQuery, ReadDecision]]:
        """Removes and yields each waiting read that is due, with its decision. A read is due if the local
        state is now fresh enough for it, or if it has waited too long and must be refused. ``applied`` and
        ``revision`` are this replica's applied index and revision.

        If this replica ``leads``, a read that demands a higher revision does not wait. It is yielded at once
        with the decision ``BEHIND``, and the caller serves it as a linearizable read.
        """
        self._take_proofs(applied)
        self.has_leftover = False
        waiting = [*self._waiting, *(WaitingQuery(origin, query, now_ms) for origin, query in self._new)]
        self._new.clear()
        self._waiting = []
        for pending in waiting:
            query, wait_ms = pending.query, WAIT_MS
            if query.read == Read.STALE:
                wait_ms = int(WAIT_MS * self.patience)
                can_serve, refusal = self._is_fresh(pending), ReadDecision.UNPROVEN
            else:
                can_serve, refusal = revision >= query.bound, ReadDecision.BEHIND
            if can_serve:
                yield pending, ReadDecision.SERVE
            elif now_ms >= pending.arrived_ms + wait_ms or (leads and refusal is ReadDecision.BEHIND):
                yield pending, refusal
            else:
                self._waiting.append(pending)
        self.has_waiting = bool(self._waiting)

    def _is_fresh(self, pending: WaitingQuery) -> bool:
        if self._proven_ms is None:
            return False
        age_ms = pending.arrived_ms - self._proven_ms
        return age_ms + max(age_ms, 0) // DRIFT_DIVISOR <= pending.query.bound

    # --- Rounds -------------------------------------------------------------------------------------

    def begin(self, now_ms: int) -> int | None:
        """Decides whether to ask the leader for its commit index now. The reply lets this replica prove how
        fresh its state is. Returns the number of the new request, which the caller must send. Returns None if
        no stale read is waiting, or if a recent request is still unanswered."""
        rounds = self._rounds
        if rounds and now_ms < rounds[self._number] + int(ROUND_MS * self.patience):
            return None
        if not any(pending.query.read == Read.STALE for pending in self._waiting):
            return None
        return self.begin_round(now_ms)

    def begin_round(self, now_ms: int) -> int:
        """Returns the number of a new request for the leader's commit index, which the caller must send."""
        rounds = self._rounds
        self._number = (self._number + 1) & 0xFFFF_FFFF_FFFF_FFFF
        rounds[self._number] = now_ms
        if len(rounds) > ROUNDS_MAX:
            del rounds[next(iter(rounds))]
        return self._number

    def on_round_confirmed(self, number: int, index: Index) -> None:
        """Handles the leader's reply to the request ``number`` for its commit index. Once this replica has
        applied ``index``, its state is known to be at least as fresh as the time of that request."""
        began_ms = self._rounds.get(number)
        if began_ms is not None:
            for earlier_number in [known for known in self._rounds if self._rounds[known] <= began_ms]:
                del self._rounds[earlier_number]
            self._proofs = [*self._proofs[-ROUNDS_MAX:], _ProvenState(began_ms, index)]

    def find_proven_ms(self, applied: Index) -> int | None:
        """Returns the time before which all committed writes are proven to be applied here, or None if there
        is no proof yet. ``applied`` is this replica's applied index."""
        if self._proofs:
            self._take_proofs(applied)
        return self._proven_ms

    def _take_proofs(self, applied: Index) -> None:
        for proof in self._proofs:
            if applied >= proof.index and (self._proven_ms is None or proof.began_ms > self._proven_ms):
                self._proven_ms = proof.began_ms
        self._proofs = [proof for proof in self._proofs if applied < proof.index]

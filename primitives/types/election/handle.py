"""The client's handle for elections."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import AbstractAsyncContextManager, suppress
from contextvars import Context
from dataclasses import dataclass
from functools import partial
from types import TracebackType
from typing import Any, Final, Generic

import anyio
from typing_extensions import TypeForm

from quorate.primitives.errors import ClientClosed, Code, QuorateError, Retry, SessionLost, TooLarge
from quorate.primitives.handles.blocks import BackgroundTask, BlockScope
from quorate.primitives.handles.gathering import refuse_in_transaction
from quorate.primitives.handles.handle import (
    LINEARIZABLE,
    ClientPort,
    InterruptProtected,
    Lease,
    LeaseState,
    ReadLevel,
    check_revision,
)
from quorate.primitives.handles.holding import Fence
from quorate.primitives.handles.lasting import ResumableGenerator
from quorate.primitives.handles.many import Query, read_with_all_pages
from quorate.primitives.handles.marks import READ, WAIT, single_request
from quorate.primitives.handles.reference import Reference
from quorate.primitives.handles.values import PLAIN, UNTYPED, Codec, V, codec_of
from quorate.primitives.handles.watch import BUFFER_BYTES, EventShape
from quorate.primitives.handles.watching import Watch, WatchedHandle
from quorate.primitives.public import publish
from quorate.primitives.types.election.machine import (
    CANDIDATE,
    DATA_BYTES_MAX,
    LED_EVENT,
    LED_HEAD,
    LENGTH,
    VACANT,
    ElectionMachine,
    Op,
    QueryOp,
)
from quorate.primitives.wire.pages import decode_page
from quorate.primitives.wire.position import Position
from quorate.primitives.wire.records import Answer
from quorate.primitives.wire.together import format_name

_RETRY_S: Final = 1.0
"""The pause before a leader asks again to be told of its deposal, after the request has failed."""


class Deposed(QuorateError):
    """Another client ended this candidacy or term with ``anoint``, ``demote`` or ``evict``, or deleted the
    election. Campaign again to lead again."""

    retry = Retry.AMBIGUOUS


@dataclass(frozen=True, slots=True)
class Candidate(Generic[V]):
    """A candidate in an election; the leader is also a candidate."""

    id: int
    """The id of this candidacy. It is the revision at which the candidacy began."""
    session: int
    """The number of the candidate's session in the election's group."""
    data: V
    """The data that the candidate campaigned with; a ``quorate.Unreadable`` if the bytes are not a valid
    value."""


@dataclass(frozen=True, slots=True)
class Leadership(Generic[V]):
    """The leader of an election, and the candidates who wait."""

    leader: Candidate[V] | None
    """The current leader, or None if there is none."""
    term: int
    """The leader's fencing token, which grows with each leader; 0 if there is no leader."""
    candidates: tuple[Candidate[V], ...] = ()
    """The waiting candidates, in the order in which they would lead. Only :meth:`Election.leadership` fills
    this field."""


_NO_LEADER: Final[Leadership] = Leadership(None, 0)


def _decode_leadership(codec: Codec, value: bytes) -> Leadership:
    term, session, candidate_id = LED_HEAD.unpack_from(value)
    return Leadership(Candidate(candidate_id, session, codec.read(value[LED_HEAD.size :])), term)


def _decode_candidate(codec: Codec, content: bytes) -> Candidate:
    session, candidate_id = CANDIDATE.unpack_from(content)
    return Candidate(candidate_id, session, codec.read(content[CANDIDATE.size :]))


class Term(Fence):
    """This client's term as the leader. It lasts until the client resigns, loses its lease or is deposed.

    ``async with term:`` runs a block and then resigns. If the lease is lost, the block is cancelled and
    SessionLost is raised. If another client deposes this leader, the block is cancelled and Deposed is
    raised. A term can be entered once.

    A deposed leader's term counts as lost. The next candidate leads once this leader has released the term,
    or when the time that ``remaining()`` last promised is over.
    """

    WHAT = "the leadership of"

    __slots__ = ("_depose_watcher", "_is_deposed", "id")

    def __init__(self, port: ClientPort, ref: Reference, token: int, lease: Lease, id: int) -> None:
        super().__init__(port, ref, token, lease)
        self._is_deposed = False
        self._depose_watcher: BackgroundTask | None = None
        self.id: Final = id
        """The id of the candidacy; see :class:`Candidate`."""
        self._start_watcher()

    @property
    def term(self) -> int:
        """The fencing token, higher than those of all earlier leaders. Send it along with the leader's
        requests, and have their receivers reject lower tokens."""
        return self.token

    @property
    def state(self) -> str:
        """The state of the term's lease, or ``lost`` if the leader was deposed.

        :meta private:
        """
        return LeaseState.LOST if self._is_deposed else super().state

    def remaining(self) -> float:
        """Returns the seconds left of the term's lease, or 0 if the leader was deposed.

        :meta private:
        """
        return 0.0 if self._is_deposed else super().remaining()

    async def resign(self) -> bool:
        """Ends the leadership; the same as :meth:`release`."""
        return await self.release()

    async def _send_check(self) -> Answer:
        return await self._port.command(self._ref, Op.CHECK, [self.token], carry_on=True)

    async def _send_release(self) -> Answer:
        return await self._port.command(self._ref, Op.RESIGN, [self.token], carry_on=True)

    def _undo_release(self) -> None:
        super()._undo_release()
        self._start_watcher()

    def _release_lease(self) -> None:
        super()._release_lease()
        if self._depose_watcher is not None:
            self._depose_watcher.cancel()

    def _begin_block(self, scope: BlockScope) -> None:
        super()._begin_block(scope)
        if self._is_deposed:
            self._cancel_block(self._deposal_error())

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool | None:
        """Resigns. Raises SessionLost or Deposed if the term has ended, unless the block raised another
        error."""
        try:
            return await super().__aexit__(kind, error, trace)
        finally:
            if self._depose_watcher is not None and self.is_done:
                await self._depose_watcher.wait()

    def _deletion_error(self) -> QuorateError:
        return Deposed(f"the leadership of {format_name(self._ref.name)} is over: the election was deleted")

    def _deposal_error(self) -> QuorateError:
        return Deposed(f"the leadership of {format_name(self._ref.name)} was ended by another client")

    def _start_watcher(self) -> None:
        if self._depose_watcher is None and self._port._has_event_loop():
            self._depose_watcher = BackgroundTask(self._watch_for_deposal)
            # The task outlives the call that won the term, so it must not inherit that call's context.
            Context().run(self._depose_watcher.start)

    async def _watch_for_deposal(self) -> None:
        """Marks the term as lost if another client deposes this leader, and cancels its block. Resigns when
        the promised time is over, in case the program does not."""
        if await self._wait_for_deposal():
            self._is_deposed = True
            self._cancel_block(self._deposal_error())
            with anyio.CancelScope() as scope, self._lease.guard(scope):
                await anyio.sleep(self._lease.remaining())
            # If the lease is lost or the election is deleted, the client gives up the term by itself.
            if not scope.cancel_called:
                self._depose_watcher = None  # A release that fails starts another watcher.
                with suppress(QuorateError):
                    await self.release()
                return
        self._depose_watcher = None

    async def _wait_for_deposal(self) -> bool:
        """Returns True when this leader is deposed, or False if the term is released or lost first."""
        while not self._released and self._lease.state != LeaseState.LOST:
            try:
                await self._port.command(self._ref, Op.ATTEND, [self.token], deferred=True)
            except SessionLost, ClientClosed:
                break  # The lease's own guard reports the lost session.
            except Exception as error:
                if self._guard is not None:
                    self._cancel_block(error)
                    break
                await anyio.sleep(_RETRY_S)
            else:
                return not self._released
        return False


class _Campaign(InterruptProtected):
    """The context manager that ``campaign`` returns. It waits until this client leads, and holds the term for
    the ``async with`` block."""

    __slots__ = ("_data", "_election", "_term")

    def __init__(self, election: Election, data: bytes) -> None:
        self._election: Election | None = election
        """The election to campaign in, or None once the block has been entered."""
        self._data: Final = data
        self._term: Term | None = None

    async def __aenter__(self) -> Term:
        election, self._election = self._election, None
        if election is None:
            raise RuntimeError("a campaign is for one block: call campaign() again for another one")
        self._term = await election._stand(self._data)
        return await self._term.__aenter__()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool | None:
        if self._term is None:
            raise RuntimeError("a block that was not entered cannot be left")
        return await self._term.__aexit__(kind, error, trace)


def _build_event_shape(codec: Codec) -> EventShape:
    return EventShape(value=partial(_decode_leadership, codec), kinds={LED_EVENT: "led", VACANT: "vacant"})


class Election(WatchedHandle, Generic[V]):
    """Elects one leader at a time among all clients that campaign. Candidates lead in the order in which they
    arrived.

    ``async with client.election("name").campaign("node-1") as term:`` waits until this client leads, then
    runs the block. If the client cannot reach the cluster for its session timeout, the block is cancelled and
    SessionLost is raised. If another client ends the term, the block is cancelled and Deposed is raised. An
    error that the block raises itself takes precedence. Leaving the block resigns. If the block was
    cancelled, resigning may take up to a second.

    ``term.term`` is the fencing token. Send it along with the leader's requests, and have their receivers
    reject lower tokens. Nothing else can stop a previous leader that does not yet know it was replaced.

    A client may campaign several times at once; each campaign is a separate candidate. :meth:`observe`
    reports each change of leader.

    The cluster removes an election without candidates 15 to 16 minutes after its last use. A watch or
    :meth:`observe` counts as a use. Fencing tokens keep growing after a removal.

    <!-- runnable -->
    ```python
    import asyncio, quorate

    async def main():
        async with quorate.connect("quorate://127.0.0.1:7400") as client:
            election = client.election("documented scheduler")
            async with election.campaign({"host": "node-1"}) as term:
                leadership = await election.leader()
                assert leadership.term == term.term
                assert leadership.leader.data == {"host": "node-1"}
            assert await election.leader() is None

    asyncio.run(main())  # or trio.run(main)
    ```
    """

    TYPE = ElectionMachine.TYPE
    NAME = ElectionMachine.NAME
    EVENTS = _build_event_shape(PLAIN)
    _shape = staticmethod(_build_event_shape)

    __slots__ = ("_terms",)

    def __init__(
        self,
        port: ClientPort,
        namespace: str,
        name: str,
        *,
        type: TypeForm[V] = UNTYPED,
        read: ReadLevel = LINEARIZABLE,
    ) -> None:
        super().__init__(port, namespace, name, partitions=0, read=read, codec=codec_of(type))
        self._terms: Final[list[Term]] = []
        """The terms won through this handle that may not have ended yet."""

    def campaign(self, data: V | None = None) -> AbstractAsyncContextManager[Term]:
        """Campaigns and leads for an ``async with`` block; see :class:`Election`. ``data`` is a value of at
        most 64 KiB that other clients see. Entering the block raises the same errors as :meth:`stand`."""
        return _Campaign(self, encode_data(self._codec, data))

    @single_request(WAIT)
    async def stand(self, data: V | None = None) -> Term:
        """Campaigns without a block: waits until this client leads, and returns the term, which is held until
        it is released or lost. :meth:`campaign` combines this call with an ``async with`` block.

        Raises SessionLost if the lease is lost while waiting, Deposed if the candidate is evicted, and
        Overloaded if there are too many candidates. If the call is cancelled, its candidate is removed within
        a second.
        """
        return await self._stand(encode_data(self._codec, data))

    async def _stand(self, data: bytes) -> Term:
        answer = await self._port.command(self._ref, Op.CAMPAIGN, [], data, deferred=True)
        if answer.code != Code.OK:
            raise Deposed(f"the candidate was evicted from {self.name!r}")
        token, id = CANDIDATE.unpack(answer.result)
        term = Term(self._port, self._ref, token, self._port.lease(self._ref), id)
        self._terms[:] = [other for other in self._terms if other.remaining() > 0]
        self._terms.append(term)
        return term

    async def resign(self) -> bool:
        """Ends every term that was won through this handle. Returns whether any term was ended. The terms'
        ``async with`` blocks keep running."""
        refuse_in_transaction(self._port, "it may end several terms: use resign() of the term")
        return any([await term.release() for term in list(self._terms)])

    @single_request(READ)
    async def leader(self, *, read: ReadLevel | None = None) -> Leadership[V] | None:
        """Returns the leader and its term, or None if there is no leader."""
        answer = await self._port.query(self._ref, QueryOp.LEADER, [], read=read or self._read)
        return (
            None
            if answer is None or answer.code != Code.OK
            else _decode_leadership(self._codec, answer.result)
        )

    async def leadership(self, *, read: ReadLevel | None = None) -> Leadership[V]:
        """Returns the leader and all waiting candidates in their order. It reads them in pages of up to 1,000
        candidates and 256 KiB, each atomically."""
        query = partial(self._port.query, self._ref, read=read or self._read)
        return await read_with_all_pages(self._port, self._read_leadership, query)

    async def _read_leadership(self, query: Query) -> Leadership:
        candidates: list[Candidate] = []
        after = b""
        while True:
            answer = await query(QueryOp.LEADERSHIP, [after], b"")
            if answer is None:
                return _NO_LEADER
            (length,) = LENGTH.unpack_from(answer.result)
            page_offset = LENGTH.size + length
            rows, has_more = decode_page(answer.result[page_offset:])
            candidates += [_decode_candidate(self._codec, content) for _, content in rows]
            if not has_more:
                leadership = (
                    _decode_leadership(self._codec, answer.result[LENGTH.size : page_offset])
                    if length
                    else _NO_LEADER
                )
                return Leadership(leadership.leader, leadership.term, tuple(candidates))
            after = rows[-1][0]

    def observe(self) -> AsyncGenerator[Leadership[V]]:
        """Yields the current leadership and then every change of it, for ``async for``. ``leader`` is None
        while there is no leader. Wrap the generator in ``contextlib.aclosing`` if you leave the loop early.
        Raises the same errors as a watch."""
        position: Position | None = None
        last_yielded: Leadership[V] | None = None
        known_revision = 0

        async def iter_changes() -> AsyncGenerator[Leadership[V]]:
            nonlocal position, last_yielded, known_revision
            async with self.watch(position=position) as events:
                if position is None:
                    answer = await self._port.query(self._ref, QueryOp.LEADER, [], read=LINEARIZABLE)
                    position, known_revision = events.position, 0 if answer is None else answer.revision
                    if answer is None or answer.code != Code.OK:
                        initial = _NO_LEADER
                    else:
                        initial = _decode_leadership(self._codec, answer.result)
                    if initial != last_yielded:
                        yield (last_yielded := initial)
                async for event in events:
                    position = events.position
                    if event.revision > known_revision:
                        yield (last_yielded := event.value if event.kind == "led" else _NO_LEADER)

        return ResumableGenerator(iter_changes)

    def watch(
        self, *, position: Position | None = None, progress: bool = False, buffer_bytes: int = BUFFER_BYTES
    ) -> Watch:
        """Watches the changes from now on: ``async with election.watch() as events``. Their kinds are
        ``led``, whose value is a :class:`Leadership`, and ``vacant``. The options are those of
        :meth:`Map.watch`."""
        return self._watch(position=position, progress=progress, buffer_bytes=buffer_bytes)

    async def anoint(self, candidate: Candidate | int) -> bool:
        """Makes a candidate the next to lead, and deposes the current leader. Returns False if the candidate
        has left the election or is deposed, as :meth:`promote`, :meth:`demote` and :meth:`evict` do.

        The call does not wait for the change. The cluster notifies the deposed leader, which leads until it
        has released its term, or for at most its session timeout."""
        return await self._send_for_candidate(Op.ANOINT, candidate)

    async def promote(self, candidate: Candidate | int) -> bool:
        """Makes a candidate the next to lead."""
        return await self._send_for_candidate(Op.PROMOTE, candidate)

    async def demote(self, candidate: Candidate | int) -> bool:
        """Moves a candidate to the end of the queue of candidates. If the candidate is the leader, it is
        deposed, as by :meth:`anoint`."""
        return await self._send_for_candidate(Op.DEMOTE, candidate)

    async def evict(self, candidate: Candidate | int) -> bool:
        """Removes a candidate from the election. Its campaign raises Deposed. If the candidate is the leader,
        it is deposed, as by :meth:`anoint`."""
        return await self._send_for_candidate(Op.EVICT, candidate)

    async def _send_for_candidate(self, op: int, candidate: Candidate | int) -> bool:
        candidate_id = check_revision(
            candidate.id if isinstance(candidate, Candidate) else candidate, "candidate"
        )
        return (await self._port.command(self._ref, op, [candidate_id])).code == Code.OK


def encode_data(codec: Codec, data: Any) -> bytes:
    """Encodes a candidate's data. Raises TypeError or TooLarge."""
    encoded = codec.encode(data)
    if len(encoded) > DATA_BYTES_MAX:
        raise TooLarge(f"a candidate's data of {len(encoded)} bytes; at most {DATA_BYTES_MAX} are allowed")
    return encoded


publish(Candidate, Deposed, Election, Leadership, Term)

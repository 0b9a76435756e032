"""The session of a remote program: the Python client that acts for it, the grants that it holds, and until
when it may rely on them.

Each ping carries the program's clock reading. The reply is a *promise*: the time on that clock until which
the session and each grant are valid. Three rules keep the promise:

1. A broken stream or a service that stops releases nothing, since the program may still be working.
2. A timeout without pings ends the session. Otherwise a frozen program would hold its locks for ever.
3. A grant that is lost early, as by a deletion, is released in the cluster only when the program has released
   it, or its promise has run out.

A session with a *secret* can move: the program opens it at another node, with the next generation and the
tickets of its grants (``tickets.py``). That node promises nothing about a grant until its group has answered.
"""

from __future__ import annotations

import math
import secrets
from collections.abc import Callable, Hashable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, contextmanager, suppress
from itertools import count
from typing import Any, Final, NamedTuple, Protocol

import trio

from quorate.primitives.errors import ClientClosed, ClusterMismatch, Overloaded, SessionLost
from quorate.primitives.handles.holding import RELEASED, Held, Interrupted
from quorate.primitives.types.election.handle import Term
from quorate.primitives.wire.ids import GroupId
from quorate.primitives.wire.takeovers import generation_of
from quorate.router.client.client import Client
from quorate.router.session.network.node_requests import unreachable
from quorate.shards.engine.access.standing import Cause, Denial
from quorate.shards.frontends.api.errors import CallerLapsed, SessionLapsed
from quorate.shards.frontends.api.messages import API_VERSION, encode
from quorate.shards.frontends.api.tickets import Claims, Rebuilt, make_ticket
from quorate.shards.frontends.grpc.calls import Failure
from quorate.shards.frontends.grpc.port import LATE
from quorate.shards.frontends.grpc.wire.status import Status

DRIFT: Final = 0.98
"""The fraction of a remaining duration that is promised to the program. The rest is a margin for clock
drift."""
HOLDS_MAX: Final = 32_768
EARLY_SHARE: Final = 0.1
EARLY_S_MAX: Final = 0.25
"""In an outage, a call fails shortly before its deadline: earlier by ``EARLY_SHARE`` of its timeout, but by
at most ``EARLY_S_MAX`` seconds. At the deadline itself, the caller's library reports an error of its own,
which names no group."""
_PAUSE_S: Final = 0.01
NEEDS_SESSION: Final = "this call holds something, so its target needs a session: see SessionService.Open"


NUMBER_BITS: Final = 32
"""A grant's number has a counter in this many low bits, and the session's generation above them. So it stays
unique when the session moves between nodes."""


class Moving(NamedTuple):
    """The extra state of a session that has a secret, and can therefore move between nodes."""

    session_id: bytes
    claims: Claims | None
    """The grants that the program claims from its previous node. None if the session has not moved yet."""
    is_possible: Callable[[], bool]
    """Returns whether the cluster currently supports moving sessions."""


class Movable(Protocol):
    """A stream of calls that can end without failing any call when its session moves to another node; see
    ``batches.py``."""

    bound_waits: int

    def leave(self) -> None:
        """Withdraws the waiting calls, and starts no new calls."""

    def leave_after_waits(self) -> None:
        """Tells the program to move, and calls :meth:`leave`, as soon as that would fail no call."""


class Unsettled(Exception):
    """Raised when a call needs a grant that the program claimed after a move, and the grant's group has not
    confirmed it yet. The call has had no effect."""

    def __init__(self, settled: trio.Event) -> None:
        self.settled: Final = settled


class _Hold:
    """The session's record of one grant that the program holds."""

    __slots__ = ("dropped", "held", "is_lost", "named_s", "until")

    def __init__(self, held: Held) -> None:
        self.held: Final = held
        self.named_s = trio.current_time()
        """When the program last got the grant or named it in a ping, and so was told how long it is valid."""
        self.until = 0
        self.is_lost = False
        self.dropped: trio.Event | None = None
        """The event that tells the grant's monitoring task to release it; None until that task starts. A
        grant that is released between two pings needs no task."""


class Session:
    """The session of one remote program, or the implicit session for all calls that one caller makes without
    a session."""

    client: Client
    _nursery: trio.Nursery

    def __init__(
        self,
        caller: Hashable,
        connect: Callable[[bytes], AbstractAsyncContextManager[Client]],
        timeout_s: float,
        tell: Callable[[bytes], object] | None,
        moving: Moving | None = None,
    ) -> None:
        """``connect`` opens the session's client, given its session id (empty for a random id). ``tell``
        sends the program an encoded promise, which says how long its grants are valid. If ``tell`` is None,
        the session is implicit: it can hold no grants, and ends when it is idle."""
        self.id: Final = secrets.token_hex(16)
        self.caller: Final = caller
        self.timeout_s: Final = timeout_s
        self.handles: Final[dict[tuple[str, bytes], Any]] = {}
        self.kv_leases: Final[dict[Hashable, Held]] = {}
        """The key-value leases that end with the session. Each of them keeps the client's own lease alive."""
        self.ended: Final = trio.Event()
        self._connect: Final = connect
        self._tell: Final = tell
        self._holds: Final[dict[int, _Hold]] = {}
        self.moving: Final = moving
        self._numbers: Final = count(1 + (generation_of(moving.session_id) << NUMBER_BITS if moving else 0))
        self._claims = None if moving is None else moving.claims
        """The grants claimed from the previous node. They are kept here until the first ping starts the
        takeover."""
        self._unsettled: Final = {} if self._claims is None else self._claims.pending
        self._trouble = ""
        self._is_leaving = self._has_moved = False
        self._heard_s, self._their_us = trio.current_time(), 0
        self._life: Final = trio.CancelScope(deadline=self._heard_s + timeout_s)
        self._uses: Final[dict[trio.CancelScope, float]] = {}
        """For the cancel scope of each call in progress, the time at which the call is ended early if there
        is an outage."""
        self.batches: Final[dict[trio.CancelScope, Movable]] = {}
        """The open batch streams, by cancel scope. Only a session that can move records them."""
        self._alarm = trio.CancelScope()
        """The timer for ending calls early. Its deadline is no later than any time in ``_uses``."""
        self._outage = ""
        """The reason for which calls were last ended early."""
        self._missed: Final[set[GroupId]] = set()
        """The groups that were down when a call was cancelled, and have not answered since."""
        self._is_over = False
        self._denial: Denial | None = None
        """Why the gate has revoked the caller's access; None if it has not."""
        self._watcher: Client | None = None
        self._opening: Final = trio.Lock()

    async def run(self, started: Callable[[], object]) -> None:
        """Runs the session's client until the program closes the session or stops pinging."""
        try:
            session_id = b"" if self.moving is None else self.moving.session_id
            async with self._connect(session_id) as self.client, trio.open_nursery() as self._nursery:
                self.client.driver.core.follow_another()  # Programs replace a lost session without saying so.
                started()
                try:
                    with self._life:
                        await self._end_late_calls()
                finally:
                    self._end()
        finally:
            self.ended.set()

    def _end(self) -> None:
        self._is_over = True
        is_given_up = self._life.cancel_called and self._denial is None and not self._has_moved
        if self._tell is not None and not is_given_up:
            self.client.driver.keeps_session = True  # Release nothing: the program may still be working.
        for hold in self._holds.values():
            hold.held.leave_to_session()  # So a lock's delay applies, and a task counts a lost worker.
            if hold.dropped is not None:
                hold.dropped.set()
        for scope in (*self._uses, self._nursery.cancel_scope):
            scope.cancel()

    def close(self) -> None:
        """Ends the session and gives up its grants, because the program no longer relies on them."""
        self._life.cancel()

    def lapse(self, denial: Denial) -> None:
        """Ends the session because the gate no longer admits its caller. This releases no grants, since the
        program may still be working.

        If only the token has become invalid, the program may have a new token. So its batches start no new
        calls, but deliver the results of the calls in flight."""
        if self.is_over:
            return
        self._denial = denial
        if denial.cause != Cause.TOKEN or not self.batches:
            self._life.cancel()
            return
        self.leave()
        for scope in self._uses:
            if scope in self.batches:
                self.batches[scope].leave()
            else:
                scope.cancel()

    def give_way(self) -> None:
        """Ends this session without releasing its grants, because a later generation of it has taken over."""
        self._has_moved = True
        self._life.cancel()

    def leave(self) -> None:
        """Tells the program to move its session to another node."""
        self._is_leaving = True
        self._promise([])

    def leave_after_waits(self) -> None:
        """Tells the program to move to another node, as soon as the move would fail none of its calls."""
        for batch in self.batches.values():
            batch.leave_after_waits()

    @property
    def is_over(self) -> bool:
        """Whether the session has ended or is ending, and accepts no more calls."""
        return self._is_over or self._life.cancel_called or self._denial is not None

    @contextmanager
    def used(self, *, is_call: bool = False, batch: Movable | None = None) -> Iterator[None]:
        """A context manager to wrap around each call or stream of the session. If the session ends, the block
        is cancelled and raises SessionLost. With ``is_call``, the block raises Failure just before its
        deadline if there is an outage."""
        self._check_open()
        due_s = trio.current_effective_deadline() if is_call else math.inf
        if math.isfinite(due_s):
            due_s -= min(EARLY_S_MAX, EARLY_SHARE * (due_s - trio.current_time()))
            if due_s < self._alarm.deadline:
                self._alarm.deadline = due_s
        with trio.CancelScope() as scope:
            self._uses[scope] = due_s
            if batch is not None:
                self.batches[scope] = batch
            if self._tell is None:
                self._life.deadline = math.inf
            try:
                yield
            except ClusterMismatch:
                if self._tell is None:  # Close an implicit session, so that the next call gets a new client.
                    self.close()
                raise
            finally:
                del self._uses[scope]
                if self.batches.pop(scope, None) and self._denial is not None and not self.batches:
                    self._life.cancel()
                if self._tell is None and not self._uses:
                    self._life.deadline = trio.current_time() + self.timeout_s
        if scope.cancelled_caught:
            if not self.is_over:
                raise Failure(Status.DEADLINE_EXCEEDED, f"{LATE}{self._outage}")
            raise self._lapsed() or SessionLost("the session ended while the call was under way")

    def _check_open(self) -> None:
        if self.is_over:
            raise self._lapsed() or ClientClosed

    def _lapsed(self) -> Exception | None:
        if self._denial is None:
            return None
        return (CallerLapsed if self._tell is None else SessionLapsed)(self._denial.text)

    async def watcher(self) -> Client:
        """Returns the session's second client, which serves watches, and opens it on first use. On the main
        client, a slow reader would delay the answers of all calls."""

        async def keep(task_status: trio.TaskStatus[Client]) -> None:
            async with self._connect(b"") as client:
                client.driver.core.learn_nodes(self.client.driver.core)
                task_status.started(client)
                await trio.sleep_forever()

        async with self._opening:
            self._check_open()
            client: Any = self._watcher or await self._nursery.start(keep)
            self._watcher = client
        assert isinstance(client, Client)
        return client

    # --- Outages --------------------------------------------------------------------------------------

    def outage(self) -> str:
        """Returns a suffix for the error message of a timed-out call, naming the nodes or groups that do not
        answer the session's calls. Returns an empty string if there are none."""
        driver = self.client.driver
        reason = driver.why_waiting()
        if reason:
            self._missed.update(number for number, group in driver.core.groups.items() if group.backoff.tries)
        return reason and f"; {reason}"

    def needed_groups(self) -> set[GroupId]:
        """Returns the groups in which the program has calls, grants or watches, or in which it cancelled a
        call during an outage that still lasts."""
        groups = self.client.driver.core.groups
        self._missed.intersection_update(number for number in groups if groups[number].backoff.tries)
        needed = self._missed | {number for number, group in groups.items() if group.is_in_use}
        if self._watcher is not None:
            core = self._watcher.driver.core
            needed.update(core.watches.streams, (one for one in core.groups if core.groups[one].is_in_use))
        return needed

    async def _end_late_calls(self) -> None:
        """During an outage, cancels the calls that are about to reach their deadline. Runs until cancelled.
        One timer serves all calls, since few come near their deadline."""
        while True:
            with trio.CancelScope(deadline=min(self._uses.values(), default=math.inf)) as self._alarm:
                await trio.sleep_forever()
            now_s = trio.current_time()
            late = [scope for scope, due_s in self._uses.items() if due_s <= now_s]
            self._uses.update(dict.fromkeys(late, math.inf))
            if late and (outage := self.outage()):
                self._outage = outage
                for scope in late:
                    scope.cancel()
            await trio.sleep(_PAUSE_S)

    # --- Promises -------------------------------------------------------------------------------------

    def ping(self, their_us: int, numbers: Sequence[int], trouble: str = "") -> None:
        """Renews the session and the grants listed in ``numbers``, and releases the grants that the program
        has not listed for a whole timeout. ``trouble`` says why another node may serve the program better."""
        self._check_open()
        if not 0 <= their_us < 1 << 62 or len(numbers) > 2 * HOLDS_MAX:
            raise ValueError(f"a ping has a clock from 0, in microseconds, and up to {HOLDS_MAX} grants")
        now_s = self._heard_s = trio.current_time()
        self._their_us, self._trouble = their_us, trouble
        # The takeover waits for the first ping: promises need the program's clock.
        if self._claims is not None:
            claims, self._claims, driver = self._claims, None, self.client.driver
            takeover = driver.core.take_over(driver.begin(), claims.keys)
            self._nursery.start_soon(claims.settle, self.client, takeover, self._keep_rebuilt)
        self._life.deadline = now_s + self.timeout_s  # A timeout without pings ends the session.
        for number in numbers:
            if (hold := self._holds.get(number)) is not None:
                hold.named_s = now_s
                self._attended(number, hold)
        for number, hold in list(self._holds.items()):
            if hold.held.is_done or now_s - hold.named_s >= self.timeout_s:
                del self._holds[number]
                if hold.dropped is not None or not hold.held.is_done:
                    self._attended(number, hold).set()
        self._promise([one for one in numbers if one not in self._unsettled] if self._unsettled else numbers)

    def _promise(self, numbers: Sequence[int]) -> None:
        assert self._tell is not None
        state, failures = self.client.session.state, self.client.driver.core.node_requests.failures
        self._tell(
            encode(
                "SessionServiceOpenResponse",
                session=self.id,
                clock=self._their_us,
                held=numbers,
                held_until=[self._until(self._holds.get(number)) for number in numbers],
                until=self._their_us + int(self.timeout_s * DRIFT * 1e6),
                state=state,
                outage=unreachable(failures) if failures and state != "connected" else "",
                api_version=API_VERSION,
                is_movable=self.moving is not None and self.moving.is_possible(),
                is_leaving=self._is_leaving,
                trouble=self._trouble,
            )
        )

    def _until(self, hold: _Hold | None) -> int:
        if hold is None or hold.is_lost or hold.held.is_done:
            return 0
        # Read first, so that a pause can only shorten the promise.
        since_s = trio.current_time() - self._heard_s
        if left_s := hold.held.remaining():
            hold.until = self._their_us + int(min(self.timeout_s, since_s + left_s) * DRIFT * 1e6)
        # While a release is in progress, the last promised time remains valid, since the releasing
        # transaction may not take effect.
        return hold.until if left_s or hold.held.state == RELEASED else 0

    # --- Grants ---------------------------------------------------------------------------------------

    def check_may_hold(self) -> None:
        """Raises if the session cannot hold another grant. Call it before any call that may acquire one."""
        if self._tell is None:
            raise ValueError(NEEDS_SESSION)
        if len(self._holds) >= HOLDS_MAX:
            raise Overloaded(f"the session already has {HOLDS_MAX} grants; release some")

    def hold(self, held: Held) -> dict[str, Any]:
        """Registers a grant with the session. Returns the values of the response fields ``held``, ``until``
        and ``ticket``."""
        if self._is_over or self._life.cancel_called:
            raise SessionLost("the session ended before the grant could be delivered")
        number = next(self._numbers)
        until = self._until(self._keep(number, held))
        return {"held": number, "until": until, "ticket": b"" if self.moving is None else make_ticket(held)}

    def _keep(self, number: int, held: Held) -> _Hold:
        hold = self._holds[number] = _Hold(held)
        if isinstance(held, Term):  # A leadership term detects deposal only inside ``async with``.
            self._attended(number, hold)
        return hold

    def _keep_rebuilt(self, claims: list[Rebuilt]) -> None:
        for number, held, is_whole in claims:
            if held is not None:
                self._keep(number, held).is_lost = not is_whole
        self._promise([claim.number for claim in claims])

    def held(self, number: int) -> Held | None:
        """Returns the grant with this number, or None if the session has forgotten it. Raises
        :class:`Unsettled`."""
        if number in self._unsettled:
            raise Unsettled(self._unsettled[number])
        if self._tell is None:
            raise ValueError(NEEDS_SESSION)
        hold = self._holds.get(number)
        return None if hold is None else hold.held

    def _attended(self, number: int, hold: _Hold) -> trio.Event:
        if hold.dropped is None:
            hold.dropped = trio.Event()
            self._nursery.start_soon(self._attend, number, hold, hold.dropped)
        return hold.dropped

    async def _attend(self, number: int, hold: _Hold, dropped: trio.Event) -> None:
        """Tells the program at once if the grant is lost, and releases the grant once the event ``dropped``
        is set."""
        held = hold.held
        with suppress(Interrupted):
            async with held:
                try:
                    await dropped.wait()
                finally:
                    if not dropped.is_set():
                        # Stopping the service also cancels this block, but then the grant is not lost: it can
                        # move to another node.
                        if held._is_taken_away or not held.remaining():
                            hold.is_lost = True
                            self._promise([number])
                        await self._until_let_go(dropped)
                    if not held.remaining() and not held.lost:
                        held.abandon()  # The queue counts a timed-out task as a failed attempt.
                    raise Interrupted  # Leaving the block normally would complete a queue's task.

    @staticmethod
    async def _until_let_go(dropped: trio.Event) -> None:
        with trio.CancelScope(shield=True):  # Keep a lost grant until the program stops relying on it.
            await dropped.wait()

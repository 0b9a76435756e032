"""Manages the session of a remote program. A session has a Python client that acts for the program, and
tracks the program's grants and how long they are valid.

Each ping carries the program's clock reading. The reply is a *promise*: the time on that clock until which
the session and each grant are valid. Three rules keep the promise:

1. A broken stream or a service that stops releases nothing, since the program may still be working.
2. A timeout without pings ends the session. Otherwise a frozen program would hold its locks for ever.
3. A grant may be lost early, for example by a deletion. It is still released in the cluster only when the
   program has released it, or its promise has run out.

A session with a *secret* can move: the program opens it at another node, with the next generation and the
tickets of its grants (``tickets.py``). That node promises nothing about a grant until its group has answered.
"""

from __future__ import annotations

import math
import secrets
from collections.abc import Callable, Hashable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, contextmanager, suppress
from functools import partial
from itertools import count
from typing import Any, Final, NamedTuple, Protocol

import trio

from quorate.primitives.errors import ClientClosed, Overloaded, QuorateError, SessionLost
from quorate.primitives.handles.handle import run_concurrently
from quorate.primitives.handles.holding import RELEASED, Held, Interrupted
from quorate.primitives.types.election.handle import Term
from quorate.primitives.types.lock.handle import Grant, HeldLocks
from quorate.primitives.types.lock.machine import Op as LockOp
from quorate.primitives.wire.ids import GroupId
from quorate.primitives.wire.takeovers import generation_of
from quorate.router.client.client import Client
from quorate.router.session.network.node_requests import format_unreachable
from quorate.shards.engine.access.standing import Cause, Denial
from quorate.shards.frontends.api.errors import CallerLapsed, SessionLapsed
from quorate.shards.frontends.api.handle_caches import HandleBudget, HandleCache
from quorate.shards.frontends.api.messages import API_VERSION, encode
from quorate.shards.frontends.api.tickets import Claims, RebuiltGrant, make_ticket
from quorate.shards.frontends.grpc.calls import Failure
from quorate.shards.frontends.grpc.port import DEADLINE_TEXT
from quorate.shards.frontends.grpc.wire.status import Status

DRIFT_FACTOR: Final = 0.98
"""The fraction of a remaining duration that is promised to the program. The rest is a margin for clock
drift."""
HOLDS_MAX: Final = 32_768
NAMES_MAX: Final = 64
"""The number of name lookups that a session's client caches. It needs few, since the cached handles remember
their own."""
EARLY_SHARE: Final = 0.1
EARLY_S_MAX: Final = 0.25
"""In an outage, a call fails shortly before its deadline, so that its error can name the unavailable groups.
At the deadline itself, the caller's gRPC library would report a generic timeout. The call fails early by the
fraction ``EARLY_SHARE`` of its timeout, but by at most ``EARLY_S_MAX`` seconds."""
POSTPONED_SHARE: Final = 0.35
"""The longest time for which a takeover postpones the groups without claimed grants, as a fraction of the
session timeout. Entries of the session in these groups have about half of it left when it leaves a frozen
node."""
_PAUSE_S: Final = 0.01
NEEDS_SESSION: Final = "this call holds something, so its target needs a session: see SessionService.Open"


NUMBER_BITS: Final = 32
"""A grant's number has a counter in this many low bits, and the session's generation above them. So it stays
unique when the session moves between nodes."""


class MoveInfo(NamedTuple):
    """The extra state of a session that has a secret, and can therefore move between nodes."""

    session_id: bytes
    claims: Claims | None
    """The grants that the program claims from its previous node. None if the session has not moved yet."""
    is_possible: bool
    """Whether another service can take the session over; False at a proxy."""
    turns: trio.Semaphore
    """Limits how many of the service's sessions take over their groups without claimed grants at once."""


class MovableStream(Protocol):
    """A stream of calls that can end without failing any call when its session moves to another node; see
    ``batches.py``."""

    bound_waits: int

    def leave(self) -> None:
        """Withdraws the waiting calls, and starts no new calls."""

    def leave_after_waits(self) -> None:
        """Tells the program to move, and calls :meth:`leave`, as soon as that would fail no call."""


class Unsettled(Exception):
    """Raised when a call needs a grant that is not confirmed yet. After its session has moved, a program
    claims its grants again, and each grant's group must confirm the claim. The call has had no effect."""

    def __init__(self, settled: trio.Event) -> None:
        self.settled: Final = settled


class _Hold:
    """The session's record of one grant that the program holds."""

    __slots__ = ("dropped", "held", "is_lost", "last_named_s", "until")

    def __init__(self, held: Held) -> None:
        self.held: Final = held
        self.last_named_s = trio.current_time()
        """When the program last received the grant, or listed it in a ping. Both events tell the program how
        long the grant is valid."""
        self.until = 0
        self.is_lost = False
        self.dropped: trio.Event | None = None
        """The event that tells the grant's monitoring task to release it; None until that task starts. A
        grant that is released between two pings needs no task."""


class Session:
    """The session of one remote program. A caller whose calls name no session gets one implicit session for
    all these calls."""

    client: Client
    _nursery: trio.Nursery

    def __init__(
        self,
        caller: Hashable,
        connect: Callable[[bytes], AbstractAsyncContextManager[Client]],
        timeout_s: float,
        tell: Callable[[bytes], object] | None,
        moving: MoveInfo | None = None,
        *,
        budget: HandleBudget,
        cluster_id: bytes = b"",
    ) -> None:
        """``connect`` opens the session's client, given its session id (empty for a random id). ``tell``
        sends the program an encoded promise, which says how long its grants are valid. If ``tell`` is None,
        the session is implicit: it can hold no grants, and ends when it is idle. With a
        ``cluster_id``, the session's calls fail on any cluster but that one and its successors."""
        self.id: Final = secrets.token_hex(16)
        self.caller: Final = caller
        self.timeout_s: Final = timeout_s
        self.cache: Final = HandleCache(budget)
        self.kv_leases: Final[dict[Hashable, Held]] = {}
        """The key-value leases that end with the session. Each of them keeps the client's own lease alive."""
        self.ended: Final = trio.Event()
        self._connect: Final = connect
        self._first_cluster_id: Final = cluster_id
        self._send_promise: Final = tell
        self._holds: Final[dict[int, _Hold]] = {}
        self.moving: Final = moving
        self._numbers: Final = count(1 + (generation_of(moving.session_id) << NUMBER_BITS if moving else 0))
        self._claims = None if moving is None else moving.claims
        """The grants claimed from the previous node. They are kept here until the first ping starts the
        takeover."""
        self._pending_claims: Final = {} if self._claims is None else self._claims.pending
        self._trouble = ""
        self._is_leaving = self._has_moved = False
        self._promised_cluster_id: bytes | None = None
        self._last_ping_s, self._program_clock_us = trio.current_time(), 0
        self._lifetime: Final = trio.CancelScope(deadline=self._last_ping_s + timeout_s)
        self._call_deadlines: Final[dict[trio.CancelScope, float]] = {}
        """For the cancel scope of each call in progress, the time at which the call is ended early if there
        is an outage."""
        self.batches: Final[dict[trio.CancelScope, MovableStream]] = {}
        """The open batch streams, by cancel scope. Only a session that can move records them."""
        self._early_timer = trio.CancelScope()
        """The timer for ending calls early. Its deadline is no later than any time in ``_call_deadlines``."""
        self._outage = ""
        """The reason for which calls were last ended early."""
        self._missed_groups: Final[set[GroupId]] = set()
        """The groups that were down when a call was cancelled, and have not answered since."""
        self._is_over = False
        self._denial: Denial | None = None
        """Why the gate has revoked the caller's access; None if it has not."""
        self._watch_client: Client | None = None
        self._opening: Final = trio.Lock()

    async def run(self, on_started: Callable[[], object]) -> None:
        """Runs the session's client until the program closes the session or stops pinging."""
        try:
            session_id = b"" if self.moving is None else self.moving.session_id
            async with self._connect(session_id) as self.client, trio.open_nursery() as self._nursery:
                # A program does not say whether this session replaces a lost session, so assume that it does.
                self.client.driver.core.mark_as_successor()
                self.client.driver.core.settings.names_max = NAMES_MAX
                if self.moving is not None:
                    self.client.driver.core.settings.is_movable = self.moving.is_possible
                if self._first_cluster_id:
                    self.client.driver.core.expect_cluster(self._first_cluster_id)
                on_started()
                try:
                    with self._lifetime:
                        await self._end_late_calls()
                finally:
                    self._end()
        finally:
            self.cache.close()
            self.ended.set()

    @property
    def cluster_id(self) -> bytes:
        """The id of the session's cluster; empty until a proxy has reached a node."""
        return self.client.driver.core.cluster_id or self._first_cluster_id

    def announce_cluster(self) -> None:
        """Tells the program its cluster as soon as that is known, and so before any call has a result. The
        proxy may not live to answer the next ping."""
        self._nursery.start_soon(self._announce_cluster)

    async def _announce_cluster(self) -> None:
        driver = self.client.driver
        with suppress(QuorateError):  # The program's calls report the error.
            await driver.outcome(driver.core.catalog.map(driver.begin()))
            if self._promised_cluster_id not in (None, self.cluster_id):
                self._promise_grants([])

    def _end(self) -> None:
        self._is_over = True
        is_given_up = self._lifetime.cancel_called and self._denial is None and not self._has_moved
        if self._send_promise is not None and not is_given_up:
            self.client.driver.keeps_session = True  # Release nothing: the program may still be working.
        for hold in self._holds.values():
            # Let the grant end with the session. A lock's delay then applies, and a queue's task counts a
            # lost worker.
            hold.held.leave_to_session()
            if hold.dropped is not None:
                hold.dropped.set()
        for scope in (*self._call_deadlines, self._nursery.cancel_scope):
            scope.cancel()

    def close(self) -> None:
        """Ends the session and gives up its grants, because the program no longer relies on them."""
        self._lifetime.cancel()

    def on_access_revoked(self, denial: Denial) -> None:
        """Ends the session because the gate no longer admits its caller. This releases no grants, since the
        program may still be working.

        If only the token has become invalid, the program may have a new token. So its batches start no new
        calls, but deliver the results of the calls in flight."""
        if self.is_over:
            return
        self._denial = denial
        if denial.cause != Cause.TOKEN or not self.batches:
            self._lifetime.cancel()
            return
        self.leave()
        for scope in self._call_deadlines:
            if scope in self.batches:
                self.batches[scope].leave()
            else:
                scope.cancel()

    def end_as_superseded(self) -> None:
        """Ends this session without releasing its grants, because a later generation of it has taken over."""
        self._has_moved = True
        self._lifetime.cancel()

    def leave(self) -> None:
        """Tells the program to move its session to another node."""
        self._is_leaving = True
        self._promise_grants([])

    def leave_after_waits(self) -> None:
        """Tells the program to move to another node, as soon as the move would fail none of its calls."""
        for batch in self.batches.values():
            batch.leave_after_waits()

    @property
    def is_over(self) -> bool:
        """Whether the session has ended or is ending, and accepts no more calls."""
        return self._is_over or self._lifetime.cancel_called or self._denial is not None

    @contextmanager
    def track_call(self, *, is_call: bool = False, batch: MovableStream | None = None) -> Iterator[None]:
        """A context manager to wrap around each call or stream of the session. If the session ends, the block
        is cancelled and raises SessionLost. With ``is_call``, the block raises Failure just before its
        deadline if there is an outage."""
        self._check_open()
        due_s = trio.current_effective_deadline() if is_call else math.inf
        if math.isfinite(due_s):
            due_s -= min(EARLY_S_MAX, EARLY_SHARE * (due_s - trio.current_time()))
            if due_s < self._early_timer.deadline:
                self._early_timer.deadline = due_s
        with trio.CancelScope() as scope:
            self._call_deadlines[scope] = due_s
            if batch is not None:
                self.batches[scope] = batch
            if self._send_promise is None:
                self._lifetime.deadline = math.inf
            try:
                yield
            finally:
                del self._call_deadlines[scope]
                if self.batches.pop(scope, None) and self._denial is not None and not self.batches:
                    self._lifetime.cancel()
                if self._send_promise is None and not self._call_deadlines:
                    self._lifetime.deadline = trio.current_time() + self.timeout_s
        if scope.cancelled_caught:
            if not self.is_over:
                raise Failure(Status.DEADLINE_EXCEEDED, f"{DEADLINE_TEXT}{self._outage}")
            raise self._revocation_error() or SessionLost("the session ended while the call was under way")

    def _check_open(self) -> None:
        if self.is_over:
            raise self._revocation_error() or ClientClosed

    def _revocation_error(self) -> Exception | None:
        if self._denial is None:
            return None
        return (CallerLapsed if self._send_promise is None else SessionLapsed)(self._denial.text)

    async def get_watch_client(self) -> Client:
        """Returns the session's second client, which serves watches, and opens it on first use. On the main
        client, a slow reader would delay the answers of all calls."""

        async def run_client(task_status: trio.TaskStatus[Client]) -> None:
            async with self._connect(b"") as client:
                if self.cluster_id:
                    client.driver.core.expect_cluster(self.cluster_id)
                client.driver.core.learn_nodes(self.client.driver.core)
                task_status.started(client)
                await trio.sleep_forever()

        async with self._opening:
            self._check_open()
            client: Any = self._watch_client or await self._nursery.start(run_client)
            self._watch_client = client
        assert isinstance(client, Client)
        return client

    # --- Outages --------------------------------------------------------------------------------------

    def describe_outage(self) -> str:
        """Returns a suffix for the error message of a timed-out call. The suffix names the nodes or groups
        that do not answer the session's calls. It is empty if all of them answer."""
        driver = self.client.driver
        reason = driver.describe_wait_reason()
        if reason:
            self._missed_groups.update(
                number for number, group in driver.core.groups.items() if group.backoff.tries
            )
        return reason and f"; {reason}"

    def needed_groups(self) -> set[GroupId]:
        """Returns the groups that the program depends on. These are the groups in which it has calls, grants
        or watches. A group also counts if it is still down after the program cancelled a call to it."""
        groups = self.client.driver.core.groups
        self._missed_groups.intersection_update(number for number in groups if groups[number].backoff.tries)
        needed = self._missed_groups | {number for number, group in groups.items() if group.is_in_use}
        if self._watch_client is not None:
            core = self._watch_client.driver.core
            needed.update(core.watches.streams, (one for one in core.groups if core.groups[one].is_in_use))
        return needed

    def stranded_names(self) -> set[str]:
        """Returns the names of the primitives that the session watches, but gets no events of."""
        drivers = [client.driver for client in (self.client, self._watch_client) if client is not None]
        return {name for driver in drivers for name in driver.core.watches.stranded_names(driver.clock())}

    async def _end_late_calls(self) -> None:
        """During an outage, cancels the calls that are about to reach their deadline. Runs until cancelled.
        One timer serves all calls, since few come near their deadline."""
        while True:
            with trio.CancelScope(
                deadline=min(self._call_deadlines.values(), default=math.inf)
            ) as self._early_timer:
                await trio.sleep_forever()
            now_s = trio.current_time()
            late = [scope for scope, due_s in self._call_deadlines.items() if due_s <= now_s]
            self._call_deadlines.update(dict.fromkeys(late, math.inf))
            if late and (outage := self.describe_outage()):
                self._outage = outage
                for scope in late:
                    scope.cancel()
            await trio.sleep(_PAUSE_S)

    # --- Promises -------------------------------------------------------------------------------------

    def on_ping(self, program_clock_us: int, numbers: Sequence[int], trouble: str = "") -> None:
        """Renews the session, and the grants listed in ``numbers``. Releases each grant that no ping has
        listed for a whole timeout. ``trouble`` says why another node may serve the program better."""
        self._check_open()
        if not 0 <= program_clock_us < 1 << 62 or len(numbers) > 2 * HOLDS_MAX:
            raise ValueError(f"a ping has a clock from 0, in microseconds, and up to {HOLDS_MAX} grants")
        now_s = self._last_ping_s = trio.current_time()
        self._program_clock_us, self._trouble = program_clock_us, trouble
        # The takeover waits for the first ping: promises need the program's clock.
        if self._claims is not None:
            claims, self._claims, driver = self._claims, None, self.client.driver
            postpone_s = POSTPONED_SHARE * self.timeout_s
            takeover = driver.core.take_over(driver.begin(), claims.keys, int(1000 * postpone_s))
            complete = partial(self._complete_takeover, now_s + postpone_s)
            self._nursery.start_soon(claims.settle, self.client, takeover, self._add_rebuilt_grants, complete)
        self._lifetime.deadline = now_s + self.timeout_s  # A timeout without pings ends the session.
        for number in numbers:
            if (hold := self._holds.get(number)) is not None:
                hold.last_named_s = now_s
                self._ensure_monitor(number, hold)
        for number, hold in list(self._holds.items()):
            if hold.held.is_done or now_s - hold.last_named_s >= self.timeout_s:
                del self._holds[number]
                if hold.dropped is not None or not hold.held.is_done:
                    self._ensure_monitor(number, hold).set()
        self._promise_grants(
            [one for one in numbers if one not in self._pending_claims] if self._pending_claims else numbers
        )

    async def _complete_takeover(self, deadline_s: float) -> None:
        """Takes over the groups without claimed grants when it is this session's turn. At the deadline, the
        client asks them by itself."""
        assert self.moving is not None
        driver = self.client.driver
        with trio.move_on_at(deadline_s):
            async with self.moving.turns:
                driver.core.complete_takeover(driver.begin())
                while driver.core.is_taking_over:  # noqa: ASYNC110  # The core has no event for it.
                    await trio.sleep(_PAUSE_S)

    def _promise_grants(self, numbers: Sequence[int]) -> None:
        assert self._send_promise is not None
        self._promised_cluster_id = self.cluster_id
        state, failures = self.client.session.state, self.client.driver.core.node_requests.failures
        self._send_promise(
            encode(
                "SessionServiceOpenResponse",
                session=self.id,
                clock=self._program_clock_us,
                held=numbers,
                held_until=[self._valid_until(self._holds.get(number)) for number in numbers],
                until=self._program_clock_us + int(self.timeout_s * DRIFT_FACTOR * 1e6),
                state=state,
                outage=format_unreachable(failures) if failures and state != "connected" else "",
                api_version=API_VERSION,
                is_movable=self.moving is not None and self.moving.is_possible,
                is_leaving=self._is_leaving,
                trouble=self._trouble,
                cluster=self._promised_cluster_id,
            )
        )

    def _valid_until(self, hold: _Hold | None) -> int:
        if hold is None or hold.is_lost or hold.held.is_done:
            return 0
        # Read the clock before the grant's remaining time, so that a pause between the two can only shorten
        # the promised validity.
        since_s = trio.current_time() - self._last_ping_s
        if left_s := hold.held.remaining():
            hold.until = self._program_clock_us + int(
                min(self.timeout_s, since_s + left_s) * DRIFT_FACTOR * 1e6
            )
        # While a release is in progress, the last promised time remains valid, since the releasing
        # transaction may not take effect.
        return hold.until if left_s or hold.held.state == RELEASED else 0

    # --- Grants ---------------------------------------------------------------------------------------

    def check_may_hold(self) -> None:
        """Raises if the session cannot hold another grant. Call it before any call that may acquire one."""
        if self._send_promise is None:
            raise ValueError(NEEDS_SESSION)
        if len(self._holds) >= HOLDS_MAX:
            raise Overloaded(f"the session already has {HOLDS_MAX} grants; release some")

    def hold(self, held: Held) -> dict[str, Any]:
        """Registers a grant with the session. Returns the values of the response fields ``held``, ``until``
        and ``ticket``."""
        if self._is_over or self._lifetime.cancel_called:
            raise SessionLost("the session ended before the grant could be delivered")
        number = next(self._numbers)
        until = self._valid_until(self._add_hold(number, held))
        return {"held": number, "until": until, "ticket": b"" if self.moving is None else make_ticket(held)}

    def _add_hold(self, number: int, held: Held) -> _Hold:
        hold = self._holds[number] = _Hold(held)
        if isinstance(held, Term):  # A leadership term detects deposal only inside ``async with``.
            self._ensure_monitor(number, hold)
        return hold

    def _add_rebuilt_grants(self, claims: list[RebuiltGrant]) -> None:
        for number, held, is_whole in claims:
            if held is not None:
                self._add_hold(number, held).is_lost = not is_whole
        self._promise_grants([claim.number for claim in claims])

    def held(self, number: int) -> Held | None:
        """Returns the grant with this number, or None if the session has forgotten it. Raises
        :class:`Unsettled`."""
        if number in self._pending_claims:
            raise Unsettled(self._pending_claims[number])
        if self._send_promise is None:
            raise ValueError(NEEDS_SESSION)
        hold = self._holds.get(number)
        return None if hold is None else hold.held

    def _ensure_monitor(self, number: int, hold: _Hold) -> trio.Event:
        if hold.dropped is None:
            hold.dropped = trio.Event()
            self._nursery.start_soon(self._monitor_grant, number, hold, hold.dropped)
        return hold.dropped

    async def _monitor_grant(self, number: int, hold: _Hold, dropped: trio.Event) -> None:
        """Tells the program at once if the grant is lost, and releases the grant once the event ``dropped``
        is set."""
        held = hold.held
        with suppress(Interrupted):
            async with held:
                try:
                    await dropped.wait()
                    await self._forfeit(held)
                finally:
                    if not dropped.is_set():
                        # Stopping the service also cancels this block, but then the grant is not lost: it can
                        # move to another node.
                        if held._is_taken_away or not held.remaining():
                            hold.is_lost = True
                            self._promise_grants([number])
                        await self._wait_until_dropped(dropped)
                    if not held.remaining() and not held.lost:
                        held.abandon()  # The queue counts a timed-out task as a failed attempt.
                    raise Interrupted  # Leaving the block normally would complete a queue's task.

    async def _forfeit(self, held: Held) -> None:
        """Ends locks that the program has not released, so that their delays apply."""

        async def forfeit(grant: Grant) -> None:
            with suppress(QuorateError):  # Such as UpgradeNeeded. An ordinary release follows.
                await self.client.command(grant._ref, LockOp.FORFEIT, [grant.token], carry_on=True)

        if held.remaining():
            grants = held._grants if isinstance(held, HeldLocks) else [held]
            await run_concurrently([partial(forfeit, one) for one in grants if isinstance(one, Grant)])

    @staticmethod
    async def _wait_until_dropped(dropped: trio.Event) -> None:
        with trio.CancelScope(shield=True):  # Keep a lost grant until the program stops relying on it.
            await dropped.wait()

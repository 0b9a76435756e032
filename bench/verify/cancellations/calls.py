"""The calls that the test cancels. They are all the calls that can wait, or that acquire something for their
session.

A :class:`Target` has the calls of one primitive. It keeps the primitive busy with another client, so that the
calls have to wait. At the end, it checks that no call has left a trace in the primitive.
"""

from __future__ import annotations

import random
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from functools import partial
from itertools import count
from typing import Any, Final, NamedTuple

import anyio

from quorate.bench.verify.workloads.histories import HistoryViolation
from quorate.primitives.errors import SessionLost
from quorate.primitives.handles.holding import Acquirer, Held
from quorate.primitives.types.barrier.handle import Barrier, BrokenBarrier
from quorate.primitives.types.group.handle import Membership, MembershipEnded, Message
from quorate.primitives.types.kv.handle import Kv
from quorate.primitives.types.lock.handle import Locks
from quorate.primitives.types.log.handle import LogEntry
from quorate.primitives.types.work_queue.handle import Task
from quorate.router.client.openers import Openers

MAX_HOLD_SECONDS: Final = 0.01
"""The longest time for which the other client holds something."""
EXPECT_BLOCKED_SECONDS: Final = 0.1
"""How long a final check waits to confirm that a call blocks as expected."""
TASKS: Final = 3
"""The number of tasks in the work queue. The callers contend for them."""
PERMITS: Final = 3
DAY_SECONDS: Final = 86_400

Call = Callable[[], Coroutine[Any, Any, Any]]


class Stage(NamedTuple):
    """The clients and settings that all targets share."""

    client: Openers
    """The client whose calls are cancelled."""
    other: Openers
    name: str
    """The prefix of every primitive's name."""
    dice: random.Random
    loses: bool
    """Whether the client also loses its session now and then."""

    async def pause(self) -> None:
        """Sleeps for a short random time."""
        await anyio.sleep(self.dice.random() * MAX_HOLD_SECONDS)


class Target:
    """The cancellable calls of one primitive, with the background load and the final check for them."""

    def __init__(self, stage: Stage) -> None:
        self.stage: Final = stage
        self.calls: dict[str, Call] = {}
        """The calls to cancel, by name."""

    async def undo(self, result: Any) -> None:
        """Releases whatever a call acquired if it completed instead of being cancelled."""
        if isinstance(result, Held):
            await result.release()

    def background_tasks(self) -> Sequence[Call]:
        """Returns the tasks that keep the primitive busy until they are cancelled."""
        return ()

    async def is_clean(self) -> bool:
        """Whether the cancelled calls have left no trace. Returns False if a trace may still disappear, and
        raises HistoryViolation if it is permanent."""
        return True


class LockTarget(Target):
    """A lock or semaphore that the other client keeps acquiring and releasing."""

    def __init__(
        self, stage: Stage, calls: dict[str, Call], other_acquirer: Acquirer[Any], acquire_all: Call
    ) -> None:
        super().__init__(stage)
        self.calls = calls
        self._other_acquirer: Final = other_acquirer
        self._acquire_all: Final = acquire_all

    def background_tasks(self) -> Sequence[Call]:
        return (self._hold,)

    async def _hold(self) -> None:
        while True:
            async with self._other_acquirer:
                await self.stage.pause()
            await self.stage.pause()

    async def is_clean(self) -> bool:
        grant = await self._acquire_all()
        return grant is not None and bool(await grant.release())


def make_lock_targets(stage: Stage) -> list[Target]:
    """Returns the targets for locks of all kinds, semaphores, and read-write locks."""
    client, other, name = stage.client, stage.other, stage.name
    permits, other_permits = (opener.semaphore(name + " pool", permits=PERMITS) for opener in (client, other))
    prices, other_prices = (opener.read_write_lock(name + " prices") for opener in (client, other))
    reentrant_lock = client.lock(name + " again", reentrant=True)
    multi_lock = _open_locks(other, name, name + " other")

    async def hold_briefly(lock: Acquirer[Any]) -> None:
        async with lock:
            await stage.pause()

    async def hold_reentrantly() -> None:
        async with reentrant_lock:
            await hold_briefly(reentrant_lock)

    def make_target(kind: str, open: Callable[[Openers], Acquirer[Any]]) -> LockTarget:
        return LockTarget(stage, {kind: open(client).acquire}, open(other), open(other).try_acquire)

    calls: dict[str, Call] = {
        "acquire": client.lock(name).acquire,
        "try to acquire": client.lock(name).try_acquire,
        "work under a lock": partial(hold_briefly, client.lock(name)),
        "acquire several": _open_locks(client, name + " other", name).acquire,
    }
    return [
        LockTarget(stage, calls, other.lock(name), multi_lock.try_acquire),
        LockTarget(
            stage,
            {"acquire again": hold_reentrantly},
            other.lock(name + " again"),
            other.lock(name + " again").try_acquire,
        ),
        make_target(
            "acquire with a delay", lambda opener: opener.lock(name + " late", delay=MAX_HOLD_SECONDS)
        ),
        make_target("lock a key", lambda opener: opener.map(name + " map").lock("key")),
        make_target("lock a sorted key", lambda opener: opener.sorted_map(name + " keys").lock("key")),
        LockTarget(
            stage,
            {"take permits": partial(permits.acquire, 2)},
            other_permits,
            partial(other_permits.try_acquire, PERMITS),
        ),
        LockTarget(
            stage,
            {"read": prices.read().acquire, "write": prices.write().acquire},
            other_prices.write(),
            other_prices.write().try_acquire,
        ),
    ]


def _open_locks(client: Openers, *names: str) -> Locks:
    """Opens several locks as one multi-lock handle. It works with any kind of client."""
    return Locks(client.lock(names[0])._port, client.namespace, names)


class QueueTarget(Target):
    """A queue. It must keep every undelivered element, in the order in which they were offered."""

    def __init__(self, stage: Stage) -> None:
        super().__init__(stage)
        queue = stage.client.queue(stage.name + " queue")
        self.calls = {"take": queue.take, "poll": queue.poll}
        self._queue: Final = stage.other.queue(stage.name + " queue")
        self._offered: list[int] = []
        self._delivered: set[int] = set()

    async def undo(self, result: int | None) -> None:
        if result in self._delivered:
            raise HistoryViolation(f"{result} is delivered twice")
        if result is not None:
            self._delivered.add(result)

    def background_tasks(self) -> Sequence[Call]:
        return (self._offer,)

    async def _offer(self) -> None:
        while True:
            self._offered.append(len(self._offered))
            with anyio.CancelScope(shield=True):
                await self._queue.offer(self._offered[-1])
            await self.stage.pause()

    async def is_clean(self) -> bool:
        expected = [element for element in self._offered if element not in self._delivered]
        actual = [element async for element in self._queue]
        if self.stage.loses:  # If the client loses its session, the elements in flight to it are lost.
            expected = [element for element in expected if element in actual]
        if actual != expected:
            if len(actual) == len(expected):
                raise HistoryViolation(f"the queue has {actual} instead of {expected}")
            return False
        # No call should be waiting any more, so a new element must stay in the queue.
        await self._queue.offer(-1)
        if [element async for element in self._queue] != [*expected, -1]:
            raise HistoryViolation("a cancelled call took an element")
        await self._queue.clear()
        return True


class WorkQueueTarget(Target):
    """A work queue with a few tasks. Every task that a call takes must return to the queue."""

    def __init__(self, stage: Stage) -> None:
        super().__init__(stage)
        client_queue = stage.client.work_queue(stage.name + " work")
        self.calls = {
            "take a task": client_queue.take,
            "next task": self._next,
            "try to take a task": client_queue.try_take,
            "take tasks": partial(client_queue.take_many, TASKS - 1),
        }
        self._work: Final = client_queue.work(TASKS)
        self._tasks: Final = stage.other.work_queue(stage.name + " work")

    async def _next(self) -> Task:
        return await anext(self._work)

    async def undo(self, result: Task | list[Task] | None) -> None:
        for task in result if isinstance(result, list) else [result]:
            await super().undo(task)

    def background_tasks(self) -> Sequence[Call]:
        return (partial(self._tasks.submit_many, range(TASKS)),)

    async def is_clean(self) -> bool:
        stats = await self._tasks.stats()
        if (stats.ready, stats.waiting) != (TASKS, 0):
            return False
        if not self.stage.loses and any([task.attempts async for task in self._tasks.tasks()]):
            raise HistoryViolation("a cancelled call counts as an attempt of a task")
        await self._tasks.clear()
        return True


class ElectionTarget(Target):
    """An election, in which cancelled campaigns must leave no leader or candidate behind."""

    def __init__(self, stage: Stage) -> None:
        super().__init__(stage)
        client_election = stage.client.election(stage.name + " election")
        self._election: Final = stage.other.election(stage.name + " election")
        self.calls = {
            "campaign": partial(client_election.stand, "x"),
            "lead": partial(self._lead, client_election),
        }

    async def _lead(self, election: Any) -> None:
        async with election.campaign("x"):
            await self.stage.pause()

    def background_tasks(self) -> Sequence[Call]:
        return (self._lead_repeatedly,)

    async def _lead_repeatedly(self) -> None:
        while True:
            await self._lead(self._election)
            await self.stage.pause()

    async def is_clean(self) -> bool:
        leadership = await self._election.leadership()
        return leadership.leader is None and not leadership.candidates


class GroupJoinTarget(Target):
    """A group that both clients try to join under the same member name."""

    def __init__(self, stage: Stage) -> None:
        super().__init__(stage)
        client_group = stage.client.group(stage.name + " group")
        self.calls = {
            "join": partial(client_group.join, "x"),
            "try to join": partial(client_group.try_join, "x"),
        }
        self._group: Final = stage.other.group(stage.name + " group")

    def background_tasks(self) -> Sequence[Call]:
        return (self._join,)

    async def _join(self) -> None:
        while True:
            async with await self._group.join("x"):
                await self.stage.pause()
            await self.stage.pause()

    async def is_clean(self) -> bool:
        return not [member async for member in self._group]


class GroupMessageTarget(Target):
    """Two members of a group that send each other messages. Each message must get its own reply."""

    def __init__(self, stage: Stage) -> None:
        super().__init__(stage)
        self._client_group: Final = stage.client.group(stage.name + " messages")
        self._other_group: Final = stage.other.group(stage.name + " messages")
        self._member: Membership | None = None
        self._numbers: Final = count()
        self.calls = {
            "receive": self._receive,
            "serve messages": self._serve,
            "send": lambda: self._send(partial(self._client_group.send, "theirs")),
            "send to any": lambda: self._send(self._client_group.send_any),
        }

    async def _send(self, send: Callable[[int], Awaitable[Any]]) -> None:
        number = next(self._numbers)
        reply = await send(number)
        if reply is not None and reply.value != number:
            raise HistoryViolation(f"the reply to message {number} is {reply.value}")

    async def _receive(self) -> Any:
        member = self._member
        return None if member is None else (member, await member.receive())

    async def _serve(self) -> None:
        handled = anyio.Event()

        async def echo(message: Message) -> object:
            handled.set()
            return message.value

        if self._member is not None:
            await self._member.serve(echo, until=handled.wait)

    async def undo(self, result: Any) -> None:
        if result is not None:
            member, message = result
            await member.acknowledge(message, message.value)

    def background_tasks(self) -> Sequence[Call]:
        return self._stay_joined, self._answer, self._ask

    async def _stay_joined(self) -> None:
        while True:
            try:
                async with await self._client_group.join("mine") as self._member:
                    await anyio.sleep_forever()
            except SessionLost:
                if not self.stage.loses:
                    raise

    async def _answer(self) -> None:
        async with await self._other_group.join("theirs") as member:
            async for message in member.messages():
                await member.acknowledge(message, message.value)
                await self.stage.pause()

    async def _ask(self) -> None:
        while True:
            await self._send(partial(self._other_group.send, "mine"))
            await self.stage.pause()

    async def is_clean(self) -> bool:
        if [member async for member in self._other_group]:
            return False
        async with await self._other_group.join("last") as member:
            with anyio.move_on_after(EXPECT_BLOCKED_SECONDS):
                message = await member.receive()
                raise HistoryViolation(f"message {message.value} of a cancelled call is delivered")
        return True


class BarrierTarget(Target):
    """Two barriers. Callers use the first with ``enter``, and the second with ``wait``."""

    def __init__(self, stage: Stage) -> None:
        super().__init__(stage)
        client_barrier, client_gate = (
            stage.client.barrier(stage.name + suffix) for suffix in (" barrier", " gate")
        )
        self._barrier, self._gate = (
            stage.other.barrier(stage.name + suffix) for suffix in (" barrier", " gate")
        )
        self.calls = {
            "enter": client_barrier.enter,
            "work in a round": partial(self._work, client_barrier),
            "pass": partial(_pass_barrier, client_gate),
        }

    async def _work(self, barrier: Barrier) -> None:
        async with await barrier.enter():
            await self.stage.pause()

    def background_tasks(self) -> Sequence[Call]:
        return partial(self._repeat, self._work, self._barrier), partial(
            self._repeat, _pass_barrier, self._gate
        )

    async def _repeat(self, meet: Callable[[Barrier], Awaitable[None]], barrier: Barrier) -> None:
        while True:
            await meet(barrier)
            await self.stage.pause()

    async def is_clean(self) -> bool:
        if await self._gate.waiting():
            return False
        with anyio.move_on_after(EXPECT_BLOCKED_SECONDS):
            await self._barrier.enter()
            raise HistoryViolation("a cancelled call still counts as a party of the barrier")
        return True


async def _pass_barrier(barrier: Barrier) -> None:
    """Waits at a barrier, and resets it if it is broken. The barrier breaks when a client loses its session
    while waiting."""
    try:
        await barrier.wait()
    except BrokenBarrier:
        await barrier.reset()


class ClosedLatchTarget(Target):
    """A latch that never opens."""

    def __init__(self, stage: Stage) -> None:
        super().__init__(stage)
        self.calls = {"wait": stage.client.latch(stage.name + " latch").wait}


class RateLimitTarget(Target):
    """A key that is used up for a day, and that the other client resets now and then."""

    def __init__(self, stage: Stage) -> None:
        super().__init__(stage)
        limit, other_limit = (
            opener.rate_limit(stage.name + " rate", rate=1, per=DAY_SECONDS, pinned=True)
            for opener in (stage.client, stage.other)
        )
        self.calls = {"wait for a rate": partial(limit.acquire, "key")}
        self._limit: Final = other_limit

    def background_tasks(self) -> Sequence[Call]:
        return (self._reset,)

    async def _reset(self) -> None:
        while True:
            await self._limit.reset("key")
            await self.stage.pause()

    async def is_clean(self) -> bool:
        await self._limit.reset("key")
        return not await self._limit.size()  # A waiter would keep the key's row.


class SessionEntryTarget(Target):
    """Entries that live as long as the session."""

    def __init__(self, stage: Stage) -> None:
        super().__init__(stage)
        name, keys = stage.name, count()
        self._map: Final = stage.client.map(name + " bound", pinned=True)
        sorted_map, tree = stage.client.sorted_map(name + " sorted"), stage.client.tree(name + " tree")

        async def put() -> Call:
            key = next(keys)
            await self._map.put(key, None, session=True)
            return partial(self._map.remove, key)

        async def append() -> Call:
            return partial(sorted_map.remove, await sorted_map.append("x", None, session=True))

        async def create() -> Call:
            path = await tree.create("/x", session=True, sequential=True)
            assert path is not None, "a sequential node is new"
            return partial(tree.remove, path)

        self.calls = {"put for the session": put, "append for the session": append, "create a node": create}

    async def undo(self, result: Call) -> None:
        await result()

    async def is_clean(self) -> bool:
        # A cancelled put may still take effect, and its entry would stay until the session ends.
        if not self.stage.loses:
            await self._map.clear()
        other, name = self.stage.other, self.stage.name
        collections = (
            other.map(name + " bound"),
            other.sorted_map(name + " sorted"),
            other.tree(name + " tree"),
        )
        return not any([await one.size() for one in collections])


class LeaseTarget(Target):
    """Leases of a key space, which last as long as the session."""

    def __init__(self, stage: Stage) -> None:
        super().__init__(stage)
        client_kv = stage.client.kv(stage.name + " leases")
        self.calls = {"grant a lease": client_kv.grant, "work with a lease": partial(self._work, client_kv)}
        self._entries: Final = stage.other.kv(stage.name + " leases")

    async def _work(self, entries: Kv) -> None:
        async with await entries.grant():
            await self.stage.pause()

    async def is_clean(self) -> bool:
        return not [lease async for lease in self._entries.leases()]


class LogConsumerTarget(Target):
    """A consumer of a log, which must get each entry once and in order."""

    def __init__(self, stage: Stage) -> None:
        super().__init__(stage)
        self.calls = {"next entry": self._next}
        self._log: Final = stage.other.log(stage.name + " log")
        self._entries: Final[AsyncIterator[LogEntry]] = stage.client.log(stage.name + " log").consume("x")
        self._consume_lock: Final = anyio.Lock()
        self._next_index = 0
        """The index of the next entry; 0 before the first one."""
        self._end_index = 0

    async def _next(self) -> None:
        async with self._consume_lock:
            entry = await anext(self._entries)
            if self._next_index not in (0, entry.index):
                raise HistoryViolation(f"a consumer got entry {entry.index} instead of {self._next_index}")
            self._next_index = entry.index + 1

    def background_tasks(self) -> Sequence[Call]:
        return (self._append,)

    async def _append(self) -> None:
        while True:
            # Append only when the consumer has caught up. Otherwise its calls would never have to wait.
            if self._next_index >= self._end_index:
                with anyio.CancelScope(shield=True):
                    self._end_index = await self._log.append(None) + 1
            await self.stage.pause()

    async def is_clean(self) -> bool:
        while self._next_index < self._end_index:
            await self._next()
        await self._log.clear()
        return await self._log.forget("x")


def make_targets(stage: Stage) -> list[Target]:
    """Returns the targets for all types of primitives."""
    kinds = (
        QueueTarget,
        WorkQueueTarget,
        ElectionTarget,
        GroupJoinTarget,
        GroupMessageTarget,
        BarrierTarget,
        ClosedLatchTarget,
        RateLimitTarget,
        SessionEntryTarget,
        LeaseTarget,
        LogConsumerTarget,
    )
    return [*make_lock_targets(stage), *(kind(stage) for kind in kinds)]


SESSION_LOST_ERRORS: Final = (SessionLost, MembershipEnded)
"""The errors that calls raise when their client loses its session."""

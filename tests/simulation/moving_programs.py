"""A simulated world of programs whose sessions move from client to client, as from node to node.

Each generation of a session has a client of its own. The program stops listening to the previous client,
which keeps running: it retries its calls, renews its leases, and even starts new writes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Coroutine
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Any, Final

from quorate.bench.verify.workloads.runtime import TimeLimit
from quorate.bench.verify.world.clients import SimClient
from quorate.bench.verify.world.clock import PPM, Seed
from quorate.bench.verify.world.cluster import Cluster
from quorate.bench.verify.world.faults import KINDS, MOVES
from quorate.bench.verify.world.nemesis import Plan
from quorate.bench.verify.world.port import SimLease, SimPort
from quorate.bench.verify.world.run import Setting, World
from quorate.bench.verify.world.target import Fault
from quorate.bench.verify.world.tasks import Future, SimRuntime
from quorate.primitives.errors import QuorateError
from quorate.primitives.handles.holding import Held
from quorate.primitives.handles.reference import Reference
from quorate.primitives.types.lock.machine import Op as LockOp
from quorate.primitives.types.work_queue.handle import Task
from quorate.primitives.types.work_queue.machine import Op as TaskOp
from quorate.primitives.wire.takeovers import SECRET_BYTES, make_session_id
from quorate.router.session.delivery.takeover import GrantKey, Takeover

LOCKS: Final = ("lock 1", "lock 2", "lock 3")
QUEUES: Final = ("tasks 1", "tasks 2")
"""Each has one task, which no worker completes."""
LOGS: Final = ("log 1", "log 2", "log 3")
PROMISE_MS: Final = 50
"""How often a client promises its program the rest of each lease."""
MOVE_MS: Final = 500
"""The time between two slot moves."""
LATE_WRITES: Final = 3
"""How many writes each caller starts after its client is abandoned."""


class SeedWithId(Seed):
    """Gives a simulated client this session id instead of a random one."""

    def __init__(self, number: int, session_id: bytes) -> None:
        super().__init__(number)
        self._session_id = session_id

    def stream(self, purpose: str) -> Random:
        random = super().stream(purpose)
        if purpose.startswith("client/"):
            random.randbytes = lambda n: self._session_id  # type: ignore[method-assign]
        return random


@dataclass(eq=False)
class Hold:
    """A grant, as the program knows it."""

    ref: Reference
    op: int
    key: GrantKey
    lease: SimLease | None
    """None until the present client has adopted the grant."""
    held: Held | None
    """None after a takeover."""
    until_ms: float = 0
    """The promised time, on the world's clock."""


class Program:
    """Holds locks and tasks, writes, and moves its session."""

    def __init__(self, world: MovingWorld, name: str) -> None:
        self.name: Final = name
        self.holds: Final[dict[str, Hold]] = {}
        self.has_entry = False
        self._world: Final = world
        self._random: Final = world.seed.stream(name)
        self._secret: Final = self._random.randbytes(SECRET_BYTES)
        self._generation = 0
        self._start()
        self._promise_often()

    def _start(self) -> None:
        world = self._world
        client = self.client = world.connect(make_session_id(self._secret, self._generation))
        self._takeover: Takeover | None = None
        if self._generation:
            claimed = {hold.key for hold in self.holds.values()}
            self._takeover = client.core.take_over(client.now_ms(), claimed)
        runtime = SimRuntime(world.heap, self._random, client)
        for name in (*LOCKS, *QUEUES):
            world.start(client, self._hold(client, runtime, name))
        for name in LOGS:
            world.start(client, self._write(client, runtime, name))
        world.start(client, self._bind(client))
        # A short stay cuts the takeover short. The first client must have time to get something.
        stays_ms = (5, 30, 300, 600, 1500) if self._generation else (2000,)
        world.heap.after(self._random.randint(1, self._random.choice(stays_ms)), self._move)

    def _move(self) -> None:
        world, previous, random = self._world, self.client, self._random
        if world.is_closing:
            return
        world.counts["takeovers"] += 1
        world.counts["cut short"] += bool(self._generation) and not self._fenced_groups(all_of_map=True)
        previous.may_lose_leases = True
        fate = random.choice(("runs", "runs", "pauses", "is cut off", "dies"))
        world.trace(self.name, f"leaves c{previous.number}, which {fate}")
        if fate == "pauses":
            previous.pause(random.randint(1, 2000))
        elif fate == "is cut off":
            previous.isolate(random.randint(1, 2000))
        world.heap.after(0 if fate == "dies" else 3000, partial(world.kill, previous))
        for hold in self.holds.values():
            hold.lease = hold.held = None
        self._generation += 1
        self._start()

    def _fenced_groups(self, *, all_of_map: bool = False) -> set[int]:
        core = self.client.core
        fenced = {int(number) for number, group in core.groups.items() if group.is_fenced}
        is_short = all_of_map and (core.shard_map is None or not fenced >= set(core.shard_map.owners))
        return set() if is_short else fenced

    # --- Grants -------------------------------------------------------------------------------------

    def _promise_often(self) -> None:
        for name in self.holds:
            self._promise(name)
        self._world.heap.after(PROMISE_MS, self._promise_often)

    def _promise(self, name: str) -> None:
        hold, world = self.holds[name], self._world
        left_s = 0 if hold.lease is None else hold.lease.remaining()
        if not left_s:
            return
        now_ms = world.heap.now_ms
        hold.until_ms = max(hold.until_ms, now_ms + left_s * 1000 * PPM / self.client.clock.rate_ppm)
        for other in world.programs:
            theirs = other.holds.get(name)
            if other is not self and theirs is not None and theirs.key[1][:-1] == hold.key[1][:-1]:
                assert theirs.until_ms <= now_ms, f"{self.name} and {other.name} both hold {name}"

    async def _hold(self, client: SimClient, runtime: SimRuntime, name: str) -> None:
        world = self._world
        if name in self.holds:
            await self._adopt(client, name)
        while client is self.client and (name in self.holds or not world.is_closing):
            hold = self.holds.get(name)
            if hold is None:
                with suppress(QuorateError, TimeLimit):
                    await runtime.within(3000, partial(self._acquire, client, name))
            elif world.is_closing or self._random.random() < 0.1:
                await self._release(client, name)
            elif hold.until_ms <= world.heap.now_ms:
                world.lose(f"{self.name} has no promise for {name}")
                await self._release(client, name)
            await runtime.sleep_ms(self._random.randint(1, 100))

    async def _acquire(self, client: SimClient, name: str) -> None:
        held = await acquire(client, name)
        if client is not self.client:
            return  # No ticket names it, so the takeover must release it.
        assert held._ref.last is not None
        ref = held._ref.bind_to(held._ref.last)
        op, args = (TaskOp.RELEASE, [held.id]) if isinstance(held, Task) else (LockOp.RELEASE, [])
        self.holds[name] = Hold(ref, op, (ref.primitive, (*args, held.token)), held._lease, held)
        self._world.counts["grants"] += 1
        self._promise(name)

    async def _adopt(self, client: SimClient, name: str) -> None:
        """Does what ``Claims.settle`` does."""
        hold, takeover = self.holds[name], self._takeover
        assert takeover is not None
        call = client.core.catalog.probe(client.now_ms(), hold.key[0].slot)
        call.token = Future()
        with suppress(QuorateError):
            await SimPort(client)._wait_for_call(call, call.token)
        if client is not self.client:
            return
        adopted = takeover.adopted.get(hold.key)
        if adopted is None:
            assert hold.until_ms <= self._world.heap.now_ms, f"{self.name} loses {name} before its time"
            self._world.lose(f"{self.name} does not get {name} back")
            del self.holds[name]
            return
        hold.lease = SimLease(client, adopted.lease)
        self._world.counts["adopted"] += 1
        self._promise(name)

    async def _release(self, client: SimClient, name: str) -> None:
        hold = self.holds.pop(name)
        with suppress(QuorateError):
            if hold.held is not None:
                await hold.held.release()
            else:
                await SimPort(client).command(hold.ref, hold.op, list(hold.key[1]), carry_on=True)

    # --- Writes -------------------------------------------------------------------------------------

    async def _bind(self, client: SimClient) -> None:
        with suppress(QuorateError):
            if not self.has_entry:
                await client.map("present").put(self.name, True, session=True)
                self.has_entry = self.has_entry or client is self.client

    async def _write(self, client: SimClient, runtime: SimRuntime, name: str) -> None:
        world, late = self._world, 0
        while late < LATE_WRITES and not world.is_closing:
            write = len(world.fenced_at)
            world.fenced_at.append(set() if client is self.client else self._fenced_groups())
            late += client is not self.client
            with suppress(QuorateError):
                await client.list(name).append(write)
                world.acknowledged.add(write)
                world.counts["increments"] += 1
                world.values.append(await client.counter("counter").increment())
            await runtime.sleep_ms(self._random.choice((1, 30, 300)))


async def acquire(client: SimClient, name: str) -> Held:
    """Waits for a lock, or for a queue's task."""
    return await (client.lock(name).acquire() if name in LOCKS else client.work_queue(name).take())


class ContinuingWorld(World):
    """Runs the usual workloads on clients that have each taken an empty session over."""

    def connect(self, session_id: bytes) -> SimClient:
        """Starts a client that knows all nodes."""
        self._client_count += 1
        client = SimClient(
            number=self._client_count,
            heap=self.heap,
            trace=self.trace,
            seed=SeedWithId(self.seed.number, session_id),
            cluster=self.cluster,
            listeners=self._listeners,
            timeout_ms=self._timeout_ms,
            addresses=list(self.cluster.addresses),
        )
        client.may_lose_leases = not self._is_calm
        self.clients = [*[one for one in self.clients if one.alive], client]
        return client

    def _new_client(self) -> SimClient:
        client = self.connect(make_session_id(self._client_count.to_bytes(SECRET_BYTES, "big"), 1))
        client.core.take_over(client.now_ms(), set())
        return client


class MovingWorld(ContinuingWorld):
    """Runs ``setting.clients`` programs instead of workloads."""

    def __init__(self, number: int, setting: Setting, **options: Any) -> None:
        super().__init__(number, setting, **options)
        self.programs: Final[list[Program]] = []
        self.counts: Final[Counter[str]] = Counter()
        self.fenced_at: Final[list[set[int]]] = []
        """By write: the groups whose answers to a later generation had counted when it began."""
        self.acknowledged: Final[set[int]] = set()
        self.values: Final[list[int]] = []
        """The acknowledged results of increments."""
        self._is_healthy = set(setting.faults) <= set(MOVES)

    @property
    def is_closing(self) -> bool:
        return self._closing

    def _draw_plan(self) -> Plan:
        """Adds slot moves, so that they follow each other without a pause."""
        plan, random = list(super()._draw_plan()), self.seed.stream("more moves")
        if "move" in self.setting.faults:
            for at_ms in range(2 * MOVE_MS, self.setting.fault_ms, MOVE_MS):
                plan.append(Fault(at_ms, "move", 0, KINDS["move"].draw(random, self.cluster.nodes)))
        return tuple(sorted(plan, key=lambda fault: fault.at_ms))

    def connect(self, session_id: bytes) -> SimClient:
        client = super().connect(session_id)
        client.may_lose_leases = not self._is_healthy
        return client

    def _new_client(self) -> SimClient:
        return self.connect(self._client_count.to_bytes(16, "big"))

    def _burst(self, clients: int, length_ms: int) -> None:
        """Adds no callers: only programs call."""

    def start(self, client: SimClient, call: Coroutine[Any, Any, None]) -> None:
        self._run_task(client, call)

    def kill(self, client: SimClient) -> None:
        if client.alive:
            self._end_client(client)

    def lose(self, text: str) -> None:
        """Counts a lost grant, which only a fault excuses."""
        assert not self._is_healthy, text
        self.counts["lost"] += 1

    def _start_client(self) -> None:
        if len(self.programs) < self.setting.clients and not self._closing:
            self.programs.append(Program(self, f"p{len(self.programs)}"))
            if len(self.programs) == 1:
                client = self._new_client()
                self.start(client, self._submit(client))

    async def _submit(self, client: SimClient) -> None:
        for name in QUEUES:
            queue = client.work_queue(name)
            while True:
                with suppress(QuorateError):
                    await queue.configure(attempts=None)
                    if await queue.size():
                        break
                    await queue.submit("task")

    def _finish(self, deadline: int) -> None:
        client = self._new_client()
        self.start(client, self._judge(client))
        self._require_by_deadline(
            "each grant that no program claims is released", deadline, lambda: self._running_callers == 0
        )
        if isinstance(self.cluster, Cluster):
            self.counts["moves"] = sum(kind in MOVES for kind in self.cluster.operator.done)
            self.counts["snapshots"] = self.cluster.installed

    async def _judge(self, client: SimClient) -> None:
        """The programs have released all that they know of, and their sessions are still alive."""
        for name in (*LOCKS, *QUEUES):
            await (await acquire(client, name)).release()
        applied = Counter([write for name in LOGS async for write in client.list(name)])
        assert max(applied.values(), default=1) == 1, f"applied twice: {applied.most_common(1)}"
        assert self.acknowledged <= applied.keys(), f"lost: {self.acknowledged - applied.keys()}"
        state = self.cluster.state if isinstance(self.cluster, Cluster) else None
        groups = set(range(1, self.setting.groups + 1 if state is None else state.next_group))
        late = [write for write in applied if self.fenced_at[write] >= groups]
        assert not late, f"a fenced client has written {late}"
        total = await client.counter("counter").get()
        assert len(set(self.values)) == len(self.values)
        assert max(self.values, default=0) <= total <= self.counts["increments"]
        self.counts["writes"] = len(applied) + total
        for program in self.programs:
            if self._is_healthy and program.has_entry:
                assert await client.map("present").get(program.name), f"{program.name} has lost its entry"

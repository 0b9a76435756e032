"""Under random calls, a queue's counts, limits and lines hold, no task is stranded, and no row stays."""

from __future__ import annotations

from collections import Counter
from random import Random

import pytest

from quorate.primitives.types.work_queue import machine_tasks as tasks
from quorate.primitives.types.work_queue.handle import LaneStats
from tests.helpers.work_queues import Pair, drain

LANES = (None, None, "a", "b", "c")
ACTIONS = {
    "submit": 9,
    "take": 9,
    "end": 7,
    "lose": 3,
    "wait": 3,
    "remove": 2,
    "retry": 2,
    "limit": 2,
    "clear": 0.3,
}


class Scene:
    def __init__(self, seed: int) -> None:
        self.pair, self.random = Pair(), Random(seed)
        self.queue = self.pair.queue
        self.workers = [self.pair.new_worker() for _ in range(2)]
        self.held = []
        self.running: dict[str | None, int | None] = {}
        self.lines: dict[str, list[int]] = {}
        self.names: dict[int, list[str]] = {}
        self.last = 0

    async def submit(self) -> None:
        choice = self.random.choice
        sequence, key = choice((None, None, "s", "t")), choice((None, None, None, "k", "l"))
        id = await self.queue.submit(
            0,
            lane=choice(LANES),
            sequence=sequence,
            key=key,
            priority=choice((0, 0, 1)),
            delay=choice((0, 0, 0, 3)),
            ttl=choice((None, None, None, 20)),
            keep_result=choice((None, None, 5)),
        )
        if id > self.last:
            self.last, self.names[id] = id, [name for name in (sequence, key) if name]
            self.enter(id)

    def enter(self, id: int) -> None:
        for name in self.names[id]:
            self.lines.setdefault(name, []).append(id)

    async def take(self) -> None:
        worker = self.random.choice(self.workers)[1]
        while (task := await worker.try_take()) is not None:
            assert all(self.lines[name][0] == task.id for name in self.names[task.id])
            self.held.append(task)
            most = self.running.get(task.lane or None)
            most = self.running.get(None) if most is None else most
            assert most is None or sum(one.lane == task.lane for one in self.held) <= most
            if self.random.random() < 0.3:
                break

    async def end(self) -> None:
        if self.held:
            task = self.held.pop(self.random.randrange(len(self.held)))
            ends = [task.complete, task.release, task.fail, lambda: task.fail(2), lambda: task.fail(None)]
            await self.random.choice(ends)()

    async def lose(self) -> None:
        port, _ = self.workers.pop(0)
        port.lose()
        self.workers.append(self.pair.new_worker())
        self.held = [task for task in self.held if task._port is not port]
        self.pair.pass_time(5)

    async def wait(self) -> None:
        self.pair.pass_time(self.random.choice((0, 1, 4)))

    async def remove(self) -> None:
        await self.queue.remove(self.random.randint(0, self.last))

    async def retry(self) -> None:
        for task in [task async for task in self.queue.dead_letters()][:1]:
            assert await self.queue.retry(task.id)
            self.enter(task.id)

    async def limit(self) -> None:
        lane = self.random.choice(LANES)
        running = self.running[lane] = self.random.choice((None, None, None, 0, 1, 3))
        await self.queue.set_lane_limits(lane, running=running, rate=self.random.choice((None, None, 1)))

    async def clear(self) -> None:
        is_partial = self.random.random() < 0.5
        await self.queue.clear(waiting_only=is_partial)
        self.held = self.held if is_partial else []

    async def check(self) -> None:
        listed = [task async for task in self.queue.tasks() if task.state != "dead"]
        live = {task.id for task in listed} | {task.id for task in self.held}
        self.lines = {name: [id for id in ids if id in live] for name, ids in self.lines.items()}
        for task in listed:
            is_first = all(self.lines[name][0] == task.id for name in self.names[task.id])
            assert task.state == "delayed" or is_first is (task.state != "blocked")
        counts = Counter((task.lane, task.state) for task in listed if task.state != "assigned")
        counts.update((task.lane, "assigned") for task in self.held)
        states, stats = ("ready", "delayed", "blocked", "assigned"), await self.queue.stats()
        for state in states:
            assert getattr(stats, state) == sum(counts[lane, state] for lane in ("", "a", "b", "c"))
        lanes = {LaneStats(lane, *(counts[lane, state] for state in states)) for lane, _ in counts if lane}
        assert set(await self.queue.busiest_lanes()) == lanes


@pytest.mark.parametrize("seed", range(5))
async def test_random_calls_keep_the_rules(seed: int) -> None:
    scene = Scene(seed)
    await scene.submit()
    for action in scene.random.choices(list(ACTIONS), list(ACTIONS.values()), k=300):
        await getattr(scene, action)()
        await scene.check()
    for lane in LANES:
        await scene.queue.set_lane_limits(lane, rate=None, running=None)
    for task in scene.held:
        await task.release()
    for task in [task async for task in scene.queue.dead_letters()]:
        await scene.queue.retry(task.id)
    scene.pair.pass_time(4)
    await drain(scene.queue)
    scene.pair.pass_time(6)
    assert await scene.queue.size() == 0 and scene.pair.list_tables() == set()
    primitive = scene.queue._ref.last.primitive
    state = tasks.state_of(scene.pair.group.applier.inspection.open_view((primitive.slot, primitive, 0)))
    assert (state.has_lanes, state.turns, state.apart) == (False, 0, 0)

"""A scripted workload for the lanes, sequences, keys, results and controls of work queues.

It makes random calls on many short-lived queues, and ``checker/whole_queue.py`` checks every result. No take
waits, and no delay runs out; ``tenants.py`` covers those. Simulate both with ``--workloads lanes,tenants
--callers 4 --faults crash,depose,isolate,transfer,client,move,new_group,merge``.
"""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from quorate.bench.verify.checker.whole_queue import FAILED, NOT_FOUND
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.sweep import TTL_SECONDS
from quorate.bench.verify.workloads.turns import Turn, grant_args, has_lost_lease
from quorate.bench.verify.workloads.workload import ScriptedWorkload
from quorate.primitives.handles.holding import RELEASED
from quorate.primitives.types.work_queue.handle import Task, TaskFailed, WorkQueue
from quorate.router.client.openers import Openers

TURNS: Final = 3
"""How many times the script runs on one queue."""
STEPS: Final = 24
PAUSES_MS: Final = (0, 0, 0, 10, 100)
"""The pauses between steps make a queue live long enough for failovers and slot moves to hit it."""
LANES: Final = ("a", "b", "c")
_RATE: Final = {"rate": 1, "per": TTL_SECONDS}
"""A rate that admits only its burst during a run."""


class _Script:
    """Makes random calls on one queue."""

    def __init__(self, turn: Turn, queue: WorkQueue[Any]) -> None:
        self._turn: Final = turn
        self._random: Final = turn.random
        self._queue: Final = queue
        self._tasks: Final[list[Task[Any]]] = []
        self._last_id = 1

    async def run(self) -> None:
        weights = {
            self._submit: 4,
            self._submit_many: 2,
            self._take: 9,
            self._finish: 6,
            self._remove_or_retry: 2,
            self._change_limits: 2,
            self._pause_or_clear: 1,
            self._read: 4,
            self._wait_for_result: 2,
        }
        # Below feature level 17 the cluster refuses this call, which ends the script.
        await self._turn.call(self._queue, "resume")
        await self._submit_many()
        for step in self._random.choices([*weights], [*weights.values()], k=STEPS):
            await step()
            await self._turn.runtime.sleep_ms(self._random.choice(PAUSES_MS))
        await self._turn.call(self._queue, "tasks")

    def _draw_options(self) -> dict[str, Any]:
        choices: dict[str, tuple[Any, ...]] = {
            "priority": (0, 0, 0, 0, 1),
            "delay": (*[0] * 9, TTL_SECONDS),
            "lane": (None, *LANES),
            "sequence": (None, None, "s", "t"),
            "keep_result": (None, TTL_SECONDS),
        }
        return {name: value for name, values in choices.items() if (value := self._random.choice(values))}

    def _draw_id(self) -> int:
        return self._random.randint(1, self._last_id + 1)

    def _list_held(self) -> list[Task[Any]]:
        return [task for task in self._tasks if task.state != RELEASED and not has_lost_lease(task)]

    async def _submit(self) -> None:
        value, key = self._turn.label, self._random.choice((None, "k", "k", "s"))
        options: dict[str, Any] = {"key": key} | (self._draw_options() if self._random.randrange(3) else {})
        id = await self._turn.record(
            "submit", [value, options], partial(self._queue.submit, value, **options)
        )
        self._last_id = max(self._last_id, id)

    async def _submit_many(self) -> None:
        values, options = [self._turn.label] * self._random.randint(2, 3), self._draw_options()
        *_, self._last_id = await self._turn.record(
            "submit_many", [values, options], partial(self._queue.submit_many, values, **options)
        )

    async def _take(self) -> None:
        if task := await self._turn.call(self._queue, "try_take"):
            self._tasks.append(task)

    async def _finish(self) -> None:
        held, call = self._list_held(), self._turn.call
        if not held:
            return
        task = self._random.choice(held)
        dice = self._random.randrange(8)
        if dice == 7:
            await call(task, "extend", TTL_SECONDS)
            return
        self._tasks.remove(task)
        if dice < 3:
            await call(task, "complete", self._random.choice((None, task.token)))
        elif dice < 5:
            await call(task, "fail", self._random.choice((None, None, 0, TTL_SECONDS)))
        elif dice == 5:
            await call(task, "release", delay=self._random.choice((0, TTL_SECONDS)))
        else:
            self._tasks.clear()
            await self._turn.record(
                "complete_many",
                [[[*grant_args(one), one.token] for one in held]],
                partial(self._queue.complete_many, held, [one.token for one in held]),
                *held,
            )

    async def _remove_or_retry(self) -> None:
        await self._turn.call(self._queue, self._random.choice(("remove", "retry")), self._draw_id())

    async def _change_limits(self) -> None:
        lane = self._random.choice((None, *LANES))
        choices: list[dict[str, Any]] = [{"running": None}, {"running": 1}, {"running": 2}, {"burst": 3}]
        changes = self._random.choice(choices)
        if self._random.randrange(4):
            op, args = "set_lane_limits", [lane]
        else:
            op, args = "set_limits", []
            changes = {name: limit and 2 * limit for name, limit in changes.items()}
        call = partial(getattr(self._queue, op), *args, **changes, **(_RATE if "burst" in changes else {}))
        await self._turn.record(op, [*args, changes], call)

    async def _pause_or_clear(self) -> None:
        call = partial(self._turn.call, self._queue)
        if self._random.randrange(3):
            await call("pause")
            await self._take()
            await call("resume")
        else:
            await call("clear", waiting_only=self._random.random() < 0.5)

    async def _read(self) -> None:
        reads: list[tuple[Any, ...]] = [
            ("stats",),
            ("tasks",),
            ("dead_letters",),
            ("get", self._draw_id()),
            ("limits",),
            ("lane_limits", self._random.choice((None, *LANES))),
            ("busiest_lanes", self._random.randint(1, len(LANES))),
        ]
        await self._turn.call(self._queue, *self._random.choice(reads))

    async def _wait_for_result(self) -> None:
        """Asks for a result. If the task is still to run, removes it meanwhile, so that the call returns."""
        id = self._draw_id()

        async def fetch() -> Any:
            try:
                return [await self._queue.result(id)]
            except TaskFailed:
                return FAILED
            except KeyError:
                return NOT_FOUND

        async def wait(turn: Turn, queue: Any) -> None:
            await turn.record("result", [id], fetch)

        async def remove(turn: Turn, queue: Any) -> None:
            await turn.runtime.sleep_ms(turn.random.choice(PAUSES_MS))
            await turn.call(queue, "remove", id)

        await self._turn.together(self._queue, wait, remove)


class LanesWorkload(ScriptedWorkload):
    """A few callers make random calls on the same new work queue. Only the checker judges the results."""

    NAME = "lanes"

    async def call(self, client: Openers, runtime: Runtime) -> None:
        name = f"{self.name}/{self._turns // TURNS}"
        self._turns += 1
        turn = Turn(client, runtime, WorkQueue.NAME, name, str(self._turns))
        await turn.run(
            lambda turn, queue: _Script(turn, queue).run(), Openers.open(client, WorkQueue.NAME, name)
        )

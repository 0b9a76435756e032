"""A workload for one long-lived work queue with many tenants. Unlike ``lanes``, it has workers that wait, and
delays, timeouts and rates that run out.

It checks the order and the limits, that no submission is lost, and that each task has one outcome.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise
from typing import Any, Final, NoReturn

from quorate.bench.verify.workloads.histories import HistoryViolation, attempt
from quorate.bench.verify.workloads.lock import HELD
from quorate.bench.verify.workloads.runtime import Runtime, TimeLimit
from quorate.bench.verify.workloads.sweep import TTL_SECONDS
from quorate.bench.verify.workloads.workload import LIMITS_MS, Workload
from quorate.primitives.types.work_queue.handle import Task, TaskFailed, WorkQueue
from quorate.router.client.openers import Openers

RUNNING: Final = {"": 2, "a": 2, "b": 2, "wide": 4, "slow": 2}
"""How many tasks of each lane may run at once. All but ``wide`` have the limit that is set for every lane."""
RATE: Final = 5
BURST: Final = 2
"""The limits on the starts of the lane ``slow``: ``RATE`` a second."""
DRIFT: Final = 1.05
"""How much faster than the true time the cluster's clock may run."""
TAKE_LIMIT_MS: Final = 30_000
"""How long the final check waits for a task. Tasks of dead workers return when their sessions expire."""


@dataclass(slots=True)
class _Attempt:
    """A task that a worker has taken, at some time from ``asked_ms`` to ``taken_ms``."""

    client: Openers
    task: Task[Any]
    asked_ms: int
    taken_ms: int


@dataclass(slots=True)
class _Record:
    """The known history of a task."""

    submitted_ms: int = 0
    """When the latest ``submit`` began that returned this task. Several do if it has a key."""
    attempts: dict[int, _Attempt] = field(default_factory=dict)
    """By token."""
    may_have_failed: bool = False
    """Whether a call has begun that removes the task, or makes it a dead letter."""
    completing: set[int] = field(default_factory=set)
    """The tokens under which a completion has begun. A task's result is its token."""
    outcomes: set[int | None] = field(default_factory=set)
    """The outcomes that calls have confirmed: a result, or None for a failure."""


class TenantsWorkload(Workload):
    """Submits, takes, finishes and removes tasks with lanes, sequences and keys, and waits for results.

    A sequence or key runs one task at a time, in order. No lane exceeds its limits. The task that ``submit``
    returns for a key starts after that call began. Every task ends, with one outcome that a call explains.
    """

    NAME = "tenants"
    IS_DRAWN = False

    def __init__(self, name: str = "tenants") -> None:
        super().__init__(name)
        self._records: Final[defaultdict[int, _Record]] = defaultdict(_Record)
        self._holders: list[_Attempt] = []
        """The attempts that certainly run, for as long as their leases hold."""
        self._prepared: Final[set[Openers]] = set()
        """The clients that have set the limits. Below feature level 17, none can."""

    async def call(self, client: Openers, runtime: Runtime) -> None:
        queue, random = client.work_queue(self.name), runtime.random
        dice, limit_ms = random.randrange(20), random.choice(LIMITS_MS)
        if client not in self._prepared:
            await attempt(runtime, limit_ms, partial(self._set_limits, client))
        elif dice < 7 or not self._records:
            await attempt(runtime, limit_ms, partial(self._submit, queue, runtime))
        elif dice < 17:
            await self._work(client, runtime)
        elif dice == 17:
            await attempt(runtime, limit_ms, partial(self._remove, queue, self._draw_id(runtime)))
        elif dice == 18:
            await attempt(runtime, 500, partial(self._wait_for_result, queue, self._draw_id(runtime)))
        else:
            await attempt(runtime, limit_ms, queue.pause)
            await runtime.sleep_ms(random.choice((0, 50)))
            await attempt(runtime, None, queue.resume)

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        if not self._prepared:
            return
        queue = client.work_queue(self.name)
        await queue.resume()
        while await queue.size():
            await self._drain(client, runtime)
        await runtime.together([partial(self._wait_for_result, queue, id) for id in self._records])
        if lanes := await queue.busiest_lanes():
            self._report(f"the empty queue has the lanes {lanes}")
        attempts = [one for record in self._records.values() for one in record.attempts.values()]
        self._check_order(attempts)
        self._check_rate([one for one in attempts if one.task.value["lane"] == "slow"])

    def on_client_died(self, client: Openers) -> None:
        self._holders = [holder for holder in self._holders if holder.client is not client]

    # --- Calls --------------------------------------------------------------------------------------

    def _draw_id(self, runtime: Runtime) -> int:
        return runtime.random.choice([*self._records][-8:])

    async def _set_limits(self, client: Openers) -> None:
        queue = client.work_queue(self.name)
        await queue.set_lane_limits(running=RUNNING[""])
        await queue.set_lane_limits("wide", running=RUNNING["wide"])
        await queue.set_lane_limits("slow", rate=RATE, burst=BURST)
        self._prepared.add(client)

    async def _submit(self, queue: WorkQueue[Any], runtime: Runtime) -> None:
        random, began_ms = runtime.random, runtime.now_ms()
        # The value repeats the options, so that the checks do not rely on what the queue says about a task.
        value = {
            "lane": random.choice([*RUNNING]),
            "sequence": random.choice(("", "", "s", "t", "u")),
            "key": random.choice(("", "", "k", "s")),
        }
        options: dict[str, Any] = {name: given for name, given in value.items() if given}
        options |= {"priority": random.choice((0, 0, 0, 1)), "delay": random.choice((0, 0, 0, 0.2))}
        if value["key"]:
            ids = [await queue.submit(value, keep_result=TTL_SECONDS, **options)]
        else:
            ids = await queue.submit_many([value] * random.randint(1, 3), keep_result=TTL_SECONDS, **options)
        for id in ids:
            self._records[id].submitted_ms = max(self._records[id].submitted_ms, began_ms)

    async def _work(self, client: Openers, runtime: Runtime) -> None:
        random = runtime.random
        take = partial(
            self._take, client, runtime, random.choice((1, 1, 5)), random.choice((None, None, 0.5))
        )
        taken = await attempt(runtime, random.choice((5, 300, 2000)), take) or []
        await runtime.sleep_ms(random.choice((0, 5, 50, 50, 700)))
        for one in taken:
            await attempt(runtime, None, partial(self._end_attempt, one, random.randrange(12)))

    async def _take(self, client: Openers, runtime: Runtime, n: int, limit: float | None) -> list[_Attempt]:
        asked_ms = runtime.now_ms()
        tasks = await client.work_queue(self.name).take_many(n, limit=limit)
        taken = [_Attempt(client, task, asked_ms, runtime.now_ms()) for task in tasks]
        for one in taken:
            self._records[one.task.id].attempts[one.task.token] = one
        if limit is None:
            self._holders += taken
            self._check_holders()
        return taken

    async def _end_attempt(self, ended: _Attempt, dice: int | None = None) -> None:
        """Fails or releases the task if ``dice`` is low, and otherwise completes it."""
        task, record = ended.task, self._records[ended.task.id]
        self._holders = [holder for holder in self._holders if holder is not ended]
        if dice == 0:
            record.may_have_failed = True
            if await task.fail(retry_in=None):
                self._confirm(task.id, None)
        elif dice == 1:
            await task.fail(retry_in=0.1)
        elif dice in (2, 3):
            await task.release(delay=0.1 if dice == 2 else 0)
        else:
            record.completing.add(task.token)
            if await task.complete(task.token):
                self._confirm(task.id, task.token)

    async def _remove(self, queue: WorkQueue[Any], id: int) -> None:
        self._records[id].may_have_failed = True
        if await queue.remove(id):
            self._confirm(id, None)

    async def _wait_for_result(self, queue: WorkQueue[Any], id: int) -> None:
        try:
            self._confirm(id, await queue.result(id))
        except TaskFailed:
            self._confirm(id, None)
        except KeyError:
            self._report(f"task {id} is lost, or its outcome is")

    async def _drain(self, client: Openers, runtime: Runtime) -> None:
        """Completes the next tasks. The take waits, so it also checks that the queue wakes its workers."""
        queue = client.work_queue(self.name)
        stats = await queue.stats()
        if not (stats.ready or stats.delayed or stats.blocked):
            await runtime.sleep_ms(100)
            return
        deadline_ms = runtime.now_ms() + TAKE_LIMIT_MS
        try:
            taken = await runtime.within(TAKE_LIMIT_MS, partial(self._take, client, runtime, 100, None))
        except TimeLimit:
            if runtime.now_ms() < deadline_ms - TAKE_LIMIT_MS // 10:
                return  # The stream simulator cancels some calls early.
            self._report(f"a waiting worker gets no task: {await queue.stats()}")
        await runtime.together([partial(self._end_attempt, one) for one in taken])

    # --- Checks -------------------------------------------------------------------------------------

    def _report(self, violation: str) -> NoReturn:
        raise HistoryViolation(f"{self.name}: {violation}")

    def _confirm(self, id: int, outcome: int | None) -> None:
        record = self._records[id]
        record.outcomes.add(outcome)
        if len(record.outcomes) > 1:
            self._report(f"task {id} has several outcomes: {record.outcomes}")
        if not (record.may_have_failed if outcome is None else outcome in record.completing):
            self._report(f"no call explains the outcome {outcome} of task {id}")
        if outcome is not None and record.attempts[outcome].taken_ms < record.submitted_ms:
            self._report(f"a submission was dropped for task {id}, which was running")

    def _check_holders(self) -> None:
        held = [holder for holder in self._holders if holder.task.state in HELD]
        for kind in ("sequence", "key", "lane"):
            for name, tasks in _group_tasks(held, kind).items():
                if len(tasks) > (RUNNING[name] if kind == "lane" else 1):
                    self._report(f"the {kind} {name!r} runs the tasks {[task.id for task in tasks]} at once")

    def _check_order(self, attempts: list[_Attempt]) -> None:
        """Ids give the order of submissions, and tokens that of starts."""
        for kind in ("sequence", "key"):
            for name, tasks in _group_tasks(attempts, kind).items():
                for first, second in pairwise(sorted(tasks, key=lambda task: task.token)):
                    if second.id < first.id or second.token == first.token:
                        self._report(f"the {kind} {name!r} starts task {second.id} too late for {first.id}")

    def _check_rate(self, attempts: list[_Attempt]) -> None:
        for since_ms in {one.asked_ms for one in attempts}:
            ends_ms = sorted(one.taken_ms for one in attempts if one.asked_ms >= since_ms)
            for count, until_ms in enumerate(ends_ms, 1):
                if count > BURST + RATE * DRIFT * (until_ms + 1 - since_ms) / 1000:
                    self._report(f"the lane 'slow' starts {count} tasks from {since_ms} to {until_ms} ms")


def _group_tasks(attempts: list[_Attempt], kind: str) -> dict[str, list[Task[Any]]]:
    """Groups tasks by their lane, sequence or key. Tasks without a lane form one lane."""
    groups = defaultdict(list)
    for one in attempts:
        if one.task.value[kind] or kind == "lane":
            groups[one.task.value[kind]].append(one.task)
    return groups

"""Workloads for a work queue. Every task must get done, and only one worker may hold a task at a time."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

from quorate.bench.verify.workloads.histories import HistoryViolation, attempt, raise_if_final
from quorate.bench.verify.workloads.lock import HELD
from quorate.bench.verify.workloads.runtime import Runtime, TimeLimit
from quorate.bench.verify.workloads.workload import LIMITS_MS, Workload
from quorate.primitives.errors import QuorateError
from quorate.primitives.types.work_queue.handle import Task
from quorate.router.client.openers import Openers

DRAIN_LIMIT_MS: Final = 90_000
"""How long the final check waits for tasks. The tasks of dead workers return to the queue when their sessions
expire."""


class _TaskRecord:
    """The known history of a submitted task."""

    __slots__ = ("done", "holder", "token")

    def __init__(self) -> None:
        self.token = 0
        self.holder: tuple[Openers, Task] | None = None
        """The client and the task handle of the worker that certainly holds the task. None once the worker
        starts to finish the task. Also None if the task was taken with a time limit."""
        self.done = False


class WorkQueueWorkload(Workload):
    """Submits and takes tasks. A worker then completes, fails, releases or abandons its task.

    No task is given to a worker while another worker certainly holds it. A completed task is never given
    again, and every uncompleted task is still in the queue at the end. A call of unknown outcome may have
    completed its task.
    """

    NAME = "work_queue"
    IS_RECORDED = True

    def __init__(self, name: str = "work") -> None:
        super().__init__(name)
        self._tasks: dict[int, _TaskRecord] = {}
        """The known tasks, by id. A task whose submission was not acknowledged is added when a worker takes
        it."""
        self._maybe_completed: set[int] = set()
        """Tasks that a call of unknown outcome may have completed."""

    async def call(self, client: Openers, runtime: Runtime) -> None:
        if runtime.random.random() < 0.4:
            await self._submit(client, runtime)
        else:
            await self._work(client, runtime)

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        end_ms = runtime.now_ms() + DRAIN_LIMIT_MS
        queue = client.work_queue(self.name)
        while unfinished_ids := [
            id for id, known in self._tasks.items() if not known.done and id not in self._maybe_completed
        ]:
            try:
                task = await runtime.within(max(1, end_ms - runtime.now_ms()), queue.take)
            except TimeLimit:
                raise HistoryViolation(f"{self.name}: the tasks {unfinished_ids} are lost") from None
            self._on_task_taken(client, task)
            record = self._tasks[task.id]
            record.holder = None
            if not await task.complete():
                raise HistoryViolation(f"{self.name}: the only worker could not complete task {task.id}")
            record.done = True

    def on_client_died(self, client: Openers) -> None:
        for record in self._tasks.values():
            if record.holder is not None and record.holder[0] is client:
                record.holder = None

    async def _submit(self, client: Openers, runtime: Runtime) -> None:
        priority, delay = runtime.random.choice((0, 0, 0, -3, 5)), runtime.random.choice((0, 0, 0, 0.3, 2.0))
        queue = client.work_queue(self.name)
        id = await attempt(
            runtime,
            runtime.random.choice(LIMITS_MS),
            lambda: queue.submit(runtime.now_ms(), priority=priority, delay=delay),
        )
        if id is not None:
            self._tasks.setdefault(id, _TaskRecord())

    async def _work(self, client: Openers, runtime: Runtime) -> None:
        queue = client.work_queue(self.name)
        limit = runtime.random.choice((None, None, 0.5, 3.0))
        task = await attempt(
            runtime, runtime.random.choice((5, 300, 2000, 10_000)), lambda: queue.take(limit=limit)
        )
        if task is None:
            return
        self._on_task_taken(client, task, is_limited=limit is not None)
        await runtime.sleep_ms(runtime.random.choice((0, 0, 5, 50, 400, 3000)))
        if limit is None or runtime.random.randrange(4):  # Otherwise the task is abandoned until its timeout.
            await self._finish_task(task, runtime)

    async def _finish_task(self, task: Task, runtime: Runtime) -> None:
        """Fails, releases or completes the task, chosen at random."""
        self._stop_holding(task)
        dice = runtime.random.randrange(8)
        if dice == 0:
            await attempt(runtime, None, lambda: task.fail(retry_in=runtime.random.choice((0, 0.2, 1))))
        elif dice == 1:
            await attempt(runtime, None, task.release)
        else:

            async def complete() -> list[bool]:
                return [await task.complete()]

            await self._complete([task], complete)

    async def _complete(self, tasks: list[Task], call: Callable[[], Awaitable[list[bool]]]) -> None:
        """Makes a call that completes these tasks, and checks the result for each task."""
        were_held = [task.state in HELD for task in tasks]
        for task in tasks:
            self._stop_holding(task)
            # The task counts as possibly completed until the answer arrives, or forever if the worker dies
            # first.
            self._maybe_completed.add(task.id)
        try:
            completed = await call()
        except QuorateError as error:
            raise_if_final(error, self.name)
            return
        for task, was_held, is_done in zip(tasks, were_held, completed, strict=True):
            record = self._tasks[task.id]
            if is_done:
                if record.token > task.token or record.done:
                    raise HistoryViolation(
                        f"{self.name}: task {task.id} is completed under the old token {task.token}"
                    )
                record.done = True
            # If the lease was lost during the call, the task may have been completed anyway.
            elif not was_held or task.state in HELD:
                self._maybe_completed.discard(task.id)

    def _stop_holding(self, task: Task) -> None:
        record = self._tasks[task.id]
        if record.holder is not None and record.holder[1] is task:
            record.holder = None

    def _on_task_taken(self, client: Openers, task: Task, *, is_limited: bool = False) -> None:
        record = self._tasks.setdefault(task.id, _TaskRecord())
        if is_limited and task.token < record.token:
            return  # The answer came after the task's timeout, and another worker has taken the task since.
        if record.done:
            raise HistoryViolation(f"{self.name}: task {task.id} is given to a worker after it was completed")
        if record.holder is not None and record.holder[1].state in HELD:
            raise HistoryViolation(f"{self.name}: task {task.id} is given to a second worker")
        if task.token <= record.token:
            raise HistoryViolation(f"{self.name}: task {task.id} has token {task.token} after {record.token}")
        record.token = task.token
        record.holder = None if is_limited else (client, task)


class ManyTasksWorkload(WorkQueueWorkload):
    """A work queue workload whose workers take and complete several tasks per call, under changing limits.
    Tasks get a TTL that is longer than the run, so no task may expire."""

    NAME = "many_tasks"
    IS_RECORDED = False

    def __init__(self, name: str = "many tasks") -> None:
        super().__init__(name)

    async def call(self, client: Openers, runtime: Runtime) -> None:
        queue, random = client.work_queue(self.name), runtime.random
        dice, limit_ms = random.randrange(10), random.choice(LIMITS_MS)
        if dice == 0:
            rate, running = random.choice((None, 3, 200)), random.choice((None, 0, 2, 10))
            await attempt(runtime, limit_ms, lambda: queue.set_limits(rate=rate, running=running))
        elif dice < 4:
            values = range(random.choice((1, 3, 8)))
            for id in await attempt(runtime, limit_ms, lambda: queue.submit_many(values, ttl=86_400)) or ():
                self._tasks.setdefault(id, _TaskRecord())
        else:
            await self._work_on_many(client, runtime)

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        await client.work_queue(self.name).set_limits(rate=None, running=None)
        await super().finish(client, runtime)

    async def _work_on_many(self, client: Openers, runtime: Runtime) -> None:
        queue, random = client.work_queue(self.name), runtime.random
        tasks = await attempt(runtime, random.choice((5, 300, 2000)), lambda: queue.take_many(5)) or []
        for task in tasks:
            self._on_task_taken(client, task)
        await runtime.sleep_ms(random.choice((0, 5, 400)))
        if tasks and random.randrange(4) == 0:
            await self._finish_task(tasks.pop(), runtime)
        await self._complete(tasks, lambda: queue.complete_many(tasks))

"""A scripted workload for operations that wait, hold a grant, or need the result of an earlier call."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final

import anyio

from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.sweep import TTL_SECONDS
from quorate.bench.verify.workloads.turns import Script, Turn, grant_args, has_lost_lease
from quorate.bench.verify.workloads.workload import ScriptedWorkload
from quorate.router.client.openers import Openers

TURNS: Final = 2
"""How many times a script runs on one object."""


async def _exercise_lock(turn: Turn, lock: Any) -> None:
    async def hold(turn: Turn, lock: Any) -> None:
        for op in ("holder", "acquire", "waiting", "holder"):
            await turn.call(lock, op)

    await turn.together(lock, hold, hold)


async def _exercise_key_lock(turn: Turn, entries: Any) -> None:
    await _exercise_lock(turn, entries.lock("key"))


async def _exercise_semaphore(turn: Turn, semaphore: Any) -> None:
    await turn.record("resize", [3], partial(semaphore.configure, permits=3))
    await turn.call(semaphore, "try_acquire", turn.random.randint(1, 2))
    await turn.call(semaphore, "holders")


async def _exercise_read_write_lock(turn: Turn, lock: Any) -> None:
    side = turn.random.choice(("read", "write"))
    await turn.record(f"try_{side}", [], getattr(lock, side)().try_acquire)
    await turn.call(lock, "holders")


async def _exercise_election(turn: Turn, election: Any) -> None:
    async def reorder_candidates(turn: Turn, election: Any) -> None:
        await turn.runtime.sleep_ms(20)
        ops = turn.random.sample(("anoint", "promote", "demote", "evict"), 3)
        # The previous release replaces a deposed leader at once, which the model rejects.
        for op in ("promote",) if turn.runtime.is_upgrading else ops:
            leadership = await turn.call(election, "leadership")
            if leadership.leader is not None:
                await turn.call(election, op, turn.random.choice((leadership.leader, *leadership.candidates)))
        await turn.call(election, "leadership")

    await turn.together(election, _campaign, _campaign, reorder_candidates)


async def _campaign(turn: Turn, election: Any) -> None:
    term = await turn.record("campaign", [turn.label], partial(election.stand, turn.label))

    async def attend() -> bool:
        async with term:
            try:
                await turn.runtime.sleep_ms(60)
            finally:
                with anyio.CancelScope(shield=True):  # The block's own release would not be recorded.
                    await turn.release(term)
        return True

    if term is not None and turn.runtime.has_blocks:
        await turn.record("attend", [term.token], attend, term)
    else:
        await turn.runtime.sleep_ms(60)


async def _exercise_barrier(turn: Turn, barrier: Any) -> None:
    async def run_party(turn: Turn, barrier: Any) -> None:
        await turn.runtime.sleep_ms(turn.random.randrange(30))
        await turn.call(barrier, "wait")
        await turn.runtime.sleep_ms(turn.random.randrange(30))
        round = await turn.call(barrier, "enter")
        await turn.runtime.sleep_ms(turn.random.randrange(30))
        await turn.call(round, turn.random.choice(("leave", "release")))

    await turn.together(barrier, run_party, run_party)


async def _exercise_group(turn: Turn, group: Any, *, to_any: bool) -> None:
    id = turn.random.choice("abc")
    await turn.call(group, "forget", turn.random.choice("abc"))
    member = await turn.call(group, "try_join", id, 0, grace=turn.random.choice((None, TTL_SECONDS)))

    async def send(turn: Turn, group: Any) -> None:
        await turn.call(group, *(["send_any"] if to_any else ["send", id]), turn.label)

    async def answer(turn: Turn, group: Any) -> None:
        await turn.call(member, "acknowledge", await turn.call(member, "receive"), turn.label)

    if member is not None:
        await turn.call(member, "update", turn.label)
        await turn.together(group, send, answer)
    await turn.call(group, "member", id)
    await turn.call(group, "members")


async def _exercise_work_queue(turn: Turn, queue: Any) -> None:
    random, call = turn.random, partial(turn.call, queue)
    for delay in (0, random.choice((0, TTL_SECONDS - 1))):
        values = [f"{turn.label}a", f"{turn.label}b"]
        ids = await call("submit_many", values, priority=random.randrange(2), delay=delay, ttl=TTL_SECONDS)
    await call("set_limits", running=random.choice((None, None, 2)))
    tasks = [task for _ in range(3) if (task := await call("try_take"))]

    async def complete() -> None:
        live = [task for task in tasks if not has_lost_lease(task)]
        await turn.record(
            "complete_many", [[*map(grant_args, live)]], partial(queue.complete_many, live), *live
        )

    steps: list[Callable[[], Awaitable[Any]]] = [
        *(partial(call, op) for op in ("limits", "stats", "tasks", "dead_letters")),
        *(partial(call, op, random.randint(1, ids[-1])) for op in ("get", "retry")),
        *(partial(turn.call, task, "extend", TTL_SECONDS) for task in tasks[-1:]),
        partial(call, "clear", waiting_only=random.random() < 0.5),
        complete,
    ]
    if tasks:
        await turn.call(tasks.pop(0), "fail", random.choice((None, 0, TTL_SECONDS - 1)))
    for step in random.sample(steps, len(steps)):
        await step()
    await call("tasks")


async def _exercise_append(turn: Turn, entries: Any) -> None:
    value = [turn.label] if entries.NAME == "sorted_map" else []
    for _ in range(2):
        key = await turn.call(entries, "append", "job-", *value)
        await turn.call(entries, "get" if value else "contains", key)


_SCRIPTS: Final[list[tuple[str, dict[str, Any], Script]]] = [
    ("work_queue", {}, _exercise_work_queue),
    ("election", {}, _exercise_election),
    ("group", {}, partial(_exercise_group, to_any=False)),
    ("barrier", {}, _exercise_barrier),
    ("lock", {"delay": 0.1}, _exercise_lock),
    ("map", {}, _exercise_key_lock),
    ("group", {}, partial(_exercise_group, to_any=True)),
    ("sorted_map", {}, _exercise_key_lock),
    ("semaphore", {}, _exercise_semaphore),
    ("read_write_lock", {}, _exercise_read_write_lock),
    ("sorted_map", {"partitions": 2}, _exercise_append),
    ("sorted_set", {"partitions": 2}, _exercise_append),
]
"""The scripts to run, as (type name, handle options, script)."""


class SweepHoldsWorkload(ScriptedWorkload):
    """Cycles through the scripts. Two callers run each script on the same new object. Only the checker judges
    the results."""

    NAME = "sweep_holds"

    async def call(self, client: Openers, runtime: Runtime) -> None:
        number = self._turns // TURNS
        self._turns += 1
        type_name, options, script = _SCRIPTS[number % len(_SCRIPTS)]
        handle = Openers.open(client, type_name, f"{self.name}/{number}", **options)
        kind = "lock" if script is _exercise_key_lock else type_name
        await Turn(client, runtime, kind, handle.name, str(self._turns)).run(script, handle)

"""A scripted workload for operations that wait, hold a grant, or need the result of an earlier call."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

import anyio

from quorate.bench.verify.workloads.histories import attempt
from quorate.bench.verify.workloads.recording import RecordingClient
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.sweep import TTL_SECONDS, call_for_history
from quorate.bench.verify.workloads.workload import ScriptedWorkload
from quorate.primitives.handles.handle import LeaseState
from quorate.primitives.handles.holding import RELEASED, Held
from quorate.primitives.types.barrier.handle import BrokenBarrier
from quorate.primitives.types.election.handle import Deposed
from quorate.primitives.types.work_queue.handle import Task
from quorate.router.client.openers import Openers

TURNS: Final = 2
"""How many times a script runs on one object."""
LIMITS_MS: Final = (200, 2000, 2000, 5000, 5000)
"""Possible timeouts. Every call has a timeout, because a call may wait for another caller that has given
up."""

Script = Callable[["_Turn", Any], Awaitable[None]]


class _Unknown(Exception):
    """Raised when a call's outcome is unknown. It ends the script, which keeps the history easy to check."""


class _Turn:
    """Runs one script, records its calls, and releases the grants that the script still holds at the end."""

    def __init__(self, client: Openers, runtime: Runtime, kind: str, name: str, label: str) -> None:
        self._client: Final = client
        self._kind: Final = kind
        self._name: Final = name
        self._held: Final[list[Held]] = []
        self.runtime: Final = runtime
        self.random: Final = runtime.random
        self.label: Final = label
        """A label that is unique to this run of the script. Scripts use it as a value."""

    async def run(self, script: Script, handle: Any) -> None:
        with suppress(_Unknown):
            await script(self, handle)
        for held in self._held:
            if held.state != RELEASED:
                with suppress(_Unknown):
                    await self.release(held)

    async def together(self, handle: Any, *scripts: Script) -> None:
        turn = partial(_Turn, self._client, self.runtime, self._kind, self._name)
        await self.runtime.together(
            [
                partial(turn(f"{self.label}.{index}").run, script, handle)
                for index, script in enumerate(scripts)
            ]
        )

    async def release(self, held: Held) -> None:
        op = "resign" if self._kind == "election" else "release"
        await self.record(op, _grant_args(held), held.release, held)

    async def call(self, target: Any, op: str, *args: Any, **kwargs: Any) -> Any:
        """Calls a method of a handle or a grant."""
        grants = [target] if isinstance(target, Held) else []
        recorded_args = [*(_grant_args(target) if grants else ()), *args, *kwargs.values()]
        method = partial(getattr(target, op), **kwargs)
        return await self.record(op, recorded_args, partial(call_for_history, method, list(args)), *grants)

    async def record(
        self, op: str, args: list[Any], call: Callable[[], Awaitable[Any]], *grants: Held
    ) -> Any:
        """Makes and records a call. The result counts only if none of ``grants`` has lost its lease. A failed
        call is recorded as having an unknown outcome, because other callers may have observed it waiting."""
        results: list[Any] = []

        async def make_call() -> None:
            try:
                results.append(await call())
            except BrokenBarrier, Deposed:
                results.append(None)

        async def call_for_checker() -> Any:
            await attempt(self.runtime, self.random.choice(LIMITS_MS), make_call)
            if not results or any(map(_has_lost_lease, grants)):
                raise _Unknown("the call failed, timed out or lost its lease")
            (result,) = results
            if isinstance(result, Task):
                return {"id": result.id, "token": result.token, "value": result.value}
            return result.token if isinstance(result, Held) else result

        if isinstance(self._client, RecordingClient):
            await self._client.record(self._kind, self._name, op, args, call_for_checker)
        else:
            await call_for_checker()
        if isinstance(results[0], Held):
            self._held.append(results[0])
            if isinstance(self._client, RecordingClient):
                self._client.granted(results[0], self._kind, self._name)
        return results[0]


def _grant_args(held: Held) -> list[int]:
    return [held.id, held.token] if isinstance(held, Task) else [held.token]


def _has_lost_lease(held: Held) -> bool:
    # Checks the lease, because after a release the grant's own state hides the loss.
    return held._lease.state == LeaseState.LOST


async def _exercise_lock(turn: _Turn, lock: Any) -> None:
    async def hold(turn: _Turn, lock: Any) -> None:
        for op in ("holder", "acquire", "waiting", "holder"):
            await turn.call(lock, op)

    await turn.together(lock, hold, hold)


async def _exercise_key_lock(turn: _Turn, entries: Any) -> None:
    await _exercise_lock(turn, entries.lock("key"))


async def _exercise_semaphore(turn: _Turn, semaphore: Any) -> None:
    await turn.record("resize", [3], partial(semaphore.configure, permits=3))
    await turn.call(semaphore, "try_acquire", turn.random.randint(1, 2))
    await turn.call(semaphore, "holders")


async def _exercise_read_write_lock(turn: _Turn, lock: Any) -> None:
    side = turn.random.choice(("read", "write"))
    await turn.record(f"try_{side}", [], getattr(lock, side)().try_acquire)
    await turn.call(lock, "holders")


async def _exercise_election(turn: _Turn, election: Any) -> None:
    async def reorder_candidates(turn: _Turn, election: Any) -> None:
        await turn.runtime.sleep_ms(20)
        ops = turn.random.sample(("anoint", "promote", "demote", "evict"), 3)
        # The previous release replaces a deposed leader at once, which the model rejects.
        for op in ("promote",) if turn.runtime.is_upgrading else ops:
            leadership = await turn.call(election, "leadership")
            if leadership.leader is not None:
                await turn.call(election, op, turn.random.choice((leadership.leader, *leadership.candidates)))
        await turn.call(election, "leadership")

    await turn.together(election, _campaign, _campaign, reorder_candidates)


async def _campaign(turn: _Turn, election: Any) -> None:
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


async def _exercise_barrier(turn: _Turn, barrier: Any) -> None:
    async def run_party(turn: _Turn, barrier: Any) -> None:
        await turn.runtime.sleep_ms(turn.random.randrange(30))
        await turn.call(barrier, "wait")
        await turn.runtime.sleep_ms(turn.random.randrange(30))
        round = await turn.call(barrier, "enter")
        await turn.runtime.sleep_ms(turn.random.randrange(30))
        await turn.call(round, turn.random.choice(("leave", "release")))

    await turn.together(barrier, run_party, run_party)


async def _exercise_group(turn: _Turn, group: Any, *, to_any: bool) -> None:
    id = turn.random.choice("abc")
    await turn.call(group, "forget", turn.random.choice("abc"))
    member = await turn.call(group, "try_join", id, 0, grace=turn.random.choice((None, TTL_SECONDS)))

    async def send(turn: _Turn, group: Any) -> None:
        await turn.call(group, *(["send_any"] if to_any else ["send", id]), turn.label)

    async def answer(turn: _Turn, group: Any) -> None:
        await turn.call(member, "acknowledge", await turn.call(member, "receive"), turn.label)

    if member is not None:
        await turn.call(member, "update", turn.label)
        await turn.together(group, send, answer)
    await turn.call(group, "member", id)
    await turn.call(group, "members")


async def _exercise_work_queue(turn: _Turn, queue: Any) -> None:
    random, call = turn.random, partial(turn.call, queue)
    for delay in (0, random.choice((0, TTL_SECONDS - 1))):
        values = [f"{turn.label}a", f"{turn.label}b"]
        ids = await call("submit_many", values, priority=random.randrange(2), delay=delay, ttl=TTL_SECONDS)
    await call("set_limits", running=random.choice((None, None, 2)))
    tasks = [task for _ in range(3) if (task := await call("try_take"))]

    async def complete() -> None:
        live = [task for task in tasks if not _has_lost_lease(task)]
        await turn.record(
            "complete_many", [[*map(_grant_args, live)]], partial(queue.complete_many, live), *live
        )

    steps: list[Callable[[], Awaitable[Any]]] = [
        *(partial(call, op) for op in ("limits", "stats", "tasks", "dead_letters")),
        *(partial(call, op, random.randint(1, ids[-1])) for op in ("get", "retry", "remove")),
        *(partial(turn.call, task, "extend", TTL_SECONDS) for task in tasks[-1:]),
        partial(call, "clear", waiting_only=random.random() < 0.5),
        complete,
    ]
    if tasks:
        await turn.call(tasks.pop(0), "fail", random.choice((None, 0, TTL_SECONDS - 1)))
    for step in random.sample(steps, len(steps)):
        await step()
    await call("tasks")


async def _exercise_append(turn: _Turn, entries: Any) -> None:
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
        await _Turn(client, runtime, kind, handle.name, str(self._turns)).run(script, handle)

"""Runs and records scripts whose calls wait, hold a grant, or need the result of an earlier call."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

from quorate.bench.verify.workloads.histories import attempt
from quorate.bench.verify.workloads.recording import RecordingClient
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.sweep import call_for_history
from quorate.primitives.handles.handle import LeaseState
from quorate.primitives.handles.holding import RELEASED, Held
from quorate.primitives.types.barrier.handle import BrokenBarrier
from quorate.primitives.types.election.handle import Deposed
from quorate.primitives.types.work_queue.handle import Task
from quorate.router.client.openers import Openers

LIMITS_MS: Final = (200, 2000, 2000, 5000, 5000)
"""Possible timeouts. Every call has a timeout, because a call may wait for another caller that has given
up."""

Script = Callable[["Turn", Any], Awaitable[None]]


class _Unknown(Exception):
    """Raised when a call's outcome is unknown. It ends the script, which keeps the history easy to check."""


class Turn:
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
        turn = partial(Turn, self._client, self.runtime, self._kind, self._name)
        await self.runtime.together(
            [
                partial(turn(f"{self.label}.{index}").run, script, handle)
                for index, script in enumerate(scripts)
            ]
        )

    async def release(self, held: Held) -> None:
        op = "resign" if self._kind == "election" else "release"
        await self.record(op, grant_args(held), held.release, held)

    async def call(self, target: Any, op: str, *args: Any, **kwargs: Any) -> Any:
        """Calls a method of a handle or a grant."""
        grants = [target] if isinstance(target, Held) else []
        recorded_args = [*(grant_args(target) if grants else ()), *args, *kwargs.values()]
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
            if not results or any(map(has_lost_lease, grants)):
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


def grant_args(held: Held) -> list[int]:
    return [held.id, held.token] if isinstance(held, Task) else [held.token]


def has_lost_lease(held: Held) -> bool:
    # Checks the lease, because after a release the grant's own state hides the loss.
    return held._lease.state == LeaseState.LOST

"""A workload whose callers wait for each other at a barrier, and use the barrier to work in rounds."""

from __future__ import annotations

from typing import Final

from quorate.bench.verify.workloads.histories import HistoryViolation, attempt
from quorate.bench.verify.workloads.lock import HELD
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.workload import Workload
from quorate.primitives.types.barrier.handle import Barrier, Round
from quorate.router.client.openers import Openers

PARTIES: Final = 2
TRIES: Final = 8
"""The maximum number of attempts for two parties to meet in the final check."""
ALONE_MS: Final = 2000
"""How long each party waits for the other in the final check."""


class BarrierWorkload(Workload):
    """Tests a barrier for two parties. Callers either wait for each other, or enter a round, work and leave.
    The workload checks that no call passes before enough calls have begun to wait. It also checks that no
    round ends while another party is still working in it. Some callers break and reset the barrier."""

    NAME = "barrier"
    IS_RECORDED = True

    def __init__(self, name: str = "meeting") -> None:
        super().__init__(name)
        self.passed: Final = [0] * PARTIES
        """For each arrival number, the number of calls that passed the barrier with that number."""
        self._begun = 0
        self._working: Final[dict[int, tuple[Openers, Round]]] = {}
        """The parties that have entered a round and have not begun to leave it, keyed by token."""

    async def call(self, client: Openers, runtime: Runtime) -> None:
        barrier, kind = self._barrier(client), runtime.random.randrange(12)
        if kind < 6:
            await self._wait(barrier, runtime)
        elif kind < 10:
            await self._work(client, barrier, runtime)
        elif kind < 11:
            await attempt(runtime, 2000, barrier.abort)
        if await attempt(runtime, 2000, barrier.broken):
            await attempt(runtime, 2000, barrier.reset)

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        barrier = self._barrier(client)
        numbers: list[int] = []

        async def meet() -> None:
            number = await attempt(runtime, ALONE_MS, barrier.wait)
            round = await attempt(runtime, ALONE_MS, barrier.enter)
            if number is not None and round is not None:
                numbers.append(number)
            if round is not None:
                await _leave(round)

        for _ in range(TRIES):
            # A call of unknown outcome may still arrive, pass the barrier with one party, and leave the other
            # party waiting.
            await barrier.reset()
            numbers.clear()
            await runtime.together([meet] * PARTIES)
            if len(numbers) == PARTIES:
                return
        raise HistoryViolation(f"{self.name}: two parties did not meet in {TRIES} tries")

    def on_client_died(self, client: Openers) -> None:
        for token in [token for token, (worker, _) in self._working.items() if worker is client]:
            del self._working[token]

    def _barrier(self, client: Openers) -> Barrier:
        return client.barrier(self.name, parties=PARTIES)

    async def _wait(self, barrier: Barrier, runtime: Runtime) -> None:
        self._begun += 1
        number = await attempt(runtime, runtime.random.choice((50, 1000, 5000)), barrier.wait)
        if number is None:
            return
        self.passed[number] += 1
        if self.passed[number] * PARTIES > self._begun:
            raise HistoryViolation(
                f"{self.name}: {self.passed[number]} calls passed with the arrival number {number}, but only"
                f" {self._begun} have begun"
            )

    async def _work(self, client: Openers, barrier: Barrier, runtime: Runtime) -> None:
        round = await attempt(runtime, runtime.random.choice((50, 1000, 5000)), barrier.enter)
        if round is None:
            return
        self._working[round.token] = (client, round)
        await runtime.sleep_ms(runtime.random.choice((0, 10, 300)))
        self._working.pop(round.token, None)
        others = [other for _, other in self._working.values()]
        if await attempt(runtime, 10_000, lambda: _leave(round)):
            still_working = [
                other for other in others if other.token in self._working and other.state in HELD
            ]
            if still_working:
                raise HistoryViolation(f"{self.name}: {round} ended, but {still_working} still work")


async def _leave(round: Round) -> bool:
    await round.leave()
    return True

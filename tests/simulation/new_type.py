"""An upgrade during which semaphores count as a type that the previous release lacks."""

from __future__ import annotations

import pytest

from quorate.bench.verify.world.run import Setting, World
from quorate.bench.verify.world.tasks import SimRuntime
from quorate.primitives.errors import QuorateError, UpgradeNeeded
from quorate.primitives.levels import LEVEL
from quorate.primitives.types.semaphore.machine import SemaphoreMachine

UPGRADED = Setting(workloads=("counter",), groups=1, faults=("upgrade", "transfer"), fault_ms=4000)


class EarlyUserWorld(World):
    """Has a client that tries to use a semaphore from the start, until it succeeds."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed, UPGRADED)
        self.answers: list[str] = []
        """What the client got, without repetitions."""

    def _begin(self) -> None:
        super()._begin()
        self.heap.at(0, self._start_early_user)

    def _start_early_user(self) -> None:
        client = self._new_client()
        runtime = SimRuntime(self.heap, self.seed.stream("early"), client)

        async def use() -> None:
            while "served" not in self.answers:
                try:
                    await client.semaphore("early", permits=1).try_acquire()
                    self.answers.append("served")
                except UpgradeNeeded:
                    self.answers = ["refused"]
                except QuorateError as error:  # Nodes restart during the upgrade.
                    self.trace("early", repr(error))
                await runtime.sleep_ms(100)

        self._run_task(client, use())


def run_with_new_type(seed: int) -> EarlyUserWorld:
    """Runs a seed. It patches the core, so it needs the sources."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(SemaphoreMachine.OPERATIONS, "level", LEVEL)
        world = EarlyUserWorld(seed)
        world.run()
    return world

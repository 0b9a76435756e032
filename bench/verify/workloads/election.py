"""A workload for an election. Each leader updates a number that is protected by its fencing token."""

from __future__ import annotations

from quorate.bench.verify.workloads.histories import History, HistoryViolation, check_real_time, complete
from quorate.bench.verify.workloads.lock import LockWorkload
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.primitives.handles.holding import Held
from quorate.router.client.openers import Openers


class ElectionWorkload(LockWorkload):
    """Callers compete for one leadership, and use it like a lock. Some callers ask who leads, or promote a
    candidate. The terms that callers see must never decrease."""

    NAME = "election"

    def __init__(self, name: str = "scheduler") -> None:
        super().__init__(name)
        self.history = History()
        self._candidacy_count = 0

    async def call(self, client: Openers, runtime: Runtime) -> None:
        kind = runtime.random.randrange(10)
        if kind < 6:
            await super().call(client, runtime)
            return
        election = client.election(self.name)
        operation = self.history.begin(runtime, "leader", writes=False)
        if kind < 9:
            await complete(
                operation, runtime, election.leader, lambda leader: leader.term if leader else None
            )
            return
        leadership = await complete(
            operation, runtime, election.leadership, lambda current: current.term or None
        )
        if leadership is not None and leadership.candidates:
            ids = [candidate.id for candidate in leadership.candidates]
            if len(set(ids)) != len(ids):
                raise HistoryViolation(f"{self.name}: a candidate is listed twice, among {ids}")
            chosen = runtime.random.choice(leadership.candidates)
            promotion = self.history.begin(runtime, f"promote {chosen}", writes=False)
            await complete(promotion, runtime, lambda: election.promote(chosen), lambda _: None, 2000)

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        await super().finish(client, runtime)
        leadership = await client.election(self.name).leadership()
        if leadership.leader is not None:
            raise HistoryViolation(f"{self.name}: {leadership} after all leaders have resigned")
        check_real_time(self.history.operations)

    async def _acquire(self, client: Openers, wait: bool) -> Held | None:
        self._candidacy_count += 1
        return await client.election(self.name).stand(self._candidacy_count)

"""A workload for a lock. Each holder updates a number that is protected by its fencing token."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from quorate.bench.verify.workloads.histories import HistoryViolation, attempt
from quorate.bench.verify.workloads.runtime import Runtime
from quorate.bench.verify.workloads.workload import Workload
from quorate.primitives.errors import QuorateError
from quorate.primitives.handles.handle import LeaseState
from quorate.primitives.handles.holding import Held
from quorate.router.client.openers import Openers

HELD: Final = (LeaseState.CONNECTED, LeaseState.SUSPENDED)
"""The states in which a grant still counts as held, so that no other client may hold the lock."""


class FencedNumber:
    """A number that is stored outside the cluster and guarded by a lock. It rejects any fencing token that is
    lower than the highest token it has seen."""

    __slots__ = ("changes", "number", "token")

    def __init__(self) -> None:
        self.token = 0
        self.number = 0
        self.changes = 0

    def read(self, token: int) -> int | None:
        """Returns the number, or None if the token is outdated."""
        if token < self.token:
            return None
        self.token = token
        return self.number

    def write(self, token: int, number: int) -> bool:
        """Sets the number and returns True. Returns False if the token is outdated."""
        if token < self.token:
            return False
        self.token = token
        self.number = number
        self.changes += 1
        return True


class LockWorkload(Workload):
    """Callers compete for one lock. Each holder reads a fenced number, and increments it before releasing the
    lock."""

    NAME = "lock"
    IS_RECORDED = True

    def __init__(self, name: str = "guard") -> None:
        super().__init__(name)
        self.guarded = FencedNumber()
        self.grants = 0
        self._last_token = 0
        self._holders: dict[int, tuple[Openers, Held]] = {}
        """Maps a token to (client, grant), for each grant whose release has not begun."""

    async def call(self, client: Openers, runtime: Runtime) -> None:
        limit = runtime.random.choice((100, 1000, 10_000, 60_000))
        wait = runtime.random.randrange(5) > 0
        grant = await attempt(runtime, limit, lambda: self._acquire(client, wait), self.name)
        if grant is not None:
            self._on_granted(client, grant)
            await self._use(grant, runtime)

    async def finish(self, client: Openers, runtime: Runtime) -> None:
        grant = await self._acquire(client, True)
        if grant is None:
            raise HistoryViolation(f"{self.name}: a waiting call was refused the lock")
        self._on_granted(client, grant)
        del self._holders[grant.token]
        await grant.release()
        if self.guarded.number != self.guarded.changes:
            raise HistoryViolation(
                f"{self.name}: after {self.guarded.changes} increments the number is {self.guarded.number}"
            )

    def on_client_died(self, client: Openers) -> None:
        for token in [token for token, (holder, _) in self._holders.items() if holder is client]:
            del self._holders[token]

    async def _acquire(self, client: Openers, wait: bool) -> Held | None:
        """Acquires the lock and returns the grant. Returns None if ``wait`` is false and the lock is not
        free."""
        lock = client.lock(self.name)
        return await (lock.acquire() if wait else lock.try_acquire())

    def _on_granted(self, client: Openers, grant: Held) -> None:
        if grant.state not in HELD:
            raise HistoryViolation(f"{self.name}: a new grant is already {grant.state}")
        self._check_grant(grant, [held for _, held in self._holders.values() if held.state in HELD])
        self.grants += 1
        self._holders[grant.token] = (client, grant)

    def _check_grant(self, grant: Held, others: list[Held]) -> None:
        """Checks a new grant against ``others``, the grants that are still held. Raises HistoryViolation if
        they conflict, or if the new token is not higher than the previous token."""
        for other in others:
            raise HistoryViolation(
                f"{self.name}: {grant.token} is granted while {other.token} is {other.state}"
            )
        if grant.token <= self._last_token:
            raise HistoryViolation(f"{self.name}: token {grant.token} is granted after {self._last_token}")
        self._last_token = grant.token

    async def _use(self, grant: Held, runtime: Runtime) -> None:
        await self._work(grant, runtime)
        self._holders.pop(grant.token, None)
        with suppress(QuorateError):
            await grant.release()

    async def _work(self, grant: Held, runtime: Runtime) -> None:
        """Increments the fenced number, with a pause between the read and the write."""
        number = self.guarded.read(grant.token)
        await runtime.sleep_ms(runtime.random.choice((0, 0, 5, 5, 50, 400, 3000)))
        is_held = grant.state in HELD
        is_written = number is not None and self.guarded.write(grant.token, number + 1)
        if is_held and not is_written:
            raise HistoryViolation(f"{self.name}: token {grant.token} is outdated while its grant is held")

"""Planted bugs in the permits of semaphores and read-write locks."""

from __future__ import annotations

from quorate.primitives.replicated.machine import OK, Context, Result
from quorate.primitives.replicated.permits import Permits
from tests.mutations.registry import Patch, mutation


@mutation(
    "permits-from-nowhere",
    "A request that has to wait is sometimes granted at once.",
    rule="no more permits are held than there are",
    suites=("permits-unit", "semaphore"),
)
def _permits_from_nowhere(patch: Patch) -> None:
    acquire = Permits.acquire

    def generous(self: Permits, ctx: Context, permits: int, *, wait: bool) -> Result:
        state = self.state(ctx)
        if ctx.revision % 3 == 0 and state.taken:
            self._save(ctx, state._replace(taken=0, waiting=0))
            answer = acquire(self, ctx, permits, wait=wait)
            after = self.state(ctx)
            self._save(ctx, after._replace(taken=after.taken + state.taken, waiting=state.waiting))
            return answer
        return acquire(self, ctx, permits, wait=wait)

    patch.setattr(Permits, "acquire", generous)


@mutation(
    "downgrade-releases",
    "A writer that wants to go on reading loses the lock.",
    rule="no writer gets a lock that is downgraded",
    suites=("permits-unit", "read-write-lock"),
)
def _downgrade_releases(patch: Patch) -> None:
    release = Permits.release

    def total(self: Permits, ctx: Context, session: int, token: int, *, keep: int = 0) -> Result:
        return release(self, ctx, session, token)

    patch.setattr(Permits, "release", total)


@mutation(
    "withdrawn-request-still-blocks",
    "Requests behind one that is withdrawn wait for the next release.",
    rule="a waiter that withdraws leaves nothing behind",
    suites=("permits-unit", "semaphore"),
)
def _withdrawn_request_still_blocks(patch: Patch) -> None:
    withdraw = Permits.withdraw

    def forgetful(self: Permits, ctx: Context, waiter: bytes, granted: bytes | None) -> Result:
        if granted is not None:
            return withdraw(self, ctx, waiter, granted)
        if self._wait_queue.withdraw(ctx, waiter) is not None:
            state = self.state(ctx)
            self._save(ctx, state._replace(waiting=state.waiting - 1))
        return OK

    patch.setattr(Permits, "withdraw", forgetful)

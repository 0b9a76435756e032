"""Planted bugs in rate limits."""

from __future__ import annotations

from quorate.primitives.replicated.machine import View
from quorate.primitives.types.rate_limit import machine as rate_limit_machine
from quorate.primitives.types.rate_limit.machine import KeyState
from quorate.raftgroup.types import Term
from quorate.shards.replica.group.timers import LogTime
from tests.mutations.registry import Patch, mutation


@mutation(
    "failover-resets-a-rate-limit",
    "A leader that succeeds another skips a minute of log time, so every key has its burst again.",
    rule="a rate limit holds across failovers",
    suites=("rate-limit",),
)
def _failover_resets_a_rate_limit(patch: Patch) -> None:
    on_elected = LogTime.on_elected

    def skipping(self: LogTime, now_ms: int, last_term: Term, log_ms: int) -> None:
        on_elected(self, now_ms, last_term, log_ms + 60_000 * bool(log_ms))

    patch.setattr(LogTime, "on_elected", skipping)


@mutation(
    "waiters-pass-for-free",
    "A key's usage is forgotten while calls wait for it.",
    rule="a waiting call passes only when the rate permits",
    suites=("rate-limit-unit", "rate-limit"),
)
def _waiters_pass_for_free(patch: Patch) -> None:
    load = rate_limit_machine._load

    def forgetful(view: View, key: bytes) -> KeyState:
        state = load(view, key)
        return state._replace(paid_until_ms=0) if state.waiting else state

    patch.setattr(rate_limit_machine, "_load", forgetful)

"""Rate limits, through their handle and a group without a log."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from quorate import RateDecision, RateLimit
from quorate.primitives.errors import Code
from quorate.primitives.host.requests import check_level
from quorate.primitives.levels import LEVEL, LEVEL_OF_RATE_LIMITS
from quorate.primitives.replicated.line import SLICE_WAITERS
from quorate.primitives.types.rate_limit.machine import BRIEF_MS, Op, RateLimitMachine
from quorate.primitives.types.work_queue.machine_pace import RATE_MAX
from quorate.primitives.wire.codec import encode_key
from quorate.primitives.wire.limits import TTL_MS_MAX
from quorate.primitives.wire.operations import Refused
from tests.helpers.chance import SEED
from tests.helpers.local_group import Group, Session, create
from tests.helpers.local_port import LocalPort

KEY = encode_key("key")
TYPE = RateLimitMachine.TYPE


@pytest.fixture
def group() -> Group:
    group = Group()
    group.entry_level = LEVEL
    return group


def open_limit(group: Group, **options: Any) -> RateLimit:
    """Opens the limit in a new client."""
    return RateLimit(LocalPort(group), "", "limit", **options)


class Waiters:
    """Calls of ``acquire`` for one key, each with a name."""

    def __init__(self, group: Group, nursery: trio.Nursery) -> None:
        self._group, self._nursery = group, nursery
        self.passed: list[object] = []
        self.scopes: dict[object, trio.CancelScope] = {}

    async def start(self, limit: RateLimit, name: object, cost: int = 1) -> None:
        async def wait() -> None:
            with self.scopes[name]:
                await limit.acquire("key", cost=cost)
                self.passed.append(name)

        self.scopes[name] = trio.CancelScope()
        self._nursery.start_soon(wait)
        await wait_all_tasks_blocked()

    async def after(self, ms: int) -> list[object]:
        """Lets time pass, and returns the calls that have passed so far."""
        await wait_all_tasks_blocked()
        self._group.advance(ms)
        await wait_all_tasks_blocked()
        return self.passed


@asynccontextmanager
async def waiters_of(group: Group) -> AsyncIterator[Waiters]:
    async with trio.open_nursery() as nursery:
        yield Waiters(group, nursery)
        nursery.cancel_scope.cancel()


async def test_a_key_has_its_burst_and_regains_it_evenly(group: Group) -> None:
    limit = open_limit(group, rate=10, per=10)
    assert await limit.try_acquire("a", cost=7) == RateDecision(True, 3, 0)
    refusal = await limit.try_acquire("a", cost=5)
    assert not refusal and refusal == RateDecision(False, 3, 2)
    assert await limit.try_acquire("b", cost=10), "keys are independent"
    group.advance(1999)
    assert await limit.try_acquire("a", cost=5) == RateDecision(False, 4, 0.001)
    group.advance(1)
    assert await limit.try_acquire("a", cost=5) == RateDecision(True, 0, 0), "refusals used nothing up"
    group.advance(3_600_000)
    assert await limit.try_acquire("a") == RateDecision(True, 9, 0), "it saves up only the burst"


async def test_waiters_pass_in_order_and_nothing_overtakes_a_large_cost(group: Group) -> None:
    limit = open_limit(group, rate=5, per=5)
    await limit.acquire("key", cost=4)
    async with waiters_of(group) as waiters:
        await waiters.start(limit, "large", 5)
        await waiters.start(limit, "small")
        assert await limit.try_acquire("key") == RateDecision(False, 0, 6)
        assert await waiters.after(3999) == []
        assert await waiters.after(1) == ["large"]
        assert await waiters.after(999) == ["large"]
        assert await waiters.after(1) == ["large", "small"]


async def test_cancelled_waits_do_not_delay_later_calls(group: Group) -> None:
    """Otherwise callers with timeouts would push an overloaded key's next turn ever further ahead."""
    limit = open_limit(group, rate=5, per=5)
    await limit.acquire("key", cost=5)
    async with waiters_of(group) as waiters:
        for number in range(20):
            await waiters.start(limit, number, 5)
        await waiters.start(limit, "patient")
        for number in range(20):
            waiters.scopes[number].cancel()
        assert await waiters.after(999) == []
        assert await waiters.after(1) == ["patient"]


@pytest.mark.parametrize("is_cleaned_up", [True, False])
async def test_the_waits_of_a_dead_client_use_nothing_up(group: Group, is_cleaned_up: bool) -> None:
    limit, dead = open_limit(group, rate=1, pinned=True), Session(group)
    await limit.acquire("key")
    slot, primitive = create(dead, "limit", TYPE)
    for number in range(2 * SLICE_WAITERS + 1):
        key = KEY if number % 3 else encode_key(number % 2)
        dead.send(slot, primitive, 0, TYPE, Op.ACQUIRE, [key, 1, 1000, 1, 0])
    async with waiters_of(group) as waiters:
        await waiters.start(limit, "alive")
        if not is_cleaned_up:
            group.wait(1000)  # The key's timer is then due before the session's cleanup.
        dead.expire()
        assert await waiters.after(1000 * is_cleaned_up) == ["alive"]
    group.advance(3000)
    assert await limit.size() == 0


async def test_a_reset_serves_more_waiters_than_one_command_may(group: Group) -> None:
    count = 2 * SLICE_WAITERS + 1
    limit = open_limit(group, rate=count, per=86_400)
    await limit.acquire("key", cost=count)
    async with waiters_of(group) as waiters:
        for number in range(count + 1):
            await waiters.start(limit, number)
        await limit.reset("key")
        assert set(await waiters.after(0)) == set(range(count))


async def test_a_restart_of_the_program_or_the_node_gives_no_new_allowance(group: Group) -> None:
    passed = 0
    for _ in range(3):
        port = LocalPort(group)
        limit = RateLimit(port, "", "limit", rate=5, per=60)
        passed += sum([bool(await limit.try_acquire("key")) for _ in range(5)])
        port.session.close()
        group.advance(1000)
        group.reload()
    assert passed == 5


async def test_handles_with_different_rates_share_the_period(group: Group) -> None:
    old, new = open_limit(group, rate=10, per=60), open_limit(group, rate=100, per=60)
    assert await old.try_acquire("key", cost=5)
    assert await new.try_acquire("key", cost=40) == RateDecision(True, 10, 0)
    assert await old.try_acquire("key") == RateDecision(True, 0, 0)
    assert not await new.try_acquire("key")


async def test_an_idle_key_leaves_no_row_and_no_timer(group: Group) -> None:
    limit = open_limit(group, rate=1, pinned=True)
    await limit.reset("key")
    group.forget()
    assert limit._ref.primitive is not None
    own = limit._ref.primitive.to_bytes()

    def rows() -> set[bytes]:
        return {key for key, row in group.state().items() if own in key or row[2:12] == own}

    before = rows()
    async with waiters_of(group) as waiters:
        for number in range(3):
            await waiters.start(limit, number)
        await limit.try_acquire("other")
        assert await limit.size() == 2 and rows() > before
        for _ in range(4):
            await waiters.after(1000)
    assert await limit.size() == 0 and rows() == before


@pytest.mark.parametrize("seed", range(SEED, SEED + 3))
async def test_no_time_has_more_than_the_burst_and_the_rate(group: Group, seed: int) -> None:
    chance = random.Random(seed)
    rate, per_ms, burst = chance.randint(3, 40), chance.choice([70, 1000]), chance.randint(3, 9)
    limit, costs = open_limit(group, rate=rate, per=per_ms / 1000, burst=burst), []
    passes: list[tuple[int, int]] = []
    async with waiters_of(group) as waiters:
        for number in range(150):
            costs.append(chance.randint(1, 3))
            if chance.random() < 0.5:
                await waiters.start(limit, number, costs[-1])
            elif await limit.try_acquire("key", cost=costs[-1]):
                waiters.passed.append(number)
            if waiters.scopes and chance.random() < 0.3:
                chance.choice([*waiters.scopes.values()][-3:]).cancel()
            for pause_ms in (0, chance.choice([0, 1, 1, 2, 9]) * per_ms // rate):
                passed: Any = await waiters.after(pause_ms)
                passes += [(group.now_ms, costs[one]) for one in passed[len(passes) :]]
    assert len(passes) > 30
    for first, (start_ms, _) in enumerate(passes):
        total = 0
        for end_ms, cost in passes[first:]:
            total += cost
            assert (total - burst) * per_ms <= rate * (end_ms - start_ms)


@pytest.mark.parametrize(
    ("options", "cost", "error", "text"),
    [
        ({}, 1, ValueError, "opened without a rate"),
        ({"rate": 0}, 1, ValueError, "rate is 1 to 1000000000, not 0"),
        ({"rate": 0.5}, 1, TypeError, "rate is an int, not float"),
        ({"rate": 1, "per": 0}, 1, ValueError, "per is above 0"),
        ({"rate": 1, "per": None}, 1, TypeError, "per is a finite number"),
        ({"rate": 1, "burst": 0}, 1, ValueError, "burst is 1 to"),
        ({"rate": 1, "per": 86_400, "burst": RATE_MAX}, 1, ValueError, "lower the burst"),
        ({"rate": 9}, 0, ValueError, "cost is 1 to"),
        ({"rate": 9, "burst": 5}, 6, ValueError, "a cost of 6 can never pass, since the burst is 5"),
    ],
)
@pytest.mark.parametrize("method", ["acquire", "try_acquire"])
async def test_a_wrong_limit_or_cost_is_refused_before_anything_is_sent(
    group: Group, method: str, options: dict[str, Any], cost: int, error: type[Exception], text: str
) -> None:
    with pytest.raises(error, match=text):
        await getattr(open_limit(group, **options), method)("key", cost=cost)
    assert not group.sessions


def test_the_most_extreme_arguments_overflow_nothing(group: Group) -> None:
    session = Session(group)
    slot, primitive = create(session, "limit", TYPE)
    for op in (Op.TRY_ACQUIRE, Op.ACQUIRE, Op.ACQUIRE, Op.TRY_ACQUIRE):
        for spare in (RATE_MAX, 0):
            at = session.send(slot, primitive, 0, TYPE, op, [KEY, 1, TTL_MS_MAX, RATE_MAX, spare])
            assert (slot, at) not in session.answers or session.answers[slot, at].code <= Code.CONDITION


@pytest.mark.parametrize("op", [Op.ACQUIRE, Op.TRY_ACQUIRE])
def test_only_a_limit_that_is_slow_to_regain_its_burst_needs_free_space(op: int) -> None:
    operation = RateLimitMachine.OPERATIONS.commands[op]
    assert not operation.takes_space([KEY, 100, BRIEF_MS, 1, 99])
    assert operation.takes_space([KEY, 100, BRIEF_MS, 1, 100])
    assert operation.takes_space([KEY, "wrong"])


@pytest.mark.parametrize("op", RateLimitMachine.OPERATIONS.commands)
def test_a_cluster_of_the_previous_level_refuses_the_type(op: int) -> None:
    with pytest.raises(Refused) as refused:
        check_level(LEVEL_OF_RATE_LIMITS - 1, TYPE, op, [])
    assert refused.value.code == Code.UPGRADE_NEEDED

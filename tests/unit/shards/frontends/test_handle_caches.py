"""The sessions of a gRPC service cache their handles under one limit."""

from __future__ import annotations

from quorate.shards.frontends.api.handle_caches import TARGET_BYTES_MAX, HandleBudget, HandleCache

LIMIT = 200_000


def fill(cache: HandleCache, count: int) -> None:
    for number in range(count):
        cache.add(("Lock", b"%08d" % number), number)


def test_busy_sessions_share_the_limit_and_spare_a_modest_one() -> None:
    budget = HandleBudget(LIMIT)
    modest, *busy = caches = [HandleCache(budget) for _ in range(4)]
    fill(modest, 10)
    for cache in busy:
        fill(cache, 1000)
        assert LIMIT * 3 // 4 < sum(one.used_bytes for one in caches) <= LIMIT
    assert len(modest.handles) == 10
    assert all(one.used_bytes > LIMIT // 5 and 999 in one.handles.values() for one in busy)


def test_a_closed_cache_takes_nothing_from_the_limit() -> None:
    budget = HandleBudget(LIMIT)
    cache = HandleCache(budget)
    fill(cache, 1000)
    cache.close()
    fill(cache, 1)
    assert budget.free_bytes == LIMIT and not budget.caches and not cache.handles


def test_a_long_target_is_not_cached() -> None:
    cache = HandleCache(HandleBudget())
    cache.add(("Locks", bytes(TARGET_BYTES_MAX + 1)), None)
    assert not cache.handles

"""A read in a transaction shows the state of its own step, also beyond one page."""

from __future__ import annotations

from typing import Any

import pytest

from quorate import EtcdDelete, EtcdRange, Get, NotApplied, Put, Remove
from quorate.primitives.errors import TooLarge
from quorate.router.client.openers import Openers
from quorate.router.client.together import Together
from tests.helpers.local_group import Group
from tests.helpers.local_port import LocalPort

LARGE = b"x" * 100_000
"""A page has two such values."""
KEYS = [f"k{number}" for number in range(7)]


@pytest.fixture
def shop() -> Together:
    return Together(Openers("", LocalPort(Group())), "shop")


async def test_a_range_of_a_key_space_shows_the_steps_before_it_and_none_behind(shop: Together) -> None:
    kv = shop.kv("jobs")
    for key in KEYS:
        await kv.put(key, LARGE)
    before = [Put("k3", 1), Put("k3", 2), Remove("k4"), Remove(start="k5", end="k6"), Put("k55", 3)]
    result = await kv.transact([], [*before, Get(prefix="k"), Get(prefix="k", limit=4), Remove(prefix="k")])
    whole, first = result.results[5:7]
    assert [(key, entry.value, entry.changes) for key, entry in whole.items] == [
        ("k0", LARGE, 1),
        ("k1", LARGE, 1),
        ("k2", LARGE, 1),
        ("k3", 2, 3),
        ("k55", 3, 1),
        ("k6", LARGE, 1),
    ]
    assert (whole.more, first.more, first.items) == (False, True, whole.items[:4])
    assert (whole.items[3][1].revision, whole.items[4][1].created) == (result.revision,) * 2


async def test_key_spaces_answer_whole_as_steps(shop: Together) -> None:
    kv, etcd = shop.kv("jobs"), shop.etcd("more jobs")
    for key in KEYS:
        await kv.put(key, LARGE)
        await etcd.put(key, LARGE)
    of_kv, of_etcd = await shop.transact(
        (kv.transact, [], [Get(prefix="k"), Remove(prefix="k")]),
        (etcd.transact, [], [EtcdRange(b"k", b"l"), EtcdDelete(b"k", b"l")]),
    )
    assert [key for key, _ in of_kv.results[0].items] == KEYS
    assert [entry.key.decode() for entry in of_etcd.results[0].entries] == KEYS


async def test_values_that_a_later_step_removes_are_all_returned(shop: Together) -> None:
    jobs, lists = shop.map("jobs"), shop.multimap("lists")
    for key in KEYS:
        await jobs.put(key, LARGE)
        await lists.put("all", [key, LARGE])
    taken, _, values, _ = await shop.transact(
        (jobs.get_many, KEYS), (jobs.clear,), (lists.get, "all"), (lists.remove_all, "all")
    )
    assert taken == dict.fromkeys(KEYS, LARGE)
    assert values == [[key, LARGE] for key in KEYS]


async def test_nothing_is_removed_if_the_read_before_cannot_be_whole(shop: Together) -> None:
    jobs = shop.map("jobs")
    await jobs.put("a", LARGE * 9)
    await jobs.put("b", LARGE * 9)
    with pytest.raises(NotApplied, match="too much"):
        await shop.transact((jobs.get_many, ["a", "b"]), (jobs.clear,))
    many: list[Any] = [*range(10_000), "a"]
    with pytest.raises(TooLarge, match="a later step changes"):
        await shop.transact((jobs.get_many, many), (jobs.clear,))
    assert list((await shop.transact((jobs.put, "c", 1), (jobs.get_many, many)))[1]) == ["a"]


async def test_a_search_does_not_go_on_in_what_a_later_step_has_changed(shop: Together) -> None:
    items = shop.list("items")
    await items.extend(range(2100))
    found, _ = await shop.transact((items.index, 2099), (items.clear,))
    assert isinstance(found, TooLarge)

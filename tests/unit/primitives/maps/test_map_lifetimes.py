"""Every call and step that writes a map's entry can give it a lifetime, or keep the one that it has."""

from __future__ import annotations

import inspect
from itertools import product
from typing import Any

import pytest

from quorate import Map, step
from quorate.primitives.types.map.machine import PUT_MANY_FOR_MAX
from quorate.router.client.openers import Openers
from quorate.router.client.together import Together
from tests.helpers.local_group import Group
from tests.helpers.local_port import LocalPort

pytestmark = pytest.mark.slow

WRITES: dict[str, tuple[Any, ...]] = {
    "put": ("k", 2),
    "get_and_put": ("k", 2),
    "put_if_absent": ("k", 2),
    "replace": ("k", 2),
    "compare_and_set": ("k", 1, 2),
    "compute": ("k", lambda _: 2),
    "put_many": ({"k": 2},),
    "increment": ("k",),
    "add_once": ("k", "member"),
}
UPDATES = ("replace", "compare_and_set", "compute")
BEFORE: dict[str, Any] = {"permanent": {}, "short": {"ttl": 1}, "theirs": {"session": True}, "missing": None}
GIVEN: dict[str, Any] = {"permanent": {}, "long": {"ttl": 5}, "ours": {"session": True}}


def test_the_table_has_all_writes() -> None:
    methods = inspect.getmembers(Map, inspect.iscoroutinefunction)
    assert {name for name, one in methods if "ttl" in inspect.signature(one).parameters} == {
        *WRITES,
        "set_ttl",
    }


async def lifetime_of(entries: Map, ours: LocalPort, theirs: LocalPort) -> str:
    """Ends one lifetime after the other, and returns the one that removes the entry."""
    assert await entries.contains("k")
    for name, end in (
        ("short", lambda: ours.group.advance(1100)),
        ("long", lambda: ours.group.advance(4000)),
        ("theirs", theirs.lose),
        ("ours", ours.lose),
    ):
        end()
        if not await entries.contains("k"):
            return name
    return "permanent"


@pytest.mark.parametrize("kind", ["map", "sorted_map"])
@pytest.mark.parametrize(
    ("name", "is_step"), [one for one in product(WRITES, (False, True)) if one != ("compute", True)]
)
async def test_a_write_sets_or_keeps_the_lifetime(kind: str, name: str, is_step: bool) -> None:
    for before, given, keep in product(BEFORE, GIVEN, (None, False, True)):
        exists = before != "missing"
        if name in (["put_if_absent"] if exists else ["replace", "compare_and_set"]):
            continue
        group = Group()
        ours, theirs = LocalPort(group), LocalPort(group)
        shop, other = (Together(Openers("", port), "shop") for port in (ours, theirs))
        entries, options = (
            getattr(shop, kind)("m"),
            GIVEN[given] | ({} if keep is None else {"keep_lifetime": keep}),
        )
        if exists:
            revision = await getattr(other, kind)("m").put("k", 1, **BEFORE[before])
            options |= {"revision": revision} if name == "replace" else {}
        method, args = getattr(entries, name), WRITES[name]
        await (shop.transact(step(method, *args, **options)) if is_step else method(*args, **options))
        assert not exists or await entries.get("k") == 2
        assert ours.lease(entries._ref).holds == (given == "ours")
        is_update = name in ("increment", "add_once") or (name in UPDATES and keep is None)
        keeps = keep or (is_update and given == "permanent")
        expected = before if exists and keeps else given
        assert await lifetime_of(entries, ours, theirs) == expected, (before, given, keep)


async def test_a_kept_entry_keeps_its_lease_alive_and_forgets_its_members() -> None:
    port = LocalPort(Group())
    entries = Map(port, "", "m")
    await entries.add_once("k", "ann", session=True)
    await entries.put("k", 0, keep_lifetime=True)
    assert (await entries.add_once("k", "ann")).is_new
    assert port.lease(entries._ref).holds == 1
    await entries.put_many({"k": 1})
    assert port.lease(entries._ref).holds == 0


async def test_many_entries_pass_from_their_sessions_to_another() -> None:
    group, keys = Group(), range(2 * PUT_MANY_FOR_MAX + 1)
    for key in keys:
        await Map(LocalPort(group), "", "m", pinned=True).add_once(key, "ann", session=True)
    port = LocalPort(group)
    entries = Map(port, "", "m")
    await entries.put_many(dict.fromkeys(keys, 0), session=True)
    port.lose()
    assert await entries.size() == 0

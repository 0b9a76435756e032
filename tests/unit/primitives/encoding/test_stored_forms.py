"""Every call and step that compares, finds or removes by value accepts each stored form of that value."""

from __future__ import annotations

from dataclasses import dataclass, replace
from decimal import Decimal
from typing import Any

import pytest
import trio

from quorate import Check, NotApplied, Step, step
from quorate.ops.generators.grpc_rules import COMPARING_METHODS
from quorate.router.client.openers import Openers
from quorate.router.client.together import Together
from tests.helpers.local_group import Group
from tests.helpers.local_port import LocalPort

pytestmark = pytest.mark.slow


@dataclass
class Offer:
    tiers: dict[str, int]
    price: Decimal
    tags: frozenset[str]
    place: str = "main"
    discount: float = 0


OFFER = Offer({"z": 1, "a": 2}, Decimal("1.5"), frozenset("ab"))
OTHER = replace(OFFER, place="annex")
OLDER = {"tiers": {"z": 1, "a": 2}, "price": "1.5", "tags": ["a", "b"]}
OWN = OLDER | {"place": "main", "discount": 0.0}
FORMS = {
    "own": OWN,
    "older class": OLDER,
    "newer class": OWN | {"colour": "red"},
    "sorted dict": OWN | {"tiers": {"a": 2, "z": 1}},
    "other language": dict(sorted((OWN | {"price": "1.50", "tags": ["b", "a"]}).items())),
}
CALLS: dict[str, tuple[str, Any, Any]] = {
    "Map.compare_and_set": ("map", lambda h, v: step(h.compare_and_set, "k", v, OTHER), True),
    "Map.remove": ("map", lambda h, v: step(h.remove, "k", value=v), True),
    "SortedMap.compare_and_set": ("sorted_map", lambda h, v: step(h.compare_and_set, "k", v, OTHER), True),
    "SortedMap.remove": ("sorted_map", lambda h, v: step(h.remove, "k", value=v), True),
    "Value.compare_and_set": ("value", lambda h, v: step(h.compare_and_set, v, OTHER), True),
    "Kv.transact": ("kv", lambda h, v: step(h.transact, [Check("k", value=v)], []), True),
    "List.index": ("list", lambda h, v: step(h.index, v), 0),
    "List.remove": ("list", lambda h, v: step(h.remove, v), True),
    "Multimap.contains": ("multimap", lambda h, v: step(h.contains, "k", v), True),
    "Multimap.remove": ("multimap", lambda h, v: step(h.remove, "k", v), True),
    "Multimap.put": ("multimap", lambda h, v: step(h.put, "k", v), False),
    "Multimap.put_many": ("multimap", lambda h, v: step(h.put_many, [("k", v)]), 0),
}
"""For each call: its type, its step for a handle and a value, and its result if it finds the value."""


@pytest.fixture
def shop() -> Together:
    return Together(Openers("", LocalPort(Group())), "shop")


async def alone(shop: Together, call: Step[Any]) -> Any:
    return await call.method(*call.arguments, **call.options)


async def in_transaction(shop: Together, call: Step[Any]) -> Any:
    try:
        return (await shop.transact(call))[0]
    except NotApplied:
        return None


def test_the_table_has_all_calls_that_compare() -> None:
    assert set(COMPARING_METHODS) <= set(CALLS)


@pytest.mark.parametrize("run", [alone, in_transaction])
@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("name", CALLS)
async def test_a_call_finds_its_value_in_any_form(shop: Together, name: str, form: str, run: Any) -> None:
    kind, call, found = CALLS[name]
    plain, typed = getattr(shop, kind)("it"), getattr(shop, kind)("it", type=Offer)
    if kind in ("value", "list"):
        await (plain.set if kind == "value" else plain.append)(FORMS[form])
    else:
        await plain.put("k", FORMS[form])
    for value in (OTHER, OFFER):
        result = await run(shop, call(typed, value))
        assert (getattr(result, "held", result) == found) == (value is OFFER)


async def test_a_transaction_with_several_old_values_takes_effect_once(shop: Together) -> None:
    await shop.map("m").put_many(dict.fromkeys(range(12), OLDER))
    offers, sold = shop.map("m", type=Offer), shop.counter("sold")
    changes = [step(offers.compare_and_set, key, OFFER, OTHER) for key in range(12)]
    assert await shop.transact(step(sold.add, 5), *changes) == (5, *[True] * 12)


async def test_a_step_finds_a_multimaps_value_that_has_just_been_put_in_another_form(shop: Together) -> None:
    plain, typed = shop.multimap("m"), shop.multimap("m", type=Offer)
    assert await shop.transact(step(plain.put, "k", OLDER), step(typed.contains, "k", OFFER)) == (True, True)


async def test_a_step_compares_with_what_earlier_steps_wrote(shop: Together) -> None:
    await shop.map("m").put("k", OLDER)
    offers = shop.map("m", type=Offer)
    with pytest.raises(NotApplied) as raised:
        await shop.transact(step(offers.put, "k", OTHER), step(offers.remove, "k", value=OFFER))
    assert (raised.value.index, raised.value.__cause__) == (1, None)
    await shop.transact(step(offers.put, "k", OFFER), step(offers.remove, "k", value=OFFER))


WRITES: dict[str, Any] = {
    "put": lambda h, v: step(h.put, "k", v),
    "put that keeps the lifetime": lambda h, v: step(h.put, "k", v, keep_lifetime=True),
    "put_many": lambda h, v: step(h.put_many, {"a": OWN, "k": v, "z": OWN}),
    "put_many for the session": lambda h, v: step(h.put_many, {"a": OWN, "k": v}, session=True),
    "compare_and_set": lambda h, v: step(h.compare_and_set, "k", 0, v),
    "Value.set": lambda h, v: step(h.set, v),
    "Value.compare_and_set": lambda h, v: step(h.compare_and_set, 0, v),
}


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize(
    ("name", "write"),
    [
        (name, write)
        for name, (kind, _, _) in CALLS.items()
        for write in WRITES
        if kind in (("value",) if write.startswith("Value") else ("map", "sorted_map"))
    ],
)
async def test_a_step_finds_any_form_that_an_earlier_step_writes(shop, name, write, form) -> None:
    kind, call, _ = CALLS[name]
    plain, typed = getattr(shop, kind)("it"), getattr(shop, kind)("it", type=Offer)
    await (plain.set(0) if kind == "value" else plain.put("k", 0))
    earlier = WRITES[write](plain, FORMS[form]), step(shop.map("other").put, "k", OWN)
    with pytest.raises(NotApplied):
        await shop.transact(*earlier, call(typed, OTHER))
    assert (await shop.transact(*earlier, call(typed, OFFER)))[-1] is True


async def test_a_put_that_reads_first_keeps_its_place_among_the_writes(shop, monkeypatch, autojump_clock):
    query, delays = LocalPort.query, [10, 20, 30]

    async def the_first_is_slowest(*arguments: Any, **options: Any) -> Any:
        await trio.sleep(delays.pop() if delays else 0)
        return await query(*arguments, **options)

    monkeypatch.setattr(LocalPort, "query", the_first_is_slowest)
    one, other = shop.multimap("m", type=Offer), shop.multimap("m", type=Offer)
    writes = (one.put, "k", OFFER), (other.remove_all, "k"), (one.put, "k", OTHER), (other.put, "k", OFFER)
    async with trio.open_nursery() as tasks:
        for write in writes:
            tasks.start_soon(*write)
            await trio.sleep(1)
    assert await one.get("k") == [OTHER, OFFER]

"""Lists and rankings show each lasting element exactly once, even if it moves between two pages."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from random import Random
from typing import Any

import pytest

from quorate.primitives.errors import Compacted, Deleted
from quorate.primitives.types.counter_map import handle_ranking
from quorate.primitives.types.counter_map.handle import CounterMap
from quorate.primitives.types.list import handle_reading
from quorate.primitives.types.list.handle import List
from quorate.primitives.types.list.machine import FIND_MAX
from quorate.primitives.wire.records import Answer
from tests.helpers.chance import SEED, TIMES
from tests.helpers.local_group import Group
from tests.helpers.local_port import LocalPort

SIZE = 40


class Disturbed(LocalPort):
    """Makes the next of its ``changes`` after each query."""

    def __init__(self) -> None:
        super().__init__(Group())
        self.other = LocalPort(self.group)
        self.changes: list[Callable[[], Awaitable[Any]]] = []

    async def query(self, *arguments: Any, **options: Any) -> Answer | None:
        answer = await super().query(*arguments, **options)
        if self.changes:
            await self.changes.pop(0)()
        return answer


@pytest.fixture
def port(monkeypatch: pytest.MonkeyPatch) -> Disturbed:
    for module in (handle_reading, handle_ranking):
        monkeypatch.setattr(module, "PAGE_ROWS_MAX", 4)
    return Disturbed()


@pytest.mark.parametrize("seed", range(SEED, SEED + 8 * TIMES))
async def test_a_loop_over_a_list_shows_each_lasting_element_once(port: Disturbed, seed: int) -> None:
    random, other, gone = Random(seed), List(port.other, "", "l"), set[Any]()
    await other.extend(range(SIZE))

    async def change() -> None:
        for _ in range(random.randrange(4)):
            index = random.randrange(await other.size())
            if random.random() < 0.5:
                await other.insert(index, "new")
            elif random.random() < 0.7:
                gone.add(await other.pop(index))
            else:
                gone.add(await other.get(index))
                await other.set(index, "new")

    port.changes = [change] * 15
    shown = [element async for element in List(port, "", "l") if element != "new"]
    assert shown == sorted(set(shown))
    assert set(shown) | gone >= set(range(SIZE))


@pytest.mark.parametrize("padding", [0, 200_000], ids=["small", "one for each page"])
async def test_a_loop_may_remove_the_elements_that_it_gets(port: Disturbed, padding: int) -> None:
    of = List(port, "", "l")
    await of.extend([[number, bytes(padding)] for number in range(11)])
    assert [(await of.pop(0), element)[1][0] async for element in of] == list(range(11))


async def test_a_slice_goes_on_after_its_last_element(port: Disturbed) -> None:
    other = List(port.other, "", "l")
    await other.extend(range(SIZE))
    port.changes = [lambda: other.pop(0), lambda: other.pop(0), lambda: other.insert(0, "new")]
    assert [element async for element in List(port, "", "l").slice(5, 18)] == list(range(5, 18))


@pytest.mark.parametrize("call", ["index", "remove"])
@pytest.mark.parametrize(("sought", "page"), [("x", FIND_MAX), ({"a": 1, "b": 2}, 4)])
async def test_a_search_finds_an_element_that_moves_into_the_searched_part(
    port: Disturbed, call: str, sought: Any, page: int
) -> None:
    other = List(port.other, "", "l")
    await other.extend([*range(page), sought, "last"])
    port.changes = [lambda: other.pop(0)] * 2
    assert await getattr(List(port, "", "l"), call)(sought) == (page - 2 if call == "index" else True)


async def test_only_a_loop_whose_elements_have_moved_needs_the_history(port: Disturbed) -> None:
    of = List(port, "", "l")
    await of.extend(range(SIZE))
    grown, shifted = aiter(of), aiter(of)
    await anext(grown), await anext(shifted)
    await of.append(SIZE)
    port.group.forget()
    assert [element async for element in grown] == list(range(1, SIZE + 1))
    await of.pop(0)
    with pytest.raises(Compacted, match="'l' changed while it was read"):
        [element async for element in shifted]


@pytest.mark.parametrize("seed", range(SEED, SEED + 2 * TIMES))
@pytest.mark.parametrize("partitions", [1, 3])
@pytest.mark.parametrize("call", ["most_common", "least_common"])
async def test_a_ranking_shows_the_numbers_of_its_start(
    port: Disturbed, call: str, partitions: int, seed: int
) -> None:
    random, other = Random(seed), CounterMap(port.other, "", "c", partitions=partitions)
    await other.add_many({key: random.randrange(-9, 10) for key in range(SIZE)})
    expected = [entry async for entry in getattr(other, call)()]

    async def change() -> None:
        for key in random.sample(range(SIZE + 9), 5):
            await (other.set(key, random.randrange(-20, 20)) if random.random() < 0.8 else other.remove(key))

    ranking = getattr(CounterMap(port, "", "c"), call)()
    first = await anext(ranking)
    port.changes = [change] * 15
    await change()
    assert [first] + [entry async for entry in ranking] == expected


async def test_a_ranking_never_goes_on_without_a_deleted_counter_map(port: Disturbed) -> None:
    other = CounterMap(port.other, "", "c", pinned=True)
    await other.add_many(range(SIZE))
    port.changes = [lambda: other.increment(0), other.delete]
    with pytest.raises(Deleted, match="'c' was deleted while it was read"):
        [entry async for entry in CounterMap(port, "", "c").most_common()]

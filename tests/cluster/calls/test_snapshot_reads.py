"""A transaction's reads show one moment or fail, also if they need several queries."""

from __future__ import annotations

from functools import partial

import pytest
import trio

import quorate
from quorate import ConditionFailed, EtcdPut, Put, TooLarge, step
from quorate.primitives.handles.handle import run_concurrently
from quorate.primitives.transactions.transaction import TransactCall
from tests.helpers.steady import steady_cluster
from tests.helpers.waiting import GUARD_S

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.parametrize("across", [False, pytest.param(True, marks=pytest.mark.slow)]),
]

LARGE = "x" * 100_000


@pytest.fixture(scope="module")
def node():
    with steady_cluster(1, groups=2) as running:
        yield running


@pytest.fixture
async def client(node, request):
    with trio.fail_after(GUARD_S):
        async with quorate.connect(node.url, namespace=request.node.name[-60:]) as connected:
            yield connected


class Racing:
    """A port that awaits ``write`` as soon as a transaction has taken effect."""

    def __init__(self, client, write):
        self.client, self.write = client, write

    def __getattr__(self, name):
        return getattr(self.client, name)

    async def send_transaction(self, *arguments, **options):
        answer = await self.client.send_transaction(*arguments, **options)
        if not answer.code:
            await self.write()
        return answer

    async def send_shares(self, *arguments):
        answers = await self.client.send_shares(*arguments)
        if not answers[0][1].code:
            await self.write()
        return answers


class Scene:
    """Opens primitives in one slot or in several, and runs transactions on them."""

    def __init__(self, client, across):
        self.client, self.across = client, across
        self.place = client if across else client.together("shop")
        self.spread = {"partitions": 2} if across else {}

    def race(self, write, *steps):
        return TransactCall(Racing(self.client, write), steps, across_groups=self.across).run()


@pytest.fixture
async def scene(client, across):
    return Scene(client, across)


# Each case returns a read, and a write that changes its result. The write takes a number.


async def of_map(scene, count=7, width=1, value=LARGE, kind="map"):
    entries = getattr(scene.place, kind)("p", **scene.spread)
    keys = [f"{at:0{width}}" for at in range(count)]
    is_counted = kind == "counter_map"
    await (entries.add_many if is_counted else entries.put_many)(dict.fromkeys(keys[:-1], value))

    async def write(n):
        for key in (keys[0], keys[-1], keys[-2], keys[-2]):
            await (entries.set if is_counted else entries.put)(key, n + 2)
        await (entries.discard if is_counted else entries.remove)(keys[-3])

    return step(entries.get_many, keys), write


async def of_multimap(scene):
    lists = scene.place.multimap("p")
    await lists.put_many([("k", [at, LARGE]) for at in range(4)])
    return step(lists.get, "k"), partial(lists.put, "k")


async def of_sorted_map(scene):
    entries = scene.place.sorted_map("p", **scene.spread)
    await entries.put_many(dict.fromkeys(range(2300), 0))
    return step(entries.count), lambda n: entries.put(5000 + n, 0)


async def of_sorted_set(scene):
    elements = scene.place.sorted_set("p", **scene.spread)
    await elements.add_all(range(2300))
    return step(elements.count, 3), lambda n: elements.remove(2299 - n)


async def of_list(scene, sought=-1):
    items = scene.place.list("p")
    await items.extend([*range(2100), sought])
    return step(items.index, sought), partial(items.insert, 0)


async def of_kv(scene):
    keys = scene.place.kv("p")
    for start in range(0, 2500, 100):
        await keys.transact([], [Put(f"{start + at}", 0) for at in range(100)])
    return step(keys.size, "1", "zz"), lambda n: keys.put(f"z{n}", 0)


async def of_etcd(scene, is_lease=False):
    keys = scene.place.etcd("p")
    lease = await keys.grant(600)
    for start in range(0, 1100 if is_lease else 2500, 100):
        await keys.transact([], [EtcdPut(b"%d" % (start + at), b"", lease) for at in range(100)])
    read = step(keys.lease_keys, lease) if is_lease else step(keys.size, "1", "zz")
    return read, lambda n: keys.put(f"z{n}", "", lease=lease)


SNAPSHOTS = {
    "uuids": partial(of_map, count=1000, width=36, value=1),
    "long keys": partial(of_map, count=1000, width=200, value=1),
    "many keys": partial(of_map, count=5000, value=1),
    "large values": of_map,
    "large pages": partial(of_map, count=60, width=1000),
    "sorted map": partial(of_map, kind="sorted_map"),
    "counters": partial(of_map, count=200, width=1000, value=1, kind="counter_map"),
    "kv size": of_kv,
    "etcd size": of_etcd,
}
FAILURES = {
    "multimap": of_multimap,
    "map count": of_sorted_map,
    "set count": of_sorted_set,
    "index": of_list,
    "index of dict": partial(of_list, sought={"a": 1, "b": 2}),
    "lease keys": partial(of_etcd, is_lease=True),
}


@pytest.mark.slow
@pytest.mark.parametrize("case", SNAPSHOTS)
async def test_a_read_shows_no_later_write(scene, case):
    read, write = await SNAPSHOTS[case](scene)
    before = await read.method(*read.arguments)
    assert await scene.race(partial(write, 0), read, step(scene.place.counter("n").add, 1)) == (before, 1)
    assert await read.method(*read.arguments) != before


@pytest.mark.slow
@pytest.mark.parametrize("case", FAILURES)
async def test_a_large_read_fails_only_if_disturbed(scene, case):
    read, write = await FAILURES[case](scene)
    count, before = scene.place.counter("n"), await read.method(*read.arguments)
    unrelated = partial(scene.client.map("other").put_many, dict.fromkeys(range(40)))
    assert await scene.race(unrelated, read, step(count.get)) == (before, 0)
    with pytest.raises(TooLarge, match="changed meanwhile"):
        await scene.race(partial(write, 0), read, step(count.get))
    error, added = await scene.race(partial(write, 1), read, step(count.add, 1))
    assert isinstance(error, TooLarge) and "took effect" in str(error) and added == 1


async def test_other_keys_do_not_disturb_a_read(scene):
    read, _ = await of_multimap(scene)
    (values,) = await scene.race(partial(read.owner.put_many, [(key, 0) for key in range(99)]), read)
    assert len(values) == 4


@pytest.mark.parametrize("ending", ["clear", "delete"])
async def test_a_large_read_of_lost_entries_fails(scene, ending):
    read, _ = await of_map(scene)
    with pytest.raises(TooLarge, match="meanwhile"):
        await scene.race(getattr(read.owner, ending), read)


async def test_a_read_of_several_calls_is_one_step(scene, client, across):
    read, _ = await SNAPSHOTS["uuids"](scene)
    with pytest.raises(ConditionFailed) as raised:
        await client.transact(read, step(read.owner.remove, "missing"), across_groups=across)
    assert raised.value.index == 1
    found, _ = await client.transact(read, step(read.owner.clear), across_groups=across)
    assert len(found) == 999


@pytest.mark.slow
async def test_pages_that_exceed_the_results_come_later(scene):
    read, write = await of_map(scene, count=30, width=1000, value=LARGE[:20_000])
    whole = step(read.owner.get, "whole")
    await read.owner.put("whole", LARGE * 6)
    before = await read.method(*read.arguments)
    assert (await scene.race(partial(write, 0), whole, whole, read))[2] == before


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["election", "etcd"])
async def test_a_read_without_history_has_all_pages_in_the_transaction(scene, kind):
    handle = getattr(scene.place, kind)("p")
    async with trio.open_nursery() as nursery:
        if kind == "etcd":
            read, write = handle.leases, partial(handle.grant, 600)
            await run_concurrently([write] * 1001)
        else:
            for _ in range(7):
                nursery.start_soon(handle.stand, LARGE[:60_000])
            while len(candidates := (await handle.leadership()).candidates) < 6:
                pass
            read, write = handle.leadership, partial(handle.promote, candidates[-1].id)
        before = await read()
        assert await scene.race(write, step(read)) == (before,) != (await read(),)
        nursery.cancel_scope.cancel()

"""Another client deletes a primitive, and creates one of the same name. No call confuses the two."""

import pytest

import quorate
from quorate.primitives.wire.limits import PAGE_ROWS_MAX

pytestmark = pytest.mark.cluster

MANY = range(PAGE_ROWS_MAX + 2)
PINNED = {"pinned": True}


def as_keys(handle, keys):
    return handle.put_many(dict.fromkeys(keys, 1))


ITERATIONS = {
    "list": ({}, lambda it, keys: it.extend(keys), aiter),
    "log": ({}, lambda it, keys: it.append_many(keys), lambda it: it.read()),
    "set": (PINNED, lambda it, keys: it.add_all(keys), aiter),
    "map": (PINNED, as_keys, lambda it: it.keys()),
    "sorted_map": (PINNED, as_keys, lambda it: it.range()),
    "counter_map": (PINNED, lambda it, keys: it.add_many(keys), lambda it: it.most_common()),
    "multimap": (PINNED, lambda it, keys: it.put_many([("k", n) for n in keys]), lambda it: it.values("k")),
}
"""By type: its options, how to fill it, and how to iterate over it."""


@pytest.mark.parametrize("kind", ITERATIONS)
async def test_an_iteration_reads_only_the_primitive_of_its_first_page(quorate_url, kind):
    options, fill, iterate = ITERATIONS[kind]
    async with quorate.connect(quorate_url) as reader, quorate.connect(quorate_url) as writer:
        read, written = getattr(reader, kind)("x"), getattr(writer, kind)("x", **options)
        await fill(written, MANY)
        begun, later = iterate(read), iterate(read)
        await anext(begun)
        await written.delete()
        await fill(written, range(3))
        assert len([item async for item in later]) == 3
        with pytest.raises(quorate.Deleted, match="'x' was deleted"):
            [item async for item in begun]


async def count(items):
    return len([item async for item in items])


async def put_and_find(it):
    await as_keys(it, range(100, 120))
    return sum([await it.contains(key) for key in range(100, 120)])


async def retain(it):
    await it.retain_all(range(100))
    return await it.size()


async def fetch(it):
    return len(await it.get_many(range(20)))


ALL_PARTITIONS = {
    "size": ("map", lambda it: it.size()),
    "keys": ("map", lambda it: count(it.keys())),
    "get_many": ("map", fetch),
    "put_many": ("map", put_and_find),
    "retain_all": ("set", retain),
    "range": ("sorted_map", lambda it: count(it.range())),
    "most_common": ("counter_map", lambda it: count(it.most_common())),
}


@pytest.mark.parametrize("call", ALL_PARTITIONS)
async def test_a_call_uses_the_partitions_of_the_new_primitive(quorate_url, call):
    kind, use = ALL_PARTITIONS[call]
    async with quorate.connect(quorate_url) as reader, quorate.connect(quorate_url) as writer:
        read = getattr(reader, kind)("x")
        for partitions in 2, 3, 1:
            written = getattr(writer, kind)("x", partitions=partitions)
            await ITERATIONS[kind][1](written, range(20))
            assert await use(read) == 20
            await written.delete()


async def test_a_remembered_name_refuses_no_call_that_fits_the_new_primitive(quorate_url):
    async with quorate.connect(quorate_url) as client, quorate.connect(quorate_url) as other:
        await client.map("x", partitions=2).put("a", 1)
        await other.map("x").delete()
        await client.map("x", partitions=3).put("a", 1)
        await other.map("x").delete()
        written = other.counter("x")
        await written.add(1)
        assert await client.counter("x").get() == 1
        await written.delete()
        await written.add(2)
        assert await client.counter("x").get(read=quorate.Causal(await written.position())) == 2
        with pytest.raises(quorate.TypeMismatch):
            await client.map("x").get("a")

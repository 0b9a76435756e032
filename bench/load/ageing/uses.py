"""How the ageing benchmark writes, removes and reads each type. The live data stays the same size."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Final, NamedTuple

from quorate.primitives.types.etcd.wire import EtcdPut
from quorate.router.client.client import Client

LIVE_ELEMENTS: Final = 100
"""The number of elements that remain in a queue or a log after each round."""
_VALUE: Final = bytes(range(32))
_PUTS_PER_TRANSACTION: Final = 125
"""The number of puts in one etcd transaction."""


class TypeWorkload(NamedTuple):
    """How the benchmark writes, removes and reads one data type."""

    churn: Callable[[Client, range], Awaitable[None]]
    """Writes one element for each number in the range, and removes equally many elements."""
    read: Callable[[Client], Awaitable[object]]
    """Reads the part of the data from which elements were removed."""
    elements: int = 1000
    """How many elements each call of ``churn`` writes."""


async def fill(client: Client) -> None:
    """Writes the permanent data: the keys ``a`` and ``z``. The keys that are later written and removed sort
    between them."""
    await client.sorted_map("sorted_map", partitions=1).put_many({"a": _VALUE, "z": _VALUE})
    await client.sorted_set("sorted_set", partitions=1).add_all(["a", "z"])
    await client.map("timers", partitions=1).put_many({"a": _VALUE, "z": _VALUE})
    for key in "az":
        await client.etcd().put(key, _VALUE)
        await client.value(f"name-{key}").set(_VALUE)


def _make_keys(numbers: range) -> list[str]:
    return [f"k{number:010}" for number in numbers]


async def _collect(items: AsyncIterator[object]) -> list[object]:
    return [item async for item in items]


async def _churn_sorted_map(client: Client, numbers: range) -> None:
    sorted_map, keys = client.sorted_map("sorted_map"), _make_keys(numbers)
    await sorted_map.put_many(dict.fromkeys(keys, _VALUE))
    await sorted_map.remove_range(keys[0], "l")


async def _churn_sorted_set(client: Client, numbers: range) -> None:
    elements, keys = client.sorted_set("sorted_set"), _make_keys(numbers)
    await elements.add_all(keys)
    await elements.discard_all(keys)


async def _churn_timers(client: Client, numbers: range) -> None:
    await client.map("timers").put_many(dict.fromkeys(_make_keys(numbers), _VALUE), ttl=0.001)


async def _churn_queue(client: Client, numbers: range) -> None:
    queue = client.queue("queue")
    await queue.offer_many([_VALUE] * (len(numbers) - LIVE_ELEMENTS))
    await queue.poll()
    await queue.clear()
    await queue.offer_many([_VALUE] * LIVE_ELEMENTS)


async def _churn_work_queue(client: Client, numbers: range) -> None:
    queue = client.work_queue("work_queue")
    remaining = len(await queue.submit_many([_VALUE] * len(numbers)))
    while remaining:
        remaining -= len(await queue.complete_many(await queue.take_many(min(remaining, 100))))


async def _churn_log(client: Client, numbers: range) -> None:
    log = client.log("log")
    await log.trim((await log.append_many([_VALUE] * len(numbers)))[-LIVE_ELEMENTS])


async def _churn_etcd(client: Client, numbers: range) -> None:
    space, keys = client.etcd(), _make_keys(numbers)
    for first in range(0, len(keys), _PUTS_PER_TRANSACTION):
        await space.transact(
            [], [EtcdPut(key.encode(), _VALUE) for key in keys[first : first + _PUTS_PER_TRANSACTION]]
        )
    await space.remove_range(keys[0], "l")
    await space.compact((await space.history()).latest)


async def _churn_names(client: Client, numbers: range) -> None:
    for key in _make_keys(numbers):
        value = client.value(f"name-{key}")
        await value.set(_VALUE)
        await value.delete()


async def _churn_history(client: Client, numbers: range) -> None:
    await client.map("history", partitions=1).put_many(dict(enumerate(numbers)))


async def _watch(client: Client) -> None:
    async with client.map("history").watch(0, initial=True) as events:
        await anext(aiter(events))


TYPE_WORKLOADS: Final = {
    "timers": TypeWorkload(_churn_timers, lambda client: _collect(client.map("timers").keys())),
    "sorted_map": TypeWorkload(_churn_sorted_map, lambda client: client.sorted_map("sorted_map").first()),
    "sorted_set": TypeWorkload(_churn_sorted_set, lambda client: client.sorted_set("sorted_set").last()),
    "queue": TypeWorkload(_churn_queue, lambda client: _collect(client.queue("queue").elements())),
    "work_queue": TypeWorkload(
        _churn_work_queue, lambda client: _collect(client.work_queue("work_queue").tasks()), 500
    ),
    "log": TypeWorkload(_churn_log, lambda client: _collect(client.log("log").read())),
    "etcd": TypeWorkload(_churn_etcd, lambda client: _collect(client.etcd().range()), 500),
    "history": TypeWorkload(_churn_history, _watch),
    "names": TypeWorkload(_churn_names, lambda client: _collect(client.primitives("name-")), 5),
}

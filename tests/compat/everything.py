"""A program that uses every handle, by calls that all releases since a58100e have.

    python -P tests/compat/everything.py write URL      # then `read URL`, perhaps by another release

``write`` fills the cluster, and replaces the entries of the map :data:`SHARED`. ``read`` checks the contents.
``store_format_3`` and ``store_format_4`` have the effects of :func:`write` and :func:`hold`.
"""

from __future__ import annotations

import os
import sys
from datetime import UTC, datetime
from typing import Any, Final

import trio

import quorate

VALUES: Final[dict[str, Any]] = {
    "nothing": None,
    "true": True,
    "integers": [0, 23, 24, -1, 2**63 - 1, -(2**63)],
    "floats": [0.0, 1.5, 0.1, 1e300],
    "text": "Grüße, 世界",
    "bytes": bytes(range(256)),
    "nested": {"b": [1, {"a": []}], "a": {}},
    "moment": datetime(2026, 2, 3, 4, 5, 6, 789000, UTC),
}
SHARED: Final = "shared map"
"""A map whose entries another client has put. Each is replaced by :data:`REPLACED`."""
REPLACED: Final = "replaced"
CENTURY_S: Final = 100 * 365 * 86400.0
WRITTEN: Final[dict[str, Any]] = {
    "spread map": {**VALUES, b"\x00\xff": "by bytes", -5: "by a number"},
    "pinned map": {"k": 2},
    "entry with a deadline": "late",
    "counter": 42,
    "value": {"primary": "n1"},
    "spread set": {"red", b"green", 3},
    "pinned set": {"blue"},
    "queue": ["first", "second"],
    "list": ["a", "b", "c"],
}


async def write(client: quorate.Client) -> None:
    """Writes the contents of :data:`WRITTEN`, and uses the calls that leave nothing behind."""
    entries = client.map("spread map")
    await entries.put_many(VALUES)
    await entries.put(b"\x00\xff", "by bytes")
    await entries.put(-5, "by a number")
    pinned = client.map("pinned map", pinned=True)
    assert await pinned.put_if_absent("k", 1)
    assert await pinned.increment("k") == 2
    assert await pinned.compare_and_set("k", 3, 4) is False
    await client.map("deadlines", partitions=2).put("k", "late", ttl=CENTURY_S)
    assert await client.counter("counter").add(42) == 42
    await client.value("value").set({"primary": "n1"})
    assert await client.set("spread set").add_all(["red", b"green", 3]) == 3
    await client.set("pinned set", pinned=True).add("blue")
    queue = client.queue("queue", capacity=10)
    await queue.offer_many(["zeroth", "first", "second"])
    assert await queue.take() == "zeroth"
    numbers = client.list("list")
    await numbers.extend(["a", "c"])
    await numbers.insert(1, "b")
    async with client.lock("lock") as grant, pinned.lock("k"):
        holder = await client.lock("lock").holder()
        assert holder is not None and holder.token == grant.token
    async with client.election("election").campaign({"host": "n1"}) as term:
        leader = (await client.election("election").leadership()).leader
        assert leader is not None and (leader.id, leader.data) == (term.id, {"host": "n1"})
    async with pinned.watch(initial=True) as watch:
        assert (await anext(aiter(watch))).value == 2
    await client.counter("passing").set(1)
    assert await client.counter("passing").delete()


async def replace(client: quorate.Client) -> None:
    """Replaces each entry of another client, in the usual compare-and-set loop."""
    shared = client.map(SHARED)
    with trio.fail_after(60):
        async for key in shared.keys():
            while not await shared.compare_and_set(key, await shared.get(key), REPLACED):
                pass


async def read(client: quorate.Client) -> dict[str, Any]:
    """Reads the contents in the form of :data:`WRITTEN`."""
    return {
        "spread map": {key: value async for key, value in client.map("spread map").items()},
        "pinned map": {key: value async for key, value in client.map("pinned map").items()},
        "entry with a deadline": await client.map("deadlines").get("k"),
        "counter": await client.counter("counter").get(),
        "value": await client.value("value").get(),
        "spread set": {element async for element in client.set("spread set").elements()},
        "pinned set": {element async for element in client.set("pinned set").elements()},
        "queue": [element async for element in client.queue("queue").elements()],
        "list": [element async for element in client.list("list").slice()],
    }


async def hold(client: quorate.Client) -> None:
    """Acquires everything that a session can hold, and puts an entry that expires soon."""
    assert await client.lock("held lock").try_acquire() is not None
    await client.map("spread map").lock("held").acquire()
    await client.election("led election").stand("somebody")
    await client.map("bound").put("k", 1, session=True)
    await client.map("brief").put("k", 1, ttl=0.5)


async def main(what: str, url: str) -> None:
    """Runs the program."""
    assert str(quorate.__file__).startswith(os.environ["PYTHONPATH"]), quorate.__file__
    async with quorate.connect(url) as client:
        if what == "write":
            await write(client)
            await replace(client)
        found = await read(client)
        assert found == WRITTEN, found


if __name__ == "__main__":
    trio.run(main, *sys.argv[1:])

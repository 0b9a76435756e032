"""Writes and reads a primitive of each type that ``store_level_3`` and the journals' fixtures hold.

Part of what sessions can hold is held, so the fixtures also have the rows of holders and members.
"""

from __future__ import annotations

from typing import Any, Final

import quorate
from quorate.bench.verify.workloads.machine import Tally

MACHINES: Final = ("quorate.bench.verify.workloads.machine",)
WRITTEN: Final[dict[str, Any]] = {
    "sorted map": [("a", 1), ("b", {"x": [None]})],
    "sorted set": [1, b"2", "3"],
    "counter map": {"red": 2, 7: -1},
    "multimap": [("k", "first"), ("k", "second")],
    "tasks": [("taken", 9), ("last", 0), ("later", 5)],
    "log": [(1, "one"), (2, "two")],
    "consumer": 1,
    "semaphore": (3, 1),
    "read-write lock": 1,
    "parties": 2,
    "latch": 4,
    "members": [("web-1", {"port": 80})],
    "tree": [("/config", None), ("/config/port", 5432)],
    "machine": 12,
}


async def fill(client: quorate.Client) -> None:
    """Writes and holds the contents of :data:`WRITTEN`."""
    await client.sorted_map("sorted map").put_many({"b": {"x": [None]}, "a": 1})
    await client.sorted_set("sorted set").add_all(["3", b"2", 1])
    counts = client.counter_map("counter map")
    await counts.add("red", 2)
    await counts.decrement(7)
    await client.multimap("multimap").put_many([("k", "first"), ("k", "second")])
    tasks = client.work_queue("work queue", attempts=2)
    await tasks.submit("taken", priority=9)
    await tasks.submit("last")
    await tasks.submit("later", priority=5)
    await tasks.take()
    log = client.log("log")
    await log.append_many(["zero", "one", "two"])
    await log.trim(1)
    await log.save("reader", 1)
    await client.semaphore("semaphore", permits=3).acquire(2)
    await client.read_write_lock("read-write lock").read().acquire()
    await client.barrier("barrier", parties=2).reset()
    await client.latch("latch", count=5).count_down()
    await client.id_generator("ids").next()
    await client.group("group").join("web-1", {"port": 80})
    await client.tree("tree").create("/config/port", 5432, recursive=True)
    machine = client.machine("machine", kind=Tally)
    await machine.call("add", 5)
    await machine.call("add", 7)


async def read(client: quorate.Client) -> dict[str, Any]:
    """Reads the contents in the form of :data:`WRITTEN`."""
    tree = client.tree("tree")
    counts = await client.semaphore("semaphore").counts()
    return {
        "sorted map": [item async for item in client.sorted_map("sorted map").items()],
        "sorted set": [element async for element in client.sorted_set("sorted set").elements()],
        "counter map": {key: n async for key, n in client.counter_map("counter map").items()},
        "multimap": [item async for item in client.multimap("multimap").items()],
        "tasks": [(task.value, task.priority) async for task in client.work_queue("work queue").tasks()],
        "log": [(entry.index, entry.value) async for entry in client.log("log").read()],
        "consumer": await client.log("log").saved("reader"),
        "semaphore": (counts.limit, counts.available),
        "read-write lock": sum([1 async for _ in client.read_write_lock("read-write lock").holders()]),
        "parties": await client.barrier("barrier").parties(),
        "latch": await client.latch("latch").count(),
        "members": [(member.id, member.metadata) async for member in client.group("group").members()],
        "tree": [item async for item in tree.nodes("/")],
        "machine": await client.machine("machine").ask("total"),
    }

"""For each type of primitive, one typical call that uses a new name. Types that need user-defined code are
left out."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from typing import Final

from quorate.router.client.client import Client


async def _enter_and_exit(block: AbstractAsyncContextManager[object]) -> None:
    async with block:
        pass


async def _join(client: Client, name: str) -> None:
    await _enter_and_exit(await client.group(name).join("member"))


USES: Final[dict[str, Callable[[Client, str], Awaitable[object]]]] = {
    "lock": lambda client, name: _enter_and_exit(client.lock(name)),
    "read_write_lock": lambda client, name: _enter_and_exit(client.read_write_lock(name).write()),
    "election": lambda client, name: _enter_and_exit(client.election(name).campaign()),
    "semaphore": lambda client, name: _enter_and_exit(client.semaphore(name, permits=2)),
    "group": _join,
    "barrier": lambda client, name: client.barrier(name, parties=1).wait(),
    "latch": lambda client, name: client.latch(name, count=1).count_down(),
    "counter": lambda client, name: client.counter(name).add(1),
    "value": lambda client, name: client.value(name).set("value"),
    "id_generator": lambda client, name: client.id_generator(name).next(),
    "map": lambda client, name: client.map(name).put("key", "value"),
    "sorted_map": lambda client, name: client.sorted_map(name).put("key", "value"),
    "counter_map": lambda client, name: client.counter_map(name).add("key", 1),
    "multimap": lambda client, name: client.multimap(name).put("key", "value"),
    "set": lambda client, name: client.set(name).add("element"),
    "sorted_set": lambda client, name: client.sorted_set(name).add("element"),
    "list": lambda client, name: client.list(name).append("element"),
    "queue": lambda client, name: client.queue(name).offer("element"),
    "work_queue": lambda client, name: client.work_queue(name).submit("task"),
    "log": lambda client, name: client.log(name).append("entry"),
    "tree": lambda client, name: client.tree(name).put("/key", "value"),
    "kv": lambda client, name: client.kv(name).put("key", "value"),
    "etcd": lambda client, name: client.etcd(name).put("key", "value"),
}

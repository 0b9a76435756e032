"""A table of every kind of number that Quorate generates."""

from __future__ import annotations

import io
from collections.abc import Awaitable, Callable
from contextlib import redirect_stdout
from tempfile import TemporaryFile
from typing import Any, Final, NamedTuple

import trio

import quorate
from quorate.ops.transfer.checking import CheckedFile
from quorate.ops.transfer.exporting import Selection, write_export
from quorate.ops.transfer.importing import Import
from quorate.ops.transfer.sources import LiveSource
from tests.helpers.waiting import GUARD_S


async def token(lock: Any) -> int:
    async with lock as grant:
        return int(grant.token)


async def token_after_waiting(semaphore: quorate.Semaphore) -> int:
    """Lets one command grant several waiting requests, and returns the last token."""
    tokens: list[int] = []

    async def wait_for_permit() -> None:
        tokens.append(await token(semaphore))

    async with trio.open_nursery() as nursery, await semaphore.acquire(3) as first:
        for _ in range(3):
            nursery.start_soon(wait_for_permit)
        while (await semaphore.counts()).waiting < 3:  # noqa: ASYNC110  # There is no event for it.
            await trio.sleep(0.005)
    assert len(set(tokens)) == 3 and first.token < min(tokens) and max(tokens) < await token(semaphore)
    return max(tokens)


async def term(election: quorate.Election) -> int:
    async with election.campaign() as leadership:
        return leadership.token


async def position(queue: quorate.Queue) -> int:
    """Offers many elements in one command, so that the positions outrun the revisions."""
    await queue.size()
    async with queue.watch() as events:
        await queue.offer_many(range(100))
        return [(await anext(events)).key for _ in range(100)][0]  # noqa: RUF015


async def suffix(name: Awaitable[Any]) -> int:
    return int((await name)[-16:])


async def lease(space: Any) -> int:
    granted = await space.grant(3600)
    return granted if isinstance(granted, int) else int(granted.number)


async def sequential_name_under_a_lock(entries: quorate.SortedMap) -> int:
    await token(entries.lock("key"))
    return await suffix(entries.append("n", 1))


class Number(NamedTuple):
    type: str
    generate: Callable[[Any], Awaitable[int]]
    first: int | None = None
    """The number that a new name gets. None for a revision."""
    options: dict[str, int] = {}  # noqa: RUF012


NUMBERS: Final = {
    "token of a lock": Number("lock", token),
    "token of a write lock": Number("read_write_lock", lambda lock: token(lock.write())),
    "token of a key": Number("map", lambda entries: token(entries.lock("key"))),
    "token of a permit": Number("semaphore", token),
    "token of a waiter": Number("semaphore", token_after_waiting, None, {"permits": 3}),
    "term": Number("election", term),
    "revision of a map": Number("map", lambda entries: entries.put("key", 1)),
    "revision of a key space": Number("kv", lambda space: space.put("key", 1)),
    "lease of a key space": Number("kv", lease),
    "lease of etcd": Number("etcd", lease),
    "revision of etcd": Number("etcd", lambda space: space.put("key", ""), 2),
    "generated id": Number("id_generator", lambda ids: ids.next(), 1, {"block": 1}),
    "task id": Number("work_queue", lambda tasks: tasks.submit("task"), 1),
    "queue position": Number("queue", position, 0),
    "log index": Number("log", lambda log: log.append("entry"), 0),
    "name in a tree": Number("tree", lambda tree: suffix(tree.create("/n", sequential=True)), 1),
    "name in a sorted map": Number("sorted_map", sequential_name_under_a_lock, 1),
    "name in a sorted set": Number("sorted_set", lambda names: suffix(names.append("n")), 1),
    "name in a partitioned map": Number("sorted_map", sequential_name_under_a_lock, 1, {"partitions": 4}),
    "name in a partitioned set": Number(
        "sorted_set", lambda names: suffix(names.append("n")), 1, {"partitions": 4}
    ),
}
Numbers = dict[str, int]


def open_all(client: quorate.Client, prefix: str) -> dict[str, Any]:
    return {
        prefix + kind: getattr(client, number.type)(prefix + kind, **number.options)
        for kind, number in NUMBERS.items()
    }


async def generate(client: quorate.Client, *prefixes: str, times: int = 1) -> Numbers:
    """Returns the last number of each kind, under a name with each prefix."""
    numbers = {}
    for prefix in prefixes * times:
        for (name, handle), number in zip(open_all(client, prefix).items(), NUMBERS.values(), strict=True):
            numbers[name] = await number.generate(handle)
    return numbers


async def delete(client: quorate.Client, prefix: str) -> None:
    for handle in open_all(client, prefix).values():
        await handle.delete()


def assert_rising(before: Numbers, after: Numbers) -> None:
    repeated = {name: (n, after[name]) for name, n in before.items() if not n < after[name] < 2**53}
    assert not repeated, repeated


async def export(client: quorate.Client, namespace: str = "") -> str:
    with redirect_stdout(io.StringIO()) as output:
        await write_export(LiveSource(client, namespace, GUARD_S), Selection(namespace))
    return output.getvalue()


async def load(client: quorate.Client, text: str, namespace: str = "") -> None:
    with TemporaryFile() as spool:
        file = CheckedFile(spool)
        file.read(io.BytesIO(text.encode()), "the export")
        await Import(
            LiveSource(client, namespace, GUARD_S), file, list(file.plans.values()), file.marks, replace=True
        ).run()

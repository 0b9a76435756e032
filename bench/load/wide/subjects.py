"""The primitives on which features are timed, and how each is filled."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial
from itertools import batched
from random import Random
from typing import Any, Final

from quorate.bench.load.wide.machine import Rows, User
from quorate.primitives.handles.handle import run_concurrently

TEXT: Final = "x" * 128
USER: Final = User("alice", 30, ["admin", "editor"], {"street": "x" * 40, "city": "y" * 20})
TENANTS: Final = 100
"""The number of lanes or sequences in a work queue, and of keys in a multimap."""
_PINNED: Final = {"pinned": True}
_FILLERS: Final = 200


@dataclass(frozen=True, eq=False)
class Subject:
    """A kind of primitive. One with a ``fill`` function exists once in each size."""

    label: str
    opener: str
    """The client's method that opens it."""
    options: Mapping[str, Any] = field(default_factory=dict)
    fill: Callable[[Any, int], Awaitable[object]] | None = None
    """Gives an async handle this many entries."""

    def name(self, size: int) -> str:
        """The name of the primitive of this size."""
        return f"{self.label} {size}"

    def open(self, client: Any, size: int) -> Any:
        """Returns the handle, of an async or a blocking client."""
        return getattr(client, self.opener)(self.name(size), **self.options)


async def _for_each(call: Callable[[int], Awaitable[object]], numbers: Iterable[int]) -> None:
    for batch in batched(numbers, _FILLERS, strict=False):
        await run_concurrently([partial(call, number) for number in batch])


def _put_many(value: object) -> Callable[[Any, int], Awaitable[object]]:
    return lambda handle, size: handle.put_many(dict.fromkeys(range(size), value))


async def _put_shuffled(handle: Any, size: int) -> None:
    await handle.put_many(dict.fromkeys(Random(size).sample(range(size), size), TEXT))


async def submit_for_tenants(option: str, jobs: Any, size: int) -> None:
    """Submits tasks, and divides them among the values of ``option``, which is ``lane`` or ``sequence``."""

    async def submit(tenant: int) -> None:
        await jobs.submit_many([TEXT] * len(range(tenant, size, TENANTS)), **{option: str(tenant)})

    await _for_each(submit, range(min(size, TENANTS)))


async def _fill_machine(handle: Any, size: int) -> None:
    for keys in batched(range(size), 50, strict=False):  # The watchdog ends long calls.
        await handle.call(Rows.fill, list(keys), TEXT, USER)


MAP: Final = Subject("map", "map", _PINNED, _put_many(TEXT))
SHUFFLED_MAP: Final = Subject("shuffled map", "map", _PINNED, _put_shuffled)
"""Its keys were written in random order, so the store has their values in another order than a listing."""
PARTITIONED_MAP: Final = Subject("partitioned map", "map", {}, _put_many(0))
NUMBERS: Final = Subject("map of numbers", "map", _PINNED)
TYPED_MAP: Final = Subject("typed map", "map", _PINNED | {"type": User}, _put_many(USER))
SORTED_MAP: Final = Subject("sorted map", "sorted_map", {}, _put_many(TEXT))
MULTIMAP: Final = Subject(
    "multimap",
    "multimap",
    _PINNED,
    lambda handle, size: handle.put_many([(number % TENANTS, f"{number:0128}") for number in range(size)]),
)
COUNTER_MAP: Final = Subject(
    "counter map",
    "counter_map",
    {},
    lambda handle, size: handle.add_many({number: number % 977 + 1 for number in range(size)}),
)
SET: Final = Subject("set", "set", _PINNED, lambda handle, size: handle.add_all(range(size)))
SORTED_SET: Final = Subject("sorted set", "sorted_set", {}, lambda handle, size: handle.add_all(range(size)))
LIST: Final = Subject("list", "list", {}, lambda handle, size: handle.extend([TEXT] * size))
LOG: Final = Subject("log", "log", {}, lambda handle, size: handle.append_many([TEXT] * size))
QUEUE: Final = Subject("queue", "queue", {}, lambda handle, size: handle.offer_many([TEXT] * size))
WORK_QUEUE: Final = Subject(
    "work queue", "work_queue", {}, lambda handle, size: handle.submit_many([TEXT] * size)
)
LANES: Final = Subject("lanes", "work_queue", {}, partial(submit_for_tenants, "lane"))
SEQUENCES: Final = Subject("sequences", "work_queue", {}, partial(submit_for_tenants, "sequence"))
RESULTS: Final = Subject("results", "work_queue")
TREE: Final = Subject(
    "tree", "tree", {}, lambda tree, size: _for_each(lambda n: tree.create(f"/{n}", TEXT), range(size))
)
KV: Final = Subject("kv", "kv", {}, lambda kv, size: _for_each(lambda n: kv.put(n, TEXT), range(size)))
MACHINE: Final = Subject("machine", "machine", {"kind": Rows}, _fill_machine)
RATE_LIMIT: Final = Subject("rate limit", "rate_limit", _PINNED | {"rate": 1_000_000, "per": 1})
COUNTER: Final = Subject("counter", "counter")
VALUE: Final = Subject("value", "value")
IDS: Final = Subject("id generator", "id_generator", {"block": 1})
LOCK: Final = Subject("lock", "lock")
READ_WRITE_LOCK: Final = Subject("read-write lock", "read_write_lock")
SEMAPHORE: Final = Subject("semaphore", "semaphore", {"permits": 4})
ELECTION: Final = Subject("election", "election")
BARRIER: Final = Subject("barrier", "barrier", {"parties": 16})
LATCH: Final = Subject("latch", "latch", {"count": 1_000_000_000})
GROUP: Final = Subject("group", "group")


@dataclass(frozen=True, eq=False)
class _KeySpace(Subject):
    """The key space that the etcd API serves. There is only one, so each size has a prefix of its own."""

    def open(self, client: Any, size: int) -> Any:
        return client.etcd()


def etcd_key(size: int, number: int) -> bytes:
    """Returns the key of an entry in :data:`ETCD`."""
    return b"%d/%09d" % (size, number)


ETCD: Final = _KeySpace(
    "etcd",
    "etcd",
    {},
    lambda space, size: _for_each(lambda n: space.put(etcd_key(size, n), TEXT.encode()), range(size)),
)

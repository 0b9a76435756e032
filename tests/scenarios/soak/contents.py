"""Reads all that a cluster stores, to compare a restored cluster with its original."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

from quorate.blocking import Client


def _entries(handle: Any) -> object:
    return sorted((repr(key), handle.entry(key)) for key, _ in handle.items())


READERS: Final[dict[str, Callable[[Any], object] | None]] = {
    "barrier": lambda barrier: (barrier.parties(), barrier.broken()),
    "counter": lambda counter: counter.get(),
    "counter_map": lambda counts: sorted(map(repr, counts.items())),
    "election": None,
    "etcd": lambda space: [*space.range()],
    "group": lambda group: None,  # Its members end with their sessions.
    "id_generator": lambda ids: ids.last() > 0,  # A restore skips ids.
    "kv": _entries,
    "latch": lambda latch: latch.count(),
    "list": lambda elements: [*elements],
    "lock": None,
    "log": lambda log: [*log.read(log.info().first)],
    "machine": lambda tally: tally.ask("total"),
    "map": _entries,
    "multimap": lambda pairs: sorted(map(repr, pairs.items())),
    "queue": lambda queue: [*queue.elements()],
    "rate_limit": lambda limit: None,  # Its keys expire within seconds.
    "read_write_lock": None,
    "semaphore": lambda semaphore: semaphore.counts().limit,
    "set": lambda elements: sorted(map(repr, elements)),
    "sorted_map": _entries,
    "sorted_set": lambda elements: [*elements],
    "tree": lambda tree: [*tree.nodes()],
    "value": lambda value: value.entry(),
    "work_queue": lambda queue: [(task.id, task.value) for task in (*queue.tasks(), *queue.dead_letters())],
}
"""By type. None: the cluster removes such a primitive by itself once it is idle."""


def contents(client: Client) -> dict[str, object]:
    """What each primitive of each namespace holds."""
    with ThreadPoolExecutor(16) as threads:
        reading = {
            f"{one.type} {one.name!r} in {space.name!r}": threads.submit(
                read, client.open(one.type, one.name, namespace=space.name)
            )
            for space in [*client.namespaces()]
            for one in [*client.primitives(namespace=space.name)]
            if (read := READERS[one.type]) is not None
        }
        return {name: future.result() for name, future in reading.items()}


def differences(saved: Mapping[str, object], restored: Mapping[str, object]) -> Iterator[str]:
    if not saved:
        yield "the cluster was empty, so the restore proves nothing"
    for name in sorted({*saved, *restored}):
        if name not in restored:
            yield f"{name} is missing"
        elif name not in saved:
            yield f"{name} has appeared"
        elif repr(saved[name]) != repr(restored[name]):  # 1, 1.0 and True are equal otherwise.
            yield f"{name} was {saved[name]!r:.300}, and is {restored[name]!r:.300}"

"""What the cluster knows of a chord, and which worker sends its body.

A chord has four entries in the map of results, whose keys begin with the chord's key:

- ``.header``: the ids of the header's tasks, nested as their groups are.
- ``.added``: the same for tasks that ``Task.add_to_chord`` has added.
- ``.size``: how many tasks the header has; ``SENDING`` until the sender knows it, and ``DONE`` at the end.
- ``.count``: how many distinct tasks have finished, in the low 32 bits. The high bits are random, and tell
  apart the runs of a chord that is sent again under the same id.

A worker that finds the count complete locks the chord, sends the body, and only then marks the chord as done.
So if it dies in between, the task's next run sends the body.
"""

from __future__ import annotations

import json
import secrets
import zlib
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

from celery.exceptions import ChordError
from celery.result import ResultSet

from quorate.ops.integrations.celery.results.options import Options
from quorate.ops.integrations.celery.results.retries import retrying
from quorate.primitives.limits import VALUE_BYTES_MAX
from quorate.router.blocking.handles import Map

SENDING: Final = "sending"
DONE: Final = "done"
DONE_SECONDS: Final = 86_400.0
"""How long a finished chord is remembered if results never expire."""
HEADER_BYTES_MAX: Final = VALUE_BYTES_MAX - 16
"""Leaves room for the encoding of the value. It is enough for about 45,000 tasks."""
SIZES_MAX: Final = 1024
RUN: Final = 1 << 32

Shape = list["str | Shape"]
"""Ids of tasks, with a list for each nested group."""


def shape_of(results: Iterable[Any]) -> Shape:
    """Returns the ids of Celery's result objects."""
    return [shape_of(one.results) if isinstance(one, ResultSet) else str(one.id) for one in results]


def ids_in(shape: Shape) -> Iterator[str]:
    """Yields the ids of all tasks."""
    for one in shape:
        yield from [one] if isinstance(one, str) else ids_in(one)


class Chords:
    """The chords of one map. Threads can share it."""

    def __init__(self, entries: Map, options: Options, ttl: float | None) -> None:
        self._entries: Final = entries
        self._sender_timeout: Final = options.call_timeout
        self._worker_timeout: Final = options.store_timeout
        self._ttl: Final = ttl
        self._sizes: Final[dict[tuple[str, int], int]] = {}
        """Sizes by key and run. A chord only grows, so a count below a known size needs no read."""

    def begin(self, key: str, header: Shape) -> None:
        """Stores a chord before its first task is sent. A chord that is sent again counts from zero."""
        parts = {"header": _pack(header), "added": None, "size": SENDING, "count": secrets.randbits(30) * RUN}
        retrying(self._sender_timeout, self._entries.put_many, _entries(key, parts), ttl=self._ttl)

    def set_size(self, key: str, size: int) -> None:
        """Stores the size before the last task is sent."""
        retrying(self._sender_timeout, self._entries.put, f"{key}.size", size, ttl=self._ttl)

    def add(self, key: str, shape: Shape) -> None:
        """Adds tasks to a running chord."""

        def extended(added: Shape | None) -> Any:
            return [*(added or []), *(one for one in shape if one not in (added or []))]

        retrying(self._worker_timeout, self._entries.compute, f"{key}.added", extended, ttl=self._ttl)

    def count(self, key: str, task_id: str, finish: Callable[[Shape | None], object]) -> None:
        """Counts a finished task once. After the last one, calls ``finish`` with the header, or with None if
        the chord has expired."""
        total = retrying(self._worker_timeout, self._entries.add_once, f"{key}.count", task_id, ttl=self._ttl)
        run, count = divmod(total.count, RUN)
        if count < self._sizes.get((key, run), 0):
            return
        size, added = self._read(key, "size", "added")
        if isinstance(size, int):
            size += sum(1 for _ in ids_in(added or []))
            if count < size:
                if len(self._sizes) >= SIZES_MAX:
                    self._sizes.clear()
                self._sizes[key, run] = size
                return
        if size not in (SENDING, DONE):
            self._finish(key, finish)

    def _finish(self, key: str, finish: Callable[[Shape | None], object]) -> None:
        grant = retrying(self._worker_timeout, self._entries.lock(key).acquire)
        try:
            size, header, added = self._read(key, "size", "header", "added")
            if size in (SENDING, DONE) or header == DONE:
                return
            finish(None if size is None or header is None else [*_unpack(header), *(added or [])])
            # Replacing the count drops its members. A task that runs again later still finds the mark.
            done = _entries(key, {"header": DONE, "added": None, "size": DONE, "count": 0})
            retrying(self._worker_timeout, self._entries.put_many, done, ttl=self._ttl or DONE_SECONDS)
        finally:
            retrying(self._worker_timeout, grant.release)

    def _read(self, key: str, *parts: str) -> list[Any]:
        keys = [f"{key}.{part}" for part in parts]
        found = retrying(self._worker_timeout, self._entries.get_many, keys)
        return [found.get(one) for one in keys]


def _entries(key: str, parts: dict[str, Any]) -> dict[str, Any]:
    return {f"{key}.{part}": value for part, value in parts.items()}


def _pack(header: Shape) -> bytes:
    packed = zlib.compress(json.dumps(header).encode())
    if len(packed) > HEADER_BYTES_MAX:
        raise ChordError(
            f"the ids of the chord's {sum(1 for _ in ids_in(header))} tasks take {len(packed)} bytes, "
            f"and at most {HEADER_BYTES_MAX} are stored: split the header, for example with chunks()"
        )
    return packed


def _unpack(packed: bytes) -> Shape:
    header: Shape = json.loads(zlib.decompress(packed))
    return header

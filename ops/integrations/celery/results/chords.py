"""Stores a chord's state in the cluster, and decides which worker sends the chord's body.

A chord has four entries in the map of results, whose keys begin with the chord's key:

- ``.header``: the ids of the header's tasks, nested as their groups are.
- ``.added``: the ids of tasks that ``Task.add_to_chord`` has added.
- ``.size``: how many tasks the header has; ``SENDING`` until the sender knows it, and ``DONE`` at the end.
- ``.count``: how many distinct tasks have finished, in the low 32 bits. The high bits are a random run id. It
  changes if the chord is sent again under the same id.

The body gets the results from the tasks' own entries. But a stored success is never overwritten, and it may
come from an earlier task with the same id. In that case the chord stores its own copy of the new result.

A chord expires only if none of its tasks finishes for ``result_chord_expires``. Renewing all its entries and
results after each task would take quadratic time. So their time to live is ``TTL_SLACK_FACTOR`` times that
setting. When a worker counts a task, it renews them only if the extra time is used up.

When a worker sees that all tasks have finished, it locks the chord, sends the body, and only then marks the
chord as done. If the worker dies in between, its task runs again, and that run sends the body.
"""

from __future__ import annotations

import json
import math
import secrets
import time
import zlib
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, Final

from celery.app.task import Context
from celery.result import ResultSet

from quorate.ops.integrations.celery.patches import patch_request
from quorate.ops.integrations.celery.results.retries import logger
from quorate.ops.integrations.clients import call_each, time_to_live
from quorate.ops.integrations.parts import LargeMap, is_large
from quorate.primitives.errors import QuorateError
from quorate.primitives.handles.moments import EACH_KEY

SENDING: Final = "sending"
DONE: Final = "done"
DONE_SECONDS: Final = 86_400.0
"""How long a finished chord is remembered if results never expire."""
TTL_SLACK_FACTOR: Final = 1.5
CACHED_SIZES_MAX: Final = 1024
CONCURRENT_CALLS: Final = 200
"""The maximum number of calls to the cluster in progress at a time."""
RUN_MULTIPLIER: Final = 1 << 32

Shape = list["str | Shape"]
"""Ids of tasks, with a list for each nested group."""
Caller = Callable[..., Any]
"""A function that calls a method with arguments and a ``timeout``, and retries after transient errors."""


def shape_of(results: Iterable[Any]) -> Shape:
    """Returns the ids of Celery's result objects, with a nested list for each group."""
    return [shape_of(one.results) if isinstance(one, ResultSet) else str(one.id) for one in results]


def ids_in(shape: Shape) -> Iterator[str]:
    """Yields the ids of all tasks."""
    for item in shape:
        yield from [item] if isinstance(item, str) else ids_in(item)


def copy_key(key: str, run: int, task_id: str) -> str:
    """Returns the key for a chord's private copy of a task's result. ``run`` identifies one sending of the
    chord."""
    return f"{key}.copy.{run}.{task_id}"


def ignored_key(key: str, task_id: str) -> str:
    """Returns the key under which a chord keeps the result of a task with ``ignore_result``. The chord's body
    still needs that result."""
    return f"{key}.result.{task_id}"


def forgotten_key(key: str, task_id: str) -> str:
    """Returns the key under which a running chord keeps a result that the program has removed with
    ``forget()``."""
    return f"{key}.forgotten.{task_id}"


def with_slack(ttl: float | None) -> float | None:
    """Returns the time to live for a chord's entries: ``ttl`` (from ``result_chord_expires``) plus a margin
    that makes renewals rare."""
    return None if ttl is None else time_to_live(TTL_SLACK_FACTOR * ttl)


class Chords:
    """Stores and tracks chords in one result map. Threads can share an instance."""

    def __init__(
        self, large: LargeMap, ask: Caller, store: Caller, ttl: float | None, task_key: Callable[[str], str]
    ) -> None:
        """``ask`` and ``store`` are wrappers that call the cluster with retries. The process that sends a
        chord uses ``ask``, and workers use ``store``. ``task_key`` maps a task's id to the key of its
        result."""
        self._large_map: Final = large
        self._entries: Final = large.map
        self._call_as_sender: Final = ask
        self._call_as_worker: Final = store
        self._ttl: Final = with_slack(ttl)
        self._task_key: Final = task_key
        self._size_cache: Final[dict[tuple[str, int], tuple[int, float]]] = {}
        """Maps (chord key, run) to the chord's size and to the monotonic time at which to renew the chord. A
        chord's size never shrinks. So if the count of finished tasks is below the cached size and no renewal
        is due, the worker need not read the chord."""

    def begin(self, key: str, header: Shape) -> None:
        """Stores a chord before its first task is sent. A chord that is sent again counts from zero."""
        parts = {
            "header": _pack(header),
            "added": None,
            "size": SENDING,
            "count": secrets.randbits(30) * RUN_MULTIPLIER,
        }
        if is_large(parts["header"]):
            self._call_as_sender(self._large_map.put, f"{key}.header", parts.pop("header"), ttl=self._ttl)
        self._call_as_sender(self._entries.put_many, _make_entries(key, parts), ttl=self._ttl)

    def set_size(self, key: str, size: int) -> None:
        """Stores the size before the last task is sent."""
        self._call_as_sender(self._entries.put, f"{key}.size", size, ttl=self._ttl)

    def add(self, key: str, shape: Shape) -> None:
        """Adds tasks to a running chord."""

        def with_new_tasks(added: Shape | None) -> Any:
            return [*(added or []), *(one for one in shape if one not in (added or []))]

        self._call_as_worker(
            self._entries.compute, f"{key}.added", with_new_tasks, ttl=self._ttl, keep_lifetime=False
        )

    def is_running(self, key: str) -> bool:
        """Whether a chord has begun, and has neither ended nor expired."""
        return self._call_as_sender(self._entries.get, f"{key}.size") not in (None, DONE)

    def result_key_functions(self, key: str, run: int) -> list[Callable[[str], str]]:
        """Returns one function for each place where a task's result may be stored, in lookup order. Each
        function maps a task id to a key."""
        task_key = self._task_key
        return [partial(copy_key, key, run), partial(ignored_key, key), task_key, partial(forgotten_key, key)]

    def save_result_copy(self, key: str, task_id: str, store: Callable[[str], object]) -> None:
        """Saves the chord's private copy of a task's result, by calling ``store`` with the :func:`copy_key`.
        Keeps no copy if the task was already counted. Call :meth:`count` afterwards."""
        # We learn whether the task has run before only by counting it, but the copy must be stored before the
        # count. So store it first, and remove it if this was a repeat. The lock hides that temporary copy
        # from the chord's body.
        with self._hold_lock(key):
            run = (self._read(key, "count")[0] or 0) // RUN_MULTIPLIER
            result_key = copy_key(key, run, task_id)
            if run and self._call_as_worker(self._entries.get, result_key) is None:
                store(result_key)
                if self._count_and_detect_repeat(key, task_id):
                    self._call_as_worker(self._large_map.remove, result_key)

    def _count_and_detect_repeat(self, key: str, task_id: str) -> bool:
        """Counts a task. Returns True only if it is certain that an earlier run of the task was already
        counted."""
        attempts = 0

        def add(timeout: float | None) -> bool:
            nonlocal attempts
            attempts += 1
            return self._entries.add_once(f"{key}.count", task_id, ttl=self._ttl, timeout=timeout).is_new

        # A failed attempt may have counted the task, so only a first attempt's answer is reliable.
        return not self._call_as_worker(add) and attempts == 1

    def count(self, key: str, task_id: str, finish: Callable[[int, Shape | None], object]) -> None:
        """Counts a finished task; repeated calls for one task count once. When all tasks have finished, calls
        ``finish`` with the chord's run id and header. The header is None if the chord has expired."""
        total = self._call_as_worker(self._entries.add_once, f"{key}.count", task_id, ttl=self._ttl)
        run, count = divmod(total.count, RUN_MULTIPLIER)
        known_size, renew_at = self._size_cache.get((key, run), (0, 0.0))
        if count < known_size and time.monotonic() < renew_at:
            return
        size, added = self._read(key, "size", "added")
        if isinstance(size, int):
            size += sum(1 for _ in ids_in(added or []))
        if size == SENDING:
            self._keep_alive(key, run)
        elif isinstance(size, int) and count < size:
            if len(self._size_cache) >= CACHED_SIZES_MAX:
                self._size_cache.clear()
            self._size_cache[key, run] = size, self._keep_alive(key, run)
        elif size != DONE:
            self._finish(key, run, finish)

    def _keep_alive(self, key: str, run: int) -> float:
        """Renews a chord's entries if they would expire sooner than ``result_chord_expires``. Returns when to
        check again, on the monotonic clock."""
        now = time.monotonic()
        if (slack := self._seconds_until_renewal(key)) <= 0:
            with self._hold_lock(key):
                if self._seconds_until_renewal(key) <= 0:  # Otherwise another worker has renewed it.
                    self._renew(key, run)
        return now + slack

    def _seconds_until_renewal(self, key: str) -> float:
        """Returns the seconds until a chord must be renewed. Computes that from the time to live of the
        header, which is the chord's oldest entry."""
        if self._ttl is None:
            return math.inf
        ttl_left: float = self._call_as_worker(self._entries.ttl, f"{key}.header") or 0.0
        return ttl_left - self._ttl / TTL_SLACK_FACTOR

    def _renew(self, key: str, run: int) -> None:
        header, added = self._read(key, "header", "added")
        if header not in (None, DONE):
            ids = list(ids_in([*_unpack(header), *(added or [])]))
            results = [key_of(one) for key_of in self.result_key_functions(key, run) for one in ids]
            self._call_as_worker(self._extend_ttls, [f"{key}.size", f"{key}.count", f"{key}.added", *results])
            # Renew the header last. If this worker dies midway, another worker then repeats the renewal.
            self._call_as_worker(self._extend_ttls, [f"{key}.header"])

    def _extend_ttls(self, keys: list[str], timeout: float | None) -> None:
        """Extends the time to live of these entries to that of the chord. Entries that already live longer
        are unchanged."""
        call_for_each: Any = partial(call_each, self._large_map.client, CONCURRENT_CALLS, timeout=timeout)
        values: dict[Any, Any] = self._entries.get_many(keys, read=EACH_KEY, timeout=timeout)
        keys_with_ttls = zip(values, call_for_each(self._entries.ttl, zip(values)), strict=True)
        expiring_keys = [one for one, left in keys_with_ttls if left is not None and left < self._ttl]
        for key in expiring_keys:
            self._large_map.parts.renew(values[key], self._ttl, timeout=timeout)
        call_for_each(self._entries.set_ttl, [(one, self._ttl) for one in expiring_keys])

    def _finish(self, key: str, run: int, finish: Callable[[int, Shape | None], object]) -> None:
        with self._hold_lock(key):
            size, header, added = self._read(key, "size", "header", "added")
            if size in (SENDING, DONE) or header == DONE:
                return
            shape = None if size is None or header is None else [*_unpack(header), *(added or [])]
            finish(run, shape)
            # Overwriting the count drops its set of counted task ids. A task that runs again later still
            # finds the DONE mark.
            done_entries = _make_entries(key, {"header": DONE, "added": None, "size": DONE, "count": 0})
            self._call_as_worker(self._entries.put_many, done_entries, ttl=self._ttl or DONE_SECONDS)
            if is_large(header):
                self._call_as_worker(self._large_map.discard_replaced, done_entries)
            if self._ttl is None:
                self._remove_results(key, run, shape or [])

    def _remove_results(self, key: str, run: int, header: Shape) -> None:
        """Removes the results that were stored only for this chord, because they would never expire."""
        key_functions = [
            key_of for key_of in self.result_key_functions(key, run) if key_of is not self._task_key
        ]
        keys = [key_of(one) for key_of in key_functions for one in ids_in(header)]
        for result_key in self._call_as_worker(self._entries.get_many, keys, read=EACH_KEY):
            self._call_as_worker(self._large_map.remove, result_key)

    @contextmanager
    def _hold_lock(self, key: str) -> Iterator[None]:
        grant = self._call_as_worker(self._entries.lock(key).acquire)
        try:
            yield
        finally:
            self._call_as_worker(grant.release)

    def _read(self, key: str, *parts: str) -> list[Any]:
        keys = [f"{key}.{part}" for part in parts]
        values = self._call_as_worker(self._large_map.get_many, keys)
        return [values.get(one) for one in keys]


def _make_entries(key: str, parts: dict[str, Any]) -> dict[str, Any]:
    return {f"{key}.{part}": value for part, value in parts.items()}


def _pack(header: Shape) -> bytes:
    return zlib.compress(json.dumps(header).encode())


def _unpack(packed: bytes) -> Shape:
    header: Shape = json.loads(zlib.decompress(packed))
    return header


def guard_chord_task(request: Any, **_: Any) -> None:
    """Handles the ``task_received`` signal. Makes sure that a chord's task is counted as finished, even if
    its process dies just after storing the result.

    Normally Celery runs such a task again, and that run counts it. But Celery does not rerun it if only the
    pool process died, or if ``worker_deduplicate_successful_tasks`` is set. The chord would then never end,
    so the worker's main process counts the task.
    """
    if not request.chord or not hasattr(request.task.backend, "count_if_succeeded"):
        return
    if request.delivery_info.get("redelivered") and request.app.conf.worker_deduplicate_successful_tasks:
        _count_if_succeeded(request, is_skipped=True)
    original_on_failure = request.on_failure

    def on_failure(exc_info: Any, send_failed_event: bool = True, return_ok: bool = False) -> Any:
        if not return_ok:  # Otherwise the pool process is alive, and has counted the task.
            _count_if_succeeded(request, is_skipped=False)
        return original_on_failure(exc_info, send_failed_event, return_ok)

    patch_request(request, "on_failure", on_failure)


def _count_if_succeeded(request: Any, *, is_skipped: bool) -> None:
    context = Context(id=request.id, group=request.group, chord=request.chord)
    try:
        request.task.backend.count_if_succeeded(context, is_skipped=is_skipped)
    except QuorateError, TimeoutError:  # These errors would end the worker's main loop.
        logger.exception("cannot count task %s, so chord %s may not finish", request.id, request.group)

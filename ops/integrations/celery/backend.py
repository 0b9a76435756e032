"""Celery's result backend: ``result_backend = "quorate://n1:7400,n2:7400/shop"``."""

from __future__ import annotations

import math
import operator
import sys
import threading
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, fields
from functools import partial
from typing import Any, Final

from celery import maybe_signature, signals, states
from celery.backends.base import BaseKeyValueStoreBackend
from celery.exceptions import ChordError, ImproperlyConfigured, SoftTimeLimitExceeded
from celery.exceptions import TimeoutError as WaitTimeout
from celery.result import ResultSet
from kombu.exceptions import ContentDisallowed, DecodeError, EncodeError
from kombu.utils.encoding import bytes_to_str

from quorate.ops.integrations.celery.results.chords import (
    Chords,
    Shape,
    forgotten_key,
    guard_chord_task,
    ids_in,
    ignored_key,
    shape_of,
    with_slack,
)
from quorate.ops.integrations.celery.results.retries import (
    BackendDown,
    call_with_retries,
    is_transient,
    logger,
)
from quorate.ops.integrations.celery.results.waiting import KeyWatcher
from quorate.ops.integrations.clients import check_options, make_getter, time_to_live
from quorate.ops.integrations.outages import default_timeout, outage_of
from quorate.ops.integrations.parts import LargeMap
from quorate.primitives.errors import TooLarge
from quorate.router.blocking.handles_generated import Client

Meta = dict[str, Any]
"""Celery's record of a task: ``status``, ``result``, ``traceback`` and more."""

CALL_SECONDS: Final = 30.0
FIRST_READ_SECONDS: Final = 1.0
"""The minimum timeout for the first read when a caller waits for a result. It ensures that even a very short
wait returns the result of an already finished task."""
POLL_READ_SECONDS: Final = 5.0
"""The timeout for the first read of ``get(timeout=0)``, which only checks whether the task has finished."""
SMALL_PAYLOAD: Final = 16_384
"""The maximum length of an encoded task state that can be replaced in one round trip. That round trip is a
compare-and-set, which must carry both the old and the new state."""
WATCHES_MAX: Final = 4096
"""The most watches that a node serves for one connection."""

signals.task_received.connect(guard_chord_task)


@dataclass(frozen=True)
class Options:
    """The backend's own ``result_backend_transport_options``. Raises ValueError for an invalid value."""

    map: str = "celery/results"
    """The name of the map that holds results, groups and chords."""
    global_keyprefix: str | None = None
    """A prefix for all keys, as in Celery's other backends."""
    call_timeout: float | None = CALL_SECONDS
    """Seconds that a call such as ``result.state`` or ``forget()`` waits for the cluster. None: no limit.
    If the option is not set, calls from inside tasks wait without a limit, and other calls fail as soon as
    the cluster is known to be down."""
    store_timeout: float | None = None
    """Seconds that a worker waits for the cluster to store a state or to count a task of a chord. By default
    there is no limit, because a worker that gives up loses the result."""
    watches: int = 256
    """The maximum number of tasks that a call watches at once while it waits for a group's results."""

    def __post_init__(self) -> None:
        if not isinstance(self.map, str) or not self.map:
            raise ValueError(f"the option 'map' is {self.map!r}: give a name, such as {Options.map!r}")
        if not isinstance(self.global_keyprefix, str | None):
            raise ValueError(f"the option 'global_keyprefix' is {self.global_keyprefix!r}: give a str")  # noqa: TRY004
        for name in ("call_timeout", "store_timeout"):
            seconds = getattr(self, name)
            if seconds is not None and not (type(seconds) in (int, float) and 0 < seconds < float("inf")):
                raise ValueError(f"the option {name!r} is {seconds!r}: give seconds above 0, or None")
        if type(self.watches) is not int or not 1 <= self.watches <= WATCHES_MAX:
            raise ValueError(f"the option 'watches' is {self.watches!r}: give an int from 1 to {WATCHES_MAX}")


def read_options(settings: Mapping[str, Any]) -> Options:
    """Returns the backend's own options. Raises ValueError for an unknown name or an invalid value."""
    option_names = [field.name for field in fields(Options)]
    check_options("result_backend_transport_options", settings, option_names)
    return Options(**{name: settings[name] for name in option_names if name in settings})


class _LastStored(threading.local):
    """The task state that the calling thread stored most recently."""

    key: str | None = None
    """The key of the task whose state the thread stored."""
    state: str | None = None
    is_stored = False
    """False if the state was not stored because the key already held a success."""
    payload: str | bytes | None = None
    """The encoded state, kept as the expected value for the next compare-and-set. None if the state is large,
    was not stored, or is a success."""


class Backend(BaseKeyValueStoreBackend):
    """Keeps task results in a Quorate map, whose entries expire automatically.

    A worker stores a result in one round trip. The backend watches a task's key only while a caller waits for
    that result. So a program that only sends tasks never contacts the backend. Threads can share a backend,
    and a forked process opens its own connection. ``result_backend_transport_options`` takes the fields of
    ``Options`` and the arguments of ``quorate.blocking.connect``. Raises ImproperlyConfigured for an invalid
    URL or setting.

    A result above 64 MiB fails its task with EncodeError. ``on_message`` gets the state that a task has when
    ``get`` begins, and each later state. In a large group, ``on_message`` sees only the first ``watches``
    unfinished tasks. Callbacks of ``then`` run when the result is awaited or read.

    In an outage, ``get`` waits until its ``timeout``, but at least a second, or five with ``timeout=0``. For
    a chain, ``get`` first reads the states of the earlier tasks. That read raises TimeoutError, as
    ``result.state`` does.

    A chord's body gets the results of the chord's own tasks, even if you ``forget()`` them or earlier tasks
    had the same ids. Those of tasks that you add with ``add_to_chord`` come last. If a task runs twice, and
    the client retries the call that counts it, the body may get the second result.

    The results of a chord's header can take 1.5 times ``result_chord_expires`` to expire after the header has
    finished. If the sender's ``result_expires`` is longer than the workers', a chord that outlasts the
    workers' fails, because a result of its header is gone.
    """

    key_t = staticmethod(bytes_to_str)
    is_async = True
    supports_autoexpire = True
    supports_failure_expires = True
    supports_native_join = True
    supports_result_compression = True

    def __init__(self, app: Any, url: str | None = None, expires: Any = None, **kwargs: Any) -> None:
        settings = app.conf.result_backend_transport_options
        try:
            self._options: Final = read_options(settings)
            self._get_large: Final = make_getter(url, settings, partial(LargeMap, name=self._options.map))
        except (TypeError, ValueError, TooLarge) as error:
            raise ImproperlyConfigured(f"Quorate's result backend: {error}") from error
        super().__init__(app, url=url, expires=expires, **kwargs)
        self._ttl: Final = self._ttl_of("result_expires", self.expires)
        self._failure_ttl: Final = self._ttl_of("result_failure_expires")
        self._chord_ttl: Final = self._ttl_of("result_chord_expires")
        self._heeds_outages: Final = "call_timeout" not in settings
        self._insist: Final = partial(call_with_retries, self._options.store_timeout)
        self._get_chords: Final = make_getter(url, settings, self._open_chords)
        self._thread: Final = _LastStored()

    def _open_chords(self, client: Client) -> Chords:
        large = LargeMap(client, self._options.map)
        return Chords(
            large, partial(self._ask_through, client), self._insist, self._chord_ttl, self.get_key_for_task
        )

    def _ttl_of(self, setting: str, value: Any = None) -> float | None:
        """Returns the expiry setting named ``setting`` in seconds, or None for no expiry. If it is unset,
        ``result_expires`` applies."""
        value = self.app.conf.get(setting) if value is None else value
        seconds = self.expires if value is None else self.prepare_expires(value)
        try:
            ttl = float(seconds or 0)
        except TypeError, ValueError:
            ttl = math.nan
        if not ttl >= 0:
            raise ImproperlyConfigured(f"{setting} is {value!r}: give seconds, a timedelta, or 0 for never")
        return time_to_live(ttl or None)

    def as_uri(self, include_password: bool = False) -> str:
        """Returns the URL unchanged, since it never contains a secret. Celery's own method would parse it,
        and fail on a URL with several hosts."""
        return str(self.url or "quorate://")

    def exception_to_python(self, exc: Any) -> Any:
        """Finds Quorate's own errors in the public module, if the stored module is not loaded. It may no
        longer exist."""
        module = str(exc.get("exc_module")) if isinstance(exc, dict) else ""
        if module.startswith("quorate.") and module not in sys.modules:
            exc = {**exc, "exc_module": "quorate"}
        return super().exception_to_python(exc)

    def exception_safe_to_retry(self, exc: BaseException) -> bool:
        """Lets ``result_backend_always_retry`` repeat calls that have timed out."""
        return isinstance(exc, TimeoutError) or is_transient(exc)

    def __reduce__(self, args: tuple[Any, ...] = (), kwargs: dict[str, Any] | None = None) -> Any:
        return super().__reduce__(args, {**(kwargs or {}), "url": self.url, "expires": self.expires})

    # --- Entries ----------------------------------------------------------------------------------------

    def _ask(self, method: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
        """Calls a method of ``LargeMap`` for an application that is waiting for the answer. Retries until
        ``call_timeout`` expires."""
        large = self._get_large()
        return self._ask_through(large.client, method, large, *arguments, **options)

    def _ask_through(
        self, client: Client, method: Callable[..., Any], /, *arguments: Any, **options: Any
    ) -> Any:
        """Calls ``method``, which uses ``client``, and retries it until ``call_timeout`` expires. If that
        option is not set, raises BackendDown early during an outage."""
        if not self._heeds_outages:
            return call_with_retries(self._options.call_timeout, method, *arguments, **options)
        outage = outage_of(client, self._options.map)
        with outage.fail_fast(self.app.conf.broker_connection_timeout, BackendDown):
            return call_with_retries(default_timeout(CALL_SECONDS), method, *arguments, **options)

    def get(self, key: str) -> Any:
        """Returns the payload under a key, or None."""
        return self._ask(LargeMap.get, key)

    def mget(self, keys: Collection[str]) -> list[Any]:
        """Returns the payload under each key, or None."""
        payloads = self._ask(LargeMap.get_many, keys)
        return [payloads.get(key) for key in keys]

    def set(self, key: str, value: str | bytes) -> None:
        """Stores a payload, such as a saved group, for ``result_expires``."""
        self._ask(LargeMap.put, key, value, ttl=self._ttl)

    def delete(self, key: str) -> None:
        """Removes a payload."""
        large = self._get_large()
        call = partial(self._ask_through, large.client)
        while (entry := call(large.map.entry, key)) is not None:
            if (payload := call(large.resolve, key, entry.value)) is not None:
                self._leave_to_chord(payload)
            if call(large.map.remove, key, revision=entry.revision):
                call(large.parts.discard, entry.value)
                return

    def _leave_to_chord(self, payload: str | bytes) -> None:
        """Saves a copy of a result that is about to be removed, if a running chord still needs that
        result."""
        try:
            meta = self.decode(payload)
        # forget() must also work for a result that this program cannot decode.
        except (ContentDisallowed, DecodeError) as error:
            logger.warning("cannot tell whether a chord needs a result that is forgotten: %s", error)
            return
        match meta:
            case {"group_id": group_id, "task_id": task_id, "status": state} if state in states.READY_STATES:
                key = self.get_key_for_chord(group_id)
                if self._get_chords().is_running(key):
                    ttl = with_slack(self._chord_ttl)
                    self._ask(LargeMap.put, forgotten_key(key, task_id), payload, ttl=ttl)

    def expire(self, key: str, value: float | None) -> None:
        """Lets a payload expire in ``value`` seconds, or never with 0 or None."""
        self._ask(LargeMap.set_ttl, key, time_to_live(value or None))

    # --- Storing states ---------------------------------------------------------------------------------

    def mark_as_done(self, *arguments: Any, **options: Any) -> None:
        """Stores the result of a task that has returned. During an outage, storing can take so long that the
        pool raises SoftTimeLimitExceeded here. The task has already finished and the pool signals only once,
        so this method simply tries again."""
        # An earlier task with the same id may have left its state here. Clear it, because this task might not
        # store a state.
        self._thread.state = None
        try:
            super().mark_as_done(*arguments, **options)
        except SoftTimeLimitExceeded:
            super().mark_as_done(*arguments, **options)

    def _store_result(
        self,
        task_id: str,
        result: Any,
        state: str,
        traceback: str | None = None,
        request: Any = None,
        **kwargs: Any,
    ) -> Any:
        meta = self._get_result_meta(result=result, state=state, traceback=traceback, request=request)
        ttl = self._failure_ttl if state == states.FAILURE else self._ttl
        if getattr(request, "chord", None):  # The body needs the result for as long as the chord lives.
            chord_ttl = with_slack(self._chord_ttl)
            ttl = ttl and chord_ttl and max(ttl, chord_ttl)
        self._store(self.get_key_for_task(task_id), {**meta, "task_id": bytes_to_str(task_id)}, ttl)
        return result

    def _store(self, key: str, meta: Meta, ttl: float | None) -> None:
        """Stores a task's state. If the state is too large, raises EncodeError, so that Celery fails the
        task. If the task has already failed, stores that EncodeError instead of the task's own error."""
        state = meta["status"]
        try:
            self._put_unless_succeeded(key, self.encode(meta), state, ttl)
        except TooLarge as cause:
            if meta.get("children"):  # Drop the list of subtasks rather than lose the result.
                self._store(key, {**meta, "children": []}, ttl)
                return
            error = EncodeError(
                f"the state {state} of task {meta['task_id']} is too large for Quorate ({cause}): keep large "
                "data in a file or an object store, and return its name"
            )
            if state not in states.EXCEPTION_STATES:
                raise error from cause
            short_meta = {name: meta.get(name) for name in ("task_id", "status", "date_done")}
            short_meta |= {"result": self.prepare_exception(error), "traceback": None, "children": []}
            self._put_unless_succeeded(key, self.encode(short_meta), state, ttl)

    def _put_unless_succeeded(self, key: str, payload: str | bytes, state: str, ttl: float | None) -> None:
        """Stores a task's state, unless the stored state is SUCCESS. A task can run twice if its worker is
        lost, and the second run must not overwrite the first result."""
        last, is_small = self._thread, len(payload) <= SMALL_PAYLOAD
        previous = last.payload if last.key == key and is_small else None

        def put(large: LargeMap, timeout: float | None) -> bool:
            with large.prepare_value(key, payload, ttl, timeout=timeout) as value:
                return self._put(large, key, previous, value, ttl)

        is_stored = self._insist(put, self._get_large())
        last.key, last.state, last.is_stored = key, state, is_stored
        last.payload = payload if is_stored and is_small and state != states.SUCCESS else None

    def _put(
        self, large: LargeMap, key: str, previous: str | bytes | None, value: str | bytes, ttl: float | None
    ) -> bool:
        """Stores ``value`` unless the stored state is SUCCESS, and returns whether it stored it. ``previous``
        is the caller's guess at the current value; a correct guess saves a read."""
        call, entries = self._insist, large.map
        if previous is not None:
            is_stored = call(entries.compare_and_set, key, previous, value, ttl=ttl, keep_lifetime=False)
        else:
            is_stored = call(entries.put_if_absent, key, value, ttl=ttl)
        while not is_stored:
            entry: Any = call(entries.entry, key)
            if entry is None:
                is_stored = call(entries.put_if_absent, key, value, ttl=ttl)
                continue
            payload = call(large.resolve, key, entry.value)
            if payload is not None and self.decode(payload)["status"] == states.SUCCESS:
                return False
            is_stored = call(
                entries.replace, key, value, revision=entry.revision, ttl=ttl, keep_lifetime=False
            )
            if is_stored and entry.value != value:
                call(large.parts.discard, entry.value)
        return True

    # --- Waiting ----------------------------------------------------------------------------------------

    def add_pending_result(self, result: Any, weak: bool = False) -> Any:
        """Does nothing. Celery calls this for each task of a group, even if no call will wait for the
        group."""
        return result

    def remove_pending_result(self, result: Any) -> Any:
        """Does nothing. There is nothing to clean up, because a result is watched only while a call waits for
        it."""
        return result

    def wait_for(self, task_id: str, timeout: float | None = None, **options: Any) -> Meta:
        """Waits until a task has finished, and returns its record."""
        ((_, meta),) = self.get_many([task_id], timeout=timeout, **options)
        return meta

    def wait_for_pending(
        self,
        result: Any,
        callback: Callable[..., object] | None = None,
        propagate: bool = True,
        **options: Any,
    ) -> Any:
        """Implements ``AsyncResult.get``."""
        meta = self.wait_for(result.id, **options)
        result._maybe_set_cache(meta)
        if meta["status"] in states.PROPAGATE_STATES and options.get("on_interval") is not None:
            options["on_interval"]()  # Raises the error of a parent, which is the cause of a ChordError.
        return result.maybe_throw(callback=callback, propagate=propagate)

    def iter_native(self, result: Any, **options: Any) -> Iterator[tuple[str, Any]]:
        """Yields the members of a group as they finish. A task is yielded as (id, record), and a nested group
        as (id, list of members). A nested group is yielded only after all its tasks have finished, because
        Celery then calls ``get`` on them without a timeout."""
        members = list(result.results)
        unfinished_counts = [0] * len(members)
        waiting: dict[str, list[tuple[int, Any]]] = {}
        for member_index, member in enumerate(members):
            for task in _tasks_in(member):
                if not task._cache and not (task.ignored and task is not member):
                    waiting.setdefault(task.id, []).append((member_index, task))
                    unfinished_counts[member_index] += 1
        yield from (
            _to_join_item(member)
            for position, member in enumerate(members)
            if not unfinished_counts[position]
        )
        for task_id, meta in self.get_many(waiting, **options):
            for member_index, task in waiting[task_id]:
                task._maybe_set_cache(meta)
                unfinished_counts[member_index] -= 1
                if not unfinished_counts[member_index]:
                    yield _to_join_item(members[member_index])

    def get_many(
        self,
        task_ids: Iterable[str],
        timeout: float | None = None,
        interval: float | None = 0.5,
        no_ack: bool = True,
        on_message: Callable[[Meta], object] | None = None,
        on_interval: Callable[[], object] | None = None,
        max_iterations: int | None = None,
        READY_STATES: Collection[str] = states.READY_STATES,
    ) -> Iterator[tuple[str, Meta]]:
        """Yields the ids and records of tasks as they finish. Calls ``on_message`` with each state that it
        sees, and ``on_interval`` every ``interval`` seconds, both in the calling thread. Raises Celery's
        TimeoutError after ``timeout`` seconds. Ends after ``max_iterations`` intervals."""
        self._ensure_not_eager()
        ids = {self.get_key_for_task(task_id): task_id for task_id in task_ids}
        interval = interval or 0.5
        start = time.monotonic()
        next_tick, tick_count = start + interval, 0
        limit = math.inf if timeout is None else timeout
        first_limit = max(limit, FIRST_READ_SECONDS) if limit > 0 else POLL_READ_SECONDS
        large = self._get_large()
        with KeyWatcher(large.client, large.map, ids, self._options.watches) as keys:
            while not keys.is_finished:
                now = time.monotonic()
                deadline = start + (limit if keys.has_read else first_limit)
                if now >= deadline:
                    raise WaitTimeout("The operation timed out.")
                if now >= next_tick:
                    next_tick, tick_count = now + interval, tick_count + 1
                    if max_iterations and tick_count >= max_iterations and keys.has_read:
                        return
                    if on_interval is not None:
                        # The callback reads the parent tasks of a chain, which can fail in an outage.
                        with suppress(BackendDown):
                            on_interval()
                for key, stored_value in keys.changes(min(next_tick, deadline) - now):
                    payload = self._whole(large, key, stored_value, None if timeout is None else first_limit)
                    if payload is None:
                        continue
                    meta = self.decode_result(payload)
                    if on_message is not None:
                        on_message(meta)
                    if meta["status"] in READY_STATES:
                        keys.mark_finished(key)
                        yield ids[key], meta

    def _whole(self, large: LargeMap, key: str, stored_value: Any, seconds: float | None) -> Any:
        """Returns the full payload for a stored value, and fetches its parts if it is large. Raises Celery's
        TimeoutError after ``seconds``."""
        try:
            return call_with_retries(seconds, large.resolve, key, stored_value)
        except TimeoutError as error:
            raise WaitTimeout("The operation timed out.") from error

    # --- Chords -----------------------------------------------------------------------------------------

    def apply_chord(self, header_result_args: tuple[str, Iterable[Any]], body: Any, **kwargs: Any) -> None:
        """Stores a chord before Celery sends its header tasks. If the header is a generator, this method
        consumes it now. Otherwise the tasks would get different ids when Celery sends them."""
        group_id, results = header_result_args
        self._get_chords().begin(self.get_key_for_chord(group_id), shape_of(results))

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        """Stores the size of a header. Celery calls it before it sends the last task."""
        self._get_chords().set_size(self.get_key_for_chord(group_id), chord_size)

    def add_to_chord(self, chord_id: str, result: Any) -> None:
        """Adds a task to a running chord. The body gets its result after those of the header."""
        self._get_chords().add(self.get_key_for_chord(chord_id), shape_of([result]))

    def on_chord_part_return(self, request: Any, state: str, result: Any, **kwargs: Any) -> None:
        """Counts one finished task of a chord's header. When all header tasks have finished, sends the
        chord's body, or marks the body as failed."""
        if not request.id or not request.group:
            return
        chord_key = self.get_key_for_chord(request.group)

        def store(key: str) -> None:
            meta = {"task_id": request.id, "status": state, "result": self.encode_result(result, state)}
            self._store(key, meta, with_slack(self._chord_ttl))

        if (self._thread.key, self._thread.state) != (self.get_key_for_task(request.id), state):
            store(ignored_key(chord_key, request.id))  # The body needs even an ignored result.
        if not self._thread.is_stored:
            self._get_chords().save_result_copy(chord_key, request.id, store)
        self._count(request)

    def count_if_succeeded(self, request: Any, *, is_skipped: bool = True) -> None:
        """Counts a chord's header task as finished if its stored state is SUCCESS. The task's process may
        have died after storing that state but before counting the task. ``is_skipped`` means that Celery will
        not run the task again. In that case the task is counted even if the stored success came from another
        chord."""
        if request.group:
            meta = self.get_task_meta(request.id)
            if meta["status"] == states.SUCCESS and (is_skipped or meta.get("group_id") == request.group):
                self._count(request)

    def _count(self, request: Any) -> None:
        """Counts a finished task of a chord's header, and sends the chord's body if it was the last task."""
        key = self.get_key_for_chord(request.group)
        self._get_chords().count(key, request.id, partial(self._send_body, request))

    def _send_body(self, request: Any, run: int, header: Shape | None) -> None:
        body = maybe_signature(request.chord, app=self.app)
        try:
            values = self._header_values(request.group, run, header)
            try:
                # Since Celery 5.7 this pauses between the attempts to publish.
                getattr(self.app.amqp, "_retry_publish", operator.call)(body.delay, values)
            except Exception as error:
                raise ChordError(f"Callback error: {error!r}") from error
        except ChordError as error:
            logger.exception("Chord %r raised: %r", request.group, error)
            self.chord_error_from_stack(body, error)

    def _header_values(self, group_id: str, run: int, header: Shape | None) -> list[Any]:
        """Returns the argument of a chord's body. Raises ChordError if a task failed or has no result."""
        remedy = "raise result_chord_expires (result_expires before Celery 5.7)"
        if header is None:
            raise ChordError(f"chord {group_id} expired before its header finished: {remedy}")
        ids = list(ids_in(header))
        metas: dict[str, Meta] = {}
        for key_of in self._get_chords().result_key_functions(self.get_key_for_chord(group_id), run):
            metas |= self._finished({key_of(one): one for one in ids if one not in metas})

        def result_of(part: str | Shape) -> Any:
            if not isinstance(part, str):
                return [result_of(one) for one in part]
            if part not in metas:
                raise ChordError(f"the result of task {part} is gone: {remedy}")
            result = metas[part]["result"]
            if metas[part]["status"] in states.PROPAGATE_STATES:
                cause = result if isinstance(result, Exception) else None
                raise ChordError(f"Dependency {part} raised {result!r}") from cause
            return result

        return [result_of(part) for part in header]

    def _finished(self, ids_by_key: dict[str, str]) -> dict[str, Meta]:
        """Reads the tasks in ``ids_by_key``, which maps keys to task ids. Returns the records of the finished
        tasks, by task id."""
        payloads = self._insist(self._get_large().get_many, ids_by_key) if ids_by_key else {}
        try:
            metas = {ids_by_key[str(key)]: self.decode_result(payload) for key, payload in payloads.items()}
        except Exception as error:
            raise ChordError(f"Join error: {error!r}") from error
        return {task_id: meta for task_id, meta in metas.items() if meta["status"] in states.READY_STATES}


def _tasks_in(result: Any) -> Iterator[Any]:
    """Yields a task's result object, or those of all tasks of a group."""
    if isinstance(result, ResultSet):
        for member in result.results:
            yield from _tasks_in(member)
    else:
        yield result


def _to_join_item(member: Any) -> tuple[str, Any]:
    """Returns a finished group member in the form that ``ResultSet.join_native`` expects."""
    return member.id, list(member.results) if isinstance(member, ResultSet) else member._cache

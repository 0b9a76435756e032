"""Stores large values, of up to 64 MiB, by splitting them into parts. The map entry or message that would
contain the value is called its *owner*. The owner holds only a reference to the parts.

The parts are in a sorted map:

| key | value |
|---|---|
| ``part/ID/N`` | the Nth part of the value. Part 0 begins with ``b`` for bytes or ``t`` for a text |
| ``new/ID`` | an ownership record, which names the owner. The owner may not exist yet |
| ``used/ID`` | the same record, renamed after the owner has been written |
| ``sweeping`` | a short-lived marker: a process is sweeping for parts without an owner |

A writer first stores the parts under its session, so that they are removed if it dies. Then it writes the
``new/`` record, gives the parts the owner's time to live, and writes the owner. Finally it renames the record
to ``used/``. So all parts exist before any reference to them does. Parts never change, so a reader gets the
whole value or none.

A program that removes an owner also removes the parts. If the program dies in between, a periodic sweep
removes them. The sweep also renames any ``new/`` record that is too old. The slow writer's own rename then
fails, and so does its call.

A single Raft group serves the sorted map, and writes each part twice.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import cache
from typing import Any, Final, TypeGuard
from uuid import uuid4

from quorate.ops.integrations import chores
from quorate.ops.integrations.clients import call_each
from quorate.primitives.errors import PermissionDenied, TooLarge, Unavailable
from quorate.primitives.handles.moments import EACH_KEY
from quorate.primitives.handles.steps import NotApplied, step
from quorate.primitives.wire.limits import VALUE_BYTES_MAX
from quorate.router.blocking.handles_generated import Client

BYTES_MAX: Final = (64 << 20) + (64 << 10)
"""The largest value: 64 MiB, plus room for the envelope that an integration wraps it in."""
WHOLE_BYTES_MAX: Final = VALUE_BYTES_MAX - 16
"""A string or bytes value up to this size is stored whole, not in parts."""
PART_BYTES: Final = 512 << 10
CONCURRENT_PARTS: Final = 4
"""The maximum number of parts in transfer at a time. More would delay other calls to the same Raft group."""
MARGIN_S: Final = 10.0
"""Extra time to live, in seconds, for the parts of a large value. The parts are written before the entry or
message that refers to them, and must not expire before it does."""
OWNER_WRITE_LIMIT_S: Final = 60.0
"""The time limit, in seconds, for finishing the write of a large value. It starts when the writer stores the
``new/`` record. Within this time, the writer must write the entry or message that refers to the value.
Otherwise a sweep may remove the parts."""
_REFERENCE_PREFIX: Final = b"N.parts "
"""The prefix of every reference to parts."""

Owner = dict[str, Any]
"""Identifies the map entry or queued task that refers to a large value. For a map entry, the dict has the
keys ``map`` and ``key``. For a task, it has ``queue``, and also ``task`` once the task's number is known. The
task's value holds the reference in its field ``parts``."""


def is_reference(value: object) -> TypeGuard[bytes]:
    """Whether a stored value is a reference to a large value that is stored in parts."""
    return type(value) is bytes and value.startswith(_REFERENCE_PREFIX)


def is_large(value: object) -> bool:
    """Whether the value is a string or bytes that is too large to store whole, and must be split into
    parts."""
    if isinstance(value, str) and 4 * len(value) > WHOLE_BYTES_MAX:
        value = value.encode()
    return isinstance(value, bytes) and len(value) > WHOLE_BYTES_MAX


def _id(reference: bytes) -> str:
    return reference.removeprefix(_REFERENCE_PREFIX).decode()


def _part_keys(reference: bytes) -> list[str]:
    id = _id(reference)
    return [f"part/{id}/{number}" for number in range(int(id.partition("-")[2]))]


def _add_margin(ttl: float | None) -> float | None:
    return None if ttl is None else ttl + MARGIN_S


class Parts:
    """Stores one integration's large values in parts. Threads can share an instance. A method's ``timeout``
    applies to each of its cluster calls separately."""

    def __init__(self, client: Client, name: str) -> None:
        self._client: Final = client
        self._map: Final = client.sorted_map(name, pinned=True)
        self.sweeper: Final = chores.Chore(self.sweep)

    def _split(self, value: str | bytes) -> tuple[bytes, Iterator[tuple[str, bytes]]]:
        """Returns a new reference, and each part with its key. Raises TooLarge."""
        data = b"t" + value.encode() if isinstance(value, str) else b"b" + value
        if len(data) > BYTES_MAX:
            raise TooLarge(f"a value of {len(data):,} bytes; at most 64 MiB are stored")
        starts = range(0, len(data), PART_BYTES)
        reference = _REFERENCE_PREFIX + f"{uuid4().hex}-{len(starts)}".encode()
        return reference, zip(
            _part_keys(reference), (data[offset : offset + PART_BYTES] for offset in starts), strict=True
        )

    def put_expiring(self, value: str | bytes, ttl: float, *, timeout: float | None) -> bytes:
        """Stores a value that is not tied to any entry or message, and that expires after ``ttl``. Returns a
        reference to the value."""
        reference, parts = self._split(value)
        call_each(self._client, CONCURRENT_PARTS, self._map.put, parts, ttl=_add_margin(ttl), timeout=timeout)
        return reference

    @contextmanager
    def store_for_owner(
        self, value: str | bytes, owner: Owner, ttl: float | None, *, timeout: float | None
    ) -> Iterator[bytes]:
        """Stores a large value in parts, and yields a reference to them. The block should write that
        reference to ``owner``, the entry or message for the value. Raises TooLarge if the value is too large,
        and Unavailable if the parts were removed in the meantime."""
        reference, parts = self._split(value)
        self.sweeper.start()
        try:
            call_each(self._client, CONCURRENT_PARTS, self._map.put, parts, session=True, timeout=timeout)
            started_at = time.time()
            ownership_record: Any = {"owner": owner, "at": started_at}
            self._map.put(f"new/{_id(reference)}", ownership_record, ttl=_add_margin(ttl), timeout=timeout)
            if not self._set_ttl(_part_keys(reference), ttl, timeout):
                raise Unavailable("the session was lost while a large value was stored; store it again")
        except Exception:
            for key in (
                *_part_keys(reference),
                f"new/{_id(reference)}",
            ):  # Remove the parts now, since the session may live on.
                self._client.submit(self._map.remove, key)
            raise
        yield reference
        is_in_time = self._mark_used(reference, owner, ttl, timeout)
        if not self._is_used(reference, owner, timeout):
            self.discard(reference, timeout=timeout)
        if not is_in_time and (ttl is None or time.time() < started_at + ttl):  # Otherwise it has expired.
            raise Unavailable(
                f"a large value took over {OWNER_WRITE_LIMIT_S:.0f} s and may be removed; store it again"
            )

    def _set_ttl(self, keys: list[str], ttl: float | None, timeout: float | None) -> bool:
        arguments = [(key, _add_margin(ttl)) for key in keys]
        return all(call_each(self._client, CONCURRENT_PARTS, self._map.set_ttl, arguments, timeout=timeout))

    def _mark_used(self, reference: bytes, owner: Owner, ttl: float | None, timeout: float | None) -> bool:
        """Renames the value's ownership record from ``new/`` to ``used/``. Returns False if another process
        has already renamed it."""
        id, ownership_record = _id(reference), {"owner": owner}
        steps = (
            step(self._map.remove, f"new/{id}"),
            step(self._map.put, f"used/{id}", ownership_record, ttl=_add_margin(ttl)),
        )
        try:
            self._client.transact(*steps, timeout=timeout)
        except NotApplied:
            return False
        return True

    def read(self, reference: bytes, *, timeout: float | None) -> Any:
        """Returns the value, or None if it is gone."""
        keys = [(key,) for key in _part_keys(reference)]
        parts: list[Any] = call_each(self._client, CONCURRENT_PARTS, self._map.get, keys, timeout=timeout)
        if None in parts:
            return None
        data = b"".join([parts[0][1:], *parts[1:]])
        return data.decode() if parts[0].startswith(b"t") else data

    def renew(self, reference: object, ttl: float | None, *, timeout: float | None) -> None:
        """Sets the time to live of a large value's parts. Does nothing if the argument is not a reference."""
        if is_reference(reference):
            self._set_ttl([f"used/{_id(reference)}", *_part_keys(reference)], ttl, timeout)

    def discard(self, reference: object, *, timeout: float | None) -> None:
        """Removes a large value's parts. Does nothing if the argument is not a reference. If the value's
        ownership record is still under ``new/``, it stays, because the writer has yet to rename it."""
        if is_reference(reference):
            call_each(
                self._client, CONCURRENT_PARTS, self._map.remove, zip(_part_keys(reference)), timeout=timeout
            )
            self._map.remove(f"used/{_id(reference)}", timeout=timeout)

    # --- Parts without an owner -----------------------------------------------------------------------

    def _list_ownership_records(self, state: str, timeout: float | None) -> list[tuple[bytes, Any]]:
        entries = self._map.prefix(f"{state}/", timeout=timeout)
        return [(_REFERENCE_PREFIX + str(key).partition("/")[2].encode(), record) for key, record in entries]

    def _is_used(self, reference: bytes, owner: Owner, timeout: float | None) -> bool:
        """Whether the entry or message that ``owner`` identifies still holds the reference. If ``owner``
        names only a queue, searches that queue, and stores the matching task's id in ``owner``."""
        if "map" in owner:
            entry = self._client.map(owner["map"]).entry(owner["key"], timeout=timeout)
            return entry is not None and entry.value == reference
        queue = self._client.work_queue(owner["queue"])
        task_id = owner.get("task")
        tasks = queue.tasks(timeout=timeout) if task_id is None else [queue.get(task_id, timeout=timeout)]
        for task in tasks:
            if task is not None and isinstance(task.value, dict) and task.value.get("parts") == reference:
                owner["task"] = task.id
                return True
        return False

    def discard_unused(self, is_suspect: Callable[[Owner], object], *, timeout: float | None) -> None:
        """Removes the parts of each large value whose entry or message no longer refers to it. Checks only
        the values for whose owner ``is_suspect`` returns true."""
        try:
            records = self._list_ownership_records("used", timeout)
        # A user who stores no large values needs no permission for the map of parts.
        except PermissionDenied:
            return
        for reference, record in records:
            if is_suspect(record["owner"]) and not self._is_used(reference, record["owner"], timeout):
                self.discard(reference, timeout=timeout)

    def sweep(self) -> None:
        """Removes all large values that no entry or message refers to. Does nothing if another process has
        just started a sweep."""
        timeout, notes = chores.TIMEOUT_S, self._map
        if not any(notes.count(prefix=prefix, timeout=timeout) for prefix in ("new/", "used/")):
            return
        if notes.put_if_absent("sweeping", None, ttl=chores.PAUSE_S / 2, timeout=timeout):
            for reference, record in self._list_ownership_records("new", timeout):
                if time.time() - record["at"] > OWNER_WRITE_LIMIT_S:
                    self._is_used(reference, record["owner"], timeout)
                    self._mark_used(reference, record["owner"], None, timeout)
            self.discard_unused(bool, timeout=timeout)


@cache
def parts_of(client: Client, name: str) -> Parts:
    """Returns this process's shared :class:`Parts` object for the sorted map called ``name``."""
    return Parts(client, name)


class LargeMap:
    """A map whose string and bytes values may be up to 64 MiB. None cannot be stored as a value."""

    def __init__(self, client: Client, name: str) -> None:
        self.client: Final = client
        self.map: Final = client.map(name)
        self.parts: Final = parts_of(client, f"{name}/parts")

    def prepare_value(
        self, key: Any, value: Any, ttl: float | None, *, timeout: float | None
    ) -> AbstractContextManager[Any]:
        """Returns a context manager that yields the value to store under ``key``. That is ``value`` itself,
        or a reference to its parts if it is large; see ``Parts.store_for_owner``."""
        self.parts.sweeper.start()
        if not is_large(value):
            return nullcontext(value)
        return self.parts.store_for_owner(value, {"map": self.map.name, "key": key}, ttl, timeout=timeout)

    def resolve(self, key: Any, found: Any, *, timeout: float | None) -> Any:
        """Returns the full value for ``found``, the raw value read under ``key``, which may be a reference to
        parts. Returns None if the value is gone."""
        while is_reference(found):
            if (value := self.parts.read(found, timeout=timeout)) is not None:
                return value
            old_reference, found = (
                found,
                self.map.get(key, timeout=timeout),
            )  # The entry may have been replaced.
            if found == old_reference:
                return None
        return found

    def get(self, key: Any, *, timeout: float | None) -> Any:
        """Returns the value, or None."""
        return self.resolve(key, self.map.get(key, timeout=timeout), timeout=timeout)

    def get_many(self, keys: Collection[Any], *, timeout: float | None) -> dict[Any, Any]:
        """Returns the values by key. Missing keys are left out."""
        return self.resolve_all(self.map.get_many(keys, read=EACH_KEY, timeout=timeout), timeout=timeout)

    def resolve_all(self, found: dict[Any, Any], *, timeout: float | None) -> dict[Any, Any]:
        """Returns the full value for each raw value in ``found``, reading the parts of those that are
        references. Leaves out the values that are gone."""
        values = {key: self.resolve(key, one, timeout=timeout) for key, one in found.items()}
        return {key: value for key, value in values.items() if value is not None}

    def put(self, key: Any, value: Any, *, ttl: float | None, timeout: float | None) -> None:
        """Sets an entry."""
        with self.prepare_value(key, value, ttl, timeout=timeout) as stored:
            previous = self.map.get_and_put(key, stored, ttl=ttl, timeout=timeout)
        self.parts.discard(previous and previous.value, timeout=timeout)

    def remove(self, key: Any, *, timeout: float | None) -> bool:
        """Removes an entry. Returns whether it existed."""
        previous = self.map.pop(key, timeout=timeout)
        self.parts.discard(previous, timeout=timeout)
        return previous is not None

    def set_ttl(self, key: Any, ttl: float | None, *, timeout: float | None) -> bool:
        """Sets the time to live. Returns whether there is an entry."""
        self.parts.renew(self.map.get(key, timeout=timeout), ttl, timeout=timeout)
        return self.map.set_ttl(key, ttl, timeout=timeout)

    def discard_replaced(self, keys: Collection[Any] | None, *, timeout: float | None) -> None:
        """Removes the parts of large values that were overwritten or removed directly in the underlying map.
        Checks only ``keys``, or all keys if ``keys`` is None."""
        self.parts.discard_unused(lambda owner: keys is None or owner["key"] in keys, timeout=timeout)

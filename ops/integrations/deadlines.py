"""Lets the entries of a cache expire by the wall clock.

The cluster's clock stops during an outage, so an entry's time to live may end late. The cache therefore
relies on the time to live only to free space. Each entry also has a *deadline* on the wall clock, after which
readers treat the entry as missing. The deadline is stored in one of two forms:

- A *stamp* is a suffix after the pickled value. ``pickle.loads`` ignores it, and it costs no extra round
  trip.
- A *note* is a separate entry of the map. It is used for values that cannot have a suffix: integers, and
  large values that are stored in parts. A note records the value's ``Entry.expires``, and is valid only while
  that is unchanged. So a note survives an increment, but no other write.

An entry without a stamp or a note expires only by its time to live. That happens if the writer died before
it wrote the note.
"""

from __future__ import annotations

import hashlib
import math
import struct
import time
from collections.abc import Mapping
from typing import Any, Final

from quorate.ops.integrations.clients import call_each, time_to_live
from quorate.ops.integrations.parts import WHOLE_BYTES_MAX, LargeMap, is_reference
from quorate.primitives.handles.moments import EACH_KEY
from quorate.primitives.types.map.handle import Entry

CONCURRENT_CALLS: Final = 200
"""The maximum number of calls to the cluster in progress at a time."""
MARGIN_S: Final = 600.0
"""Extra time to live, in seconds, for the map entry that records a cache entry's deadline. That record must
outlive the cache entry, even if the cache entry's Raft group is down for a while and its timer pauses."""
_STAMP: Final = struct.Struct(">dc")
"""The layout of the deadline suffix that is appended to a pickled value. It has the deadline, and one letter.
No other value ends with a letter: a pickle ends with a full stop, and a reference to a large value's parts
ends with a digit."""
_LETTERS: Final = (b"S", b"A")
"""New stamps have the first letter. Stored entries may have either."""
_NO_NOTE: Final = (math.inf, None)
"""The default for a cache entry that has no separate deadline record. Such a record is a pair (deadline,
``Entry.expires``)."""


def _is_stamped(stored: Any) -> bool:
    return isinstance(stored, bytes) and stored.endswith(_LETTERS)


def _deadline(stored: Any, note: Any) -> float:
    return float(_STAMP.unpack(stored[-_STAMP.size :])[0] if _is_stamped(stored) else note[0])


def _note_key(key: str | bytes) -> bytes:
    """Returns the key of the separate map entry that holds the deadline for ``key``. It cannot collide with a
    cache key, because a cache key is a string or exactly 32 bytes."""
    return b"until " + (hashlib.sha256(key.encode()).digest() if isinstance(key, str) else key)


def add_stamp(value: Any, ttl: float | None) -> Any:
    """Appends the deadline to a pickled value, and returns the result. Returns the value unchanged if it has
    no ``ttl``, is not a pickle, or is too large. Call :func:`write_deadline_notes` after storing the
    value."""
    if ttl is None or not isinstance(value, bytes) or len(value) + _STAMP.size > WHOLE_BYTES_MAX:
        return value
    return value + _STAMP.pack(time.time() + ttl, _LETTERS[0])


def write_deadline_notes(
    large: LargeMap, written: Mapping[Any, Any], ttl: float | None, *, timeout: float
) -> None:
    """Stores the deadline in a separate map entry for each written value that has no deadline appended."""
    keys = [key for key, value in written.items() if not _is_stamped(value)]
    if ttl is None or not keys:
        return
    # Read the entries before their TTLs. If another write comes in between, readers then ignore the deadline
    # record instead of using a wrong deadline.
    entries = call_each(large.client, CONCURRENT_CALLS, large.map.entry, zip(keys), timeout=timeout)
    ttls = call_each(large.client, CONCURRENT_CALLS, large.map.ttl, zip(keys), timeout=timeout)
    notes: dict[Any, Any] = {
        _note_key(key): [time.time() + left, entry.expires]
        for key, entry, left in zip(keys, entries, ttls, strict=True)
        if entry is not None and left is not None
    }
    large.map.put_many(notes, ttl=time_to_live(ttl + MARGIN_S), timeout=timeout)


def _read_notes(large: LargeMap, values: Mapping[Any, Any], timeout: float) -> dict[Any, Any]:
    keys_by_note_key: dict[Any, Any] = {
        _note_key(key): key for key, value in values.items() if not _is_stamped(value)
    }
    notes = large.map.get_many(keys_by_note_key, read=EACH_KEY, timeout=timeout) if keys_by_note_key else {}
    return {keys_by_note_key[key]: one for key, one in notes.items()}


def _is_overdue(entry: Entry[Any], note: Any) -> bool:
    if entry.expires is None or _deadline(entry.value, note) > time.time():
        return False
    return _is_stamped(entry.value) or bool(note[1] == entry.expires)


def drop_overdue(large: LargeMap, values: Mapping[Any, Any], *, timeout: float) -> dict[Any, Any]:
    """Takes ``values`` that were read from the map, and returns those that are not past their deadlines."""
    notes, live_values = _read_notes(large, values, timeout), {}
    for key, stored in values.items():
        deadline_note = notes.get(key, _NO_NOTE)
        if _deadline(stored, deadline_note) > time.time():
            live_values[key] = stored
        # The stored deadline has passed, but it may be outdated. Read the full entry to check, which costs a
        # round trip.
        elif (entry := large.map.entry(key, timeout=timeout)) is not None and not _is_overdue(
            entry, deadline_note
        ):
            live_values[key] = entry.value
    return live_values


def is_overdue(large: LargeMap, key: Any, entry: Entry[Any], *, timeout: float) -> bool:
    """Whether an entry is past its deadline."""
    if entry.expires is None:
        return False
    return _is_overdue(entry, _read_notes(large, {key: entry.value}, timeout).get(key, _NO_NOTE))


def renew(large: LargeMap, key: Any, ttl: float | None, *, timeout: float) -> bool:
    """Sets an entry's time to live and its deadline. Returns False if it is missing or overdue."""
    while entry := large.map.entry(key, timeout=timeout):
        if is_overdue(large, key, entry, timeout=timeout):
            break
        stored: Any = entry.value
        if not isinstance(stored, bytes) or is_reference(stored):
            if not large.set_ttl(key, ttl, timeout=timeout):
                break
        else:
            stored = add_stamp(stored[: -_STAMP.size] if _is_stamped(stored) else stored, ttl)
            if not large.map.replace(
                key, stored, revision=entry.revision, ttl=ttl, keep_lifetime=False, timeout=timeout
            ):
                continue
        write_deadline_notes(large, {key: stored}, ttl, timeout=timeout)
        return True
    return False

"""Lets the entries of a cache expire by the wall clock.

The cluster's clock stops during an outage, so a time to live may end late. It still frees the space.
But each entry also has a *deadline* on the wall clock, after which readers treat it as missing. Older
releases must read the same entries, so the deadline has two forms:

- A *stamp* follows a pickle, where ``pickle.loads`` ignores it. It costs no round trip.
- A *note* is another entry of the map. It serves integers, to which the cluster adds, and values in parts.
  It is valid only for the ``Entry.expires`` that it records. So an increment keeps it, and any other write
  voids it.

An entry with neither has only its time to live. It is from an older release, or its writer has died.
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
from quorate.primitives.types.map.handle import Entry

CONCURRENT_CALLS: Final = 200
"""The maximum number of calls to the cluster in progress at a time."""
MARGIN_S: Final = 600.0
"""A deadline note (a separate map entry) outlives its cache entry by this many seconds, since the entry's
Raft group may be down while the note's group is up."""
_STAMP: Final = struct.Struct(">dc")
"""The layout of the suffix after a pickle: the deadline, and a letter for the call that wrote it (set or
add). The letter is unambiguous: a pickle ends with a full stop, and a reference to parts with a digit."""
_STAMP_OF_SET: Final = b"S"
_STAMP_OF_ADD: Final = b"A"
_NO_NOTE: Final = (math.inf, None)
"""Stands in for a missing deadline note. A note is a pair of the deadline and ``Entry.expires``."""


def _is_stamped(stored: Any) -> bool:
    return isinstance(stored, bytes) and stored.endswith((_STAMP_OF_SET, _STAMP_OF_ADD))


def _deadline(stored: Any, note: Any) -> float:
    return float(_STAMP.unpack(stored[-_STAMP.size :])[0] if _is_stamped(stored) else note[0])


def _note_key(key: str | bytes) -> bytes:
    """Returns the key of an entry's deadline note. It cannot collide with cache keys, which are strings or 32
    bytes."""
    return b"until " + (hashlib.sha256(key.encode()).digest() if isinstance(key, str) else key)


def add_stamp(value: Any, ttl: float | None, *, is_added: bool = False) -> Any:
    """Returns the value to store: a pickle with its deadline appended if that fits, otherwise the value
    unchanged. Call :func:`write_deadline_notes` after storing it."""
    if ttl is None or not isinstance(value, bytes) or len(value) + _STAMP.size > WHOLE_BYTES_MAX:
        return value
    return value + _STAMP.pack(time.time() + ttl, _STAMP_OF_ADD if is_added else _STAMP_OF_SET)


def write_deadline_notes(
    large: LargeMap, written: Mapping[Any, Any], ttl: float | None, *, timeout: float
) -> None:
    """Stores the deadline in a separate map entry for each written value that has no deadline appended."""
    keys = [key for key, value in written.items() if not _is_stamped(value)]
    if ttl is None or not keys:
        return
    # Read the entries before their TTLs: if another write comes in between, the note is ignored rather than
    # wrong.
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
    notes = large.map.get_many(keys_by_note_key, timeout=timeout) if keys_by_note_key else {}
    return {keys_by_note_key[key]: one for key, one in notes.items()}


def _is_overdue(entry: Entry[Any], note: Any) -> bool:
    if entry.expires is None or _deadline(entry.value, note) > time.time():
        return False
    if not _is_stamped(entry.value):
        return bool(note[1] == entry.expires)
    # An older release's ``touch`` does not update the stamp. A lock taken with ``add`` and renewed that way
    # must stay taken.
    return entry.value.endswith(_STAMP_OF_SET) or entry.revision == entry.created


def drop_overdue(large: LargeMap, values: Mapping[Any, Any], *, timeout: float) -> dict[Any, Any]:
    """Returns the values that were read from the map, without the entries that are past their deadlines."""
    notes, live_values = _read_notes(large, values, timeout), {}
    for key, stored in values.items():
        deadline_note = notes.get(key, _NO_NOTE)
        if _deadline(stored, deadline_note) > time.time():
            live_values[key] = stored
        # The note or stamp may be outdated. Only the full entry shows that, which costs a round trip.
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
            if not large.map.replace(key, stored, revision=entry.revision, ttl=ttl, timeout=timeout):
                continue
        write_deadline_notes(large, {key: stored}, ttl, timeout=timeout)
        return True
    return False

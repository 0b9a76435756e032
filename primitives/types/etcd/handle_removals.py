"""Determines which entries a range deletion has removed.

The deletion's event has only the bounds, so a watch lists the range at the previous revision. But earlier
steps of the same transaction may have removed some of these entries, or added new ones.
"""

from __future__ import annotations

from typing import Final

from quorate.primitives.types.etcd.machine_entries import is_within
from quorate.primitives.types.etcd.wire import EtcdEntry, EtcdRange


class EarlierSteps:
    """Tracks the changes that the earlier steps of one transaction have made, as its watch events arrive."""

    __slots__ = ("_keys", "_overlapping", "_ranges")

    def __init__(self) -> None:
        self._keys: Final[dict[bytes, EtcdEntry | None]] = {}
        self._ranges: Final[list[EtcdRange]] = []
        self._overlapping: list[EtcdRange] = []
        """The earlier removed ranges that overlap the most recently removed range."""

    def record_change(self, key: bytes, entry: EtcdEntry | None) -> None:
        """Records that a key was put or, if ``entry`` is None, removed."""
        self._keys[key] = entry

    def remove(self, removed: EtcdRange) -> list[EtcdEntry]:
        """Records that a range was removed. Returns the entries that earlier steps had put into that range,
        in key order."""
        start, end = removed.key, removed.range_end
        self._overlapping = [
            other
            for other in self._ranges
            if is_within(other.key, start, end) or is_within(start, other.key, other.range_end)
        ]
        self._ranges.append(removed)
        put_entries = [
            put_entry
            for put_entry in self._keys.values()
            if put_entry is not None and is_within(put_entry.key, start, end)
        ]
        for entry in put_entries:
            self._keys[entry.key] = None
        return sorted(put_entries)

    def is_untouched(self, key: bytes) -> bool:
        """Returns whether ``key`` was still unchanged when the latest range was removed. That means that no
        earlier step of the transaction had put or removed it."""
        if key in self._keys:
            return False
        return not any(is_within(key, other.key, other.range_end) for other in self._overlapping)

"""How far log time has come in each group, kept for the next start of the node.

A quiesced group logs nothing, so its log only knows the time of its last entry. If that were all, times to
live would begin anew whenever all nodes restart. So a node notes the log time of each group that has quiesced
or was written, and several times a second for how long the node has run, over all its starts. After a start,
the log time is the noted one and what the node has run since. It runs late by the time for which the node was
down, and never early.

A note holds as long as the last entry that carries a time is the same, since later deadlines would be in
later entries. Notes are never synced. They outlive the process, however it ends; after a power failure they
may be older or missing, which lets log time run late.
"""

from __future__ import annotations

import struct
from typing import Final, NamedTuple, Protocol

from quorate.primitives.wire.ids import GroupId
from quorate.raftgroup.types import Index, Term
from quorate.shards.replica.messages.checksum import crc32c

SAVED_MS: Final = 250
"""How often the time for which the node has run is noted."""
SLACK_MS: Final = 250
"""A note that is late by less is good enough."""
_CRC: Final = struct.Struct(">I")
_NOTE: Final = struct.Struct(">QQQQ")
NOTE_BYTES: Final = _CRC.size + _NOTE.size


class Notes(Protocol):
    """Bytes that outlive the process."""

    def read(self, at: int, size: int) -> bytes:
        """Up to ``size`` bytes; fewer at the end."""

    def write(self, at: int, data: bytes) -> None:
        """Sets bytes. It must be quick, and may fail in silence if the disk is full."""


class MemoryNotes:
    """:class:`Notes` in memory."""

    __slots__ = ("data",)

    def __init__(self) -> None:
        self.data: Final = bytearray()

    def read(self, at: int, size: int) -> bytes:
        """Up to ``size`` bytes; fewer at the end."""
        return bytes(self.data[at : at + size])

    def write(self, at: int, data: bytes) -> None:
        """Sets bytes."""
        self.data.extend(bytes(max(0, at - len(self.data))))
        self.data[at : at + len(data)] = data


class _Note(NamedTuple):
    term: int
    """The term of the group's last entry that carries a time, and its index. In the node's own note 0."""
    at: int
    log_time_ms: int
    ran_ms: int
    """How long the node had run."""


class LogTimes:
    """The notes of a node. ``now_ms`` is always its monotonic clock."""

    __slots__ = ("_known", "_notes", "_ran_ms", "_saved_ms", "_since_ms", "_store_id")

    def __init__(self, notes: Notes, store_id: bytes) -> None:
        """``store_id``: notes of another store, which was in the same place, do not count."""
        self._notes: Final = notes
        self._store_id: Final = store_id
        self._known: dict[GroupId, _Note | None] = {}
        own = self._read(0)
        self._ran_ms = 0 if own is None else own.ran_ms
        """How long the node had run at ``_since_ms``."""
        self._since_ms: int | None = None
        self._saved_ms = 0

    def tick(self, now_ms: int) -> None:
        """Notes for how long the node has run, if that is due. Call it often."""
        if self._since_ms is None or now_ms >= self._saved_ms + SAVED_MS:
            self._saved_ms = now_ms
            self._write(0, _Note(0, 0, 0, self._ran(now_ms)))

    def log_time_ms(self, group: GroupId, last: tuple[Term, Index], now_ms: int) -> int:
        """The group's log time as far as it is known; 0 if it is not. ``last``: term and index of the last
        entry in its log that carries a time."""
        note = self._note(group)
        if note is None or last != (note.term, note.at):
            return 0
        return note.log_time_ms + max(0, self._ran(now_ms) - note.ran_ms)

    def note(self, group: GroupId, last: tuple[Term, Index], log_time_ms: int, now_ms: int) -> None:
        """Notes a group's log time, unless what is known comes close."""
        if self.log_time_ms(group, last, now_ms) + SLACK_MS <= log_time_ms:
            note = self._known[group] = _Note(*last, log_time_ms, self._ran(now_ms))
            self._write(group + 1, note)

    def _ran(self, now_ms: int) -> int:
        if self._since_ms is None:
            self._since_ms = now_ms
        return self._ran_ms + now_ms - self._since_ms

    def _note(self, group: GroupId) -> _Note | None:
        if group not in self._known:
            self._known[group] = self._read(group + 1)
        return self._known[group]

    def _read(self, number: int) -> _Note | None:
        data = self._notes.read(number * NOTE_BYTES, NOTE_BYTES)
        if len(data) < NOTE_BYTES or _CRC.unpack_from(data)[0] != self._checksum(number, data[_CRC.size :]):
            return None
        return _Note(*_NOTE.unpack_from(data, _CRC.size))

    def _write(self, number: int, note: _Note) -> None:
        data = _NOTE.pack(*note)
        self._notes.write(number * NOTE_BYTES, _CRC.pack(self._checksum(number, data)) + data)

    def _checksum(self, number: int, data: bytes) -> int:
        return crc32c(self._store_id + number.to_bytes(8, "big") + data)

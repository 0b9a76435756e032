"""Saves each group's log time for the next start of the node.

A quiesced group logs nothing, so its log has only the time of its last entry. Without more information, TTLs
would restart whenever all nodes restart. So a node saves a *note* with the log time of each group that has
quiesced or has been written to. Several times a second, the node also saves its total running time, summed
across restarts. After a start, a group's log time is the noted time plus the node's running time since that
note. It lags by the time for which the node was down, and never runs ahead.

A note names the group's last log entry that carries a time. The note is valid only while that entry is still
the last such entry, since a later entry may set new deadlines. Notes are never synced. They outlive the
process, however it ends. After a power failure they may be older or missing, which makes log time run late.
"""

from __future__ import annotations

import struct
from typing import Final, NamedTuple, Protocol

from quorate.primitives.wire.ids import GroupId
from quorate.raftgroup.types import Index, Term
from quorate.shards.replica.messages.checksum import crc32c

SAVE_INTERVAL_MS: Final = 250
"""The interval at which the node's total running time is saved."""
SLACK_MS: Final = 250
"""A group's log time is saved again only if the estimate from the last save lags behind the real log time by
at least this much."""
_CRC: Final = struct.Struct(">I")
_NOTE: Final = struct.Struct(">QQQQ")
NOTE_BYTES: Final = _CRC.size + _NOTE.size


class Notes(Protocol):
    """The interface of the small file in which a node saves its groups' log times. It offers random access to
    bytes, and its contents survive the end of the process."""

    def read(self, offset: int, size: int) -> bytes:
        """Reads ``size`` bytes at ``offset``, or fewer if the data ends before that."""

    def write(self, offset: int, data: bytes) -> None:
        """Writes ``data`` at ``offset``. It must be quick, and may fail silently if the disk is
        full."""


class MemoryNotes:
    """An in-memory substitute for the file in which a node saves its groups' log times; see
    :class:`Notes`."""

    __slots__ = ("data",)

    def __init__(self) -> None:
        self.data: Final = bytearray()

    def read(self, offset: int, size: int) -> bytes:
        """Reads ``size`` bytes at ``offset``, or fewer if the data ends before that."""
        return bytes(self.data[offset : offset + size])

    def write(self, offset: int, data: bytes) -> None:
        """Writes ``data`` at ``offset``, and fills any gap before it with zeros."""
        self.data.extend(bytes(max(0, offset - len(self.data))))
        self.data[offset : offset + len(data)] = data


class _Note(NamedTuple):
    term: int
    """The term of the group's last log entry that carries a log time. The field ``at`` is that entry's index.
    Both are 0 in the special record that holds only the node's running time."""
    at: int
    log_time_ms: int
    ran_ms: int
    """The node's total running time when this record was written."""


class LogTimes:
    """Saves and restores the log time of a node's groups across restarts. ``now_ms`` is always the node's
    monotonic clock."""

    __slots__ = ("_cached_notes", "_notes", "_saved_ms", "_since_ms", "_store_id", "_uptime_ms")

    def __init__(self, notes: Notes, store_id: bytes) -> None:
        """``notes`` is the file or memory in which the log times are saved. ``store_id`` is included in each
        saved time's checksum, so that leftover times from an earlier store in the same file are ignored."""
        self._notes: Final = notes
        self._store_id: Final = store_id
        self._cached_notes: dict[GroupId, _Note | None] = {}
        uptime_note = self._read(0)
        self._uptime_ms = 0 if uptime_note is None else uptime_note.ran_ms
        """The node's total running time, summed across restarts, as of ``_since_ms``."""
        self._since_ms: int | None = None
        self._saved_ms = 0

    def tick(self, now_ms: int) -> None:
        """Saves the node's total running time, summed across restarts. It writes at most once every
        ``SAVE_INTERVAL_MS``. After a restart, the saved value shows how far the log time of idle groups had
        advanced. Call it often."""
        if self._since_ms is None or now_ms >= self._saved_ms + SAVE_INTERVAL_MS:
            self._saved_ms = now_ms
            self._write(0, _Note(0, 0, 0, self._total_uptime_ms(now_ms)))

    def log_time_ms(self, group: GroupId, last_entry: tuple[Term, Index], now_ms: int) -> int:
        """Estimates a group's current log time, as its saved log time plus the node's running time since the
        save.

        ``last_entry`` is the term and index of the group's last log entry that carries a time. Returns 0 if
        nothing is saved, or if ``last_entry`` has changed since the save.
        """
        note = self._get_note(group)
        if note is None or last_entry != (note.term, note.at):
            return 0
        return note.log_time_ms + max(0, self._total_uptime_ms(now_ms) - note.ran_ms)

    def note(self, group: GroupId, last_entry: tuple[Term, Index], log_time_ms: int, now_ms: int) -> None:
        """Saves a group's log time. The write is skipped if the last saved value, plus the node's running
        time since then, lags behind by less than ``SLACK_MS``.

        ``last_entry`` is the term and index of the group's last log entry that carries a time. The saved
        value is valid only until that changes.
        """
        if self.log_time_ms(group, last_entry, now_ms) + SLACK_MS <= log_time_ms:
            note = self._cached_notes[group] = _Note(*last_entry, log_time_ms, self._total_uptime_ms(now_ms))
            self._write(group + 1, note)

    def _total_uptime_ms(self, now_ms: int) -> int:
        if self._since_ms is None:
            self._since_ms = now_ms
        return self._uptime_ms + now_ms - self._since_ms

    def _get_note(self, group: GroupId) -> _Note | None:
        if group not in self._cached_notes:
            self._cached_notes[group] = self._read(group + 1)
        return self._cached_notes[group]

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

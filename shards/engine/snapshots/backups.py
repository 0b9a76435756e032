"""Serves backups: a client reads each group's state from the node that leads the group.

A client chooses a random transfer number, and then asks for one piece of a group's state after another. For
the first piece, the node opens a cursor on the group's applied state, which later writes do not change. The
pieces make up a stream of rows, encoded as in snapshots between nodes. The first and the last row have empty
keys:

    first  ``version u16 | applied index u64 | revision u64 | log time u64`` and the slots with their epochs
    last   ``number of other rows u64 | XXH3-128 of them``

A piece may be asked for again, so a lost answer does no harm. A transfer ends with the group's leadership;
the client then begins again. All transfers of a node share one limit in bytes per second.

Data groups are read in a *cut*: the client opens the cursors of all groups under one number, and reads them
afterwards (``ops/backups/cuts.py``). A cut's cursor cannot be reopened at the same point. So it stays open
when the node loses the leadership, and even when the replica is destroyed. A group that has taken part in a
cross-group transaction refuses to be read in any other way.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

import xxhash

from quorate.primitives.wire.ids import GroupId
from quorate.primitives.wire.records import decode_slots, encode_slots
from quorate.shards.engine.copying.pace import Pace
from quorate.shards.engine.snapshots.wire import SNAPSHOT_VERSION, encode_row
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.group.groups import Groups
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.replica.interfaces.store import StateView, StoredStates

TRANSFERS_MAX: Final = 16
"""The maximum number of backup transfers that a node runs at once. A cut (a consistent backup of all groups)
counts as one transfer. The node also keeps this many finished transfers, for clients that missed the last
piece."""
PIECE_BYTES_MAX: Final = 48 << 10
"""The maximum size of a piece. It must fit into one answer that another node forwards."""
UNKNOWN: Final = b""
"""The answer to a request for a backup piece if the node does not know the transfer or the piece."""
PROBE: Final = 1 << 62
"""A special piece number. Requesting it asks whether the group should be backed up in a cut. The command of
release 1.3 takes a cut only if a group says so."""
NEEDS_CUT: Final = (
    "this cluster runs transactions across groups, and this command could save half of one: "
    "save the backup with the `quorate` command of the nodes' release"
)
"""The error for a backup command that does not take a consistent cut across groups. Never change this text:
newer commands recognize it, and then open a cut."""
CUT_SILENCE_MS: Final = 60_000
"""A node frees the cursors of a cut (a consistent backup of all groups) if no request for that cut has
arrived for this long."""
_BETWEEN_GROUPS_MS: Final = 5000
"""A backup still counts as running for this long after a transfer has finished, since its client may request
another group next."""
_POLL_MS: Final = 5
"""The polling interval while a transfer waits for a new leader to apply its predecessors' entries."""
_HEAD: Final = struct.Struct(">HQQQ")
_END: Final = struct.Struct(">Q16s")


class StateHead(NamedTuple):
    """The header of a group's backup: the format version, the applied index, revision and log time, and the
    group's slots."""

    version: int
    """The version of the rows' format; see ``SNAPSHOT_VERSION``."""
    applied: int
    revision: int
    log_time_ms: int
    slots: dict[int, int]
    """The slots that the group owns, frozen ones included, with their epochs."""


def encode_state_head(head: StateHead) -> bytes:
    """Encodes the header of a group's backup. A backup is a stream of key-value rows, and the header is the
    value of the first row."""
    return _HEAD.pack(*head[:4]) + encode_slots(head.slots)


def decode_state_head(value: bytes) -> StateHead:
    """The inverse of :func:`encode_state_head`. Raises ``struct.error``."""
    version, applied, revision, log_time_ms = _HEAD.unpack_from(value)
    return StateHead(version, applied, revision, log_time_ms, decode_slots(value[_HEAD.size :]))


def encode_state_end(rows: int, digest: bytes) -> bytes:
    """Encodes the trailer of a group's backup, which is the value of its last row. The trailer has the number
    of data ``rows``, and the ``digest`` of the bytes of all these rows."""
    return _END.pack(rows, digest)


def decode_state_end(value: bytes) -> tuple[int, bytes]:
    """Decodes the trailer of a group's backup, which is the ``value`` of its last row. Returns the number of
    data rows and their hash. Raises ``struct.error``."""
    rows, digest = _END.unpack(value)
    return rows, digest


def needs_cut(driver: GroupDriver) -> bool:
    """Returns whether a group's applied state may contain part of a cross-group transaction. Such a group
    must be backed up in a consistent cut with the other groups."""
    return driver.applier.two_phase.was_used


class _Transfer:
    """The transfer of one group's state to a client that takes a backup."""

    __slots__ = ("_buffer", "_cursor", "_digest", "_rows", "asked_ms", "number", "piece", "reply")

    def __init__(self, head: StateHead, view: StateView) -> None:
        self.number = -1
        """The number of the most recently sent piece; -1 before the first."""
        self.piece = b""
        """The most recently sent piece, kept for a client that retries."""
        self.reply: Callable[[bytes], object] | None = None
        """The callback that gets the next piece; None until the client asks for that piece."""
        self.asked_ms = 0
        self._cursor: Iterator[tuple[bytes, bytes]] | None = view.scan(b"", None)
        self._buffer: Final = bytearray(encode_row(b"", encode_state_head(head)))
        self._digest: Final = xxhash.xxh3_128()
        self._rows = 0

    @property
    def is_finished(self) -> bool:
        """Whether the last piece of the group's backup has been produced."""
        return self._cursor is None and not self._buffer

    def advance(self, piece_bytes: int) -> tuple[int, int]:
        """Sends the next ``piece_bytes`` of the group's backup to the waiting client. Returns the piece's
        size, and how many rows were read for it."""
        rows_before, buffer = self._rows, self._buffer
        while self._cursor is not None and len(buffer) < piece_bytes:
            pair = next(self._cursor, None)
            if pair is None:
                self._cursor = None  # Frees the cursor.
                buffer += encode_row(b"", encode_state_end(self._rows, self._digest.digest()))
            else:
                row = encode_row(*pair)
                self._digest.update(row)
                self._rows += 1
                buffer += row
        self.piece = bytes(buffer[:piece_bytes])
        del buffer[:piece_bytes]
        self.number += 1
        reply, self.reply = self.reply, None
        if reply is not None:
            reply(self.piece)
        return len(self.piece), self._rows - rows_before


class _Cut:
    """This node's part of a cut. A cut is a backup that first opens cursors on all groups at one consistent
    point, and then reads them."""

    __slots__ = ("asked_ms", "frozen", "unread")

    def __init__(self) -> None:
        self.asked_ms = 0
        self.frozen: Final[dict[GroupId, int]] = {}
        """The groups whose log this cut has frozen, each with its cursor's revision; -1 until that opens."""
        self.unread: Final[dict[GroupId, _Transfer]] = {}
        """The open cursors from which the client has not requested a piece yet, by group."""


class Backups:
    """Serves the backup transfers that read groups' state from this node."""

    def __init__(self, groups: Groups, settings: EngineSettings, store: StoredStates) -> None:
        self._groups: Final = groups
        self._settings: Final = settings
        self._store: Final = store
        self._starting: dict[tuple[GroupId, int], Callable[[bytes], object]] = {}
        """The reply callbacks of the transfers that start as soon as their group's applied state is flushed,
        by (group, transfer id)."""
        self._transfers: dict[tuple[GroupId, int], _Transfer] = {}
        self._requested: dict[tuple[GroupId, int], None] = {}
        """The transfers whose next piece a client waits for, in the order of the requests."""
        self._cuts: Final[dict[int, _Cut]] = {}
        self._pace: Final = Pace(settings.snapshot_bytes_a_second // 2)

    @property
    def is_idle(self) -> bool:
        """Whether no client is waiting for the next piece of a backup."""
        return not (self._starting or self._requested)

    def is_running(self, now_ms: int) -> bool:
        """Whether a backup is reading from this node."""
        return (
            bool(self._starting)
            or bool(self._cuts)
            or any(
                not transfer.is_finished or now_ms - transfer.asked_ms < _BETWEEN_GROUPS_MS
                for transfer in self._transfers.values()
            )
        )

    @property
    def _is_full(self) -> bool:
        """Whether this node already serves the maximum number of backup transfers."""
        unfinished = [key for key, transfer in self._transfers.items() if not transfer.is_finished]
        outside_cuts = [key for key in (*self._starting, *unfinished) if key[1] not in self._cuts]
        return len(outside_cuts) + len(self._cuts) >= TRANSFERS_MAX

    @property
    def groups_to_flush(self) -> set[GroupId]:
        """The groups that must be flushed before a waiting backup can read their state from the store."""
        return {group for group, _ in self._starting}

    def ask(
        self, now_ms: int, driver: GroupDriver, transfer: int, number: int, reply: Callable[[bytes], object]
    ) -> bool:
        """Serves a client's request for one piece of the backup of a group that this node leads. ``transfer``
        is an id that the client has chosen for this download, and ``number`` counts its pieces from 0. Piece
        0 starts the download, unless it is already running.

        ``reply`` is called with the piece, perhaps in a later round, or with no bytes if the piece is
        unknown. Returns False, without a reply, if too many downloads are running to start another.
        """
        key = driver.group, transfer
        if key not in self._transfers and not number:
            if key not in self._starting and self._is_full:
                return False
            self._starting[key] = reply
            self._groups.touch(driver)
        else:
            self._request_piece(now_ms, key, number, reply)
        return True

    def open(self, now_ms: int, driver: GroupDriver, cut: int, reply: Callable[[bytes], object]) -> bool:
        """Freezes the log of a group that this node leads, and opens a cursor on the group as part of the cut
        with the id ``cut``. ``reply`` is called in a later round with the encoded :class:`StateHead`, or with
        no bytes if the leadership ends first. Returns False, without a reply, if too many backups are
        running."""
        if cut not in self._cuts:
            if self._is_full:
                return False
            self._cuts[cut] = _Cut()
        self.keep(now_ms, cut)
        self._cuts[cut].frozen[driver.group] = -1
        driver.freeze_log(cut)
        self._starting[driver.group, cut] = reply
        self._groups.touch(driver)
        return True

    def thaw(self, driver: GroupDriver, cut: int) -> bool:
        """Lets a group's writes continue. Returns whether the group's state is still the one that the cut's
        cursor shows. That answer counts only after a ReadIndex round."""
        driver.thaw_log(cut)
        self._groups.touch(driver)
        cut_state = self._cuts.get(cut)
        return cut_state is not None and cut_state.frozen.pop(driver.group, -1) == driver.applier.revision

    def read(
        self, now_ms: int, group: GroupId, cut: int, number: int, reply: Callable[[bytes], object]
    ) -> None:
        """Serves a request for the piece ``number`` of a group's backup. ``cut`` is the id of the consistent
        backup, for which :meth:`open` has already opened a cursor on the group. ``reply`` is called with the
        piece, perhaps in a later round, or with no bytes if the piece is unknown."""
        if self.keep(now_ms, cut) and not number and group in self._cuts[cut].unread:
            self._add_transfer((group, cut), self._cuts[cut].unread.pop(group))
        self._request_piece(now_ms, (group, cut), number, reply)

    def keep(self, now_ms: int, cut: int) -> bool:
        """Postpones the expiry of the cut (consistent backup of all groups) with the id ``cut``. Returns
        False if the node does not know that id."""
        cut_state = self._cuts.get(cut)
        if cut_state is not None:
            cut_state.asked_ms = now_ms
        return cut_state is not None

    def close(self, cut: int) -> None:
        """Frees the cursors of the cut (consistent backup of all groups) with the id ``cut``, and ends its
        freezes."""
        if cut in self._cuts:
            for group in list(self._cuts[cut].frozen):
                if group in self._groups.all:
                    self.thaw(self._groups.all[group], cut)
            del self._cuts[cut]
        for key in [key for key in (*self._starting, *self._transfers) if key[1] == cut]:
            self._end_transfer(key)

    def _request_piece(
        self, now_ms: int, key: tuple[GroupId, int], number: int, reply: Callable[[bytes], object]
    ) -> None:
        transfer = self._transfers.get(key)
        if transfer is not None and number == transfer.number:
            transfer.asked_ms = now_ms
            reply(transfer.piece)
        elif transfer is not None and number == transfer.number + 1:
            transfer.asked_ms = now_ms
            transfer.reply = reply
            self._requested[key] = None
        else:
            reply(UNKNOWN)

    def on_replica_closed(self, group: GroupId) -> None:
        """Ends the transfers of a group whose replica on this node was destroyed."""
        outside_cuts = [key for key in self._transfers if key[1] not in self._cuts]
        for key in [key for key in (*self._starting, *outside_cuts) if key[0] == group]:
            self._end_transfer(key)

    def _end_transfer(self, key: tuple[GroupId, int]) -> None:
        transfer = self._transfers.pop(key, None)
        self._requested.pop(key, None)
        for reply in (self._starting.pop(key, None), None if transfer is None else transfer.reply):
            if reply is not None:
                reply(UNKNOWN)

    def tick(self, now_ms: int) -> None:
        """Ends the backup transfers whose client has stopped asking for data. Also ends each transfer that
        has not started yet, if this node no longer leads its group."""
        silence_ms = self._settings.snapshot_silence_ms
        for key, transfer in list(self._transfers.items()):
            if (
                transfer.reply is None
                and now_ms - transfer.asked_ms > silence_ms
                and key[1] not in self._cuts
            ):
                self._end_transfer(key)
        for number, cut in list(self._cuts.items()):
            if now_ms - cut.asked_ms > CUT_SILENCE_MS:
                self.close(number)
        for key in list(self._starting):
            if not self._groups.all[key[0]].leads:
                self._end_transfer(key)

    def wake_in_ms(self, now_ms: int) -> int:
        """Returns the milliseconds until the backup transfers next need a round of the engine, if no request
        arrives earlier."""
        if self._starting:
            return _POLL_MS
        return self._pace.wait_ms(now_ms) if self._requested else self._settings.snapshot_silence_ms

    def round(self, now_ms: int) -> None:
        """Starts waiting backup transfers, and sends at most one piece of a group's state to a client. The
        transfers take turns."""
        for key in list(self._starting):
            self._start_transfer(now_ms, key)
        if self._requested and not self._pace.wait_ms(now_ms):
            key = next(iter(self._requested))
            del self._requested[key]
            piece_bytes = min(self._settings.snapshot_part_bytes, PIECE_BYTES_MAX)
            self._pace.charge(now_ms, *self._transfers[key].advance(piece_bytes))

    def _start_transfer(self, now_ms: int, key: tuple[GroupId, int]) -> None:
        driver = self._groups.all[key[0]]
        if driver.applying.is_dirty or not driver.has_applied_inherited:
            return  # The store does not have the applied state yet, or the leader lacks acknowledged entries.
        cut = self._cuts.get(key[1])
        if cut is not None and driver.is_freezing:
            return
        reply = self._starting.pop(key)
        # Since the request arrived, the group has joined a cross-group transaction, so its backup now needs a
        # consistent cut. The client will retry, and that retry is refused.
        if cut is None and needs_cut(driver):
            reply(UNKNOWN)
            return
        applier, applied = driver.applier, driver.applying.applied
        slots = applier.slots.list_owned()
        head = StateHead(SNAPSHOT_VERSION, applied, applier.revision, applier.log_time_ms, slots)
        transfer = _Transfer(head, self._store.state_snapshot(driver.group, driver.epoch))
        if cut is None:
            self._add_transfer(key, transfer)
            self._request_piece(now_ms, key, 0, reply)
        else:
            cut.unread[driver.group] = transfer
            cut.frozen[driver.group] = head.revision
            reply(encode_state_head(head))

    def _add_transfer(self, key: tuple[GroupId, int], transfer: _Transfer) -> None:
        self._transfers[key] = transfer
        finished = [other_key for other_key, other in self._transfers.items() if other.is_finished]
        for old_key in finished[:-TRANSFERS_MAX]:
            if old_key not in self._starting:
                self._end_transfer(old_key)

"""Applies the steps by which slots move between groups; see ``records.MoveStep`` and ``export.py``."""

from __future__ import annotations

import struct
from collections.abc import Container, Iterator
from typing import Final, NamedTuple

from quorate.primitives.errors import Code, InvariantViolation
from quorate.primitives.host.catalog import NAMES, decode_found, listed_row
from quorate.primitives.host.context import HostContext
from quorate.primitives.host.history import Histories
from quorate.primitives.host.instances import Instances
from quorate.primitives.host.layout import HostTable, after, host_prefix, table_prefix
from quorate.primitives.host.moving.export import (
    ACTIVATION,
    CLOSING,
    ENDED,
    INHERITED,
    LEVEL_SHIFT,
    NUMBERED,
    SLOT_TIME,
    SlotExport,
    Tap,
    staged_prefix,
)
from quorate.primitives.host.moving.staging import (
    NO_DIGEST,
    StagedRows,
    are_within,
    decode_changes,
    decode_head,
    next_digest,
)
from quorate.primitives.host.sessions import Session, SessionInfo, SessionTable
from quorate.primitives.host.slots import Frozen, Slots
from quorate.primitives.host.tables import Rows, Sink, Tables
from quorate.primitives.levels import LEVEL_OF_HOLDS
from quorate.primitives.wire.ids import CATALOG_ID, GROUP_SLOT
from quorate.primitives.wire.position import REVISION_GAP
from quorate.primitives.wire.records import (
    U16,
    U64,
    BadRecord,
    Move,
    MoveProgress,
    MoveState,
    MoveStep,
    decode_slots,
    encode_answer,
    encode_progress,
    encode_slots,
)

FOLLOWS: Final = 1 << 31
"""This bit in the count of a registration says that its client can follow moves. Any other client goes on
under its own registration in the target, and the one that came with the slots expires."""
_KNOWN: Final = struct.Struct(">BQQ16s")
"""State, attempt, number of chunks and their hash. The slots follow while they are staged."""

FROZEN: Final = 1 << 63
"""Above all versions of the shard map; see ``Applier.left_at``."""


class _Known(NamedTuple):
    """What a target knows of a move."""

    state: int
    attempt: int
    chunks: int
    digest: bytes
    slots: dict[int, int]
    """The staged slots with their new epochs."""


_UNKNOWN: Final = _Known(MoveState.UNKNOWN, 0, 0, NO_DIGEST, {})


class Moves:
    """The moves in which a group is the source or the target."""

    __slots__ = ("_arrived", "_claims", "_context", "_exports", "_histories", "_instances", "_known", "_rows",
                 "_sessions", "_slots", "_staged", "_tables", "ending")

    def __init__(
        self, rows: Rows, tables: Tables, slots: Slots, sessions: SessionTable, instances: Instances,
        histories: Histories, context: HostContext, arrived: list[SessionInfo],
    ) -> None:
        self._rows: Final = rows
        self._tables: Final = tables
        self._slots: Final = slots
        self._sessions: Final = sessions
        self._instances: Final = instances
        self._histories: Final = histories
        self._context: Final = context
        self._known: Final = tables.host_table(host_prefix(GROUP_SLOT, HostTable.MOVE))
        self._claims: Final = tables.host_table(host_prefix(GROUP_SLOT, HostTable.CLAIMED))
        self._staged: Final = StagedRows()
        self._exports: Final[list[SlotExport]] = []
        self._arrived: Final = arrived
        self.ending: Final[list[int]] = []
        """Ended sessions whose cleaning up must begin or go on. The applier arms their timers."""

    @property
    def staged_bytes(self) -> int:
        """The approximate size of the rows staged since the last flush."""
        return self._staged.bytes

    def progress(self, move: int) -> MoveProgress:
        """Returns what this group, as the target, knows of a move."""
        return MoveProgress(*self._read(move)[:3])

    def apply(self, record: Move) -> bytes:
        """Applies a step and returns its answer."""
        self._tables.begin()
        step = record.step
        try:
            if step == MoveStep.STAGE:
                code = self._stage(record)
            elif step == MoveStep.ACTIVATE:
                code = self._activate(record)
            elif step == MoveStep.REFUSE:
                code = self._refuse(record)
            elif step == MoveStep.FREEZE:
                code = self._freeze(record)
            elif step == MoveStep.THAW:
                code = self._thaw(record)
            elif step == MoveStep.RELEASE:
                code = self._release(record)
            else:
                code = Code.BAD_REQUEST
        except (struct.error, BadRecord):  # A malformed body. It is decoded before anything changes.
            code = Code.BAD_REQUEST
        result = b""
        if step in (MoveStep.STAGE, MoveStep.ACTIVATE, MoveStep.REFUSE):
            result = encode_progress(self.progress(record.move))
        return encode_answer(code, self._context.revision, result)

    # -- the target ----------------------------------------------------------------------------------------

    def _read(self, move: int) -> _Known:
        row = self._known.get(U64.pack(move))
        if row is None:
            return _UNKNOWN
        state, attempt, chunks, digest = _KNOWN.unpack_from(row)
        return _Known(state, attempt, chunks, digest, decode_slots(row[_KNOWN.size :]))

    def _write(self, move: int, known: _Known) -> None:
        self._known.put(U64.pack(move), _KNOWN.pack(*known[:4]) + encode_slots(known.slots))

    def _stage(self, record: Move) -> int:
        move, attempt, number, body = record[1:]
        known = self._read(move)
        if known.state == MoveState.ACTIVATED or attempt < known.attempt:
            return Code.CONDITION
        at = 0
        if known.state != MoveState.STAGING or attempt > known.attempt:
            if number or (known.state == MoveState.REFUSED and attempt == known.attempt):
                return Code.CONDITION
            slots, at = decode_head(body)
        elif number == known.chunks:
            slots = known.slots
        else:
            return Code.OK if number < known.chunks else Code.CONDITION
        if not self._may_take(slots):
            return Code.CONDITION
        changes = list(decode_changes(body, at))
        if not are_within(changes, slots, staged_prefix(move)):
            return Code.BAD_REQUEST
        digest = known.digest
        if at:
            self._discard(move, known)
            self._claim(move, slots)
            digest = NO_DIGEST
        for kind, key, value in changes:
            self._staged.change(kind, key, value)
        self._tables.begin()
        self._write(move, _Known(MoveState.STAGING, attempt, number + 1, next_digest(digest, body), slots))
        return Code.OK

    def _may_take(self, slots: dict[int, int]) -> bool:
        """Returns whether the group neither owns the slots nor has owned them at their new epochs or
        later."""
        owned = self._slots
        for slot, epoch in slots.items():
            if slot in owned.epochs or owned.is_frozen(slot) or owned.gone.get(slot, 0) >= epoch:
                return False
        return True

    def _claim(self, move: int, slots: dict[int, int]) -> None:
        """Notes that a move stages these slots. Refuses another one that has staged them and was given up."""
        for slot in slots:
            self._tables.begin()
            claim = self._claims.get(U16.pack(slot))
            if claim is not None:
                (other,) = U64.unpack(claim)
                known = self._read(other)
                self._discard(other, known)
                self._write(other, _Known(MoveState.REFUSED, known.attempt, 0, NO_DIGEST, {}))
            self._claims.put(U16.pack(slot), U64.pack(move))

    def _discard(self, move: int, known: _Known) -> None:
        """Removes what a move has staged."""
        for slot in known.slots:
            self._tables.begin()
            self._claims.delete(U16.pack(slot))
            self._staged.drop_prefix(U16.pack(slot))
        if known.slots:
            self._staged.drop_prefix(staged_prefix(move))

    def _refuse(self, record: Move) -> int:
        known = self._read(record.move)
        if known.state == MoveState.ACTIVATED:
            return Code.CONDITION
        if record.attempt >= known.attempt:
            self._discard(record.move, known)
            self._tables.begin()
            self._write(record.move, _Known(MoveState.REFUSED, record.attempt, 0, NO_DIGEST, {}))
        return Code.OK

    def _activate(self, record: Move) -> int:
        move, attempt, number, body = record[1:]
        known = self._read(move)
        if known.state == MoveState.ACTIVATED:
            return Code.OK
        digest, revision, made, sized = ACTIVATION.unpack_from(body)
        level, count = sized >> LEVEL_SHIFT, sized & (1 << LEVEL_SHIFT) - 1
        ended_at = ACTIVATION.size + count * SLOT_TIME.size
        times: dict[int, int] = dict(SLOT_TIME.iter_unpack(body[ACTIVATION.size : ended_at]))
        ended = {gone for (gone,) in U64.iter_unpack(body[ended_at:])}
        if known.state != MoveState.STAGING or (known.attempt, known.chunks, known.digest) != (
            attempt, number, digest
        ) or times.keys() != known.slots.keys() or not self._may_take(known.slots):
            return Code.CONDITION
        self._begin_clean(known.slots)
        context, slots = self._context, self._slots
        if level > context.level_carried:  # The rows may be such as only that level knows.
            context.level = context.level_carried = level
        context.revision = max(context.revision, revision + REVISION_GAP)
        slots.timers.count.made = max(slots.timers.count.made, made)
        inherited = list(self._rows.scan(staged_prefix(move), after(staged_prefix(move))))
        since = context.revision + len(inherited)
        for slot, epoch in known.slots.items():
            slots.add(slot, epoch, times[slot] - context.group_time_ms, since)
            self._list_names(slot)
        for key, row in inherited:
            context.revision += 1  # type: ignore[assignment]  # avoids a call of Revision
            self._inherit(row, U64.unpack(key[-U64.size :])[0] in ended)
        self._tables.begin()
        for slot in known.slots:
            self._tables.begin()
            self._claims.delete(U16.pack(slot))
        self._staged.drop_prefix(staged_prefix(move))
        self._write(move, _Known(MoveState.ACTIVATED, attempt, number, NO_DIGEST, {}))
        slots.version += 1
        return Code.OK

    def _begin_clean(self, slots: Container[int]) -> None:
        """Drops everything in memory that concerns these slots, before their rows are replaced."""
        if not (self._tables.is_clean and self._staged.is_clean):
            raise InvariantViolation("slots are activated or released while state is not flushed")
        self._instances.forget_slots(slots)
        self._histories.forget_slots(slots)
        self._tables.forget_slots(slots)

    def _names(self, slot: int) -> Iterator[tuple[bytes, bytes]]:
        prefix = table_prefix(slot, CATALOG_ID, 0, NAMES)
        for key, row in self._rows.scan(prefix, after(prefix)):
            yield key[len(prefix) :], row

    def _list_names(self, slot: int) -> None:
        """Adds the names of a slot to those of the group."""
        listed = self._context.group_names()
        for name, row in self._names(slot):
            self._tables.begin()
            listed.put(name, listed_row(slot, decode_found(row)))

    def _inherit(self, row: bytes, has_ended: bool) -> None:
        """Creates a registration for a session that comes with slots."""
        state, session_id, count, timeout_ms = INHERITED.unpack_from(row)
        number = self._context.revision
        session = Session(number, session_id, count, timeout_ms)
        session.alive = state != ENDED and not has_ended
        session.closing = state == CLOSING
        own, barred = self._sessions.own(session_id), []
        for slot, there, used in NUMBERED.iter_unpack(row[INHERITED.size :]):
            dedup = self._sessions.stored_dedup(there, slot)
            self._sessions.attach(session, dedup, used if count & FOLLOWS else 0)
            if own is not None and own.number == used:
                barred.append(slot)
        if own is not None and barred:
            slots = (*own.barred, *barred)
            # A slot may return any number of times.
            own.barred = tuple(dict.fromkeys(slots)) if self._context.level >= LEVEL_OF_HOLDS else slots
            self._sessions.touch_session(own)
        self._sessions.inherit(session)
        if session.alive:
            self._arrived.append(session.info)
        else:
            self.ending.append(number)

    # -- the source ----------------------------------------------------------------------------------------

    def _freeze(self, record: Move) -> int:
        frozen = Frozen(record.attempt, decode_slots(record.body))
        slots = self._slots
        present = slots.frozen.get(record.move)
        if present is not None:
            if present.slots != frozen.slots or present.attempt > frozen.attempt:
                return Code.CONDITION
        else:
            for slot, epoch in frozen.slots.items():
                if slots.epochs.get(slot) != epoch:
                    return Code.CONDITION
        slots.freeze(record.move, frozen)
        return Code.OK

    def _thaw(self, record: Move) -> int:
        present = self._slots.frozen.get(record.move)
        if present is None:
            return Code.OK
        if present.attempt != record.attempt:
            return Code.CONDITION
        self._slots.thaw(record.move)
        for number, session in self._sessions.ending.items():
            if not present.slots.keys().isdisjoint(session.dedups):
                self.ending.append(number)
        return Code.OK

    def _release(self, record: Move) -> int:
        present = self._slots.frozen.get(record.move)
        if present is None:
            return Code.OK
        self._begin_clean(present.slots)
        listed = self._context.group_names()
        for slot in present.slots:
            for name, _ in self._names(slot):
                self._tables.begin()
                listed.delete(name)
            self._staged.drop_prefix(U16.pack(slot))
        self._sessions.leave(present.slots, record.number)
        self._slots.release(record.move)
        self._slots.version += 1
        self._exports[:] = [export for export in self._exports if export.move != record.move]
        return Code.OK

    @property
    def is_exporting(self) -> bool:
        """Whether slots are being copied to another group."""
        return bool(self._exports)

    # -- exports and flushes -------------------------------------------------------------------------------

    def export(self, move: int, attempt: int, slots: dict[int, int]) -> SlotExport:
        """Starts to copy slots; see ``Applier.export``."""
        export = SlotExport(move, attempt, slots, self._rows, self._slots, self._sessions, self._context)
        if self._tables.is_clean:
            export.flushed()
        self._exports.append(export)
        return export

    def end_export(self, export: SlotExport) -> None:
        """Forgets an export."""
        if export in self._exports:
            self._exports.remove(export)

    def tap(self, sink: Sink) -> Sink:
        """Returns a sink for the next flush, which tells the exports what changes."""
        return Tap(sink, self._exports) if self._exports else sink

    def flush(self, sink: Sink) -> None:
        """Writes the staged rows."""
        self._staged.flush(sink)

    def flushed(self) -> None:
        """Notes that everything applied so far is flushed."""
        for export in self._exports:
            export.flushed()

"""Finds the slots that a stored replica owns, and removes the slots that belong to another group."""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Iterator
from typing import Final

from quorate.primitives.errors import Code
from quorate.primitives.host.applier import Applier
from quorate.primitives.host.moving.export import ACTIVATION, LEVEL_SHIFT, SLOT_TIME
from quorate.primitives.wire.records import (
    Kind,
    Move,
    MoveStep,
    decode_answer,
    decode_entry,
    decode_record,
    decode_slots,
    encode_entry,
    encode_move,
    encode_slots,
)
from quorate.raftgroup.types import Entry, EntryKind
from quorate.shards.replica.interfaces.store import StoreDamaged

_DROP_MOVE_ID: Final = (1 << 63) - 1
"""The id of an artificial slot move. A group applies this move to drop slots that belong to another group."""
_ACTIVATED_EPOCH: Final = 1 << 32
"""The epoch to assume for a slot if an unapplied log entry activates that slot. It is higher than any real
epoch."""


def slots_after(applier: Applier, entries: Iterable[Entry]) -> dict[int, int]:
    """Returns the slots that a group would own after applying ``entries``, each with its epoch. The function
    does not really apply the entries, since that would write to the store."""
    slots = applier.slots.list_owned()
    frozen = {move: one.slots for move, one in applier.slots.frozen.items()}
    for record in _iter_move_records(entries):
        if record.step == MoveStep.FREEZE:
            frozen[record.move] = decode_slots(record.body)
        elif record.step == MoveStep.THAW:
            frozen.pop(record.move, None)
        elif record.step == MoveStep.RELEASE:
            for slot in frozen.pop(record.move, {}):
                slots.pop(slot, None)
        elif record.step == MoveStep.ACTIVATE:
            count = ACTIVATION.unpack_from(record.body)[3] & (1 << LEVEL_SHIFT) - 1
            times = record.body[ACTIVATION.size : ACTIVATION.size + count * SLOT_TIME.size]
            slots.update({slot: _ACTIVATED_EPOCH for slot, _ in SLOT_TIME.iter_unpack(times)})
    return slots


def _iter_move_records(entries: Iterable[Entry]) -> Iterator[Move]:
    for entry in entries:
        if entry.kind == EntryKind.NORMAL:
            for data in decode_entry(entry.data)[1]:
                if data[0] == Kind.MOVE and isinstance(record := decode_record(data), Move):
                    yield record


def keep_only_slots(applier: Applier, kept: Container[int], flush: Callable[[], None]) -> None:
    """Aborts a group's outgoing moves, and deletes its slots that are not in ``kept``. ``flush`` writes the
    applier's changes."""
    for move, frozen in list(applier.slots.frozen.items()):
        apply_or_raise(applier, [encode_move(Move(MoveStep.THAW, move, frozen.attempt, 0, b""))])
    foreign = {slot: epoch for slot, epoch in applier.slots.list_owned().items() if slot not in kept}
    if foreign:
        apply_or_raise(
            applier, [encode_move(Move(MoveStep.FREEZE, _DROP_MOVE_ID, 1, 0, encode_slots(foreign)))]
        )
        flush()
        apply_or_raise(applier, [encode_move(Move(MoveStep.RELEASE, _DROP_MOVE_ID, 1, 0, b""))])
        flush()


def apply_or_raise(applier: Applier, records: list[bytes]) -> None:
    """Applies ``records`` directly, without writing them to a log. Raises :class:`StoreDamaged` if the group
    refuses any record."""
    applied = applier.apply(encode_entry(applier.log_time_ms, records))
    for answer in applied.answers:
        if answer is not None and answer[0] != Code.OK:
            text = decode_answer(answer).result.decode(errors="replace")
            raise StoreDamaged(f"group {applier.group} refuses to end an operation in progress: {text}")

"""Keeps the stored fields that a row's class does not declare, by the rule of ``wire/unknown_fields.py``.

A command holds the objects that it has read, so a record also keeps its fields wherever the command moves it.
A copy is a new record, and gets only the fields of the record whose place it takes. An argument may be a
client's edit of that record, or an unrelated one, so it cannot take the place of unknown fields.
"""

from __future__ import annotations

from typing import Any, Final

from quorate.primitives.types.machine.attributes import check_attributes
from quorate.primitives.types.machine.field_notes import FieldNotes
from quorate.primitives.wire.codec import decode_value
from quorate.primitives.wire.plain_codec import Codec
from quorate.primitives.wire.typed_codec import find_records
from quorate.primitives.wire.unknown_fields import (
    Moves,
    Origins,
    Part,
    add_unknown_fields,
    has_unknown,
    list_incomplete,
    read_part,
)
from quorate.primitives.wire.unreadable import Unreadable

Place = tuple[str, bytes]
"""A row's table and key."""
_REMEDY: Final = "use the newer class, or drop those fields first: delete their row, and assign a deep copy"


class KeptFields:
    """What one command has read and written of typed rows."""

    def __init__(self, notes: FieldNotes, arguments: object) -> None:
        self._notes: Final = notes
        self._arguments: Final = list(find_records(arguments))
        """The records in the call's arguments. While they are listed here, no other object gets their ids."""
        self._origins: Final = Origins()
        self._origins.foreign.update(map(id, self._arguments))
        self._read: Final[dict[Place, tuple[bytes, Part | None]]] = {}
        """Each row as the command has read it, and decoded if it has unknown fields."""
        self._moves: Final[dict[Place, Moves]] = {}
        """For each changed row, the records that its last value has."""

    @property
    def has_unknown_fields(self) -> bool:
        """Whether the command has read a row with such fields. A row then depends on more than its value."""
        return bool(self._origins)

    def read(self, place: Place, codec: Codec, row: bytes, *, may_change: bool) -> Any:
        """Returns a row's value, or an ``Unreadable``."""
        value = codec.read(row)
        if isinstance(value, Unreadable) or not codec.may_drop_fields(value):
            return value
        while renamed := self._notes.rename_fields(value, row):
            value, row = codec.read(renamed), renamed
        if may_change:
            original = None
            if has_unknown(Part(value, decode_value(row))):
                original = self._read_original(codec, row)
                if has_unknown(original):
                    self._origins.note(value, original)
            self._read[place] = row, original
        return value

    def _read_original(self, codec: Codec, row: bytes) -> Part:
        original = read_part(codec.read, row)
        self._notes.drop_defaults(original)
        return original

    def on_removed(self, place: Place) -> None:
        """Notes that the command has deleted a row."""
        self._moves[place] = Moves()

    def encode(self, place: Place, codec: Codec, value: Any, *, is_update: bool) -> bytes:
        """Returns the row for ``value``. Unless it ``is_update``, it replaces the whole row. Raises TypeError
        if something would be lost."""
        if not is_update:
            self._read.pop(place, None)
        row = codec.encode(value)
        if not codec.may_drop_fields(value):
            return row
        old_row, old = self._read.get(place, (None, None))
        check_attributes(codec, value, row, old_row)
        self._notes.add(set(map(type, find_records(value))))
        if not self._origins:
            return row
        moves = self._moves[place] = Moves()
        if old is None and old_row is not None:
            old = self._read_original(codec, old_row)
        return add_unknown_fields(codec.read, old, value, row, self._origins, moves, _REMEDY)

    def check(self) -> None:
        """Raises TypeError if a record with unknown fields is gone, and a new one of its class has come.
        Nothing tells whether that is its copy."""
        if not self._moves:
            return
        kept = {source for moves in self._moves.values() for source in moves.kept}
        new_kinds = {kind for moves in self._moves.values() for kind in moves.new_kinds}
        for place in self._moves.keys() & self._read.keys():
            original = self._read[place][1]
            for record in () if original is None else list_incomplete(original):
                if id(record.form) not in kept and (kind := type(record.value)) in new_kinds:
                    raise TypeError(
                        f"a {kind.__name__} in self.{place[0]} has stored fields that its class does not "
                        f"declare, and a copy would lose them: move the object itself, or {_REMEDY}"
                    )

"""Keeps the stored fields that a row's class does not declare, by the rule of ``wire/unknown_fields.py``.

A command holds the objects that it has read, so a record also keeps its fields wherever the command moves it.
A copy is a new record, and gets only the fields of the record whose place it takes.
"""

from __future__ import annotations

from typing import Any, Final

from quorate.primitives.types.machine.attributes import check_attributes
from quorate.primitives.wire.plain_codec import Codec
from quorate.primitives.wire.unknown_fields import Moves, Origins, Part, add_unknown_fields, read_part

Place = tuple[str, bytes]
"""A row's table and key."""
_REMEDY: Final = "use the newer class, or drop those fields first: delete their row, and assign a deep copy"


class KeptFields:
    """What one command has read and written of typed rows."""

    def __init__(self) -> None:
        self._origins: Final = Origins()
        self._read: Final[dict[Place, tuple[bytes, Part | None]]] = {}
        """Each row as the command has read it, and decoded if it has unknown fields."""
        self._moves: Final[dict[Place, Moves]] = {}
        """For each changed row, the records that its last value has."""

    def on_read(self, place: Place, codec: Codec, value: Any, row: bytes) -> None:
        """Notes that ``row`` was decoded to ``value``."""
        self._read[place] = row, self._origins.note(codec.read, value, row)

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
        if not self._origins:
            return row
        moves = self._moves[place] = Moves()
        if old is None and old_row is not None:
            old = read_part(codec.read, old_row)
        return add_unknown_fields(codec.read, old, value, row, self._origins, moves, _REMEDY)

    def check(self) -> None:
        """Raises TypeError if a record with unknown fields is gone, and a new one of its class has come.
        Nothing tells whether that is its copy."""
        if not self._moves:
            return
        kept = {source for moves in self._moves.values() for source in moves.kept}
        new_kinds = {kind for moves in self._moves.values() for kind in moves.new_kinds}
        for place in self._moves.keys() & self._read.keys():
            for record in self._origins.list_records(self._read[place][1]):
                if id(record.form) not in kept and (kind := type(record.value)) in new_kinds:
                    raise TypeError(
                        f"a {kind.__name__} in self.{place[0]} has stored fields that its class does not "
                        f"declare, and a copy would lose them: move the object itself, or {_REMEDY}"
                    )

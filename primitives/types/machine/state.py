"""The declarations of a state machine's state: tables and single values."""

from __future__ import annotations

from functools import partial
from typing import Any, Final, Protocol, Self, overload

from typing_extensions import TypeForm

from quorate.primitives.public import publish
from quorate.primitives.replicated.machine import Context, View
from quorate.primitives.types.machine.tables import Rows, TypedRows, read_notes, write_notes
from quorate.primitives.types.machine.values import encode_stored_value
from quorate.primitives.wire.plain_codec import Codec

_VALUE_KEY: Final = ""
"""A single value is the only row of a table with its name."""


class _Machine(Protocol):
    """The parts of a ``StateMachine`` that its declarations use."""

    _view: View
    _reads: bool
    _quorate_tables: dict[tuple[str, Codec | None], Rows]
    _quorate_rows: list[Any]
    _quorate_kept: Any
    _quorate_arguments: object

    def _context(self) -> Context: ...


class Declaration:
    """An attribute of a state machine's class that stands for stored rows."""

    __slots__ = ("_codec", "_owner", "name")

    def __init__(self, kind: Any) -> None:
        self.name = ""
        self._owner = ""
        """The name of the class that declares the table. The class itself is not stored, because
        ``dataclass(slots=True)`` and similar decorators create the class twice."""
        self._codec: Codec | None = None
        if kind is not Any and kind is not object:
            # Imported lazily, because it loads msgspec.
            from quorate.primitives.wire.typed_codec import get_typed_codec

            self._codec = get_typed_codec(kind, False)

    def __set_name__(self, owner: type, name: str) -> None:
        if self._owner in ("", owner.__name__):
            self.name, self._owner = name, owner.__name__

    def _get_rows(self, machine: _Machine) -> Rows:
        tables, key = machine._quorate_tables, (self.name, self._codec)
        if key not in tables:
            rows = self._open(machine)
            declared = getattr(type(machine), self.name, self)
            rows._is_previous_type = getattr(declared, "_codec", self._codec) is not self._codec
            for (name, _), sibling in tables.items():
                if name == self.name:
                    rows._link(sibling)
            tables[key] = rows
        return tables[key]

    def _open(self, machine: _Machine) -> Rows:
        view, context, reads, used = machine._view, machine._context, machine._reads, machine._quorate_rows
        if self._codec is None:
            return Rows(self.name, view, context, reads, used)
        kept = machine._quorate_kept
        if kept is None:
            # These load msgspec.
            from quorate.primitives.types.machine.field_notes import FieldNotes
            from quorate.primitives.types.machine.kept_fields import KeptFields

            notes = FieldNotes(partial(read_notes, view), partial(write_notes, context))
            kept = KeptFields(notes, () if reads else machine._quorate_arguments)
            vars(machine)["_quorate_kept"] = kept
        return TypedRows(self.name, view, context, reads, used, self._codec, kept)


class StateTable(Declaration):
    """Declares a replicated table in the body of a :class:`StateMachine`: ``bids = quorate.StateTable()``.

    In the state machine's methods, ``self.bids`` has a dict's methods and operators. It differs in these
    ways:

    - Keys are int, bytes or str, and sorted in that order. ``popitem()`` removes the highest key.
    - Values are None, bool, int, float, str, bytes, datetime, and lists or dicts of these. ``type=`` may be
      any type that works for a map.
    - A command stores the rows that it has changed in place. Each row stores its own copy of a shared list.
      A query stores nothing.
    - ``items(start, end, reverse=True)`` iterates from ``start`` to before ``end``. Each argument is
      optional. Use ``list(...)`` if the loop adds rows.
    - ``pop(key)`` returns None for a missing key.

    A later version may declare the table with another type. ``super().bids`` then reads the rows as the
    previous type.

    A row that a command has read keeps the stored fields that its class does not know, by the rule of typed
    maps. An object keeps them wherever the command moves it. A command fails if a row could lose them, or an
    attribute that is no field.
    """

    __slots__ = ()

    def __init__(self, *, type: Any = Any) -> None:
        super().__init__(type)

    @overload
    def __get__(self, machine: None, owner: type) -> StateTable: ...
    @overload
    def __get__(self, machine: _Machine, owner: type) -> Rows: ...
    def __get__(self, machine: _Machine | None, owner: type) -> StateTable | Rows:
        """Returns the table's rows when accessed on an instance, and the descriptor itself when accessed on
        the class."""
        return self if machine is None else self._get_rows(machine)

    def __set__(self, machine: _Machine, value: object) -> None:
        # `self.bids |= more` assigns the table back to its own attribute, which is allowed.
        if value is not machine._quorate_tables.get((self.name, self._codec), self):
            raise AttributeError(f"{self.name} is a table: set its items, or call clear() and update()")


class StateValue[T](Declaration):
    """Declares one replicated value in the body of a :class:`StateMachine`:
    ``balance = quorate.StateValue(Decimal(0), type=Decimal)``.

    ``self.balance`` is ``default`` until a command assigns it or changes it in place, and again after
    ``del self.balance``. It follows the rules for a row of a :class:`StateTable`.
    """

    __slots__ = ("_default",)

    @overload
    def __init__(self, default: T) -> None: ...
    @overload
    def __init__(self, default: object, *, type: TypeForm[T]) -> None: ...
    def __init__(self, default: object, *, type: Any = Any) -> None:
        super().__init__(type)
        try:
            self._default: Final = (self._codec.encode if self._codec else encode_stored_value)(default)
        except TypeError as error:
            raise TypeError(f"the default of a StateValue needs a type= that fits it: {error}") from None

    @overload
    def __get__(self, machine: None, owner: type) -> Self: ...
    @overload
    def __get__(self, machine: _Machine, owner: type) -> T: ...
    def __get__(self, machine: _Machine | None, owner: type) -> Any:
        """Returns the value when accessed on an instance, and the descriptor itself when accessed on the
        class."""
        return self if machine is None else self._get_rows(machine)._get_or_lend(_VALUE_KEY, self._default)

    def __set__(self, machine: _Machine, value: T) -> None:
        self._get_rows(machine)[_VALUE_KEY] = value

    def __delete__(self, machine: _Machine) -> None:
        self._get_rows(machine)._remove(_VALUE_KEY)


def check_names(machine_class: type) -> None:
    """Raises TypeError if a class reuses another class's table or value under a different attribute name."""
    for base in machine_class.__mro__:
        for name, table in vars(base).items():
            if (
                isinstance(table, Declaration)
                and table.name != name
                and table._owner not in ("", base.__name__)
            ):
                raise TypeError(
                    f"{base.__name__}.{name} is a second name for the table {table._owner}.{table.name}, but "
                    f"a table's name identifies its rows: use one name, or declare {name} anew and move the "
                    "rows there in a conversion"
                )


publish(StateTable, StateValue)

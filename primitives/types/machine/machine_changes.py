"""Notices and undoes what a call of a user's state machine changes in lists and dicts."""

from __future__ import annotations

import marshal
from typing import Any, Final

_WITHOUT_REFERENCES: Final = 2
"""Later formats of ``marshal`` depend on what else refers to an object."""


def fingerprint(value: Any) -> bytes:
    """Returns bytes that change with the value; empty if it has types such as ``datetime``. That takes a
    tenth of the time of encoding it."""
    try:
        return marshal.dumps(value, _WITHOUT_REFERENCES)
    except ValueError:
        return b""


class Assigned:
    """The lists and dicts that a call has made rows, or parts of rows.

    One may be a constant, as in ``self.users[name] = DEFAULT``. A change to that row must not outlast the
    call in the constant, or a restarted replica would differ.
    """

    __slots__ = ("_before",)

    def __init__(self) -> None:
        self._before: Final[dict[int, tuple[Any, Any]]] = {}
        """By id: the object, and a shallow copy."""

    def note(self, value: Any) -> None:
        """Remembers the contents of a value that could be encoded, and so has no cycle."""
        if type(value) is dict or type(value) is list:
            if id(value) not in self._before:
                self._before[id(value)] = value, value.copy()
            parts: Any = value.values() if type(value) is dict else value
            for part in parts:
                self.note(part)

    def restore(self) -> None:
        """Gives each object the contents that it had when it was first assigned."""
        for value, before in self._before.values():
            value.clear()
            if type(value) is dict:
                value.update(before)
            else:
                value.extend(before)
        self._before.clear()

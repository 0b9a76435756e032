"""A placeholder for stored bytes that cannot be decoded.

Nodes do not validate values, so a client in another language may store bytes that are not a valid value. One
such entry must not keep clients from reading the others.
"""

from __future__ import annotations

from typing import Final

from quorate.primitives.errors import QuorateError
from quorate.primitives.public import publish

_SHOWN_BYTES_MAX: Final = 4096


class Unreadable(QuorateError):
    """A stored value or key that this client cannot decode. ``data`` has its bytes.

    Calls that return a single value, such as ``get``, ``peek`` and ``take``, raise this error. Listings,
    watches, ``get_many`` and ``Entry.value`` return this object in place of the value or key; detect it with
    ``isinstance(value, quorate.Unreadable)``.

    To get rid of an unreadable value, remove the entry or set another value. ``remove`` accepts an Unreadable
    as the key.
    """

    def __init__(self, what: str, data: bytes, reason: str, advice: str = "") -> None:
        super().__init__(what, data, reason, advice)
        self.data: Final = data
        """The stored bytes."""
        self.reason: Final = reason
        """Why the bytes cannot be decoded."""

    def __str__(self) -> str:
        """Says what cannot be read, why, and what to do."""
        what, _, reason, advice = self.args
        return f"{what} cannot be read: {reason}" + (f"; {advice}" if advice else "")

    def __eq__(self, other: object) -> bool:
        """Compares the stored bytes, so that an Unreadable can be a dict's key."""
        return isinstance(other, Unreadable) and self.data == other.data

    def __hash__(self) -> int:
        return hash(self.data)

    def named(self, what: str, advice: str) -> Unreadable:
        """Returns a copy whose message says where the bytes are stored and what to do.

        :meta private:
        """
        return Unreadable(what, self.data, self.reason, advice)

    def _as_removed(self, what: str) -> Unreadable:
        """Returns a copy for bytes that the call has removed. Its message shows them, since a program's log
        may be all that is left of them."""
        size = len(self.data)
        shown = "its bytes" if size <= _SHOWN_BYTES_MAX else f"the first {_SHOWN_BYTES_MAX} of {size} bytes"
        return self.named(what, f"it is removed; {shown}, in hex: {self.data[:_SHOWN_BYTES_MAX].hex()}")


publish(Unreadable)

"""The codec of handles without ``type=``."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from quorate.primitives.wire.codec import as_builtins, canonical, encode_given, equals, has_order, read_value


class Codec:
    """Encodes, decodes and compares the values of a handle."""

    __slots__ = ("encode", "encode_normal", "read")

    def __init__(self) -> None:
        # They are attributes, not methods, to save a call for each value.
        self.encode: Callable[[Any], bytes] = encode_given
        """Raises TypeError or TooLarge."""
        self.encode_normal: Callable[[Any], bytes] = encode_given
        """Like ``encode``, for a primitive that keeps only one of several equal values."""
        self.read: Callable[[bytes], Any] = read_value
        """Returns an ``Unreadable`` for bytes that are not a valid value of this handle."""

    def has_forms(self, value: Any) -> bool:
        """Returns whether an equal value may be stored with other bytes."""
        try:
            return has_order(value)
        except TypeError:
            return has_order(as_builtins(value))

    def identity(self, data: bytes) -> bytes:
        """Returns the same bytes for all forms of an encoded value."""
        return canonical(data)

    def matcher(self, encoded: bytes) -> Callable[[bytes], bool]:
        """Returns a function that says whether stored bytes are a form of this encoded value."""
        return partial(equals, encoded)


PLAIN: Final = Codec()

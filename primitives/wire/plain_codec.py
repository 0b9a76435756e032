"""The default codec, for handles that were opened without ``type=``."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from quorate.primitives.wire.codec import (
    as_builtins,
    canonicalize,
    encode_user_value,
    equals,
    has_key_order,
    read_value,
)


class Codec:
    """Encodes, decodes and compares the values of a handle."""

    __slots__ = ("encode", "encode_normal", "read")

    def __init__(self) -> None:
        # These functions are attributes, not methods, to save one call for each value.
        self.encode: Callable[[Any], bytes] = encode_user_value
        """Encodes a value. Raises TypeError or TooLarge."""
        self.encode_normal: Callable[[Any], bytes] = encode_user_value
        """Encodes a value like ``encode``, but in a normal form. This is for primitives that must not store
        two equal values, such as multimaps."""
        self.read: Callable[[bytes], Any] = read_value
        """Decodes a value. Returns an ``Unreadable`` for bytes that are not a valid value of this handle."""

    def has_other_encodings(self, value: Any) -> bool:
        """Returns whether a value that equals ``value`` may have a different encoding."""
        try:
            return has_key_order(value)
        except TypeError:
            return has_key_order(as_builtins(value))

    def may_drop_fields(self, value: Any) -> bool:
        """Returns whether ``value`` may lack fields of the stored value that it updates."""
        return False

    def canonicalize(self, data: bytes) -> bytes:
        """Returns the canonical bytes of an encoded value, which are the same for all encodings of equal
        values."""
        return canonicalize(data)

    def make_matcher(self, encoded: bytes) -> Callable[[bytes], bool]:
        """Returns a predicate that tests whether stored bytes encode the same value as ``encoded``."""
        return partial(equals, encoded)


PLAIN: Final = Codec()

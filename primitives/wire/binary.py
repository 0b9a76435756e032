"""Reads unsigned big-endian numbers from bytes, for the decoders that every call goes through.

Compiled, these functions are a few CPU instructions, whereas a struct allocates a tuple and an object for
each field. In the interpreter, reading byte by byte is slower, so the 4-byte and 8-byte readers use a struct
there.

The caller must check the length first. A read beyond the end raises ``IndexError`` or ``struct.error``.
"""

from __future__ import annotations

import struct
from types import FunctionType
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from mypy_extensions import i64

_U32: Final = struct.Struct(">I")
_U64: Final = struct.Struct(">Q")
_LARGE: Final = 0x40
"""A number of 8 bytes that begins with this byte or a higher one needs more than 62 bits."""


def u16_at(data: bytes, at: int) -> int:
    """Decodes the big-endian unsigned 16-bit integer at offset ``at``."""
    high: i64 = data[at]
    return high << 8 | data[at + 1]


_IS_INTERPRETED: Final = isinstance(u16_at, FunctionType)


def u32_at(data: bytes, at: int) -> int:
    """Decodes the big-endian unsigned 32-bit integer at offset ``at``."""
    if _IS_INTERPRETED:
        found: int = _U32.unpack_from(data, at)[0]
        return found
    return _four_bytes(data, at)


def u64_at(data: bytes, at: int) -> int:
    """Decodes the big-endian unsigned 64-bit integer at offset ``at``."""
    if _IS_INTERPRETED or data[at] >= _LARGE:
        found: int = _U64.unpack_from(data, at)[0]
        return found
    first: i64 = at
    return _four_bytes(data, first) << 32 | _four_bytes(data, first + 4)


def _four_bytes(data: bytes, at: i64) -> i64:
    number: i64 = data[at]
    return ((number << 8 | data[at + 1]) << 8 | data[at + 2]) << 8 | data[at + 3]

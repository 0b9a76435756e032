"""Reads unsigned big-endian numbers from bytes, for the decoders that every call goes through.

When compiled by mypyc, these functions take a few CPU instructions, whereas ``struct`` allocates a tuple and
an object for each field. In the interpreter, reading byte by byte is slower, so the 4-byte and 8-byte readers
use a struct there.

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
_LARGE_FIRST_BYTE: Final = 0x40
"""A number of 8 bytes that begins with this byte or a higher one needs more than 62 bits."""


def u16_at(data: bytes, offset: int) -> int:
    """Decodes the big-endian unsigned 16-bit integer at offset ``offset``."""
    high: i64 = data[offset]
    return high << 8 | data[offset + 1]


_IS_INTERPRETED: Final = isinstance(u16_at, FunctionType)


def u32_at(data: bytes, offset: int) -> int:
    """Decodes the big-endian unsigned 32-bit integer at offset ``offset``."""
    if _IS_INTERPRETED:
        number: int = _U32.unpack_from(data, offset)[0]
        return number
    return _read_four_bytes(data, offset)


def u64_at(data: bytes, offset: int) -> int:
    """Decodes the big-endian unsigned 64-bit integer at offset ``offset``."""
    if _IS_INTERPRETED or data[offset] >= _LARGE_FIRST_BYTE:
        number: int = _U64.unpack_from(data, offset)[0]
        return number
    native_offset: i64 = offset
    return _read_four_bytes(data, native_offset) << 32 | _read_four_bytes(data, native_offset + 4)


def _read_four_bytes(data: bytes, offset: i64) -> i64:
    number: i64 = data[offset]
    return ((number << 8 | data[offset + 1]) << 8 | data[offset + 2]) << 8 | data[offset + 3]

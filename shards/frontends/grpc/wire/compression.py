"""Inflates a client's compressed messages, up to a size that the caller chooses."""

from __future__ import annotations

import zlib
from typing import Final

GZIP: Final = b"gzip"
RATIO_MAX: Final = 1032
"""The maximum number of bytes that one byte of a gzip stream can inflate to."""
MEMBERS_MAX: Final = 16
"""The maximum number of concatenated members in a gzip stream. Each member costs a copy of the remaining
data, and real clients send only one."""
_GZIP_FORMAT: Final = 16 + zlib.MAX_WBITS


class Damaged(Exception):
    """The data is not a whole gzip stream."""


def inflate(data: bytes, size_max: int) -> bytes:
    """Inflates a gzip stream. Stops at ``size_max + 1`` bytes, so a longer result means that the message is
    too large. Raises :class:`Damaged`."""
    message = b""
    for _ in range(MEMBERS_MAX):
        member = zlib.decompressobj(_GZIP_FORMAT)
        try:
            message += member.decompress(data, size_max + 1 - len(message))
        except zlib.error as error:
            raise Damaged(str(error)) from None
        if len(message) > size_max:
            return message
        if not member.eof:
            raise Damaged("unexpected EOF")
        data = member.unused_data
        if not data:
            return message
    raise Damaged(f"more than {MEMBERS_MAX} gzip members")

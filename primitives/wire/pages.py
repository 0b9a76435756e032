"""Encodes answers that hold several rows, up to a number of rows and bytes.

A *page* starts with one byte, 1 if more rows follow. Each row has the length of its key (2 bytes), the length
of its content (4 bytes), the key and the content. A *series* answers a query for several keys, in the order
of the keys. For each key, it has the length of the content (4 bytes, ``0xFFFFFFFF`` if the key is missing)
and the content. Pages and series may end early at a limit, but they always include the first row, if any row
exists.

Each page shows the state at one moment. A listing of several pages does not: the node would have to keep a
snapshot for as long as the client keeps reading.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from typing import Final

from quorate.primitives.wire.limits import ARGUMENT_BYTES_MAX

_ROW_HEADER: Final = struct.Struct(">HI")
_LENGTH: Final = struct.Struct(">I")
_MISSING: Final = 0xFFFFFFFF
_MISSING_BYTES: Final = _LENGTH.pack(_MISSING)
_KEYS_BYTES_MAX: Final = ARGUMENT_BYTES_MAX - 64
_KEY_OVERHEAD_BYTES: Final = 8
"""The maximum overhead of a key in the arguments: its encoding header, and the length of its value."""


def count_fitting(sizes: list[int], bytes_max: int) -> int:
    """Returns how many items from the start of ``sizes`` fit into ``bytes_max`` together. The first item
    always counts, even if it is too large."""
    total = 0
    for count, size in enumerate(sizes):
        total += size
        if count and total > bytes_max:
            return count
    return len(sizes)


def count_fitting_keys(keys: Iterable[bytes]) -> int:
    """Returns how many of the first ``keys`` fit into the arguments of one request."""
    return count_fitting([len(key) + _KEY_OVERHEAD_BYTES for key in keys], _KEYS_BYTES_MAX)


def encode_page(rows: Iterable[tuple[bytes, bytes]], rows_max: int, bytes_max: int) -> bytes:
    """Encodes as many rows as fit into ``rows_max`` and ``bytes_max``, but at least one. Consumes one extra
    row to learn whether more follow."""
    parts = [b"\x00"]
    size = 0
    for count, (key, content) in enumerate(rows):
        size += _ROW_HEADER.size + len(key) + len(content)
        if count and (count == rows_max or size > bytes_max):
            parts[0] = b"\x01"
            break
        parts += (_ROW_HEADER.pack(len(key), len(content)), key, content)
    return b"".join(parts)


def decode_page(data: bytes) -> tuple[list[tuple[bytes, bytes]], bool]:
    """Returns the rows of a page and whether more follow. Raises ValueError or struct.error if the page is
    malformed."""
    rows: list[tuple[bytes, bytes]] = []
    offset = 1
    while offset < len(data):
        key_bytes, content_bytes = _ROW_HEADER.unpack_from(data, offset)
        offset += _ROW_HEADER.size
        end = offset + key_bytes + content_bytes
        if end > len(data):
            raise ValueError("a row runs beyond its page")
        rows.append((data[offset : offset + key_bytes], data[offset + key_bytes : end]))
        offset = end
    return rows, data[:1] == b"\x01"


def encode_series(contents: Iterator[bytes | None], bytes_max: int) -> bytes:
    """Encodes as many values as fit into ``bytes_max``, but at least one."""
    parts: list[bytes] = []
    size = 0
    for content in contents:
        size += _LENGTH.size + (0 if content is None else len(content))
        if parts and size > bytes_max:
            break
        parts.append(_MISSING_BYTES if content is None else _LENGTH.pack(len(content)) + content)
    return b"".join(parts)


def decode_series(data: bytes) -> list[bytes | None]:
    """Returns the values of a series, with None for a missing key. Raises ValueError or struct.error if the
    series is malformed."""
    contents: list[bytes | None] = []
    offset = 0
    while offset < len(data):
        (size,) = _LENGTH.unpack_from(data, offset)
        offset += _LENGTH.size
        if size == _MISSING:
            contents.append(None)
            continue
        if offset + size > len(data):
            raise ValueError("a content runs beyond its series")
        contents.append(data[offset : offset + size])
        offset += size
    return contents

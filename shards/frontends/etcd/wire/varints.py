"""Encodes and decodes protobuf varints, for the few messages that are so frequent that they are parsed and
encoded by hand."""

from __future__ import annotations

from quorate.shards.frontends.grpc.calls import Malformed


def varint(number: int) -> bytes:
    """Encodes an integer as a protobuf varint. A negative number takes ten bytes."""
    if 0 <= number < 0x80:
        return bytes((number,))
    number &= 0xFFFFFFFFFFFFFFFF
    out = bytearray()
    while number > 0x7F:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    out.append(number)
    return bytes(out)


def read_varint(data: bytes, offset: int) -> tuple[int, int]:
    """Decodes the varint that starts at ``offset``. Returns its value and the offset just after it."""
    number = shift = 0
    while True:
        if offset >= len(data) or shift > 63:
            raise Malformed("a number that does not end")
        byte = data[offset]
        offset += 1
        number |= (byte & 0x7F) << shift
        if byte < 0x80:
            return number & 0xFFFFFFFFFFFFFFFF, offset
        shift += 7

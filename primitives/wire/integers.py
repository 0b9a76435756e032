"""Encodes and decodes stored integers, so that state machines can add to them without the whole codec.

The bytes are those of ``codec.encode_value``: CBOR's deterministic form (RFC 8949, section 4.2.1). Major type
0 is ``n``, major type 1 is ``-1 - n``, each with the shortest argument.
"""

from __future__ import annotations

from typing import Final

from quorate.primitives.wire.limits import INT_MAX

_ARGUMENT_BYTES_BY_FORM: Final = {24: 1, 25: 2, 26: 4, 27: 8}
_MIN_ARGUMENT_BY_FORM: Final = {24: 24, 25: 1 << 8, 26: 1 << 16, 27: 1 << 32}
"""For each form (the low five bits of the first byte), the lowest argument that does not fit into a shorter
form."""


def encode_integer(number: int) -> bytes:
    """Encodes a signed 64-bit integer as a value."""
    major, argument = (0x00, number) if number >= 0 else (0x20, -1 - number)
    if argument < 24:
        return bytes((major | argument,))
    for form, size in _ARGUMENT_BYTES_BY_FORM.items():
        if argument < 1 << (8 * size):
            return bytes((major | form,)) + argument.to_bytes(size, "big")
    raise ValueError("an integer beyond 64 bits")


def decode_integer(value: bytes) -> int | None:
    """Returns the integer that ``value`` encodes, or None if it is another kind of value."""
    if not value or value[0] >= 0x40:
        return None
    form = value[0] & 0x1F
    if form < 24:
        argument = form
    elif form not in _ARGUMENT_BYTES_BY_FORM or len(value) != 1 + _ARGUMENT_BYTES_BY_FORM[form]:
        return None
    else:
        argument = int.from_bytes(value[1:], "big")
        if argument < _MIN_ARGUMENT_BY_FORM[form]:
            return None
    if argument > INT_MAX or (form < 24 and len(value) != 1):
        return None
    return argument if value[0] < 0x20 else -1 - argument

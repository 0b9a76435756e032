"""Argument checks that state machines share, and the error results for arguments that fail them."""

from __future__ import annotations

from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.wire.limits import ENCODED_KEY_BYTES_MAX, PAGE_ROWS_MAX, VALUE_BYTES_MAX
from quorate.primitives.wire.operations import Result

CONDITION: Final[Result] = (Code.CONDITION, b"")
PENDING: Final[Result] = (Code.PENDING, b"")
BAD_ARGS: Final[Result] = (Code.BAD_REQUEST, b"not the arguments of this operation")
BAD_KEY: Final[Result] = (Code.BAD_REQUEST, b"not a key")
BAD_VALUE: Final[Result] = (Code.BAD_REQUEST, b"not a value, or not values of these lengths")
TOO_LARGE: Final[Result] = (Code.TOO_LARGE, b"the command carries too much")


def add_article(noun: str) -> str:
    """Returns the noun with its article: ``a map``, ``an election``."""
    return f"{'an' if noun[:1] in 'aeiou' else 'a'} {noun}"


def bad_op(name: str) -> Result:
    """Returns the error result for an operation that the type ``name`` does not have."""
    return Code.BAD_REQUEST, f"not an operation of {add_article(name)}".encode()


def is_int_within(number: Any, least: int, most: int) -> bool:
    """Returns whether ``number`` is an int from ``least`` to ``most``."""
    return type(number) is int and least <= number <= most


def is_key(key: Any) -> bool:
    """Returns whether ``key`` can be an encoded key; see ``codec.encode_key``."""
    return type(key) is bytes and 0 < len(key) <= ENCODED_KEY_BYTES_MAX


def is_page_request(args: list[Any]) -> bool:
    """Returns whether ``args`` are valid as the arguments ``[after, rows, values]`` of a query for a page.
    The state machine checks ``after`` itself."""
    return len(args) == 3 and is_int_within(args[1], 1, PAGE_ROWS_MAX) and type(args[2]) is bool


def split_values(body: bytes, lengths: list[Any], values_max: int) -> list[bytes] | Result:
    """Splits ``body`` into values of the given ``lengths``. Returns an error result if the lengths do not
    match the body, the body is too large, or there are more than ``values_max`` values."""
    if len(lengths) > values_max or len(body) > VALUE_BYTES_MAX:
        return TOO_LARGE
    if not all(is_int_within(length, 1, len(body)) for length in lengths) or sum(lengths) != len(body):
        return BAD_VALUE
    values: list[bytes] = []
    start = 0
    for length in lengths:
        values.append(body[start : start + length])
        start += length
    return values

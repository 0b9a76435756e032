"""Makes valid arguments for each described operation, and arguments with one mistake.

The mistakes are defined here again for each kind of argument, so that a test finds a description that permits
too much. A new kind of argument needs its lines in ``_WRONG`` and ``right_argument``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, Final

from quorate.primitives.replicated.sorted_entries import Prefix
from quorate.primitives.types.etcd.wire import (
    EtcdPut,
    EtcdRange,
    EtcdTransaction,
    encode_keys,
    encode_range,
    encode_transaction,
)
from quorate.primitives.types.map.machine import MapMachine, QueryOp
from quorate.primitives.types.tree.machine import NodePath
from quorate.primitives.wire.codec import encode_key, encode_value, pack
from quorate.primitives.wire.limits import ENCODED_KEY_BYTES_MAX, INT_MIN, NAME_BYTES_MAX
from quorate.primitives.wire.operations import (
    Argument,
    Body,
    Boolean,
    Bytes,
    Flags,
    Key,
    Length,
    Name,
    Number,
    Operation,
    Text,
)
from quorate.primitives.wire.transaction_records import Part, PartKind, encode_parts

KEY: Final = encode_key("key")
NODE: Final = encode_key("key\0")
VALUE: Final = encode_value(7)
_REQUESTS: Final = {
    "TRANSACT": encode_transaction(EtcdTransaction((), (EtcdPut(b"key"),))),
    "READ": encode_transaction(EtcdTransaction()),
    "RANGE": encode_range(EtcdRange(b"key")),
    "COUNT": encode_keys(b"key", b""),
    "LEASE_KEYS": encode_keys(b""),
}
"""The bodies of operations on etcd's key spaces."""
_MALFORMED_KEYS: Final = (
    b"",
    b"\0",
    b"\1",
    b"\1\0\0\0\7",
    b"\1" + bytes(9),
    b"\3\xff",
    b"\3\xc0\x80",
    b"\3\xed\xa0\x80",
    b"\4key",
    b"key",
    b"\2" + bytes(ENCODED_KEY_BYTES_MAX),
    b"\3" + b"k" * ENCODED_KEY_BYTES_MAX,
)
_NO_NUMBERS: Final = ("1", b"1", True, [1], 1.5)

Arguments = tuple[str, list[Any], bytes]
"""The mistake in words, the arguments and the body."""


def _wrong_numbers(argument: Number) -> Iterator[Any]:
    yield from _NO_NUMBERS
    if not argument.or_none:
        yield None
    if argument.least > INT_MIN:
        yield argument.least - 1
    yield argument.most + 1


def _wrong_flags(argument: Flags) -> Iterator[Any]:
    yield from (*_NO_NUMBERS, None, -1)
    yield from (1 << bit for bit in range(9) if 1 << bit not in argument.flags)


def _wrong_bytes(argument: Bytes) -> Iterator[Any]:
    yield from ("text", 1, None, bytes(argument.most + 1))
    if argument.least > 1 or (argument.least and not argument.or_none):
        yield bytes(argument.least - 1)


def _wrong_names(argument: Name) -> Iterator[Any]:
    yield from (b"name", 1, None, "a\nb", "e\u0301", "n" * (NAME_BYTES_MAX + 1))
    if argument.name != "namespace":
        yield ""


_WRONG: Final[dict[type[Argument], Callable[[Any], Iterator[Any]]]] = {
    Number: _wrong_numbers,
    Length: _wrong_numbers,
    Flags: _wrong_flags,
    Boolean: lambda argument: iter((0, 1, None, "true")),
    Key: lambda argument: iter((*_MALFORMED_KEYS, "key", 1, None)),
    Bytes: _wrong_bytes,
    Text: lambda argument: iter((b"text", 1, None)),
    Name: _wrong_names,
    Prefix: lambda argument: iter((*_MALFORMED_KEYS, encode_key(7), KEY + bytes(1010), "key", 1, None)),
    NodePath: lambda argument: iter(
        (
            *_MALFORMED_KEYS,
            KEY,
            NODE + b"\0",
            "/key",
            1,
            None,
            *(() if argument.or_top else (encode_key(""),)),
        )
    ),
}


def right_argument(argument: Argument) -> Any:
    """Returns a valid argument."""
    if isinstance(argument, Length):
        return len(VALUE)
    if isinstance(argument, Number):
        if argument.name == "type":
            return MapMachine.TYPE
        return 0 if argument.only_with or argument.not_with else max(argument.least, 1)
    if isinstance(argument, Bytes):
        return KEY if argument.least <= len(KEY) <= argument.most else bytes(argument.most)
    if argument.name == "namespace":
        return ""
    found: dict[type[Argument], Any] = {Flags: 0, Boolean: False, Key: KEY, Text: "", Name: "name"}
    found |= {Prefix: KEY, NodePath: NODE}
    return found[type(argument)]


def right(operation: Operation) -> tuple[list[Any], bytes]:
    """Returns valid arguments and a valid body, including the optional ones."""
    args = [right_argument(argument) for argument in (*operation.arguments, *operation.each)]
    steps = encode_parts([Part(1, MapMachine.TYPE, QueryOp.SIZE, PartKind.QUERY, [], b"")])
    if operation.name in ("TRANSACT", "PREPARE", "COMMIT") and operation.deferred:  # Those of the catalog.
        return args, steps
    if operation.name == "COMMIT_ALL":
        return [1, 1, len(steps), 2, 1, len(steps)], 2 * steps
    if operation.body == Body.VALUE:
        return args, _REQUESTS.get(operation.name.removesuffix("_KEPT").removesuffix("_LARGE"), VALUE)
    if operation.body == Body.VALUES:
        return args, VALUE
    return args, 2 * VALUE if operation.body == Body.OLD_AND_NEW else b""


def wrong(operation: Operation) -> Iterator[Arguments]:
    """Yields arguments and bodies with one mistake each."""
    args, body = right(operation)
    for at, argument in enumerate((*operation.arguments, *operation.each)):
        for item in _WRONG[type(argument)](argument):
            if type(item) is not int or -(1 << 63) <= item < 1 << 64:
                yield f"{argument.name} {item!r:.40}", [*args[:at], item, *args[at + 1 :]], body
    yield "one argument more", [*args, None], body
    if args and not _may_have(operation, len(args) - 1):
        yield "one argument less", args[:-1], body
    if operation.each:
        first, each = args[: len(operation.arguments)], args[len(operation.arguments) :]
        times = operation.most + 1
        yield "too many arguments", first + each * times, body * times
    if operation.body in (Body.VALUE, Body.VALUES, Body.OLD_AND_NEW):
        yield "no body", args, b""
    if operation.body in (Body.VALUES, Body.OLD_AND_NEW):
        yield "a body of another length", args, VALUE if operation.body == Body.OLD_AND_NEW else 2 * VALUE
    if operation.body in (Body.NOTHING, Body.COMPARED, Body.CONFIGURATION):
        yield "a body", args, VALUE
    if operation.body == Body.VALUE:
        yield "too large a body", args, bytes(operation.body_bytes_max + 1)


def _may_have(operation: Operation, count: int) -> bool:
    first = len(operation.arguments)
    if operation.each and count >= first:
        times, rest = divmod(count - first, len(operation.each))
        return not rest and times >= operation.least
    return count in operation.counts


def other_encodings(args: list[Any]) -> Iterator[tuple[str, bytes]]:
    """Yields other encodings of the same arguments."""
    packed = pack(args)
    count = len(args)
    head = 1 if count < 24 else 2
    yield "a longer head of the array", b"\x99" + count.to_bytes(2, "big") + packed[head:]
    yield "trailing bytes", packed + b"\0"
    yield "cut short", packed[:-1]
    yield "an array without its length", b"\x9f" + packed[head:] + b"\xff"
    yield "a map", b"\xa0"
    if args and type(args[0]) is bytes and len(args[0]) < 24:
        yield "a longer head of bytes", packed[:1] + b"\x58" + bytes((len(args[0]),)) + packed[2:]
    if args and type(args[0]) is int and 0 <= args[0] < 24:
        yield "a longer number", packed[:1] + b"\x18" + packed[1:]

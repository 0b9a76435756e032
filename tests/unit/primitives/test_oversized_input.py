"""Input that is far above a limit is refused before it is copied or encoded."""

from __future__ import annotations

import tracemalloc
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

import pytest

from quorate import EtcdPut, Put
from quorate.primitives.errors import TooLarge
from quorate.primitives.types.machine.values import encode_arguments
from quorate.primitives.wire.codec import decode_value, encode_user_value
from quorate.primitives.wire.limits import VALUE_BYTES_MAX
from quorate.router.client.openers import Openers
from tests.helpers.local_group import Group
from tests.helpers.local_port import LocalPort

MEMORY_BYTES_MAX = 20 * 10**6
BLOB = bytes(10**6)
COPIES = 2 * MEMORY_BYTES_MAX // len(BLOB)


class Blob(bytes):
    """A subclass, which the codec copies."""


@dataclass
class Album:
    photos: list[bytearray]


async def call_machine(*arguments: Any) -> None:
    encode_arguments(arguments, {})


def put(value: Any, **options: Any) -> Callable[[Openers, str], Awaitable[Any]]:
    return lambda client, _: client.map("m", **options).put("k", value)


CALLS: dict[str, Callable[[Openers, str], Awaitable[Any]]] = {
    "list": put([BLOB] * COPIES),
    "dict": put(dict.fromkeys(map(str, range(COPIES)), BLOB)),
    "keys of dicts": put([{BLOB.decode(): 1}] * COPIES),
    "nested lists": put([BLOB, BLOB, [[None] * 10**5] * 400]),
    "subclass": put([Blob(BLOB)] * COPIES),
    "typed list": put([BLOB] * COPIES, type=list[bytes]),
    "typed record": put(Album([bytearray(BLOB)] * COPIES), type=Album),
    "typed nested lists": put([bytearray(BLOB)] * 2 + [[None] * 10**5] * 40, type=list[Any]),
    "text": lambda client, text: client.value("v").set(text),
    "key": lambda client, text: client.map("m").get(text),
    "name": lambda client, text: client.map(text).get("k"),
    "sought value": lambda client, _: client.list("l").index([BLOB] * COPIES),
    "arguments": lambda *_: call_machine(*[BLOB] * COPIES),
    "typed arguments": lambda *_: call_machine(Album([bytearray(BLOB)] * COPIES)),
    "steps": lambda client, _: client.kv("k").transact([], [Put("k", BLOB)] * 200),
    "etcd's steps": lambda client, _: client.etcd().transact([], [EtcdPut(b"k", BLOB)] * COPIES),
}


@pytest.mark.parametrize("case", CALLS)
async def test_a_refusal_takes_little_memory(case: str) -> None:
    client, text = Openers("", LocalPort(Group())), "é" * MEMORY_BYTES_MAX
    tracemalloc.start()
    try:
        with pytest.raises(TooLarge, match="at most"):
            await CALLS[case](client, text)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < MEMORY_BYTES_MAX


@pytest.mark.parametrize(
    "value", [[None] * (VALUE_BYTES_MAX - 5), [Blob(VALUE_BYTES_MAX - 6)]], ids=["many", "long"]
)
def test_a_value_of_the_largest_size_is_accepted(value: Any) -> None:
    data = encode_user_value(value)
    assert len(data) == VALUE_BYTES_MAX
    assert decode_value(data) == value

"""Calls that need no task get the same as from the general way."""

from __future__ import annotations

import contextlib
import struct
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as some

from quorate.primitives.types.etcd.wire import (
    HEAD,
    PAGE,
    EtcdPage,
    EtcdTransaction,
    decode_page,
    encode_range,
    encode_transaction,
)
from quorate.shards.frontends.etcd.direct import encode_page_entries, parse_simple_put, parse_simple_range
from quorate.shards.frontends.etcd.wire.messages import Malformed, decode, encode
from quorate.shards.frontends.etcd.wire.translation import encode_entries, put_of, range_of

KEYS = some.binary(max_size=200)
VALUES = some.sampled_from([b"", b"x", bytes(127), bytes(128), bytes(70_000)])
NUMBERS = some.integers(-(1 << 63), (1 << 63) - 1)
PUTS = some.fixed_dictionaries(
    {}, optional={"key": KEYS, "value": VALUES, "lease": NUMBERS, "prev_kv": some.booleans()}
)
RANGES = some.fixed_dictionaries(
    {},
    optional={
        "key": KEYS,
        "range_end": KEYS,
        "revision": NUMBERS,
        "serializable": some.booleans(),
        "keys_only": some.booleans(),
        "count_only": some.booleans(),
        "limit": some.integers(0, 3),
        "sort_order": some.integers(0, 2),
    },
)


@given(PUTS)
def test_a_plain_put_becomes_the_same_transaction(request: dict[str, Any]) -> None:
    data = encode("PutRequest", request)
    found = parse_simple_put(data)
    assert (found is None) is request.get("prev_kv", False)
    step = put_of(decode("PutRequest", data))
    assert found in (None, encode_transaction(EtcdTransaction(then=(step,))))


@given(RANGES)
def test_a_plain_range_is_the_same(request: dict[str, Any]) -> None:
    data = encode("RangeRequest", request)
    found = parse_simple_range(data)
    is_plain = request.get("key") and not request.get("limit") and not request.get("sort_order")
    assert (found is not None) is bool(is_plain and request.get("revision", 0) >= 0)
    if found is not None:
        asked = encode_range(range_of(decode("RangeRequest", data)))
        assert found == (asked, request.get("serializable", False))


def general_put(data: bytes) -> bytes:
    return encode_transaction(EtcdTransaction(then=(put_of(decode("PutRequest", data)),)))


def general_range(data: bytes) -> tuple[bytes, bool]:
    request = decode("RangeRequest", data)
    return encode_range(range_of(request)), request.serializable


@given(some.binary(max_size=50))
def test_whatever_else_comes_is_left_to_the_general_way(data: bytes) -> None:
    """A plain request is read directly. Any bytes are either left, or read as the general way reads them."""
    plain, unknown_field = b"\x0a\x01k", b"\x7a" + bytes([len(data)]) + data
    for read, general in ((parse_simple_put, general_put), (parse_simple_range, general_range)):
        assert read(plain) == general(plain)
        assert read(plain + unknown_field) is None
        for message in (data, plain + data):
            try:
                found = read(message)
            except Malformed:
                continue
            assert found is None or found == general(message)


@given(some.lists(some.tuples(KEYS, VALUES, some.integers(1, 1 << 62), NUMBERS), max_size=4))
def test_entries_are_told_alike(entries: list[tuple[bytes, bytes, int, int]]) -> None:
    page = PAGE.pack(len(entries), 0)
    for key, value, revision, lease in entries:
        head = HEAD.pack(revision, 1, revision // 2 + 1, lease)
        page += b"".join((head, struct.pack(">I", len(key)), key, struct.pack(">I", len(value)), value))
    found = decode_page(page)
    assert isinstance(found, EtcdPage)
    kvs = b"".join(encode_page_entries(page, PAGE.size))
    assert encode_entries(b"\x12", found.entries, 1 << 20, values=True) == (kvs, len(entries))
    assert [one.key for one in decode("RangeResponse", kvs).kvs] == [entry[0] for entry in entries]


@pytest.mark.parametrize("data", [b"\x0a\x05ab", b"\x0a\xff", b"\x18"])
def test_cut_off_requests_are_not_served_directly(data: bytes) -> None:
    for read in (parse_simple_put, parse_simple_range):
        with contextlib.suppress(Malformed):
            assert read(data) is None

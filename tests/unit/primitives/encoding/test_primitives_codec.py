"""Bytes of envelopes, values, keys and names: what is refused, and that what is carried comes back."""

from __future__ import annotations

import math
import pickle
import struct
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any

import pytest
from cbor2 import dumps, loads
from hypothesis import given
from hypothesis import strategies as st

from quorate.primitives.errors import TooLarge
from quorate.primitives.wire.codec import (
    ENVELOPE_DEPTH_MAX,
    canonicalize,
    check_name,
    check_namespace,
    decode_key,
    decode_value,
    encode_key,
    encode_value,
    equals,
    has_key_order,
    pack,
    read_key,
    read_value,
    unpack,
)
from quorate.primitives.wire.limits import (
    ENVELOPE_BYTES_MAX,
    INT_MAX,
    INT_MIN,
    KEY_BYTES_MAX,
    NAME_BYTES_MAX,
    VALUE_BYTES_MAX,
    VALUE_DEPTH_MAX,
)
from quorate.primitives.wire.unreadable import Unreadable

pytestmark = pytest.mark.slow
ZONES = st.integers(-14 * 60, 14 * 60).map(lambda minutes: timezone(timedelta(minutes=minutes)))
SCALARS = (
    st.none()
    | st.booleans()
    | st.integers(INT_MIN, INT_MAX)
    | st.floats(allow_nan=False)
    | st.text(st.characters(exclude_categories=["Cs"]))
    | st.binary()
    | st.datetimes(timezones=ZONES)
)
TEXT = st.text(st.characters(exclude_categories=["Cs"]), max_size=8)
VALUES = st.recursive(
    SCALARS,
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(TEXT, inner, max_size=4),
    max_leaves=12,
)
KEYS = TEXT | st.binary(max_size=20) | st.integers(INT_MIN, INT_MAX)


def _nested(depth: int) -> list[Any]:
    value: list[Any] = []
    for _ in range(depth - 1):
        value = [value]
    return value


@given(VALUES)
def test_values_survive_encoding_and_decoding(value: Any) -> None:
    assert decode_value(encode_value(value)) == value


def _shuffled(value: Any, random: Any) -> Any:
    """An equal value whose dicts have their keys in another order."""
    if type(value) is list:
        return [_shuffled(part, random) for part in value]
    if type(value) is not dict:
        return value
    items = [(key, _shuffled(part, random)) for key, part in value.items()]
    random.shuffle(items)
    return dict(items)


@given(VALUES)
def test_dicts_keep_the_order_of_their_keys(value: Any) -> None:
    assert [*_keys(decode_value(encode_value(value)))] == [*_keys(value)]


def _keys(value: Any) -> Iterator[str]:
    """All keys of dicts in a value, in order."""
    if type(value) is dict:
        yield from value
    for part in value.values() if type(value) is dict else value if type(value) is list else ():
        yield from _keys(part)


@given(VALUES)
def test_but_for_the_order_of_keys_values_are_in_deterministic_form(value: Any) -> None:
    data, sorted_data = encode_value(value), dumps(value, canonical=True)
    assert len(data) == len(sorted_data)
    assert dumps(loads(data), canonical=True) == sorted_data
    if not has_key_order(value):
        assert data == sorted_data


@pytest.mark.parametrize("number", [1.5, 0.1, 1e300, 2.0**-149, 2.0**-24, 2.0**127, -0.0, math.nan, math.inf])
def test_floats_in_dicts_take_as_few_bytes_as_elsewhere(number: float) -> None:
    data = encode_value(number)
    assert data == dumps(number, canonical=True)
    assert encode_value({"b": number, "a": [number]}) == b"\xa2\x61b" + data + b"\x61a\x81" + data


@given(VALUES, st.randoms())
def test_values_are_equal_whatever_the_order_of_keys(value: Any, random: Any) -> None:
    other = encode_value(_shuffled(value, random))
    assert equals(encode_value(value), other)
    assert equals(dumps(value, canonical=True), other)  # which older releases stored
    assert has_key_order(value) or encode_value(value) == other


@given(VALUES)
def test_the_canonical_form_has_the_keys_of_dicts_in_order(value: Any) -> None:
    assert canonicalize(encode_value(value)) == dumps(value, canonical=True)


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xa2",
        b"\xa2\x61b\x01\x61a",
        b"\xa2\x61b\x01\x61a\x02x",
        b"\xbb" + b"\xff" * 9,
        b"\xbf\xa2\xff",
        b"\x82\xa2",
        b"\x81" * 30 + b"\xa2\x61b\x01\x61a\x02",
        b"\xa2\x61b\x01\x61a\x5a\xff\xff",
    ],
)
def test_bytes_without_a_canonical_form_stay_as_they_are(data: bytes) -> None:
    assert canonicalize(data) == data


def test_the_canonical_form_does_not_depend_on_what_a_release_can_decode() -> None:
    """Python reads hour 24 in some versions only. Replicas store digests of the canonical form."""
    day, first, last = b"\xc0\x74" + b"2026-01-01T24:00:00Z", b"\x61a\x01", b"\x61b"
    assert canonicalize(b"\xa2" + last + day + first) == b"\xa2" + first + last + day


@given(VALUES, VALUES)
def test_values_that_differ_otherwise_are_not_equal(value: Any, other: Any) -> None:
    same = dumps(value, canonical=True) == dumps(other, canonical=True)
    assert equals(encode_value(value), encode_value(other)) == same


@pytest.mark.parametrize(("value", "other"), [(1, True), (1, 1.0), (0.0, -0.0), ("a", b"a"), (0, False)])
def test_equality_of_dicts_distinguishes_types(value: Any, other: Any) -> None:
    assert not equals(encode_value({"a": value, "b": 2}), encode_value({"b": 2, "a": other}))


def test_bytes_that_are_no_value_equal_only_themselves() -> None:
    assert equals(b"\xa2", b"\xa2")
    assert not equals(b"\xff\xff", b"\xfe\xff")


@pytest.mark.parametrize("data", [b"\x09x", b"\x03\xff", b"\x01", b"k"])
def test_a_malformed_key_is_returned_as_unreadable(data: bytes) -> None:
    key = read_key(data)
    assert isinstance(key, Unreadable)
    assert (key.data, encode_key(key)) == (data, data)


def test_an_unreadable_value_can_be_copied() -> None:
    unread = read_value(b"\xff").named("the value of 'k'", "remove it")
    again = pickle.loads(pickle.dumps(unread))
    assert (str(again), again.data, again.reason) == (str(unread), b"\xff", unread.reason)
    assert str(unread) == f"the value of 'k' cannot be read: {unread.reason}; remove it"


class _Text(str):
    pass


@pytest.mark.parametrize(
    ("value", "part"),
    [
        ((1, 2), "the value is of type tuple, which cannot be stored: convert it to"),
        ({1, 2}, "set"),
        (Decimal(1), "Decimal"),
        (bytearray(b"a"), "bytearray"),
        (_Text("a"), "_Text"),
        (1 << 63, "beyond 64 bits: store it as a str"),
        (-(1 << 63) - 1, "beyond 64 bits"),
        ([0, {"a": [1, 1 << 64]}], "the value's part [1]['a'][1]"),
        ({"a": {"b": {1: 2}}}, "the value's part ['a']['b'] has a key of type int"),
        (datetime(2020, 1, 1), "without a time zone: add one, as in datetime.now(UTC)"),
        (datetime(2020, 1, 1, tzinfo=timezone(timedelta(seconds=30))), "whole minutes"),
        ("\ud800", "cannot be stored"),
        (["\ud800"], "cannot be stored"),
    ],
)
def test_unsupported_values_raise_a_type_error_that_names_the_part(value: Any, part: str) -> None:
    with pytest.raises(TypeError) as caught:
        encode_value(value)
    assert part in str(caught.value)


def test_depth_and_size_of_values_are_bounded_both_ways() -> None:
    deepest = _nested(VALUE_DEPTH_MAX)
    assert decode_value(encode_value(deepest)) == deepest
    with pytest.raises(TooLarge):
        encode_value([deepest])
    with pytest.raises(ValueError, match="deep"):
        decode_value(dumps([deepest]))
    with pytest.raises(TooLarge):
        encode_value(_nested(10_000))
    assert len(encode_value(b"a" * (VALUE_BYTES_MAX - 5))) == VALUE_BYTES_MAX
    with pytest.raises(TooLarge):
        encode_value(b"a" * VALUE_BYTES_MAX)


@pytest.mark.parametrize(
    "leaf", [1, None, "text", b"bytes", b"quorate!", datetime(2020, 1, 1, tzinfo=UTC), [], {}], ids=repr
)
def test_values_of_the_greatest_depth_survive_encoding_and_decoding(leaf: Any) -> None:
    levels = VALUE_DEPTH_MAX - (leaf in ([], {}))
    lists, dicts = leaf, leaf
    for _ in range(levels):
        lists, dicts = [lists], {"a": dicts}
    assert decode_value(encode_value(lists)) == lists
    assert decode_value(encode_value(dicts)) == dicts
    for beyond in ([lists], {"a": dicts}):
        with pytest.raises(TooLarge):
            encode_value(beyond)
        with pytest.raises(ValueError, match="deep"):
            decode_value(dumps(beyond, canonical=True))


def test_a_cyclic_value_is_too_large() -> None:
    value: list[Any] = []
    value.append(value)
    with pytest.raises(TooLarge):
        encode_value(value)


@pytest.mark.parametrize(
    "data", ["f7", "e5", "f8ff", "1bffffffffffffffff", "a10102", "a2616101616102", "0102", ""]
)
def test_a_value_that_no_client_makes_is_refused(data: str) -> None:
    with pytest.raises(ValueError):
        decode_value(bytes.fromhex(data))


@pytest.mark.parametrize("data", ["c001", "c06161", "c074" + b"2013-03-21T20:04:00 ".hex(), "c11a514b67b0"])
def test_of_dates_only_the_text_form_with_a_zone_is_read(data: str) -> None:
    with pytest.raises(ValueError):
        decode_value(bytes.fromhex(data))


@given(st.lists(st.none() | st.booleans() | st.integers(INT_MIN, (1 << 64) - 1) | st.binary() | TEXT))
def test_envelopes_survive_encoding_and_decoding(items: list[Any]) -> None:
    assert unpack(pack(items)) == items


@pytest.mark.parametrize(
    ("data", "what"),
    [
        ("8001", "something behind it"),
        ("80f6", "something behind it"),
        ("8148" + b"quorate!".hex() + "00", "something behind it, and the mark inside"),
        ("8048" + b"quorate!".hex(), "the mark behind it"),
        ("805808" + b"quorate!".hex(), "the mark behind it, another way"),
        ("8201", "a missing item"),
        ("8145", "a missing end"),
        ("", "nothing"),
        ("01", "no array"),
        ("a0", "no array"),
        ("9fff", "an indefinite array"),
        ("817f6161ff", "an indefinite text"),
        ("81bfff", "an indefinite map"),
        ("81a201020103", "duplicate keys"),
        ("81a2010201f5", "duplicate keys behind"),
        ("81a1f501", "a key of another type"),
        ("81a18001", "a list as a key"),
        ("81f7", "undefined"),
        ("81e5", "a simple value"),
        ("8181f8ff", "a simple value inside"),
        ("81ff", "a break"),
        ("811c", "a reserved length"),
        ("8161ff", "no UTF-8"),
        ("9b7fffffffffffffff", "a length beyond all"),
        ("81bb7fffffffffffffff", "a length beyond all"),
    ],
)
def test_an_envelope_that_pack_does_not_make_is_refused(data: str, what: str) -> None:
    with pytest.raises(ValueError):
        unpack(bytes.fromhex(data))


NEARLY_SHORT = st.binary(max_size=24).map(lambda data: bytes((0x81, 0x40 + len(data))) + data)


@given(st.binary(max_size=40) | NEARLY_SHORT)
def test_an_envelope_is_read_as_cbor_says_or_refused(data: bytes) -> None:
    try:
        items = unpack(data)
    except ValueError:
        return
    assert items == loads(data)


@pytest.mark.parametrize("items", [[], *([n] for n in range(-1, 26))])
def test_the_short_encoding_of_a_small_number_equals_that_of_cbor2(items: list[int]) -> None:
    data = dumps(items, canonical=True)
    assert pack(items) == data
    unpack(data).append("changed by whoever asked")
    assert unpack(data) == items


@pytest.mark.parametrize("size", [0, 1, 22, 23, 24, 25, 255, 256])
def test_the_short_encoding_of_one_byte_string_equals_that_of_cbor2(size: int) -> None:
    items = [b"x" * size]
    assert pack(items) == dumps(items, canonical=True)
    assert unpack(pack(items)) == items
    with pytest.raises(ValueError):
        unpack(pack(items) + b"\x00")


@pytest.mark.parametrize("size", [0, 1, 22, 23, 24, 25, 26, 254, 255, 256, 257, 258, 70_000])
@pytest.mark.parametrize("letter", [b"x", "x", "ß"])
def test_the_short_encoding_of_a_string_value_equals_that_of_cbor2(size: int, letter: bytes | str) -> None:
    value = letter * size
    data = encode_value(value)
    assert data == dumps(value, canonical=True)
    assert decode_value(data) == value
    for damaged in (data + b"x", data[:-1]):
        with pytest.raises(ValueError):
            decode_value(damaged)


@given(st.binary(min_size=1, max_size=300))
def test_a_value_of_text_that_is_not_unicode_is_refused(text: bytes) -> None:
    data = dumps("x" * len(text))[: -len(text)] + text
    try:
        expected = text.decode()
    except UnicodeDecodeError:
        with pytest.raises(ValueError, match="not the CBOR expected"):
            decode_value(data)
    else:
        assert decode_value(data) == expected


def test_an_envelope_may_hold_the_mark() -> None:
    assert unpack(pack([b"quorate!", "quorate!"])) == [b"quorate!", "quorate!"]


@pytest.mark.parametrize("leaf", [1, b"quorate!", [], {}])
def test_an_envelope_is_nested_exactly_as_deep_as_its_limit(leaf: Any) -> None:
    assert ENVELOPE_DEPTH_MAX == 3, "another limit changes the effect of old log entries"
    assert unpack(dumps([[[leaf]]])) == [[[leaf]]]
    with pytest.raises(ValueError, match="depth"):
        unpack(dumps([[[[leaf]]]]))


def test_the_size_of_envelopes_is_bounded() -> None:
    with pytest.raises(ValueError, match="bytes"):
        unpack(dumps([b"a" * ENVELOPE_BYTES_MAX]))
    with pytest.raises(TooLarge):
        pack([b"a" * ENVELOPE_BYTES_MAX])


def _tagged(tag: int, payload: bytes) -> bytes:
    if tag < 24:
        return bytes((0xC0 | tag,)) + payload
    return (bytes((0xD8, tag)) if tag < 256 else struct.pack(">BI", 0xDA, tag)) + payload


PAYLOADS = [bytes.fromhex(data) for data in ("01", "60", "40", "80", "820102", "a0", "447f000001")]
PAYLOADS.append(b"\x50" + bytes(16))


@pytest.mark.parametrize("tags", [range(1100), [43000, 55799, 55800, 65535, 1 << 31]])
def test_every_tag_is_refused_in_envelopes_and_values(tags: Any) -> None:
    for tag in tags:
        for payload in [*PAYLOADS, b"\x74" + b"2013-03-21T20:04:00Z"]:
            with pytest.raises(ValueError):
                unpack(b"\x81" + _tagged(tag, payload))
            if tag != 0 or payload[0] != 0x74:
                with pytest.raises(ValueError):
                    decode_value(b"\x81" + _tagged(tag, payload))


def test_shared_references_do_not_make_cycles() -> None:
    cyclic = bytes.fromhex("d81c81d81d00")
    assert isinstance(loads(cyclic), list)  # cbor2 by itself makes one
    for decode in (unpack, decode_value):
        with pytest.raises(ValueError):
            decode(cyclic)


def test_a_datetime_keeps_its_instant_and_offset() -> None:
    moment = datetime(2026, 2, 3, 4, 5, 6, 7, tzinfo=timezone(timedelta(hours=5, minutes=30)))
    again = decode_value(encode_value([moment, moment.astimezone(UTC)]))
    assert again[0].isoformat() == moment.isoformat()
    assert again[1].utcoffset() == timedelta(0)


@given(KEYS)
def test_keys_survive_encoding_and_decoding(key: Any) -> None:
    assert decode_key(encode_key(key)) == key


@given(st.lists(TEXT) | st.lists(st.binary()) | st.lists(st.integers(INT_MIN, INT_MAX)))
def test_encoded_keys_sort_as_the_keys_do(keys: list[Any]) -> None:
    assert sorted(keys, key=encode_key) == sorted(keys)


@pytest.mark.parametrize("key", [True, None, 1.5, (1,), 1 << 63, "\ud800", bytearray(b"a")])
def test_other_keys_are_type_errors(key: Any) -> None:
    with pytest.raises(TypeError):
        encode_key(key)


def test_keys_are_limited_in_size_and_not_normalized() -> None:
    assert decode_key(encode_key("e\u0301\n")) == "e\u0301\n"
    assert len(encode_key("a" * KEY_BYTES_MAX)) == KEY_BYTES_MAX + 1
    for key in ("a" * (KEY_BYTES_MAX + 1), b"a" * (KEY_BYTES_MAX + 1)):
        with pytest.raises(TooLarge):
            encode_key(key)


@pytest.mark.parametrize("data", [b"", b"\x00", b"\x01abc", b"\x03\xff", b"\x04a", b"\x02" + b"a" * 1025])
def test_bytes_of_no_key_are_refused(data: bytes) -> None:
    with pytest.raises(ValueError):
        decode_key(data)


def test_names_are_nfc_bounded_and_without_control_characters() -> None:
    assert check_name("e\u0301") == "\u00e9"
    assert check_name("a b/c") == "a b/c"
    assert check_namespace("") == ""
    refused = {"": "empty", "a\nb": "U\\+000A", "a\x7f": "U\\+007F", "\x85": "U\\+0085", "\ud800": "Unicode"}
    for name, what in refused.items():
        with pytest.raises(ValueError, match=what):
            check_name(name)
    assert check_name("\u00e9" * (NAME_BYTES_MAX // 2))
    with pytest.raises(TooLarge):
        check_name("\u00e9" * (NAME_BYTES_MAX // 2) + "a")
    with pytest.raises(TypeError):
        check_name(b"a")  # type: ignore[arg-type]  # that is what is refused


EDGES = [sign * (1 << bits) + by for sign in (1, -1) for bits in (0, 8, 16, 32, 62) for by in (-2, -1, 0, 1)]
FLAT = st.lists(
    st.booleans()
    | st.integers(-30, 30)
    | st.sampled_from([*EDGES, INT_MIN, INT_MAX, (1 << 64) - 1])
    | st.sampled_from([0, 1, 23, 24, 255, 256, 300]).map(bytes),
    max_size=25,
)


@given(FLAT)
def test_flat_envelopes_have_the_bytes_that_cbor2_gives_them(items: list[Any]) -> None:
    assert pack(items) == dumps(items, canonical=True)
    assert repr(unpack(pack(items))) == repr(items)


@given(st.lists(st.recursive(st.integers(-(2**63), 2**64 - 1), st.lists, max_leaves=30), max_size=4))
def test_envelopes_with_inner_lists_have_the_bytes_that_cbor2_gives_them(items: list[Any]) -> None:
    assert pack(items) == dumps(items, canonical=True)


@given(FLAT, st.data())
def test_a_flat_envelope_that_is_cut_or_too_long_is_refused(items: list[Any], data: st.DataObject) -> None:
    whole = pack(items)
    for wrong in (whole[: data.draw(st.integers(0, len(whole) - 1))], whole + b"\x01"):
        with pytest.raises(ValueError, match="CBOR"):
            unpack(wrong)

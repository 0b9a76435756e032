"""Compare-and-set of dicts with an older client, which sorts their keys: it matches what other clients
stored."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from cbor2 import dumps

from quorate.bench.load.micro.steps import GROUP, SESSION_ID, SLOT, SingleNode
from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.types.list.handle import List
from quorate.primitives.types.list.machine import Op, QueryOp
from quorate.primitives.types.map import machine as mapops
from quorate.primitives.types.map.handle import Map
from quorate.primitives.types.value.handle import Value
from quorate.primitives.types.value.machine import Op as ValueOp
from quorate.primitives.wire.codec import encode_key, encode_value
from quorate.primitives.wire.ids import CATALOG_ID, PrimitiveId
from quorate.primitives.wire.records import (
    CommandBatch,
    Query,
    Type,
    decode_answer,
    encode_batch,
    encode_query,
)
from quorate.primitives.wire.transaction_records import Part, PartKind, encode_parts
from quorate.router.wire.frames import HEADER_BYTES, FrameKind, encode_requests
from quorate.shards.replica.group import expected_values as comparing

HELD: Any = {"name": "x", "at": {"y": 1, "x": 2}, "age": 3}
OTHER: Any = {"name": "x", "at": {"y": 2, "x": 1}, "age": 3}
"""Encodes to bytes with the same length and the same sum."""
KEY = encode_key("k")
NEW = encode_value("new")


def in_order(given: Any) -> bytes:
    """The bytes that an older client sends."""
    return dumps(given, canonical=True)


class Stage:
    """A node, and a session that sends it records."""

    def __init__(self) -> None:
        self.node = SingleNode()
        self.session = self.node.session()
        self.map = self.session.map

    def record(self, type: int, primitive: PrimitiveId, op: int, args: list[Any], body: bytes) -> bytes:
        """A command with the next number."""
        return self.session._record(type, primitive, op, args, body)

    def ask(self, record: bytes) -> int:
        """The code of the answer."""
        (answer,) = self.node.ask([record])
        return decode_answer(answer).code

    def put(self, held: Any, key: bytes = KEY) -> None:
        """Stores an entry as a client of this release does."""
        assert self.ask(self.record(Map.TYPE, self.map, mapops.Op.PUT, [key], encode_value(held))) == Code.OK

    def get(self, key: bytes = KEY) -> bytes:
        """The stored bytes."""
        query = Query(SLOT, 1, self.map, 0, Map.TYPE, mapops.QueryOp.GET, 0, 0, [key], b"")
        (answer,) = self.node.ask([encode_query(query)])
        return answer[comparing.VALUE_OFFSET :]

    def replace(self, expected: Any, new: bytes = NEW, key: bytes = KEY) -> bytes:
        """The record by which an older client compares and sets the entry."""
        was = in_order(expected)
        return self.record(Map.TYPE, self.map, mapops.Op.COMPARE_AND_SET, [key, 0, len(was)], was + new)


@pytest.fixture
def stage() -> Stage:
    return Stage()


def _replace_entry(stage: Stage, expected: Any) -> int:
    return stage.ask(stage.replace(expected))


def _remove_entry(stage: Stage, expected: Any) -> int:
    args = [KEY, mapops.Flag.IF_VALUE, 0]
    return stage.ask(stage.record(Map.TYPE, stage.map, mapops.Op.REMOVE, args, in_order(expected)))


def _replace_value(stage: Stage, expected: Any) -> int:
    single = stage.session._open(Value.TYPE)
    assert stage.ask(stage.record(Value.TYPE, single, ValueOp.SET, [], encode_value(HELD))) == Code.OK
    was = in_order(expected)
    args = [0, len(was), False]
    return stage.ask(stage.record(Value.TYPE, single, ValueOp.COMPARE_AND_SET, args, was + NEW))


@pytest.mark.parametrize("call", [_replace_entry, _remove_entry, _replace_value])
def test_an_expected_dict_matches_in_any_order_of_keys(
    stage: Stage, call: Callable[[Stage, Any], int]
) -> None:
    assert in_order(HELD) != encode_value(HELD)
    stage.put(HELD)
    assert call(stage, OTHER) == Code.CONDITION
    assert stage.get() == encode_value(HELD)
    assert call(stage, HELD) == Code.OK
    if call is _replace_entry:
        assert stage.get() == NEW


def test_expected_dicts_in_a_batch_match_in_any_order_of_keys(stage: Stage) -> None:
    keys = [encode_key(number) for number in range(4)]
    for key in keys[:3]:
        stage.put(HELD, key)
    first = stage.session._sequence + 1
    stage.session._sequence += len(keys)
    expected = [in_order(given) for given in (HELD, OTHER, HELD, HELD)]
    news = [encode_value(number) for number in range(4)]
    record = encode_batch(
        CommandBatch(
            SESSION_ID,
            stage.session.number,
            SLOT,
            1,
            first,
            first - 1,
            stage.map,
            0,
            Map.TYPE,
            mapops.Op.COMPARE_AND_SET,
            (),
            [[key, 0, len(expected[0])] for key in keys],
            [was + new for was, new in zip(expected, news, strict=True)],
        )
    )
    stage.node.ask([record])
    assert [stage.get(key) for key in keys] == [news[0], encode_value(HELD), news[2], b""]


@pytest.mark.parametrize("written", [encode_value(HELD), in_order(HELD)])
@pytest.mark.parametrize("stored", [HELD, OTHER])
def test_a_step_expects_what_an_earlier_step_writes(stage: Stage, stored: Any, written: bytes) -> None:
    stage.put(stored)
    was, entry = in_order(HELD), (stage.map.revision, Map.TYPE)
    parts = [
        Part(*entry, mapops.Op.PUT, PartKind.COMMAND, [KEY], written),
        Part(*entry, mapops.Op.COMPARE_AND_SET, PartKind.COMMAND, [KEY, 0, len(was)], was + NEW),
    ]
    record = stage.record(Type.CATALOG, CATALOG_ID, CatalogOp.TRANSACT, [], encode_parts(parts))
    assert stage.ask(record) == Code.OK
    assert stage.get() == NEW


def test_a_repeated_compare_and_set_changes_nothing(stage: Stage) -> None:
    stage.put(HELD)
    record = stage.replace(HELD, encode_value(OTHER))
    first = stage.node.ask([record])
    assert decode_answer(first[0]).code == Code.OK
    stage.put(HELD)
    assert stage.node.ask([record]) == first
    assert stage.get() == encode_value(HELD)


def test_commands_wait_until_former_leaders_entries_are_applied(stage: Stage) -> None:
    """Before that, the state may lack writes that a client has read. Later commands wait as well, since
    commands are taken in order."""
    stage.put(OTHER)
    driver = stage.node.engine.groups[GROUP]
    put = stage.record(Map.TYPE, stage.map, mapops.Op.PUT, [KEY], encode_value(HELD))
    stage.node.engine.client_frame(1, FrameKind.OPS, encode_requests([(99, GROUP, put)])[HEADER_BYTES:])
    stage.node.round()
    driver.leadership.last_inherited = driver.applying.applied
    assert driver.log.last_index() == driver.leadership.last_inherited + 1
    records = [stage.replace(HELD), stage.record(Map.TYPE, stage.map, mapops.Op.PUT, [b"\x03l"], NEW)]
    answers = [*stage.node.ask(records), *stage.node.ask([])]
    assert [decode_answer(answer).code for answer in answers] == [Code.OK] * 3


def test_commands_wait_while_the_store_refuses_writes(stage: Stage) -> None:
    """The stored values cannot be read then."""
    stage.put(HELD)
    stage.node._disk.refusing = True
    stage.node.ask([stage.record(Map.TYPE, stage.map, mapops.Op.PUT, [b"\x03l"], NEW)])
    driver = stage.node.engine.groups[GROUP]
    assert stage.node.ask([stage.replace(HELD)]) == []
    assert len(driver.intake.proposals) == 1
    stage.node._disk.refusing = False
    answers = [*stage.node.ask([]), *stage.node.ask([])]
    assert [decode_answer(answer).code for answer in answers] == [Code.OK] * 2


@pytest.mark.interpreted
def test_comparisons_in_one_round_are_limited_in_bytes(stage: Stage, monkeypatch: pytest.MonkeyPatch) -> None:
    keys = [encode_key(number) for number in range(3)]
    for key in keys:
        stage.put(HELD, key)
    monkeypatch.setattr(comparing, "COMPARED_BYTES_PER_ROUND", 2 * len(in_order(HELD)))
    answers = stage.node.ask([stage.replace(HELD, key=key) for key in keys])
    assert [decode_answer(answer).code for answer in answers] == [Code.OK, Code.OK, Code.CONDITION]
    assert stage.ask(stage.replace(HELD, key=keys[2])) == Code.OK


def test_a_set_finds_a_dict_in_any_order_of_keys(stage: Stage) -> None:
    elements = stage.session._open(List.TYPE)
    for held in (OTHER, HELD):
        body = encode_value(held)
        assert stage.ask(stage.record(List.TYPE, elements, Op.APPEND, [len(body)], body)) == Code.OK
    query = Query(SLOT, 1, elements, 0, List.TYPE, QueryOp.FIND, 0, 0, [0], in_order(HELD))
    (answer,) = stage.node.ask([encode_query(query)])
    assert decode_answer(answer).result[:8] == bytes(7) + b"\x01"

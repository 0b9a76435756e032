"""Malformed records of a faulty client are refused before they are logged."""

from __future__ import annotations

from functools import cache, partial
from pathlib import Path
from typing import Any

import pytest
import trio

import quorate
from quorate.primitives.errors import Code, ProtocolError
from quorate.primitives.handles.handle import run_concurrently
from quorate.primitives.host.partitions.catalog import CatalogOp, create_arguments, decode_catalog_entry
from quorate.primitives.types.map.machine import Flag, MapMachine, Op, QueryOp
from quorate.primitives.types.queue.machine import QueueMachine
from quorate.primitives.wire.codec import decode_key, encode_key, encode_value, pack
from quorate.primitives.wire.ids import CATALOG_ID, PrimitiveId
from quorate.primitives.wire.pages import decode_page
from quorate.primitives.wire.records import (
    CommandBatch,
    Query,
    Type,
    encode_batch,
    encode_command,
    encode_command_head,
    encode_query,
    join_command,
)
from quorate.raftgroup.types import Index
from quorate.router.slots import partition_of_key, slot_of_partition
from quorate.shards.replica.interfaces.requests import Origin
from tests.fuzz.asking import GROUP, Asking
from tests.helpers.waiting import GUARD_S

TYPE = MapMachine.TYPE
VALUE = encode_value("value")
CANCEL = 2


@cache
def _stage() -> tuple[Asking, PrimitiveId]:
    """A cluster with a map, for all tests."""
    stage = Asking()
    return stage, stage.create(TYPE)


def _refuses(stage: Asking, record: bytes, *words: str) -> None:
    """Checks that the record is refused with these words, and not logged."""
    [answer] = stage.ask([record])
    assert (answer.code, answer.revision) == (Code.BAD_REQUEST, 0), answer
    for word in words:
        assert word in answer.result.decode()


def _keys(stage: Asking, primitive: PrimitiveId) -> list[Any]:
    query = Query(primitive.slot, 1, primitive, 0, TYPE, QueryOp.PAGE, 0, 0, [b"", 1000, False], b"")
    [answer] = stage.ask([encode_query(query)])
    return [decode_key(key) for key, _ in decode_page(answer.result)[0]]


@pytest.mark.parametrize("key", [b"key", b"\3\xff", b"\1\0", b""])
def test_an_entry_is_never_put_under_a_malformed_key(key: bytes) -> None:
    stage, primitive = _stage()
    _refuses(stage, encode_command(stage.next(primitive, TYPE, Op.PUT, [key], VALUE)), "key", key.hex())
    many = stage.next(primitive, TYPE, Op.PUT_MANY, [0, encode_key("k"), 1, key, 1], b"\1\1")
    _refuses(stage, encode_command(many), "key", key.hex())
    [put] = stage.ask([stage.command(primitive, TYPE, Op.PUT, [encode_key("right")], VALUE)])
    assert put.code == Code.OK
    assert _keys(stage, primitive) == ["right"]


@pytest.mark.parametrize(
    ("flags", "revision"),
    [(Flag.IF_VALUE, 0), (Flag.IF_ABSENT | Flag.IF_REVISION, 0), (Flag.PREVIOUS, 7), (0, 7), (32, 0)],
)
def test_a_put_with_a_condition_that_a_put_does_not_have_writes_nothing(flags: int, revision: int) -> None:
    stage, primitive = _stage()
    args = [encode_key("conditional"), 0, flags, revision]
    _refuses(stage, encode_command(stage.next(primitive, TYPE, Op.PUT, args, VALUE)), "map PUT")
    assert "conditional" not in _keys(stage, primitive)


@pytest.mark.parametrize(
    ("type_", "partitions", "configuration"),
    [
        (QueueMachine.TYPE, 0, b"many"),
        (QueueMachine.TYPE, 0, bytes(8)),
        (QueueMachine.TYPE, None, b""),
        (TYPE, 0, b"\1"),
        (99, 0, b""),
    ],
)
def test_nothing_is_created_that_its_type_cannot_be(
    type_: int, partitions: int | None, configuration: bytes
) -> None:
    stage, _ = _stage()
    name, slot = stage.name("odd")
    args, body = create_arguments("", name, type_, partitions, configuration)
    command = stage.next(CATALOG_ID, Type.CATALOG, CatalogOp.CREATE, args, body, slot=slot)
    _refuses(stage, encode_command(command), "CREATE")


def test_a_name_is_created_deleted_and_looked_up_only_in_the_slot_that_it_hashes_to() -> None:
    """No client would find it in another slot."""
    stage, primitive = _stage()
    name, right = stage.name("misplaced")
    args, _ = create_arguments("", name, TYPE, 0, None)
    for op, given in ((CatalogOp.CREATE, args), (CatalogOp.DELETE, args[:3])):
        command = stage.next(CATALOG_ID, Type.CATALOG, op, given, slot=primitive.slot)
        _refuses(stage, encode_command(command), f"slot is {primitive.slot}; expected {right}")
    query = Query(primitive.slot, 1, CATALOG_ID, 0, Type.CATALOG, CatalogOp.LOOKUP, 0, 0, args[:2], b"")
    _refuses(stage, encode_query(query), f"expected {right}")


def test_an_entry_is_put_only_into_the_partition_that_its_key_hashes_to() -> None:
    """In another partition no client could read it by its key."""
    stage, _ = _stage()
    shard_map = stage.node.engine.shard_map
    assert shard_map is not None
    [created] = stage.ask([stage.names(CatalogOp.CREATE, "spread", 8)])
    spread = PrimitiveId(stage.name("spread")[1], decode_catalog_entry(created.result).revision)
    slots = [slot_of_partition(shard_map.salt, spread, at) for at in range(8)]
    own = next(at for at in range(8) if shard_map.group(slots[at]) == GROUP)
    keys: dict[bool, bytes] = {}
    for key in map(encode_key, range(1000)):
        keys[partition_of_key(shard_map.salt, key, 8) == own] = key
    wrong = keys[False]
    for op, args, body in (
        (Op.PUT, [wrong], VALUE),
        (Op.INCREMENT, [wrong, 1], b""),
        (Op.LOCK, [wrong, True], b""),
        (Op.PUT_MANY, [0, keys[True], 1, wrong, 1], b"\1\1"),
    ):
        command = stage.next(spread, TYPE, op, args, body, slot=slots[own])._replace(partition=own)
        _refuses(stage, encode_command(command), f"partition is {own}")
    put = stage.next(spread, TYPE, Op.PUT, [keys[True]], VALUE, slot=slots[own])._replace(partition=own)
    [answer] = stage.ask([encode_command(put)])
    stage.last[slots[own]] += 1
    assert answer.code == Code.OK


def test_arguments_have_one_encoding() -> None:
    stage, primitive = _stage()
    key = encode_key("other")
    command = stage.next(primitive, TYPE, Op.PUT, [key], VALUE)
    head = encode_command_head(*command[:4])
    longer = b"\x81\x58" + bytes((len(key),)) + key
    _refuses(stage, join_command(head, *command[4:-2], longer, VALUE), "deterministic")
    [put] = stage.ask([join_command(head, *command[4:-2], pack([key]), VALUE)])
    assert put.code == Code.OK
    stage.last[primitive.slot] += 1


def test_a_cancel_reports_whether_its_command_took_effect() -> None:
    """A NOOP does not: its answer is like that of the PUT that it replaces."""
    stage, primitive = _stage()
    for put_first in (True, False):
        key = f"put first: {put_first}"
        put = stage.next(primitive, TYPE, Op.PUT, [encode_key(key)], VALUE)
        cancel = put._replace(type=Type.SESSION, op=CANCEL, args=[], body=b"")
        records = [encode_command(command) for command in ((put, cancel) if put_first else (cancel, put))]
        answers = stage.ask(records)
        stage.last[primitive.slot] += 1
        assert answers[0] == answers[1] and answers[0].revision
        assert answers[0].code == (Code.OK if put_first else Code.BAD_REQUEST)
        assert (key in _keys(stage, primitive)) is put_first


def test_a_command_that_an_older_release_logged_keeps_its_answer() -> None:
    """It took effect, so a retry must not be refused."""
    stage, primitive = _stage()
    record = encode_command(stage.next(primitive, TYPE, Op.PUT, [b"malformed"], VALUE))
    engine = stage.node.engine
    driver = engine.groups[GROUP]
    driver.intake.submit(Origin(engine.node, stage.connection, 1 << 40), record, engine.outbox)
    engine.local_groups.touch(driver)
    stage.node.wake(0)
    stage.run(50)
    stage.last[primitive.slot] += 1
    [again] = stage.ask([record])
    assert (again.code, again.revision > 0) == (Code.OK, True)
    unknown = encode_command(stage.next(primitive, TYPE, Op.PUT, [b"malformed"], VALUE))
    _refuses(stage, unknown)
    inherited, driver.leadership.last_inherited = driver.leadership.last_inherited, Index(1 << 40)
    [lost] = stage.ask([unknown])
    driver.leadership.last_inherited = inherited
    assert lost.code == Code.LOST, "it may be among what is not applied yet"
    [removed] = stage.ask([stage.command(primitive, TYPE, Op.REMOVE, [b"malformed"])])
    assert removed.code == Code.OK


def test_a_batch_with_a_wrong_command_is_refused_as_a_whole_and_names_it() -> None:
    stage, primitive = _stage()
    right = stage.next(primitive, TYPE, Op.PUT, [encode_key("batched")], VALUE)
    batch = CommandBatch(*right[:-2], [[encode_key("batched")], [b"key"], [encode_key("third")]], [VALUE] * 3)
    _refuses(stage, encode_batch(batch), "command 2 of 3")
    [answer] = stage.ask([encode_batch(batch._replace(args=[[encode_key(f"b{at}")] for at in range(3)]))])
    stage.last[primitive.slot] += 3
    assert answer.code == Code.BATCH_OK


@pytest.mark.cluster
async def test_a_wrong_command_among_many_is_refused_to_its_caller_alone(tmp_path: Path) -> None:
    """They share records, which the node refuses as a whole."""
    async with quorate.embedded(tmp_path / "data", groups=1) as client:
        entries = client.map("m", pinned=True)
        await entries.put("first", 0)
        refused: list[int] = []

        async def put(number: int) -> None:
            if number % 10:
                await entries.put(number, number)
                return
            with pytest.raises(ProtocolError, match="map PUT: key"):
                await entries._port.command(entries._ref, Op.PUT, [b"key"], VALUE, key=b"key")
            refused.append(number)

        with trio.fail_after(GUARD_S):
            await run_concurrently([partial(put, number) for number in range(50)])
            assert len(refused) == 5
            assert await entries.size() == 46

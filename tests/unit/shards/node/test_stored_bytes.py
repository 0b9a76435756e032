"""Nodes count the bytes of partitions again whenever these have changed."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest
import trio

from quorate.primitives.host.requests import NAMES, OPERATIONS
from quorate.primitives.types.etcd.machine import EtcdMachine, Op
from quorate.primitives.types.etcd.machine_revisions import GRACE_MS
from quorate.primitives.types.etcd.wire import EtcdDelete, EtcdPut
from quorate.primitives.wire.codec import encode_key
from quorate.primitives.wire.records import Type
from quorate.shards.engine.admin.observing import PRIMITIVE
from quorate.shards.node.stored_bytes import PAUSE_S, StoredBytes
from quorate.shards.replica.system.quotas import QuotaKind
from tests.fuzz.wrong_fields import KEY, right
from tests.helpers.etcd_key_space import ALL, KeySpace
from tests.helpers.local_group import Group, config_of
from tests.helpers.work_queues import Pair


class Node:
    """Leads the only group, which has a key space."""

    def __init__(self, space: KeySpace) -> None:
        self.space = space
        self.applying = SimpleNamespace(flushed_index=0)
        self.driver = SimpleNamespace(leads=True, epoch=1, applying=self.applying)
        shard_map: Any = SimpleNamespace(salt=b"", group=lambda slot: 1)
        cluster: Any = SimpleNamespace(shard_map=shard_map)
        groups: Any = {1: self.driver}
        store: Any = SimpleNamespace(state_snapshot=lambda group, epoch: space.group.rows)
        self.stored = StoredBytes(cluster, groups, store)

    async def size(self) -> int:
        """Counts what has changed."""
        self.space.group.flush()
        self.applying.flushed_index += 1
        primitives = PRIMITIVE.pack(*self.space.id, 0)
        found = self.stored.use(primitives, renew=True)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.stored.run)
            while found["due"]:
                await trio.sleep(0.001)
                found = self.stored.use(primitives, renew=False)
            nursery.cancel_scope.cancel()
        return found[QuotaKind.BYTES]


async def test_a_count_while_a_compaction_removes_rows_is_not_the_last() -> None:
    space = KeySpace()
    node = Node(space)
    for first in range(0, 900, 100):
        space.run(*[EtcdPut(b"%03d" % number, b"x" * 1000) for number in range(first, first + 100)])
    revision, _ = space.run(EtcdDelete(ALL, ALL))
    space.group.settle()
    assert await node.size() > 900_000
    space.done(Op.COMPACT, revision)
    space.group.now_ms += GRACE_MS
    for _ in range(5):
        space.group.fire()
    assert 200_000 < await node.size() < 900_000
    space.group.settle()
    assert await node.size() < 1000
    assert await node.size() < 1000


async def test_leases_count_although_they_have_no_events() -> None:
    space = KeySpace()
    node = Node(space)
    space.put(b"a")
    sizes = [await node.size() for _ in range(3)]
    space.done(Op.GRANT, 7, 60)
    assert await node.size() > sizes[-1]


async def test_results_stop_counting_when_they_expire() -> None:
    pair = Pair()
    await pair.queue.submit("task", keep_result=60)
    await (await pair.queue.take()).complete(bytes(10_000))
    node = Node(SimpleNamespace(group=pair.group, id=pair.queue._ref.last.primitive))
    assert await node.size() > 10_000
    pair.pass_time(0)
    pair.pass_time(60)
    assert await node.size() < 1000


@pytest.mark.parametrize("type_", [type_ for type_ in OPERATIONS if type_ > Type.SYSTEM], ids=NAMES.get)
async def test_no_command_adds_rows_that_the_next_count_misses(type_: int, autojump_clock: object) -> None:
    group = Group()
    group.entry_level = OPERATIONS[type_].level
    client = group.client()
    made: Any = SimpleNamespace(group=group, id=group.create(client, "it", type_, config=config_of(type_)))
    node = Node(made)
    storing = {op: one for op, one in OPERATIONS[type_].commands.items() if one.takes_space([])}
    storing = {op: one for op, one in storing.items() if one.name != "NUMBER"}  # It has one row of 8 bytes.
    for key in (encode_key("first"), encode_key("other")):
        for op, operation in storing.items():
            args, body = right(operation)
            args = [key if one == KEY else one for one in args]
            await node.size()
            group.command(client, made.id, op, args, body, type=type_)
            assert await node.size() == await Node(made).size(), operation.name


async def test_a_large_namespace_does_not_delay_the_count_of_a_small_one(autojump_clock: object) -> None:
    large = KeySpace()
    for first in range(0, 5000, 100):
        large.run(*[EtcdPut(b"%04d" % number, b"x") for number in range(first, first + 100)])
    small = large.group.create(large.client, "small", EtcdMachine.TYPE)
    large.group.flush()
    stored = Node(large).stored
    questions = [PRIMITIVE.pack(*id, 0) for id in (large.id, small)]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(stored.run)
        for question in questions:
            stored.use(question, renew=True)
        await trio.sleep(PAUSE_S)
        assert [stored.use(question, renew=False)["uncounted"] for question in questions] == [1, 0]
        nursery.cancel_scope.cancel()

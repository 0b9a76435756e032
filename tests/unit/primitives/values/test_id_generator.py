"""Id generators: their machine in a real applier, and their handle over it."""

from __future__ import annotations

import pytest
import trio

from quorate.primitives.errors import Code, Unavailable
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.types.id_generator import machine as id_generator_machine
from quorate.primitives.types.id_generator.handle import IdGenerator
from quorate.primitives.types.id_generator.machine import BLOCK_MAX, IdGeneratorMachine, Op, QueryOp
from quorate.primitives.types.lock.machine import LockMachine
from quorate.primitives.wire.ids import CATALOG_ID
from quorate.primitives.wire.records import U64, Type
from tests.helpers.local_group import Group, OnePrimitive, Session, create, slot_of
from tests.helpers.local_port import LocalPort


def test_blocks_follow_one_another_also_after_a_restart() -> None:
    one = OnePrimitive("i", IdGeneratorMachine.TYPE)
    assert one.ask(QueryOp.LAST).result == U64.pack(0)
    assert one.do(one.creator, Op.TAKE, 10).result == U64.pack(1)
    one.group.reload()
    assert one.do(one.creator, Op.TAKE, 1).result == U64.pack(11)
    assert one.ask(QueryOp.LAST).result == U64.pack(11)
    for args in ([], [0], [BLOCK_MAX + 1], ["1"]):
        assert one.do(one.creator, Op.TAKE, *args).code == Code.BAD_REQUEST
    assert one.do(one.creator, 9).code == one.ask(9).code == Code.BAD_REQUEST


def test_a_new_generator_goes_on_behind_the_ids_of_a_deleted_one_of_its_name() -> None:
    group = Group(flush_every=3)
    session = Session(group)

    def take(count: int) -> int:
        """The first of new ids, from the generator that exists or a new one."""
        slot, primitive = create(session, "i", IdGeneratorMachine.TYPE)
        at = session.send(slot, primitive, 0, IdGeneratorMachine.TYPE, Op.TAKE, [count])
        return int(U64.unpack(session.answers[slot, at].result)[0])

    def delete(type_: int) -> None:
        slot = slot_of("", "i")
        at = session.send(slot, CATALOG_ID, 0, Type.CATALOG, CatalogOp.DELETE, ["", "i", type_])
        assert session.answers[slot, at].code == Code.OK

    assert take(1000) == 1
    delete(IdGeneratorMachine.TYPE)
    group.forget()
    group.reload()
    assert take(5) == 1001
    delete(IdGeneratorMachine.TYPE)
    create(session, "i", LockMachine.TYPE)
    delete(LockMachine.TYPE)
    assert take(1) == 1006


async def test_ids_are_unique_among_tasks_and_clients() -> None:
    group = Group()
    ports = [LocalPort(group) for _ in range(2)]
    handles = [IdGenerator(port, "", "i", block=block) for port, block in zip(ports, (1, 7), strict=True)]
    handles.append(IdGenerator(ports[0], "", "i"))
    seen: list[int] = []

    async def take(handle: IdGenerator) -> None:
        for _ in range(30):
            seen.append(await handle.next())
        seen.extend(await handle.take(5))

    async with trio.open_nursery() as nursery:
        for handle in handles * 3:
            nursery.start_soon(take, handle)
    assert len(set(seen)) == len(seen) == 9 * 35
    assert max(seen) <= await handles[0].last()


async def test_most_ids_need_no_call_and_a_failed_fetch_ahead_loses_none() -> None:
    port = LocalPort(Group())
    handle = IdGenerator(port, "", "i", block=4)
    assert await handle.next() == 1
    port.refuses = Unavailable("no node answers")
    assert [await handle.next() for _ in range(3)] == [2, 3, 4]
    with pytest.raises(Unavailable):
        await handle.next()
    port.refuses = None
    assert await handle.next() == 5


@pytest.mark.interpreted
def test_ids_end_at_64_bits_instead_of_starting_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(id_generator_machine, "INT_MAX", 10)
    one = OnePrimitive("i", IdGeneratorMachine.TYPE)
    assert one.do(one.creator, Op.TAKE, 10).code == Code.OK
    assert one.do(one.creator, Op.TAKE, 1).code == Code.OVERFLOW


async def test_numbers_out_of_range_are_refused_at_the_call() -> None:
    port = LocalPort(Group())
    with pytest.raises(ValueError, match="count is 1 to"):
        await IdGenerator(port, "", "i").take(0)
    with pytest.raises(ValueError, match="block is 1 to"):
        IdGenerator(port, "", "i", block=0)

"""What a node notes about calls that take long."""

from __future__ import annotations

from quorate.primitives.types.map.machine import MapMachine, Op, QueryOp
from quorate.primitives.wire.ids import GroupId, NodeId, PrimitiveId, Revision, SlotId
from quorate.primitives.wire.records import Command, CommandBatch, Fire, Query, Record
from quorate.raftgroup.types import Index, Term
from quorate.shards.replica.group.proposals import Waiters
from quorate.shards.replica.interfaces.requests import NO_REPLY, Origin, ProposedEntry
from quorate.shards.replica.telemetry.slow_calls import LINES_PER_WINDOW_MAX, WINDOW_US, SlowCalls

GROUP = GroupId(3)
PRIMITIVE = PrimitiveId(5, Revision(1))
CLIENT = Origin(NodeId(1), 0, 0)
PUT = Command(bytes(16), 1, SlotId(5), 1, 1, 0, PRIMITIVE, 0, MapMachine.TYPE, Op.PUT, (), [b"key"], b"value")
GET = Query(SlotId(5), 1, PRIMITIVE, 0, MapMachine.TYPE, QueryOp.GET, 0, 0, [b"key"], b"")


def entry(*records: Record, synced_us: int = 0) -> ProposedEntry:
    """It arrives after 1 ms, is proposed after 3, and committed after 100."""
    origins = [NO_REPLY if isinstance(record, Fire) else CLIENT for record in records]
    made = ProposedEntry(Term(1), records, origins, 1000, 3000)
    made.synced_us, made.committed_us = synced_us, 100_000
    return made


def test_the_time_in_a_users_state_machine_counts_as_the_operation_and_not_as_the_sync() -> None:
    slow, made = SlowCalls(50), entry(PUT, synced_us=93_000)
    made.run_us = 80_000
    slow.add_entry(GROUP, made, 101_000)
    (line,) = slow.take(101_000)
    assert (line["sync_ms"], line["replication_ms"], line["apply_ms"]) == (10.0, 7.0, 81.0)


def test_a_command_is_noted_with_where_its_time_went() -> None:
    slow = SlowCalls(500)
    slow.add_entry(GROUP, entry(Fire(1), PUT, PUT, synced_us=13_000), 600_000)
    expected = {
        "operation": "map put",
        "group": 3,
        "calls": 2,
        "total_ms": 599.0,
        "queue_ms": 2.0,
        "sync_ms": 10.0,
        "replication_ms": 87.0,
        "apply_ms": 500.0,
    }
    assert list(slow.take(600_000)) == [expected]
    slow.add_entry(GROUP, entry(PUT, synced_us=200_000), 600_000)  # The followers' disks were faster.
    (line,) = slow.take(600_000)
    assert (line["sync_ms"], line["replication_ms"]) == (97.0, 0.0)
    slow.add_entry(GROUP, entry(Fire(1)), 600_000)
    assert not slow.take(600_000)
    assert slow.count == 3


def test_each_command_of_a_batch_counts() -> None:
    batch = CommandBatch(
        bytes(16),
        1,
        SlotId(5),
        1,
        1,
        0,
        PRIMITIVE,
        0,
        MapMachine.TYPE,
        Op.PUT,
        (),
        [[b"key"]] * 4,
        [b"value"] * 4,
    )
    slow = SlowCalls(500)
    slow.add_entry(GROUP, entry(PUT, batch), 600_000)
    (line,) = slow.take(600_000)
    assert (line["calls"], slow.count) == (5, 5)


def test_a_query_is_noted_with_its_wait() -> None:
    slow = SlowCalls(500)
    slow.add_query(GROUP, GET, 1, 1000, 4000, 900_000)
    (line,) = slow.take(900_000)
    assert line == {
        "operation": "map get",
        "group": 3,
        "calls": 1,
        "total_ms": 899.0,
        "wait_ms": 3.0,
        "read_ms": 896.0,
    }


def test_lines_are_limited_and_the_others_counted() -> None:
    slow = SlowCalls(500)
    for _ in range(LINES_PER_WINDOW_MAX + 2):
        slow.add_query(GROUP, GET, 1, 0, 0, 600_000)
    assert len(slow.take(600_000)) == LINES_PER_WINDOW_MAX
    assert not slow.take(600_000 + WINDOW_US - 1)
    assert list(slow.take(600_000 + WINDOW_US)) == [{"left_out": 2}]
    slow.add_query(GROUP, GET, 1, 0, 0, 600_000 + WINDOW_US)
    assert len(slow.take(600_000 + WINDOW_US)) == 1


def test_the_way_through_a_sequencer_does_not_count_against_the_disk() -> None:
    made = ProposedEntry(Term(1), [PUT], [CLIENT], 1000, 1000)
    waiters, slow = Waiters(), SlowCalls(100)
    waiters.add(Index(7), made)
    waiters.on_written(Index(7), 301_000)
    waiters.on_synced(Index(7), 303_000)
    slow.add_entry(GROUP, made, 304_000)
    [line] = slow.take(304_000)
    assert (line["sync_ms"], line["replication_ms"]) == (2, 301)

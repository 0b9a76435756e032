"""How a node counts and times its calls."""

from __future__ import annotations

from typing import Any

from quorate.bench.load.micro.steps import SingleNode
from quorate.primitives.errors import Code
from quorate.primitives.types.map.machine import MapMachine, Op, QueryOp
from quorate.primitives.wire.ids import GroupId, NodeId, PrimitiveId, Revision, SlotId
from quorate.primitives.wire.records import Command, Fire, Query, Record, Register, Type, encode_answer
from quorate.raftgroup.types import Term
from quorate.shards.replica.interfaces.effects import Effects
from quorate.shards.replica.interfaces.requests import NO_REPLY, Origin, ProposedEntry
from quorate.shards.replica.telemetry.counts import BOUNDS_US, Counts

GROUP = GroupId(3)
PRIMITIVE = PrimitiveId(5, Revision(1))
PUT = Command(bytes(16), 1, SlotId(5), 1, 1, 0, PRIMITIVE, 0, MapMachine.TYPE, Op.PUT, (), [b"key"], b"value")
GET = Query(SlotId(5), 1, PRIMITIVE, 0, MapMachine.TYPE, QueryOp.GET, 0, 0, [b"key"], b"")
DONE, MISSED = encode_answer(Code.OK, 7), encode_answer(Code.CONDITION, 7)


class Watch:
    """A clock that counts how often it is read."""

    def __init__(self) -> None:
        self.us = self.reads = 0

    def monotonic_ms(self) -> int:
        return self.us // 1000

    def monotonic_us(self) -> int:
        self.reads += 1
        return self.us


def entry(*records: Record, arrived_us: int) -> ProposedEntry:
    origins = [NO_REPLY if isinstance(record, Fire) else Origin(NodeId(1), 0, 0) for record in records]
    return ProposedEntry(Term(1), records, origins, arrived_us, arrived_us)


def test_calls_that_leave_together_are_timed_by_one_look_at_the_clock() -> None:
    clock = Watch()
    counts = Counts(clock, slow_ms=500)
    counts.round_us = 1_000_000
    counts.count_applied_entry(
        GROUP,
        entry(Fire(1), PUT, PUT, Register(bytes(16), 1, 1000), arrived_us=999_000),
        [DONE, DONE, None, DONE],
    )
    counts.count_applied_entry(GROUP, entry(PUT, arrived_us=0), [MISSED])
    counts.count_answered_query(GROUP, Origin(NodeId(1), 0, 9), GET, DONE, 1_000_000)
    clock.us = 1_000_400
    counts.record_latencies()
    counts.record_latencies()
    assert clock.reads == 1
    puts, gets = counts.commands[MapMachine.TYPE], counts.queries[MapMachine.TYPE]
    assert [puts.outcomes[code] for code in (Code.OK, Code.CONDITION, Code.PENDING)] == [1, 1, 1]
    assert puts.durations.sum_us == 2 * 1400 + 1_000_400
    assert puts.durations.buckets[BOUNDS_US.index(2500)] == 2
    assert counts.commands[Type.SESSION].durations.sum_us == 1400
    assert (gets.durations.sum_us, gets.durations.buckets[1]) == (400, 1)
    (line,) = counts.slow.take(clock.us)
    assert (line["operation"], line["total_ms"]) == ("map put", 1000.4)


def test_reads_that_are_answered_together_are_counted_one_by_one_and_share_a_slow_line() -> None:
    clock = Watch()
    counts = Counts(clock, slow_ms=500)
    other = GET._replace(type=Type.CATALOG, op=1)
    for settled in range(1, 20):  # Some rounds are sampled.
        for request, (query, answer) in enumerate([(GET, DONE), (GET, MISSED), (GET, DONE), (other, DONE)]):
            counts.count_answered_query(GROUP, Origin(NodeId(1), 0, request), query, answer, clock.us)
        counts.count_answered_query(GROUP, Origin(NodeId(1), 0, 9), GET, DONE, clock.us - 1_000_000)
        clock.us += 300
        counts.record_latencies()
        gets, lookups = counts.queries[MapMachine.TYPE], counts.queries[Type.CATALOG]
        assert (gets.outcomes[Code.OK], gets.outcomes[Code.CONDITION]) == (3 * settled, settled)
        assert gets.durations.sum_us == settled * (4 * 300 + 1_000_000)
        assert (sum(gets.durations.buckets), sum(lookups.durations.buckets)) == (4 * settled, settled)
    assert counts.slow.count == settled


class TimedNode(SingleNode):
    """Counts how often its engine reads the clock."""

    reads = rounds = 0

    def monotonic_us(self) -> int:
        self.reads += 1
        return super().monotonic_us()

    def round(self, *args: Any) -> Effects:
        self.rounds += 1
        return super().round(*args)


def test_an_engine_round_reads_the_clock_once_and_once_more_if_it_answers_calls() -> None:
    node = TimedNode()
    session = node.session()
    node.reads = node.rounds = 0
    node.round()
    assert (node.reads, node.rounds) == (1, 1)
    assert len(node.ask(session.encode_puts(16))) == 16
    assert node.reads == node.rounds + 1

"""What a node finds out from samples of its calls."""

from __future__ import annotations

import random
from collections import Counter

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.types.map.machine import MapMachine, Op, QueryOp
from quorate.primitives.wire.codec import encode_key
from quorate.primitives.wire.ids import GroupId, NodeId, PrimitiveId, Revision, SlotId
from quorate.primitives.wire.records import Command, CommandBatch, Fire, Query, Record, encode_answer
from quorate.raftgroup.types import Term
from quorate.shards.replica.interfaces.requests import NO_REPLY, Origin, ProposedEntry
from quorate.shards.replica.telemetry.busiest import COMBINATIONS_MAX, WINDOW_US, CallSample, CallSampler
from quorate.shards.replica.telemetry.counts import Counts

ORDERS, USERS = PrimitiveId(5, Revision(1)), PrimitiveId(9, Revision(4))
ANN, BEN = b"ann".ljust(16), b"ben".ljust(16)
DONE = encode_answer(Code.OK, 7)
CLIENT = Origin(NodeId(1), 3, 0)


def put(session: bytes, primitive: PrimitiveId, key: str) -> Command:
    args = [encode_key(key)]
    return Command(session, 1, SlotId(5), 1, 1, 0, primitive, 0, MapMachine.TYPE, Op.PUT, (), args, b"value")


def batch(session: bytes, primitive: PrimitiveId, *keys: str) -> CommandBatch:
    args = [[encode_key(key)] for key in keys]
    return CommandBatch(
        session, 1, SlotId(5), 1, 1, 0, primitive, 0, MapMachine.TYPE, Op.PUT, (), args, [b"v"] * len(keys)
    )


def get(key: str) -> Query:
    args = [encode_key(key)]
    return Query(SlotId(9), 1, USERS, 0, MapMachine.TYPE, QueryOp.GET, 0, 0, args, b"")


def applied(counts: Counts, group: int, *records: Record) -> None:
    origins = [NO_REPLY if isinstance(record, Fire) else CLIENT for record in records]
    entry = ProposedEntry(Term(1), records, origins, counts.round_us, counts.round_us)
    counts.count_applied_entry(GroupId(group), entry, [DONE] * len(records))


def test_estimates_are_close_to_the_calls_however_they_share_entries_and_rounds() -> None:
    counts, choose = Counts(), random.Random(5)
    real: Counter[tuple[PrimitiveId, bytes]] = Counter()
    for number in range(8000):
        counts.round_us = number * 1000
        entries = choose.randrange(1, 4)
        for group in range(entries):
            key = choose.choice(["hot", "hot", "hot", f"k{choose.randrange(1000)}"])
            records: list[Record] = [put(ANN, ORDERS, key) for _ in range(choose.randrange(1, 3))]
            real[ORDERS, encode_key(key)] += len(records)
            if choose.random() < 0.3:
                keys = [f"u{choose.randrange(3)}" for _ in range(5)]
                records.append(batch(BEN, ORDERS, *keys))
                real.update((ORDERS, encode_key(one)) for one in keys)
            applied(counts, group, *records, Fire(1))
        if choose.random() < 0.5:
            counts.count_answered_query(GroupId(7), CLIENT, get("hot"), DONE, counts.round_us)
            real[USERS, encode_key("hot")] += 1
        counts.record_latencies()
    found, span_s = counts.busiest.recent_counts(counts.round_us)
    assert span_s == pytest.approx(8, abs=0.02)
    estimated: Counter[tuple[PrimitiveId, bytes]] = Counter()
    for sampled, count in found.items():
        estimated[sampled.primitive, sampled.key] += count
    for what in ((ORDERS, encode_key("hot")), (USERS, encode_key("hot")), (ORDERS, encode_key("u1"))):
        assert abs(estimated[what] - real[what]) < 0.3 * real[what], (what, estimated[what], real[what])
    assert {one.session for one in found if one.key == encode_key("u1")} == {BEN}
    assert {(one.group, one.session, one.connection) for one in found if one.primitive == USERS} == {
        (7, b"", CLIENT.connection)
    }


def test_figures_end_one_to_two_windows_after_the_calls() -> None:
    counts = Counts()
    counts.round_us = WINDOW_US // 2
    for _ in range(80):
        applied(counts, 1, put(ANN, ORDERS, "a"))
        counts.record_latencies()
    expected = {CallSample(GroupId(1), MapMachine.TYPE, ORDERS, encode_key("a"), ANN, 0): 80}
    assert counts.busiest.recent_counts(WINDOW_US + WINDOW_US // 2) == (expected, WINDOW_US / 1e6)
    assert counts.busiest.recent_counts(2 * WINDOW_US)[0] == {}


def test_memory_is_bounded_however_many_keys_there_are() -> None:
    busiest = CallSampler()
    for number in range(COMBINATIONS_MAX + 10):
        busiest.add_query(0, GroupId(1), CLIENT, get(str(number)), 1)
    assert len(busiest.recent_counts(0)[0]) == COMBINATIONS_MAX

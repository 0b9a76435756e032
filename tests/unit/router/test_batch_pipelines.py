"""Which calls of a pipeline share a record, and that their order stays the same."""

from __future__ import annotations

from itertools import pairwise
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.primitives.wire.ids import PrimitiveId, Revision, SlotId
from quorate.primitives.wire.limits import BATCH_COMMANDS_MAX
from quorate.primitives.wire.records import Type
from quorate.router.session.calls import Call, CallKind
from quorate.router.session.delivery.pipelines import BATCH_BYTES_MAX, Pipeline

WINDOW = 512
PRIMITIVE, OTHER = (PrimitiveId(SlotId(7), Revision(revision)) for revision in (9, 10))


def call(
    op: int = 1,
    *,
    type: int = 16,
    primitive: PrimitiveId = PRIMITIVE,
    partition: int = 0,
    deferred: bool = False,
    bytes_: int = 10,
) -> Call:
    made = Call(CallKind.COMMAND, type, op, b"\x80", bytes(bytes_))
    made.primitive, made.partition, made.deferred = primitive, partition, deferred
    return made


def pipeline(*calls: Call) -> Pipeline:
    made = Pipeline(7)
    for one in calls:
        made.waiting.push(one)
    return made


def taken(of: Pipeline, window: int = WINDOW) -> list[list[Call]]:
    """Everything that is to be sent, record by record."""
    return list(iter(lambda: of.take(window), []))


def sequences(records: list[list[Call]]) -> list[list[int]]:
    return [[one.sequence for one in record] for record in records]


def test_calls_for_one_operation_of_one_partition_share_a_record_in_their_order() -> None:
    calls = [call() for _ in range(5)]
    assert taken(pipeline(*calls)) == [calls]
    assert [one.sequence for one in calls] == [1, 2, 3, 4, 5]


@pytest.mark.parametrize(
    "other",
    [
        {"op": 2},
        {"primitive": OTHER},
        {"partition": 1},
        {"deferred": True},
        {"type": 17},
        {"type": Type.SESSION},
        {"type": Type.CATALOG},
    ],
)
def test_a_different_call_gets_its_own_record_in_order(other: dict[str, Any]) -> None:
    of = pipeline(call(), call(), call(**other), call(), call())
    assert sequences(taken(of)) == [[1, 2], [3], [4, 5]]


@pytest.mark.parametrize(
    "alike", [{"deferred": True}, {"type": Type.SESSION}, {"type": Type.CATALOG}, {"type": Type.SYSTEM}]
)
def test_deferred_calls_and_session_commands_never_share_a_record(alike: dict[str, Any]) -> None:
    assert sequences(taken(pipeline(*(call(**alike) for _ in range(3))))) == [[1], [2], [3]]


def test_a_call_cancelled_before_sending_leaves_no_gap() -> None:
    calls = [call() for _ in range(4)]
    of = pipeline(*calls)
    of.waiting.cancel(calls[1])
    assert taken(of) == [[calls[0], calls[2], calls[3]]]
    assert [calls[at].sequence for at in (0, 2, 3)] == [1, 2, 3]


def test_a_call_cancelled_after_sending_is_resent_alone() -> None:
    calls = [call() for _ in range(5)]
    of = pipeline(*calls)
    taken(of)
    calls[0].is_cancelled = calls[3].is_cancelled = True
    of.rewind()
    assert sequences(taken(of)) == [[1], [2, 3], [4], [5]]


def test_resent_calls_share_no_record_across_a_gap() -> None:
    calls = [call() for _ in range(9)]
    of = pipeline(*calls)
    taken(of)
    for at in (0, 4, 6):
        of.settle(calls[at])
    of.rewind()
    assert sequences(taken(of)) == [[2, 3, 4], [6], [8, 9]]


def test_calls_answered_since_the_rewind_are_skipped_and_split_a_record() -> None:
    calls = [call() for _ in range(6)]
    of = pipeline(*calls)
    taken(of)
    of.rewind()
    of.settle(calls[2])
    of.settle(calls[5])
    assert sequences(taken(of)) == [[1, 2], [4, 5]]


def test_new_calls_share_a_record_with_resent_ones_if_their_numbers_follow() -> None:
    calls = [call() for _ in range(4)]
    of = pipeline(*calls)
    taken(of)
    of.rewind()
    of.waiting.push(call())
    assert sequences(taken(of)) == [[1, 2, 3, 4, 5]]
    of.settle(of.plain[5])
    of.rewind()
    of.waiting.push(call())
    assert sequences(taken(of)) == [[1, 2, 3, 4], [6]]


def test_a_deferred_call_splits_the_record_of_resent_calls() -> None:
    of = pipeline(call(), call(), call(deferred=True), call())
    assert sequences(taken(of)) == [[1, 2], [3], [4]]
    of.rewind()
    assert sequences(taken(of)) == [[1, 2], [3], [4]]


def test_calls_of_an_unreadable_record_are_resent_alone() -> None:
    calls = [call() for _ in range(5)]
    of = pipeline(*calls)
    taken(of)
    calls[1].is_alone = calls[2].is_alone = True
    of.rewind()
    assert sequences(taken(of)) == [[1], [2], [3], [4, 5]]


def test_a_record_has_no_more_calls_than_the_window_has_room_for() -> None:
    of = pipeline(*(call() for _ in range(20)))
    assert sequences(taken(of, 7)) == [[1, 2, 3, 4, 5, 6, 7]]
    of.settle(of.plain[1])
    assert sequences(taken(of, 7)) == [[8]]
    assert taken(of, 7) == []
    for at in range(2, 6):
        of.settle(of.plain[at])
    assert sequences(taken(of, 7)) == [[9, 10, 11, 12]]
    of.rewind()
    assert sequences(taken(of, 0)) == [[6, 7, 8, 9, 10, 11, 12]]  # Resending ignores the window.


def test_a_record_has_no_more_calls_than_a_batch_may_have() -> None:
    of = pipeline(*(call() for _ in range(2 * BATCH_COMMANDS_MAX + 3)))
    assert [len(record) for record in taken(of)] == [BATCH_COMMANDS_MAX, BATCH_COMMANDS_MAX, 3]


def test_calls_that_share_a_record_are_no_larger_than_a_batch_may_be() -> None:
    size = BATCH_BYTES_MAX // 4
    of = pipeline(*(call(bytes_=size) for _ in range(7)))
    records = taken(of)
    assert [len(record) for record in records] == [3, 3, 1]
    assert all(sum(one.size for one in record) <= BATCH_BYTES_MAX for record in records)


def test_a_call_larger_than_a_batch_is_sent_by_itself_in_its_place() -> None:
    sizes = (10, 10, BATCH_BYTES_MAX, 10, 2 * BATCH_BYTES_MAX, 10)
    of = pipeline(*(call(bytes_=size) for size in sizes))
    assert sequences(taken(of)) == [[1, 2], [3], [4], [5], [6]]


STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("push"), st.integers(0, 5)),
        st.tuples(st.just("settle"), st.integers(0, 40)),
        st.tuples(st.just("off"), st.integers(0, 40)),
        st.tuples(st.just("rewind"), st.just(0)),
        st.tuples(st.just("take"), st.integers(0, 12)),
    ),
    max_size=60,
)
KINDS: list[dict[str, Any]] = [{}, {}, {"op": 2}, {"partition": 1}, {"deferred": True}, {"bytes_": 30_000}]


@given(STEPS)
def test_batching_keeps_the_order_of_calls(steps: list[tuple[str, int]]) -> None:
    batches, single = Pipeline(7), Pipeline(7)
    pairs: list[tuple[Call, Call]] = []
    for what, value in (*steps, ("rewind", 0), ("take", WINDOW)):
        if what == "push":
            pairs.append((call(**KINDS[value]), call(**KINDS[value])))
            for of, one in zip((batches, single), pairs[-1], strict=True):
                of.waiting.push(one)
        elif what == "rewind":
            batches.rewind()
            single.rewind()
        elif what == "take":
            records = taken(batches, value)
            alone = list(iter(lambda: single.next(value), None))  # noqa: B023  # called at once
            assert [one.sequence for record in records for one in record] == [one.sequence for one in alone]
            for record in records:
                _check(record)
        elif value < len(pairs):
            for of, one in zip((batches, single), pairs[value], strict=True):
                if what == "settle" and one.sequence and not one.is_answered:
                    of.settle(one)
                elif what == "off" and one.queue is not None:
                    of.waiting.cancel(one)
                elif what == "off":
                    one.is_cancelled = True
        assert batches.build_acknowledgement() == single.build_acknowledgement()


def _check(record: list[Call]) -> None:
    if len(record) == 1:
        return
    assert len(record) <= BATCH_COMMANDS_MAX
    assert sum(one.size for one in record) <= BATCH_BYTES_MAX
    assert not any(one.deferred or one.is_cancelled or one.is_answered for one in record)
    assert len({(one.op, one.partition, one.primitive, one.type) for one in record}) == 1
    assert all(after.sequence == before.sequence + 1 for before, after in pairwise(record))

"""Numbers of one session in one slot: what is kept, and that a restart does not show."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.primitives.errors import Code
from quorate.primitives.host.clients.deduplication import DeduplicationTable, Target, load_dedup
from quorate.primitives.wire.ids import PrimitiveId, Revision, SlotId
from quorate.primitives.wire.records import encode_answer
from tests.helpers.local_group import MemoryRows

LONG = b"long" * 20
TARGET = (3, PrimitiveId(SlotId(3), Revision(9)), 0)


def _kept(dedup: DeduplicationTable) -> dict[int, tuple[bytes, Target | None]]:
    """The stored answers by sequence, with where their commands went."""
    found = {sequence: dedup.find(sequence) for sequence in range(1, dedup.last + 1)}
    return {sequence: one for sequence, one in found.items() if one is not None}


def _with_a_late_answer(rows: MemoryRows | None = None) -> DeduplicationTable:
    """Three answers, of which the first came last."""
    dedup = DeduplicationTable(rows or MemoryRows(), 5, 3)
    dedup.pending[1] = TARGET
    for sequence in (2, 3):
        dedup.last = sequence
        dedup.store(sequence, b"answer", TARGET)
    del dedup.pending[1]
    dedup.store(1, b"late", TARGET)
    return dedup


def _reloaded(dedup: DeduplicationTable) -> DeduplicationTable:
    rows = MemoryRows()
    dedup.flush(rows)
    return load_dedup(rows, 5, 3)


def test_cleaning_up_after_a_session_does_not_depend_on_a_restart() -> None:
    live, again = _with_a_late_answer(), _reloaded(_with_a_late_answer())
    for dedup in (live, again):
        assert dedup.drop(1) == 1
    assert sorted(_kept(live)) == sorted(_kept(again)) == [2, 3]


def test_the_floor_survives_a_restart_and_never_decreases() -> None:
    dedup = _with_a_late_answer()
    dedup.acknowledge(2, (1,))
    dedup = _reloaded(dedup)
    assert dedup.floor == 2
    dedup.acknowledge(0, ())
    assert dedup.floor == 2
    dedup.acknowledge(1 << 60, (1,))
    assert dedup.floor == 3
    assert list(_kept(dedup)) == [1]


@pytest.mark.parametrize("written", [False, True])
def test_only_stored_answers_have_rows(written: bool) -> None:
    rows = MemoryRows()
    dedup = _with_a_late_answer(rows)
    dedup.store(4, LONG, TARGET)
    dedup.last = 4
    if written:
        dedup.flush(rows)
    dedup.acknowledge(4, (4,))
    dedup.flush(rows)
    assert len(rows.rows) == 2
    dedup.acknowledge(4, ())
    dedup.flush(rows)
    assert len(rows.rows) == 1
    dedup.removed = True
    dedup.flush(rows)
    assert len(rows.rows) == 0


STEPS = st.lists(
    st.tuples(
        st.sampled_from(("answer", "long", "run", "wait", "grant", "withdraw", "acknowledge", "flush")),
        st.integers(0, 4),
        st.booleans(),
    ),
    max_size=40,
)


@given(STEPS)
def test_rows_do_not_depend_on_when_they_were_written_or_how_answers_are_kept_and_hold_all(
    steps: list[tuple[str, int, bool]],
) -> None:
    rows, rows_of_single = MemoryRows(), MemoryRows()
    dedup, single = DeduplicationTable(rows, 5, 3), DeduplicationTable(rows_of_single, 5, 3)
    for step, at, first in steps:
        open_ = sorted(dedup.pending)
        if step == "flush":
            dedup.flush(rows)
        for each in (dedup, single):
            if step == "acknowledge":
                each.acknowledge(each.last - at, tuple(each.pending) + ((1,) if first else ()))
            elif step == "wait":
                each.last += 1
                each.pending[each.last] = TARGET
            elif step in ("answer", "long"):
                each.last += 1
                each.store(each.last, LONG if step == "long" else b"short", TARGET if first else None)
            elif step == "run":
                if each is dedup:
                    each.store_run(each.last + 1, at + 1, 90, TARGET)
                else:
                    for more in range(at + 1):
                        each.store(each.last + 1 + more, encode_answer(Code.OK, 90 + more), TARGET)
                each.last += at + 1
            elif step == "grant" and open_:
                sequence = open_[at % len(open_)]
                each.store(sequence, LONG if first else b"granted", each.pending.pop(sequence))
            elif step == "withdraw" and each.held:
                each.replace(sorted(_kept(each))[at % each.held], b"withdrawn")
        assert (_kept(dedup), dedup.held) == (_kept(single), single.held)
        for sequence in range(dedup.last + 2):
            assert dedup.find(sequence) == single.find(sequence) == _kept(single).get(sequence)
    dedup.flush(rows)
    single.flush(rows_of_single)
    assert rows.rows == rows_of_single.rows
    again = load_dedup(rows, 5, 3)
    assert (again.last, again.floor) == (dedup.last, dedup.floor)
    assert (_kept(again), again.pending) == (_kept(dedup), dedup.pending)
    fresh = MemoryRows()
    again.flush(rows)
    _unsaved(again).flush(fresh)
    assert fresh.rows == rows.rows


def test_a_run_is_acknowledged_from_its_beginning() -> None:
    dedup = DeduplicationTable(MemoryRows(), 5, 3)
    dedup.store_run(1, 4, 70, TARGET)
    dedup.store_run(5, 2, 90, TARGET)
    dedup.last = 6
    dedup.acknowledge(2, ())
    left = {3: 72, 4: 73, 5: 90, 6: 91}
    assert _kept(dedup) == {at: (encode_answer(Code.OK, revision), TARGET) for at, revision in left.items()}
    dedup.acknowledge(5, (4,))
    assert [at for at in range(8) if dedup.find(at)] == [4, 6]
    assert dedup.drop(1) == 1
    assert sorted(_kept(dedup)) == [6]
    dedup.acknowledge(1 << 60, ())
    assert dedup.held == 0


def test_a_long_answer_is_in_memory_until_it_is_written() -> None:
    rows = MemoryRows()
    dedup = DeduplicationTable(rows, 5, 3)
    dedup.store(1, LONG, TARGET)
    dedup.last = 1
    dedup.flush(rows)
    for kept in (dedup, load_dedup(rows, 5, 3)):
        assert not any(answer for answer, _ in kept._single_answers.values())
        reads = rows.reads
        assert kept.find(1) == (LONG, TARGET)
        assert rows.reads == reads + 1


def _unsaved(dedup: DeduplicationTable) -> DeduplicationTable:
    """The same, of which nothing was ever written."""
    same = DeduplicationTable(MemoryRows(), dedup.session, dedup.slot)
    same.last, same.floor = dedup.last, dedup.floor
    same.pending = dedup.pending
    for sequence, (answer, target) in _kept(dedup).items():
        same.store(sequence, answer, target)
    return same

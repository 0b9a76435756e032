"""State machines that keep their history say what can go: whole events, or only the values they replaced."""

from __future__ import annotations

from typing import Any, ClassVar

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.applier import ApplierLimits
from quorate.primitives.host.partitions.history import (
    EVENT_ID,
    EVENT_OVERHEAD_BYTES,
    history_prefix,
    read_event,
)
from quorate.primitives.host.rows.layout import HOST_TARGET, TARGET, HostTable, host_prefix
from quorate.primitives.replicated.machine import OK, Context, Machine, Result
from quorate.primitives.wire.ids import GROUP_SLOT
from quorate.primitives.wire.records import U64
from tests.helpers.local_group import SLOT, small_group

SLICE = 10
COUNT = 2 * SLICE + 5
_LAST = b"last"


class Op:
    SET = 1
    """``[times]``, body: the value. Sets ``COUNT`` keys to it, so many times."""
    FORGET = 2
    """``[revision, keeps_last]``"""


class Keeper(Machine):
    """Emits events for ``COUNT`` keys at once, whose ids follow one another."""

    TYPE: ClassVar[int] = 201
    NAME: ClassVar[str] = "keeper"
    KEEPS_HISTORY: ClassVar[bool] = True

    def apply(self, ctx: Context, op: int, args: list[Any], body: bytes) -> Result:
        """Executes one of :class:`Op`."""
        if op == Op.FORGET:
            ctx.trim_history(args[0], keeps_last=args[1])
            return OK
        first = ctx.table(0).get(_LAST)
        for _ in range(args[0]):
            before, first = first, b""
            for number in range(COUNT):
                previous = (
                    b""
                    if before is None
                    else before[:8] + (int.from_bytes(before[8:], "big") + number).to_bytes(2, "big")
                )
                event_id = ctx.emit(16, b"%d" % number, body, previous=previous, kept=True)
                first = first or event_id
        ctx.table(0).put(_LAST, first or b"")
        return OK


class Kept:
    """A keeper in a group of its own, whose slices are small."""

    def __init__(self) -> None:
        self.group = small_group({Keeper.TYPE: Keeper()}, limits=ApplierLimits(rows_a_command_max=SLICE))
        self.who = self.group.client()
        self.id = self.group.create(self.who, "keeper", Keeper.TYPE)

    def do(self, op: int, *args: Any, body: bytes = b"") -> int:
        """The revision of a command."""
        answer = self.group.command(self.who, self.id, op, list(args), body, type=Keeper.TYPE)
        assert answer is not None
        assert answer.code == Code.OK
        return answer.revision

    def stored(self) -> dict[bytes, bytes]:
        """The history's rows."""
        prefix = history_prefix(SLOT, self.id, 0)
        rows = self.group.state().items()
        return {key[len(prefix) :]: row for key, row in rows if key.startswith(prefix) and key != prefix}

    def check(self, *revisions: int, others: int = 0) -> None:
        """The history has the events of these revisions, and its totals are theirs. ``others``: values that
        are kept without their events."""
        stored = self.stored()
        events = [row for event_id, row in stored.items() if EVENT_ID.unpack(event_id)[0] in revisions]
        assert len(events) == COUNT * len(revisions)
        assert len(stored) == len(events) + others
        history = self.group.applier.history(SLOT, self.id, 0)
        assert history is not None
        assert history.count == len(events)
        assert history.bytes == sum(len(row) + EVENT_OVERHEAD_BYTES for row in events)

    def previous(self, revision: int) -> set[bytes]:
        """The revisions of the values that the events of a revision replaced, 8 bytes each; empty: none."""
        found = [read_event(*row) for row in self.stored().items()]
        return {event.previous[:8] for event in found if EVENT_ID.unpack(event.event_id)[0] == revision}


@pytest.fixture
def kept() -> Kept:
    return Kept()


@pytest.mark.parametrize("reloads", [False, True])
def test_replaced_values_go_in_slices_and_the_events_stay(kept: Kept, reloads: bool) -> None:
    first, second = kept.do(Op.SET, 1, body=b"1"), kept.do(Op.SET, 1, body=b"22")
    kept.do(Op.FORGET, second, True)
    third = kept.do(Op.SET, 1, body=b"333")  # A change before the timer fires.
    kept.check(first, second, third)
    slices = 0
    while kept.group.fire(1):
        slices += 1
        assert kept.group.applier.fired_rows <= 2 * SLICE + 2
        if reloads:
            kept.group.reload()
    assert slices >= 2 * COUNT // SLICE
    kept.check(second, third)
    assert kept.previous(second) == {b""}
    assert kept.previous(third) == {U64.pack(second)}
    kept.do(Op.FORGET, third, False)
    kept.group.settle()
    kept.check(others=COUNT)


def test_a_value_that_its_own_command_replaced_goes_with_its_event(kept: Kept) -> None:
    kept.do(Op.SET, 1, body=b"1")
    second = kept.do(Op.SET, 2, body=b"22")
    kept.do(Op.FORGET, second, True)
    kept.group.settle()
    kept.check(second)
    assert kept.previous(second) == {b""}


def test_a_history_that_is_trimmed_further_meanwhile_loses_nothing_twice(kept: Kept) -> None:
    revisions = [kept.do(Op.SET, 1, body=b"%d" % number) for number in range(4)]
    for revision in revisions[1:]:
        kept.do(Op.FORGET, revision, True)
        kept.group.fire(1)
    kept.group.settle()
    kept.check(revisions[-1])


def test_timers_of_whole_events_are_those_of_former_releases(kept: Kept) -> None:
    revision = kept.do(Op.SET, 1, body=b"1")
    kept.do(Op.FORGET, revision, False)
    timers = host_prefix(GROUP_SLOT, HostTable.TIMER)
    (row,) = [row for key, row in kept.group.state().items() if key.startswith(timers)]
    assert row == HOST_TARGET + b"\x03\x04" + TARGET.pack(SLOT, *kept.id, 0) + U64.pack(revision)

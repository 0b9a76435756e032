"""Timers that walk over large values stop at a budget."""

from __future__ import annotations

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.applier import ApplierLimits
from quorate.primitives.host.rows.tables import FIRE_BYTES
from quorate.primitives.types.map.machine import MapMachine, Op
from quorate.primitives.wire.codec import encode_key
from quorate.primitives.wire.limits import HISTORY_AGE_MS, VALUE_BYTES_MAX
from tests.helpers.local_group import Group

LARGE = bytes(VALUE_BYTES_MAX)


def cleared(flush_every=7):
    """A group whose map has a backlog of large values to trim, and to release."""
    group = Group(limits=ApplierLimits(), flush_every=flush_every)
    who = group.client()
    made = group.create(who, "large", MapMachine.TYPE)
    for key in range(40):
        assert (
            group.command(who, made, Op.PUT, [encode_key(key)], LARGE, type=MapMachine.TYPE).code == Code.OK
        )
    group.command(who, made, Op.CLEAR, [], type=MapMachine.TYPE)
    return group


@pytest.mark.parametrize("ages_first", [False, True])
def test_no_value_outlives_a_cleanup_in_slices(ages_first):
    group, sizes = cleared(), []
    while (due_ms := group.applier.next_deadline_ms) is not None and due_ms <= group.now_ms:
        group.fire()
        sizes.append(group.applier.fired_work.size)
        if ages_first and len(sizes) == 2:  # The history then loses events whose release is postponed.
            group.now_ms += 2 * HISTORY_AGE_MS
    assert len(sizes) > 2 and max(sizes) <= FIRE_BYTES + 2 * VALUE_BYTES_MAX
    group.advance(2 * HISTORY_AGE_MS)
    group.flush()
    assert max(map(len, group.rows.rows.values())) < VALUE_BYTES_MAX


def test_flushes_do_not_change_where_timers_stop():
    one, other = cleared(flush_every=0), cleared(flush_every=1)
    assert one.settle() == other.settle()
    one.flush()
    assert one.rows.rows == other.rows.rows

"""A restore or a recovery finds the rows of all slots without a seek for each, which may read megabytes."""

from __future__ import annotations

from itertools import combinations
from unittest.mock import Mock

from quorate.primitives.host.rows.layout import HostTable, host_prefix
from quorate.primitives.wire.ids import SLOTS
from quorate.shards.node.offline.recovering import iter_partitions, rows_under
from tests.helpers.local_group import MemoryRows


def test_each_row_under_a_prefix_is_found() -> None:
    keys, prefixes = (b"a", b"b", b"b1", b"bb", b"bb1", b"bb2", b"c1", b"e", b"\xff1"), (b"\xff", b"c", b"bb")
    for chosen in (one for count in range(len(keys) + 1) for one in combinations(keys, count)):
        state = MemoryRows()
        for key in chosen:
            state.put(key, key)
        wanted = [(prefix, key, key) for key in chosen for prefix in prefixes if key.startswith(prefix)]
        assert list(rows_under(state, prefixes)) == wanted


def test_empty_slots_cost_no_seek() -> None:
    state = MemoryRows()
    for slot in (7, 9000):
        state.put(host_prefix(slot, HostTable.INSTANCE) + b"id", b"\x01")
    counted = Mock(wraps=state)
    assert list(iter_partitions(counted, range(SLOTS))) == [(1, b"\x00\x07id"), (1, b"\x23\x28id")]
    assert counted.scan.call_count == 3

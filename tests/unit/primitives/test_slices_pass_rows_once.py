"""What is removed in slices costs the same for each row, however many rows are gone before it."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest
from sortedcontainers import SortedSet

from quorate.primitives.replicated.machine import Machine
from quorate.primitives.types.counter_map import machine as countops
from quorate.primitives.types.map import machine as mapops
from quorate.primitives.types.multimap import machine as multiops
from quorate.primitives.types.queue import machine as queueops
from quorate.primitives.wire.codec import encode_key, encode_value
from quorate.primitives.wire.ids import PrimitiveId
from tests.helpers.local_group import Client, Group, MemoryRows, small_group

ROWS = 3000
AT_ONCE = 150
FLUSHED_EVERY = 4
"""Slices."""
KEY = encode_key("k")
VALUE = encode_value("x")


class DeletedRows(MemoryRows):
    """Remembers deleted rows, as RocksDB does until a compaction, and counts those that scans walk over."""

    def __init__(self) -> None:
        super().__init__()
        self.deleted: SortedSet[bytes] = SortedSet()
        self.passed = 0

    def delete(self, key: bytes) -> None:
        if key in self.rows:
            self.deleted.add(key)
        super().delete(key)

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        rows = super().scan(start, end, reverse=reverse)
        first = next(rows, None)
        if reverse:
            start = start if first is None else first[0]
        elif first is not None:
            end = first[0]
        self.passed += sum(1 for _ in self.deleted.irange(start, end))
        if first is not None:
            yield first
            yield from rows


def put_entries(group: Group, who: Client, made: PrimitiveId, numbers: range) -> None:
    args: list[object] = [0]
    for number in numbers:
        args += [encode_key(number), len(VALUE)]
    group.command(who, made, mapops.Op.PUT_MANY, args, VALUE * len(numbers), type=16)


def bind_entries(group: Group, who: Client, made: PrimitiveId, numbers: range) -> None:
    for number in numbers:
        args = [encode_key(number), 0, mapops.Flag.SESSION, 0]
        group.command(who, made, mapops.Op.PUT, args, VALUE, type=16)


def offer(group: Group, who: Client, made: PrimitiveId, numbers: range) -> None:
    lengths = [len(VALUE)] * len(numbers)
    group.command(who, made, queueops.Op.OFFER_MANY, lengths, VALUE * len(numbers), type=21)


def count_keys(group: Group, who: Client, made: PrimitiveId, numbers: range) -> None:
    args = [part for number in numbers for part in (encode_key(number), number)]
    group.command(who, made, countops.Op.ADD_MANY, args, type=26)


def put_values(group: Group, who: Client, made: PrimitiveId, numbers: range) -> None:
    values = [encode_value(number) for number in numbers]
    args = [part for value in values for part in (KEY, len(value))]
    group.command(who, made, multiops.Op.PUT, args, b"".join(values), type=27)


@pytest.mark.parametrize(
    ("machine", "fill", "clear", "args"),
    [
        (mapops.MapMachine(), put_entries, mapops.Op.CLEAR, []),
        (mapops.MapMachine(), bind_entries, None, []),
        (queueops.QueueMachine(), offer, queueops.Op.CLEAR, []),
        (countops.CounterMapMachine(), count_keys, countops.Op.CLEAR, []),
        (multiops.MultimapMachine(), put_values, multiops.Op.CLEAR, []),
        (multiops.MultimapMachine(), put_values, multiops.Op.REPLACE, [KEY]),
    ],
    ids=["map", "entries of a session", "queue", "counter map", "multimap", "values of a key"],
)
def test_no_slice_walks_over_the_rows_that_earlier_slices_removed(
    machine: Machine,
    fill: Callable[[Group, Client, PrimitiveId, range], None],
    clear: int | None,
    args: list[object],
) -> None:
    rows = DeletedRows()
    group = small_group({machine.TYPE: machine}, rows=rows)
    who, other = group.client(), group.client("other")
    made = group.create(who, "large", machine.TYPE)
    for low in range(0, ROWS, AT_ONCE):
        fill(group, who, made, range(low, low + AT_ONCE))
    group.flush()
    rows.deleted.clear()
    rows.passed = slices = 0
    if clear is None:
        group.expire(who)
    else:
        group.command(other, made, clear, args, type=machine.TYPE)
    while group.applier.next_deadline_ms == 0:
        group.fire(1)
        slices += 1
        if slices % FLUSHED_EVERY == 0:
            group.flush()
    group.flush()
    assert len(rows.deleted) >= ROWS, "all was removed"
    assert rows.passed < 2 * len(rows.deleted)

"""Counts of key ranges are exact, whatever a replica remembers, and do not scan the range again."""

from __future__ import annotations

import random
from collections.abc import Iterator
from typing import Any

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.rows.counts import BLOCK_ROWS
from quorate.primitives.host.rows.tables import BufferedTable, Tables
from quorate.primitives.replicated.versions import UNDONE_CHANGES_MAX
from quorate.primitives.types.etcd.handle import Etcd, EtcdFlag, EtcdPut, EtcdRange
from quorate.primitives.types.etcd.handle_reading import read_page
from quorate.primitives.types.kv.machine import KvMachine, Op, QueryOp, Step
from quorate.primitives.wire.codec import encode_key, encode_value
from quorate.primitives.wire.records import U64
from tests.helpers.local_group import Group, MemoryRows, OnePrimitive
from tests.helpers.local_port import LocalPort

KEYS = 2000
ENDS_ROWS_MAX = 3 * BLOCK_ROWS
"""The rows that a count may scan at both ends of its range, and for a short page."""


class Scanned:
    """The number of rows that scans of any ``MemoryRows`` have yielded."""

    rows = 0


@pytest.fixture
def scanned(monkeypatch: pytest.MonkeyPatch) -> Scanned:
    counter, scan = Scanned(), MemoryRows.scan

    def counting_scan(*args: Any, **options: Any) -> Iterator[tuple[bytes, bytes]]:
        for row in scan(*args, **options):
            counter.rows += 1
            yield row

    monkeypatch.setattr(MemoryRows, "scan", counting_scan)
    return counter


def _key(number: int) -> bytes:
    return encode_key(f"{number:06}")


# --- Tables -----------------------------------------------------------------------------------------------


def _new_table() -> tuple[MemoryRows, Tables, BufferedTable]:
    rows = MemoryRows()
    tables = Tables(rows, rows_a_command_max=1 << 30, cache_bytes_max=50_000)
    return rows, tables, tables.table(b"\x00\x01table")


def _count(tables: Tables, table: BufferedTable, start: bytes, end: bytes | None, scanned_max: int) -> int:
    tables.read_aheads, total = {}, 0
    while True:
        counted = table.count(start, end, scanned_max)
        assert counted is not None
        total += counted[0]
        if not counted[1]:
            tables.read_aheads = None
            return total
        assert counted[1] > start
        start = counted[1]


@pytest.mark.parametrize("seed", range(10))
def test_a_table_counts_exactly_through_writes_rollbacks_and_flushes(seed: int) -> None:
    dice, (rows, tables, table) = random.Random(seed), _new_table()
    model: set[bytes] = set()
    for _ in range(150):
        tables.begin()
        changed, first, is_put = set(model), dice.randrange(1000), dice.random() < 0.6
        for key in map(_key, range(first, first + dice.choice([1, 5, 300]))):
            if seed % 2 or dice.random() < 0.9:
                table.get(key)
            if is_put:
                table.put(key, b"")
                changed.add(key)
            else:
                table.delete(key)
                changed.discard(key)
        if dice.random() < 0.1:
            tables.rollback()
        else:
            model = changed
        if dice.random() < 0.5:
            tables.flush(rows)
        start = dice.choice([b"", _key(dice.randrange(1000))])
        end = dice.choice([None, _key(dice.randrange(1300))])
        expected = sum(start <= key and (end is None or key < end) for key in model)
        assert _count(tables, table, start, end, dice.choice([1, BLOCK_ROWS, 100, 5000])) == expected


def test_a_command_cannot_use_what_its_replica_remembers() -> None:
    _, tables, table = _new_table()
    for number in range(KEYS):
        table.put(_key(number), b"")
    assert _count(tables, table, b"", None, KEYS) == KEYS
    assert table.count(b"", None, KEYS) is None


def test_the_counts_of_a_table_that_is_used_as_a_queue_stop_growing() -> None:
    rows, tables, table = _new_table()
    sizes = []
    for first in range(0, 10_000, 200):
        for number in range(first, first + 200):
            table.put(_key(number + 1000), b"")
            table.delete(_key(number))
        tables.flush(rows)
        _count(tables, table, b"", None, 5000)
        sizes.append(tables.object_bytes)
    assert sizes[0] < sizes[10] <= sizes[-1] < 1.2 * sizes[10]


# --- Key spaces -------------------------------------------------------------------------------------------


class Space(OnePrimitive):
    """A key space with numbered keys."""

    def __init__(self) -> None:
        super().__init__("space", KvMachine.TYPE)
        self.session = self.sessions(1)[0]

    def put(self, numbers: range) -> int:
        value, revision = encode_value(1), 0
        for at in range(0, len(numbers), 100):
            part = numbers[at : at + 100]
            steps = [field for number in part for field in (Step.PUT, _key(number), b"", 0, len(value))]
            answer = self.do(self.session, Op.TRANSACT, 0, len(part), *steps, body=value * len(part))
            assert answer.code == Code.OK
            revision = answer.revision
        return revision

    def remove(self, numbers: range) -> int:
        step = (Step.DELETE, _key(numbers.start), _key(numbers.stop), 0, 0)
        answer = self.do(self.session, Op.TRANSACT, 0, 1, *step)
        assert answer.code == Code.OK
        return answer.revision

    def size(self, start: bytes = b"", end: bytes = b"", revision: int = 0) -> int:
        total = 0
        while True:
            answer = self.ask(QueryOp.SIZE, start, end, revision)
            assert answer.code == Code.OK
            total, start = total + U64.unpack_from(answer.result)[0], answer.result[U64.size :]
            if not start:
                return total


@pytest.mark.parametrize("seed", range(4))
def test_sizes_are_exact_at_every_revision(seed: int) -> None:
    dice, space = random.Random(seed), Space()
    model = set(range(600))
    states = [(space.put(range(600)), model)]
    for _ in range(60):
        first = dice.randrange(700)
        numbers = range(first, first + dice.choice([1, 3, 20, 150]))
        if dice.random() < 0.6:
            model = model.union(numbers)
            states.append((space.put(numbers), model))
        else:
            model = model.difference(numbers)
            states.append((space.remove(numbers), model))
        if dice.random() < 0.5:
            space.group.settle()
        if dice.random() < 0.1:
            states = states[-4:]
            assert space.do(space.session, Op.COMPACT, states[0][0]).code == Code.OK
        for revision, state in [(0, model), dice.choice(states[-4:]), dice.choice(states)]:
            low, high = sorted(dice.sample(range(900), 2))
            assert space.size(revision=revision) == len(state)
            assert space.size(_key(low), _key(high), revision) == len(state.intersection(range(low, high)))


def test_a_size_that_takes_several_queries_is_exact_at_an_earlier_revision() -> None:
    space = Space()
    revision = space.put(range(0, 12_000, 2))
    space.put(range(1, 12_000, 400))
    space.remove(range(11_000, 11_006))
    assert space.size(revision=revision) == 6000


def test_a_second_size_scans_only_the_ends_of_its_range_also_after_writes(scanned: Scanned) -> None:
    space = Space()
    revision = space.put(range(0, 2 * KEYS, 2))
    assert space.size() == KEYS
    space.put(range(1, 2 * KEYS, 100))
    space.group.flush()
    scanned.rows = 0
    assert space.size(_key(100), _key(3900)) == 1900 + 38
    assert scanned.rows <= ENDS_ROWS_MAX
    scanned.rows = 0
    assert space.size(revision=revision) == KEYS
    assert scanned.rows <= ENDS_ROWS_MAX
    space.put(range(UNDONE_CHANGES_MAX))
    assert space.size(revision=revision) == KEYS


@pytest.mark.parametrize("flags", [0, EtcdFlag.REVERSE, EtcdFlag.COUNT_ONLY])
async def test_a_range_with_a_limit_does_not_scan_the_rest_again(scanned: Scanned, flags: int) -> None:
    port = LocalPort(Group())
    etcd = Etcd(port, "")
    for first in range(0, KEYS, 100):
        await etcd.transact([], [EtcdPut(_key(number), b"") for number in range(first, first + 100)])
    assert await etcd.size() == KEYS
    assert await etcd.remove(_key(1000))
    port.group.flush()
    scanned.rows = 0
    read = await read_page(port, etcd._ref, EtcdRange(_key(50), _key(1950), limit=10, flags=flags), None)
    assert read is not None
    assert (read[1].total, read[1].is_counted) == (1899, True)
    assert len(read[1].entries) == (0 if flags == EtcdFlag.COUNT_ONLY else 10)
    assert scanned.rows <= ENDS_ROWS_MAX

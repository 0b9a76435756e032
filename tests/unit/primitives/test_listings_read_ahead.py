"""A listing of rows that are not cached reads adjacent values with a few scans, and wastes little if they
are not adjacent."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import batched
from random import Random

import pytest

from quorate.primitives.host.rows.read_ahead import WINDOW_BYTES_MAX
from quorate.primitives.replicated.entries import HEADER
from quorate.primitives.replicated.sorted_entries import QueryOp as SortedQueryOp
from quorate.primitives.types.map.machine import Op
from quorate.primitives.types.sorted_map.machine import SortedMapMachine
from quorate.primitives.wire.codec import decode_key, decode_value, encode_key, encode_value
from quorate.primitives.wire.limits import PAGE_ROWS_MAX
from quorate.primitives.wire.pages import decode_page
from tests.helpers.local_group import MemoryRows, small_group

ROWS = 3000
TYPE = SortedMapMachine.TYPE


class CountedRows(MemoryRows):
    """Counts each scan as a read, and also the rows and bytes that scans yield."""

    scanned = scanned_bytes = 0

    def scan(
        self, start: bytes = b"", end: bytes | None = None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        self.reads += 1
        for key, row in super().scan(start, end, reverse=reverse):
            self.scanned += 1
            self.scanned_bytes += len(row)
            yield key, row


class StoredMap:
    """A sorted map whose keys were written in a given order, and whose group has cached none of them."""

    def __init__(self, keys: Iterable[int], value: str = "first") -> None:
        self.rows = CountedRows()
        self.group = small_group({TYPE: SortedMapMachine()}, rows=self.rows)
        self.expected: dict[int, str] = {}
        self._client = self.group.client()
        self._id = self.group.create(self._client, "large", TYPE)
        self.put(keys, value)
        self.group.reload()
        self.rows.reads = self.rows.scanned = self.rows.scanned_bytes = 0

    def put(self, keys: Iterable[int], value: str) -> None:
        for batch in batched(keys, 100 if len(value) < 100 else 1, strict=False):
            self.expected |= {key: f"{value} {key}" for key in batch}
            values = {encode_key(key): encode_value(self.expected[key]) for key in batch}
            args = [0, *(part for key, data in values.items() for part in (key, len(data)))]
            self.group.command(
                self._client, self._id, Op.PUT_MANY, args, b"".join(values.values()), type=TYPE
            )

    def remove(self, key: int) -> None:
        del self.expected[key]
        self.group.command(self._client, self._id, Op.REMOVE, [encode_key(key), 0, 0], type=TYPE)

    def check_listing(self, *, reverse: bool = False) -> None:
        start, end, more = b"", b"", True
        listed = []
        while more:
            args = [start, end, PAGE_ROWS_MAX, True, reverse]
            page, more = decode_page(self.group.ask(self._id, SortedQueryOp.RANGE, args, type=TYPE).result)
            listed += [(decode_key(key), decode_value(row[HEADER.size :])) for key, row in page]
            start, end = (start, page[-1][0]) if reverse else (page[-1][0] + b"\x00", end)
        assert listed == sorted(self.expected.items(), reverse=reverse)


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("keys", [range(ROWS), range(ROWS, 0, -1)], ids=["rising", "falling"])
def test_adjacent_values_share_their_reads(keys: range, reverse: bool) -> None:
    stored = StoredMap(keys)
    stored.check_listing(reverse=reverse)
    assert stored.rows.reads < ROWS / 10
    assert stored.rows.scanned < 2.5 * ROWS  # An entry has a row for its key, and one for its value.


def test_a_few_updated_values_do_not_end_the_sharing() -> None:
    stored = StoredMap([*range(ROWS), *Random(1).sample(range(ROWS), ROWS // 20)])
    stored.check_listing()
    assert stored.rows.reads < ROWS / 4


@pytest.mark.parametrize(
    "keys",
    [Random(1).sample(range(ROWS), ROWS), sorted(range(ROWS), key=lambda key: key % 30)],
    ids=["random", "far apart"],
)
def test_scattered_values_waste_few_steps(keys: list[int]) -> None:
    stored = StoredMap(keys)
    stored.check_listing()
    assert stored.rows.reads < 1.1 * ROWS
    assert stored.rows.scanned < 1.5 * ROWS


def test_large_values_are_read_ahead_only_up_to_a_size() -> None:
    size, count = WINDOW_BYTES_MAX // 10, 200
    stored = StoredMap(range(count), "x" * size)
    stored.check_listing()
    assert stored.rows.scanned_bytes < 1.5 * size * count


def test_a_listing_caches_few_of_its_values() -> None:
    stored = StoredMap(range(ROWS))
    stored.check_listing()
    stored.rows.scanned = 0
    stored.check_listing()
    assert stored.rows.scanned > 1.8 * ROWS


@pytest.mark.parametrize("is_flushed", [False, True])
def test_a_listing_shows_the_changes_since_the_previous_one(is_flushed: bool) -> None:
    stored = StoredMap(range(ROWS))
    stored.check_listing()
    stored.put(range(0, ROWS, 50), "second")
    stored.remove(ROWS - 1)
    if is_flushed:
        stored.group.flush()
    stored.check_listing()

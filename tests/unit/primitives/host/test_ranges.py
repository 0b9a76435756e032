"""A reader of many ranges returns each of their rows once, however its work is sliced."""

from __future__ import annotations

from itertools import islice
from random import Random

import pytest

from quorate.primitives.host.rows.budget import WorkBudget
from quorate.primitives.host.rows.ranges import RangeReader, prefix_ranges
from tests.helpers.local_group import MemoryRows


@pytest.mark.parametrize("seed", range(30))
def test_slices_add_up_to_the_rows_in_the_ranges(seed):
    random, rows = Random(seed), MemoryRows()
    firsts = [*range(11), 255]
    for _ in range(random.randrange(40)):
        rows.put(bytes([random.choice(firsts)]) + random.randbytes(random.randrange(3)), b"row")
    wanted = random.sample(firsts, random.randrange(12))
    reader, found = RangeReader(prefix_ranges([bytes([first]) for first in wanted])), []
    while reader.ranges_left:
        budget = WorkBudget(random.randint(1, 3), random.randint(1, 5), random.randint(1, 30))
        found += islice(reader.read(rows, budget), random.randint(1, 5))
    assert found == [row for row in rows.rows.items() if row[0][0] in wanted]


def test_one_seek_skips_any_number_of_empty_ranges():
    rows, budget = MemoryRows(), WorkBudget()
    rows.put(b"\x65 of another range", b"")
    rows.put(b"\xc8 wanted", b"")
    reader = RangeReader(prefix_ranges([bytes([first]) for first in range(0, 256, 2)]))
    assert list(reader.read(rows, budget)) == [(b"\xc8 wanted", b"")]
    assert (reader.ranges_left, budget.seeks, budget.rows) == (0, 2, 2)

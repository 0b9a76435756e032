"""Random numbers in a client's records neither stop a node nor make replicas differ."""

from __future__ import annotations

import pytest

from tests.fuzz.random_records import run
from tests.helpers.chance import TIMES


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("seed", range(2 * TIMES))
def test_records_whose_numbers_make_no_sense_end_no_node_and_part_no_replicas(seed: int) -> None:
    run(seed, 2000)

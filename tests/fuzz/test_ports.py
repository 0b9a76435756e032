"""Nonsense at every port of running nodes, with and without TLS: they serve on.

``QUORATE_NONSENSE_SECONDS`` has the test go on for so long. ``QUORATE_NONSENSE_SEED`` is its first seed.
"""

from __future__ import annotations

import os
import time
from itertools import count
from pathlib import Path
from typing import Final

import pytest

from tests.fuzz.ports import nodes, run_batch
from tests.helpers.chance import SEED

pytestmark = [pytest.mark.cluster, pytest.mark.long("faults")]
SECONDS: Final = float(os.environ.get("QUORATE_NONSENSE_SECONDS", "0"))
FIRST_SEED: Final = int(os.environ.get("QUORATE_NONSENSE_SEED", SEED + 1))


def test_no_connection_ends_a_node_or_keeps_it_from_serving(tmp_path: Path) -> None:
    with nodes(tmp_path) as served:
        ends = time.monotonic() + SECONDS
        for seed in count(FIRST_SEED):
            run_batch(served, seed)
            if time.monotonic() >= ends:
                break

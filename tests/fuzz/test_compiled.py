"""The compiled core and the sources agree. Run by ``make test-fast``; elsewhere nothing can be compared."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

from tests.compiled import IS_COMPILED
from tests.fuzz import random_commands
from tests.helpers.chance import TIMES

_ROOT: Final = Path(__file__).parents[2]


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.skipif(not IS_COMPILED, reason="the core is not compiled here")
@pytest.mark.parametrize("seed", range(4 * TIMES))
def test_replicas_of_both_releases_give_the_same_answers_and_state(seed: int) -> None:
    done = subprocess.run(
        [sys.executable, "-P", random_commands.__file__, str(seed)],
        env={**os.environ, "PYTHONPATH": str(_ROOT)},
        capture_output=True,
        text=True,
        check=True,
    )
    for interpreted, compiled in zip(done.stdout.splitlines(), random_commands.answers(seed), strict=True):
        assert interpreted == compiled

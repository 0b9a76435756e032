"""The seed of a run, and how many seeds the tests of chance try.

``QUORATE_TEST_SEED=7 make test`` gives clusters another salt, and tests other random numbers.
``QUORATE_TEST_TIMES=5 make test-fast ARGS=tests/simulation`` runs five times as many seeds.
"""

from __future__ import annotations

import os
from typing import Final


def setting(variable: str, default: int, lowest: int = 1) -> int:
    """The whole number in an environment variable. Ends the program if it is malformed."""
    text = os.environ.get(variable, "").strip() or str(default)
    if not (text.isdecimal() and lowest <= int(text) < 10**9):
        raise SystemExit(f"{variable}={text}: expected a whole number from {lowest}, of at most nine digits")
    return int(text)


SEED: Final = setting("QUORATE_TEST_SEED", 0, lowest=0)
"""Every test and helper process that needs random numbers derives them from this or from a seed of its own.
The report of a failed test shows it."""
TIMES: Final = setting("QUORATE_TEST_TIMES", 1)

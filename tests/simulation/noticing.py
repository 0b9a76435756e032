"""Finds seeds that notice a planted bug."""

from __future__ import annotations

from collections.abc import Callable, Iterable

import pytest

from quorate.bench.verify.world.run import VIOLATIONS


def first_violation(run: Callable[[int], object], seeds: Iterable[int], saying: str = "") -> str:
    """The first violation that has the words ``saying``: one bug may trip several checks, and which comes
    first depends on timing. Fails the test if no seed has such a violation."""
    others = []
    for seed in seeds:
        try:
            run(seed)
        except VIOLATIONS as violation:
            if saying in str(violation):
                return str(violation)
            others.append(str(violation))
    pytest.fail(f"no seed noticed; other violations: {others}")

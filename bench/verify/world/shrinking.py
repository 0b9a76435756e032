"""Uses delta debugging to shrink a fault plan that triggers a bug."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from quorate.bench.verify.world.nemesis import Plan
from quorate.bench.verify.world.target import Fault

TRIES_MAX: Final = 500


def shrink(plan: Plan, fails: Callable[[Plan], bool], *, tries_max: int = TRIES_MAX) -> Plan:
    """Returns a minimal subset of ``plan`` for which ``fails`` is still true. Minimal means that removing any
    further fault makes ``fails`` false. The result may not be minimal if the search stops after ``tries_max``
    attempts."""
    kept: Sequence[Fault] = plan
    tries, parts = 0, 2
    if not kept or fails(()):
        return ()
    while len(kept) > 1 and tries < tries_max:
        size = -(-len(kept) // parts)
        for start in range(0, len(kept), size):
            rest = (*kept[:start], *kept[start + size :])
            tries += 1
            if tries > tries_max:
                break
            if rest and fails(rest):
                kept, parts = rest, max(parts - 1, 2)
                break
        else:
            if size == 1:
                break
            parts = min(parts * 2, len(kept))
    return tuple(kept)

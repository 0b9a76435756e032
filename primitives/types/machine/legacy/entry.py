"""Re-exports everything that code outside ``legacy/`` uses from this package."""

from __future__ import annotations

from quorate.primitives.types.machine.legacy.loading import NEW_FEATURES, SEALS, OldRule, forget, load_copy
from quorate.primitives.types.machine.legacy.sizes import BrokeRule, is_memory_short
from quorate.primitives.types.machine.legacy.steps import begin
from quorate.primitives.types.machine.legacy.sums import any_python

__all__ = [
    "NEW_FEATURES",
    "SEALS",
    "BrokeRule",
    "OldRule",
    "any_python",
    "begin",
    "forget",
    "is_memory_short",
    "load_copy",
]

"""Splits the work for watches into short slices, so that the node's other tasks can run in between."""

from __future__ import annotations

from typing import Final

import trio

SLICE_STEPS: Final = 500
"""The number of work steps in one slice, after which other tasks may run. A step takes a few microseconds: it
looks up one change, sends one response, or copies ``STEP_BYTES``."""
STEP_BYTES: Final = 1024


class WorkBudget:
    """A work budget that many tasks share. When the budget is used up, they must yield to the node's other
    tasks before it is renewed. So a thousand busy streams delay the node no longer than one stream does."""

    def __init__(self) -> None:
        self._left = SLICE_STEPS
        self._turn: Final = trio.Lock()

    async def spend(self, steps: int = 1) -> None:
        """Charges ``steps`` to the budget; call it before doing the work. If the current slice is used up, it
        first lets other tasks run."""
        if self._left <= 0:
            async with self._turn:
                if self._left <= 0:
                    await trio.lowlevel.checkpoint()
                    self._left = SLICE_STEPS
        self._left -= steps

"""Divides the work for watches into slices, between which the node's other tasks run."""

from __future__ import annotations

from typing import Final

import trio

SLICE_STEPS: Final = 500
"""A step takes some microseconds: it looks up one change, sends one answer, or copies ``STEP_BYTES``."""
STEP_BYTES: Final = 1024


class Slices:
    """A budget that many tasks share. So a thousand busy streams delay the node no longer than one."""

    def __init__(self) -> None:
        self._left = SLICE_STEPS
        self._turn: Final = trio.Lock()

    async def spend(self, steps: int = 1) -> None:
        """Call this before some work. It waits for a later slice if the present one is used up."""
        if self._left <= 0:
            async with self._turn:
                if self._left <= 0:
                    await trio.lowlevel.checkpoint()
                    self._left = SLICE_STEPS
        self._left -= steps

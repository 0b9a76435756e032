"""Chooses between the operations of a work queue that need level 17, and those of release 1.3."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TypeVar

from quorate.primitives.errors import UpgradeNeeded
from quorate.primitives.handles.handle import ClientPort
from quorate.primitives.handles.reference import Reference
from quorate.primitives.levels import LEVEL_OF_TASK_LANES

T = TypeVar("T")


async def call_by_level(port: ClientPort, ref: Reference, call: Callable[[bool], Awaitable[T]]) -> T:
    """Returns ``await call(is_new)``, where ``is_new`` says whether the cluster has the newer operations."""
    step = port.gathering.step
    if step is not None:  # A step cannot try twice.
        if not port._feature_level():
            await step.call_outside(lambda: port.partitions(ref))  # Any call connects the client.
        return await call(port._feature_level() >= LEVEL_OF_TASK_LANES)
    if not 0 < port._feature_level() < LEVEL_OF_TASK_LANES:
        try:
            return await call(True)
        except UpgradeNeeded:  # The client did not know the cluster's feature level yet.
            pass
    return await call(False)

"""Keeps Ctrl-C from breaking up state changes. Python may raise KeyboardInterrupt between any two steps.

This concerns trio only: under asyncio, Ctrl-C cancels the main task instead.
"""

from __future__ import annotations

import sys
from types import FunctionType
from typing import Final, TypeVar

from quorate.primitives.handles.handle import announce_kinds

C = TypeVar("C", bound=type)

_waiting: Final[list[FunctionType]] = []
"""Functions to protect once trio is imported, which programs on asyncio never do."""


def uninterrupted(kind: C) -> C:
    """A class decorator: delays KeyboardInterrupt while a function of the class runs, until the main task
    waits next. This keeps state changes atomic. Functions that are awaited by the class are covered, its
    callers are not."""
    _waiting.extend(member for member in vars(kind).values() if isinstance(member, FunctionType))
    if "trio" in sys.modules:
        protect()
    return kind


def protect() -> None:
    """Protects the functions of all classes that were decorated before trio was imported. Modules that need
    trio call this when they are imported."""
    import trio  # Programs on asyncio do not get here, and trio takes a third of a second to load.

    while _waiting:
        trio.lowlevel.enable_ki_protection(_waiting.pop())


announce_kinds(uninterrupted)

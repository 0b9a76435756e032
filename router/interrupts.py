"""Keeps Ctrl-C from interrupting state changes. Python may raise KeyboardInterrupt between any two steps.

This concerns trio only: under asyncio, Ctrl-C cancels the main task instead.
"""

from __future__ import annotations

import sys
from types import FunctionType
from typing import Final, TypeVar

from quorate.primitives.handles.handle import observe_subclasses

C = TypeVar("C", bound=type)

_unprotected_functions: Final[list[FunctionType]] = []
"""The functions to protect from Ctrl-C once trio is imported. Programs on asyncio never import it."""


def uninterrupted(cls: C) -> C:
    """A class decorator: delays KeyboardInterrupt while a function of the class runs, until the main task's
    next checkpoint. This keeps state changes atomic. Functions that the class's methods await are protected
    too, but their callers are not."""
    _unprotected_functions.extend(member for member in vars(cls).values() if isinstance(member, FunctionType))
    if "trio" in sys.modules:
        protect_pending_functions()
    return cls


def protect_pending_functions() -> None:
    """Protects the functions of all classes that were decorated before trio was imported. Modules that need
    trio call this when they are imported."""
    # Imported late: programs on asyncio never get here, and trio takes a third of a second to load.
    import trio

    while _unprotected_functions:
        trio.lowlevel.enable_ki_protection(_unprotected_functions.pop())


observe_subclasses(uninterrupted)

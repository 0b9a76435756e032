"""Keeps Ctrl-C from interrupting state changes. Without protection, Python may raise KeyboardInterrupt
between any two bytecode instructions.

This concerns trio only: under asyncio, Ctrl-C cancels the main task instead.
"""

from __future__ import annotations

import sys
from types import FunctionType
from typing import Final, TypeVar

from quorate.primitives.handles.handle import observe_subclasses

C = TypeVar("C", bound=type)

_unprotected_functions: Final[list[FunctionType]] = []
"""The functions that must be protected from Ctrl-C as soon as trio is imported. Programs on asyncio never
import trio."""


def uninterrupted(cls: C) -> C:
    """A class decorator: delays KeyboardInterrupt while a function of the class runs, until the main task's
    next checkpoint. This keeps state changes atomic. The protection extends to everything that these
    functions await, but not to code that calls them."""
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

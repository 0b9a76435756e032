"""Runs a function after all ``atexit`` handlers, even after handlers that were registered earlier."""

from __future__ import annotations

import atexit
from collections.abc import Callable
from typing import Final


class _AfterExitHandler:
    """An ``atexit`` handler that runs its function in its finalizer, and thus after all other handlers.
    CPython first calls all handlers, and only then drops its references to them. Other threads still run at
    that point. If that behaviour changed, sessions would end by their timeout instead."""

    def __init__(self, function: Callable[[], object]) -> None:
        self._function: Final = function
        self._is_exiting = False

    def __call__(self) -> None:
        self._is_exiting = True

    def __del__(self) -> None:
        # Run the function only at exit. multiprocessing also drops the handlers when a worker starts.
        if self._is_exiting:
            self._function()


def after_exit_handlers(function: Callable[[], object]) -> None:
    """Arranges for ``function`` to be called at the program's exit, after all ``atexit`` handlers."""
    atexit.register(_AfterExitHandler(function))

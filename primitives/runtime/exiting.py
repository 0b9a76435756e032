"""Runs a function after all ``atexit`` handlers, also after those that were registered before it."""

from __future__ import annotations

import atexit
from collections.abc import Callable
from typing import Final


class _Last:
    """CPython calls all handlers, and only then drops them, while other threads still run. If that changed,
    sessions would end by their timeout."""

    def __init__(self, function: Callable[[], object]) -> None:
        self._function: Final = function
        self._is_exiting = False

    def __call__(self) -> None:
        self._is_exiting = True

    def __del__(self) -> None:
        if self._is_exiting:  # multiprocessing drops the handlers when a worker starts.
            self._function()


def after_exit_handlers(function: Callable[[], object]) -> None:
    """Calls ``function`` when the program exits."""
    atexit.register(_Last(function))

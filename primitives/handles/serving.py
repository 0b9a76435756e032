"""The rules that ``serve`` of a work queue and ``serve`` of a group's member share."""

from __future__ import annotations

from typing import Final

AHEAD_SECONDS: Final = 0.02
"""A worker takes only as much work ahead as its handlers will start in this time."""
HOLD_SECONDS: Final = 0.1
"""A worker returns work that has not started after this time."""


def check_functions(handler: object, until: object) -> None:
    """Validates the functions that ``serve`` is given."""
    if not callable(handler):
        raise TypeError(f"the handler is a function that takes a message or a task, not {handler!r}")
    if until is not None and not callable(until):
        raise TypeError(f"until is a function that waits, such as stop.wait, not {until!r}")

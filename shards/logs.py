"""The node's log. It goes to structlog, as the program has configured it.

A node may run inside a program that does not use structlog, whose default prints every event to standard
output. For such a program the node only writes warnings, to standard error.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

import structlog

from quorate.router.lines import ERROR, WARNING, write_line
from quorate.router.tokens import without_secrets


class _Log:
    """The logger."""

    __slots__ = ("_users",)

    def __init__(self) -> None:
        self._users: Final = structlog.get_logger()

    def debug(self, event: str, **fields: Any) -> None:
        """Logs a detail for developers."""
        if structlog.is_configured():
            _log(self._users.debug, event, fields)

    def info(self, event: str, **fields: Any) -> None:
        """Logs a normal event."""
        if structlog.is_configured():
            _log(self._users.info, event, fields)

    def warning(self, event: str, **fields: Any) -> None:
        """Logs a problem."""
        if structlog.is_configured():
            _log(self._users.warning, event, fields)
        else:
            shown = "".join(f" {name}={value!r}" for name, value in fields.items())
            write_line(sys.stderr, without_secrets(f"quorate: {event}{shown}"), WARNING)

    def error(self, event: str, traceback: str = "") -> None:
        """Logs a problem that an operator must solve. ``traceback``: where a bug is."""
        if structlog.is_configured():
            _log(self._users.error, event, {"traceback": traceback} if traceback else {})
        else:
            write_line(sys.stderr, without_secrets(f"quorate: {event}\n{traceback}".rstrip()), ERROR)


def _log(method: Callable[..., Any], event: str, fields: dict[str, Any]) -> None:
    """Logs an event. The node goes on if the log's disk is full, or the program's own processors fail."""
    # A token may have been typed where any name belongs.
    shown = {name: without_secrets(one) if isinstance(one, str) else one for name, one in fields.items()}
    with suppress(Exception):
        method(without_secrets(event), **shown)


log: Final = _Log()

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
    """The node's logger. It uses structlog if the program has configured it, and otherwise writes only
    warnings and errors, to standard error."""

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
        """Logs a problem that an operator must solve. ``traceback``: the stack trace, if the cause is a
        bug."""
        if structlog.is_configured():
            _log(self._users.error, event, {"traceback": traceback} if traceback else {})
        else:
            write_line(sys.stderr, without_secrets(f"quorate: {event}\n{traceback}".rstrip()), ERROR)


def _log(method: Callable[..., Any], event: str, fields: dict[str, Any]) -> None:
    """Logs an event, with secrets removed. Ignores errors, such as a full disk or a failing structlog
    processor, so that the node continues."""
    # Redact every text field, because a user may have typed a token in place of any name.
    shown = {name: without_secrets(one) if isinstance(one, str) else one for name, one in fields.items()}
    with suppress(Exception):
        method(without_secrets(event), **shown)


log: Final = _Log()

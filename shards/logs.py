"""The node's log. It goes to structlog, as the program has configured it.

A node may run inside a program that has not configured structlog. By default, structlog would then print
every event to standard output. So in such a program the node writes only warnings, to standard error.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

import structlog

from quorate.router.lines import ERROR, WARNING, write_line
from quorate.router.tokens import redact_secrets


class _Log:
    """The node's logger. It uses structlog if the program has configured it, and otherwise writes only
    warnings and errors, to standard error."""

    __slots__ = ("_structlog",)

    def __init__(self) -> None:
        self._structlog: Final = structlog.get_logger()

    def debug(self, event: str, **fields: Any) -> None:
        """Logs a detail for developers."""
        if structlog.is_configured():
            _log(self._structlog.debug, event, fields)

    def info(self, event: str, **fields: Any) -> None:
        """Logs a normal event."""
        if structlog.is_configured():
            _log(self._structlog.info, event, fields)

    def warning(self, event: str, **fields: Any) -> None:
        """Logs a problem."""
        if structlog.is_configured():
            _log(self._structlog.warning, event, fields)
        else:
            field_text = "".join(f" {name}={value!r}" for name, value in fields.items())
            write_line(sys.stderr, redact_secrets(f"quorate: {event}{field_text}"), WARNING)

    def error(self, event: str, traceback: str = "") -> None:
        """Logs a problem that an operator must solve. If the cause is a bug, ``traceback`` is its stack
        trace."""
        if structlog.is_configured():
            _log(self._structlog.error, event, {"traceback": traceback} if traceback else {})
        else:
            write_line(sys.stderr, redact_secrets(f"quorate: {event}\n{traceback}".rstrip()), ERROR)


def _log(method: Callable[..., Any], event: str, fields: dict[str, Any]) -> None:
    """Logs an event, with secrets removed. Ignores errors, such as a full disk or a failing structlog
    processor, so that the node continues."""
    # Redact every text field, because a user may have typed a token in place of any name.
    redacted_fields = {
        name: redact_secrets(value) if isinstance(value, str) else value for name, value in fields.items()
    }
    with suppress(Exception):
        method(redact_secrets(event), **redacted_fields)


log: Final = _Log()

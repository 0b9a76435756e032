"""Defines exit codes and error messages. Every exception that a command raises is turned into an exit code
and a message, never a traceback."""

from __future__ import annotations

import os
import re
import sys
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

import trio

from quorate.primitives.errors import (
    InvariantViolation,
    OutcomeUnknown,
    Overloaded,
    PermissionDenied,
    QuorateError,
    SessionLost,
    TooLarge,
    Unavailable,
)
from quorate.primitives.exception_groups import leaf_errors
from quorate.router.lines import ERROR, NOTICE, write_line
from quorate.router.tokens import redact_passwords

DONE: Final = 0
FAILED: Final = 1
USAGE: Final = 2
NOT_FOUND: Final = 3
CONDITION: Final = 4
"""A condition was not met, or the lock was not obtained."""
UNAVAILABLE: Final = 5
UNKNOWN: Final = 6
"""The timeout expired or the answer was lost, so the outcome is unknown."""
DENIED: Final = 7
LOST: Final = 8
"""The session was lost while a command ran."""
NO_EXECUTION: Final = 126
NO_COMMAND: Final = 127
BROKEN_PIPE: Final = 141
INTERRUPTED: Final = 130

_PYTHON_FLAG_PATTERN: Final = re.compile(r"\b([a-z_]+)=True\b")


class Failure(Exception):
    """Ends the command with exit code ``code``, and prints ``quorate: text`` unless the text is empty."""

    def __init__(self, text: str, code: int = FAILED) -> None:
        super().__init__(text)
        self.code: Final = code


class UsageError(Failure):
    """The command line is wrong."""

    def __init__(self, text: str) -> None:
        super().__init__(text, USAGE)


@contextmanager
def reported_as(failure: type[Failure], *kinds: type[Exception]) -> Iterator[None]:
    """Catches exceptions of the types in ``kinds``, and raises ``failure`` with the same message instead."""
    try:
        yield
    except kinds as error:
        raise failure(str(error)) from None


@contextmanager
def trying_to(action: str) -> Iterator[None]:
    """Turns an OSError into the Failure ``cannot ACTION: REASON``."""
    try:
        yield
    except OSError as error:
        raise Failure(f"cannot {action}: {(error.strerror or str(error)).lower()}") from None


def notice(text: str, priority: int = NOTICE) -> None:
    """Prints ``quorate: text`` to standard error. Drops the message if writing it would fail or block."""
    write_line(sys.stderr, f"quorate: {redact_passwords(text)}", priority)


def done_if(is_found: object, otherwise: str) -> int:
    """Returns ``DONE`` if ``is_found``. Otherwise prints the message ``otherwise`` and returns
    ``NOT_FOUND``."""
    if not is_found:
        notice(otherwise, ERROR)
    return DONE if is_found else NOT_FOUND


_EXIT_CODES: Final[tuple[tuple[type[BaseException], int], ...]] = (
    (Unavailable, UNAVAILABLE),
    (Overloaded, UNAVAILABLE),
    (OutcomeUnknown, UNKNOWN),
    (SessionLost, UNKNOWN),
    (trio.TooSlowError, UNKNOWN),
    (PermissionDenied, DENIED),
    (TooLarge, USAGE),
    (QuorateError, FAILED),
    (KeyboardInterrupt, INTERRUPTED),
    (BrokenPipeError, BROKEN_PIPE),
)


def pick_main_error(error: BaseException) -> BaseException:
    """Returns the most important exception in an exception group. An invariant violation ranks first, and an
    interrupt second. Otherwise returns the first exception that is not a cancellation."""
    leaves = leaf_errors(error)
    for kind in (InvariantViolation, KeyboardInterrupt):
        for exception in leaves:
            if isinstance(exception, kind):
                return exception
    return next((one for one in leaves if not isinstance(one, trio.Cancelled)), error)


def explain(error: BaseException) -> tuple[int, str]:
    """The exit code and the message for ``error``; the message may be empty."""
    error = pick_main_error(error)
    if isinstance(error, Failure):
        return error.code, str(error)
    if isinstance(error, SystemExit):
        return error.code if isinstance(error.code, int) else FAILED, ""
    if isinstance(error, QuorateError) and error.retry != type(error).retry:  # A bulk call has done a part.
        return UNKNOWN, _use_option_names(one_line(error))
    for kind, code in _EXIT_CODES:
        if isinstance(error, kind):
            return code, "" if code in (INTERRUPTED, BROKEN_PIPE) else _use_option_names(one_line(error))
    if isinstance(error, (OSError, ModuleNotFoundError)):
        return FAILED, one_line(error)
    return FAILED, f"internal error: {type(error).__name__}: {one_line(error)}"


def _use_option_names(text: str) -> str:
    """Rewrites Python arguments in an error's text as command-line options: ``name=True`` becomes
    ``--name``."""
    return _PYTHON_FLAG_PATTERN.sub(lambda match: "--" + match[1].replace("_", "-"), text)


def one_line(error: BaseException) -> str:
    """Returns the message of ``error`` on one line. If the message is empty, returns the name of the error's
    type."""
    if isinstance(error, OSError) and error.strerror:
        where = f"{error.filename}: " if error.filename else ""
        return f"{where}{error.strerror[:1].lower()}{error.strerror[1:]}"
    return " ".join(str(error).split()) or type(error).__name__


def report(error: BaseException) -> int:
    """Prints the message for ``error`` to standard error and returns the exit code. With ``QUORATE_DEBUG`` in
    the environment it also prints the traceback."""
    code, text = explain(error)
    if text:
        notice(text, ERROR)
    if os.environ.get("QUORATE_DEBUG"):
        with suppress(OSError):  # A full disk must not change the exit code.
            traceback.print_exception(error)
    if code == BROKEN_PIPE:
        # The interpreter flushes standard output at exit, and would report the broken pipe again.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    return code

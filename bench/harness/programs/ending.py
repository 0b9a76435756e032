"""How measurements end: by a signal, or in one line if they fail."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Final

from quorate.bench.harness.programs.arguments import say
from quorate.bench.load.runs.recording import first_cause
from quorate.bench.load.runs.runner import StepFailed
from quorate.primitives.errors import QuorateError

FAILURES: Final = (RuntimeError, StepFailed, QuorateError, OSError)
"""What nodes and their loads raise."""
INTERRUPTED: Final = 130
"""Exit code."""


def end_by_term() -> None:
    """Makes SIGTERM end the program as Ctrl-C does, so that its servers are stopped."""
    # A shell has its background commands ignore SIGINT, and so SIGTERM would do nothing.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, _interrupt)


def _interrupt(number: int, frame: FrameType | None) -> None:
    signal.raise_signal(signal.SIGINT)  # Not KeyboardInterrupt: trio has its own handler for SIGINT.


@contextmanager
def failing_in_one_line(program: str, *failures: type[Exception]) -> Iterator[None]:
    """Ends the program with one line if its measurement is interrupted, or raises one of :data:`FAILURES` or
    ``failures``."""
    try:
        yield
    except BaseException as error:
        cause = first_cause(error)
        if isinstance(cause, KeyboardInterrupt):
            say(f"{program}: interrupted")
            raise SystemExit(INTERRUPTED) from None
        if not isinstance(cause, (*FAILURES, *failures)):
            raise
        raise SystemExit(f"{program}: {' '.join(str(cause).split())}") from None

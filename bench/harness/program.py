"""The command line of ``python -m quorate.bench.NAME``, and how such a program exits."""

from __future__ import annotations

import argparse
import signal
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from importlib.util import find_spec
from typing import Any, Final

from quorate.bench.harness.arguments import say
from quorate.primitives.errors import QuorateError
from quorate.primitives.exception_groups import first_leaf_error, leaf_errors
from quorate.router.extras import format_install_hint
from quorate.shards.requirements import require_linux, require_rocksdb

EXPECTED_ERRORS: Final = (RuntimeError, QuorateError, OSError)
"""The errors that nodes and load generators are expected to raise. Any other error is a bug, and is printed
with its traceback."""
EXIT_INTERRUPTED: Final = 130
"""The exit code after Ctrl-C or SIGTERM."""


class Program(argparse.ArgumentParser):
    """Parses the options of one program, and runs it. ``name`` is the program's public name, such as
    ``growth``."""

    def __init__(self, name: str, description: str | None, epilog: str | None = None) -> None:
        self.name: Final = f"quorate.bench.{name}"
        super().__init__(f"python -m {self.name}", description=description, epilog=epilog)

    @contextmanager
    def running(self, words: Sequence[str] | None = None, options: Any = None) -> Iterator[Any]:
        """Parses the command line ``words``, and yields the options to the program's body. SIGTERM interrupts
        the body as Ctrl-C does, and an expected error exits with a one-line message."""
        parsed = self.parse_args(words, options)
        handlers = {number: signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)}
        interrupt_on_sigterm()
        try:
            with self.exit_on_failure(ModuleNotFoundError):
                require_linux("this program")
                require_rocksdb()
                yield parsed
        finally:
            for number, handler in handlers.items():
                signal.signal(number, handler)

    @contextmanager
    def exit_on_failure(self, *failures: type[Exception]) -> Iterator[None]:
        """Turns errors in the block into a one-line message and an exit code: 130 for an interrupt, and 1 for
        ``failures`` or :data:`EXPECTED_ERRORS`."""
        try:
            yield
        except BaseException as error:
            if any(isinstance(cause, KeyboardInterrupt) for cause in leaf_errors(error)):
                say(f"{self.name}: interrupted")
                raise SystemExit(EXIT_INTERRUPTED) from None
            cause = first_leaf_error(error)
            if not isinstance(cause, (*EXPECTED_ERRORS, *failures)):
                raise
            raise SystemExit(f"{self.name}: {' '.join(str(cause).split())}") from None


def require_module(name: str, module: str, extra: str) -> None:
    """Exits with a one-line message if ``module`` is missing. ``extra`` is the Quorate extra that installs
    it. If a package imports ``module`` at its top, call this function in its ``__init__.py``."""
    if find_spec(module) is None:
        raise SystemExit(f"quorate.bench.{name} needs the module {module}; {format_install_hint(extra)}")


def interrupt_on_sigterm() -> None:
    """Makes SIGTERM interrupt the program as Ctrl-C does, so that it stops its servers."""
    # A shell starts background commands with SIGINT ignored. Restore the handler, because SIGTERM is
    # forwarded as SIGINT.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    # Raise SIGINT instead of KeyboardInterrupt, because trio has its own handler for SIGINT.
    signal.signal(signal.SIGTERM, lambda number, frame: signal.raise_signal(signal.SIGINT))

"""Helpers for receiving signals. A signal that was ignored when the process started stays ignored."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final

import trio

ENDING: Final = (
    signal.SIGTERM,
    signal.SIGHUP,
    signal.SIGQUIT,
    signal.SIGALRM,
    signal.SIGUSR1,
    signal.SIGUSR2,
)
"""Signals that end a program by default. INT is not among them, because Python handles it."""
STOPPING: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
"""Signals that stop ``quorate serve``. A closed terminal sends HUP."""


def keep_exit_codes() -> None:
    """Restores the default action of SIGCHLD. Some parents start this process with SIGCHLD ignored, and the
    system would then discard the exit codes of child processes."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)


def exclude_ignored(numbers: set[signal.Signals]) -> set[signal.Signals]:
    """Returns ``numbers`` without the signals that are currently ignored. ``nohup`` starts a program with HUP
    ignored, and a shell script starts background jobs with INT and QUIT ignored. Installing a handler would
    undo that."""
    return {number for number in numbers if signal.getsignal(number) is not signal.SIG_IGN}


@contextmanager
def handle_signals(handler: Callable[[int, Any], object], *numbers: signal.Signals) -> Iterator[None]:
    """Installs ``handler`` for the duration of a block. Ignored signals stay ignored."""
    previous_handlers = {number: signal.signal(number, handler) for number in exclude_ignored(set(numbers))}
    try:
        yield
    finally:
        for number, previous in previous_handlers.items():
            signal.signal(number, previous)


@contextmanager
def receive_signals(*numbers: signal.Signals) -> Iterator[AsyncIterator[int]]:
    """Like ``trio.open_signal_receiver``, but ignored signals stay ignored. INT is always received, because
    scripts use it to stop nodes that they started in the background."""
    wanted = _receivable(numbers)
    if not wanted:
        yield _never_yield()
        return
    with trio.open_signal_receiver(*wanted) as signals:
        yield signals


@contextmanager
def stop_signal(*numbers: signal.Signals) -> Iterator[AsyncIterator[int]]:
    """Like :func:`receive_signals`, but for a process that runs nodes. The block must cover both running the
    nodes and shutting them down.

    Only the first signal is delivered. Later signals are dropped until the process exits, even after the
    block has ended. This matters because nodes get two signals: systemd signals a supervisor and its nodes at
    once, and the supervisor then signals the nodes again."""
    sending, receiving = trio.open_memory_channel[int](1)
    token = trio.lowlevel.current_trio_token()
    is_stopping = False

    def handler(number: int, frame: object) -> None:
        nonlocal is_stopping
        if not is_stopping:
            is_stopping = True
            token.run_sync_soon(sending.send_nowait, number)

    # Avoid trio's signal receiver. On exit it would restore the default action, and then re-raise any unread
    # signals.
    previous_handlers = {number: signal.signal(number, handler) for number in _receivable(numbers)}
    try:
        yield receiving
    finally:
        for number, previous in previous_handlers.items():
            # Ignore the signal rather than keep a handler, because Python removes handlers while it exits.
            signal.signal(number, signal.SIG_IGN if is_stopping else previous)


def _receivable(numbers: tuple[signal.Signals, ...]) -> set[signal.Signals]:
    return exclude_ignored(set(numbers)) | ({signal.SIGINT} & set(numbers))


async def _never_yield() -> AsyncIterator[int]:
    await trio.sleep_forever()
    yield 0


async def wait_for_end_of_input(ended: Callable[[], object]) -> None:
    """Calls ``ended`` when standard input ends, which means that the parent process is gone. Reads in a
    thread, because trio cannot wait for every kind of standard input, such as a file."""
    with suppress(OSError):  # Reading from a closed terminal raises an error.
        while await trio.to_thread.run_sync(os.read, sys.stdin.fileno(), 4096, abandon_on_cancel=True):
            pass
    ended()


def describe_exit(code: int) -> str:
    """Describes how a process ended. ``code`` is an exit code, or a negated signal number."""
    if code >= 0:
        return f"exited with code {code}"
    return f"was killed by {name_of(-code)}"


def name_of(number: int) -> str:
    """The name of a signal, such as SIGTERM."""
    try:
        return signal.Signals(number).name
    except ValueError:
        return f"signal {number}"

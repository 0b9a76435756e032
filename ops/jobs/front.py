"""The two processes of ``lock run`` and ``election run``.

The front is the process that the user started: shells, systemd and containers see and signal it. It waits,
and passes signals on.

The holder is the front's child process. It holds the lock or leadership and runs the command. It receives
signals only as messages from the front, so no signal ends it while the command runs. When Ctrl-Z stops the
command, the holder keeps the lock and stops the front, so that the shell shows its prompt. If either the
front or the holder is killed, the other one stops the command.
"""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from dataclasses import dataclass
from mmap import mmap
from struct import Struct
from time import sleep
from typing import Final, NamedTuple, NoReturn

import trio

from quorate.ops.cli.exits import FAILED, LOST, notice, report
from quorate.ops.cli.signals import describe_exit, exclude_ignored, keep_exit_codes
from quorate.ops.jobs.processes import (
    adopt_orphans,
    find_descendants,
    has_job_control,
    reap,
    terminate_processes,
)

_NOT_FORWARDED: Final = {
    signal.SIGKILL,
    signal.SIGSTOP,
    signal.SIGCHLD,
    # The kernel sends these for errors of this process.
    signal.SIGSEGV,
    signal.SIGBUS,
    signal.SIGFPE,
    signal.SIGILL,
    signal.SIGTRAP,
    signal.SIGABRT,
    signal.SIGSYS,
    signal.SIGPIPE,
    signal.SIGXFSZ,
    signal.SIGURG,
}
_TERMINAL_BIT: Final = 128
"""A flag bit in the byte that forwards a signal's number to the holder process. It is set if the terminal
sent the signal."""
STOP_SIGNALS: Final = (signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU)
_TERMINAL_SIGNALS: Final = (*STOP_SIGNALS, signal.SIGINT, signal.SIGQUIT, signal.SIGWINCH)
"""Signals that a terminal sends to its whole foreground group."""
_IGNORED_BY_DEFAULT: Final = {signal.SIGCHLD, signal.SIGCONT, signal.SIGWINCH}
"""Signals that are ignored by default. POSIX lets a system discard them even while they are blocked, unless
they have a handler."""
_TARGET: Final = Struct("i")


class ForwardedSignal(NamedTuple):
    """A signal that the front process received and forwards to the holder process."""

    number: int
    by_terminal: bool
    """Whether the terminal sent the signal to the whole process group, as for Ctrl-C."""


@dataclass(frozen=True, slots=True)
class Front:
    """The holder process's view of the front process, which the user started and which forwards signals."""

    pid: int
    group: int
    """The front's process group."""
    has_terminal: bool
    is_own_session: bool
    """Whether the holder and the command get a process session of their own."""
    mask: set[int]
    """The signals that were blocked at the start of the program."""
    orders: int
    """The file descriptor of the pipe through which the front process forwards its signals."""
    announced: mmap
    """Shared memory through which the front process learns what to signal. It holds the command's process id,
    or its process group id negated. It is 0 until the command starts."""

    def announce(self, target: int) -> None:
        """Tells the front process which process or process group to stop if the holder process is killed.
        Outside Linux, the front process cannot find that out by itself."""
        _TARGET.pack_into(self.announced, 0, target)

    async def receive_signals(self) -> AsyncIterator[ForwardedSignal]:
        """Yields the signals that the front process forwards, until it exits."""
        async with trio.lowlevel.FdStream(self.orders) as stream:
            async for chunk in stream:
                for byte in chunk:
                    yield ForwardedSignal(byte % _TERMINAL_BIT, byte >= _TERMINAL_BIT)

    def stop(self) -> bool:
        """Stops the front process with SIGSTOP, so that the shell shows its prompt. If there is no shell with
        job control that could resume the process, does nothing and returns False."""
        if not has_job_control(self.pid):
            return False
        os.kill(self.pid, signal.SIGSTOP)
        return True

    def undo_stop(self, number: int) -> None:
        """Resumes the process group after the terminal has stopped it with the signal ``number``. Does
        nothing if a shell with job control can resume it. Without such a shell, the kernel would normally
        treat the group as orphaned and ignore the signal. But this group does not count as orphaned, because
        the command's parent is in another group."""
        if has_job_control(self.pid):
            return
        if number != signal.SIGTSTP:  # A process tried to use a terminal that is gone.
            os.killpg(self.group, signal.SIGHUP)
        os.killpg(self.group, signal.SIGCONT)


def has_terminal() -> bool:
    """Whether this process has a controlling terminal, even if its standard streams are redirected. Commands
    such as ``ssh`` and ``sudo`` use that terminal to ask for passwords."""
    try:
        os.close(os.open("/dev/tty", os.O_RDWR | os.O_NOCTTY))
    except OSError:
        return False
    return True


def run_behind_front(hold: Callable[[Front], int], *, held: str, grace_s: float) -> int:
    """Forks a child process, the holder, which runs ``hold``. This process becomes the front, which forwards
    signals to the holder. Returns the holder's exit code.

    If the holder is killed, its command gets TERM, and KILL after ``grace_s``. ``held`` names the lock or
    leadership in messages, as in "the lock x".
    """
    is_on_terminal = has_terminal()
    forwarded_signals = exclude_ignored(signal.valid_signals() - _NOT_FORWARDED)
    awaited_signals = {*forwarded_signals, signal.SIGCHLD}
    keep_exit_codes()
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, awaited_signals)
    for number in awaited_signals & _IGNORED_BY_DEFAULT:
        signal.signal(number, lambda *_: None)
    adopt_orphans()
    read_fd, write_fd = os.pipe()
    sys.stdout.flush()
    sys.stderr.flush()
    # Outside Linux, only a session shows the command's orphans. But to a holder around this one, such as
    # `election run`, a new session would make the command a daemon, which it does not stop.
    is_own_session = sys.platform != "linux" and not is_on_terminal and "QUORATE_SESSION" not in os.environ
    front = Front(
        os.getpid(),
        os.getpgid(0),
        is_on_terminal,
        is_own_session,
        mask,
        orders=read_fd,
        announced=mmap(-1, _TARGET.size),
    )
    holder = os.fork()
    if holder == 0:
        os.close(write_fd)
        _become_holder(hold, front)
    os.close(read_fd)
    code = _forward_signals(holder, awaited_signals, write_fd)
    if code < 0:
        session = holder if is_own_session else os.getsid(0)
        _stop_command(
            session, set(_TARGET.unpack(front.announced)) - {0}, grace_s, is_own_session=is_own_session
        )
        notice(f"lost {held}: the process that held it {describe_exit(code)}; the command has ended")
        return LOST
    return code


def _become_holder(hold: Callable[[Front], int], front: Front) -> NoReturn:
    code = FAILED
    try:
        # Leave the foreground group, which gets signals from the terminal.
        if front.is_own_session:
            os.setsid()
        else:
            os.setpgid(0, 0)
        adopt_orphans()
        signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGCHLD})
        code = hold(front)
        sys.stdout.flush()
    except BaseException as error:  # No caller would report the error: this forked process exits below.
        code = report(error)
    finally:
        os._exit(code)


def _forward_signals(holder: int, awaited_signals: set[signal.Signals], pipe_fd: int) -> int:
    """Forwards signals to the holder process until it exits. Returns its exit code, or the negative number of
    the signal that killed it. If Ctrl-C ended the command, SIGINT ends this process, too."""
    interrupted = False
    while True:
        number, by_terminal = _next_signal(awaited_signals)
        if number == signal.SIGCHLD:
            if (status := reap().get(holder)) is not None:
                os.close(pipe_fd)
                code = os.waitstatus_to_exitcode(status)
                if interrupted and code == 128 + signal.SIGINT:
                    _end_by_interrupt()
                return code
        else:
            interrupted = interrupted or (by_terminal and number == signal.SIGINT)
            with suppress(BrokenPipeError):  # The holder has ended; SIGCHLD follows.
                os.write(pipe_fd, bytes([number + _TERMINAL_BIT * by_terminal]))


def _end_by_interrupt() -> None:
    """Kills this process with SIGINT, so that the shell sees the interrupt. If this process exited normally,
    a shell loop around it would continue."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    os.kill(os.getpid(), signal.SIGINT)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGINT})


def _next_signal(awaited_signals: set[signal.Signals]) -> tuple[int, bool]:
    """Waits for a signal. Returns its number, and whether the terminal sent it to the whole process group."""
    if sys.platform == "linux":
        received = signal.sigwaitinfo(awaited_signals)
        return received.si_signo, received.si_code > 0 and received.si_signo in _TERMINAL_SIGNALS
    number = signal.sigwait(awaited_signals)
    return number, number in _TERMINAL_SIGNALS


def _stop_command(session: int, known_pids: set[int], grace_s: float, *, is_own_session: bool) -> None:
    def find() -> set[int]:
        reap()
        return find_descendants(session, known_pids, is_own_session=is_own_session) - {os.getpid()}

    for pause_s in terminate_processes(
        find, grace_s, lambda description: notice(f"cannot stop {description}")
    ):
        sleep(pause_s)

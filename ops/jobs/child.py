"""The command that runs while a lock or leadership is held."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Callable, Mapping, Sequence
from typing import Final

import trio

from quorate.ops.cli.exits import NO_COMMAND, NO_EXECUTION, Failure, notice
from quorate.ops.cli.signals import name_of
from quorate.ops.jobs.front import STOP_SIGNALS, ForwardedSignal, Front
from quorate.ops.jobs.processes import Orphans, end_with_parent, find_descendants, reap, terminate_processes


class Child:
    """A running command. Its parent is the holder, the process that holds the lock or leadership.

    If there is a controlling terminal, the command joins the process group of the front process, which the
    user started. Ctrl-C, Ctrl-Z, ``fg`` and pagers then work as usual. Without a terminal, the command gets
    its own process group. Signals go to that whole group, so that they also reach the children of a shell.
    """

    def __init__(self, process: subprocess.Popen[bytes], front: Front, orphans: Orphans) -> None:
        self._orphans: Final = orphans
        self._process: Final = process
        self._front: Final = front
        self._target: Final = process.pid if front.has_terminal else -process.pid
        self._known_pids: Final = {self._target}
        self.code: int | None = None
        """The command's exit code, or 128 plus the number of the signal that killed it. None while it runs,
        or if the wait for it was cancelled."""
        self.is_killed = False
        """Whether a signal has killed the command."""

    @classmethod
    def start(cls, command: Sequence[str], environment: Mapping[str, str | None], front: Front) -> Child:
        """Starts ``command`` with ``environment`` added to this process's own; None removes a variable.
        Raises Failure with the shell's exit codes: 127 if there is no such program, 126 if it cannot be
        executed."""

        def prepare() -> None:
            front.announce(os.getpid() if front.has_terminal else -os.getpid())
            end_with_parent()
            signal.pthread_sigmask(signal.SIG_SETMASK, front.mask)

        orphans = Orphans()
        try:
            # The command inherits open descriptors, such as those of `<(…)` in a shell.
            process = subprocess.Popen(
                command,
                env={name: text for name, text in {**os.environ, **environment}.items() if text is not None},
                close_fds=False,
                preexec_fn=prepare,  # noqa: PLW1509  # system calls, which need no lock of another thread
                process_group=front.group if front.has_terminal else 0,
            )
        except FileNotFoundError:
            raise Failure(f"no such command: {command[0]}", NO_COMMAND) from None
        except (OSError, subprocess.SubprocessError) as error:
            reason = getattr(error, "strerror", None) or str(error)
            raise Failure(f"cannot run {command[0]}: {reason.lower()}", NO_EXECUTION) from None
        return cls(process, front, orphans)

    async def wait(self, *, grace_s: float, tell_stuck: Callable[[str], None]) -> int:
        """Waits for the command and returns its exit code.

        Before it returns, this method stops any processes that the command left in its session. It sends
        TERM, and KILL after ``grace_s``. If the wait is cancelled, it stops the command in the same way. It
        returns only when all these processes have ended. If some cannot be stopped, it calls ``tell_stuck``
        with a description of them.
        """
        try:
            with trio.open_signal_receiver(signal.SIGCHLD) as sigchld_signals:
                while (code := self._poll(follow_stops=self._front.has_terminal)) is None:
                    await anext(sigchld_signals)
            self.code, self.is_killed = (code, False) if code >= 0 else (128 - code, True)
        finally:
            with trio.CancelScope(shield=True):
                for pause_s in terminate_processes(self._find_live_pids, grace_s, tell_stuck):
                    await trio.sleep(pause_s)
                for pause_s in self._orphans.wait(tell_stuck):
                    await trio.sleep(pause_s)
        return self.code

    def forward_signal(self, forwarded: ForwardedSignal) -> None:
        """Forwards a signal from the front process to the command. Skips a signal that the terminal sent,
        because the command has already received it."""
        if self._front.has_terminal and forwarded.by_terminal:
            if forwarded.number in STOP_SIGNALS:
                self._front.undo_stop(forwarded.number)
            return
        if self._front.has_terminal and self._process.returncode is not None:
            return
        try:
            os.kill(self._target, forwarded.number)
        except ProcessLookupError:
            return  # The command has ended.
        except PermissionError:
            name = name_of(forwarded.number)
            notice(f"cannot pass on {name}: the command runs as another user, and keeps running")

    def _poll(self, *, follow_stops: bool = False) -> int | None:
        """Returns the command's exit code, or None while it runs. Also reaps the command's orphaned children.
        With ``follow_stops``, stops the front process when the command stops, and continues it when the
        command continues. The shell watches only the front process."""
        status = reap(os.WUNTRACED | os.WCONTINUED if follow_stops else 0).get(self._process.pid)
        if status is not None:
            if os.WIFCONTINUED(status):
                os.kill(self._front.pid, signal.SIGCONT)
            elif os.WIFSTOPPED(status):
                self._front.stop()
            else:
                self._process.returncode = os.waitstatus_to_exitcode(status)
        return self._process.returncode

    def _find_live_pids(self) -> set[int]:
        running = {self._process.pid} if self._poll() is None else set()
        is_own_session = self._front.is_own_session
        return running | find_descendants(os.getsid(0), self._known_pids, is_own_session=is_own_session)

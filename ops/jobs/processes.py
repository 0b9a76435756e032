"""Finds, reaps and stops the processes that a command has started."""

from __future__ import annotations

import ctypes
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final, NamedTuple

from quorate.ops.cli.exits import one_line
from quorate.primitives.backoff import RetryDelays

_SET_PARENT_DEATH_SIGNAL: Final = 1
_SET_CHILD_SUBREAPER: Final = 36
_PAUSE_S: Final = 0.01
_PAUSE_MAX_S: Final = 0.25
_KILL_WAIT_S: Final = 1.0
"""A process that still exists this many seconds after SIGKILL counts as unstoppable: it is blocked on disk or
network I/O."""

_libc: Final = ctypes.CDLL(None) if sys.platform == "linux" else None


def adopt_orphans() -> None:
    """Makes this process the new parent of descendants whose parent has ended."""
    if _libc is not None:
        _libc.prctl(_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def end_with_parent() -> None:
    """Makes the kernel send TERM to this process when its parent ends. Programs that change the user, such as
    ``sudo``, clear this setting."""
    if _libc is not None:
        _libc.prctl(_SET_PARENT_DEATH_SIGNAL, signal.SIGTERM, 0, 0, 0)


def reap(flags: int = 0) -> dict[int, int]:
    """Reaps the children that have ended, and returns their wait statuses by process id. ``flags`` go to
    ``waitpid``; use them to include children that have stopped or continued."""
    statuses: dict[int, int] = {}
    with suppress(ChildProcessError):
        while (pid_and_status := os.waitpid(-1, os.WNOHANG | flags))[0]:
            statuses[pid_and_status[0]] = pid_and_status[1]
    return statuses


def find_descendants(session: int, known_pids: set[int], *, is_own_session: bool) -> set[int]:
    """Returns the pids of this process's running descendants in ``session``. Daemons are not among them: they
    have their own session. Call ``reap`` first.

    Only Linux lets a process adopt orphans. On other systems, all processes of the session count if
    ``is_own_session`` says that it was created for the command. Otherwise the search starts from
    ``known_pids``, which holds process ids and negated process group ids. The search adds its results to
    ``known_pids``, so that it still finds them after their parents exit.

    If the system's processes cannot be listed, returns the members of ``known_pids`` that still exist.
    """
    with suppress(OSError, subprocess.CalledProcessError):
        if sys.platform != "linux":
            if is_own_session:
                return _list_session(session).keys() - {os.getpid()}
            return _descendants_from_ps(session, known_pids)
        if os.readlink("/proc/self") == str(os.getpid()):
            return _descendants_from_proc(session)
    return {target for target in known_pids if _exists(target)}


def _list_session(session: int) -> dict[int, tuple[int, int]]:
    """Returns the parent and the process group of each running process in ``session``, by pid."""
    processes: dict[int, tuple[int, int]] = {}
    for line in subprocess.check_output(["/bin/ps", "-A", "-o", "pid,ppid,pgid,stat"]).splitlines()[1:]:
        pid, parent, group, state = line.split()
        with suppress(ProcessLookupError, PermissionError):  # Exited, or in another session.
            if not state.startswith(b"Z") and os.getsid(int(pid)) == session:
                processes[int(pid)] = int(parent), int(group)
    return processes


def _descendants_from_ps(session: int, known_pids: set[int]) -> set[int]:
    links = {pid: {parent, -group} for pid, (parent, group) in _list_session(session).items()}
    while new_pids := {pid for pid in links.keys() - known_pids if links[pid] & known_pids}:
        known_pids |= new_pids
    return links.keys() & known_pids


class Orphans:
    """The processes in this session that start after this object is created, and outlive their parents. On
    Linux there are none, because this process adopts the command's orphans. On other systems, nothing tells
    them from the orphans of other programs at the same terminal, so they must not get signals."""

    def __init__(self) -> None:
        self._earlier_pids: Final = set(self._list())

    @staticmethod
    def _list() -> dict[int, tuple[int, int]]:
        if sys.platform != "linux":
            with suppress(OSError, subprocess.CalledProcessError):
                return _list_session(os.getsid(0))
        return {}

    def _find(self) -> list[int]:
        processes = self._list()
        return sorted(
            pid for pid in processes.keys() - self._earlier_pids if processes[pid][0] not in processes
        )

    def wait(self, report: Callable[[str], None]) -> Iterator[float]:
        """Yields the time to pause before the next check, until no orphan is left. Calls ``report`` once if
        there are any."""
        if pids := self._find():
            report(", ".join(f"process {pid}: it may belong to another program" for pid in pids))
            pauses = RetryDelays(_PAUSE_S, _PAUSE_MAX_S)
            while self._find():
                yield pauses.next_s()


def _descendants_from_proc(session: int) -> set[int]:
    if hasattr(os, "waitid"):
        try:
            os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
        except ChildProcessError:
            return set()  # This process adopts orphans, so without a child it has no descendants.
    processes = {int(name): _read_proc_stat(int(name)) for name in os.listdir("/proc") if name.isdigit()}

    def is_descendant(process: _Process | None) -> bool:
        while process is not None and process.parent != os.getpid():
            process = processes.get(process.parent)
        return process is not None

    return {
        pid
        for pid, process in processes.items()
        if process is not None and process.session == session and is_descendant(process)
        # A child counts until it is reaped. It may have forked during this search, or still have threads,
        # and `kill -0` in the next holder's command would find it.
        if process.runs or process.parent == os.getpid()
    }


def has_job_control(pid: int) -> bool:
    """Whether a shell can resume ``pid`` with ``fg``. That is the case if an ancestor is in the same session
    but in another process group. If there is no such shell, Ctrl-Z must not stop anything."""
    if sys.platform != "linux":
        return True
    process = first = _read_proc_stat(pid)
    while process is not None and first is not None:
        if process.session != first.session:
            return False
        if process.group != first.group:
            return True
        process = _read_proc_stat(process.parent)
    return False


class _Process(NamedTuple):
    runs: bool
    parent: int
    group: int
    session: int


def _read_proc_stat(pid: int) -> _Process | None:
    """A process's entry in /proc, or None if it has ended."""
    try:
        with open(f"/proc/{pid}/stat", "rb") as file:
            state, parent, group, session = file.read().rpartition(b")")[2].split()[:4]
    except OSError:
        return None
    return _Process(state not in (b"Z", b"X"), int(parent), int(group), int(session))


def _exists(target: int) -> bool:
    try:
        os.kill(target, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        return True
    return True


def terminate_processes(
    find: Callable[[], set[int]], grace_s: float, report: Callable[[str], None]
) -> Iterator[float]:
    """Sends TERM to the processes that ``find`` returns. After ``grace_s`` seconds, sends KILL to any that
    remain.

    Yields the time to pause before the next check, until no process is left. Calls ``report`` once about
    processes that cannot be stopped, with the reason.
    """
    pauses = RetryDelays(_PAUSE_S, _PAUSE_MAX_S)
    kill_at = time.monotonic() + grace_s
    has_reported = False
    # TERM is sent only once, so that processes started by a cleanup handler can finish.
    failures = _send_signals(find(), signal.SIGTERM, signal.SIGCONT)
    while remaining_pids := find():
        if time.monotonic() >= kill_at:
            failures = _send_signals(remaining_pids, signal.SIGKILL)
            if not failures and time.monotonic() >= kill_at + _KILL_WAIT_S:
                failures = dict.fromkeys(remaining_pids, "it does not end after KILL")
        if failures and not has_reported:
            has_reported = True
            report(", ".join(f"process {abs(pid)}: {reason}" for pid, reason in sorted(failures.items())))
        yield pauses.next_s()


def _send_signals(targets: set[int], *numbers: signal.Signals) -> dict[int, str]:
    """Sends signals to ``targets``. Returns the reason for each target that could not be signalled."""
    failures: dict[int, str] = {}
    for target in targets:
        try:
            for number in numbers:
                os.kill(target, number)
        except ProcessLookupError:
            continue
        except PermissionError as error:
            failures[target] = one_line(error)
    return failures

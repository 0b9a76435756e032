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
from quorate.primitives.backoff import Pauses

_SET_PARENT_DEATH_SIGNAL: Final = 1
_SET_CHILD_SUBREAPER: Final = 36
_PAUSE_S: Final = 0.01
_PAUSE_MAX_S: Final = 0.25
_KILLED_S: Final = 1.0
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
    """Reaps the children that have ended, and returns their wait statuses by process id. ``flags`` of
    ``waitpid`` add the children that have stopped or continued."""
    statuses: dict[int, int] = {}
    with suppress(ChildProcessError):
        while (changed := os.waitpid(-1, os.WNOHANG | flags))[0]:
            statuses[changed[0]] = changed[1]
    return statuses


def descendants(session: int, known: set[int]) -> set[int]:
    """Returns the pids of this process's running descendants in ``session``. Daemons are not among them: they
    have their own session.

    Only Linux lets a process adopt orphans. Elsewhere the search begins at ``known``: process ids, and
    negative ids of process groups. It adds its results to ``known``, to find them again as orphans.

    Without a usable list of processes, returns those of ``known`` that exist.
    """
    with suppress(OSError, subprocess.CalledProcessError):
        if sys.platform != "linux":
            return _from_ps(session, known)
        if os.readlink("/proc/self") == str(os.getpid()):
            return _from_proc(session)
    return {target for target in known if _exists(target)}


def _from_ps(session: int, known: set[int]) -> set[int]:
    links: dict[int, set[int]] = {}
    for line in subprocess.check_output(["/bin/ps", "-A", "-o", "pid,ppid,pgid,stat"]).splitlines()[1:]:
        pid, parent, group, state = line.split()
        with suppress(ProcessLookupError, PermissionError):  # Exited, or in another session.
            if not state.startswith(b"Z") and os.getsid(int(pid)) == session:
                links[int(pid)] = {int(parent), -int(group)}
    while added := {pid for pid in links.keys() - known if links[pid] & known}:
        known |= added
    return links.keys() & known


def _from_proc(session: int) -> set[int]:
    if hasattr(os, "waitid"):
        try:
            os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
        except ChildProcessError:
            return set()  # This process adopts orphans, so without a child it has no descendants.
    processes = {int(name): _look_up(int(name)) for name in os.listdir("/proc") if name.isdigit()}

    def descends(process: _Process | None) -> bool:
        while process is not None and process.parent != os.getpid():
            process = processes.get(process.parent)
        return process is not None

    return {
        pid
        for pid, process in processes.items()
        if process is not None and process.runs and process.session == session and descends(process)
    }


def has_job_control(pid: int) -> bool:
    """Whether a shell can continue ``pid`` with ``fg``: an ancestor in the same session has another process
    group. Otherwise Ctrl-Z must not stop anything."""
    if sys.platform != "linux":
        return True
    process = first = _look_up(pid)
    while process is not None and first is not None:
        if process.session != first.session:
            return False
        if process.group != first.group:
            return True
        process = _look_up(process.parent)
    return False


class _Process(NamedTuple):
    runs: bool
    parent: int
    group: int
    session: int


def _look_up(pid: int) -> _Process | None:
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


def stopping(find: Callable[[], set[int]], grace_s: float, report: Callable[[str], None]) -> Iterator[float]:
    """Sends TERM to the processes that ``find`` returns, and KILL to those it returns after ``grace_s``.

    Yields the time to pause before the next check, until no process is left. Calls ``report`` once about
    processes that cannot be stopped, with the reason.
    """
    pauses = Pauses(_PAUSE_S, _PAUSE_MAX_S)
    kill_at = time.monotonic() + grace_s
    has_reported = False
    # TERM is sent only once, so that processes started by a cleanup handler can finish.
    refused = _send(find(), signal.SIGTERM, signal.SIGCONT)
    while left := find():
        if time.monotonic() >= kill_at:
            refused = _send(left, signal.SIGKILL)
            if not refused and time.monotonic() >= kill_at + _KILLED_S:
                refused = dict.fromkeys(left, "it does not end after KILL")
        if refused and not has_reported:
            has_reported = True
            report(", ".join(f"process {abs(pid)}: {reason}" for pid, reason in sorted(refused.items())))
        yield pauses.next_s()


def _send(targets: set[int], *numbers: signal.Signals) -> dict[int, str]:
    """Sends signals to ``targets``. Returns the reason for each target that could not be signalled."""
    refused: dict[int, str] = {}
    for target in targets:
        try:
            for number in numbers:
                os.kill(target, number)
        except ProcessLookupError:
            continue
        except PermissionError as error:
            refused[target] = one_line(error)
    return refused

"""Process 1 of a node's container. It kills a node that does not stop in time.

A pod has a single grace period, which must be long enough for its node to leave the cluster. The kubelet runs
no liveness probe during that period, so a hung node would stay for all of it. No process in a container can
kill process 1. So the node runs as a child of process 1, which can kill it.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, redirect_stderr, suppress
from pathlib import Path
from typing import Final

from quorate.ops.cli.exits import notice

STOP_TIMEOUT_S: Final = 30
"""Seconds that a node may take to stop before it is killed. This excludes the time to leave the cluster,
because a node leaves before it gets the stop signal."""
_STOP_SIGNALS: Final = frozenset((signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT))


def continue_as_child() -> None:
    """If this is process 1, forks and returns only in the child, while the parent supervises it. Otherwise
    does nothing. Call this before any thread starts."""
    if os.getpid() != 1:
        return
    # Block these signals before the fork, so that the parent misses none of them.
    awaited_signals = {*_STOP_SIGNALS, signal.SIGCHLD, signal.SIGALRM}
    previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, awaited_signals)
    if child := os.fork():
        os._exit(_supervise(child, awaited_signals))
    signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)


def _supervise(child: int, awaited_signals: set[signal.Signals]) -> int:
    """Passes signals on to the child until it has exited. Returns its exit code, as a shell reports it."""
    is_stopping = False
    while True:
        number = signal.sigwait(awaited_signals)
        if number in _STOP_SIGNALS:
            os.kill(child, number)
            if not is_stopping:
                is_stopping = True
                signal.alarm(STOP_TIMEOUT_S)
        elif number == signal.SIGALRM and is_stopping:
            notice(f"the node has not stopped within {STOP_TIMEOUT_S} s, so it is killed")
            os.kill(child, signal.SIGKILL)
        # Process 1 also inherits the container's orphans.
        while (pid_and_status := os.waitpid(-1, os.WNOHANG))[0]:
            if pid_and_status[0] == child:
                code = os.waitstatus_to_exitcode(pid_and_status[1])
                return code if code >= 0 else 128 - code


@contextmanager
def redirect_notices_to_pod_log(init_proc_dir: Path = Path("/proc/1")) -> Iterator[None]:
    """Sends the block's notices to the pod's log, since the kubelet discards the output of a hook. Changes
    nothing outside a node's container."""
    with ExitStack() as stack:
        with suppress(OSError):
            if b"\0kubernetes\0node\0" in (init_proc_dir / "cmdline").read_bytes():
                stack.enter_context(
                    redirect_stderr(stack.enter_context((init_proc_dir / "fd" / "2").open("a")))
                )
        yield

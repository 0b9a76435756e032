"""Ends the sessions of blocking clients when the process exits. After a fork, the child process leaves the
existing sessions to its parent.

Importing this module registers the handlers for exit and fork.
"""

from __future__ import annotations

import os
import sys
import threading
import time
from contextlib import suppress
from datetime import UTC, datetime
from importlib import import_module
from typing import Any, Final, Protocol
from weakref import WeakSet

import anyio

from quorate.primitives.runtime.exiting import after_exit_handlers
from quorate.primitives.wire.codec import encode_user_value
from quorate.router.blocking.waits import get_own_thread
from quorate.router.client.driver import abandon_after_fork
from quorate.router.clocks import steady_seconds

EXIT_SECONDS: Final = 3.0
"""How long the exiting interpreter waits for sessions to end. Ending a session takes one more second at
most."""
_CLOSER_THREAD_NAME: Final = "quorate closer"
_FINALIZER_PRIORITY: Final = -100
"""A ``multiprocessing`` finalizer priority that is low enough to run after the program's own finalizers."""


class Running(Protocol):
    """The interface of a running client thread, which owns a session."""

    def stop_at_exit(self) -> None:
        """Begins to end the session."""

    def join(self, seconds: float) -> None:
        """Waits up to ``seconds`` for the thread to end."""

    def abandon(self) -> None:
        """Abandons the session in a forked child process, without ending it, because the parent process still
        uses it."""


class Renewable(Protocol):
    """The interface of a client that can start a new session in a forked process."""

    def renew(self) -> None:
        """Prepares a session for the forked process."""


running_threads: Final[set[Running]] = set()
"""The client threads that run in this process. Each adds and removes itself."""
_clients: Final[WeakSet[Renewable]] = WeakSet()
_owner_pid: Final = [os.getpid()]
"""The id of the process that the clients belong to, in a list so that it can be replaced after a fork."""
_fork_check_lock: Final = threading.Lock()


def _stop_all() -> None:
    """Ends all sessions. Called at process exit, when only daemon threads are left."""
    check_for_fork()
    threads = list(running_threads)
    for thread in threads:
        thread.stop_at_exit()
    deadline = steady_seconds() + EXIT_SECONDS
    with suppress(KeyboardInterrupt):  # The user does not want to wait.
        for thread in threads:
            thread.join(deadline - steady_seconds())


def _stop_in_worker(**_: object) -> None:
    """Ends all sessions when a worker process exits. If non-daemon threads are still running, the sessions
    stay open until those threads have finished, so that their calls keep working."""
    if _list_program_threads():
        threading.Thread(target=_stop_after_threads, name=_CLOSER_THREAD_NAME, daemon=False).start()
    else:
        _stop_all()


def _stop_after_threads() -> None:
    while threads := _list_program_threads():
        with suppress(RuntimeError):  # join() fails for a thread that has not quite started.
            threads[0].join()
    _stop_all()


def _list_program_threads() -> list[threading.Thread]:
    """Returns the other non-daemon threads, which keep the process alive."""
    excluded = (get_own_thread(), threading.main_thread())
    return [
        thread
        for thread in threading.enumerate()
        if not (thread.daemon or thread in excluded or thread.name == _CLOSER_THREAD_NAME)
    ]


def register_worker_exit_hooks() -> None:
    """Registers hooks that end the sessions when a ``multiprocessing`` or Celery worker process exits. Such
    processes do not run ``atexit`` handlers."""
    util: Any = sys.modules.get("multiprocessing.util")
    if util is not None and sys.modules["multiprocessing"].parent_process() is not None:
        util.Finalize(None, _stop_in_worker, exitpriority=_FINALIZER_PRIORITY)
    signals: Any = sys.modules.get("celery.signals")
    if signals is not None:
        signals.worker_process_shutdown.connect(_stop_in_worker, weak=False)


def wait_for_exit() -> None:
    """Parks a daemon thread until the interpreter ends it."""
    while True:
        time.sleep(3600)


def renew_after_forks(client: Renewable) -> None:
    """Registers ``client`` to be renewed in each forked process. The registration is a weak reference."""
    _clients.add(client)


def check_for_fork() -> None:
    """Renews all clients if this process was forked without running Python's fork hooks, as uWSGI does."""
    if _owner_pid[0] != os.getpid():
        with _fork_check_lock:
            if _owner_pid[0] != os.getpid():
                abandon_after_fork()
                _after_fork()


def _after_fork() -> None:
    for thread in running_threads:
        thread.abandon()
    running_threads.clear()
    for client in list(_clients):
        client.renew()
    _owner_pid[0] = os.getpid()


def _preload_modules() -> None:
    """Imports the modules that the client's thread would otherwise import lazily. A process that is forked in
    the middle of an import has a half-initialized module, and an import lock that no thread releases."""
    anyio.get_available_backends()
    import_module("encodings.idna")
    import_module("quorate.primitives.transactions.transaction")
    # Encoding a datetime makes cbor2 import the modules of all classes that it supports.
    encode_user_value(datetime.now(UTC))


_preload_modules()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
after_exit_handlers(_stop_all)

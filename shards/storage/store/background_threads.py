"""RocksDB's background threads, which flush and compact the tables of all databases in the process.

If a node has a process of its own, its compactions run at a lower CPU priority than the thread that serves
calls.

A forked child process has none of these threads, but RocksDB believes that they still run there, and would
wait for them forever. So this module stops the threads before a fork, and restarts them in the parent. That
takes about a millisecond. While a store is open, the threads must keep running, so a child that is forked at
such a time cannot open a store. RocksDB would also join the missing threads when that child exits, and the
child would crash. See :func:`_exit_early`.
"""

from __future__ import annotations

import ctypes
import os
import platform
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, Protocol

from quorate.shards.replica.interfaces.store import StoreFailed

_TASKS: Final = Path("/proc/self/task")
_THREAD_NAMES: Final = "rocksdb:"
_CAN_SEE_THREADS: Final = platform.libc_ver()[0] == "glibc" and _TASKS.exists()
"""Whether RocksDB's threads can be found by name. If not, a forked child cannot open a store if its parent
has ever opened one."""
_LIBC: Final = ctypes.CDLL(None)
NICE: Final = 10
"""The amount that is added to the nice value of the compaction threads, if the node has its own process.
Compactions then still get a tenth of a busy CPU. RocksDB itself offers only the value 19. With that value,
compactions can stall for minutes, until RocksDB refuses all writes."""
_STOP_TIMEOUT_S: Final = 1.0
"""How long a fork waits for RocksDB's threads to end. They take that long only if the user's program has a
RocksDB database of its own."""


class Environment(Protocol):
    """The part of :class:`rocksdict.Env` that :class:`BackgroundThreads` uses: the sizes of RocksDB's thread
    pools."""

    def set_low_priority_background_threads(self, n: int, /) -> None:
        """Sets the number of threads for compactions."""

    def set_high_priority_background_threads(self, n: int, /) -> None:
        """Sets the number of threads for flushes."""

    def set_bottom_priority_background_threads(self, n: int, /) -> None:
        """Sets the number of threads for compactions of the last level, if a database wants separate ones."""


class BackgroundThreads:
    """RocksDB's background threads, which all databases of the process share. There is one such object."""

    def __init__(self, environment: Callable[[], Environment]) -> None:
        self._environment: Final = environment
        self._lock: Final = threading.RLock()
        """Held during a fork, so that no store can open after the threads have stopped and before the fork
        happens."""
        self._open_stores: Final[set[Path]] = set()
        self._were_used = False
        self._nice = 0
        """Added to the process's nice value for compactions."""
        self._stopped_counts: Counter[str] = Counter()
        """The number of threads in each pool that were stopped for the current fork."""
        self._is_fork_safe = True
        """Whether a child that is forked now can open a store."""
        self._are_threads_lost = False
        os.register_at_fork(
            before=self._before_fork,
            after_in_parent=self._after_fork_in_parent,
            after_in_child=self._after_fork_in_child,
        )

    def register_store(self, database: Path) -> None:
        """Registers a store that is about to open. Raises :class:`StoreFailed` in a forked child that lacks
        RocksDB's threads."""
        with self._lock:
            if self._are_threads_lost:
                raise StoreFailed(
                    "this process was forked from one that had opened a store, and lacks the threads that a "
                    'store needs; start it with the "spawn" method of multiprocessing, or fork it before its '
                    "parent opens a store"
                )
            self._were_used = True
            self._open_stores.add(database)

    def lower_priority(self, compactions: int) -> None:
        """Starts RocksDB's compaction threads with a lower CPU priority, so that they do not delay calls.
        ``compactions`` is the number of threads. Call this before a store opens."""
        with self._lock:
            self._nice = NICE
            self._resize({"low": compactions})

    def unregister_store(self, database: Path) -> None:
        """Unregisters a store that was closed, or that failed to open."""
        self._open_stores.discard(database)

    def _before_fork(self) -> None:
        self._lock.acquire()
        self._is_fork_safe = not self._were_used
        if self._were_used and not self._open_stores:
            self._stopped_counts = _count_pool_threads()
            self._is_fork_safe = _CAN_SEE_THREADS and self._stop_threads()

    def _stop_threads(self) -> bool:
        """Stops RocksDB's background threads, and returns whether they exited in time. RocksDB has no call
        that waits for its thread pools, so this polls the process's list of threads until they are gone."""
        self._resize(dict.fromkeys(self._stopped_counts, 0))
        deadline = time.monotonic() + _STOP_TIMEOUT_S
        while _count_pool_threads():
            if time.monotonic() > deadline:
                return False
            time.sleep(0.0002)
        return True

    def _resize(self, sizes: dict[str, int]) -> None:
        environment = self._environment()
        pools = {
            "low": environment.set_low_priority_background_threads,
            "high": environment.set_high_priority_background_threads,
            "bottom": environment.set_bottom_priority_background_threads,
        }
        for pool, size in sizes.items():
            if pool == "low" and size and self._nice and sys.platform == "linux":
                # A thread inherits its priority from the thread that starts it.
                starter = threading.Thread(target=self._start_niced, args=(pools[pool], size))
                starter.start()
                starter.join()
            else:
                pools[pool](size)

    def _start_niced(self, start: Callable[[int], None], size: int) -> None:
        os.setpriority(os.PRIO_PROCESS, 0, os.getpriority(os.PRIO_PROCESS, 0) + self._nice)
        start(size)

    def _after_fork_in_parent(self) -> None:
        self._resize(self._stopped_counts)
        self._stopped_counts = Counter()
        self._lock.release()

    def _after_fork_in_child(self) -> None:
        if not self._are_threads_lost and not self._is_fork_safe:
            self._are_threads_lost = True
            _exit_early()
        self._were_used = False
        self._open_stores.clear()
        self._stopped_counts = Counter()
        self._lock.release()


def _exit_early() -> None:
    """Makes a forked child skip RocksDB's destructors when it exits. They would join threads that the child
    lacks, and crash it.

    This registers a C exit handler that ends the process with its exit code. By then Python has run its own
    exit handlers, and flushed its files. This works only with glibc, because other C libraries do not pass
    the exit code to a handler.
    """
    if hasattr(_LIBC, "on_exit"):  # Exit handlers run in reverse order, so fflush runs before _exit.
        _LIBC.on_exit(_LIBC["_exit"], None)
        _LIBC["__cxa_atexit"](_LIBC.fflush, None, None)


def _count_pool_threads() -> Counter[str]:
    """Returns the number of running threads in each of RocksDB's pools."""
    by_pool: Counter[str] = Counter()
    for task in _TASKS.iterdir() if _CAN_SEE_THREADS else ():
        with suppress(FileNotFoundError, ProcessLookupError):  # The thread has just ended.
            name = (task / "comm").read_text().strip()
            if name.startswith(_THREAD_NAMES):
                by_pool[name.removeprefix(_THREAD_NAMES)] += 1
    return by_pool

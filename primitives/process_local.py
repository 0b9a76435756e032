"""Values that belong to one process. A fork copies memory, but not the threads and sessions that use it."""

from __future__ import annotations

import os
from typing import Final, Generic, TypeVar

T = TypeVar("T")


class ProcessLocal(Generic[T]):
    """Holds a separate value for each process, as ``threading.local`` does for each thread. A forked child
    begins without a value. The child keeps a hidden reference to its parent's value, so that no finalizer
    touches resources that the two processes share.

    Any thread may call the methods. The methods take no lock, because a fork could copy a lock while it is
    held. They compare process ids, because a server that forks in C may skip the hooks of
    ``os.register_at_fork``.
    """

    def __init__(self) -> None:
        self.creator_pid: Final = os.getpid()
        self._values: Final[dict[int, T]] = {}

    @property
    def is_inherited(self) -> bool:
        """Whether this process is a fork of the process that created this object."""
        return os.getpid() != self.creator_pid

    def get(self) -> T | None:
        """Returns this process's value, or None."""
        return self._values.get(os.getpid())

    def put(self, value: T) -> None:
        """Replaces this process's value."""
        self._values[os.getpid()] = value

    def setdefault(self, value: T) -> T:
        """Returns this process's value. If there is none, stores ``value`` first."""
        return self._values.setdefault(os.getpid(), value)

"""Gives a blocking client a session of its own in each process that uses it."""

from __future__ import annotations

from functools import partial
from typing import Final

from quorate.router.blocking.client_thread import Attach, ClientThread
from quorate.router.blocking.processes import check_for_fork, renew_after_forks


class Sessions:
    """The sessions of a blocking client: one in each process that uses it."""

    def __init__(
        self, attach: Attach, namespace: str, *, runs_node: bool = False, call_timeout: float | None = None
    ) -> None:
        self._new_thread: Final = partial(ClientThread, attach, namespace, runs_node, call_timeout)
        self.namespace: Final = namespace
        self._thread = self._new_thread()
        renew_after_forks(self)

    @property
    def thread(self) -> ClientThread:
        """The client's thread in this process. It is replaced after a fork, or after it has failed to
        start."""
        check_for_fork()
        thread = self._thread
        while (successors := thread.successors) is not None:
            if not successors:
                successors.append(self._new_thread(thread.cluster_id))
            thread = self._thread = successors[0]
        return thread

    def renew(self) -> None:
        """Prepares a new session in a forked process, on the parent's cluster. A closed client stays
        closed."""
        inherited, self._thread = self._thread, self._new_thread(self._thread.cluster_id)
        self._thread.is_closed = inherited.is_closed and inherited.successors is None
        inherited.abandon()

    def __del__(self) -> None:
        self._thread.stop_when_idle()

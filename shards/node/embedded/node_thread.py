"""Runs a node in a thread of its own, on an event loop of its own.

Programs that use asyncio or plain threads run their embedded nodes this way. A busy program then does not
delay the node's heartbeats, and the node does not delay the program. Clients connect over socket pairs.
"""

from __future__ import annotations

import atexit
import os
import socket
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from types import SimpleNamespace
from typing import Any, Final
from weakref import WeakSet

import trio

from quorate.primitives.errors import Unavailable
from quorate.shards.node.node import RunningNode, run_node
from quorate.shards.runtime.process.config import NodeConfig


class NodeThread:
    """Runs a node once, in a thread of its own. Any thread may call the methods and wait for the futures."""

    def __init__(self, config: NodeConfig) -> None:
        self._config: Final = config
        self._thread: Final = threading.Thread(target=self._run, name="quorate node", daemon=True)
        self._scope: Final = trio.CancelScope()
        self._token: trio.lowlevel.TrioToken | None = None
        self._node: RunningNode | None = None
        self._is_stopping = False
        self.started: Final[Future[str]] = _new_uncancellable_future()
        """Resolves to the node's ``host:port`` for clients, once the store is open and the node listens.
        Fails if the node ends before that."""
        self.ready: Final[Future[None]] = _new_uncancellable_future()
        """Done once every local group has a leader and the node serves clients. Fails if the node ends before
        that."""
        self.ended: Final[Future[None]] = _new_uncancellable_future()
        """Done once the node has ended and its store is closed. If the node could not start or had to stop,
        the future holds the error; see :func:`~quorate.shards.node.node.run_node`."""

    @property
    def is_alive(self) -> bool:
        """Whether the thread runs in this process. It does not exist in a forked child."""
        return self._thread.is_alive()

    def start(self) -> None:
        """Starts the thread, and returns at once."""
        self._thread.start()
        _running_nodes.add(self)

    def connect(self) -> socket.socket:
        """Connects to the node, and returns the client's end of the connection. Raises ConnectionRefusedError
        if the node does not run."""
        client_end, node_end = socket.socketpair()
        try:
            self._call_soon(self._serve, node_end)
        except ConnectionRefusedError:
            client_end.close()
            node_end.close()
            raise
        return client_end

    def stop(self) -> None:
        """Stops the node, and returns at once. The node first hands over its leaderships, if another node can
        lead. Has no effect if the node has ended."""
        self._is_stopping = True
        with suppress(ConnectionRefusedError):
            self._call_soon(self._scope.cancel)

    def join(self) -> None:
        """Blocks until the node's thread has ended."""
        self._thread.join()

    def _call_soon(self, call: Callable[..., object], *arguments: Any) -> None:
        """Schedules ``call`` on the node's event loop. Raises ConnectionRefusedError if the node does not
        run."""
        token = self._token
        # In a forked child the thread is not alive, and scheduling a call would wake the parent's event loop.
        if token is not None and self.is_alive:
            with suppress(trio.RunFinishedError):
                token.run_sync_soon(call, *arguments)
                return
        raise ConnectionRefusedError("the node is not running")

    # --- In the thread --------------------------------------------------------------------------------

    def _run(self) -> None:
        error: BaseException | None = None
        try:
            trio.run(self._main)
        except BaseException as raised:  # The futures pass this error on to every caller that waits for them.
            error = raised
        startup_error = error or Unavailable("the node was stopped before it served")
        for future in (self.started, self.ready):
            if not future.done():
                future.set_exception(startup_error)
        if error is None:
            self.ended.set_result(None)
        else:
            self.ended.set_exception(error)

    async def _main(self) -> None:
        self._token = trio.lowlevel.current_trio_token()
        if self._is_stopping:  # stop() sets this before it reads the token, so no stop is missed.
            return
        status: Any = SimpleNamespace(started=self._on_started)  # Used as a trio.TaskStatus.
        with self._scope:
            await run_node(self._config, task_status=status)

    def _on_started(self, node: RunningNode) -> None:
        self._node = node
        self.started.set_result(node.address)
        trio.lowlevel.spawn_system_task(self._wait_ready, node)

    async def _wait_ready(self, node: RunningNode) -> None:
        await node.ready.wait()
        self.ready.set_result(None)

    def _serve(self, node_socket: socket.socket) -> None:
        if self._node is None:
            node_socket.close()
            return
        # If the node is stopping, it closes the socket, so the client sees that the connection has ended.
        with suppress(ConnectionRefusedError):
            self._node.serve(node_socket)


def _new_uncancellable_future() -> Future[Any]:
    """Returns a future that its waiters cannot cancel."""
    future: Future[Any] = Future()
    future.set_running_or_notify_cancel()
    return future


_running_nodes: Final[WeakSet[NodeThread]] = WeakSet()
"""The nodes whose threads have started. A running thread keeps its node in this weak set."""


@atexit.register
def _stop_all() -> None:
    """Stops the nodes that are still running when the program exits. Otherwise Python would freeze their
    threads while those threads use the store."""
    nodes = tuple(_running_nodes)
    for node in nodes:
        node.stop()
    for node in nodes:
        node.join()


os.register_at_fork(after_in_child=_running_nodes.clear)  # A forked child has none of the threads.

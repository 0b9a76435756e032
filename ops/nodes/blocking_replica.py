"""``quorate.blocking.Replica``: a node inside a program without an event loop."""

from __future__ import annotations

import os
from concurrent.futures import Future, wait
from functools import partial
from types import TracebackType
from typing import Final, Self
from weakref import WeakSet, ref

import trio

from quorate.ops.cli import logs
from quorate.ops.nodes.replica import ReplicaConfig, load_config
from quorate.primitives.public import publish
from quorate.router.blocking.client import make_client
from quorate.router.blocking.handles_generated import Client
from quorate.router.blocking.sessions import Sessions
from quorate.router.blocking.waits import wait_interruptibly
from quorate.router.client.client import attach
from quorate.router.client.trio_driver import dial_tcp
from quorate.router.links.link import ByteLink, SocketLink
from quorate.router.tls.certificates import Credentials
from quorate.shards.node.embedded.node_thread import NodeThread
from quorate.shards.runtime.process.config import load_credentials


class Replica:
    """A node of a cluster that runs in this process during a ``with`` block, in a thread of its own.

    It does all that ``quorate serve`` does. Several can run in one process, each with its own directory.

        with quorate.blocking.Replica(config) as replica, replica.client() as client:
            ...

    ``config`` is a :class:`quorate.ReplicaConfig`, or the path of a TOML file with the names of the flags as
    keys. Raises ValueError if it is invalid.

    Entering the block opens the store and starts to listen. It does not wait for other nodes; :meth:`ready`
    does. Raises ``StartError`` if the node cannot start. The node may also fail later, if its store fails or
    if the other nodes bootstrap a cluster without it. Its clients' calls then raise ``NodeFailed`` or
    ``StartError``, and so does leaving the block. Leaving the block closes the clients and stops the node.
    """

    def __init__(self, config: ReplicaConfig | str | os.PathLike[str]) -> None:
        node_config, self._level = load_config(config)
        self._node: Final = NodeThread(node_config)
        self._config: Final = node_config
        self._credentials: Credentials | None = None
        self._has_begun = False
        self._owner_pid = 0
        """The id of the process that runs the node."""
        self._sessions: Final[WeakSet[Sessions]] = WeakSet()
        """The sessions of the open clients. This tracks sessions rather than clients, because a handle may
        outlive its client."""

    @property
    def name(self) -> str:
        """The node's name."""
        return self._config.name

    def __enter__(self) -> Self:
        if self._has_begun:
            raise RuntimeError("a Replica can be entered only once; create a new one")
        self._has_begun, self._owner_pid = True, os.getpid()
        if self._level is not None:
            logs.configure(self._level)
        self._credentials = load_credentials(self._config)
        self._node.start()
        try:
            self._node.started.result()
        except BaseException:
            self._node.stop()
            self._node.join()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Closes the clients and stops the node. Raises the error of a node that has failed."""
        for sessions in tuple(self._sessions):
            sessions.thread.close()
        if os.getpid() != self._owner_pid:  # A forked child lacks the node's thread, and must not stop it.
            return
        self._node.stop()
        self._node.join()
        failure = self._node.ended.exception()
        if failure is not None and failure is not error:
            raise failure from error

    def ready(self, *, timeout: float | None = None) -> None:
        """Waits until the node serves clients, and every group with a replica on this node has a leader. That
        requires a majority of the initial members to be running. Raises TimeoutError after ``timeout``
        seconds."""
        self._check_running()
        if not wait_interruptibly(lambda seconds: bool(wait([self._node.ready], seconds).done), timeout):
            raise TimeoutError(f"{self.name} was not ready after {timeout:g} s")
        self._node.ready.result()

    def client(
        self,
        *,
        session_timeout: float = 10.0,
        namespace: str = "",
        name: str | None = None,
        tracing: float | None = None,
    ) -> Client:
        """Returns a client like the one from :func:`quorate.blocking.connect`. Its calls bypass the network
        if this node leads their group. Use the client inside the replica's ``with`` block."""
        self._check_running()
        connect = partial(
            attach,
            [self._node.started.result()],
            self._dial,
            session_timeout=session_timeout,
            namespace=namespace,
            name=name,
            tracing=tracing,
            is_in_node=True,
        )
        connect()  # Raises ValueError now, not at the first call.
        client = make_client(connect, namespace)
        self._sessions.add(client._sessions)
        self._node.ended.add_done_callback(partial(_end_client, ref(client._sessions)))
        return client

    async def _dial(self, address: str) -> ByteLink:
        """Connects a client to the node at ``address``: in-process for this node, otherwise over TCP. A
        forked process uses TCP for this node, too."""
        if address != self._node.started.result() or not self._node.is_alive:
            return await dial_tcp(address, self._credentials)
        return SocketLink(trio.SocketStream(trio.socket.from_stdlib_socket(self._node.connect())))

    def _check_running(self) -> None:
        if not self._has_begun:
            raise RuntimeError("the Replica is not running; use it inside its `with` block")

    def __repr__(self) -> str:
        return f"<replica {self.name} at {self._config.data}>"


def _end_client(sessions: ref[Sessions], node_ended: Future[None]) -> None:
    """Fails a client whose node has failed, because its calls would otherwise wait forever."""
    live_sessions, failure = sessions(), node_ended.exception()
    if live_sessions is not None and isinstance(failure, Exception):
        live_sessions.thread.fail(failure)


publish(Replica, module="quorate.blocking")

"""``quorate.testing.cluster``: runs a real cluster for the duration of a test."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import sys
import tempfile
import threading
from collections.abc import Callable, Generator, Sequence
from contextlib import AbstractAsyncContextManager, ExitStack
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Literal

import anyio.to_thread

from quorate.ops.testing.processes import NodeProcess, launcher
from quorate.ops.testing.requests import Delete, Flags
from quorate.primitives.public import publish
from quorate.primitives.wire.durations import Duration
from quorate.shards.runtime.process.config import StartError

if TYPE_CHECKING:
    from quorate.router.blocking import handles_generated as blocking
    from quorate.router.client.client import Client

HOST: Final = "127.0.0.1"
NODES_MAX: Final = 9
START_S: Final = 60.0
"""Seconds to wait for a node to start serving. The timeout allows for a busy host."""
STOP_S: Final = 10.0
"""Timeout for a node to stop before it is killed."""


class Completion:
    """Lets you wait for an operation that has already begun. ``await`` it, or call :meth:`wait` in a program
    without an event loop. You may also ignore it and continue at once."""

    def __init__(self, wait: Callable[[], object]) -> None:
        self._wait: Final = wait

    def wait(self) -> None:
        """Blocks until the operation is done. Raises ``StartError`` if a node does not start."""
        self._wait()

    def __await__(self) -> Generator[Any, Any]:
        return anyio.to_thread.run_sync(self.wait, abandon_on_cancel=True).__await__()


class Node:
    """A node of a test cluster, in a process of its own."""

    def __init__(self, name: str, options: Flags, directory: Path) -> None:
        self.name: Final = name
        self.address: Final = str(options["listen"])
        """The node's address for clients: ``host:port``."""
        self.url: Final = f"quorate://{self.address}"
        """The URL for a client that first connects to this node. The client then discovers the other
        nodes."""
        self.peer_address: Final = str(options["peer"])
        """The node's address for other nodes: ``host:port``."""
        self.grpc_address: Final = str(options.get("grpc", ""))
        """The node's address for the gRPC API: ``host:port``; empty without ``grpc=True``."""
        self.data: Final = directory / name
        """The node's data directory."""
        self.log: Final = directory / f"{name}.log"
        """The node's log file."""
        self._options: Final = options
        self._process: NodeProcess | None = None
        self._started: Final[list[NodeProcess]] = []
        """Every process that was started for the node."""
        self._is_frozen = False
        self._is_cut_off = False

    @property
    def pid(self) -> int | None:
        """The id of the node's process; None while the node is stopped."""
        return None if self._process is None else self._process.pid

    def wait_ready(self) -> None:
        """Blocks until the node serves clients. If it does not start, raises ``StartError``, and the node
        counts as stopped."""
        process = self._running()
        try:
            process.wait_ready(START_S)
        except StartError:
            process.signal(signal.SIGKILL)
            if self._process is process:
                self._process = None
            raise

    def start(self) -> Completion:
        """Starts the node after :meth:`stop` or :meth:`kill`, with its previous data. Wait for the returned
        :class:`Completion` to be sure that the node serves clients."""
        if self._process is not None:
            raise RuntimeError(f"{self.name} is already running")
        self._process = NodeProcess(self._options, self.log)
        self._started.append(self._process)
        return Completion(self.wait_ready)

    def stop(self) -> Completion:
        """Stops the node gracefully, as an operator would. The node hands over its leaderships before it
        exits."""
        process = self.take_process()
        process.signal(signal.SIGTERM)
        process.signal(signal.SIGCONT)
        return Completion(lambda: process.wait_ended(STOP_S))

    def restart(self) -> Completion:
        """Stops the node if it runs, and starts it again."""
        if self._process is not None:
            self.stop()
        return self.start()

    def kill(self) -> None:
        """Kills the node, as a crash of its host would. Acknowledged writes are on its disk."""
        kill(self)

    def freeze(self) -> None:
        """Stops the node's process until :meth:`thaw`, as a paused virtual machine would."""
        self._running().signal(signal.SIGSTOP)
        self._is_frozen = True

    def thaw(self) -> None:
        """Lets a frozen node continue."""
        self._running().signal(signal.SIGCONT)
        self._is_frozen = False

    def cut_off(self) -> None:
        """Cuts the node off from clients and other nodes until :meth:`reconnect`. The node keeps running. Its
        connections stay open, but carry nothing."""
        self._tell("cut")
        self._is_cut_off = True

    def reconnect(self) -> None:
        """Undoes :meth:`cut_off`."""
        self._tell("reconnect")
        self._is_cut_off = False

    def _tell(self, command: str) -> None:
        """Sends ``cut`` or ``reconnect`` to the node's process, and waits until it is done."""
        if self._is_frozen:
            raise RuntimeError(f"{self.name} is frozen; thaw it first")
        self._running().tell(command)

    def _running(self) -> NodeProcess:
        """Returns the node's process. Raises RuntimeError if the node is stopped."""
        if self._process is None:
            raise RuntimeError(f"{self.name} is not running; start it first")
        return self._process

    def take_process(self) -> NodeProcess:
        """Detaches the node's process and returns it; the caller must end it. The node then counts as
        stopped.

        :meta private:
        """
        process, self._process = self._running(), None
        self._is_frozen = self._is_cut_off = False
        return process

    def heal(self) -> StartError | None:
        """Thaws, reconnects or starts the node, as needed. Returns the error with which the node had failed,
        or None.

        :meta private:
        """
        failure = self.failure()
        if self._process is None or failure is not None:
            self._process = None
            self.start()
        if self._is_frozen:
            self.thaw()
        if self._is_cut_off:
            self.reconnect()
        return failure

    def end(self) -> None:
        """Kills all processes of the node, including any that are still shutting down.

        :meta private:
        """
        self._process = None
        for process in self._started:
            process.signal(signal.SIGKILL)
        for process in self._started:
            process.wait_ended(STOP_S)

    def failure(self) -> StartError | None:
        """Returns the error if the node exited by itself; None if it runs, or was stopped.

        :meta private:
        """
        return None if self._process is None or not self._process.has_ended() else self._process.failure()

    def __repr__(self) -> str:
        return f"<node {self.name} at {self.address}, {'stopped' if self.pid is None else f'pid {self.pid}'}>"


class Cluster:
    """A cluster for tests, see :func:`cluster`."""

    def __init__(
        self, nodes: int, options: Flags, directory: Path | None, grpc: bool = False, port: int | None = None
    ) -> None:
        self._port: Final = port
        self._grpc: Final = grpc
        self._count: Final = nodes
        self._options: Final = options
        self._directory: Final = directory
        self._owner_pid: Final = os.getpid()
        """The id of the process that starts and ends the nodes. A forked child may also leave the ``with``
        block, and must not end them."""
        self._lock: Final = threading.Lock()
        """Held while nodes are started or everything is closed."""
        self._resources: ExitStack | None = None
        self.nodes: Sequence[Node] = ()
        """The cluster's nodes: n1, n2, …"""

    @property
    def url(self) -> str:
        """The URL of the cluster, with the addresses of all nodes."""
        return f"quorate://{','.join(node.address for node in self.nodes)}"

    @property
    def grpc_url(self) -> str:
        """The URL for clients in other languages that use no proxy."""
        if not self._grpc:
            raise RuntimeError("this cluster does not serve the gRPC API; make it with grpc=True")
        return f"quorate+grpc://{','.join(node.grpc_address for node in self.nodes)}"

    def client(
        self, *, session_timeout: Duration = 10.0, namespace: str = "", name: str | None = None
    ) -> AbstractAsyncContextManager[Client]:
        """A client for programs with an event loop, as :func:`quorate.connect` returns it."""
        from quorate.router.client.client import connect

        return connect(self.url, session_timeout=session_timeout, namespace=namespace, name=name)

    def blocking_client(
        self, *, session_timeout: Duration = 10.0, namespace: str = "", name: str | None = None
    ) -> blocking.Client:
        """A client for threads, as :func:`quorate.blocking.connect` returns it."""
        from quorate.router.blocking.client import make_client

        attach = partial(self.client, session_timeout=session_timeout, namespace=namespace, name=name)
        return make_client(attach, namespace)

    def end_session(self, client: Client | blocking.Client) -> None:
        """Ends a client's session, as if the client had been cut off for too long. The client immediately
        loses its locks and everything else that it holds, so other clients can acquire them. The client may
        belong to the event loop of another thread, as under FastAPI's ``TestClient``."""
        client.session.lose()

    def kill(self) -> None:
        """Kills all nodes that run, at the same moment, as a power failure would."""
        kill(*(node for node in self.nodes if node.pid is not None))

    def heal(self) -> Completion:
        """Brings back all nodes that are stopped, killed, frozen or cut off. Wait for the returned
        :class:`Completion` to be sure that they serve clients. If a node has failed by itself, this method
        restarts it and then raises ``StartError``."""
        failures = [failure for node in self.nodes if (failure := node.heal())]
        if failures:
            raise failures[0]
        return Completion(self._wait_ready)

    def _wait_ready(self) -> None:
        for node in self.nodes:
            node.wait_ready()

    def __enter__(self) -> Cluster:
        try:
            self._start()
            self._wait_ready()
        except BaseException:
            self._close()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if os.getpid() != self._owner_pid:
            return
        failure = next(filter(None, (node.failure() for node in self.nodes)), None)
        self._close()
        if failure is not None and (error is None or isinstance(error, Exception)):
            raise failure

    async def __aenter__(self) -> Cluster:
        try:
            await anyio.to_thread.run_sync(self.__enter__, abandon_on_cancel=True)
        except BaseException:
            self._close()  # If this task was cancelled, this also ends the thread that still waits.
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.__exit__(kind, error, trace)  # Blocks for some 50 ms, and so cannot be cancelled.

    def _start(self) -> None:
        with self._lock, ExitStack() as resources:
            if self._resources is not None:
                raise RuntimeError("a test cluster can be entered only once; make a new one")
            node_launcher = launcher()
            if self._directory is None:
                directory = Path(tempfile.mkdtemp(prefix="quorate-"))
                resources.callback(shutil.rmtree, directory, ignore_errors=True)
                # The launcher deletes it if this process is killed.
                node_launcher.ask(Delete(str(directory)))
            else:
                directory = self._directory.absolute()
                directory.mkdir(parents=True, exist_ok=True)
            names = [f"n{number}" for number in range(1, self._count + 1)]
            clients = [
                _reserve_port(resources, self._port + index if self._port else 0)
                for index in range(self._count)
            ]
            peers = [_reserve_port(resources) for _ in names]
            members = ",".join(f"{name}={peer}" for name, peer in zip(names, peers, strict=True))
            self.nodes = tuple(
                Node(
                    name,
                    {
                        **self._options,
                        "name": name,
                        "data": str(directory / name),
                        "listen": client,
                        "peer": peer,
                        "cluster": members,
                        **({"grpc": _reserve_port(resources)} if self._grpc else {}),
                    },
                    directory,
                )
                for name, client, peer in zip(names, clients, peers, strict=True)
            )
            for node in self.nodes:
                resources.callback(node.end)
                node.start()
            self._resources = resources.pop_all()

    def _close(self) -> None:
        """Kills all nodes and deletes their data. May be called again."""
        with self._lock:
            resources, self._resources = self._resources, ExitStack()
            if resources is not None:
                resources.close()

    def __repr__(self) -> str:
        return f"<test cluster {self.url}>"


def kill(*nodes: Node) -> None:
    """Kills running nodes. Signals all of them first, and then waits until they have exited."""
    processes = [node.take_process() for node in nodes]
    for process in processes:
        process.signal(signal.SIGKILL)
    for process in processes:
        process.wait_ended(STOP_S)


def _reserve_port(resources: ExitStack, port: int = 0) -> str:
    """Reserves ``port``, or any free port, and returns its address. No other program gets the port until
    ``resources`` are closed. A node can still listen there, also after a restart, since both its socket and
    this one set ``SO_REUSEADDR``."""
    holder_socket = resources.enter_context(socket.socket())
    holder_socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    try:
        holder_socket.bind((HOST, port))
    except OSError as error:
        raise StartError(f"cannot use port {port} ({error.strerror}); choose another with port=") from error
    port = holder_socket.getsockname()[1]
    if sys.platform != "linux":
        holder_socket.close()  # Other systems would not let the node listen.
    return f"{HOST}:{port}"


def cluster(
    nodes: int = 3,
    *,
    groups: int = 4,
    replicas: int | None = None,
    leaders: Literal["spread", "together"] = "spread",
    directory: str | os.PathLike[str] | None = None,
    log_level: Literal["debug", "info", "warning", "error"] = "info",
    machines: Sequence[str] = (),
    grpc: bool = False,
    port: int | None = None,
) -> Cluster:
    """A real cluster for the duration of a ``with`` or ``async with`` block, each node in its own process::

        with quorate.testing.cluster() as cluster:
            run_my_program(cluster.url)
            cluster.nodes[0].kill()

    Entering the block takes about a second, and returns when every node serves. Leaving it kills the nodes
    and deletes their data. This also happens if the test fails, is interrupted or is killed.

    - ``nodes``: 1 to 9.
    - ``groups``, ``replicas``, ``leaders``, ``log_level``: as for ``quorate serve``.
    - ``machines``: modules with your own state machines. The nodes find them where the test finds them.
    - ``grpc``: whether the nodes serve the gRPC API, too, at ``grpc_url``.
    - ``port``: where the first node serves clients. The others take the ports after it, as with ``quorate
      dev``. By default, or with 0, all take free ports.
    - ``directory``: where data and logs are kept. By default a temporary directory that is deleted at the
      end.

    Raises ``StartError`` if a node cannot start. The error includes the end of the node's log. Leaving the
    block also raises it if a node has failed.

    A ``port`` that is in use raises ``StartError``, so each worker of pytest-xdist needs its own port. A
    helper process that launches the nodes keeps running for later clusters, and exits with the test program.

    The environment variable ``QUORATE_SALT``, of up to 32 hexadecimal digits, makes tests repeatable. It
    fixes the salt that assigns names to slots, and it fixes each test's ``quorate_namespace``. The slots of a
    map's partitions can still vary, since they also depend on the revision at which the map was created.
    ``quorate dev``, ``quorate serve`` and ``quorate.embedded`` read the variable, too. Give all nodes the
    same value, because the cluster takes it from whichever node leads the bootstrap.
    """
    if not 1 <= nodes <= NODES_MAX:
        raise ValueError(f"a test cluster has 1 to {NODES_MAX} nodes, not {nodes}")
    highest_port = 65_536 - nodes
    if port is not None and (
        isinstance(port, bool) or not isinstance(port, int) or not 0 <= port <= highest_port
    ):
        raise ValueError(f"port is {port!r}; give an int from 1 to {highest_port}, or None for free ports")
    options: dict[str, str | int | list[str]] = {
        "groups": groups,
        "leaders": leaders,
        "log-level": log_level,
        "machine": list(machines),
    }
    if replicas is not None:
        options["replicas"] = replicas
    return Cluster(nodes, options, None if directory is None else Path(directory), grpc, port)


publish(Cluster, Completion, Node, module="quorate.testing")

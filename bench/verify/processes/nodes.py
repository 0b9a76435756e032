"""A cluster of ``quorate serve`` processes, each in its own namespace."""

from __future__ import annotations

import json
import shutil
import signal
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

import trio

from quorate.bench.harness.launcher import COMMAND, child_environment, last_words
from quorate.bench.harness.launcher_async import reap, spawn
from quorate.bench.verify.processes.network import CLIENTS, Network
from quorate.bench.verify.workloads.machine import Tally

CLIENT_PORT: Final = 7400
PEER_PORT: Final = 7500
START_SECONDS: Final = 60.0
"""The time within which a node must serve."""
TERM_SECONDS: Final = 30.0
"""The time within which a node must stop after SIGTERM."""
COMMAND_SECONDS: Final = 120.0
"""The time within which a change of the cluster must be done."""
NOT_FOUND: Final = 3
"""The exit code of a ``quorate`` command whose target does not exist."""
STORE_FAILED: Final = "quorate: the store failed"
"""The prefix of the last line that a node logs when its store has failed."""


class ClusterFailed(RuntimeError):
    """The cluster failed: a node does not serve, exits unexpectedly, or loses data."""


@dataclass
class Node:
    """A node, with its current process."""

    name: str
    data: Path
    log: Path
    """The file that collects the standard error of all the node's processes."""
    process: trio.Process | None = None
    is_stopped: bool = False
    """Whether SIGSTOP has frozen the node."""
    prefix: Sequence[str] = ()
    """A wrapper command, such as ``unshare``, that is put before the node's command line."""
    may_end: bool = False
    """Whether the node is allowed to exit, because a fatal fault was injected."""
    joins: bool = False
    """Whether the node joined the running cluster, instead of being an initial member."""

    @property
    def is_up(self) -> bool:
        """Whether the node's process is running and not frozen."""
        return self.process is not None and self.process.returncode is None and not self.is_stopped


class Cluster:
    """Nodes with fixed addresses and directories. Some may join and leave."""

    def __init__(self, network: Network, names: Sequence[str], directory: Path, *, groups: int) -> None:
        self.network: Final = network
        self.directory: Final = directory
        self.groups: Final = groups
        self.nodes: Final[dict[str, Node]] = {name: self._node(name) for name in names}
        self.lost: Final[set[str]] = set()
        """Nodes that will never serve again."""
        self.changing: Final[set[str]] = set()
        """Nodes that are currently joining or leaving. Faults do not target them."""
        self._initial_members: Final = tuple(names)

    def _node(self, name: str) -> Node:
        return Node(name, self.directory / "data" / name, self.directory / f"{name}.log")

    @property
    def names(self) -> list[str]:
        """The names of all nodes that are neither joining nor leaving."""
        return [name for name in self.nodes if name not in self.changing]

    @property
    def url(self) -> str:
        """The addresses of the initial members."""
        addresses = (f"{self.network.address(name)}:{CLIENT_PORT}" for name in self._initial_members)
        return f"quorate://{','.join(addresses)}"

    async def start(self, name: str) -> None:
        """Starts a node without waiting for it."""
        node = self.nodes[name]
        peers = {one: f"{self.network.address(one)}:{PEER_PORT}" for one in self.nodes}
        if node.joins:
            others = ",".join(peers[one] for one in self.names if one != name)
            entry = ["--join", others, "--peer", peers[name]]
        else:
            members = ",".join(f"{one}={peers[one]}" for one in self._initial_members)
            entry = ["--cluster", members, "--groups", str(self.groups)]
        node.is_stopped = False
        command = [
            *node.prefix,
            *COMMAND,
            "serve",
            "--name",
            name,
            "--data",
            str(node.data),
            *entry,
            "--listen",
            f"{self.network.address(name)}:{CLIENT_PORT}",
            "--machine",
            Tally.__module__,
            "--allow-plaintext",
            "--until-eof",
        ]
        node.process = await spawn(self.network.command(name, *command), node.log)

    async def wait_until_ready(self, name: str, seconds: float = START_SECONDS) -> None:
        """Waits until a started node serves. Raises :class:`ClusterFailed` if it does not."""
        process = self.nodes[name].process
        if process is None or process.stdout is None:
            raise ClusterFailed(f"{name} is not running")
        output = b""
        with trio.move_on_after(seconds):
            while not output.startswith(b"ready: "):
                data = await process.stdout.receive_some()
                if not data:
                    # Wait for the exit, or ``reap_if_exited`` could mistake the node for a running one.
                    await process.wait()
                    raise ClusterFailed(f"{name} ended instead of serving: {self._last_words(name)}")
                output += data
        if not output.startswith(b"ready: "):
            raise ClusterFailed(f"{name} did not serve within {seconds:.0f} s")

    async def start_all(self, names: Sequence[str]) -> None:
        """Starts nodes and waits until all of them serve."""
        for name in names:
            await self.start(name)
        async with trio.open_nursery() as nursery:
            for name in names:
                nursery.start_soon(self.wait_until_ready, name)

    async def join(self, name: str) -> None:
        """Starts a new node, which joins the cluster, and waits until it serves."""
        self.changing.add(name)
        self.nodes[name] = self._node(name)
        self.nodes[name].joins = True
        await self.start_all([name])
        self.changing.discard(name)

    async def leave(self, name: str) -> None:
        """Removes a node from the cluster, and waits until its process has ended by itself."""
        self.changing.add(name)
        await self.command("member", "remove", name)
        code = None
        with trio.move_on_after(TERM_SECONDS):
            code = await self._wait_for_exit(name)
        if code != 0:
            raise ClusterFailed(f"{name} was removed, and exited with code {code}: {self._last_words(name)}")
        await trio.to_thread.run_sync(partial(shutil.rmtree, self.nodes.pop(name).data))
        self.changing.discard(name)

    async def replace(self, name: str) -> None:
        """Kills a node, deletes its data, and starts an empty node with the same name in its place."""
        self.changing.add(name)
        await self.kill([name])
        node = self.nodes[name]
        await trio.to_thread.run_sync(partial(shutil.rmtree, node.data))
        node.joins = True
        await self.command("member", "replace", name)
        await self.start_all([name])
        self.changing.discard(name)

    async def settle(self) -> None:
        """Waits until all replicas of lost nodes have been moved to other nodes."""
        with trio.move_on_after(COMMAND_SECONDS):
            while True:
                nodes = json.loads(await self.command("member", "ls", "-w", "json"))
                if all(node["state"] != "lost" for node in nodes):
                    return
                await trio.sleep(0.5)
        raise ClusterFailed(f"a lost node still has replicas: {nodes}")

    async def command(self, *words: str) -> bytes:
        """Runs a ``quorate`` command in the clients' namespace, retries until it succeeds, and returns its
        output. The exit code for "not found" counts as success, since nothing is left to change."""
        last_error = b""
        with trio.move_on_after(COMMAND_SECONDS):
            while True:
                result = await trio.run_process(
                    self.network.command(CLIENTS, *COMMAND, *words, "--url", self.url, "--timeout", "30"),
                    check=False,
                    capture_stdout=True,
                    capture_stderr=True,
                    env=child_environment(),
                )
                if result.returncode in (0, NOT_FOUND):
                    return result.stdout
                last_error = result.stderr.strip()
                await trio.sleep(0.5)
        raise ClusterFailed(f"quorate {' '.join(words)} does not end: {last_error.decode(errors='replace')}")

    def _last_words(self, name: str) -> str:
        return last_words(self.nodes[name].log)

    def signal(self, name: str, number: signal.Signals) -> None:
        """Sends a signal to a node that was started."""
        node = self.nodes[name]
        if node.process is not None and node.process.returncode is None:
            node.process.send_signal(number)
            if number in (signal.SIGSTOP, signal.SIGCONT):
                node.is_stopped = number == signal.SIGSTOP

    def check(self) -> None:
        """Raises :class:`ClusterFailed` if a node has exited although no fatal fault was injected."""
        for name in self.names:
            node = self.nodes[name]
            if node.process is not None and node.process.poll() is not None and not node.may_end:
                code = node.process.returncode
                raise ClusterFailed(f"{name} exited unexpectedly with code {code}: {self._last_words(name)}")

    async def kill(self, names: Sequence[str]) -> None:
        """Sends SIGKILL to all these nodes, and then waits for them to exit. Raises the same errors as
        :meth:`check`."""
        self.check()
        await self._kill(names)

    async def _kill(self, names: Sequence[str]) -> None:
        for name in names:
            self.signal(name, signal.SIGKILL)
        for name in names:
            await self._wait_for_exit(name)

    async def terminate(self, name: str) -> None:
        """Stops a node by SIGTERM. Raises :class:`ClusterFailed` if it does not stop, or reports an error."""
        self.signal(name, signal.SIGTERM)
        code = None
        with trio.move_on_after(TERM_SECONDS):
            code = await self._wait_for_exit(name)
        if code is None:
            raise ClusterFailed(f"{name} did not stop within {TERM_SECONDS:.0f} s of TERM")
        if code:
            raise ClusterFailed(f"{name} exited with code {code} after TERM: {self._last_words(name)}")

    async def _wait_for_exit(self, name: str) -> int | None:
        node = self.nodes[name]
        if node.process is None:
            return None
        code = await reap(node.process)
        node.process = None
        return code

    async def reap_if_exited(self, name: str) -> str | None:
        """If the node has exited by itself, reaps it so that it can be restarted, and returns a message with
        its exit code and last log line. Otherwise returns None."""
        node = self.nodes[name]
        if node.process is None or node.process.poll() is None:
            return None
        code = await self._wait_for_exit(name)
        return f"{name} exited unexpectedly with code {code}: {self._last_words(name)}"

    def tracebacks(self) -> list[str]:
        """Returns the names of the nodes that logged a traceback. A traceback always indicates a bug."""
        return [
            name
            for name, node in self.nodes.items()
            if node.log.exists() and "Traceback" in node.log.read_text(errors="replace")
        ]

    async def end(self) -> None:
        """Kills all running nodes."""
        with trio.CancelScope(shield=True):
            await self._kill(list(self.nodes))


@asynccontextmanager
async def create_cluster(
    network: Network, names: Sequence[str], directory: Path, *, groups: int
) -> AsyncIterator[Cluster]:
    """Yields a cluster whose nodes are not started yet. Kills all nodes when the block exits."""
    cluster = Cluster(network, names, directory, groups=groups)
    await trio.to_thread.run_sync(partial((directory / "data").mkdir, parents=True, exist_ok=True))
    try:
        yield cluster
    finally:
        await cluster.end()

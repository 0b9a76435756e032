"""Quorate as a system to measure. It runs as a ``quorate dev`` cluster, or as a node embedded in the load
generator's process.

The benchmark uses ``quorate dev`` because users have it too. That command also creates the TLS certificates,
and restarts the node that the ``recovery`` workload kills.
"""

from __future__ import annotations

import re
import subprocess
import threading
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import KW_ONLY, dataclass, field
from importlib.util import find_spec
from pathlib import Path
from typing import Final
from urllib.request import urlopen

import trio

from quorate.bench.harness.arguments import say
from quorate.bench.harness.launcher import COMMAND, Child, child_environment, describe_version
from quorate.bench.harness.ports import free_node_port
from quorate.bench.load.runs import loader
from quorate.bench.load.runs.options import DATA_OPTIONS, OPTIONS
from quorate.bench.load.runs.recording import LoaderArguments
from quorate.bench.load.runs.results import Shape
from quorate.bench.load.runs.subjects import Cluster
from quorate.bench.load.runs.workloads import HOLDING_MODULE, HOLDING_WORKLOADS, SESSION_WORKLOADS
from quorate.bench.load.targets.connections import connect_node
from quorate.primitives.errors import QuorateError
from quorate.router.addresses import parse_url

READY_SECONDS: Final = 120.0
"""How long to wait for a new cluster to start serving."""
SETTLE_SECONDS: Final = 30.0
"""How long to wait for the groups of a new cluster to get their preferred leaders."""
STOP_SECONDS: Final = 30.0
ANSWER_SECONDS: Final = 30.0
"""How long to wait for all nodes to report their status."""
_ETCD_PORT_OFFSET: Final = 200
"""The offset from a node's client port to its etcd API."""
_GRPC_PORT_OFFSET: Final = 300
_DASHBOARD_PORT_OFFSET: Final = 99
"""The offset from the first node's client port to the port of its metrics."""
SCRAPE_SECONDS: Final = 1.0
"""The interval between two scrapes of the metrics."""
_NODE_LINE: Final = re.compile(r"node: (\S+) pid=(\d+) ")
_READY_LINE: Final = re.compile(r"ready: (\S+)")


class DevCluster(Child):
    """A running ``quorate dev``. A thread reads its output to track the nodes' process ids, which change when
    a node is restarted."""

    def __init__(self, directory: Path, nodes: int, groups: int, subject: QuorateSubject) -> None:
        """Starts the cluster, and waits until it serves. Raises RuntimeError."""
        etcd_ports = range(_ETCD_PORT_OFFSET, _ETCD_PORT_OFFSET + nodes) if subject.etcd else ()
        grpc_ports = range(_GRPC_PORT_OFFSET, _GRPC_PORT_OFFSET + nodes) if subject.grpc else ()
        port = free_node_port(nodes, _DASHBOARD_PORT_OFFSET, *etcd_ports, *grpc_ports)
        self.grpc_addresses: Final = [f"127.0.0.1:{port + offset}" for offset in grpc_ports]
        self.etcd_addresses: Final = [f"127.0.0.1:{port + offset}" for offset in etcd_ports]
        """The address of each node's etcd API, in the order of the nodes."""
        self._lock: Final = threading.Lock()
        self._pids: Final[dict[str, int]] = {}
        self._url = ""
        self._ready_or_exited: Final = threading.Event()
        """Set when the cluster serves or has exited."""
        self._reader: Final = threading.Thread(target=self._read_output, daemon=True)
        self._metrics: Final = _MetricsReader(port + _DASHBOARD_PORT_OFFSET)
        directory.mkdir(parents=True, exist_ok=True)
        super().__init__(
            [
                *COMMAND,
                "dev",
                "--nodes",
                f"{nodes}",
                "--port",
                f"{port}",
                "--groups",
                f"{groups}",
                "--data",
                str(directory / "data"),
                "--leaders",
                subject.leaders,
                *subject.flags,
                *(["--grpc", f"{port + _GRPC_PORT_OFFSET}"] if subject.grpc else []),
                *(["--etcd", f"{port + _ETCD_PORT_OFFSET}"] if subject.etcd else []),
            ],
            directory / "dev.log",
            stdout=subprocess.PIPE,
            process_group=0,
            env={**child_environment(), "QUORATE_LOSE_PERCENT": f"{subject.lost_percent}"},
        )
        self._reader.start()
        try:
            self._wait_until_ready()
            if subject.leaders == "spread" and not trio.run(_wait_for_preferred_leaders, self._url):
                say(
                    f"quorate: leaders are not spread after {SETTLE_SECONDS:g} s, and may move while measured"
                )
        except BaseException:
            self.stop()
            raise
        if subject.reads_metrics:
            self._metrics.start()

    def _read_output(self) -> None:
        for line in map(bytes.decode, self.process.stdout or ()):
            if node := _NODE_LINE.match(line):
                with self._lock:
                    self._pids[node[1]] = int(node[2])
            elif ready := _READY_LINE.match(line):
                self._url = ready[1]
                self._ready_or_exited.set()
        self._ready_or_exited.set()

    @property
    def pids(self) -> list[int]:
        """The nodes' current process ids, in the order of the nodes."""
        with self._lock:
            return [pid for _, pid in sorted(self._pids.items(), key=lambda node: (len(node[0]), node[0]))]

    @property
    def target(self) -> str:
        """The URL that lists all nodes. If the nodes need TLS, it also names the client's certificate."""
        return self._url

    def syncs(self) -> int:
        """Returns the total number of log syncs on all nodes since they started. Raises RuntimeError if a
        node does not answer."""
        return count_syncs(self._url)

    def _wait_until_ready(self) -> None:
        if not self._ready_or_exited.wait(READY_SECONDS):
            raise RuntimeError(f"quorate dev did not serve within {READY_SECONDS:g} s: {self.last_words()}")
        if not self._url:
            raise RuntimeError(f"quorate dev ended instead of serving: {self.last_words()}")

    def stop(self) -> None:
        """Stops the nodes, and waits for them. Safe to call repeatedly. Raises RuntimeError if their metrics
        could not be read."""
        error = self._metrics.stop()
        self.process.terminate()
        # On a timeout, ``quorate dev`` is killed. Its nodes notice that, and exit.
        with suppress(subprocess.TimeoutExpired):
            self.wait(STOP_SECONDS)
        self._reader.join()
        if self.process.stdout is not None:
            self.process.stdout.close()
        if error is not None:
            raise RuntimeError(f"cannot read the metrics: {error}") from error


async def _wait_for_preferred_leaders(url: str) -> bool:
    """Waits until each data group is led by its first replica. Returns False on a timeout. A node that starts
    late takes several seconds to take over its groups, and these leader changes would disturb the first
    measurement."""
    with trio.move_on_after(SETTLE_SECONDS):
        while True:
            leaders: set[tuple[int, int]] = set()
            # Ask every node, because a node knows only the leaders of its own groups. Use new connections,
            # because only those are sure to get the current leaders.
            for address in parse_url(url).addresses:
                async with connect_node(url, address) as client:
                    shard_map = await client.shard_map()
                leaders.update(shard_map.leaders.items())
            owners = set(shard_map.owners)
            preferred = {
                group: info.replicas[0][1] for group, info in shard_map.groups.items() if group in owners
            }
            if preferred.items() <= leaders:
                return True
            await trio.sleep(0.25)
    return False


def count_syncs(url: str) -> int:
    """Returns the total number of log syncs on all nodes since they started. Raises RuntimeError if a node
    does not answer."""
    try:
        return trio.run(_fetch_syncs, url)
    except (QuorateError, OSError, trio.TooSlowError) as error:
        raise RuntimeError(f"a node does not report its syncs: {error}") from None


async def _fetch_syncs(url: str) -> int:
    total = 0
    with trio.fail_after(ANSWER_SECONDS):
        for address in parse_url(url).addresses:
            async with connect_node(url, address) as client:
                total += (await client.status())["syncs"]
    return total


class _MetricsReader(threading.Thread):
    """Scrapes the metrics of a node periodically, like Prometheus, but more often."""

    def __init__(self, port: int) -> None:
        super().__init__(daemon=True)
        self._url: Final = f"http://127.0.0.1:{port}/metrics"
        self._is_stopping: Final = threading.Event()
        self._error: OSError | None = None

    def run(self) -> None:
        """Scrapes the metrics until :meth:`stop` is called or a scrape fails."""
        while not self._is_stopping.wait(SCRAPE_SECONDS):
            try:
                with urlopen(self._url, timeout=ANSWER_SECONDS) as answer:
                    answer.read()
            except OSError as error:
                self._error = error
                return

    def stop(self) -> OSError | None:
        """Stops the thread. Returns the error that ended the scraping, or None if there was none. An error is
        returned only once."""
        self._is_stopping.set()
        if self.ident is not None:
            self.join()
        error, self._error = self._error, None
        return error


@dataclass(frozen=True, eq=False)
class QuorateSubject:
    """A cluster of ``quorate dev`` loaded through the Python client. See
    :class:`quorate.bench.load.runs.subjects.Subject`. Subclasses replace the cluster or the client."""

    name: str
    title: str
    _: KW_ONLY
    note: str = ""
    workloads: frozenset[str] = frozenset({*loader.WORKLOADS, *HOLDING_WORKLOADS})
    spreads: bool = True
    options: tuple[str, ...] = OPTIONS
    nodes: int | None = None
    """A fixed number of nodes that overrides the requested one. None uses the requested number."""
    leaders: str = "spread"
    flags: Sequence[str] = ()
    """More options of ``quorate dev``."""
    etcd: bool = False
    grpc: bool = False
    reads_metrics: bool = False
    """Whether the first node's metrics are scraped throughout the run."""
    lost_percent: int = 0
    """The percentage of the messages between replicas that the nodes drop."""
    load_flags: Sequence[str] = ()
    """Additional options of the load generator."""
    needs: str = "quorate"
    """A module that must be installed, because the load generator imports it."""

    @property
    def server(self) -> str:
        """The name of the cluster that this subject uses. Subjects with the same ``server`` share a cluster.
        Each Quorate variant returns its own name, so it gets its own cluster."""
        return self.name

    def why_unavailable(self) -> str | None:
        """Returns a message that names the missing package, or None if the subject can run."""
        return None if find_spec(self.needs) else f"{self.needs} is missing: pip install {self.needs}"

    def version(self) -> str:
        """Quorate's version, and the leader placement if the cluster has several nodes."""
        return describe_version() if self.nodes == 1 else f"{describe_version()}, leaders {self.leaders}"

    def start(self, directory: Path, nodes: int, groups: int) -> Cluster:
        """Starts a cluster, and waits until it serves. Raises RuntimeError."""
        return DevCluster(directory, self.nodes or nodes, groups, self)

    def load(self, cluster: Cluster, shape: Shape, seconds: float, warm_up: float) -> list[str]:
        """The command line of the load."""
        arguments = LoaderArguments(
            target=cluster.target, shape=shape, seconds=seconds, warm_up=warm_up, pids=tuple(cluster.pids)
        )
        return self._command(cluster, arguments)

    def _command(self, cluster: Cluster, arguments: LoaderArguments) -> list[str]:
        module = HOLDING_MODULE if arguments.shape.workload in HOLDING_WORKLOADS else loader.MODULE
        return [*arguments.command(module), *self.load_flags]


@dataclass(frozen=True, slots=True)
class Embedded:
    """Stands in for a cluster when the node runs inside the load generator. There are no server processes."""

    target: str
    pids: list[int] = field(default_factory=list)

    def last_words(self) -> str:
        """Returns an empty string, because an embedded node has no separate log."""
        return ""

    def stop(self) -> None:
        """Does nothing."""


class EmbeddedSubject(QuorateSubject):
    """Measures ``quorate.embedded``, a node that runs inside the load generator's process."""

    def start(self, directory: Path, nodes: int, groups: int) -> Embedded:
        """Creates the node's data directory. The node itself starts later, inside the load generator."""
        data = directory.absolute() / "data"
        data.mkdir(parents=True)
        return Embedded(f"{loader.EMBEDDED_PREFIX}{data}")


QUORATE: Final = QuorateSubject("quorate", "Quorate")
_NOPAXOS: Final = ("--ordering", "nopaxos")
QUORATE_NOPAXOS: Final = QuorateSubject("quorate-nopaxos", "Quorate on NOPaxos", flags=_NOPAXOS)
_LOSSY_NOTE: Final = "each node drops 1 % of the messages that its replicas get"
LOSSY: Final = (
    QuorateSubject("quorate-lossy", "Quorate, 1 % lost", lost_percent=1, note=_LOSSY_NOTE),
    QuorateSubject(
        "quorate-nopaxos-lossy",
        "Quorate on NOPaxos, 1 % lost",
        flags=_NOPAXOS,
        lost_percent=1,
        note=_LOSSY_NOTE,
    ),
)
QUORATE_TLS: Final = QuorateSubject(
    "quorate-tls",
    "Quorate, TLS",
    flags=["--tls"],
    note="TLS 1.3 with certificates on both ends, between the nodes and to the load",
)
QUORATE_EMBEDDED: Final = EmbeddedSubject(
    "quorate-embedded",
    "Quorate, embedded",
    workloads=frozenset(loader.CALL_WORKLOADS) - set(SESSION_WORKLOADS),
    spreads=False,
    options=DATA_OPTIONS,
    nodes=1,
    note="one node in the process that makes the load, whose CPU time includes the node's",
)

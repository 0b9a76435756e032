"""Quorate as one of the systems to measure: a cluster of ``quorate dev``, or a node in the load's process.

Users have ``quorate dev``. It makes certificates for TLS, and restarts the node that the load ``recovery``
kills.
"""

from __future__ import annotations

import re
import signal
import subprocess
import sys
import threading
from collections.abc import Iterable
from dataclasses import dataclass, field
from importlib.metadata import version
from importlib.util import find_spec
from pathlib import Path
from typing import Final
from urllib.request import urlopen

import trio

from quorate.bench.load import fleet
from quorate.bench.load.runs import loader
from quorate.bench.load.runs.recording import LoaderArguments
from quorate.bench.load.runs.results import Shape
from quorate.bench.load.runs.scratch import environment, free_node_port
from quorate.bench.load.runs.subjects import Cluster
from quorate.bench.load.runs.workloads import HOLDING
from quorate.primitives.errors import QuorateError
from quorate.router.addresses import ClusterUrl, parse_url
from quorate.router.client.client import connect

READY_SECONDS: Final = 120.0
"""For a cluster to serve."""
STOP_SECONDS: Final = 30.0
ANSWER_SECONDS: Final = 30.0
"""For all nodes to tell their status."""
_ETCD_PORTS: Final = 200
"""From a node's client port to its port for clients of etcd."""
_GRPC_PORTS: Final = 300
_DASHBOARD_PORT: Final = 99
"""From the first node's client port to that of its metrics."""
READING_SECONDS: Final = 1.0
"""Between two readings of the metrics."""
_NODE: Final = re.compile(r"node: (\S+) pid=(\d+) ")
_READY: Final = re.compile(r"ready: (\S+)")


class DevCluster:
    """A running ``quorate dev``. A thread reads its output, since nodes that die get new processes."""

    def __init__(
        self, directory: Path, nodes: int, groups: int, *, tls: bool = False, reads_metrics: bool = False,
        etcd: bool = False, grpc: bool = False, leaders: str = "spread", ordering: str = "",
        lost_percent: int = 0,
    ) -> None:
        """``etcd``: the nodes also serve clients of etcd, at :attr:`etcd_addresses`."""
        etcd_ports = range(_ETCD_PORTS, _ETCD_PORTS + nodes) if etcd else ()
        grpc_ports = range(_GRPC_PORTS, _GRPC_PORTS + nodes) if grpc else ()
        port = free_node_port(nodes, _DASHBOARD_PORT, *etcd_ports, *grpc_ports)
        self.grpc_addresses: Final = [f"127.0.0.1:{port + offset}" for offset in grpc_ports]
        self.etcd_addresses: Final = [f"127.0.0.1:{port + offset}" for offset in etcd_ports]
        """In the order of the nodes."""
        self._errors: Final = directory / "dev.log"
        with self._errors.open("wb") as errors:
            self._process: Final = subprocess.Popen(
                [sys.executable, "-P", "-m", "quorate", "dev", "--nodes", f"{nodes}", "--port", f"{port}",
                 "--groups", f"{groups}", "--data", directory / "data", "--leaders", leaders,
                 *(["--tls"] if tls else []), *(["--ordering", ordering] if ordering else []),
                 *(["--grpc", f"{port + _GRPC_PORTS}"] if grpc else []),
                 *(["--etcd", f"{port + _ETCD_PORTS}"] if etcd else [])],
                stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=errors, text=True,
                env={**environment(), "QUORATE_LOSE_PERCENT": f"{lost_percent}"}, process_group=0,
            )
        self._lock: Final = threading.Lock()
        self._pids: Final[dict[str, int]] = {}
        self._url = ""
        self._is_settled: Final = threading.Event()
        """Set when the cluster serves or has ended."""
        self._reader: Final = threading.Thread(target=self._follow, daemon=True)
        self._reader.start()
        self._metrics: Final = _MetricsReader(port + _DASHBOARD_PORT) if reads_metrics else None

    def _follow(self) -> None:
        for line in self._process.stdout or ():
            node, ready = _NODE.match(line), _READY.match(line)
            with self._lock:
                if node:
                    self._pids[node[1]] = int(node[2])
                elif ready:
                    self._url = ready[1]
                    self._is_settled.set()
        self._is_settled.set()

    @property
    def pids(self) -> list[int]:
        """The nodes' current processes, in the order of the nodes."""
        with self._lock:
            return [pid for _, pid in sorted(self._pids.items(), key=lambda node: (len(node[0]), node[0]))]

    @property
    def target(self) -> str:
        """The URL with all nodes, and with the client's certificate if they need TLS."""
        return self._url

    def syncs(self) -> int:
        """Syncs of all nodes' logs since they started. Raises RuntimeError if a node does not answer."""
        return count_syncs(self._url)

    def wait(self) -> None:
        """Waits until the cluster serves. Raises RuntimeError if it does not."""
        if not self._is_settled.wait(READY_SECONDS):
            raise RuntimeError(f"quorate dev did not serve within {READY_SECONDS:g} s: {self.last_words()}")
        if not self._url:
            raise RuntimeError(f"quorate dev ended instead of serving: {self.last_words()}")
        if self._metrics is not None:
            self._metrics.start()

    def last_words(self) -> str:
        """The last line that any of its processes has logged."""
        lines = self._errors.read_text(errors="replace").strip().splitlines()
        return lines[-1] if lines else "no message"

    def stop(self) -> None:
        """Stops the nodes, and waits for them. Safe to repeat. Raises RuntimeError if their metrics could not
        be read."""
        error = None if self._metrics is None else self._metrics.stop()
        if self._process.poll() is None:
            self._process.send_signal(signal.SIGTERM)
            try:
                self._process.wait(STOP_SECONDS)
            except subprocess.TimeoutExpired:
                self._process.kill()  # The nodes notice, and end.
                self._process.wait()
        self._reader.join()
        if self._process.stdout is not None:
            self._process.stdout.close()
        if error is not None:
            raise RuntimeError(f"cannot read the metrics: {error}") from error


def count_syncs(url: str) -> int:
    """Syncs of all nodes' logs since they started. Raises RuntimeError if a node does not answer."""
    try:
        return trio.run(_syncs, parse_url(url))
    except (QuorateError, OSError, trio.TooSlowError) as error:
        raise RuntimeError(f"a node does not report its syncs: {error}") from None


async def _syncs(cluster: ClusterUrl) -> int:
    total = 0
    with trio.fail_after(ANSWER_SECONDS):
        for address in cluster.addresses:
            async with connect(f"quorate://{address}", tls=cluster.tls) as client:
                total += (await client.status())["syncs"]
    return total


def product() -> str:
    """Quorate's version, and whether its core is compiled."""
    core = find_spec("quorate.raftgroup.replica")
    compiled = core is not None and core.origin is not None and not core.origin.endswith(".py")
    return version("quorate") + (", core compiled" if compiled else ", interpreted")


def product_with(leaders: str = "spread") -> str:
    """The same for a :class:`DevCluster`."""
    return f"{product()}, leaders {leaders}"


class _MetricsReader(threading.Thread):
    """Reads the metrics of a node again and again, like Prometheus, but more often."""

    def __init__(self, port: int) -> None:
        super().__init__(daemon=True)
        self._url: Final = f"http://127.0.0.1:{port}/metrics"
        self._is_stopping: Final = threading.Event()
        self._error: OSError | None = None

    def run(self) -> None:
        """Reads until :meth:`stop`, or until it fails."""
        while not self._is_stopping.wait(READING_SECONDS):
            try:
                with urlopen(self._url, timeout=ANSWER_SECONDS) as answer:
                    answer.read()
            except OSError as error:
                self._error = error
                return

    def stop(self) -> OSError | None:
        """Ends the thread. Returns the error if it could not read; None if this is repeated."""
        self._is_stopping.set()
        if self.ident is not None:
            self.join()
        error, self._error = self._error, None
        return error


class _Quorate:
    """What subjects with Quorate's server and Python client share."""

    spreads = True

    def __init__(self, name: str, title: str, workloads: Iterable[str], note: str = "") -> None:
        self.name: Final = name
        self.title: Final = title
        self.server: Final = name
        self.workloads: Final = frozenset(workloads)
        self.note: Final = note

    def missing(self) -> str | None:
        """Nothing is missing."""
        return None

    def version(self) -> str:
        """The version of server and client."""
        return product()

    def load(self, cluster: Cluster, shape: Shape, seconds: float, warm_up: float) -> list[str]:
        """The command line of the load."""
        return LoaderArguments(
            target=cluster.target, shape=shape, seconds=seconds, warm_up=warm_up, pids=tuple(cluster.pids)
        ).command(fleet.__name__ if shape.workload in HOLDING else loader.MODULE)


class QuorateSubject(_Quorate):
    """A cluster of ``quorate dev``."""

    def __init__(
        self, name: str, title: str, nodes: int | None = None, *, tls: bool = False,
        reads_metrics: bool = False, note: str = "",
        workloads: Iterable[str] = (*loader.WORKLOADS, *HOLDING), leaders: str = "spread",
        ordering: str = "", lost_percent: int = 0,
    ) -> None:
        """``nodes``: a fixed number of nodes. ``tls``: all connections are encrypted. ``reads_metrics``: the
        metrics of the first node are read all the time. ``lost_percent``: of the messages between replicas.
        """
        super().__init__(name, title, workloads, note)
        self._nodes: Final = nodes
        self._tls: Final = tls
        self._reads_metrics: Final = reads_metrics
        self._leaders: Final = leaders
        self._ordering: Final = ordering
        self._lost_percent: Final = lost_percent

    def version(self) -> str:
        """The version of server and client, and where the leaders are."""
        return product() if self._nodes == 1 else product_with(self._leaders)

    def start(self, directory: Path, nodes: int, groups: int) -> DevCluster:
        """Starts a cluster, and waits until it serves. Raises RuntimeError."""
        directory.mkdir(parents=True, exist_ok=True)
        cluster = DevCluster(
            directory, self._nodes or nodes, groups, tls=self._tls, reads_metrics=self._reads_metrics,
            leaders=self._leaders, ordering=self._ordering, lost_percent=self._lost_percent,
        )
        try:
            cluster.wait()
        except BaseException:
            cluster.stop()
            raise
        return cluster


class LoopSubject(QuorateSubject):
    """The same cluster, with a client on another event loop than trio."""

    def __init__(self, loop: str) -> None:
        super().__init__(f"quorate-{loop}", f"Quorate, client on {loop}", workloads=loader.CALLS)
        self._loop: Final = loop

    def missing(self) -> str | None:
        """What to install first, or None."""
        return None if find_spec(self._loop) else f"{self._loop} is missing: pip install {self._loop}"

    def load(self, cluster: Cluster, shape: Shape, seconds: float, warm_up: float) -> list[str]:
        """The command line of the load."""
        return [*super().load(cluster, shape, seconds, warm_up), "--loop", self._loop]


class BareSubject(QuorateSubject):
    """The same cluster, with lock holders that run without an event loop."""

    def __init__(self) -> None:
        note = "the sessions of the Python client, without its event loop"
        super().__init__("quorate-bare", "Quorate, bare sessions", workloads=HOLDING, note=note)

    def load(self, cluster: Cluster, shape: Shape, seconds: float, warm_up: float) -> list[str]:
        """The command line of the load."""
        return [*super().load(cluster, shape, seconds, warm_up), "--system", self.name]


@dataclass(frozen=True, slots=True)
class Embedded:
    """A node that runs in the process of the load, so that there are no servers."""

    target: str
    pids: list[int] = field(default_factory=list)

    def last_words(self) -> str:
        """Empty."""
        return ""

    def stop(self) -> None:
        """Does nothing."""


class EmbeddedSubject(_Quorate):
    """A node within the process of the load: ``quorate.embedded``."""

    spreads = False

    def __init__(self) -> None:
        note = "one node in the process that makes the load, whose processor time includes the node's"
        workloads = frozenset(loader.CALLS) - {"sessions"}
        super().__init__("quorate-embedded", "Quorate, embedded", workloads, note)

    def start(self, directory: Path, nodes: int, groups: int) -> Embedded:
        """Makes the directory of the node."""
        data = directory.absolute() / "data"
        data.mkdir(parents=True)
        return Embedded(f"{loader.EMBEDDED}{data}")


QUORATE: Final = QuorateSubject("quorate", "Quorate")
QUORATE_TOGETHER: Final = QuorateSubject(
    "quorate-together", "Quorate, one node leads", leaders="together", note="as `quorate dev` runs by default"
)
QUORATE_NOPAXOS: Final = QuorateSubject("quorate-nopaxos", "Quorate on NOPaxos", ordering="nopaxos")
_LOSSY: Final = "each node drops 1 % of the messages that its replicas get"
LOSSY: Final = (
    QuorateSubject("quorate-lossy", "Quorate, 1 % lost", lost_percent=1, note=_LOSSY),
    QuorateSubject(
        "quorate-nopaxos-lossy", "Quorate on NOPaxos, 1 % lost", ordering="nopaxos", lost_percent=1,
        note=_LOSSY,
    ),
)
QUORATE_TLS: Final = QuorateSubject(
    "quorate-tls", "Quorate, TLS", tls=True,
    note="TLS 1.3 with certificates on both ends, between the nodes and to the load",
)
QUORATE_METRICS: Final = QuorateSubject(
    "quorate-metrics", "Quorate, metrics read", reads_metrics=True,
    note="the metrics of the first node are read each second",
)
QUORATE_ASYNCIO: Final = LoopSubject("asyncio")
QUORATE_UVLOOP: Final = LoopSubject("uvloop")
QUORATE_BARE: Final = BareSubject()
QUORATE_ONE: Final = QuorateSubject("quorate-one", "Quorate, one node", nodes=1)
QUORATE_EMBEDDED: Final = EmbeddedSubject()

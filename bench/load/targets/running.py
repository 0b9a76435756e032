"""Lets the benchmark measure a cluster that the user is already running. The harness never starts or stops
its servers."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from quorate.bench.load.runs.options import OPTIONS
from quorate.bench.load.runs.recording import LoaderArguments
from quorate.bench.load.runs.results import Shape
from quorate.bench.load.runs.subjects import Cluster
from quorate.bench.load.runs.workloads import HOLDING_MODULE, HOLDING_WORKLOADS
from quorate.bench.load.targets.preparation import preparation_delay_s


@dataclass(frozen=True, slots=True, kw_only=True)
class RunningCluster:
    """A cluster that is already running. It acts both as a :class:`~quorate.bench.load.runs.subjects.Subject`
    and as that subject's only cluster."""

    name: str
    title: str
    target: str
    """The cluster's URL. It contains no secrets."""
    prefix: str
    """The prefix of every name that this run uses."""
    nodes: int
    groups: int | None
    """The number of groups, or None for a system without groups."""
    versions: str
    workloads: frozenset[str]
    module: str
    """The Python module of the load generator."""
    remove_names: Callable[[], None]
    """Deletes everything under the prefix. Raises QuorateError."""
    note: str = "a running cluster; the host is that of the load, and the servers' costs are not measured"
    paces_preparation: bool = True
    """Whether a load's rate also limits its calls before the warm-up."""
    spreads: bool = True
    options: tuple[str, ...] = OPTIONS
    pids: list[int] = field(default_factory=list)
    """Always empty, so that no load can send a signal to a server."""

    @property
    def server(self) -> str:
        """The subject's own name, since no other subject shares the cluster."""
        return self.name

    def why_unavailable(self) -> str | None:
        """Returns None: the subject is available, since the cluster has already answered."""
        return None

    def version(self) -> str:
        """The versions of server and client."""
        return self.versions

    def start(self, directory: Path, nodes: int, groups: int) -> RunningCluster:
        """Returns this object, since the cluster is already running."""
        return self

    def load(self, cluster: Cluster, shape: Shape, seconds: float, warm_up: float) -> list[str]:
        """The command line of the load."""
        arguments = LoaderArguments(
            target=self.target,
            shape=shape,
            seconds=seconds,
            warm_up=warm_up,
            prefix=self.prefix,
            paces_preparation=self.paces_preparation,
        )
        return arguments.command(HOLDING_MODULE if shape.workload in HOLDING_WORKLOADS else self.module)

    def preparation_s(self, shape: Shape) -> float:
        """Returns an upper bound on the seconds that the rate limit adds to the preparation of a load."""
        return preparation_delay_s(shape, self.groups or 0) if self.paces_preparation else 0.0

    def last_words(self) -> str:
        """Returns an empty string, because the harness has no access to the servers' logs."""
        return ""

    def stop(self) -> None:
        """Leaves the servers running."""

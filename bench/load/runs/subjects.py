"""The interfaces that a system implements to be measured.

To add a system, implement ``Subject``, and list it in ``registry.py``. Its load generator is a process in any
language, which prints a ``Load`` (``results.py``) as its last line.
"""

from __future__ import annotations

from pathlib import Path
from typing import Protocol, runtime_checkable

from quorate.bench.load.runs.results import Shape


class Cluster(Protocol):
    """The running servers of a system."""

    @property
    def pids(self) -> list[int]:
        """The servers' process ids, in the order of the nodes. Empty for an embedded node, which runs inside
        the load generator."""

    @property
    def target(self) -> str:
        """The address for load generators, in the system's own format."""

    def last_words(self) -> str:
        """Returns the servers' last lines of output, for error messages."""

    def stop(self) -> None:
        """Stops the servers, and waits for them. Safe to call repeatedly."""


@runtime_checkable
class CountsSyncs(Protocol):
    """A cluster whose servers count their syncs."""

    def syncs(self) -> int:
        """Returns the total number of log syncs on all servers since they started. Raises RuntimeError if a
        server does not answer."""


@runtime_checkable
class HasDatabase(Protocol):
    """A cluster whose only copy of the data is in PostgreSQL. It counts as one node."""

    @property
    def database_pid(self) -> int:
        """The id of PostgreSQL's main process, which starts its other processes. It is also in ``pids``."""


class Subject(Protocol):
    """A benchmark subject: a server combined with one load generator. The same server with another load
    generator is another subject."""

    @property
    def name(self) -> str:
        """The name on the command line: ``etcd-native``."""

    @property
    def title(self) -> str:
        """The name in reports, with the load generator: ``etcd (Go)``."""

    @property
    def server(self) -> str:
        """The name of the server, such as ``etcd``. Subjects with the same server share a cluster."""

    @property
    def note(self) -> str:
        """A caveat for readers of a comparison. May be empty."""

    @property
    def workloads(self) -> frozenset[str]:
        """The names of the workloads that this subject supports."""

    @property
    def spreads(self) -> bool:
        """Whether this subject's load generator can spread the callers over several clients."""

    @property
    def options(self) -> tuple[str, ...]:
        """The entries of ``quorate.bench.load.runs.options.OPTIONS`` that this subject's load generator
        supports."""

    def why_unavailable(self) -> str | None:
        """Returns why this subject cannot run here and what to install, or None if it can run."""

    def version(self) -> str:
        """The versions of server and client."""

    def start(self, directory: Path, nodes: int, groups: int) -> Cluster:
        """Starts a new cluster on loopback with its data in ``directory``, and waits until it serves. Raises
        RuntimeError with the servers' last output."""

    def load(self, cluster: Cluster, shape: Shape, seconds: float, warm_up: float) -> list[str]:
        """Returns the command line of the load generator.

        That process prepares its data, warms up, prints the line ``measuring``, measures, and prints a
        :class:`~quorate.bench.load.runs.results.Load` as JSON in its last line. If it closes clients after
        the measurement, it prints the line ``measured`` before closing them. If it fails, it writes the
        reason to standard error and exits with a code other than 0.

        With ``shape.idle_watchers`` the process makes no load, and only watches; see ``idle.py``.
        """

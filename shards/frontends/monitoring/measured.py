"""The parts of a node that its metrics are read from."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple, Protocol

from quorate.router.wire.answers import DiskSpace
from quorate.router.wire.status import Database
from quorate.shards.engine.engine import Engine
from quorate.shards.frontends.gate.door import Door
from quorate.shards.frontends.native import ClientServer
from quorate.shards.replica.telemetry.counts import DurationHistogram
from quorate.shards.runtime.peers.mux import Mux
from quorate.shards.runtime.process.audit_file import AuditFile
from quorate.shards.runtime.process.certificate_expiry import CertificateExpiry, expiry_warnings
from quorate.shards.runtime.process.cluster_access import ClusterAccess
from quorate.shards.storage.store.space import directory_bytes


class ApiCounts(NamedTuple):
    """Counts of a listener for the etcd API or the gRPC API."""

    door: Door
    unauthenticated_calls: int
    """Calls that were refused because the gate could not identify their callers."""
    watches: int = 0
    sessions: int = 0


class DatabaseStatus(Protocol):
    """The status of a process whose cluster keeps its data in a database. It is a protocol so that nodes
    without a database need not import the implementation."""

    @property
    def name(self) -> str:
        """The name of this process. It differs from the node's name, which all processes share."""

    @property
    def role(self) -> str:
        """The process's role: ``active``, ``standby``, or ``loading`` until its cache has caught up."""

    @property
    def problem(self) -> str:
        """Why the process can neither serve nor take over; empty if there is no problem."""

    @property
    def warning(self) -> str:
        """A problem that needs an operator although the process still serves; usually empty."""

    @property
    def commits(self) -> DurationHistogram:
        """The durations of the process's database commits."""

    @property
    def is_lagging(self) -> bool:
        """Whether the process is a standby that is too far behind to take over quickly."""

    @property
    def lacked_machines(self) -> list[str]:
        """The user-defined state machines that the active process has and this standby lacks."""

    @property
    def relay_key(self) -> bytes:
        """The key with which standbys sign the addresses of the clients that they relay to this process."""

    def list_peer_addresses(self, service: str) -> list[tuple[str, str]]:
        """Returns the name of each other running process, with its address for a service such as ``etcd``."""

    def on_client_ahead(self, text: str) -> None:
        """Records that a client has seen newer data than the database holds. ``text`` describes the
        discrepancy."""

    def refresh_reports(self) -> None:
        """Asks the process to reread the status reports of all processes from the database, before its next
        sync ends."""

    def describe(self) -> Database:
        """The database and all processes as plain values, for the status."""


class CertificateState:
    """The state of a node's certificates. The node updates it when the files change."""

    __slots__ = ("ends", "flaws", "refusal")

    def __init__(self) -> None:
        self.ends: list[CertificateExpiry] = []
        """When the certificates in use expire."""
        self.flaws: list[str] = []
        """Problems of the certificates in use, other than expiry."""
        self.refusal = ""
        """Why the new certificate files cannot be used; empty if there is no such problem."""

    @property
    def is_refused(self) -> bool:
        """Whether new certificate files were refused, so that the previous ones stay in use."""
        return bool(self.refusal)

    @property
    def warnings(self) -> list[str]:
        """All current or imminent problems of the certificates."""
        return ([self.refusal] if self.refusal else []) + expiry_warnings(self.ends) + self.flaws


class MeasuredNode(NamedTuple):
    """The parts of a node that its metrics and health checks read."""

    name: str
    data: Path
    engine: Engine
    clients: ClientServer
    peers: Mux
    cluster: ClusterAccess
    audit: AuditFile | None
    """The audit log; None if the node keeps none."""
    certificates: CertificateState
    etcd: dict[str, Callable[[], ApiCounts]]
    """The listeners for the etcd API, by address. They are added as soon as they exist."""
    etcd_alarms: dict[str, Callable[[], list[str]]]
    """For the address of each etcd API listener: a function that returns the names of the alarms raised in
    that listener's key space."""
    grpc: Callable[[], ApiCounts] | None
    """A function that returns the gRPC API's counters; None if the node does not serve that API."""
    database: DatabaseStatus | None = None
    """The status of the database process; None if the node keeps its data on its own disk."""
    siblings: frozenset[str] = frozenset()
    """The names of the other nodes that run on the same host."""
    was_ready: Callable[[], bool] = bool
    """Returns whether all groups of the node have had leaders at some time since it started."""

    def measure_disk(self) -> DiskSpace:
        """Measures the disk of the node's directory."""
        disk = os.statvfs(self.data)
        return {"free_bytes": disk.f_bavail * disk.f_frsize, "size_bytes": disk.f_blocks * disk.f_frsize}

    def stored_bytes(self) -> int:
        """The size of all files in the node's directory."""
        return directory_bytes(self.data)

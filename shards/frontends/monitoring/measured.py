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
from quorate.shards.replica.telemetry.counts import Durations
from quorate.shards.runtime.peers.mux import Mux
from quorate.shards.runtime.process.audit_file import AuditFile
from quorate.shards.runtime.process.certificate_expiry import End, end_warnings
from quorate.shards.runtime.process.cluster_access import ClusterAccess
from quorate.shards.storage.store.space import directory_bytes


class ApiCounts(NamedTuple):
    """Counts of a listener for the etcd API or the gRPC API."""

    door: Door
    unauthenticated_calls: int
    """Calls that were refused because the gate could not identify their callers."""
    watches: int = 0
    sessions: int = 0


class OnDatabase(Protocol):
    """A process of a cluster whose data is in a database. Other nodes do not load the class behind this."""

    @property
    def name(self) -> str:
        """Its own name. The node has the same name in all processes."""

    @property
    def role(self) -> str:
        """``active``, ``standby``, or ``loading`` until its cache has caught up."""

    @property
    def problem(self) -> str:
        """Why it can neither serve nor take over; empty if it can."""

    @property
    def warning(self) -> str:
        """What needs an operator, although the process serves; usually empty."""

    @property
    def commits(self) -> Durations:
        """How long its commits took."""

    @property
    def is_lagging(self) -> bool:
        """Whether it is a standby that would need long to take over."""

    @property
    def lacked_machines(self) -> list[str]:
        """The machines of users that the active process knows, and this standby does not."""

    @property
    def relay_key(self) -> bytes:
        """The key with which standbys sign the addresses of the clients that they pass on to it."""

    def others(self, service: str) -> list[tuple[str, str]]:
        """The name of each other process that runs, and its address for a service such as ``etcd``."""

    def client_is_ahead(self, text: str) -> None:
        """A client has seen more than the database had."""

    def refresh_reports(self) -> None:
        """Has the reports of all processes read again before the next sync ends."""

    def describe(self) -> Database:
        """The database and all processes as plain values, for the status."""


class CertificateNews:
    """The state of a node's certificates. The node updates it when the files change."""

    __slots__ = ("ends", "flaws", "refusal")

    def __init__(self) -> None:
        self.ends: list[End] = []
        """When the certificates in use end."""
        self.flaws: list[str] = []
        """Their other problems."""
        self.refusal = ""
        """Why new files cannot be used, if they cannot."""

    @property
    def is_refused(self) -> bool:
        """Whether the previous files stay in use, although there are new ones."""
        return bool(self.refusal)

    @property
    def warnings(self) -> list[str]:
        """All problems, present or imminent."""
        return ([self.refusal] if self.refusal else []) + end_warnings(self.ends) + self.flaws


class MeasuredNode(NamedTuple):
    """A node."""

    name: str
    data: Path
    engine: Engine
    clients: ClientServer
    peers: Mux
    cluster: ClusterAccess
    audit: AuditFile | None
    """None: the node keeps no audit log."""
    certificates: CertificateNews
    etcd: dict[str, Callable[[], ApiCounts]]
    """The listeners for the etcd API, by address. They are added as soon as they exist."""
    etcd_alarms: dict[str, Callable[[], list[str]]]
    """By the same addresses: the names of the alarms that are raised in the key space."""
    grpc: Callable[[], ApiCounts] | None
    """None: the node does not serve the gRPC API."""
    database: OnDatabase | None = None
    """None: the node keeps its data on its disk."""
    siblings: frozenset[str] = frozenset()
    """The further nodes that run on its host."""
    was_ready: Callable[[], bool] = bool
    """Whether all its groups have had leaders at some time since its start."""

    def disk(self) -> DiskSpace:
        """Measures the disk of the node's directory."""
        disk = os.statvfs(self.data)
        return {"free_bytes": disk.f_bavail * disk.f_frsize, "size_bytes": disk.f_blocks * disk.f_frsize}

    def stored_bytes(self) -> int:
        """The size of all files in the node's directory."""
        return directory_bytes(self.data)

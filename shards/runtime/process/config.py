"""A node's configuration, and the errors that end a node."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, Literal

from quorate.primitives.errors import MachineMissing, QuorateError
from quorate.primitives.public import publish
from quorate.router.tls.certificates import CertificateError, Credentials, Tls
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.replica.interfaces.store import StoreDamaged, StoreFailed
from quorate.shards.runtime.process.certificate import NodeCertificateCheck

Address = tuple[str, int]
"""Host name or IP address, and port."""
TlsVersion = Literal["1.2", "1.3"]
BackupStream = Callable[[Any, Callable[[bytes], Awaitable[None]]], Awaitable[bytes]]
"""Reads a backup through a client, and hands it to a function in parts. Returns the hash that ends it."""
SALT_VARIABLE: Final = "QUORATE_SALT"
"""The environment variable with the salt of a new cluster, so that tests get the same slots each time."""


class StartError(QuorateError):
    """A node cannot start, or must not, as when its port is taken. The message says why in one line: remove
    the cause, and start the node again."""


class DirectoryInUse(StartError):
    """The data directory is already open, in this process or in another one. Stop that node, or use another
    directory."""


class NodeFailed(QuorateError):
    """A running node stopped because it could not continue safely, as when its store failed. The message says
    why in one line."""


class NodeRemoved(NodeFailed):
    """The cluster no longer has this node, so it stopped for good. The message is one line. Exit code 0."""


def reason_to_stop(error: BaseException) -> StartError | NodeFailed | None:
    """The one-line error to report for ``error``, or None if ``error`` is a bug: its traceback is needed."""
    if isinstance(error, StartError | NodeFailed):
        return error
    if isinstance(error, (StoreDamaged, MachineMissing)):
        return NodeFailed(str(error))
    if isinstance(error, StoreFailed):
        return NodeFailed(f"the store failed, so this node cannot serve safely: {error}")
    if isinstance(error, BaseExceptionGroup):
        found = [reason_to_stop(part) for part in error.exceptions]
        if all(found):
            return found[0]
    return None


@dataclass(frozen=True, slots=True)
class EtcdSettings:
    """Settings of the etcd API, for all its addresses on a node."""

    max_txn_ops: int = 128
    """Maximum number of checks in a transaction, and of steps in each of its branches."""
    progress_interval_s: float = 600.0
    """How often an idle watch that asks for progress notices gets one."""
    tls_min_version: TlsVersion = "1.3"
    """The lowest version of TLS that these ports accept."""
    compact_after_s: float | None = None
    """Revisions are compacted when they have been out of date for this long. None: not by age."""
    compact_revisions: int | None = None
    """Revisions are compacted when this many have followed. None: not by number."""
    advertise: tuple[tuple[Address, str], ...] = ()
    """Addresses that the member list has instead of the listening ones, each with its namespace."""
    stream_backup: BackupStream | None = field(default=None, compare=False)
    """Answers ``etcdctl snapshot save``: nodes do not know the format of backups. None: it is refused."""


@dataclass(frozen=True, slots=True)
class NodeConfig:
    """A node's configuration. The caller has checked it; ``ops/nodes/options.py`` declares the options that
    set these fields."""

    name: str
    data: Path
    """Directory of the store. It stays bound to this node's name."""
    listen: Address | None
    """Address for clients. None: only clients in this process."""
    peer: Address | None
    """Address for other nodes. None: the node is alone."""
    advertise: Address
    """Address that clients are given for this node."""
    cluster: Mapping[str, Address]
    """Names and peer addresses of all initial members, this one included. Only this one if it joins a
    cluster, or if the cluster is known from an earlier start."""
    join: tuple[Address, ...] = ()
    """Peer addresses of nodes that can admit this one to their cluster. Empty for an initial member."""
    admin: Address | None = None
    """Address of the admin endpoint. None: the node has none."""
    etcd: tuple[tuple[Address, str], ...] = ()
    """Addresses for the etcd API, each with the namespace whose key space it serves."""
    etcd_settings: EtcdSettings = field(default_factory=EtcdSettings)
    health: Address | None = None
    """Address of an HTTP port with health checks only, never encrypted. None: there is no such port."""
    spare: bool = False
    """Whether a joining node waits until another one is lost, and takes over then."""
    labels: tuple[tuple[str, str], ...] | None = None
    """Names and values that describe the node, such as its zone, ordered by name. None: as before."""
    machines: tuple[str, ...] = ()
    """Modules with the state machines of users that the node can run."""
    groups: int = 16
    """Data groups that a new cluster gets, or ``GROUPS_AUTO``."""
    replicas: int = 3
    """Replicas of each data group, at most one for each initial member."""
    together: bool = False
    """Whether one node leads all groups, instead of an equal share for each node."""
    ordering: str | None = None
    """The protocol of a new cluster's data groups. None: Raft."""
    tls: Tls | None = None
    """The node's certificate and key, and the CA of the cluster. None: connections are not encrypted."""
    allows_plaintext: bool = False
    """With ``tls``: whether connections without it are accepted as well, and made to nodes without it."""
    accepts_tokens: bool = False
    """With ``tls``: whether clients may show a token instead of a certificate."""
    clients_max: int | None = None
    """Client connections at a time. None: as many as the limit on open files allows."""
    clients_per_address: int | None = None
    """Client connections from one address. None: nine tenths of all, so that others can always connect."""
    clients_per_user: int | None = None
    """Client connections with a certificate of one user. None: nine tenths of all."""
    audit: Path | None = None
    """File of the audit log. None: the node keeps none."""
    tracing: bool = False
    """Whether the node makes spans of the calls that clients trace."""
    engine: EngineSettings = field(default_factory=EngineSettings)
    store_cache_bytes: int = 16 << 20
    """RocksDB's cache of blocks. The caches of the groups are a setting of the engine."""
    owns_process: bool = True
    """Whether the process runs nothing but this node. Then the node sets garbage collection, thread switching
    and the limit on open files for the whole process."""
    grpc: Address | None = None
    """Address for the gRPC API, which programs in other languages use. Default: none."""
    siblings: frozenset[str] = frozenset()
    """The further nodes that ``serve --processes`` runs beside this one, if it is the first."""
    stopped_machines: tuple[str, ...] = ()
    """State machines whose code the node does not run, as ``NAME`` or ``NAME@REVISION``."""
    reseal: tuple[str, ...] = ()
    """Versions of state machines whose edits the node accepts, as ``CLASS:VERSION``, or ``all``."""


@dataclass(frozen=True, slots=True)
class DatabaseConfig:
    """The database that keeps a cluster's data in place of disks. The caller has checked it."""

    url: str = field(repr=False)
    schema: str
    takeover_s: float
    is_lossless: bool
    """Whether the operator has declared that failovers of the database lose nothing."""
    cache: Path | None
    """None: a temporary directory."""


def credentials_of(config: NodeConfig) -> Credentials | None:
    """The node's certificates, read from their files; None without TLS. Raises :class:`StartError`."""
    if config.tls is None:
        return None
    try:
        return Credentials(
            config.tls,
            allows_plaintext=config.allows_plaintext,
            accepts_tokens=config.accepts_tokens,
            protocols=("h2", "http/1.1") if config.etcd or config.grpc else (),
            check=NodeCertificateCheck(),
            is_of_node=True,
            etcd_accepts_tls_1_2=config.etcd_settings.tls_min_version == "1.2",
        )
    except CertificateError as error:
        raise StartError(str(error)) from error


def address_text(address: Address) -> str:
    """``HOST:PORT``, with brackets around an IPv6 address."""
    host, port = address
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def text_address(text: str) -> Address | None:
    """The reverse of :func:`address_text`; None if nothing can listen there."""
    host, _, port = text.rpartition(":")
    if not host or not port.isdecimal() or not 0 < int(port) < 65536:
        return None
    return host.removeprefix("[").removesuffix("]"), int(port)


publish(DirectoryInUse, NodeFailed, StartError)

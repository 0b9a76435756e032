"""The settings of a node, from flags and a file, with their checks.

Every mistake raises a :class:`~quorate.ops.cli.exits.Failure` that names the option.
"""

from __future__ import annotations

import math
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Literal, NamedTuple, get_args

import msgspec

from quorate.ops.backups.plan import Plan, parse_plan
from quorate.ops.cli.exits import Failure
from quorate.ops.cli.logs import Level
from quorate.ops.cli.values import parse_seconds
from quorate.ops.nodes.database import check_schema, check_url, url_of_environment
from quorate.ops.nodes.own_address import own_address
from quorate.primitives.errors import QuorateError
from quorate.primitives.types.etcd.wire import LARGE_WIDTH_MAX
from quorate.primitives.wire.codec import check_namespace
from quorate.primitives.wire.ids import SLOTS
from quorate.router.addresses import ANY_IPV6, numeric_address
from quorate.router.tls.certificates import Tls
from quorate.shards.logs import log
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.replica.system.timing import Timing
from quorate.shards.runtime.peers.bootstrap import NODES_MAX
from quorate.shards.runtime.peers.membership import LABELS_MAX
from quorate.shards.runtime.process.config import DatabaseConfig, EtcdSettings, TlsVersion

Leaders = Literal["spread", "together"]
"""Whether each node leads a share of the groups, or one node leads them all."""
OrderingName = Literal["raft", "nopaxos"]
"""The protocol that orders the logs of the data groups."""
Failover = Literal["checked", "lossless"]
"""Whether a failover of the database may have lost writes."""
TAKEOVER_S: Final = 2.0
TAKEOVER_MIN_S: Final = 1.0
"""The active process writes at least twice in this time."""
GROUPS_DEFAULT: Final = 16
GROUPS_MAX: Final = SLOTS
"""Each group needs a slot."""
REPLICAS_DEFAULT: Final = 3
SLOW_MS: Final = EngineSettings().slow_ms
CACHE_MIB_DEFAULT: Final = 96
CACHE_MIB_MAX: Final = 1 << 20
DURATION_MIN_S: Final = 0.1
_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,62}")


class Address(NamedTuple):
    """A host name or IP address, and a port."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def is_wildcard(self) -> bool:
        """Whether it means all addresses of a computer, to listen at but not to connect to."""
        number = numeric_address(self.host)
        return number is not None and number.is_unspecified

    @property
    def loopback(self) -> bool:
        """Whether only this computer can reach it. Host names other than ``localhost`` count as reachable."""
        number = numeric_address(self.host)
        return self.host == "localhost" if number is None else number.is_loopback


class Options(msgspec.Struct, kw_only=True, forbid_unknown_fields=True, rename="kebab", frozen=True):
    """The flags of ``serve``; None where neither the command line nor the file has a value."""

    name: str | None = None
    data: str | None = None
    listen: str | None = None
    peer: str | None = None
    admin: str | None = None
    health: str | None = None
    grpc: str | None = None
    etcd: str | list[str] | None = None
    etcd_advertise: str | list[str] | None = None
    etcd_max_txn_ops: int | None = None
    etcd_progress_interval: str | float | None = None
    etcd_tls_min_version: str | float | None = None
    etcd_compact_after: str | float | None = None
    etcd_compact_revisions: int | None = None
    advertise: str | None = None
    cluster: str | dict[str, str] | None = None
    join: str | None = None
    spare: bool | None = None
    label: str | list[str] | None = None
    machine: str | list[str] | None = None
    groups: int | None = None
    replicas: int | None = None
    leaders: Leaders | None = None
    ordering: OrderingName | None = None
    tls_cert: str | None = None
    tls_key: str | None = None
    tls_ca: str | None = None
    allow_plaintext: bool | None = None
    allow_token_only: bool | None = None
    backup: str | None = None
    clients_per_address: int | None = None
    clients_per_user: int | None = None
    audit: str | None = None
    cache_mib: int | None = None
    slow_ms: int | None = None
    election_min: str | float | None = None
    tracing: bool | None = None
    log_level: Level | None = None
    database: str | None = None
    database_schema: str | None = None
    database_failover: Failover | None = None
    takeover: str | float | None = None
    processes: int | str | None = None


@dataclass(frozen=True, slots=True)
class Settings:
    """The complete, checked settings of a node."""

    name: str
    data: Path
    listen: Address
    peer: Address | None
    """Address to listen at for other nodes; None if this node is alone."""
    admin: Address | None
    """Address of the HTTP port for operators; None if there is none."""
    health: Address | None
    """Address of the HTTP port with health checks only; None if there is none."""
    etcd: tuple[tuple[Address, str], ...]
    """Addresses for clients of etcd, each with its namespace."""
    advertise: Address
    """Address that clients connect to."""
    cluster: Mapping[str, Address]
    """The peer address of every founding node, by node name; only of this one if it joins a cluster."""
    join: tuple[Address, ...]
    """Peer addresses of members that can admit this node."""
    spare: bool
    labels: tuple[tuple[str, str], ...] | None
    """Names and values, ordered by name; None to leave them as they are."""
    machines: tuple[str, ...]
    """Modules with users' state machines."""
    groups: int
    replicas: int
    leaders: Leaders
    slow_ms: int
    """Calls that take this many milliseconds are logged; 0: none are."""
    log_level: Level
    tls: Tls | None = None
    allows_plaintext: bool = False
    backup: Plan | None = None
    """When the cluster saves backups, and where; None: not by itself."""
    clients_per_address: int | None = None
    """Client connections from one address; None: nine tenths of all."""
    clients_per_user: int | None = None
    """Client connections with a certificate of one user; None: nine tenths of all."""
    audit: Path | None = None
    """File of the audit log; None: the node keeps none."""
    tracing: bool = False
    """Whether the node exports spans of the calls that clients trace."""
    accepts_tokens: bool = False
    """With TLS: whether clients may show a token instead of a certificate."""
    cache_mib: int = CACHE_MIB_DEFAULT
    """Memory for the caches of all groups and of the store together."""
    etcd_settings: EtcdSettings = field(default_factory=EtcdSettings)
    grpc: Address | None = None
    database: DatabaseConfig | None = None
    """The database that keeps the data; then ``data`` means nothing. None: the nodes' disks keep it."""
    ordering: OrderingName | None = None
    election_ms_min: int = 0
    leaves: bool = False
    """Whether the node asks the cluster to remove it, since its computer is to run fewer processes."""
    siblings: frozenset[str] = frozenset()
    """For a computer's first node: the further nodes that run beside it."""


def merge(flags: Options, file: Options | None) -> Options:
    """``flags``, completed from ``file``."""
    if file is None:
        return flags
    given = {name: value for name, value in msgspec.structs.asdict(flags).items() if value is not None}
    return msgspec.structs.replace(file, **given)


def with_environment(options: Options) -> Options:
    """``options`` with the database in ``QUORATE_DATABASE``, unless they name one, or other nodes."""
    if options.database is not None or options.cluster or options.join or options.peer:
        return options
    return msgspec.structs.replace(options, database=url_of_environment())


def as_flags(options: Options) -> tuple[str, ...]:
    """The words of a command line for options that each have one value."""
    values = ((one.encode_name, getattr(options, one.name)) for one in msgspec.structs.fields(options))
    return tuple(word for name, value in values if value is not None for word in (f"--{name}", str(value)))


def settings(options: Options) -> Settings:
    """Checks ``options`` and adds defaults. Raises Failure."""
    if options.processes not in (None, 1, "1"):
        raise Failure(f"processes = {options.processes}: only `quorate serve` runs several: leave it out")
    database = _database(options)
    if database is None:
        name = check_node_name(_required(options.name, "name"))
        data = data_directory(_required(options.data, "data"), Path())
    else:
        name, data = (options.name and check_node_name(options.name)) or "", Path()
    listen = parse_address(_required(options.listen, "listen"), "listen")
    cluster = _cluster(options.cluster)
    if cluster and name not in cluster:
        raise Failure(f"--cluster lists {', '.join(sorted(cluster))}, but not this node, {name}")
    peer = cluster.get(name) if options.peer is None else parse_address(options.peer, "peer")
    join = _members(options.join)
    if join and cluster:
        raise Failure("--cluster founds a cluster, and --join enters one that exists: use one of them")
    if join and peer is None:
        raise Failure("--peer is missing: the other nodes must be able to reach this one")
    if options.spare and not join:
        raise Failure("--spare needs --join: only a node that joins a cluster can wait in it")
    admin = None if options.admin is None else parse_address(options.admin, "admin")
    health = None if options.health is None else parse_address(options.health, "health")
    grpc = None if options.grpc is None else parse_address(options.grpc, "grpc")
    etcd = _etcd(options.etcd)
    advertise = None if options.advertise is None else parse_address(options.advertise, "advertise")
    tls = _tls(options)
    if tls is None and not options.allow_plaintext:
        plain = [("listen", listen), ("peer", peer), ("admin", admin), *(("etcd", one) for one, _ in etcd)]
        for flag, address in (*plain, ("grpc", grpc)):
            if address is not None and not address.loopback:
                raise Failure(
                    f"--{flag} {address} can be reached from other computers, and traffic is not encrypted; "
                    "--tls-cert, --tls-key and --tls-ca encrypt it, or --allow-plaintext allows it"
                )
    if advertise is None or advertise.is_wildcard:
        given, port = advertise, (advertise or listen).port
        advertise = _advertised(listen._replace(port=port), cluster.get(name, peer))
        if given is not None:
            log.warning(f"clients cannot connect to --advertise {given}; advertising {advertise} instead")
    name = name or str(advertise)
    if not cluster:
        # No other node uses this address. Port 0 means none.
        cluster = {name: Address(advertise.host, 0) if peer is None else _reachable(peer, advertise.host)}
    groups = _within(options.groups, GROUPS_DEFAULT, GROUPS_MAX, "groups")
    # Without a list of founders, the cluster may be known from an earlier start, or from its members.
    replicas_max = len(cluster) if options.cluster else NODES_MAX
    replicas = _within(options.replicas, min(REPLICAS_DEFAULT, len(cluster)), replicas_max, "replicas")
    if options.slow_ms is not None and options.slow_ms < 0:
        raise Failure(f"--slow-ms {options.slow_ms}: expected a number of milliseconds, or 0 for none")
    return Settings(
        name, data, listen, peer, admin, health, etcd, advertise, cluster, join, bool(options.spare),
        parse_labels(options.label), _modules(options.machine), groups, replicas, options.leaders or "spread",
        SLOW_MS if options.slow_ms is None else options.slow_ms,
        options.log_level or "info", tls, bool(options.allow_plaintext),
        None if options.backup is None else parse_plan(options.backup),
        _at_least_one(options.clients_per_address, "clients-per-address"),
        _at_least_one(options.clients_per_user, "clients-per-user"),
        None if options.audit is None else Path(options.audit).expanduser(), bool(options.tracing),
        bool(options.allow_token_only),
        _within(options.cache_mib, CACHE_MIB_DEFAULT, CACHE_MIB_MAX, "cache-mib"), etcd_settings(options),
        grpc, database, options.ordering, _election_ms_min(options.election_min),
    )


def _election_ms_min(given: str | float | None) -> int:
    """Raises Failure."""
    seconds = _seconds(given, "election-min")
    if seconds is None:
        return 0
    timing = Timing(round(seconds * 1000))
    if objection := timing.objection():
        raise Failure(f"--election-min {given}: {objection}")
    return timing.election_ms


def _database(options: Options) -> DatabaseConfig | None:
    """Checks the options for a database. Raises Failure."""
    if options.database is None:
        for flag in ("database_schema", "database_failover", "takeover"):
            if getattr(options, flag) is not None:
                raise Failure(f"--{flag.replace('_', '-')} needs --database")
        return None
    for flag in ("cluster", "join", "peer", "spare", "replicas", "leaders", "ordering", "election-min"):
        if getattr(options, flag.replace("-", "_")) not in (None, False):
            raise Failure(
                f"--{flag} is for Raft nodes; with --database, the database keeps the only copy, and each "
                "process that is started with it becomes a standby: leave one of them out"
            )
    takeover_s = _seconds(options.takeover, "takeover") or TAKEOVER_S
    if takeover_s < TAKEOVER_MIN_S:
        raise Failure(f"--takeover {options.takeover}: expected at least {TAKEOVER_MIN_S:g}s")
    return DatabaseConfig(
        check_url(options.database), check_schema(options.database_schema), takeover_s,
        options.database_failover == "lossless",
        data_directory(options.data, Path()) if options.data else None,
    )


def etcd_settings(options: Options) -> EtcdSettings:
    """Checks the options for clients of etcd, and adds defaults. Raises Failure."""
    usual = EtcdSettings()
    version = usual.tls_min_version if options.etcd_tls_min_version is None else options.etcd_tls_min_version
    known = [one for one in get_args(TlsVersion) if one == str(version).upper().removeprefix("TLS")]
    if not known:
        raise Failure(f"--etcd-tls-min-version {version}: expected 1.2 or 1.3")
    if options.etcd_compact_after is not None and options.etcd_compact_revisions is not None:
        raise Failure("--etcd-compact-after compacts by age, and --etcd-compact-revisions by number: use one")
    if (options.etcd_max_txn_ops or 0) > LARGE_WIDTH_MAX:
        raise Failure(f"--etcd-max-txn-ops {options.etcd_max_txn_ops}: expected {LARGE_WIDTH_MAX} at most")
    return EtcdSettings(
        _at_least_one(options.etcd_max_txn_ops, "etcd-max-txn-ops") or usual.max_txn_ops,
        _seconds(options.etcd_progress_interval, "etcd-progress-interval") or usual.progress_interval_s,
        known[0], _seconds(options.etcd_compact_after, "etcd-compact-after"),
        _at_least_one(options.etcd_compact_revisions, "etcd-compact-revisions"), _etcd_advertised(options),
    )


def _etcd_advertised(options: Options) -> tuple[tuple[Address, str], ...]:
    """Parses ``--etcd-advertise``. Raises Failure."""
    found = _etcd(options.etcd_advertise, "etcd-advertise")
    served = {namespace for _, namespace in _etcd(options.etcd)}
    for address, namespace in found:
        suffix = f"/{namespace}" if namespace else ""
        given = f"--etcd-advertise {address}{suffix}"
        if namespace not in served:
            raise Failure(f"{given}: the node does not serve this namespace; add --etcd HOST:PORT{suffix}")
        if address.is_wildcard:
            raise Failure(f"{given}: clients cannot connect to this address; name a host that they can reach")
    return found


def data_directory(text: str, base: Path) -> Path:
    """The directory ``text``, relative to ``base``; ``~`` is the user's home.

    Older releases took it relative to the working directory, with ``~`` as an ordinary name. A store in that
    place stays in use, with a warning. Raises Failure if both places have one.
    """
    try:
        path = base / Path(text).expanduser()
    except RuntimeError:
        raise Failure(f"data {text}: cannot find that home directory; use the full path") from None
    former = Path(text)
    if former.resolve() == path.resolve() or not _holds_store(former):
        return path
    if _holds_store(path):
        raise Failure(
            f"data {text} could be {path.absolute()} or {former.absolute()}, and both have a store; "
            "use the full path"
        )
    log.warning(
        f"data {text} is {path.absolute()}, but the store is in {former.absolute()}, which is used; "
        "use the full path, or move the store"
    )
    return former


def _holds_store(path: Path) -> bool:
    return any((path / name).exists() for name in ("store", "rocks", "damaged"))


def _tls(options: Options) -> Tls | None:
    """The node's certificate files. Raises Failure if one is missing."""
    given = {"tls-cert": options.tls_cert, "tls-key": options.tls_key, "tls-ca": options.tls_ca}
    empty = [f"--{flag}" for flag, path in given.items() if path == ""]
    if empty:
        raise Failure(f"{' and '.join(empty)} without a file: name it, or leave all three out for no TLS")
    missing = [f"--{flag}" for flag, path in given.items() if not path]
    if len(missing) == len(given):
        return None
    if missing:
        raise Failure(f"TLS needs a certificate, its key and the cluster's CA: add {' and '.join(missing)}")
    cert, key, ca = (Path(path).expanduser() for path in given.values() if path)
    return Tls(ca, cert, key)


def _advertised(listen: Address, peer: Address | None) -> Address:
    """The address that clients connect to if the node listens at ``listen``. For a wildcard, the host is that
    of ``peer`` if other computers can reach it, or else this computer's own address. Raises Failure."""
    if not listen.is_wildcard:
        return listen
    host = peer.host if peer is not None and not (peer.is_wildcard or peer.loopback) else None
    host = host or own_address(ipv6=numeric_address(listen.host) == ANY_IPV6)
    if host is None:
        raise Failure(
            f"clients cannot connect to --listen {listen}; add --advertise HOST:{listen.port}"
        )
    return Address(host, listen.port)


def _reachable(address: Address, host: str) -> Address:
    return Address(host, address.port) if address.is_wildcard else address


def parse_address(text: str, flag: str) -> Address:
    """Parses ``HOST:PORT`` or ``[IPV6]:PORT``. Raises Failure."""
    host, colon, port = text.rpartition(":")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    elif ":" in host:
        raise Failure(f"--{flag} {text}: write an IPv6 address in brackets: [{host}]:{port}")
    if not colon or not host or any(character.isspace() for character in host):
        raise Failure(f"--{flag} {text}: expected HOST:PORT")
    if not port.isascii() or not port.isdigit() or not 0 < int(port) < 65536:
        raise Failure(f"--{flag} {text}: the port must be from 1 to 65535")
    return Address(host, int(port))


def is_address(value: object) -> bool:
    """Whether :func:`parse_address` accepts it."""
    try:
        return isinstance(value, str) and bool(parse_address(value, ""))
    except Failure:
        return False


def check_node_name(name: str) -> str:
    """Returns ``name`` if it is a valid node name. Raises Failure."""
    if not _NAME.fullmatch(name):
        raise Failure(f"{name!r} is not a valid node name: use up to 63 letters, digits, '_', '.' and '-'")
    return name


def _required(value: str | None, flag: str) -> str:
    if not value:
        raise Failure(f"--{flag} is missing")
    return value


def _within(value: int | None, default: int, most: int, flag: str) -> int:
    if value is None:
        return default
    if not 1 <= value <= most:
        raise Failure(f"--{flag} {value}: expected a number from 1 to {most}")
    return value


def _at_least_one(value: int | None, flag: str) -> int | None:
    if value is not None and value < 1:
        raise Failure(f"--{flag} {value}: expected a number from 1 on; leave it out for the default")
    return value


def _seconds(given: str | float | None, flag: str) -> float | None:
    """A duration, or a number of seconds. Raises Failure."""
    if given is None:
        return None
    try:
        seconds = parse_seconds(given) if isinstance(given, str) else given
    except ValueError as error:
        raise Failure(f"--{flag}: {error}") from None
    if not DURATION_MIN_S <= seconds < math.inf:
        raise Failure(f"--{flag} {given}: expected a duration of at least 100ms, such as 5s, 10m or 2h")
    return float(seconds)


def _members(given: str | None) -> tuple[Address, ...]:
    """Parses the addresses of members, separated by commas. Raises Failure."""
    if given is None:
        return ()
    found = [parse_address(part.strip(), "join") for part in given.rstrip(", \n").split(",")]
    for address in found:
        if address.is_wildcard:
            raise Failure(f"--join {address}: name the computer of a member")
    return tuple(dict.fromkeys(found))


def _modules(given: str | Sequence[str] | None) -> tuple[str, ...]:
    """The modules to load, each once. Raises Failure for what is no module's name, such as a path."""
    found = (given,) if isinstance(given, str) else tuple(dict.fromkeys(given or ()))
    for name in found:
        if not all(part.isidentifier() for part in name.split(".")):
            raise Failure(f"--machine {name}: name a module as Python imports it, such as shop.auctions")
    return found


def _etcd(given: str | Sequence[str] | None, flag: str = "etcd") -> tuple[tuple[Address, str], ...]:
    """Parses ``HOST:PORT/NAMESPACE``, where the namespace may be missing. Raises Failure."""
    found: dict[Address, str] = {}
    for text in [given] if isinstance(given, str) else given or ():
        where, slash, namespace = text.partition("/")
        if "://" in text or "," in where:  # The forms of etcd's own flags.
            raise Failure(f"--{flag} {text}: give one HOST:PORT, without a scheme")
        address = parse_address(where, flag)
        if address in found:
            raise Failure(f"--{flag} {address} is given twice")
        try:
            found[address] = check_namespace(namespace)
        except (QuorateError, ValueError) as error:
            raise Failure(f"--{flag} {text}: {error}") from None
        if slash and not namespace:
            raise Failure(f"--{flag} {text}: name a namespace behind the slash, or leave both out")
    if len(set(found.values())) < len(found):
        raise Failure(f"--{flag}: each namespace can be served at one address of a node")
    return tuple(found.items())


def parse_labels(given: str | Sequence[str] | None) -> tuple[tuple[str, str], ...] | None:
    """Parses labels such as ``zone=a``, and orders them by name. Raises Failure."""
    if given is None:
        return None
    labels: dict[str, str] = {}
    for text in [given] if isinstance(given, str) else given:
        name, equals, value = text.partition("=")
        if not equals or not _NAME.fullmatch(name) or not _NAME.fullmatch(value):
            raise Failure(f"--label {text}: expected NAME=VALUE of letters, digits, '_', '.' and '-'")
        if name in labels:
            raise Failure(f"--label {name} is given twice")
        labels[name] = value
    if len(labels) > LABELS_MAX:
        raise Failure(f"a node has at most {LABELS_MAX} labels, not {len(labels)}")
    return tuple(sorted(labels.items()))


def _cluster(given: str | Mapping[str, str] | None) -> dict[str, Address]:
    """Parses peer addresses by name from ``n1=HOST:PORT,n2=…`` or a TOML table."""
    if given is None:
        return {}
    pairs: list[tuple[str, str]] = []
    if isinstance(given, str):
        for part in given.rstrip(", \n").split(","):
            name, equals, address = part.strip().partition("=")
            if not equals:
                raise Failure(f"--cluster: {part.strip()!r} is not NAME=HOST:PEERPORT")
            pairs.append((name, address))
    else:
        pairs.extend(given.items())
    cluster: dict[str, Address] = {}
    for name, text in pairs:
        peer = parse_address(text, f"cluster {name}")
        if check_node_name(name) in cluster:
            raise Failure(f"--cluster lists {name} twice")
        if peer in cluster.values():
            raise Failure(f"--cluster lists {peer} twice")
        cluster[name] = peer
    wildcards = [name for name, peer in cluster.items() if peer.is_wildcard]
    if wildcards and len(wildcards) < len(cluster):  # If all are, the nodes share one computer, which works.
        name = wildcards[0]
        raise Failure(
            f"other nodes cannot connect to {name} at {cluster[name]}: list the address of its computer in "
            f"--cluster, and start {name} with --peer {cluster[name]} to listen at all addresses"
        )
    if not 1 <= len(cluster) <= NODES_MAX:
        raise Failure(f"--cluster lists {len(cluster)} nodes; a cluster starts with 1 to {NODES_MAX}")
    return cluster

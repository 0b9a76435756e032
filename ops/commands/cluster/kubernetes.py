"""``quorate kubernetes``: the commands that run in a cluster's pods, and the controller.

The [Helm charts](docs/run/kubernetes.md) run these commands for you. To run one outside a pod, start
`kubectl proxy` and add `--server http://127.0.0.1:8001`.
"""

from __future__ import annotations

import os
import socket
import zlib
from pathlib import Path
from typing import Annotated, Final

from quorate.ops.cli import logs
from quorate.ops.cli.arguments import Positive
from quorate.ops.cli.exits import DONE, Failure
from quorate.ops.cli.program import App, Parameter
from quorate.ops.kubernetes.first_process import continue_as_child, redirect_notices_to_pod_log
from quorate.ops.nodes.config_file import read_file
from quorate.ops.nodes.database import DATABASE_VARIABLE, Schema, url_of_environment
from quorate.ops.nodes.hosts import Address, parse_address
from quorate.ops.nodes.options import Failover, Options, merge
from quorate.ops.nodes.own_address import find_own_address
from quorate.shards.replica.system.hosts import KUBERNETES_HOST
from quorate.shards.requirements import require_rocksdb

app: Final = App("kubernetes", help="Run nodes and clusters in Kubernetes.")

CONFIG: Final = Path("/etc/quorate/quorate.toml")
DATA: Final = Path("/var/lib/quorate/node")
CACHE: Final = Path("/var/lib/quorate/cache")
_LABEL_MAX: Final = 63
Hosts = Annotated[str, Parameter(metavar="PATTERN")]
Server = Annotated[str | None, Parameter(metavar="URL")]


@app.command
def node(
    *,
    hosts: Hosts,
    founders: Positive = 3,
    config: Path = CONFIG,
    data: Annotated[Path, Parameter(metavar="DIR")] = DATA,
    zone: str = "",
    restore: Annotated[Path | None, Parameter(metavar="DIR|FILE")] = None,
    pod: str | None = None,
    namespace: str | None = None,
    server: Server = None,
) -> int:
    """Run the node of a StatefulSet's pod until interrupted.

    The first pods bootstrap the cluster, and later ones join it. A pod whose volume was lost takes its
    previous place again. KUBERNETES_NODE_NAME names the pod's host, so that `status` can report pods that
    share a host. When it runs as PID 1 of a container, the command kills a node that has not stopped 30 s
    after a signal.

    Parameters
    ----------
    hosts
        Host name of each pod, as in {pod}.quorate-nodes.
    founders
        How many pods bootstrap the cluster.
    config
        The node's settings, without name, data, cluster and join.
    data
        Directory for its data, in the pod's volume.
    zone
        The zone of the pod's host. Each group's replicas are spread over the zones.
    restore
        Backup to start from, if there is no cluster yet. It needs `--founders 1`. The command fails if
        the volume has other data.
    pod
        The pod's name. Default: the host name.
    namespace
        The pod's namespace. Default: that of its service account.
    server
        Address of the API server. Default: that of the pod's cluster.
    """
    continue_as_child()
    require_rocksdb()
    from quorate.ops.kubernetes.api import connect, resolve_namespace
    from quorate.ops.kubernetes.pods import PodIdentity
    from quorate.ops.kubernetes.starting import NodeStartup, run
    from quorate.ops.nodes.event_loop import run_process

    options = _read_node_options(config, data, zone)
    logs.configure(options.log_level or "info")
    place = PodIdentity(pod or socket.gethostname(), hosts)

    async def main() -> int:
        start = NodeStartup(connect(server), resolve_namespace(namespace), place, options, founders)
        return await run(start, options, restore)

    return run_process(options, main)


@app.command
def serve(
    *,
    hosts: Hosts,
    config: Path = CONFIG,
    data: Annotated[Path, Parameter(metavar="DIR")] = CACHE,
    database_schema: Schema | None = None,
    database_failover: Failover | None = None,
    takeover: Annotated[str | None, Parameter(metavar="DURATION")] = None,
    pod: str | None = None,
    namespace: str | None = None,
    server: Server = None,
) -> int:
    """Run the process of a StatefulSet's pod on the database in QUORATE_DATABASE, until interrupted.

    The first pod records the cluster's id in a ConfigMap. From then on, the command fails if the schema is
    empty, or holds another cluster. Otherwise it acts like `quorate serve`.

    Parameters
    ----------
    hosts
        Host name of each pod, as in {pod}.quorate-nodes.
    config
        The process's settings, without name, data and advertise.
    data
        Directory for its cache.
    database_schema
        The cluster's schema. Default: quorate, unless another cluster is there.
    database_failover
        As for `quorate serve`.
    takeover
        As for `quorate serve`.
    pod
        The pod's name. Default: the host name.
    namespace
        The pod's namespace. Default: that of its service account.
    server
        Address of the API server. Default: that of the pod's cluster.
    """
    continue_as_child()
    require_rocksdb()
    from quorate.ops.kubernetes.api import connect, resolve_namespace
    from quorate.ops.kubernetes.pods import PodIdentity
    from quorate.ops.nodes.event_loop import run_process
    from quorate.ops.nodes.host_processes import Plan

    if (url := url_of_environment()) is None:
        raise Failure(f"{DATABASE_VARIABLE} is empty: check database.secretName and database.key")
    shared = read_file(config, with_data=False)
    place = PodIdentity(pod or socket.gethostname(), hosts)
    own = Options(
        name=place.name,
        data=str(data),
        advertise=f"{place.host(place.ordinal)}:{parse_address(shared.listen or '', 'listen').port}",
        database=url,
        database_schema=database_schema,
        database_failover=database_failover,
        takeover=takeover,
    )
    plan = Plan(merge(own, shared))
    logs.configure(plan.settings.log_level)
    from quorate.ops.kubernetes.database_pod import DatabasePod  # The plan has checked for the driver.

    return run_process(
        plan.options, DatabasePod(connect(server), resolve_namespace(namespace), place, plan).run
    )


@app.command
async def leave(
    *,
    hosts: Hosts,
    config: Path = CONFIG,
    pod: str | None = None,
    namespace: str | None = None,
    server: Server = None,
) -> int:
    """Move a stopping pod's data to the other nodes, if the pod will not come back.

    A pod that only restarts keeps its place, and the command exits at once. It also exits when the
    StatefulSet is scaled back up. While it waits, it writes the reason to the pod's log.

    Parameters
    ----------
    hosts
        Host name of each pod, as in {pod}.quorate-nodes.
    config
        The node's settings.
    pod
        The pod's name. Default: the host name.
    namespace
        The pod's namespace. Default: that of its service account.
    server
        Address of the API server. Default: that of the pod's cluster.
    """
    from quorate.ops.kubernetes.api import connect, resolve_namespace
    from quorate.ops.kubernetes.leaving import leave as leave_cluster
    from quorate.ops.kubernetes.pods import PodIdentity
    from quorate.router.tls.certificates import Tls

    options = _read_node_options(config, DATA, "")
    tls = Tls(options.tls_ca, options.tls_cert, options.tls_key) if options.tls_ca else None
    port = parse_address(options.listen or "", "listen").port
    place = PodIdentity(pod or socket.gethostname(), hosts)
    with redirect_notices_to_pod_log():
        await leave_cluster(connect(server), resolve_namespace(namespace), place, port, tls)
    return DONE


@app.command
async def controller(
    *,
    image: str,
    namespace: str | None = None,
    all_namespaces: bool = False,
    server: Server = None,
    log_level: logs.Level = "info",
) -> int:
    """Reconcile the Cluster, Primitive and Backup resources of a namespace, until interrupted.

    Several controllers may run: one is active, and another takes over when it fails. For clusters with TLS it
    needs a certificate, named by QUORATE_TLS_CA, QUORATE_TLS_CERT and QUORATE_TLS_KEY.

    Parameters
    ----------
    image
        The container image for nodes whose Cluster resource does not name an image.
    namespace
        The namespace to manage. Default: that of the pod.
    all_namespaces
        Manage all namespaces. The active controller is then elected in --namespace.
    server
        Address of the API server. Default: that of the pod's cluster.
    log_level
        Lowest level to log to standard error.
    """
    from quorate.ops.kubernetes.api import connect, resolve_namespace
    from quorate.ops.kubernetes.controller import Controller, run
    from quorate.router.tls.certificates import Tls, with_environment

    logs.configure(log_level)
    api, home_namespace = connect(server), resolve_namespace(namespace)
    return await run(
        api,
        home_namespace,
        Controller(api, home_namespace, image, with_environment(Tls()), everywhere=all_namespaces),
    )


def _read_node_options(config: Path, data: Path, zone: str) -> Options:
    """Reads the settings that all pods share, and adds this pod's data directory and labels. Raises
    Failure."""
    import msgspec

    options = read_file(config, with_data=False)
    per_pod_settings = [
        name for name in ("name", "cluster", "join", "advertise") if getattr(options, name) is not None
    ]
    if per_pod_settings:
        raise Failure(f"{config}: {per_pod_settings[0]} follows from the pod, so leave it out")
    for name in ("listen", "peer"):
        if getattr(options, name) is None:
            raise Failure(f"{config}: {name} is missing")
    label = [f"zone={zone}"] if zone else options.label
    if host := os.environ.get("KUBERNETES_NODE_NAME"):
        label = [*([label] if isinstance(label, str) else label or ()), _host_label(host)]
    dual_stack_addresses = _dual_stack_addresses(options) if _has_ipv6() else {}
    return msgspec.structs.replace(options, data=str(data), label=label, **dual_stack_addresses)


def _host_label(host: str) -> str:
    """Returns the label for a pod's host. A host name that is too long for a label is truncated, and a
    checksum is appended."""
    if len(host) > _LABEL_MAX:
        checksum = f"-{zlib.crc32(host.encode()):08x}"
        host = host[: _LABEL_MAX - len(checksum)] + checksum
    return f"{KUBERNETES_HOST}={host}"


def _has_ipv6() -> bool:
    """Whether the pod has an IPv6 address. Peers may then connect over IPv6, even if the pod also has an IPv4
    address."""
    return ":" in (find_own_address(ipv6=True) or "")


def _dual_stack_addresses(options: Options) -> dict[str, str]:
    """Finds the settings that listen on a wildcard address, and returns them rewritten to ``[::]``. That
    address accepts both IPv4 and IPv6."""
    address_texts = {name: getattr(options, name) for name in ("listen", "peer", "admin", "health", "grpc")}
    if isinstance(options.etcd, str) and "/" not in options.etcd:  # One address, as the chart writes it.
        address_texts["etcd"] = options.etcd
    addresses = {name: parse_address(text, name) for name, text in address_texts.items() if text is not None}
    return {name: str(Address("::", one.port)) for name, one in addresses.items() if one.is_wildcard}

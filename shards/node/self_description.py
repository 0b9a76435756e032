"""Describes a node to operators and to other nodes: its condition, its usage, and what it waits for."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from quorate.router.wire.answers import NodeCondition
from quorate.router.wire.status import Database, ResourceUse
from quorate.shards.engine.health.readiness import is_ready
from quorate.shards.frontends.monitoring.health import diagnose_node, run_node_checks
from quorate.shards.frontends.monitoring.measured import MeasuredNode
from quorate.shards.frontends.monitoring.report import build_report
from quorate.shards.replica.interfaces.surroundings import UNCOUNTED, Usage
from quorate.shards.runtime.peers.peers import Peers
from quorate.shards.runtime.process.config import NodeConfig
from quorate.shards.runtime.process.listeners import admin_needs_tls, reachable_address

_NAMES_SHOWN: Final = 5


class SelfDescription:
    """Implements :class:`~quorate.shards.replica.interfaces.surroundings.Process`. The engine needs this
    object before the node's other parts exist, so this object can describe those parts only after
    :meth:`begin`."""

    def __init__(self, config: NodeConfig, usage: Usage) -> None:
        self._config: Final = config
        self._usage: Final = usage
        self._dashboard: Final = _dashboard_url(config)
        self._node: MeasuredNode | None = None
        self._peers: Peers | None = None
        self._count: Callable[[bytes, bool], Mapping[str, int]] | None = None

    def begin(self, node: MeasuredNode) -> None:
        """Sets the parts of the node that this object describes."""
        self._node = node

    def set_peers(self, peers: Peers) -> None:
        """Sets the source of :meth:`plaintext_nodes`."""
        self._peers = peers

    def set_usage_counter(self, count: Callable[[bytes, bool], Mapping[str, int]]) -> None:
        """Makes :meth:`use_of` delegate to ``count`` from now on. This method is called once the cluster has
        a quota."""
        self._count = count

    def usage(self, groups: int) -> ResourceUse | None:
        """Returns the process's CPU time and memory."""
        return self._usage.describe(groups)

    def cpu_ms(self) -> int:
        """Returns the CPU time that the process has used."""
        return self._usage.cpu_ms()

    def queued_ms(self) -> int:
        """Returns the total time that the calling thread has waited for a CPU, or 0 if the system does not
        report it."""
        return self._usage.queued_ms()

    def report(self) -> dict[str, Any]:
        """Returns this node's section of a support bundle, the diagnostic report about a whole cluster."""
        return {} if self._node is None else build_report(self._config, self._node)

    def condition(self) -> NodeCondition:
        """Returns the node's current condition, for dashboards."""
        return {} if self._node is None else diagnose_node(self._node, self._dashboard)

    def database(self) -> Database | None:
        """Describes the database that keeps the cluster's data, and the processes on it. Returns None without
        a database."""
        database = None if self._node is None else self._node.database
        return None if database is None else database.describe()

    def plaintext_nodes(self) -> list[str]:
        """Returns the names of the running nodes whose peer ports accept plain text from other hosts."""
        return [] if self._peers is None else self._peers.plaintext_names

    def wall_s(self) -> float:
        """Returns the Unix time in seconds. The node's access checks use this time to decide whether a token
        has expired."""
        return time.time()

    def refresh_database(self) -> None:
        """Requests a fresh read of the status reports that the active and standby processes write to the
        database. The read happens before the next sync ends."""
        if self._node is not None and self._node.database is not None:
            self._node.database.refresh_reports()

    def client(self, connection: int) -> str:
        """Returns the name that the client on ``connection`` gave when it connected."""
        return "" if self._node is None else self._node.clients.name_of(connection)

    def use_of(self, primitives: bytes, renew: bool) -> Mapping[str, int]:
        """Measures the usage of the given primitives at this node, for their namespace's quotas. See
        :meth:`Process.use_of` for the arguments and the result."""
        return UNCOUNTED if self._count is None else self._count(primitives, renew)


def _dashboard_url(config: NodeConfig) -> str | None:
    if config.admin is None:
        return None
    scheme = "https" if admin_needs_tls(config, config.admin) else "http"
    return f"{scheme}://{reachable_address(config, config.admin)}/"


def describe_wait(node: MeasuredNode, peers: Peers) -> str:
    """Returns a phrase for what the node is waiting for, such as "nodes n2 and n3". Returns an empty string
    if the node is ready."""
    engine, results = node.engine, run_node_checks(node)
    if engine.ready or is_ready(results):
        return "; ".join(
            f"the check `{check.name}` ({check.problem})"
            for check in results
            # Skip the check "processes": the supervisor of the node's processes reports problems with their
            # directories itself.
            if check.problem and not check.is_serving and check.name != "processes"
        )
    absent = _format_node_names(peers.disconnected_names)
    if engine.shard_map is None:
        return absent or "the cluster to form"
    leaders = [driver.replica.leader for driver in engine.groups.values() if driver.replica.is_voter]
    missing = sum(not leader for leader in leaders)
    if not missing:
        return "the cluster to take in this node"
    text = f"leaders of {missing} of its {len(leaders)} groups"
    return f"{text}, without a connection to {absent}" if absent else text


def _format_node_names(names: Sequence[str]) -> str:
    if not names:
        return ""
    more = len(names) - _NAMES_SHOWN
    name_list = ", ".join(names[:_NAMES_SHOWN]) + (f" and {more} more" if more > 0 else "")
    return f"node{'s' if len(names) > 1 else ''} {name_list}"

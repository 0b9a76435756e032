"""What a node tells its engine about itself, for operators and for other nodes."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from quorate.shards.frontends.monitoring.condition import condition
from quorate.shards.frontends.monitoring.measured import MeasuredNode
from quorate.shards.frontends.monitoring.report import report
from quorate.shards.replica.interfaces.surroundings import UNCOUNTED, Usage
from quorate.shards.runtime.process.config import NodeConfig


class SelfDescription:
    """See :class:`~quorate.shards.replica.interfaces.surroundings.Process`. The engine exists before the
    other parts of the node, which are described from :meth:`begin` on."""

    def __init__(self, config: NodeConfig, usage: Usage, dashboard: str | None) -> None:
        """``dashboard``: the URL of the node's dashboard."""
        self._config: Final = config
        self._usage: Final = usage
        self._dashboard: Final = dashboard
        self._node: MeasuredNode | None = None
        self._count: Callable[[bytes, bool], Mapping[str, int]] | None = None

    def begin(self, node: MeasuredNode) -> None:
        """The node has all its parts."""
        self._node = node

    def count_with(self, count: Callable[[bytes, bool], Mapping[str, int]]) -> None:
        """The node counts what primitives use from now on, since there are quotas."""
        self._count = count

    def usage(self, groups: int) -> dict[str, Any] | None:
        """What the process uses of its computer."""
        return self._usage.describe(groups)

    def report(self) -> dict[str, Any]:
        """What it says about itself in a support bundle."""
        return {} if self._node is None else report(self._config, self._node)

    def condition(self) -> dict[str, Any]:
        """Its present condition, for dashboards."""
        return {} if self._node is None else condition(self._node, self._dashboard)

    def database(self) -> dict[str, Any] | None:
        """The database that keeps the cluster's data, and the processes on it."""
        database = None if self._node is None else self._node.database
        return None if database is None else database.describe()

    def client(self, connection: int) -> str:
        """What the client of a connection calls itself."""
        return "" if self._node is None else self._node.clients.name_of(connection)

    def use_of(self, primitives: bytes, renew: bool) -> Mapping[str, int]:
        """What primitives use in the groups that this node leads, for quotas."""
        return UNCOUNTED if self._count is None else self._count(primitives, renew)

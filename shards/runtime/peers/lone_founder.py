"""Stops a node that bootstraps a cluster alone, although an older cluster counts it as a member.

Such a node has lost its directory, and its settings still ask for a new cluster of one. No other initial
member can refuse it. But the members of its cluster keep dialling it by name, and so reveal the mistake.

A forgotten node of a cluster that no longer exists dials in the same way. So a cluster is *established*, and
ignores other clusters' members, once it has a second host, has been recovered, or is an hour old.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from quorate.primitives.wire.succession import is_related
from quorate.shards.replica.interfaces.surroundings import Clock
from quorate.shards.replica.system.hosts import host_of_node
from quorate.shards.replica.system.machine import RECOVERIES
from quorate.shards.replica.system.state import ClusterState
from quorate.shards.runtime.peers.bootstrap import NodeRecord
from quorate.shards.runtime.peers.handshake import Hello, Purpose
from quorate.shards.runtime.process.config import NodeConfig, NodeContested

ESTABLISHED_MS: Final = 3_600_000


class LoneFounder:
    """Checks the HELLO of each node that dials this one. It has no effect on a node that joined its cluster,
    or that is one of several initial members."""

    def __init__(
        self, config: NodeConfig, record: NodeRecord, clock: Clock, state: Callable[[], ClusterState | None]
    ) -> None:
        self._config: Final = config
        self._record: Final = record
        self._clock: Final = clock
        self._state: Final = state

    def check_hello(self, theirs: Hello) -> None:
        """Raises :class:`NodeContested` if this node has to stop."""
        name = self._config.name
        is_member = bool(theirs.cluster_id and theirs.node) and theirs.purpose != Purpose.JOIN
        if is_member and theirs.expected == name and self._yields_to(theirs.cluster_id):
            raise NodeContested(
                f"{name} has started a new cluster, but {theirs.name!r} knows it as a member of cluster "
                f"{theirs.cluster_id.hex()}"
            )

    def _yields_to(self, cluster_id: bytes) -> bool:
        record, name, state = self._record, self._config.name, self._state()
        if record.admission is not None or list(record.founding or self._config.cluster) != [name]:
            return False
        if record.founding is not None and self._clock.unix_ms() - record.founded_ms >= ESTABLISHED_MS:
            return False
        return state is None or (
            not is_related(state.shard_map.cluster_id, cluster_id)
            and RECOVERIES not in state.settings
            and all(host_of_node(info.name) == name for info in state.shard_map.nodes.values())
        )

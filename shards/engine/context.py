"""The state that the parts of one engine share."""

from __future__ import annotations

from typing import Final

from quorate.primitives.host.rows.budget import WorkBudget
from quorate.primitives.wire.ids import NodeId
from quorate.shards.replica.group.groups import Groups
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.replica.interfaces.surroundings import Disk
from quorate.shards.replica.messages.forwarding import Forwarding
from quorate.shards.replica.messages.outbox import Outbox
from quorate.shards.replica.system.known_cluster import KnownCluster
from quorate.shards.replica.telemetry.counts import Counts


class NodeContext:
    """The state that all parts of an engine share. Each part gets it as the first argument of its
    constructor. None of the attributes is ever reassigned, so a part may copy them into its own attributes.
    That saves a lookup for each request."""

    def __init__(self, node: NodeId, boot_id: bytes, settings: EngineSettings, counts: Counts) -> None:
        self.node: Final = node
        self.boot_id: Final = boot_id
        """A random id that changes with each start of the node."""
        self.settings: Final = settings
        self.groups: Final = Groups()
        self.cluster: Final = KnownCluster()
        self.outbox: Final = Outbox(node, settings.answers_early, counts)
        self.forwarding: Final = Forwarding(boot_id)
        self.connected_peers: Final = self.forwarding.connected_peers
        """The boot id of each connected peer."""
        self.working_peers: Final = self.forwarding.working_peers
        """Like ``connected_peers``, but without the peers that are sidelined because their disks hang."""
        self.present: Final[set[NodeId]] = {node}
        """This node, and the peers that are up. ``presence.py`` keeps the set up to date."""
        self.disk: Final = Disk()
        self.applying_work: Final = WorkBudget()
        """This round's work budget for applying entries that fire timers or move slots. All groups share
        it."""
        self.measuring_work: Final = WorkBudget()
        """This round's budget for measuring the rows of snapshots and of moving slots."""
        self.exporting_work: Final = WorkBudget()
        """This round's budget for reading the rows of moving slots."""

    def begin_round(self) -> None:
        """Renews the budgets of the background jobs; see ``primitives/host/rows/budget.py``."""
        self.applying_work.renew()
        self.measuring_work.renew()
        self.exporting_work.renew()

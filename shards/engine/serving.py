"""Creates the parts that serve clients and operators, and tells them when connections open and close."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from quorate.primitives.wire.ids import NodeId
from quorate.shards.engine.access.audit import Audit, Caller, note_quota
from quorate.shards.engine.access.clients import Clients
from quorate.shards.engine.access.control import AccessControl
from quorate.shards.engine.admin.admin import Administration
from quorate.shards.engine.admin.audited_requests import AuditedRequests
from quorate.shards.engine.admin.cluster_admin import ClusterAdministration
from quorate.shards.engine.admin.group_admin import GroupAdministration
from quorate.shards.engine.admin.observing import Observation
from quorate.shards.engine.admin.pending_requests import UnderWay
from quorate.shards.engine.admin.status import Status
from quorate.shards.engine.background import Jobs
from quorate.shards.engine.dispatch import Dispatch
from quorate.shards.engine.known_partitions import KnownPartitions
from quorate.shards.engine.routing import Routing
from quorate.shards.engine.snapshots.snapshots import Snapshots
from quorate.shards.engine.watches.node_watches import NodeWatches
from quorate.shards.replica.group.groups import Groups
from quorate.shards.replica.interfaces.requests import NodePart, Origin
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.replica.interfaces.surroundings import Process
from quorate.shards.replica.messages.forwarding import Forwarding
from quorate.shards.replica.messages.outbox import Outbox
from quorate.shards.replica.messages.wire import SectionKind
from quorate.shards.replica.system.known_cluster import KnownCluster
from quorate.shards.replica.telemetry.counts import Counts
from quorate.shards.replica.telemetry.journal import Journal


class Serving:
    """Access control, watches, status and administration, and the dispatch of requests to them."""

    def __init__(
        self,
        node: NodeId,
        boot_id: bytes,
        settings: EngineSettings,
        cluster_view: KnownCluster,
        local_groups: Groups,
        forwarding: Forwarding,
        outbox: Outbox,
        routing: Routing,
        partitions: KnownPartitions,
        snapshots: Snapshots,
        jobs: Jobs,
        counts: Counts,
        journal: Journal,
        quota_use: dict[str, dict[str, int]],
        process: Process,
        audit: Audit,
        figures: Callable[[], dict[str, Any]],
        is_ready: Callable[[], bool],
    ) -> None:
        groups, connected_peers, levels, send = (
            local_groups.all,
            forwarding.connected_peers,
            forwarding.levels,
            routing.send,
        )
        self._node: Final = node
        self._congestion: Final = outbox.congestion
        self._forwarding: Final = forwarding
        self._clients: Final = Clients(process.client)
        outbox.over_quota = lambda connection, text: note_quota(audit, self._clients.caller(connection), text)
        self.watches: Final = NodeWatches(
            local_groups, outbox, settings, self._clients.name_of, self._clients.caller, partitions.over, send
        )
        status: Final = Status(
            node,
            cluster_view,
            groups,
            connected_peers,
            levels,
            self._clients.callers,
            figures,
            snapshots.describe,
            jobs.replica_comparisons.differing,
            is_ready,
        )
        self.access: Final = AccessControl(
            node,
            cluster_view,
            groups,
            connected_peers,
            outbox,
            forwarding.withdraw,
            routing.route,
            send,
            audit,
            self._ask,
        )
        self._audited: Final = AuditedRequests(cluster_view, audit)
        under_way: Final = UnderWay(
            node, boot_id, outbox.client, outbox.peer, outbox.alarm, self._audited.answered
        )
        self._admin: Final = Administration(
            node,
            cluster_view,
            local_groups,
            connected_peers,
            routing.next_nodes,
            send,
            self.access.administration,
            self._audited.begin,
            under_way,
            GroupAdministration(
                node, local_groups.touch, outbox, snapshots.backups.ask, under_way.wait, under_way.reply
            ),
            ClusterAdministration(
                node,
                cluster_view,
                connected_peers,
                levels,
                jobs.balancer.observations,
                jobs.balancer.is_busy,
                quota_use,
                process.database,
            ),
            Observation(
                cluster_view,
                groups,
                boot_id,
                self._clients,
                process,
                status.describe,
                journal.describe,
                counts.busiest.lately,
                connected_peers=connected_peers,
                note_cut=jobs.leaderships.note_cut,
            ),
        )
        self.dispatch: Final = Dispatch(
            node, cluster_view, local_groups, forwarding, outbox, self._clients.sessions, partitions,
            routing, self.access, audit, self._admin.frame, self.watches.frame, status.describe,
            jobs.state_hashes.ask,
            {
                SectionKind.ADMIN: self._admin.section, SectionKind.ADMIN_REPLY: self._admin.replied,
                SectionKind.REPORT_ASK: jobs.balancer.asked, SectionKind.REPORT: jobs.balancer.reported,
                SectionKind.HASH: jobs.state_hashes.on_section,
            },
        )

    def answer_handlers(self) -> dict[int, Callable[[Origin, bytes], None]]:
        """The functions that take the answers to these parts' own requests."""
        return {
            NodePart.ADMIN: self._admin.answered,
            NodePart.WATCHES: self.watches.answered,
            NodePart.ACCESS: self.access.answered,
        }

    def tick(self, now_ms: int) -> None:
        """Times out administrators' requests, and applies changed rights to connections."""
        self._admin.tick(now_ms)
        self.access.tick()

    def opened(self, now_ms: int, connection: int, caller: Caller) -> None:
        """A client has completed its handshake."""
        self._clients.callers[connection] = caller
        self.access.opened(connection, caller)

    def closed(self, now_ms: int, connection: int) -> None:
        """A client's connection has closed."""
        self._clients.closed(connection)
        self.access.closed(connection)
        self._audited.closed(connection)
        self._forwarding.closed(connection)
        self._congestion.closed(self._node, connection)
        self.watches.closed(connection)

    def _ask(self, operation: str, arguments: list[Any], answered: Callable[[int, bytes], object]) -> None:
        """Sends an administrator's request of this node itself to a group's leader."""
        self._admin.ask(operation, arguments, answered)

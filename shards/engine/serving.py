"""Creates the parts that serve clients and operators, and tells them when connections open and close."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from quorate.router.wire.status import Counters
from quorate.shards.engine.access.audit import Audit, Caller, note_quota
from quorate.shards.engine.access.clients import Clients
from quorate.shards.engine.access.control import AccessControl
from quorate.shards.engine.admin.admin import Administration
from quorate.shards.engine.admin.audited_requests import AuditedRequests
from quorate.shards.engine.admin.backup_admin import BackupAdministration
from quorate.shards.engine.admin.cluster_admin import ClusterAdministration
from quorate.shards.engine.admin.group_admin import GroupAdministration
from quorate.shards.engine.admin.observing import Observation
from quorate.shards.engine.admin.pending_requests import UnderWay
from quorate.shards.engine.admin.status import Status
from quorate.shards.engine.background import Jobs
from quorate.shards.engine.context import NodeContext
from quorate.shards.engine.dispatch import Dispatch
from quorate.shards.engine.known_partitions import KnownPartitions
from quorate.shards.engine.routing import Routing
from quorate.shards.engine.snapshots.snapshots import Snapshots
from quorate.shards.engine.watches.node_watches import NodeWatches
from quorate.shards.replica.interfaces.requests import NodePart, Origin
from quorate.shards.replica.interfaces.surroundings import Process
from quorate.shards.replica.messages.wire import SectionKind
from quorate.shards.replica.telemetry.journal import Journal


class Serving:
    """Creates and holds the parts that serve clients and operators: access control, watches, status and
    administration, and the dispatcher that passes requests to them."""

    def __init__(
        self,
        context: NodeContext,
        *,
        routing: Routing,
        partitions: KnownPartitions,
        snapshots: Snapshots,
        jobs: Jobs,
        journal: Journal,
        process: Process,
        audit: Audit,
        measurements: Callable[[], Counters],
        is_ready: Callable[[], bool],
    ) -> None:
        self._context: Final = context
        self.quota_use: Final[dict[str, dict[str, int]]] = {}
        """The usage of each namespace with a quota, by resource, such as ``keys`` or ``bytes``. Only the
        leader of group 0 counts it."""
        self.port_callers: Final[list[Callable[[], list[Caller]]]] = []
        """For each port of the etcd and gRPC APIs: a function that lists its callers. The engine itself does
        not see callers that are idle."""
        clients = Clients(process.client)
        self._clients: Final = clients
        context.outbox.over_quota = lambda number, text: note_quota(audit, clients.caller(number), text)
        self.watches: Final = NodeWatches(context, routing.send, clients=clients, over=partitions.over)
        self.access: Final = AccessControl(
            context, routing.send, route=routing.route, audit=audit, ask=self._ask
        )
        self._audited: Final = AuditedRequests(context.cluster, audit)
        status = Status(
            node=context.node,
            cluster=context.cluster,
            groups=context.groups.all,
            connected_peers=context.connected_peers,
            levels=context.forwarding.levels,
            callers=clients.callers,
            port_callers=self.port_callers,
            counters=measurements,
            snapshots=snapshots.describe,
            differing=jobs.replica_comparisons.differing,
            is_ready=is_ready,
            wall_s=process.wall_s,
        )
        self._admin: Final[Administration] = self._create_admin(
            routing=routing, snapshots=snapshots, jobs=jobs, journal=journal, process=process, status=status
        )
        self.dispatch: Final = Dispatch(
            context,
            sessions=clients.sessions,
            partitions=partitions,
            routing=routing,
            access=self.access,
            audit=audit,
            administer=self._admin.frame,
            watch=self.watches.frame,
            describe=status.describe,
            ask_hashes=jobs.state_hashes.ask,
            sections={
                SectionKind.ADMIN: self._admin.section,
                SectionKind.ADMIN_REPLY: self._admin.replied,
                SectionKind.REPORT_ASK: jobs.balancer.asked,
                SectionKind.REPORT: jobs.balancer.reported,
                SectionKind.OBSTACLE: jobs.growth.reported,
                SectionKind.ROOM: lambda now_ms, node, payload: None,
                SectionKind.SPARE: jobs.balancer.room_reported,
                SectionKind.SPACE_REQUEST: snapshots.incoming_copies.requested,
                SectionKind.GRANT: snapshots.outgoing_copies.answered,
                SectionKind.DELAYS: jobs.balancer.delays_reported,
                SectionKind.HASH: jobs.state_hashes.on_section,
            },
        )

    def _create_admin(
        self,
        *,
        routing: Routing,
        snapshots: Snapshots,
        jobs: Jobs,
        journal: Journal,
        process: Process,
        status: Status,
    ) -> Administration:
        context = self._context
        node, cluster, groups, outbox = context.node, context.cluster, context.groups, context.outbox
        under_way = UnderWay(
            node=node,
            boot_id=context.boot_id,
            send_to_client=outbox.client,
            send_to_peer=outbox.peer,
            alarm=outbox.alarm,
            audited=self._audited.answered,
        )
        of_groups = GroupAdministration(
            node=node,
            touch=groups.touch,
            outbox=outbox,
            backups=BackupAdministration(context, snapshots.backups, under_way),
            wait=partial(under_way.wait, operation="session-end"),
            reply=under_way.reply,
        )
        of_cluster = ClusterAdministration(
            node=node,
            cluster=cluster,
            connected_peers=context.connected_peers,
            working_peers=context.working_peers,
            levels=context.forwarding.levels,
            observations=jobs.balancer.observations,
            is_balancing=jobs.balancer.is_busy,
            quota_use=self.quota_use,
            database=process.database,
            refresh_database=process.refresh_database,
            machine_modules=context.settings.machine_modules,
            forecast=jobs.balancer.forecast,
            wall_s=process.wall_s,
        )
        observation = Observation(
            cluster=cluster,
            groups=groups.all,
            boot_id=context.boot_id,
            clients=self._clients,
            process=process,
            status=status.describe,
            journal=journal.describe,
            busiest=outbox.counts.busiest.lately,
            connected_peers=context.connected_peers,
            note_cut=jobs.leaderships.note_cut,
        )
        return Administration(
            node=node,
            cluster=cluster,
            groups=groups,
            connected_peers=context.connected_peers,
            next_nodes=routing.next_nodes,
            send_request=routing.send,
            refusal=self.access.administration,
            audit=self._audited.begin,
            under_way=under_way,
            of_groups=of_groups,
            of_cluster=of_cluster,
            observation=observation,
        )

    def answer_handlers(self) -> dict[int, Callable[[Origin, bytes], None]]:
        """Returns the functions that handle groups' answers to the requests that administration, watches and
        access control send. Each key is a ``NodePart``: the number with which a component labels its
        requests."""
        return {
            NodePart.ADMIN: self._admin.answered,
            NodePart.WATCHES: self.watches.answered,
            NodePart.ACCESS: self.access.answered,
        }

    def tick(self, now_ms: int) -> None:
        """Times out administrators' requests, and applies changed rights to connections."""
        self._admin.tick(now_ms)
        self.access.tick(now_ms)

    def opened(self, connection: int, caller: Caller) -> None:
        """Registers a client that has completed its handshake."""
        self._clients.callers[connection] = caller
        self.access.opened(connection, caller)

    def closed(self, connection: int) -> None:
        """Tells all parts that a client's connection has closed, so that they drop its state."""
        self._clients.closed(connection)
        self.access.closed(connection)
        self._audited.closed(connection)
        self._context.forwarding.closed(connection)
        self._context.outbox.congestion.closed(self._context.node, connection)
        self.watches.closed(connection)

    def _ask(self, operation: str, arguments: list[Any], answered: Callable[[int, bytes], object]) -> None:
        """Sends an admin request to a group's leader on this node's own behalf."""
        self._admin.ask(operation, arguments, answered)

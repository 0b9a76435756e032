"""Creates the parts that serve clients and operators, and tells them when connections open and close."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from quorate.router.wire.frames import FrameKind, encode_control
from quorate.router.wire.status import Counters
from quorate.shards.engine.access.audit import Audit, Caller, audit_quota_refusal
from quorate.shards.engine.access.clients import Clients
from quorate.shards.engine.access.control import AccessControl
from quorate.shards.engine.admin.admin import Administration
from quorate.shards.engine.admin.audited_requests import AuditedRequests
from quorate.shards.engine.admin.backup_admin import BackupAdministration
from quorate.shards.engine.admin.cluster_admin import ClusterAdministration
from quorate.shards.engine.admin.group_admin import GroupAdministration
from quorate.shards.engine.admin.member_checks import check_members_enforce_access
from quorate.shards.engine.admin.observing import DashboardQueries
from quorate.shards.engine.admin.pending_requests import PendingRequests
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
from quorate.shards.replica.telemetry.journal import RecentEvents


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
        journal: RecentEvents,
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
        self._addresses: set[str] = set()
        """The client addresses of all nodes, when the cluster's state last changed."""
        context.outbox.over_quota = lambda number, text: audit_quota_refusal(
            audit, clients.caller(number), text
        )
        self.watches: Final = NodeWatches(
            context, routing.send, clients=clients, over=partitions.get_quota_refusals
        )
        self.access: Final = AccessControl(
            context, routing.send, route=routing.route, audit=audit, ask=self._send_admin_request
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
            differing=jobs.replica_comparisons.list_differing_groups,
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
            administer=self._admin.on_frame,
            watch=self.watches.on_frame,
            describe=status.describe,
            ask_hashes=jobs.state_hashes.ask,
            sections={
                SectionKind.ADMIN: self._admin.on_forwarded_request,
                SectionKind.ADMIN_REPLY: self._admin.on_peer_reply,
                SectionKind.REPORT_ASK: jobs.balancer.on_report_request,
                SectionKind.REPORT: jobs.balancer.on_report,
                SectionKind.OBSTACLE: jobs.growth.on_obstacle_report,
                SectionKind.SPARE: jobs.balancer.on_room_report,
                SectionKind.SPACE_REQUEST: snapshots.incoming_copies.on_space_request,
                SectionKind.GRANT: snapshots.outgoing_copies.on_grant,
                SectionKind.DELAYS: jobs.balancer.on_delays_report,
                SectionKind.HASH: jobs.state_hashes.on_section,
            },
        )

    def _create_admin(
        self,
        *,
        routing: Routing,
        snapshots: Snapshots,
        jobs: Jobs,
        journal: RecentEvents,
        process: Process,
        status: Status,
    ) -> Administration:
        context = self._context
        node, cluster, groups, outbox = context.node, context.cluster, context.groups, context.outbox
        pending = PendingRequests(
            node=node,
            boot_id=context.boot_id,
            send_to_client=outbox.client,
            send_to_peer=outbox.peer,
            alarm=outbox.alarm,
            audited=self._audited.on_reply,
        )
        group_admin = GroupAdministration(
            node=node,
            touch=groups.touch,
            outbox=outbox,
            backups=BackupAdministration(context, snapshots.backups, pending),
            wait=partial(pending.wait, operation="session-end"),
            reply=pending.reply,
        )
        cluster_admin = ClusterAdministration(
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
            check_members=partial(check_members_enforce_access, context, process),
        )
        observation = DashboardQueries(
            cluster=cluster,
            groups=groups.all,
            boot_id=context.boot_id,
            clients=self._clients,
            process=process,
            status=status.describe,
            journal=journal.describe,
            busiest=outbox.counts.busiest.recent_counts,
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
            refusal=self.access.check_admin_request,
            audit=self._audited.begin,
            under_way=pending,
            of_groups=group_admin,
            of_cluster=cluster_admin,
            observation=observation,
        )

    def answer_handlers(self) -> dict[int, Callable[[Origin, bytes], None]]:
        """Returns the handlers for groups' answers. Administration, watches and access control each send
        requests to groups, and each has one handler. The key is the component's ``NodePart``: the number with
        which it labels its requests."""
        return {
            NodePart.ADMIN: self._admin.on_answer,
            NodePart.WATCHES: self.watches.on_answer,
            NodePart.ACCESS: self.access.on_answer,
        }

    def tick(self, now_ms: int) -> None:
        """Times out administrators' requests, and applies changed rights to connections."""
        self._admin.tick(now_ms)
        self.access.tick(now_ms)

    def announce_addresses(self) -> None:
        """Tells all clients to fetch the shard map, if it has a new address. A client that knows only the
        previous nodes would be stranded when these fail or leave."""
        shard_map = self._context.cluster.shard_map
        if shard_map is None:
            return
        addresses = {node.client_address for node in shard_map.nodes.values()}
        if not addresses <= self._addresses:
            for connection in self._clients.callers:
                self._context.outbox.client(connection, encode_control(FrameKind.LEADERS, []))
        self._addresses = addresses

    def on_client_opened(self, connection: int, caller: Caller) -> None:
        """Registers a client that has completed its handshake."""
        self._clients.callers[connection] = caller
        self.access.on_opened(connection, caller)

    def on_client_closed(self, connection: int) -> None:
        """Tells all parts that a client's connection has closed, so that they drop its state."""
        self._clients.on_closed(connection)
        self.access.on_closed(connection)
        self._audited.on_connection_closed(connection)
        self._context.forwarding.on_client_closed(connection)
        self._context.outbox.congestion.on_closed(self._context.node, connection)
        self.watches.on_connection_closed(connection)

    def _send_admin_request(
        self, operation: str, arguments: list[Any], on_reply: Callable[[int, bytes], object]
    ) -> None:
        """Sends an admin request to a group's leader on this node's own behalf."""
        self._admin.ask(operation, arguments, on_reply)

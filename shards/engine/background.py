"""Creates the background jobs of a node, and gives each its ticks and its answers."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from quorate.primitives.wire.ids import NodeId
from quorate.shards.engine.balancing.balancer import Balancer
from quorate.shards.engine.jobs.deletions import Deletions
from quorate.shards.engine.jobs.leader_balancer import LeaderBalancer
from quorate.shards.engine.jobs.level_checks import LevelChecks
from quorate.shards.engine.jobs.lookups import PartitionLookups
from quorate.shards.engine.jobs.machine_digests import Comparisons
from quorate.shards.engine.jobs.member_changes import MemberChanges
from quorate.shards.engine.jobs.moves import Moves
from quorate.shards.engine.jobs.replica_comparisons import ReplicaComparisons
from quorate.shards.engine.jobs.state_hashes import StateHashes
from quorate.shards.engine.snapshots.snapshots import Snapshots
from quorate.shards.replica.group.groups import Groups
from quorate.shards.replica.interfaces.requests import NodePart, Origin, SendRequest
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.replica.interfaces.surroundings import Disk
from quorate.shards.replica.messages.forwarding import Forwarding
from quorate.shards.replica.messages.outbox import Outbox
from quorate.shards.replica.system.known_cluster import KnownCluster


class Jobs:
    """What leaders do in the background. The jobs themselves are in ``shards/engine/jobs``."""

    def __init__(
        self,
        node: NodeId,
        boot_id: bytes,
        settings: EngineSettings,
        cluster_view: KnownCluster,
        local_groups: Groups,
        forwarding: Forwarding,
        outbox: Outbox,
        send: SendRequest,
        disk: Disk,
        snapshots: Snapshots,
        answer_status: Callable[[int, int, list[dict[str, Any]], list[list[int]]], None],
    ) -> None:
        groups, connected_peers, levels = local_groups.all, forwarding.connected_peers, forwarding.levels
        self.lookups: Final = PartitionLookups(cluster_view, local_groups, outbox, send)
        self.deletions: Final = Deletions(cluster_view, local_groups, outbox, send)
        self.digests: Final = Comparisons(node, cluster_view, local_groups.touch, outbox, send)
        self.level_checks: Final = LevelChecks(local_groups, send)
        self.members: Final = MemberChanges(cluster_view, local_groups, connected_peers, send)
        self.moves: Final = Moves(cluster_view, local_groups, outbox, settings, send)
        self.leaderships: Final = LeaderBalancer(
            node, cluster_view, local_groups, connected_peers, snapshots.sends_to, settings, disk
        )
        self.balancer: Final = Balancer(
            node,
            cluster_view,
            groups,
            connected_peers,
            outbox.peer,
            outbox.tell,
            settings,
            send,
            self.members.unfinished,
        )
        self.replica_comparisons: Final = ReplicaComparisons(
            node, cluster_view, groups, boot_id, connected_peers, levels, outbox.alarm, settings, disk, send
        )
        self.state_hashes: Final = StateHashes(
            node,
            cluster_view,
            groups,
            boot_id,
            connected_peers,
            outbox.peer,
            settings,
            send,
            self.replica_comparisons,
            answer_status,
        )

    def answer_handlers(self) -> dict[int, Callable[[Origin, bytes], None]]:
        """The functions that take the answers to the jobs' own requests."""
        return {
            NodePart.LOOKUPS: self.lookups.answered,
            NodePart.OPENINGS: self.lookups.answered,
            NodePart.DELETIONS: self.deletions.answered,
            NodePart.COMPARISONS: self.digests.answered,
            NodePart.LEVELS: self.level_checks.answered,
            NodePart.MOVES: self.moves.answered,
            NodePart.STATE_HASHES: self.state_hashes.answered,
            NodePart.REPLICAS: self.replica_comparisons.answered,
        }

    def tick(self, now_ms: int) -> None:
        """Ticks the jobs that work on the state of groups."""
        self.lookups.tick()
        self.deletions.tick(now_ms)
        self.digests.tick()
        self.level_checks.tick()
        self.moves.tick()
        self.state_hashes.tick(now_ms)
        self.replica_comparisons.tick(now_ms)

    def tick_placement(self, now_ms: int) -> None:
        """Ticks the jobs that place replicas and leaderships. Snapshots and replicas get their tick first."""
        self.members.tick(now_ms)
        self.leaderships.tick(now_ms)
        self.balancer.tick(now_ms)

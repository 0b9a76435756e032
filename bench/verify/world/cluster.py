"""The nodes of a simulated cluster."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from random import Random
from typing import Final

from quorate.bench.verify.world.attempts import find_leftover_rows, has_attempts
from quorate.bench.verify.world.clock import Heap, Seed, Trace
from quorate.bench.verify.world.hosts import Hosts
from quorate.bench.verify.world.nodes import Ledgers, SimNode
from quorate.bench.verify.world.operator import Operator
from quorate.bench.verify.world.wires import Listener
from quorate.primitives.errors import InvariantViolation
from quorate.primitives.levels import LEVEL
from quorate.primitives.wire.ids import GROUP_SLOT, SYSTEM_GROUP, GroupId, NodeId
from quorate.raftgroup.types import Config, ReplicaId
from quorate.router.shardmap import NodeInfo
from quorate.shards.engine.engine import Engine
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.interfaces.requests import NodePart
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.replica.interfaces.store import StoreDamaged
from quorate.shards.replica.messages.wire import SectionKind
from quorate.shards.replica.system import levels
from quorate.shards.replica.system.levels import OWN_LEVELS, Levels
from quorate.shards.replica.system.orderings import RAFT
from quorate.shards.replica.system.placement import InitialCluster
from quorate.shards.replica.system.records import level_record
from quorate.shards.replica.system.state import ClusterState

START_MS: Final = 100_000
"""The offset between the initial clock readings of consecutive nodes."""


class Cluster(Hosts[bytes, SimNode]):
    """Holds the nodes with their disks and clocks, and the network between them. Faults are injected through
    this object."""

    def __init__(
        self,
        heap: Heap,
        trace: Trace,
        seed: Seed,
        *,
        nodes: int,
        groups: int,
        replicas: int,
        release: Levels = OWN_LEVELS,
        machines: Mapping[str, Sequence[int]] | None = None,
        ordering: str = RAFT,
    ) -> None:
        """``release`` gives the feature levels that the nodes support at the start. ``machines`` lists the
        versions of user-defined state machines that are installed on every node."""
        super().__init__(heap, trace, seed, nodes, start_ms=START_MS, loose=_may_be_lost)
        infos = tuple(_make_node_info(node) for node in self.nodes)
        self.initial_cluster: Final = InitialCluster(
            infos, groups, replicas, level=release.highest, ordering=ordering
        )
        self.releases: Final = dict.fromkeys(self.nodes, release)
        """The feature levels that each node's release supports."""
        self.ledgers: Final = Ledgers(self.disks)
        self.settings: Final = draw_settings(seed, machines or {})
        self.snapshots = 0
        """How many snapshots were installed by processes that have since ended."""
        self.restarts_failed = False
        """Whether a node that stops after a failed sync is restarted at once. Becomes True when healing
        begins."""
        self.on_retired: Callable[[NodeId], None] = lambda node: None
        self.operator: Final = Operator(heap, self, seed.stream("operator"))
        self.addresses: Final = {node.client_address: node.id for node in self.initial_cluster.nodes}
        """Node ids by client address. A node that joins is added when it starts."""
        self._joined: dict[NodeId, tuple[NodeInfo, ReplicaId, dict[ReplicaId, NodeId]]] = {}
        """For each node that joined after bootstrap, a tuple of its addresses, its replica id in group 0, and
        a map from replica id to node for group 0. The map reflects the time when the node joined."""
        self._retired: set[NodeId] = set()

    def crash(self, node: NodeId) -> None:
        self.snapshots += self.up[node].engine.snapshots.receiver.installed
        super().crash(node)
        self.on_stopped(node)

    def restart(self, node: NodeId) -> None:
        if node in self._retired:
            return
        self.boots += 1
        self.disks[node].sync_fails = False
        try:
            sim_node = self._boot(node)
        except StoreDamaged as error:
            self.trace(f"n{node}", f"does not serve: {error}")
            return
        self.trace(f"n{node}", f"starts as boot {self.boots}")
        self.up[node] = sim_node
        self.network.attach(sim_node)
        self.on_started(node)
        sim_node.start(partial(self._enter, node))

    def _enter(self, node: NodeId, engine: Engine) -> None:
        """Makes a node bootstrap the cluster, or join it."""
        if node in self._joined:
            info, replica, nodes = self._joined[node]
            engine.register(info, None)
            engine.join(replica, nodes)
        else:
            engine.form(self.initial_cluster)

    def _boot(self, node: NodeId) -> SimNode:
        return SimNode(
            node=node,
            boot=self.boots,
            heap=self.heap,
            trace=self.trace,
            seed=self.seed,
            disk=self.disks[node],
            clock=self.clocks[node],
            network=self.network,
            ledgers=self.ledgers,
            sync_ms=self.sync_ms[node],
            failed=self._on_sync_failed,
            settings=self.settings,
            failpoints=self.failpoints,
            died=self._on_failpoint,
            releases=self.releases,
        )

    def listener(self, node: NodeId) -> Listener:
        """Returns a listener that accepts client connections for a running node."""
        return Listener(self.up[node])

    def begin_healing(self) -> None:
        """Called just before the faults end. From now on, a node whose sync fails is restarted at once."""
        self.restarts_failed = True

    def close(self) -> None:
        """Does nothing: the disks are in memory."""

    def transfer(self, pick: int, to: NodeId) -> NodeId | None:
        leaders = [
            (node, driver)
            for _, node in sorted(self.up.items())
            for _, driver in sorted(node.engine.groups.items())
            if driver.leads
        ]
        if not leaders:
            return None
        node, driver = leaders[pick % len(leaders)]
        node.run(lambda: self._transfer(node, driver, to))
        return node.node

    def _transfer(self, node: SimNode, driver: GroupDriver, to: NodeId) -> None:
        self.trace(f"n{node.node}", f"hands g{driver.group} to n{to}: {driver.transfer(to)}")
        node.engine.local_groups.touch(driver)
        node.wake(0)

    # --- Changes ------------------------------------------------------------------------------------

    def change(self, kind: str, pick: int) -> None:
        self.trace("fault", f"wanted: {kind}")
        self.operator.change(kind, pick)

    @property
    def is_changed(self) -> bool:
        """Whether all requested changes of nodes, groups and slots have finished."""
        return self.operator.is_idle

    @property
    def state(self) -> ClusterState | None:
        """The newest state of group 0 that a running node knows."""
        states = [node.engine.cluster for node in self.up.values() if node.engine.cluster is not None]
        return max(states, key=lambda state: state.shard_map.version, default=None)

    def log(self, record: bytes, pick: int) -> None:
        """Sends a log record to group 0 through the running node that ``pick`` selects. The record may be
        lost."""
        up = [node for _, node in sorted(self.up.items())]
        if up:
            node = up[pick % len(up)]
            node.run(partial(self._log, node, record))

    @staticmethod
    def _log(node: SimNode, record: bytes) -> None:
        node.engine.routing.send(NodePart.NONE, 0, SYSTEM_GROUP, record)
        node.wake(0)

    def slots_with_rows(self, group: GroupId) -> list[int]:
        """The slots in which a replica of the group has rows."""
        for _, node in sorted(self.up.items()):
            if (driver := node.engine.groups.get(group)) is not None:
                rows = node.disk.live.state(group, driver.epoch).rows
                return sorted({int.from_bytes(key[:2], "big") for key in rows} - {GROUP_SLOT})
        return []

    def add_node(self, node: NodeId, replica: ReplicaId) -> None:
        """Starts a node that group 0 has just admitted. The node begins with an empty disk."""
        state = self.state
        if state is None:
            raise InvariantViolation(f"node {node} was admitted to a cluster that has not formed")
        nodes = {placed.replica: placed.node for placed in state.placements[SYSTEM_GROUP]}
        info = state.shard_map.nodes[node]
        self._joined[node] = info, replica, nodes
        self.addresses[info.client_address] = node
        self.releases[node] = OWN_LEVELS
        self.add(node, start_ms=node * START_MS)
        self.restart(node)

    def install(self, node: NodeId, release: Levels) -> None:
        """Installs a release on a node, and restarts the node if it runs."""
        self.trace("fault", f"node {node} gets the release of level {release.highest}")
        self.releases[node] = release
        if node in self.up:
            self.crash(node)
            self.restart(node)

    def upgrade(self) -> bytes | None:
        """Returns the log record that ``quorate cluster upgrade`` would write. Returns None if the command
        would refuse, or if no node with the current release leads group 0. Also returns None while that
        leader has not yet learned that a peer's release has changed. Real operators do not upgrade within a
        second of such a change."""
        for _, node in sorted(self.up.items()):
            system = node.engine.groups.get(SYSTEM_GROUP)
            if system is None or not system.leads or node.levels != OWN_LEVELS:
                continue
            peer_levels = node.engine.forwarding.levels
            if any(known != self.releases[peer] for peer, known in peer_levels.items()):
                return None
            state = node.engine.cluster
            if state is None or levels.find_upgrade_obstacle(state, node.node, peer_levels, LEVEL):
                return None
            return level_record(LEVEL)
        return None

    def stop_forgotten(self, state: ClusterState) -> None:
        """Retires the nodes that ``state`` no longer lists. In a real cluster, their peers would tell them to
        stop. A node that joined after ``state`` was current keeps running."""
        for node in [node for node in self.nodes if node < state.next_node and node not in state.members]:
            self.retire_node(node)

    def retire_node(self, node: NodeId) -> None:
        """Stops a node permanently."""
        if node in self._retired:
            return
        self.trace("fault", f"node {node} is gone for good")
        self._retired.add(node)
        self.nodes.remove(node)
        if node in self.up:
            self.crash(node)
        self.on_retired(node)

    @property
    def installed(self) -> int:
        """The number of snapshots installed so far."""
        return self.snapshots + sum(node.engine.snapshots.receiver.installed for node in self.up.values())

    # --- Checks after healing -----------------------------------------------------------------------

    @property
    def groups(self) -> list[GroupId]:
        """All groups of running nodes."""
        return sorted({group for node in self.up.values() for group in node.engine.groups})

    def has_formed(self) -> bool:
        """Whether every node is up, and knows the shard map and the leader of each of its groups."""
        return sum(node.engine.ready for node in self.up.values()) == len(self.nodes)

    def has_converged(self) -> bool:
        """Whether all replicas of each group have applied and written the same index, with the same state
        hash."""
        positions = (self._positions(group) for group in self.groups)
        return self.has_formed() and all(
            len(group_positions) == 1 and min(group_positions)[0] >= 0 for group_positions in positions
        )

    def has_no_attempts(self) -> bool:
        """Whether all transactions across groups have ended."""
        return not any(has_attempts(node.engine) for node in self.up.values())

    def has_no_sessions(self) -> bool:
        """Whether no replica has a session left."""
        return not any(
            driver.applier.sessions for node in self.up.values() for driver in node.engine.groups.values()
        )

    def _positions(self, group: GroupId) -> set[tuple[int, int]]:
        """Returns the distinct (applied index, state hash) pairs that the group's running replicas have
        written. A replica that has not applied and written its whole log contributes (-1, node)."""
        positions: set[tuple[int, int]] = set()
        for number, node in self.up.items():
            driver = node.engine.groups.get(group)
            if driver is None:
                continue
            image = node.disk.live
            applied = image.applied[group][0]
            if applied == driver.replica.applied == driver.replica.last_index:
                positions.add((applied, image.state(group, driver.epoch).sum))
            else:
                positions.add((-1, number))
        return positions

    def check_hashes(self) -> None:
        """Raises InvariantViolation if two replicas at the same index differ in their state."""
        for group in self.groups:
            positions = {position for position in self._positions(group) if position[0] >= 0}
            if len({index for index, _ in positions}) < len(positions):
                raise InvariantViolation(f"group {group}: replicas at the same index differ in their state")

    def check_end(self) -> None:
        """Runs the final checks. State hashes must agree, no transaction may have left rows behind, and each
        slot must be in the group that the shard map names."""
        self.check_hashes()
        for node in self.up.values():
            for group, driver in node.engine.groups.items():
                for slot, row_kind in find_leftover_rows(node.disk.live.state(group, driver.epoch).rows):
                    if slot in driver.applier.slots.epochs:
                        raise InvariantViolation(f"group {group}: a {row_kind} is left in slot {slot}")
        state, owners = self.state, self.ledgers.slots.owners
        if state is None:
            return
        misplaced_slots = [
            slot for slot, group in enumerate(state.shard_map.owners) if owners.get(slot) != group
        ]
        if misplaced_slots:
            slot = misplaced_slots[0]
            raise InvariantViolation(
                f"{len(misplaced_slots)} slots are not where the shard map says:"
                f" slot {slot} is served by group {owners.get(slot)}, not by {state.shard_map.owners[slot]}"
            )

    def report(self) -> str:
        """Returns a human-readable summary of every replica's state."""
        lines = []
        for number, node in sorted(self.up.items()):
            states = [
                f"g{group} role {driver.replica.role} term {driver.replica.term}"
                f" leader {driver.replica.leader} last {driver.replica.last_index}"
                f" commit {driver.replica.commit} applied {driver.replica.applied}"
                f" sessions {[number for number, _, _ in driver.applier.sessions]}"
                for group, driver in sorted(node.engine.groups.items())
            ]
            lines.append(f"n{number}: " + "; ".join(states))
        return "\n".join(lines)

    def _on_failpoint(self, node: NodeId, point: str) -> None:
        self.trace(f"n{node}", f"dies at {point}")
        self.crash(node)

    def _on_sync_failed(self, node: NodeId) -> None:
        self.trace(f"n{node}", "stops: its sync failed")
        self.crash(node)
        if self.restarts_failed:
            self.restart(node)


def draw_settings(seed: Seed, machines: Mapping[str, Sequence[int]]) -> EngineSettings:
    """The settings of all engines of a run."""
    return replace(
        _draw_limits(seed.stream("settings"), seed.stream("rest").random() < 0.8), machines=machines
    )


def _draw_limits(random: Random, quiesces: bool) -> EngineSettings:
    """Draws random engine settings. Most runs get small limits, so that nodes truncate logs and send
    snapshots within seconds. If ``quiesces`` is true, idle groups may quiesce."""
    if random.random() < 0.2:
        return EngineSettings(raft=Config(quiesces=quiesces))
    return EngineSettings(
        raft=Config(tail_bytes_max=random.choice((1, 2000, 1 << 20)), quiesces=quiesces),
        flush_interval_ms=100,
        flush_slice_bytes=1,
        log_cut_interval_ms=random.choice((20, 200)),
        log_tail_entries=random.choice((0, 3, 30)),
        log_tail_bytes=random.choice((100, 10_000)),
        log_held_bytes=random.choice((2000, 1 << 20)),
        snapshot_part_bytes=random.choice((2000, 40_000)),
        snapshot_window_bytes=random.choice((1, 30_000)),
        balance_interval_ms=random.choice((100, 1000)),
        balance_up_ms=random.choice((300, 3000)),
        snapshot_bytes_a_second=random.choice((1 << 23, 1 << 27)),
        snapshots_sent_max=random.choice((1, 4)),
        snapshots_received_max=random.choice((1, 4)),
        snapshot_silence_ms=random.choice((800, 5000)),
        apply_bytes=random.choice((1, 2000, 1 << 16)),
        answers_early=random.choice((1, 2, 64)),
    )


def _may_be_lost(section: bytes) -> bool:
    return section[0] in (SectionKind.RAFT, SectionKind.HEARTBEATS)


def _make_node_info(node: NodeId) -> NodeInfo:
    return NodeInfo(node, f"n{node}", f"client-{node}:1", f"peer-{node}:1", bytes([node]) * 16)

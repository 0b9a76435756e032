"""Simulates one process of a node. It runs the real engine on a simulated disk, network and clock.

The event heap takes the place of the trio driver. Events go into the engine's inbox. The engine runs a round
in the same millisecond as an event, or at the time that the engine requested. The round's effects are carried
out in order.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from random import Random
from typing import Final, Protocol

from xxhash import xxh3_64_intdigest

from quorate.bench.verify.world.attempts import check_finishes
from quorate.bench.verify.world.clock import Action, Clock, Heap, Seed, Trace
from quorate.bench.verify.world.disk import Disk, SimBatch, SimStore, SimSyncer
from quorate.bench.verify.world.failpoints import Died, Failpoints
from quorate.bench.verify.world.image import Image
from quorate.bench.verify.world.invariants import GroupChecks, SessionChecks, SlotChecks
from quorate.bench.verify.world.network import Network
from quorate.bench.verify.world.releases import Release
from quorate.primitives.errors import InvariantViolation
from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.raftgroup.types import Membership, Message, MessageKind
from quorate.shards.engine.engine import Engine
from quorate.shards.engine.presence import NO_REPLICA
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.interfaces.effects import Effects
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.replica.messages.wire import (
    SECTION_HEADER_BYTES,
    SectionKind,
    decode_heartbeats,
    decode_raft,
)
from quorate.shards.replica.system.levels import Levels

_KIND_OFFSET: Final = SECTION_HEADER_BYTES + 4
_UNCHECKED: Final = (MessageKind.APPEND,)
"""The message kinds that skip the durability check when they are sent. They need only the leader's vote to be
durable, and it already is."""

ROLES: Final = ("follower", "pre-candidate", "candidate", "leader")
ROUNDS_A_MS_MAX: Final = 2000

ReplicaStatus = tuple[int, int, int, int, int, int]


class ClientEnd(Protocol):
    """The connections of a node's clients."""

    def to_client(self, connection: int, frames: Sequence[bytes]) -> None:
        """Sends whole frames to a client."""

    def close_client(self, connection: int) -> None:
        """Closes the connection after everything sent has arrived."""


class Ledgers:
    """Holds the invariant checks of all groups, across all nodes and their restarts."""

    def __init__(self, disks: Mapping[NodeId, Disk]) -> None:
        self._disks = disks
        self.groups: dict[GroupId, GroupChecks] = {}
        self.sessions: dict[GroupId, SessionChecks] = {}
        self.slots: Final = SlotChecks()

    def checks_of(self, group: GroupId, unwritten: Membership | None = None) -> GroupChecks:
        """Returns the checks of a group, and creates them on first use. New checks need the group's initial
        membership, which is read from a disk. If writes are refused and no disk has a replica yet,
        ``unwritten`` is used as the membership instead."""
        if group not in self.groups:
            images = (disk.live for disk in self._disks.values())
            written = (image.replicas[group].membership for image in images if group in image.replicas)
            membership = next(written, unwritten)
            if membership is None:
                raise InvariantViolation(f"group {group} is used before it has a replica")
            self.groups[group] = GroupChecks(group, self._disks.values(), membership)
            self.sessions[group] = SessionChecks(group)
        return self.groups[group]

    def check_batch(self, live: Image, batch: SimBatch) -> None:
        """Checks the entries and the state hashes of a batch that was just written to ``live``."""
        for group, entries, _ in batch.appends:
            if entries:
                self.checks_of(group).check_written(live.log(group), entries)
        for group, index, _ in batch.applies:
            self.checks_of(group).check_state_hash(index, live.state(group, live.replicas[group].epoch).sum)


class SimNode:
    """One process of a node, from its start until it ends."""

    def __init__(
        self,
        *,
        node: NodeId,
        boot: int,
        heap: Heap,
        trace: Trace,
        seed: Seed,
        disk: Disk,
        clock: Clock,
        network: Network[bytes],
        ledgers: Ledgers,
        sync_ms: tuple[int, int],
        failed: Callable[[NodeId], None],
        settings: EngineSettings,
        failpoints: Failpoints,
        died: Callable[[NodeId, str], None],
        releases: Mapping[NodeId, Levels],
    ) -> None:
        """``failed`` is called after a failed sync, and ``died`` when a failpoint fires. Both callbacks must
        stop the node."""
        self.node: Final = node
        self.boot_id: Final = seed.stream(f"boot/{node}/{boot}").randbytes(16)
        self.disk: Final = disk
        self.clients: ClientEnd | None = None
        self.alive = True
        self._frozen = False
        self._backlog: list[Action] = []
        """Actions that came while the process was frozen."""
        self._heap = heap
        self._trace = trace
        self._clock = clock
        self._network = network
        self._ledgers = ledgers
        self._trace_name = f"n{node}"
        self._seen: dict[GroupId, ReplicaStatus] = {}
        self._ownership: dict[GroupId, tuple[int, ...]] = {}
        """For each group, a fingerprint of the slot ownership that was last checked. It consists of the
        replica id, the version of the replica's slot table, and the moves that have frozen slots."""
        self._round_at: int | None = None
        self._last_round_at = -1
        self._rounds = 0
        """How many rounds have run in the millisecond ``_last_round_at``."""
        self._failpoints = failpoints
        self._died = died
        self._releases = releases
        self.levels: Final = releases[node]
        """The feature levels that this node's release supports."""
        self._release: Final = Release(node, self.levels)
        random: Random = seed.stream(f"engine/{node}/{boot}")
        self.store = SimStore(disk, self._on_batch_written, partial(self._reach_failpoint, "before_write"))
        self.syncer = SimSyncer(
            heap,
            disk,
            seed.stream(f"sync/{node}/{boot}"),
            failed=lambda: failed(node),
            done=lambda round_number: self.run(partial(self._on_synced, round_number)),
            delay_ms=sync_ms,
        )
        self.engine = Engine(
            node=node, boot_id=self.boot_id, store=self.store, clock=clock, random=random, settings=settings
        )

    def start(self, enter: Callable[[Engine], None]) -> None:
        """Starts the engine from the disk's content, then calls ``enter`` to bootstrap or join the
        cluster."""
        self._run_with_failpoints(partial(self._start, enter))

    def _start(self, enter: Callable[[Engine], None]) -> None:
        self.engine.start()
        enter(self.engine)
        self.wake(0)

    def stop(self) -> None:
        """Ends the process."""
        self.alive = False
        self.syncer.stop()

    def set_frozen(self, frozen: bool) -> None:
        """Freezes or resumes the process. On resuming, it runs the actions that arrived meanwhile, in
        order."""
        self._frozen = frozen
        if not frozen:
            backlog, self._backlog = self._backlog, []
            for action in backlog:
                self.run(action)
            self.wake(0)

    def run(self, action: Action) -> None:
        """Runs an action in the process. If the process is frozen, queues the action until the process
        resumes."""
        if self._frozen:
            self._backlog.append(action)
        elif self.alive:
            action()

    def wake(self, delay_ms: int) -> None:
        """Schedules a round within ``delay_ms`` of true time."""
        due_ms = self._heap.now_ms + delay_ms
        if self.alive and (self._round_at is None or due_ms < self._round_at):
            self._round_at = due_ms
            self._heap.at(due_ms, lambda: self._run_due_round(due_ms))

    # --- Peers --------------------------------------------------------------------------------------

    def peer_up(self, node: NodeId, boot_id: bytes) -> None:
        self.run(partial(self._on_peer_up, node, boot_id, self._releases[node]))

    def peer_down(self, node: NodeId) -> None:
        self.run(partial(self._on_peer_down, node))

    def receive(self, node: NodeId, sections: Sequence[bytes]) -> None:
        self.run(partial(self._on_sections, node, sections))

    def _on_peer_up(self, node: NodeId, boot_id: bytes, levels: Levels) -> None:
        self._trace(self._trace_name, f"meets n{node}, boot {boot_id.hex()[:8]}")
        self.engine.peer_up(node, boot_id, levels)
        self.wake(0)

    def _on_peer_down(self, node: NodeId) -> None:
        self._trace(self._trace_name, f"loses n{node}")
        self.engine.peer_down(node)
        self.wake(0)

    def _on_sections(self, node: NodeId, sections: Sequence[bytes]) -> None:
        payload = b"".join(sections)
        self._trace(
            self._trace_name, f"hears n{node}: {len(sections)} sections, {xxh3_64_intdigest(payload):016x}"
        )
        if not self._release.is_newest:
            self._release.check_sections(sections)
        self.engine.peer_sections(node, payload)
        self.wake(0)

    # --- The round ----------------------------------------------------------------------------------

    def _run_due_round(self, due_ms: int) -> None:
        if self.alive and self._round_at == due_ms:
            self._round_at = None
            if self._frozen:
                return
            self._rounds = self._rounds + 1 if due_ms == self._last_round_at else 1
            self._last_round_at = due_ms
            if self._rounds > ROUNDS_A_MS_MAX:
                raise InvariantViolation(f"node {self.node}'s engine runs round after round for nothing")
            self._run_with_failpoints(self._run_round)

    def _run_round(self) -> None:
        self._apply_effects(self.engine.round(self._send))
        self._check()

    def _reach_failpoint(self, point: str) -> None:
        self._failpoints.reach_point(self.node, point)

    def _run_with_failpoints(self, action: Action) -> None:
        """Runs an action during which the process may die at a failpoint."""
        try:
            action()
        except Died as died:
            self._died(self.node, str(died))

    def _send(self, effects: Effects) -> None:
        self._reach_failpoint("before_send")
        for node, sections in effects.peers.items():
            ordered = [section for _, section in sorted(sections, key=lambda section: section[0])]
            for section in ordered:
                self._check_sent(section)
            self._network.send(self, node, ordered)
            self._reach_failpoint("half_sent")
        self._reach_failpoint("before_sync")
        if effects.sync_round is not None:
            self.syncer.request(effects.sync_round)
        if effects.clients:
            self._reach_failpoint("before_answers")
        if self.clients is not None:
            for connection, frames in effects.clients.items():
                self.clients.to_client(connection, frames)

    def _apply_effects(self, effects: Effects) -> None:
        self._send(effects)
        if self.clients is not None:
            for connection in effects.close:
                self.clients.close_client(connection)
        for alarm in effects.alarms:
            raise InvariantViolation(f"n{self.node}: {alarm}")
        self.wake(self._clock.true_delay_ms(max(effects.wake_in_ms, 0)))

    def _on_synced(self, round_number: int) -> None:
        self._run_with_failpoints(partial(self._finish_sync, round_number))

    def _finish_sync(self, round_number: int) -> None:
        self._reach_failpoint("synced")
        self.engine.sync_done(round_number)
        self.wake(0)

    # --- Checks -------------------------------------------------------------------------------------

    def _on_batch_written(self, batch: SimBatch) -> None:
        if not self._release.is_newest:
            for _, entries, _ in batch.appends:
                self._release.check_entries(entries)
            for key, value in batch.rows():
                if value is not None:
                    self._release.check_row(key)
        self._ledgers.check_batch(self.disk.live, batch)
        self._reach_failpoint("after_write")
        for point, writes in (
            ("vote_written", batch.hard_states),
            ("entries_written", batch.appends),
            ("flush", batch.applies),
            ("log_cut", batch.cuts),
            ("snapshot_staged", batch.epochs),
            ("snapshot_installed", batch.switches),
        ):
            if writes:
                self._reach_failpoint(point)

    def _check_sent(self, section: bytes) -> None:
        if section[0] == SectionKind.RAFT and section[_KIND_OFFSET] not in _UNCHECKED:
            group, message = decode_raft(section[SECTION_HEADER_BYTES:])
            self._check_promise(group, message)
        elif section[0] == SectionKind.HEARTBEATS:
            for group, message in decode_heartbeats(section[SECTION_HEADER_BYTES:]):
                if message.sender != NO_REPLICA:
                    self._check_promise(group, message)

    def _check_promise(self, group: GroupId, message: Message) -> None:
        self._ledgers.checks_of(group).sent(
            message, self.disk.durable, self.disk.live, settled=self.store.settled
        )

    def _check(self) -> None:
        check_finishes(self.engine)
        for group, driver in self.engine.groups.items():
            replica = driver.replica
            status = (
                replica.term,
                replica.role,
                replica.commit,
                replica.applied,
                replica.last_index,
                replica.id,
            )
            previous = self._seen.get(group)
            if status != previous:
                self._check_group(group, driver, status, previous)

    def _check_group(
        self, group: GroupId, driver: GroupDriver, status: ReplicaStatus, previous: ReplicaStatus | None
    ) -> None:
        replica = driver.replica
        checks = self._ledgers.checks_of(group, replica.membership)
        if previous is None or previous[-1] != replica.id:
            previous = None
            checks.on_started(replica.id)
            self._ledgers.sessions[group].on_started(replica.id)
        self._seen[group] = status
        settled = self.store.settled
        checks.check_replica(replica, self.disk.live.log(group), settled=settled)
        applier = driver.applying.opened  # None if nothing was applied since the group started.
        if applier is not None and (previous is None or previous[3] != status[3]):
            session_numbers = [number for number, _, _ in applier.sessions]
            self._ledgers.sessions[group].check_sessions(replica.id, replica.applied, session_numbers)
            ownership = (replica.id, applier.slots.version, *applier.slots.frozen)
            if self._ownership.get(group) != ownership:
                self._ownership[group] = ownership
                served = applier.slots.epochs
                self._ledgers.slots.check_slots(group, replica.applied, applier.revision, served)
        term, role, commit, applied, last, _ = status
        self._trace(
            self._trace_name,
            f"g{group} {ROLES[role]} term {term} last {last} commit {commit} applied {applied}",
        )

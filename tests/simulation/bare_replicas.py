"""Replicas of one group with a minimal host: no sessions, no machines, no engine.

This tests an :class:`~quorate.raftgroup.ordering.Ordering` alone. It is also a second implementation of how a
``Ready`` must be carried out, to compare with the engine's.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from typing import Final

from quorate.bench.verify.world.clock import Heap, Seed, Trace
from quorate.bench.verify.world.disk import SimStore, SimSyncer
from quorate.bench.verify.world.faults import KINDS
from quorate.bench.verify.world.hosts import Hosts
from quorate.bench.verify.world.invariants import GroupChecks
from quorate.bench.verify.world.nemesis import Nemesis, Plan, draw_plan
from quorate.primitives.errors import InvariantViolation
from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.raftgroup.types import (
    Config,
    Entry,
    EntryKind,
    HardState,
    Index,
    Membership,
    Message,
    ReplicaId,
    Role,
    Term,
)
from quorate.shards.replica.interfaces.store import Batch, ReplicaIdentity, StoredReplica
from quorate.shards.replica.system.orderings import RAFT, open_replica

GROUP: Final = GroupId(1)
TICK_MS: Final = 50
RETRY_MS: Final = 20
FLUSH_ENTRIES: Final = 8
"""The applied index is written after so many entries."""
EPOCH: Final = 1
ROW: Final = b"digest"


class BareHost:
    """One boot of a replica."""

    def __init__(self, world: BareWorld, node: NodeId, boot: int) -> None:
        self.world = world
        self.node: Final = node
        self.boot_id: Final = boot.to_bytes(16, "big")
        self.disk = world.disks[node]
        self.store = SimStore(self.disk)
        self.clock = world.clocks[node]
        self.syncer = SimSyncer(
            world.heap,
            self.disk,
            world.seed.stream(f"sync/{node}/{boot}"),
            done=self._synced,
            failed=lambda: world.stop_failed(node),
            delay_ms=world.sync_ms[node],
        )
        self.alive = True
        self.frozen = False
        stored = self.store.replicas()[0]
        self.log = self.store.log(GROUP)
        self.flushed = stored.applied
        row = self.store.state(GROUP, EPOCH).get(ROW)
        self.digest = int.from_bytes(row or b"", "big")
        """The digest of all applied entries, in order."""
        self.replica = open_replica(
            world.ordering,
            stored.identity.replica,
            stored.membership,
            stored.hard_state,
            self.log,
            stored.applied,
            world.config,
            world.seed.stream(f"replica/{node}/{boot}"),
        )
        world.checks.on_started(self.replica.id)
        self._held: list[tuple[int, list[Message]]] = []
        """Messages that wait for the sync of their round."""
        self._notices: list[tuple[int, Term, Index]] = []
        self._reads: dict[int, Index] = {}
        """By context: the highest index acknowledged before the read began."""
        self._refused: tuple[Batch, Callable[[], None]] | None = None
        self._proposed: dict[tuple[int, int], bytes] = {}
        self._no_ops = Counter[int]()
        self._last = 0, 0
        """The term and the number of the last applied proposal."""
        self._due = False
        self.wake()
        self._tick_later()

    def peer_up(self, node: NodeId, boot_id: bytes) -> None:
        """A connection to a peer stands."""

    def peer_down(self, node: NodeId) -> None:
        self.replica.on_unreachable(ReplicaId(node))
        self.wake()

    def receive(self, node: NodeId, sections: Sequence[Message]) -> None:
        for message in sections:
            self.replica.step(message)
        self.wake()

    def propose(self, data: bytes) -> None:
        """Proposes a client's command."""
        index = self.replica.propose(data)
        if index is not None:
            self._proposed[self.replica.term, index] = data
            self.wake()

    def read(self) -> None:
        """Begins a client's read, which must see everything acknowledged by now."""
        context = self.replica.read()
        if context is not None:
            floor = self._reads.get(context, Index(0))
            self._reads[context] = max(floor, self.world.acknowledged)
            self.wake()

    @staticmethod
    def judge_read(index: Index, floor: Index) -> None:
        """Checks that a read served at ``index`` sees everything that was acknowledged when it began."""
        if index < floor:
            raise InvariantViolation(f"a read is served at {index}, {floor} was acknowledged before")

    def stop(self) -> None:
        """Ends the process."""
        self.alive = False
        self.syncer.stop()

    def set_frozen(self, frozen: bool) -> None:
        """Freezes the process or resumes it. A frozen process ignores its input."""
        self.frozen = frozen
        self.wake()

    def wake(self) -> None:
        """Schedules a round in this millisecond."""
        if not self._due and self.alive:
            self._due = True
            self.world.heap.after(0, self._round)

    def _tick_later(self) -> None:
        self.world.heap.after(self.clock.true_delay_ms(TICK_MS), self._tick)

    def _tick(self) -> None:
        if self.alive:
            if not self.frozen:
                self.replica.tick()
                self.wake()
            self._tick_later()

    def _round(self) -> None:
        self._due = False
        if not self.alive or self.frozen:
            return
        if self._refused is not None:
            batch, then = self._refused
            if not self.store.write(batch):
                self.world.heap.after(RETRY_MS, self.wake)
                return
            self._refused = None
            then()
        while self._refused is None and (ready := self.replica.ready()) is not None:
            self._carry_out(
                ready.hard_state,
                ready.entries,
                ready.messages,
                ready.messages_after_sync,
                ready.committed,
                ready.must_sync,
            )
            for state in ready.reads:
                self.judge_read(state.index, self._reads.pop(state.context))
            for context in ready.lost_reads:
                self._reads.pop(context)
        self.world.check(self)

    def _carry_out(
        self,
        hard_state: HardState | None,
        entries: Sequence[Entry],
        now: list[Message],
        later: list[Message],
        committed: Sequence[Entry],
        must_sync: bool,
    ) -> None:
        self._send(now)
        batch = self.store.batch(self.store.last_round + 1)
        if hard_state is not None:
            batch.hard_state(GROUP, hard_state)
        if entries:
            batch.append(GROUP, entries, self.log.last_index())
        if self.replica.applied - self.flushed >= FLUSH_ENTRIES:
            self.flushed = self.replica.applied
            batch.put_state(GROUP, EPOCH, ROW, self.digest.to_bytes(16, "big"))
            batch.set_applied(GROUP, self.flushed, self.world.membership)
        written = not batch.is_empty

        def then() -> None:
            if entries:
                self.world.checks.check_written(self.log, entries)
            round_number = self.store.last_round
            if later:
                self._held.append((round_number, later))
            if entries:
                self._notices.append((round_number, entries[-1].term, entries[-1].index))
            if must_sync:
                self.syncer.request(round_number)
            self._apply(committed)

        if written and not self.store.write(batch):
            self._refused = (batch, then)
            self.world.heap.after(RETRY_MS, self.wake)
            return
        then()

    def _send(self, messages: Sequence[Message]) -> None:
        frames: dict[ReplicaId, list[Message]] = {}
        for message in messages:
            self.world.checks.sent(message, self.disk.durable, self.disk.live, settled=self.store.settled)
            frames.setdefault(message.receiver, []).append(message)
        for receiver, frame in frames.items():
            if not self.world.network.send(self, NodeId(receiver), frame):
                self.replica.on_unreachable(receiver)

    def _synced(self, round_number: int) -> None:
        self.store.on_synced(round_number)
        while self._notices and self._notices[0][0] <= round_number:
            _, term, index = self._notices.pop(0)
            self.replica.on_synced(term, index)
        while self._held and self._held[0][0] <= round_number:
            self._send(self._held.pop(0)[1])
        self.wake()

    def _check_order(self, entry: Entry) -> None:
        """Proposals are applied once and in order, and the leader finds each at the index that it got."""
        number = int.from_bytes(entry.data, "big")
        if self._last[0] == entry.term and number <= self._last[1]:
            raise InvariantViolation(f"proposal {number} is applied after {self._last[1]}")
        self._last = entry.term, number
        if self.replica.role == Role.LEADER and entry.term == self.replica.term:
            proposed = self._proposed.pop((entry.term, entry.index - self._no_ops[entry.term]), None)
            if proposed != entry.data:
                raise InvariantViolation(f"the leader applies {entry.data!r} for its proposal {proposed!r}")

    def _apply(self, committed: Sequence[Entry]) -> None:
        if not committed:
            return
        for entry in committed:
            self._no_ops[entry.term] += entry.kind == EntryKind.NO_OP
            if entry.kind == EntryKind.NORMAL:
                self._check_order(entry)
                self.digest = self.world.chain(self.digest, entry)
        self.replica.on_applied(committed[-1].index)
        self.world.checks.check_state_hash(committed[-1].index, self.digest)
        if self.replica.role == Role.LEADER:
            self.world.acknowledged = max(self.world.acknowledged, committed[-1].index)
        self.wake()


class BareWorld(Hosts[Message, BareHost]):
    """A group of ``count`` replicas, one on each node, with a plan of faults."""

    def __init__(
        self,
        number: int,
        count: int,
        fault_ms: int,
        echo: Callable[[str], None] | None = None,
        plan: Plan | None = None,
        ordering: str = RAFT,
    ) -> None:
        self.ordering = ordering
        heap = Heap()
        trace = Trace(heap, echo)
        super().__init__(heap, trace, Seed(number), count, start_ms=1000, loose=lambda _: True)
        self.config = Config()
        self.acknowledged = Index(0)
        """The highest index that a leader has applied, and so may have acknowledged to clients."""
        self.membership = Membership(tuple(ReplicaId(node) for node in self.nodes))
        self.checks = GroupChecks(GROUP, self.disks.values(), self.membership)
        self._random = self.seed.stream("callers")
        self._fault_ms = fault_ms
        if plan is None:
            kinds = [name for name, kind in KINDS.items() if kind.in_bare and kind.is_usual]
            plan = draw_plan(self.seed.stream("plan"), self.nodes, kinds, fault_ms)
        self.nemesis = Nemesis(self.heap, self, plan)
        self.trace("world", f"seed {number}, {count} replicas, {len(plan)} faults")
        self._proposed = 0
        self._calm = False
        for node in self.nodes:
            self._format(node)
            self.restart(node)

    def run(self, heal_ms: int) -> None:
        """Runs the faults, heals everything, and requires progress within ``heal_ms``."""
        self.nemesis.start()
        self._call()
        self.heap.run_until(self._fault_ms)
        self._calm = True
        self.nemesis.heal()
        self.network.heal()
        before = self.acknowledged
        self.trace("world", f"all is healed at {before}")
        deadline = self.heap.now_ms + heal_ms
        self.heap.run_until(deadline, lambda: self._converged(before))
        if not self._converged(before):
            raise InvariantViolation(f"no progress within {heal_ms} ms after healing: {self._report()}")
        self.trace("world", f"converged: {self._report()}")

    def check(self, host: BareHost) -> None:
        """Checks the invariants after a step of ``host``."""
        replica = host.replica
        self.checks.check_replica(replica, host.log, settled=host.store.settled)
        self.trace(
            f"n{host.node}",
            f"role {replica.role} term {replica.term} last {replica.last_index} commit {replica.commit}"
            f" applied {replica.applied}",
        )

    @staticmethod
    def chain(digest: int, entry: Entry) -> int:
        """Extends the digest by one entry."""
        mixed = digest * 1_000_003 + int.from_bytes(entry.data, "big") + entry.index
        return mixed % ((1 << 127) - 1)

    def restart(self, node: NodeId) -> None:
        self.boots += 1
        self.disks[node].sync_fails = False
        self.up[node] = BareHost(self, node, self.boots)
        self.trace(f"n{node}", f"starts as boot {self.boots}")
        self.network.attach(self.up[node])

    def stop_failed(self, node: NodeId) -> None:
        """Stops a node whose sync failed. After healing it is restarted."""
        self.crash(node)
        if self._calm:
            self.restart(node)

    def transfer(self, pick: int, to: NodeId) -> NodeId | None:
        up = [host for _, host in sorted(self.up.items()) if not host.frozen]
        led = [host for host in up if host.replica.role == Role.LEADER]
        if not led:
            return None
        host = led[pick % len(led)]
        host.replica.transfer(ReplicaId(to))
        host.wake()
        return host.node

    def _format(self, node: NodeId) -> None:
        disk = self.disks[node]
        store = SimStore(disk)
        batch = store.batch(1)
        identity = ReplicaIdentity(GROUP, ReplicaId(node))
        batch.create(StoredReplica(identity, self.membership, HardState(), Index(0), EPOCH))
        store.write(batch)
        disk.sync(disk.written)

    def _call(self) -> None:
        for _ in range(self._random.choice((0, 1, 1, 4))):
            host = self.up.get(self._random.choice(self.nodes))
            if host is None:
                continue
            if self._random.random() < 0.3:
                host.read()
            else:
                self._proposed += 1
                host.propose(self._proposed.to_bytes(4, "big"))
        self.heap.after(self._random.randint(1, 40), self._call)

    def _converged(self, beyond: Index) -> bool:
        states = {(host.replica.applied, host.digest) for host in self.up.values()}
        return (
            len(self.up) == len(self.nodes)
            and len(states) == 1
            and min(host.replica.applied for host in self.up.values()) > beyond
        )

    def _report(self) -> str:
        return ", ".join(
            f"n{node} role {host.replica.role} term {host.replica.term} applied {host.replica.applied}"
            for node, host in sorted(self.up.items())
        )


def run_bare(
    number: int,
    *,
    count: int = 3,
    fault_ms: int = 8000,
    heal_ms: int = 20_000,
    echo: Callable[[str], None] | None = None,
    plan: Plan | None = None,
    ordering: str = RAFT,
) -> BareWorld:
    """Runs a seed. ``plan``: these faults instead of those that the seed draws. Raises
    :class:`InvariantViolation` if an invariant does not hold."""
    world = BareWorld(number, count, fault_ms, echo, plan, ordering)
    world.run(heal_ms)
    return world

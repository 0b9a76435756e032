"""What ``Ordering`` promises, for each protocol, under many lost, repeated and reordered messages, crashes,
stores that hold writes back, snapshots, and members that are replaced."""

from __future__ import annotations

import random
from collections import Counter, deque
from typing import NamedTuple

import pytest

from quorate.raftgroup.membership import decode_membership, encode_membership, leave_joint, members_of
from quorate.raftgroup.types import (
    Config,
    Entry,
    EntryKind,
    HardState,
    Membership,
    Message,
    MessageKind,
    Role,
)
from quorate.shards.engine.jobs.member_steps import matches_placement, next_membership
from quorate.shards.replica.system.orderings import NOPAXOS, RAFT, open_replica
from quorate.shards.replica.system.state import PlacedReplica
from tests.helpers.chance import TIMES

CONFIG = Config(
    election_ticks=8,
    heartbeat_ticks=2,
    append_bytes_max=200,
    inflight_bytes_max=800,
    committed_bytes_max=300,
    tail_bytes_max=300,
    commit_trail_max=8,
)


class Image(NamedTuple):
    """A store's content. Entries up to ``base`` count as cut away."""

    membership: Membership
    log: tuple[Entry, ...] = ()
    base: int = 0
    hard: HardState = HardState()
    applied: int = 0


class Node:
    def __init__(self, world, number, membership):
        self.world, self.id, self.durable = world, number, Image(membership)
        self.crash()

    def first_index(self):
        return self.visible.base + 1

    def last_index(self):
        return len(self.visible.log)

    def term(self, index):
        assert index >= self.visible.base
        return self.visible.log[index - 1].term if index else 0

    def entries(self, low, high_exclusive, bytes_max):
        assert low > self.visible.base
        return self.visible.log[low - 1 : high_exclusive - 1][: max(1, bytes_max // 80)]

    def crash(self):
        self.written = self.visible = self.durable
        self.unsynced = deque()
        self.open(unsynced=False)

    def open(self, *, unsynced):
        image, world = self.written, self.world
        self.replica = open_replica(
            world.ordering,
            self.id,
            image.membership,
            image.hard,
            self,
            image.applied,
            CONFIG,
            random.Random(world.random.random()),
            unsynced=unsynced,
        )
        self.floors, self.proposed, self.no_ops = {}, {}, Counter()

    def carry_out(self):
        replica, world = self.replica, self.world
        ready = replica.ready()
        if ready is None:
            return
        image = self.written._replace(hard=ready.hard_state or self.written.hard)
        if ready.entries:
            image = image._replace(log=(*image.log[: ready.entries[0].index - 1], *ready.entries))
        world.wire += ready.messages
        for entry in ready.committed:
            self.apply(entry)
        if world.random.random() < 0.1:
            base = max(image.base, replica.applied - world.random.choice((0, 3, 30)))
            image = image._replace(applied=replica.applied, membership=replica.membership, base=base)
        self.written = image
        if world.random.random() < 0.8:
            self.visible = image
        notices = [(entry.term, entry.index) for entry in ready.entries[-1:]]
        self.unsynced.append((image, replica, ready.messages_after_sync, notices))
        for context, index in ready.reads:
            assert index >= self.floors.pop(context), "a stale read"

    def apply(self, entry):
        replica, world = self.replica, self.world
        world.applies(entry)
        self.no_ops[entry.term] += entry.kind == EntryKind.NO_OP
        if replica.role == Role.LEADER and entry.term == replica.term and entry.kind == EntryKind.NORMAL:
            place = entry.term, entry.index - self.no_ops[entry.term]
            assert self.proposed.pop(place) == entry.data
            assert not any(other[0] == entry.term and other < place for other in self.proposed)
        replica.on_applied(entry.index)
        if entry.kind == EntryKind.MEMBERSHIP:
            replica.set_membership(decode_membership(entry.data))

    def sync(self):
        if self.unsynced:
            self.visible = self.written
            self.durable, replica, messages, notices = self.unsynced.popleft()
            if replica is self.replica:
                self.world.wire += messages
                for notice in notices:
                    replica.on_synced(*notice)

    def propose(self):
        self.world.proposals += 1
        data = b"%08d" % self.world.proposals + b" " * self.world.random.randrange(60)
        if (index := self.replica.propose(data)) is not None:
            self.proposed[self.replica.term, index] = data

    def read(self):
        if (context := self.replica.read()) is not None:
            self.floors[context] = len(self.world.committed)

    def lead(self):
        """Does what a leader's host does in the background."""
        replica, world = self.replica, self.world
        if replica.role != Role.LEADER:
            return
        for member in replica.needing_snapshot:
            if member in world.nodes:
                world.nodes[member].install(replica)
        placed = [PlacedReplica(voter, voter) for voter in world.voters]
        up = [one for one in world.voters if one == self.id or replica.is_up_to_date(one, 5)]
        if replica.membership.outgoing:
            replica.propose(encode_membership(leave_joint(replica.membership)), EntryKind.MEMBERSHIP)
        elif matches_placement(replica.membership, placed):
            if replica.spread_membership():
                world.nodes = {voter: world.nodes[voter] for voter in world.voters}
        elif wanted := next_membership(replica.membership, placed, up):
            replica.propose(encode_membership(wanted), EntryKind.MEMBERSHIP)

    def install(self, leader):
        replica, index, log = self.replica, leader.applied, self.written.log
        state = tuple(self.world.committed[:index])
        if not state or self.id not in members_of(leader.membership):
            return
        replica.step(Message(MessageKind.SNAPSHOT, leader.id, self.id, leader.term))
        if replica.term == leader.term and index > replica.commit:
            kept = log[index:] if len(log) >= index and log[index - 1].term == state[-1].term else ()
            hard = HardState(replica.term, replica.vote, index)
            self.written = self.visible = Image(leader.membership, state + kept, index, hard, index)
            self.open(unsynced=True)
            self.unsynced.append((self.written, self.replica, [], [(hard.term, index)]))


class World:
    def __init__(self, ordering, seed):
        self.ordering, self.random = ordering, random.Random(seed)
        self.voters = tuple(range(1, self.random.choice((1, 2, 3, 3, 3, 5)) + 1))
        self.loss = self.random.choice((0.02, 0.1, 0.3))
        self.wire, self.committed, self.proposals, self.last_applied = [], [], 0, {}
        self.nodes = {voter: Node(self, voter, Membership(self.voters)) for voter in self.voters}

    def applies(self, entry):
        """All replicas apply the same entries, and a term's proposals once and in order."""
        if entry.index > len(self.committed):
            self.committed.append(entry)
            if entry.kind == EntryKind.NORMAL:
                assert entry.data > self.last_applied.get(entry.term, b"")
                self.last_applied[entry.term] = entry.data
        known = self.committed[entry.index - 1]
        assert (known.term, known.kind, known.data) == (entry.term, entry.kind, entry.data)

    def deliver(self, message):
        if message.receiver in self.nodes:
            self.nodes[message.receiver].replica.step(message)

    def step(self):
        draw, node = self.random.random(), self.random.choice(list(self.nodes.values()))
        other = self.random.choice(list(self.nodes))
        for _ in range(min(2, len(self.wire))):
            at = self.random.randrange(len(self.wire)) if self.random.random() < self.loss else 0
            message = self.wire[at] if self.random.random() < self.loss / 3 else self.wire.pop(at)
            if self.random.random() > self.loss:
                self.deliver(message)
        for share, action in (
            (0.35, node.carry_out),
            (0.38, node.sync),
            (0.07, node.replica.tick),
            (0.12, node.propose),
            (0.02, node.read),
            (0.048, node.lead),
            (0.003, node.crash),
            (0.003, self.replace),
            (0.002, lambda: node.replica.on_unreachable(other)),
            (0.002, lambda: node.replica.transfer(other)),
            (0.002, lambda: node.replica.campaign(force=True)),
        ):
            draw -= share
            if draw < 0:
                action()
                return

    def replace(self):
        """Places a new voter instead of another one, once the last change is over."""
        if len(self.nodes) == len(self.voters):
            new = max(self.nodes) + 1
            self.nodes[new] = Node(self, new, Membership(()))
            self.voters = (*sorted(self.random.sample(self.voters, len(self.voters) - 1)), new)

    def heal(self):
        """Without faults, all voters soon apply a new proposal."""
        before = self.proposals
        for _ in range(60 * CONFIG.election_ticks):
            for node in list(self.nodes.values()):
                node.replica.tick()
                node.lead()
                node.propose()
            for _ in range(10):
                for node in self.nodes.values():
                    node.carry_out()
                    while node.unsynced:
                        node.sync()
                wire, self.wire = self.wire, []
                for message in wire:
                    self.deliver(message)
            applied = min(node.replica.applied for node in self.nodes.values())
            last = self.committed[applied - 1] if applied else None
            if last and last.kind == EntryKind.NORMAL and int(last.data) > before:
                return
        raise AssertionError("no progress after healing")


def run(ordering, seed):
    world = World(ordering, seed)
    for _ in range(3000):
        world.step()
    world.heal()
    return world


@pytest.mark.parametrize("ordering", [RAFT, NOPAXOS])
def test_all_replicas_apply_each_proposal_at_most_once_and_go_on_after_healing(ordering):
    kinds = Counter(entry.kind for seed in range(20 * TIMES) for entry in run(ordering, seed).committed)
    assert kinds[EntryKind.MEMBERSHIP]
    assert bool(kinds[EntryKind.NO_OP]) == (ordering == NOPAXOS)


@pytest.mark.parametrize(("ordering", "seed"), [(RAFT, 2), (NOPAXOS, 113), (NOPAXOS, 297)])
def test_a_group_finds_a_leader_although_only_a_removed_replica_knows_that_it_was_removed(ordering, seed):
    assert run(ordering, seed).committed


def test_a_follower_gets_a_snapshot_although_lost_entries_fill_its_window():
    assert run(RAFT, 331).committed

"""Snapshots between three engines, with lost messages, crashes and restarts."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from quorate.primitives.errors import ProtocolError
from quorate.primitives.wire.ids import NodeId
from quorate.raftgroup.types import Index, Membership, Message, MessageKind, ReplicaId, Term
from quorate.shards.engine.snapshots import wire as snapshotwire
from quorate.shards.engine.snapshots.receiving import IncomingSnapshot
from quorate.shards.engine.snapshots.wire import (
    SNAPSHOT_VERSION,
    End,
    Head,
    Reply,
    ReplyStatus,
    decode_end,
    decode_head,
    decode_reply,
    decode_rows,
    decode_snapshot,
    encode_end,
    encode_head,
    encode_reply,
    encode_row,
    encode_snapshot,
)
from quorate.shards.frontends.monitoring.health import run_engine_checks
from quorate.shards.replica.group.hashing import HashJob
from tests.helpers.stepped_engines import GROUP, Engines

SENDING = "quorate.shards.engine.snapshots.sending"


def behind() -> Engines:
    """Node 3 was down, and has started again after the others have cut the entries that it needs."""
    engines = Engines()
    engines.crash(3)
    engines.run(1500)
    engines.write(30)
    engines.run(200)
    engines.start(3)
    return engines


def test_a_replica_that_missed_entries_which_were_cut_catches_up_by_snapshot() -> None:
    engines = behind()
    before = engines.up[NodeId(3)].groups[GROUP]
    engines.run(1000)
    after = engines.up[NodeId(3)].groups[GROUP]
    assert engines.up[NodeId(3)].snapshots.receiver.installed >= 1
    assert after is not before
    assert after.epoch > before.epoch
    assert len(after.applier.sessions) == 30
    engines.write(5)
    engines.run(300)
    assert engines.have_met()


def test_a_node_is_not_ready_while_a_voter_receives_a_snapshot() -> None:
    engines = behind()
    problems: list[str] = []
    for _ in range(200):
        engines.run(5)
        problems += [
            check.problem for check in run_engine_checks(engines.up[NodeId(3)]) if check.name == "replicas"
        ]
    assert f"catching up in group {GROUP}" in problems
    assert not problems[-1]


def test_logs_do_not_grow_without_bound() -> None:
    engines = Engines()
    engines.write(200)
    engines.run(100)
    for disk in engines.disks.values():
        assert len(disk.live.log(GROUP).stored) <= 20


@pytest.mark.long("faults")
def test_a_crash_during_an_installation_leaves_the_old_state_or_the_new_one() -> None:
    """Node 3 crashes after ``step`` rounds, with and without its unsynced writes. The first part arrives at
    about the 30th round, and the installation is at about the 55th."""
    found: set[bool] = set()
    for kept in (False, True):
        for step in (29, 30, 45, 53, 54, 55, 56, 57, 60):
            engines = behind()
            for _ in range(step):
                engines.clock.now_ms += 5
                for node in (1, 2, 3):
                    engines.turn(node)
            engines.crash(3, kept=kept)
            image = engines.disks[NodeId(3)].live
            epoch, applied = image.replicas[GROUP].epoch, image.applied[GROUP][0]
            leader = engines.leader
            at = leader.groups[GROUP].applying.applied
            found.add(applied >= at - 1)
            rows = image.state(GROUP, epoch)
            if applied == at:
                assert rows.sum == engines.sums()[leader.node][1]
            assert len(rows.rows) > 100
            engines.start(3)
            engines.run(1500)
            assert engines.have_met(), (kept, step)
            live = engines.disks[NodeId(3)].live
            epochs = {of for group, of in live.rows if group == GROUP and live.rows[group, of].rows}
            assert epochs == {engines.up[NodeId(3)].groups[GROUP].epoch}
    assert found == {False, True}


def test_an_installation_deletes_the_rows_of_abandoned_snapshots(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise a crash right after the installation would leave these rows forever."""
    monkeypatch.setattr(IncomingSnapshot, "delete", lambda self, batch: None)
    engines = behind()
    there, live = engines.up[NodeId(3)], engines.disks[NodeId(3)].live
    former = there.groups[GROUP].epoch
    while not live.rows.get((GROUP, former + 1)):
        engines.run(5)
    there.snapshots.receiver.abandon(GROUP)
    engines.run(3000)
    assert engines.have_met()
    live = engines.disks[NodeId(3)].live
    assert there.groups[GROUP].epoch == former + 2
    epochs = {of for group, of in live.rows if group == GROUP and live.rows[group, of].rows}
    assert epochs == {former + 2}


def test_parts_and_acknowledgements_lost_with_their_connection_are_sent_again() -> None:
    engines = behind()
    leader = engines.leader.node
    engines.lost_sections = {(leader, NodeId(3))}
    for _ in range(12):
        engines.run(5)
    engines.lost_sections = {(NodeId(3), leader)}
    engines.run(20)
    engines.lost_sections.clear()
    engines.reconnect(leader, 3)
    engines.run(600)
    engines.write(1)
    engines.run(300)
    assert engines.have_met()


def test_a_transfer_without_progress_is_given_up() -> None:
    engines = behind()
    leader = engines.leader
    engines.lost_sections = {(NodeId(3), leader.node)}
    engines.run(60)
    engines.lost_sections = {(leader.node, NodeId(3)), (NodeId(3), leader.node)}
    sent = leader.snapshots.describe(GROUP)
    engines.crash(3)
    engines.run(2500)
    assert leader.snapshots.is_idle, sent
    engines.lost_sections.clear()
    engines.start(3)
    engines.run(1500)
    assert engines.have_met()


@pytest.mark.parametrize("staged", [1, 2, 9])
def test_a_restarted_sender_does_not_continue_the_transfer_of_its_former_boot(staged: int) -> None:
    """The leader restarts during its first transfer, leads again, and starts a transfer of a
    later state to the same receiver."""
    engines = behind()
    number = engines.leader.node
    receiver = engines.up[NodeId(3)]

    def expected() -> list[int]:
        return [one["parts"] for one in receiver.snapshots.describe(GROUP) if "parts" in one]

    while expected() != [staged]:
        engines.clock.now_ms += 5
        for node in (1, 2, 3):
            engines.turn(node)
    engines.lost_sections = {(number, NodeId(3))}
    engines.turn(3)
    engines.crash(number, kept=True)
    engines.start(number)
    engines.up[number].groups[GROUP].replica.campaign(force=True)
    engines.run(20)
    assert engines.leader.node == number
    engines.write(2)
    engines.lost_sections.clear()
    engines.reconnect(number, 3)
    engines.run(500)
    assert len(receiver.groups[GROUP].applier.sessions) == 32
    assert receiver.snapshots.receiver.installed == 1
    assert engines.have_met()
    assert not engines.notes


def test_a_snapshot_for_a_disconnected_receiver_causes_no_rounds() -> None:
    engines = behind()
    leader = engines.leader
    for _ in range(400):
        engines.clock.now_ms += 1
        for node in (1, 2, 3):
            engines.turn(node)
        if leader.snapshots.describe(GROUP):
            break
    leader.peer_down(NodeId(3))
    engines.turn(leader.node)
    assert not leader.snapshots.is_idle
    assert max(leader.round().wake_in_ms for _ in range(3)) > 0


class Endless:
    """An endless number of rows, until ``ends`` is set."""

    ends = False

    def get(self, key: bytes) -> bytes | None:
        raise AssertionError

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        while not self.ends:
            yield b"key", b"value"


def test_hashing_of_a_replaced_state_is_finished() -> None:
    engines = behind()
    receiver = engines.up[NodeId(3)]
    driver, rows = receiver.groups[GROUP], Endless()
    driver.applying._hash_jobs.append(HashJob(b"n" * 16, 1, rows))
    receiver._hashes.add(driver)
    engines.run(1000)
    assert receiver.snapshots.receiver.installed
    assert receiver.groups[GROUP].applying.is_hashing
    rows.ends = True
    engines.run(50)
    assert not receiver.groups[GROUP].applying.is_hashing


@pytest.mark.interpreted
def test_a_snapshot_of_another_version_is_refused_with_the_reason(monkeypatch: pytest.MonkeyPatch) -> None:
    engines = behind()
    encode = snapshotwire.encode_head
    monkeypatch.setattr(f"{SENDING}.encode_head", lambda membership: encode(membership, 7))
    engines.run(500)
    assert engines.up[NodeId(3)].snapshots.receiver.installed == 0
    [here, there] = [note for note in engines.notes if "version 7" in note][:2]
    assert "run one release on all nodes" in here
    assert "version 7" in there
    assert any("refused" in what for what in engines.leader.snapshots.describe(GROUP))
    monkeypatch.undo()
    engines.run(3000)
    assert engines.have_met()


@pytest.mark.interpreted
def test_a_snapshot_whose_membership_lacks_the_receiver_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    engines = behind()
    encode = snapshotwire.encode_head
    others = Membership((ReplicaId(98), ReplicaId(99)))
    monkeypatch.setattr(f"{SENDING}.encode_head", lambda membership: encode(others))
    engines.run(500)
    assert engines.up[NodeId(3)].snapshots.receiver.installed == 0
    assert any("is no member of the group" in note for note in engines.notes)


@pytest.mark.interpreted
def test_a_snapshot_with_a_wrong_hash_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    engines = behind()
    encode = encode_end
    monkeypatch.setattr(f"{SENDING}.encode_end", lambda rows, digest: encode(rows, b"x" * 16))
    engines.run(500)
    assert engines.up[NodeId(3)].snapshots.receiver.installed == 0
    assert any("does not match its hash" in note for note in engines.notes)
    monkeypatch.undo()
    engines.run(3000)
    assert engines.have_met()


def test_a_leader_keeps_the_entries_after_a_snapshot_that_is_being_sent() -> None:
    engines = behind()
    leader = engines.leader
    for _ in range(400):
        engines.clock.now_ms += 1
        for node in (1, 2, 3):
            engines.turn(node)
        if leader.snapshots.describe(GROUP):
            break
    [sending] = leader.snapshots.describe(GROUP)
    engines.lost_sections = {(NodeId(3), leader.node)}
    engines.write(20)
    engines.run(100)
    assert engines.disks[leader.node].live.log(GROUP).base <= sending["index"]


@pytest.mark.interpreted
def test_every_part_is_decoded_as_it_was_encoded() -> None:
    message = Message(
        MessageKind.SNAPSHOT,
        ReplicaId(4),
        ReplicaId(5),
        Term(6),
        index=Index(7),
        log_term=Term(8),
        context=9,
        hint=Index(10),
    )
    members = Membership((ReplicaId(5),), (ReplicaId(1),), (ReplicaId(2),), (ReplicaId(3),))
    rows = [(b"a", b""), (b"", b"b" * 300)]
    for part in (
        encode_head(members),
        b"\1" + b"".join(encode_row(*row) for row in rows),
        encode_end(2, b"d" * 16),
    ):
        group, found, same = decode_snapshot(encode_snapshot(GROUP, message, part)[5:])
        assert (group, same) == (GROUP, part)
        assert [getattr(found, name) for name in Message.__slots__] == [
            getattr(message, name) for name in Message.__slots__
        ]
    assert decode_head(encode_head(members)) == Head(SNAPSHOT_VERSION, members)
    assert decode_head(encode_head(members, 2)).version == 2
    assert list(decode_rows(b"\1" + b"".join(encode_row(*row) for row in rows))) == rows
    assert decode_end(encode_end(2, b"d" * 16)) == End(2, b"d" * 16)
    reply = Reply(GROUP, ReplicaId(5), 9, ReplyStatus.REFUSED, 3, "für")
    assert decode_reply(encode_reply(reply)[5:]) == reply


@pytest.mark.parametrize("size", [0, 1, 3, 16])
def test_malformed_parts_are_refused(size: int) -> None:
    with pytest.raises(ProtocolError):
        decode_head(encode_head(Membership((ReplicaId(1),)))[:size])
    with pytest.raises(ProtocolError):
        decode_end(bytes(size))
    with pytest.raises(ProtocolError):
        decode_reply(bytes(size))
    with pytest.raises(ProtocolError):
        decode_snapshot(bytes(size))
    if size:
        with pytest.raises(ProtocolError):
            list(decode_rows(b"\1" + b"\xff" * size))

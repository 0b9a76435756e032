"""Log time goes on over restarts of all nodes: late by the time for which they were down, never early."""

from __future__ import annotations

from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.raftgroup.types import Index, Term
from quorate.shards.engine.elections import UNTHROTTLED_MAX
from quorate.shards.storage.store.log_times import SAVE_INTERVAL_MS, LogTimes, MemoryNotes
from tests.helpers.stepped_engines import GROUP, NODES, Engines

RUNS_MS, DOWN_MS = 2000, 700
LAST = (Term(3), Index(17))


def log_time_ms(engines: Engines) -> int:
    """The present log time of the group, by its leader."""
    return engines.leader.groups[GROUP]._log_time.now_ms(engines.clock.now_ms)


def test_an_idle_groups_time_goes_on_although_all_its_nodes_are_killed_again_and_again() -> None:
    engines = Engines()
    engines.write(1)
    began_ms, began = engines.clock.now_ms, log_time_ms(engines)
    for _ in range(6):
        engines.sleep(RUNS_MS)
        for node in NODES:
            engines.crash(node)
        engines.clock.now_ms += DOWN_MS
        for node in NODES:
            engines.start(node)
        while not any(engine.groups[GROUP].leads for engine in engines.up.values()):
            engines.run(5)
        engines.run(5)
    passed_ms, counted_ms = engines.clock.now_ms - began_ms, log_time_ms(engines) - began
    assert 6 * (RUNS_MS - SAVE_INTERVAL_MS) <= counted_ms <= passed_ms - 6 * DOWN_MS


def test_a_note_holds_until_another_entry_carries_a_time() -> None:
    notes, group = MemoryNotes(), GroupId(5)
    times = LogTimes(notes, b"one")
    times.tick(100_000)
    times.note(group, LAST, 7000, 101_000)
    times.tick(103_000)
    assert times.log_time_ms(group, LAST, 104_000) == 10_000
    again = LogTimes(notes, b"one")  # Its clock begins anew, and it has saved 3 of 4 seconds.
    assert again.log_time_ms(group, LAST, 10) == 9000
    assert again.log_time_ms(group, LAST, 510) == 9500
    assert again.log_time_ms(group, (Term(4), Index(17)), 510) == 0
    assert again.log_time_ms(group, (Term(3), Index(18)), 510) == 0
    assert again.log_time_ms(GroupId(4), LAST, 510) == 0
    assert LogTimes(notes, b"two").log_time_ms(group, LAST, 10) == 0


def test_a_damaged_note_does_not_count() -> None:
    notes, group = MemoryNotes(), GroupId(0)
    LogTimes(notes, b"").note(group, LAST, 7000, 0)
    assert LogTimes(notes, b"").log_time_ms(group, LAST, 0) == 7000
    for at in range(36, 72):
        byte = notes.read(at, 1)
        notes.write(at, bytes([byte[0] ^ 1]))
        assert LogTimes(notes, b"").log_time_ms(group, LAST, 0) == 0
        notes.write(at, byte)


def test_a_full_disk_ends_no_node_whose_groups_wait_for_a_leader() -> None:
    """Their last entries are not in the store yet."""
    engines = Engines(groups=UNTHROTTLED_MAX + 1)
    leader = engines.leader.node
    full, other = (node for node in NODES if node != leader)
    engines.disks[NodeId(full)].refusing = True
    engines.crash(other)
    engines.write(3)
    engines.crash(leader)
    engines.run(3000)
    engines.disks[NodeId(full)].refusing = False
    engines.start(leader)
    engines.start(other)
    engines.run(3000)
    assert engines.have_met()

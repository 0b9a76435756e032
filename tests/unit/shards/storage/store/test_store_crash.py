"""A process that is killed during its writes loses nothing that it has synced."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from itertools import pairwise
from pathlib import Path

from quorate.primitives.wire.ids import GroupId
from quorate.raftgroup.types import Index
from quorate.shards.storage.store.directory import StoreDirectory
from quorate.shards.storage.store.rocks import RocksStore
from quorate.shards.storage.store.wal import check_wal

WRITER = """
import sys
from pathlib import Path
from quorate.primitives.wire.ids import GroupId
from quorate.raftgroup.types import Entry, EntryKind, HardState, Index, Membership, ReplicaId, Term
from quorate.shards.storage.store.directory import StoreDirectory
from quorate.shards.replica.interfaces.store import ReplicaIdentity, StoredReplica
from quorate.shards.storage.store.rocks import RocksStore, StoreSettings

GROUPS = [GroupId(number) for number in range(1, 5)]
directory = StoreDirectory.open(Path(sys.argv[1]), "n1")
# Small buffers, so that flushes and new log files come in between.
store = RocksStore.open(directory, StoreSettings(write_buffer_bytes=128 << 10))
while True:
    number = store.last_round + 1
    batch = store.batch(number)
    for group in GROUPS:
        last = store.log(group).last_index()
        if number == 1:
            identity, members = ReplicaIdentity(group, ReplicaId(1)), Membership((ReplicaId(1),))
            batch.create(StoredReplica(identity, members, HardState(Term(1)), Index(0), 1))
        # Every seventh round rewrites a suffix, in a higher term.
        first = last - 2 if number % 7 == 0 and last > 3 else last + 1
        term = Term(number)
        batch.hard_state(group, HardState(term, ReplicaId(1), Index(max(first - 1, 0))))
        batch.append(group, [Entry(term, Index(first), EntryKind.NORMAL, b"%d " % number * 200)], last)
        batch.put_state(group, 1, b"round", b"%d" % number)
        batch.put_state(group, 1, b"last", b"%d" % first)
    while not store.write(batch):
        pass
    if number % 3 == 0:
        store.sync()
        store.on_synced(number)
        print(number, flush=True)
"""


def run_and_kill(path: Path, rounds: int) -> int:
    """Runs a writer until it has reported ``rounds`` more synced rounds, and kills it. Returns the last
    reported round."""
    with subprocess.Popen([sys.executable, "-c", WRITER, str(path)], stdout=subprocess.PIPE) as child:
        assert child.stdout is not None
        reported = int(child.stdout.readline())
        goal = reported + rounds
        while reported < goal:
            reported = int(child.stdout.readline())
        os.kill(child.pid, signal.SIGKILL)
        for line in child.stdout:
            if line.endswith(b"\n"):
                reported = int(line)
    return reported


def check(path: Path, reported: int) -> int:
    """Checks that every reported round is stored and that logs and rows match. Returns the number of
    rounds."""
    directory = StoreDirectory.open(path, "n1")
    store = RocksStore.open(directory)
    assert store.last_round >= reported
    for number in range(1, 5):
        group = GroupId(number)
        log, state = store.log(group), store.state(group, 1)
        assert state.get(b"round") == b"%d" % store.last_round
        assert state.get(b"last") == b"%d" % log.last_index()
        assert log.term(log.last_index()) == store.last_round
        found = log.entries(Index(1), Index(log.last_index() + 1), 1 << 30)
        assert [entry.index for entry in found] == list(range(1, log.last_index() + 1))
        assert all(before.term < after.term for before, after in pairwise(found))
        assert all(entry.data == b"%d " % entry.term * 200 for entry in found)
    last = store.last_round
    store.close()
    directory.close()
    return last


def test_every_synced_round_survives_repeated_kills(tmp_path: Path) -> None:
    found = 0
    for rounds in (1, 200, 17, 90):
        reported = run_and_kill(tmp_path / "data", rounds)
        assert reported > found
        found = check(tmp_path / "data", reported)


def test_log_of_a_killed_writer_has_at_most_a_torn_tail(tmp_path: Path) -> None:
    run_and_kill(tmp_path / "data", 30)
    report = check_wal(tmp_path / "data" / "rocks")
    # A kill can interrupt the kernel while it copies a write. Then the last batch is incomplete.
    assert report.fault is None or (report.resumed is None and not report.later_files)
    assert report.synced > 0
    assert report.last is not None
    assert report.last >= report.synced

"""A destroyed replica leaves nothing in the store but its tombstone, and its group may get another one."""

from __future__ import annotations

from pathlib import Path

import pytest

from quorate.primitives.wire.ids import GroupId
from quorate.raftgroup.types import HardState, Index, ReplicaId, Term
from quorate.shards.replica.interfaces.store import ReplicaIdentity, StoredReplica
from tests.unit.shards.storage.store.opened_store import (
    GROUP,
    MEMBERS,
    Opened,
    append,
    create,
    entries,
    log_of,
    put,
)

NEIGHBOURS = (GROUP - 1, GROUP + 1)


@pytest.mark.parametrize("reopens", [False, True])
def test_destroying_a_replica_leaves_only_its_tombstone(tmp_path: Path, reopens: bool) -> None:
    opened = Opened(tmp_path / "data")
    groups = (NEIGHBOURS[0], GROUP, NEIGHBOURS[1])
    create(opened.store, *groups)
    for group in groups:
        append(opened.store, group, entries(3, 1, 2, 3), 0)
        for epoch in (1, 2, 3):
            put(opened.store, {b"a": b"1", b"\xff" * 30: b"2"}, group, epoch)
    batch = opened.store.batch(opened.store.last_round + 1)
    batch.use_epoch(GROUP, 4)
    batch.set_applied(GROUP, Index(2), MEMBERS)
    batch.cut_log(GROUP, Index(1), Term(3))
    assert opened.store.write(batch)
    old = ReplicaIdentity(GROUP, ReplicaId(10 + GROUP))
    batch = opened.store.batch(opened.store.last_round + 1)
    batch.destroy(old)
    assert opened.store.write(batch)
    if reopens:
        opened.reopen()
    assert opened.store.tombstones() == {GROUP: old.replica}
    assert [stored.identity.group for stored in opened.store.replicas()] == [*NEIGHBOURS]
    log = opened.store.log(GROUP)
    assert (log.first_index(), log.last_index(), log.term(Index(0))) == (1, 0, 0)
    for epoch in range(5):
        assert not list(opened.store.state(GROUP, epoch).scan(b"", None))
    for group in NEIGHBOURS:
        assert len(log_of(opened.store, group)) == 3
        for epoch in (1, 2, 3):
            assert len(list(opened.store.state(GroupId(group), epoch).scan(b"", None))) == 2

    new = StoredReplica(old._replace(replica=ReplicaId(99)), MEMBERS, HardState(Term(5)), Index(0), 1)
    batch = opened.store.batch(opened.store.last_round + 1)
    batch.create(new)
    assert opened.store.write(batch)
    append(opened.store, GROUP, entries(4, 1), 0)
    put(opened.store, {b"b": b"3"})
    opened.reopen()
    assert opened.store.replicas()[1] == new
    assert log_of(opened.store, GROUP) == [(4, 1, b"4/1")]
    assert list(opened.store.state(GROUP, 1).scan(b"", None)) == [(b"b", b"3")]
    opened.close()

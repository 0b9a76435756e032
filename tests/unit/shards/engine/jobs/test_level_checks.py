"""A replica refuses an entry for its level only when it is certain of the cluster's level at that time."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.applier import Applier
from quorate.primitives.host.levels import Levels
from quorate.primitives.host.partitions.catalog import CatalogOp, create_arguments
from quorate.primitives.host.requests import level_of_record
from quorate.primitives.host.rows.budget import WorkBudget
from quorate.primitives.registry import machines
from quorate.primitives.types.lock.machine import LockMachine
from quorate.primitives.types.lock.machine import Op as LockOp
from quorate.primitives.types.semaphore.machine import SemaphoreMachine
from quorate.primitives.wire.ids import (
    CATALOG_ID,
    SYSTEM_GROUP,
    GroupId,
    NodeId,
    PrimitiveId,
    Revision,
    SlotId,
)
from quorate.primitives.wire.records import (
    Command,
    Open,
    Register,
    Type,
    encode_answer,
    encode_command,
    encode_entry,
    encode_open,
    encode_register,
)
from quorate.raftgroup.types import Entry, EntryKind, HardState, Index, Membership, ReplicaId, Term
from quorate.shards.engine.jobs.level_checks import LevelChecks
from quorate.shards.replica.group.applying import ApplyPipeline
from quorate.shards.replica.group.groups import Groups
from quorate.shards.replica.group.leases import LeaderLeases
from quorate.shards.replica.interfaces.requests import Origin
from quorate.shards.replica.interfaces.store import ReplicaIdentity, StoredReplica
from quorate.shards.replica.messages.outbox import Outbox
from tests.helpers.local_group import MemoryRows

GROUP, NODE, SLOT, SESSION = GroupId(1), NodeId(1), SlotId(7), b"s" * 16


def a_semaphore() -> bytes:
    args, body = create_arguments("", "later", SemaphoreMachine.TYPE, 0, None)
    return encode_command(
        Command(SESSION, 1, SLOT, 1, 1, 0, CATALOG_ID, 0, Type.CATALOG, CatalogOp.CREATE, (), args, body)
    )


class Follower:
    """A replica in a cluster of level 1, as far as its node knows, and the node's checks."""

    def __init__(self) -> None:
        self.levels = Levels(1, 1)
        self.applier = Applier(GROUP, MemoryRows(), machines(), levels=self.levels)
        self.applier.initialize([SLOT])
        stored = StoredReplica(ReplicaIdentity(GROUP, ReplicaId(1)), Membership(()), HardState(), Index(0), 1)
        store: Any = SimpleNamespace()
        self.applying = ApplyPipeline(stored, self.applier, LeaderLeases(), store, None, self.levels)
        self.system = SimpleNamespace(applying=SimpleNamespace(revision=5))
        self.driver: Any = SimpleNamespace(group=GROUP, applying=self.applying)
        self.asked: list[Any] = []
        context: Any = SimpleNamespace(groups=Groups())
        context.groups.all.update({SYSTEM_GROUP: self.system, GROUP: self.driver})
        self.checks = LevelChecks(
            context, lambda part, number, group, record: self.asked.append(Origin(NODE, part, number))
        )
        for index, record in enumerate((encode_register(Register(SESSION, 1, 1000)), a_semaphore()), start=1):
            self.applying.take([Entry(Term(1), Index(index), EntryKind.NORMAL, encode_entry(0, [record]))])

    def apply(self) -> int:
        """Applies what it may, and returns the last index."""
        self.applying.apply(0, Term(0), Outbox(NODE, 64), 1 << 20, WorkBudget())
        return self.applying.applied


@pytest.mark.interpreted
@pytest.mark.parametrize("level", [1, 4])
def test_an_entry_that_may_need_a_new_level_waits_for_the_news_of_it(level: int) -> None:
    follower = Follower()
    assert follower.apply() == 1
    assert follower.applying.needs_level_check
    follower.checks.take(follower.driver)
    [origin] = follower.asked
    follower.checks.on_answer(origin, encode_answer(Code.CONDITION, 6))
    follower.checks.tick()
    assert follower.apply() == 1, "group 0 has more entries than this node has applied"
    follower.system.applying.revision = 6
    follower.levels.adopt(level, level)
    follower.checks.tick()
    assert follower.apply() == 2
    assert follower.applier.inspection.count_names(10)[0] == (level == 4)


def test_the_level_of_a_record_is_found_in_its_encoded_form() -> None:
    def encoded(type_: int, op: int, args: list[Any]) -> bytes:
        return encode_command(Command(SESSION, 1, SLOT, 1, 1, 0, CATALOG_ID, 0, type_, op, (), args, b""))

    assert level_of_record(a_semaphore()) == 3
    assert level_of_record(encoded(SemaphoreMachine.TYPE, 1, [])) == 3
    assert level_of_record(encoded(LockMachine.TYPE, LockOp.ACQUIRE, [])) == 1
    assert level_of_record(encoded(LockMachine.TYPE, LockOp.ACQUIRE_DELAYED, [True, 5])) == 3
    assert level_of_record(encoded(Type.CATALOG, CatalogOp.CREATE, ["", "name", [], 0, False])) == 1
    opened = Open(SLOT, PrimitiveId(SlotId(9), Revision(3)), 1, SemaphoreMachine.TYPE, Revision(1), b"")
    assert level_of_record(encode_open(opened)) == 3
    assert level_of_record(encode_register(Register(SESSION, 1, 1000))) == 1

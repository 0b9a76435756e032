"""Idle locks leave no rows, and deletions wait for holders, also for clients that send no LET_GO."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.host.partitions.draining import CHECK_MS, TIMEOUTS_WAITED
from quorate.primitives.host.partitions.idling import NAMES_PER_SLICE
from quorate.primitives.levels import LEVEL_MIN
from quorate.primitives.replicated.old_rules import OldRules
from quorate.primitives.types.election import machine as election_machine
from quorate.primitives.types.lock import machine as lock_machine
from quorate.primitives.types.map import machine as map_machine
from quorate.primitives.types.read_write_lock import machine as read_write_lock_machine
from quorate.primitives.wire.codec import encode_key, encode_value
from quorate.primitives.wire.ids import CATALOG_ID, PrimitiveId
from quorate.primitives.wire.limits import HISTORY_AGE_MS, IDLE_CHECK_INTERVAL_MS, LOCK_IDLE_MS
from quorate.primitives.wire.records import U64, Answer, Type
from quorate.shards.storage.migrations.replay import raise_group
from tests.helpers.local_group import Group, Session, create

LOCK, MAP = lock_machine.LockMachine.TYPE, map_machine.MapMachine.TYPE
READ_WRITE = read_write_lock_machine.ReadWriteLockMachine.TYPE
ELECTION = election_machine.ElectionMachine.TYPE
TAKE: dict[int, tuple[int, list[Any], bytes]] = {
    LOCK: (lock_machine.Op.ACQUIRE, [], b""),
    READ_WRITE: (read_write_lock_machine.Op.WRITE, [True], b""),
    ELECTION: (election_machine.Op.CAMPAIGN, [], encode_value(None)),
    MAP: (map_machine.Op.LOCK, [encode_key("key"), True], b""),
}
GIVE = {
    LOCK: lock_machine.Op.RELEASE,
    READ_WRITE: read_write_lock_machine.Op.RELEASE,
    ELECTION: election_machine.Op.RESIGN,
}
TIMEOUT_MS = 10_000


class Named:
    """A pinned primitive as a session uses it. Sessions of these tests lack the flag ``LETS_GO``."""

    def __init__(self, session: Session, type: int, name: str = "it") -> None:
        self.session, self.type, self.name = session, type, name
        self.slot, self.id = create(session, name, type)
        self.asked = 0

    def take(self) -> Named:
        self.asked = self.session.send(self.slot, self.id, 0, self.type, *TAKE[self.type], keep=True)
        return self

    @property
    def answer(self) -> Answer | None:
        return self.session.answers.get((self.slot, self.asked))

    @property
    def token(self) -> int:
        assert self.answer is not None and self.answer.code == Code.OK
        return int(U64.unpack_from(self.answer.result)[0])

    def give(self) -> None:
        at = self.session.send(self.slot, self.id, 0, self.type, GIVE[self.type], [self.token])
        assert self.session.answers[self.slot, at].code == Code.OK

    def delete(self) -> Answer | None:
        args = ["", self.name, self.type]
        self.asked = self.session.send(self.slot, CATALOG_ID, 0, Type.CATALOG, CatalogOp.DELETE, args)
        self.session.group.settle()
        return self.answer


def knows(group: Group, primitive: PrimitiveId) -> bool:
    return group.applier.has_partition(primitive.slot, primitive, 0)


def pass_time(group: Group, ms: int, step_ms: int = IDLE_CHECK_INTERVAL_MS) -> None:
    for _ in range(ms // step_ms):
        group.advance(step_ms)


@pytest.mark.parametrize("type", GIVE)
def test_idle_primitives_leave_no_row_and_their_tokens_grow(type: int) -> None:
    group = Group()
    before = group.state().keys()
    who = Session(group)
    used = [Named(who, type, f"order-{number}").take() for number in range(20)]
    for one in used[1:]:
        one.give()
    who.expire()
    group.settle()
    pass_time(group, HISTORY_AGE_MS + 2 * IDLE_CHECK_INTERVAL_MS)
    assert group.state().keys() == before
    assert Named(Session(group), type, "order-0").take().token > used[-1].token


@pytest.mark.parametrize("type", [LOCK, READ_WRITE])
def test_a_lock_stays_while_it_is_used_and_costs_no_timer_while_it_is_held(type: int) -> None:
    group = Group()
    lock = Named(Session(group), type)
    for _ in range(4):
        pass_time(group, IDLE_CHECK_INTERVAL_MS + LOCK_IDLE_MS - 10_000, 10_000)
        lock.take().give()
    lock.take()
    pass_time(group, 2 * IDLE_CHECK_INTERVAL_MS)
    assert group.applier.next_deadline_ms is None
    lock.give()
    pass_time(group, IDLE_CHECK_INTERVAL_MS + LOCK_IDLE_MS)
    assert not knows(group, lock.id)
    assert lock.take().answer == Answer(Code.UNKNOWN_PRIMITIVE, group.applier.revision, b"")
    assert group.open(lock.id, type, slot=lock.slot).code == Code.UNKNOWN_PRIMITIVE


def test_locks_without_idle_timers_go_after_a_migration() -> None:
    group = Group()
    group.applier.context.old, group.entry_level = OldRules(ignores_holders=True), 7
    who = Session(group)
    idle = [Named(who, LOCK, f"order-{number}") for number in range(NAMES_PER_SLICE + 1)]
    kept = [Named(who, LOCK).take(), Named(who, MAP, "map")]
    group.reload()
    assert group.applier.next_deadline_ms is None
    raise_group(group.applier, LEVEL_MIN)
    group.settle()
    pass_time(group, IDLE_CHECK_INTERVAL_MS + LOCK_IDLE_MS)
    assert [one for one in idle + kept if knows(group, one.id)] == kept


@pytest.mark.parametrize("type", GIVE)
def test_a_client_without_let_go_keeps_what_is_deleted_until_it_releases(type: int) -> None:
    group = Group()
    holder, waiter = (Named(Session(group), type).take() for _ in range(2))
    deleted = Named(Session(group), type).delete()
    assert deleted is not None and deleted.code == Code.OK
    group.reload()
    pass_time(group, 2 * HISTORY_AGE_MS)
    late = Named(Session(group), type).take()
    assert late.id == holder.id, "a holder that looks the name up again must find it"
    assert waiter.answer is None and late.answer is None
    holder.give()
    assert not knows(group, holder.id)
    group.settle()
    assert [one.answer and one.answer.code for one in (waiter, late)] == 2 * [Code.UNKNOWN_PRIMITIVE]
    assert Named(waiter.session, type).take().token > holder.token


@pytest.mark.parametrize("type", TAKE)
def test_a_client_without_let_go_lets_go_by_deleting(type: int) -> None:
    group = Group()
    holder = Named(Session(group), type).take()
    deleted = holder.delete()
    assert deleted is not None and deleted.code == Code.OK
    assert not knows(group, holder.id)


def test_a_leader_without_let_go_is_deposed_at_once() -> None:
    group = Group()
    leader = Named(Session(group), ELECTION).take()
    at = leader.session.send(leader.slot, leader.id, 0, ELECTION, election_machine.Op.ATTEND, [leader.token])
    Named(Session(group), ELECTION).delete()
    assert leader.session.answers[leader.slot, at].code == Code.OK
    assert knows(group, leader.id)


def test_the_deletion_of_a_map_waits_for_a_client_without_let_go_for_a_limited_time() -> None:
    group = Group()
    Named(Session(group), MAP).take()
    deleter = Named(Session(group), MAP)
    deleter.delete()
    pass_time(group, TIMEOUTS_WAITED * TIMEOUT_MS - CHECK_MS, CHECK_MS)
    assert deleter.answer is None
    group.advance(CHECK_MS)
    assert deleter.answer is not None and not knows(group, deleter.id)

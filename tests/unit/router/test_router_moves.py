"""The session core follows slots that move between groups: each command counts once and in order, and the
client never believes in a lease that the slot's group does not grant."""

from __future__ import annotations

import random
import struct
from itertools import pairwise
from typing import NamedTuple

import pytest

from quorate.primitives.errors import Code, SessionLost
from quorate.primitives.handles.reference import Reference
from quorate.primitives.types.counter.machine import Op as CounterOp
from quorate.primitives.types.counter.machine import QueryOp as CounterQuery
from quorate.primitives.types.lock.machine import Op as LockOp
from quorate.primitives.types.lock.machine import QueryOp as LockQuery
from quorate.primitives.types.map.machine import Op as MapOp
from quorate.primitives.wire.codec import encode_key, encode_value
from quorate.primitives.wire.ids import GroupId
from quorate.primitives.wire.records import Command
from quorate.router.session.calls import Call
from quorate.router.session.leasing.leases import SlotLease
from quorate.router.session.network.connections import REFRESH_MS
from quorate.router.session.settings import SessionSettings
from tests.helpers.chance import TIMES
from tests.helpers.router_driver import Driver, counter, lock, number, spread_map
from tests.helpers.router_model import RandomFaults
from tests.unit.router.moving_model import Cell, MovingCluster

pytestmark = pytest.mark.slow

_NUMBER = struct.Struct(">q")
_U64 = struct.Struct(">Q")
SHORT = SessionSettings(timeout_ms=1000, idle_ms=3000)


def cell_of(driver: Driver, ref: Reference) -> Cell:
    assert isinstance(driver.cluster, MovingCluster) and ref.primitive is not None
    return driver.cluster.cell_of[ref.primitive.slot]


def next_group(cell: Cell) -> int:
    return cell.owner.id % 3 + 1


def add(driver: Driver, ref: Reference) -> Call:
    return driver.command(ref, CounterOp.ADD, [1])


def acquired(driver: Driver, ref: Reference) -> tuple[int, SlotLease]:
    """Acquires a lock. Returns its token and the lease that it is held under."""
    (answer,) = driver.wait(driver.command(ref, LockOp.ACQUIRE, [], deferred=True))
    assert answer is not None and answer.code == Code.OK and ref.primitive is not None
    lease = driver.core.slot_lease(ref.primitive.slot)
    assert lease is not None
    lease.hold()
    return _U64.unpack(answer.result)[0], lease


@pytest.mark.parametrize("frozen_ms", [0, 200])
def test_calls_go_on_while_their_slot_moves(frozen_ms: int) -> None:
    cluster = MovingCluster()
    driver = Driver(cluster)
    ref = counter("c")
    driver.wait(add(driver, ref))
    cell, calls = cell_of(driver, ref), []
    for _ in range(5):
        calls += [add(driver, ref) for _ in range(20)]
        driver.pass_ms(2)
        cluster.freeze(cell)
        calls += [add(driver, ref) for _ in range(20)]
        driver.pass_ms(frozen_ms)
        cluster.activate(cell, next_group(cell))
        calls += [add(driver, ref) for _ in range(20)]
        cluster.publish(cell)
        begun_ms = driver.now_ms
        driver.wait(*calls)
        assert driver.now_ms - begun_ms < 100
    answers = [call.answer for call in calls if call.answer is not None]
    assert [_NUMBER.unpack(answer.result)[0] for answer in answers] == list(range(2, 302))
    assert not driver.lost


def test_calls_that_wait_for_a_leader_follow_their_slot_to_its_new_owner() -> None:
    cluster, ref = MovingCluster(), counter("c")
    driver = Driver(cluster, settings=SessionSettings(window=1))
    driver.wait(add(driver, ref))
    cell = cell_of(driver, ref)
    cluster.lead(cell.owner.id, 0)
    sent, unsent, query = add(driver, ref), add(driver, ref), driver.query(ref, CounterQuery.GET, [])
    driver.pass_ms(50)
    assert sent.sends and not unsent.sends
    cluster.move(cell, next_group(cell))
    driver.wait(sent, unsent, query)
    assert number(driver, ref) == 3


def test_a_client_remembers_a_move_only_while_a_position_needs_it() -> None:
    cluster = MovingCluster()
    driver = Driver(cluster)
    refs = [counter(f"c{at}") for at in range(30)]
    driver.wait(*(add(driver, ref) for ref in refs))
    first, dispatcher = refs[0], driver.core._dispatcher
    cell = cell_of(driver, first)
    other = next(one for one in cluster.cells if one is not cell and one.owner is cell.owner)

    def move(one: Cell, group: int) -> None:
        cluster.move(one, group)
        driver.run(lambda: driver.core.shard_map.version == cluster.map.version)

    home = cell.owner.id
    cell.owner.revision += 1000
    (answer,) = driver.wait(add(driver, first))
    driver.pass_ms(REFRESH_MS + 1000)
    move(cell, next_group(cell))
    move(other, next_group(other))
    assert driver.core.position(first).revision(0) >= answer.revision
    assert first.primitive.slot in dispatcher._revisions_at_move
    (answer,) = driver.wait(add(driver, first))
    move(other, home)
    assert driver.core.position(first).revision(0) >= answer.revision
    assert first.primitive.slot not in dispatcher._revisions_at_move


def test_a_position_skips_no_event_of_a_slot_that_left_before_its_former_group_skipped_revisions() -> None:
    cluster = MovingCluster()
    driver = Driver(cluster)
    refs = [counter(f"c{at}") for at in range(30)]
    driver.wait(*(add(driver, ref) for ref in refs))
    moved, home = refs[0], cell_of(driver, refs[0]).owner
    here = next(
        ref
        for ref in refs
        if cell_of(driver, ref).owner is home and cell_of(driver, ref) is not cell_of(driver, moved)
    )
    cluster.move(cell_of(driver, moved), next_group(cell_of(driver, moved)))
    target = cell_of(driver, moved).owner
    arrived = target.revision
    home.revision = arrived + 1000
    (answer,) = driver.wait(add(driver, here))
    assert answer is not None and answer.revision > arrived, "the client knows the higher revisions"
    for _ in range(2):
        unaware, own = driver.core.position(moved), driver.core.position(here)
        assert unaware is not None and unaware.revision(0) <= arrived
        assert own is not None and own.revision(0) >= answer.revision
        driver.pass_ms(REFRESH_MS + 1000)
    assert driver.core.shard_map is not None and driver.core.shard_map.version == cluster.map.version
    (answer,) = driver.wait(add(driver, moved))
    position = driver.core.position(moved)
    assert answer is not None and position is not None and position.revision(0) == answer.revision


def test_a_lock_is_held_across_moves_and_back() -> None:
    cluster = MovingCluster()
    driver = Driver(cluster, settings=SHORT)
    ref = lock("l")
    token, lease = acquired(driver, ref)
    cell = cell_of(driver, ref)
    for target in (2, 3, 1, 2, 1, 3):
        cluster.move(cell, target)
        driver.pass_ms(3000)
        assert lease.clock.is_alive(driver.now_ms)
    (answer,) = driver.wait(driver.command(ref, LockOp.RELEASE, [token]))
    assert answer is not None and answer.code == Code.OK, "the group agrees that it was held"
    assert not driver.lost


@pytest.mark.parametrize("away_ms", [0, 500, 5000])
@pytest.mark.parametrize("is_used", [True, False])
@pytest.mark.parametrize("holds", [True, False])
def test_a_client_keeps_what_it_holds_and_awaits_in_a_group_when_another_slot_leaves_and_comes_back(
    away_ms: int, is_used: bool, holds: bool
) -> None:
    cluster = MovingCluster()
    driver = Driver(cluster, settings=SHORT)
    ref, counters = lock("l"), [counter(f"c{at}") for at in range(30)]
    token, lease = acquired(driver, ref)
    waiting = driver.command(ref, LockOp.ACQUIRE, [], deferred=True)
    if not holds:
        lease.release()
    home = cell_of(driver, ref).owner
    driver.wait(*(add(driver, at) for at in counters))
    other = next(
        at
        for at in counters
        if cell_of(driver, at).owner is home and cell_of(driver, at) is not cell_of(driver, ref)
    )
    cell = cell_of(driver, other)
    cluster.move(cell, next_group(cell))
    driver.pass_ms(away_ms)
    if is_used:
        driver.wait(add(driver, other))
        driver.pass_ms(away_ms)
    cluster.move(cell, home.id)
    driver.pass_ms(away_ms)
    driver.wait(add(driver, other))
    assert number(driver, other) == 2 + is_used
    driver.pass_ms(3000)
    assert lease.clock.is_alive(driver.now_ms) and not driver.lost
    answers = driver.wait(driver.command(ref, LockOp.RELEASE, [token]), waiting)
    assert [answer and answer.code for answer in answers] == [Code.OK, Code.OK], "the group agrees"


def a_newcomer() -> tuple[Driver, Reference, list[Reference]]:
    """A client that has only read a lock and counters, which another one has created."""
    cluster = MovingCluster()
    founder = Driver(cluster, seed=1)
    ref, counters = lock("l"), [counter(f"c{at}") for at in range(30)]
    founder.wait(founder.command(ref, LockOp.TRY_ACQUIRE, []), *(add(founder, at) for at in counters))
    founder.run(lambda: founder.core.end_sessions(founder.now_ms))
    driver = Driver(cluster, settings=SHORT)
    driver.now_ms = founder.now_ms
    driver.wait(*(driver.query(at, CounterQuery.GET, []) for at in counters))
    driver.wait(driver.query(ref, LockQuery.HOLDER, []))
    return driver, ref, counters


def a_slot_beside_a_lock() -> tuple[Driver, Reference, Reference]:
    """A client, a lock, and a counter in another slot of the lock's group. The client has used neither."""
    driver, ref, counters = a_newcomer()
    cell = cell_of(driver, ref)
    beside = (at for at in counters if cell_of(driver, at).owner is cell.owner)
    return driver, ref, next(at for at in beside if cell_of(driver, at) is not cell)


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("away_ms", [*range(20), 500])
@pytest.mark.parametrize("frozen_ms", [0, 20])
def test_a_client_keeps_its_lock_when_a_slot_returns_that_left_before_its_first_commands_there(
    away_ms: int, frozen_ms: int
) -> None:
    """The slot returns before, between or after the answers of the group to which it went."""
    driver, ref, other = a_slot_beside_a_lock()
    cluster, cell, home = driver.cluster, cell_of(driver, other), cell_of(driver, ref).owner
    token, lease = acquired(driver, ref)
    cluster.freeze(cell)
    calls = []
    for _ in range(3):
        calls.append(add(driver, other))
        driver.pass_ms(3)
    cluster.activate(cell, next_group(cell))
    cluster.publish(cell)
    driver.pass_ms(away_ms)
    cluster.freeze(cell)
    driver.pass_ms(frozen_ms)
    cluster.activate(cell, home.id)
    cluster.publish(cell)
    driver.wait(*calls)
    for pause_ms in (0, 3 * SHORT.idle_ms):
        driver.pass_ms(pause_ms)
        calls.append(add(driver, other))
        driver.wait(calls[-1])
    assert [_NUMBER.unpack(call.answer.result)[0] for call in calls] == [2, 3, 4, 5, 6]
    assert lease.clock.is_alive(driver.now_ms) and not driver.lost
    (answer,) = driver.wait(driver.command(ref, LockOp.RELEASE, [token]))
    assert answer is not None and answer.code == Code.OK, "the group agrees that it was held"


def test_a_client_keeps_its_lock_when_a_slot_returns_that_left_before_its_first_answer_there() -> None:
    driver, ref, other = a_slot_beside_a_lock()
    cluster, cell, home = driver.cluster, cell_of(driver, other), cell_of(driver, ref).owner
    token, lease = acquired(driver, ref)
    driver.wait(driver.command(ref, LockOp.RELEASE, [token]))
    lease.release()
    revision, call = home.revision, add(driver, other)
    driver.run(lambda: home.revision > revision)
    driver.cut()
    cluster.move(cell, next_group(cell))
    driver.wait(call)
    driver.pass_ms(500)
    _, lease = acquired(driver, ref)
    cluster.move(cell, home.id)
    driver.wait(add(driver, other))
    assert number(driver, other) == 3
    assert lease.clock.is_alive(driver.now_ms) and not driver.lost


def stay_beside(driver: Driver, ref: Reference, ms: int) -> None:
    """Keeps the client registered in the group of a lock for this long, without holding anything."""
    end_ms = driver.now_ms + ms
    while driver.now_ms < end_ms:
        driver.wait(driver.query(ref, LockQuery.HOLDER, []))
        driver.pass_ms(50)


def test_a_client_keeps_its_lock_when_a_slot_returns_for_the_second_time() -> None:
    driver, ref, other = a_slot_beside_a_lock()
    cluster, cell, home = driver.cluster, cell_of(driver, other), cell_of(driver, ref).owner
    driver.wait(add(driver, other))
    for target in (next_group(cell), home.id, next_group(cell)):
        cluster.move(cell, target)
        driver.wait(add(driver, other))
    stay_beside(driver, ref, 3 * SHORT.idle_ms)
    _, lease = acquired(driver, ref)
    cluster.move(cell, home.id)
    driver.wait(add(driver, other))
    assert number(driver, other) == 6
    assert lease.clock.is_alive(driver.now_ms) and not driver.lost


def a_slot_that_meets_its_number() -> tuple[Driver, Reference, Reference, Reference]:
    """A counter's slot has moved to a group that gave the client the same number as the slot's first group.
    Returns the client, a lock of the first group, that counter, and a counter of the second group."""
    driver, ref, counters = a_newcomer()
    cluster, home = driver.cluster, cell_of(driver, ref).owner
    beside = (at for at in counters if cell_of(driver, at).owner is home)
    other = next(at for at in beside if cell_of(driver, at) is not cell_of(driver, ref))
    target = cluster.moving[GroupId(next_group(cell_of(driver, other)))]
    of_target = next(at for at in counters if cell_of(driver, at).owner is target)
    home.revision = target.revision = 1000
    driver.wait(add(driver, other), add(driver, of_target))
    assert home.own[driver.core.session_id].number == target.own[driver.core.session_id].number
    cluster.move(cell_of(driver, other), target.id)
    driver.wait(add(driver, other))
    return driver, ref, other, of_target


def test_an_idle_slot_expires_although_its_new_group_once_gave_the_client_the_same_number() -> None:
    driver, ref, other, _ = a_slot_that_meets_its_number()
    cell = cell_of(driver, other)
    stay_beside(driver, ref, 3 * SHORT.idle_ms)
    assert not any(one.is_alive for one in cell.leases.values())
    _, lease = acquired(driver, ref)
    driver.cluster.move(cell, cell_of(driver, ref).owner.id)
    driver.wait(add(driver, other))
    assert number(driver, other) == 4
    assert lease.clock.is_alive(driver.now_ms) and not driver.lost


def test_a_client_loses_nothing_when_a_slot_returns_to_another_group_that_gave_the_same_number() -> None:
    driver, _, other, of_target = a_slot_that_meets_its_number()
    cell = cell_of(driver, other)
    target, lease = cell.owner, driver.core.slot_lease(of_target.primitive.slot)
    lease.hold()
    driver.cluster.move(cell, next_group(cell))
    driver.wait(add(driver, other))
    driver.pass_ms(4 * SHORT.idle_ms)
    driver.cluster.move(cell, target.id)
    driver.wait(add(driver, other))
    assert number(driver, other) == 5
    assert lease.clock.is_alive(driver.now_ms) and not driver.lost


def test_a_lease_is_confirmed_in_the_gaps_between_many_moves() -> None:
    cluster = MovingCluster(groups=1, cells=2)
    driver = Driver(cluster, settings=SessionSettings(timeout_ms=4000))
    _, lease = acquired(driver, lock("l"))
    for name in "abcd":
        driver.wait(add(driver, counter(name)))
    for _ in range(40):
        for cell in cluster.cells:
            cluster.freeze(cell)
        driver.pass_ms(300)
        for cell in cluster.cells:
            cluster.thaw(cell)
        driver.pass_ms(150)
    assert lease.clock.is_alive(driver.now_ms)
    assert not driver.lost


@pytest.mark.parametrize("overlap", [False, True])
def test_what_stays_in_a_group_is_confirmed_during_moves_without_gaps(overlap: bool) -> None:
    cluster = MovingCluster(groups=2, cells=24)
    driver = Driver(cluster, settings=SessionSettings(timeout_ms=4000))
    refs = [counter(f"c{at}") for at in range(200)]
    driver.wait(*(add(driver, ref) for ref in refs))
    kept = lock("l")
    _, lease = acquired(driver, kept)
    home = cell_of(driver, kept)
    leaving = [cell for cell in cluster.cells if cell.owner is home.owner and cell is not home]
    for cell, following in pairwise(leaving):
        cluster.freeze(cell)
        driver.pass_ms(500)
        if overlap:
            cluster.freeze(following)
        driver.pass_ms(500)
        cluster.activate(cell, 3 - home.owner.id)
        cluster.publish(cell)
    assert lease.clock.is_alive(driver.now_ms)
    assert not driver.lost


def test_a_confirmation_during_a_move_does_not_count_for_the_slots_that_leave() -> None:
    cluster = MovingCluster()
    driver = Driver(cluster, settings=SessionSettings(timeout_ms=4000))
    ref = lock("l")
    _, lease = acquired(driver, ref)
    cell, promised_ms = cell_of(driver, ref), lease.clock.deadline_ms
    own = driver.core.lease(cell.owner.id)
    cluster.freeze(cell)
    cluster.activate(cell, next_group(cell))
    cluster.lead(cell.owner.id, 0)
    driver.pass_ms(2500)
    assert lease.clock.deadline_ms == promised_ms
    cluster.publish(cell)
    driver.pass_ms(300)
    assert own is not None and own.deadline_ms > promised_ms + 2000
    assert lease.clock.deadline_ms == promised_ms


def test_a_client_renews_all_its_leases_when_it_sees_slots_move() -> None:
    driver = Driver(MovingCluster())
    held = {ref: acquired(driver, ref)[1] for ref in (lock(f"l{at}") for at in range(12))}
    driver.pass_ms(2000)
    moved_ms, ref = driver.now_ms, next(iter(held))
    driver.cluster.move(cell_of(driver, ref), next_group(cell_of(driver, ref)))
    driver.wait(driver.query(ref, LockQuery.HOLDER, []))
    driver.pass_ms(100)
    assert all(lease.clock.confirmed_ms >= moved_ms for lease in held.values())


def test_a_client_that_missed_a_map_keeps_the_lease_of_a_slot_that_came_back() -> None:
    cluster = MovingCluster()
    driver = Driver(cluster, settings=SHORT)
    ref = lock("l")
    token, lease = acquired(driver, ref)
    cell = cell_of(driver, ref)
    home = cell.owner.id
    cluster.move(cell, next_group(cell))
    cluster.move(cell, home)
    driver.pass_ms(5000)
    assert lease.clock.is_alive(driver.now_ms)
    (answer,) = driver.wait(driver.command(ref, LockOp.RELEASE, [token]))
    assert answer is not None and answer.code == Code.OK


def test_a_call_that_waits_for_a_lock_is_granted_it_in_the_new_group() -> None:
    cluster = MovingCluster()
    driver = Driver(cluster, settings=SHORT)
    ref = lock("l")
    token, _ = acquired(driver, ref)
    waiting = driver.command(ref, LockOp.ACQUIRE, [], deferred=True)
    other = driver.command(ref, LockOp.ACQUIRE, [], deferred=True)
    driver.pass_ms(20)
    cluster.move(cell_of(driver, ref), next_group(cell_of(driver, ref)))
    driver.pass_ms(3000)
    assert not waiting.done
    withdrawal = driver.core.cancel(driver.now_ms, other)
    assert withdrawal is not None
    driver.wait(driver.command(ref, LockOp.RELEASE, [token]), waiting, withdrawal)
    assert waiting.answer is not None and waiting.answer.code == Code.OK


@pytest.mark.parametrize("knows", [True, False])
def test_a_lock_is_free_at_once_after_its_client_closes_although_it_moved(knows: bool) -> None:
    cluster = MovingCluster()
    driver = Driver(cluster)
    ref = lock("l")
    acquired(driver, ref)
    cluster.move(cell_of(driver, ref), next_group(cell_of(driver, ref)))
    driver.pass_ms(4000 if knows else 0)
    driver.core.end_sessions(driver.now_ms)
    driver.run(lambda: driver.core.end_sessions(driver.now_ms), 1000)
    assert not cell_of(driver, ref).applier.sessions


def test_a_lost_lease_of_a_moved_slot_is_replaced_by_the_clients_own_registration() -> None:
    cluster = MovingCluster()
    driver = Driver(cluster, settings=SHORT)
    ref = lock("l")
    _, lease = acquired(driver, ref)
    for name in "abcdefgh":
        driver.wait(add(driver, counter(name)))
    cluster.move(cell_of(driver, ref), next_group(cell_of(driver, ref)))
    driver.pass_ms(1000)
    driver.unreachable = {1, 2, 3}
    driver.cut()
    driver.pass_ms(3000)
    assert driver.lost and not lease.clock.is_alive(driver.now_ms)
    driver.unreachable = set()
    acquired(driver, ref)


class Held(NamedTuple):
    """A lock that is held."""

    ref: Reference
    token: int
    lease: SlotLease


def a_lock_under_a_shared_number() -> tuple[Driver, Held, Reference]:
    """A client has the same number in two groups. The slot of a lock moves from one to the other before the
    client has a row in it, so the group counts the lock under the client's own registration. Also returns a
    counter of that group."""
    driver, ref, counters = a_newcomer()
    cluster = driver.cluster
    cell = cell_of(driver, ref)
    home, target = cell.owner, cluster.moving[GroupId(next_group(cell))]
    of_home = next(at for at in counters if cell_of(driver, at).owner is home)
    of_target = next(at for at in counters if cell_of(driver, at).owner is target)
    home.revision = target.revision = 1000
    driver.wait(add(driver, of_home), add(driver, of_target))
    cluster.freeze(cell)
    asked = driver.command(ref, LockOp.ACQUIRE, [], deferred=True)
    driver.pass_ms(10)
    cluster.activate(cell, target.id)
    cluster.publish(cell)
    driver.wait(asked)
    assert asked.answer is not None and asked.answer.code == Code.OK and ref.primitive is not None
    assert asked.incarnation == target.own[driver.core.session_id].number
    lease = driver.core.slot_lease(ref.primitive.slot)
    assert lease is not None
    lease.hold()
    return driver, Held(ref, _U64.unpack(asked.answer.result)[0], lease), of_target


def test_a_lock_keeps_the_registration_alive_whose_number_it_shares() -> None:
    driver, (ref, token, lease), _ = a_lock_under_a_shared_number()
    driver.pass_ms(3 * SHORT.idle_ms)
    assert lease.clock.is_alive(driver.now_ms) and not driver.lost
    (answer,) = driver.wait(driver.command(ref, LockOp.RELEASE, [token]))
    assert answer is not None and answer.code == Code.OK, "the group agrees that it was held"


def holder(driver: Driver, ref: Reference) -> bytes:
    """What the group says of the lock's holder; empty if it is free."""
    (answer,) = driver.wait(driver.query(ref, LockQuery.HOLDER, []))
    return answer.result


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("away_ms", [1100, 0, 600, 3500])
def test_a_client_loses_nothing_while_hundreds_of_its_slots_return_again_and_again(away_ms: int) -> None:
    cluster = MovingCluster(groups=2, cells=4)
    driver = Driver(cluster, settings=SHORT)
    locks, counters = [lock(f"l{at}") for at in range(12)], [counter(f"c{at}") for at in range(300)]
    held = [acquired(driver, ref) for ref in locks]
    for turn in range(1, 5):
        answers = driver.wait(*(add(driver, ref) for ref in counters))
        assert {_NUMBER.unpack(answer.result)[0] for answer in answers} == {turn}
        for cell in cluster.cells[1:3]:
            cluster.move(cell, 3 - cell.owner.id)
        driver.pass_ms(away_ms)
    assert all(lease.clock.is_alive(driver.now_ms) for _, lease in held) and not driver.lost
    releases = [driver.command(ref, LockOp.RELEASE, [one[0]]) for ref, one in zip(locks, held, strict=True)]
    assert {answer.code for answer in driver.wait(*releases)} == {Code.OK}, "the groups agree"


def test_a_client_renews_one_lease_in_each_group_and_leaves_nothing_else_behind() -> None:
    cluster = MovingCluster()
    driver = Driver(cluster, settings=SHORT)
    for at in range(20):
        acquired(driver, lock(f"l{at}"))
        driver.wait(add(driver, counter(f"c{at}")))
    for cell in cluster.cells:
        cluster.move(cell, next_group(cell))
    driver.pass_ms(2 * SHORT.timeout_ms)
    assert [len(group.leases) for group in cluster.moving.values()] == [1, 1, 1]
    assert not any(group.joins.pipelines for group in driver.core.groups.values()) and not driver.lost


def a_lock_that_moves_to_another() -> tuple[Driver, Held, Held]:
    """A client, a lock whose slot has just moved, and a lock that it held in the target before."""
    driver = Driver(MovingCluster(), settings=SHORT)
    held = [Held(ref, *acquired(driver, ref)) for ref in (lock(f"l{at}") for at in range(12))]
    cell = cell_of(driver, held[0].ref)
    staying = next(one for one in held if cell_of(driver, one.ref).owner.id == next_group(cell))
    driver.cluster.move(cell, next_group(cell))
    return driver, held[0], staying


@pytest.mark.parametrize("is_applied", [False, True])
def test_a_slot_that_cannot_join_in_time_is_freed_and_costs_nothing_else(
    monkeypatch: pytest.MonkeyPatch, is_applied: bool
) -> None:
    driver, moved, staying = a_lock_that_moves_to_another()
    join = driver.cluster._join

    def refused(cell: Cell, command: Command) -> int:
        if is_applied:
            join(cell, command)
        return Code.BAD_REQUEST

    with monkeypatch.context() as patch:
        patch.setattr(driver.cluster, "_join", refused)
        driver.run(lambda: moved.lease.clock in driver.lost)
    driver.pass_ms(2 * SHORT.timeout_ms)
    assert not holder(driver, moved.ref)
    assert staying.lease.clock.is_alive(driver.now_ms) and holder(driver, staying.ref)
    acquired(driver, moved.ref)


def test_a_client_that_registers_anew_ends_nothing_that_came_without_its_knowledge() -> None:
    driver, moved, staying = a_lock_that_moves_to_another()
    staying.lease.clock.lose()
    driver.core.groups[staying.lease.clock.group].check_leases(driver.now_ms)
    acquired(driver, staying.ref)
    driver.pass_ms(3 * SHORT.timeout_ms)
    assert moved.lease.clock.is_alive(driver.now_ms) and holder(driver, moved.ref)


def test_the_time_left_of_a_lease_never_shrinks_when_its_slot_joins() -> None:
    for phase_ms in (0, 50, 125):
        driver = Driver(MovingCluster(), settings=SHORT)
        held = []
        for at in range(8):  # The groups' leases are renewed at different times.
            held.append(acquired(driver, lock(f"l{at}"))[1])
            driver.pass_ms(phase_ms)
        promised = [lease.clock.deadline_ms for lease in held]
        for cell in driver.cluster.cells:
            driver.cluster.move(cell, next_group(cell))
        driver.wait(driver.query(lock("l0"), LockQuery.HOLDER, []))
        for _ in range(100):
            assert all(lease.clock.deadline_ms >= at for lease, at in zip(held, promised, strict=True))
            promised = [lease.clock.deadline_ms for lease in held]
            driver.step()


def test_what_a_caller_begins_to_hold_just_after_the_move_is_kept() -> None:
    driver, ref = Driver(MovingCluster(), settings=SHORT), lock("l")
    acquired(driver, ref)[1].release()
    driver.cluster.move(cell_of(driver, ref), next_group(cell_of(driver, ref)))
    holder(driver, ref)
    lease = driver.core.slot_lease(ref.primitive.slot)
    lease.hold()
    driver.pass_ms(3 * SHORT.timeout_ms)
    assert lease.clock.is_alive(driver.now_ms) and holder(driver, ref)


@pytest.mark.parametrize("seed", range(2 * TIMES))
def test_watches_go_on_behind_the_last_event_when_slots_move(seed: int) -> None:
    cluster = MovingCluster()
    driver, rng = Driver(cluster, seed=seed), random.Random(seed)
    ref = spread_map("m")

    def put(at: int) -> Call:
        key = encode_key(at)
        return driver.command(ref, MapOp.PUT, [key], encode_value(at), key=key)

    driver.wait(put(0))
    watch = driver.core.watches.begin(driver.now_ms, ref)
    driver.run(lambda: watch.is_live)
    seen: list[bytes] = []
    for at in range(1, 60):
        cell = rng.choice(cluster.cells)
        if rng.random() < 0.5:
            cluster.freeze(cell)
            driver.pass_ms(rng.randint(0, 20))
        calls = [put(1000 * at + more) for more in range(3)]
        driver.pass_ms(rng.randint(0, 5))
        if cell.is_frozen:
            cluster.activate(cell, next_group(cell))
            cluster.publish(cell)
        begun_ms = driver.now_ms
        driver.wait(*calls)
        assert driver.now_ms - begun_ms < 250
        while (event := driver.core.watches.pop(watch)) is not None:
            seen.append(event.key)
        made = [encode_key(1000 * turn + more) for turn in range(1, at + 1) for more in range(3)]
        assert sorted(seen) == sorted(made)


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("seed", range(4 * TIMES))
def test_each_command_counts_once_whatever_moves_and_fails(seed: int) -> None:
    cluster = MovingCluster()
    driver = Driver(cluster, seed=seed, settings=SHORT, delay_ms=(1, 8))
    rng = random.Random(seed)
    may_lapse = seed % 4 == 3
    cluster.fault = faults = RandomFaults(seed, 0.05, ("refused", "lost_before", "lost_after"))
    counters, locks = [counter(f"c{at}") for at in range(6)], [lock(f"l{at}") for at in range(4)]
    calls: dict[str, list[Call]] = {ref.name: [] for ref in counters}
    held: dict[str, tuple[int, SlotLease]] = {}
    asked: dict[str, Call] = {}
    moving: list[tuple[int, Cell]] = []

    def finish(cell: Cell) -> None:
        if rng.random() < 0.2:
            cluster.thaw(cell)
        else:
            cluster.activate(cell, next_group(cell))
            driver.pass_ms(rng.randint(0, 20))
            cluster.publish(cell)

    def check_leases() -> None:
        for ref in locks:
            if ref.name in held and ref.primitive is not None:
                clock, slot = held[ref.name][1].clock, ref.primitive.slot
                if clock.is_alive(driver.now_ms):
                    incarnation = driver.core.groups[clock.group].pipeline(slot).incarnation
                    granted = cluster.lease_of(driver.core.session_id, 0, incarnation, slot)
                    assert granted is not None and granted.is_alive, "believed held, but it is not"

    for _ in range(300):
        step = rng.random()
        if step < 0.45:
            ref = rng.choice(counters)
            calls[ref.name] += [add(driver, ref) for _ in range(rng.randint(1, 4))]
        elif step < 0.6:
            ref = rng.choice(locks)
            if ref.name in held:
                token, lease = held.pop(ref.name)
                lease.release()
                driver.command(ref, LockOp.RELEASE, [token])
            elif ref.name not in asked:
                asked[ref.name] = driver.command(ref, LockOp.ACQUIRE, [], deferred=True)
        elif step < 0.72:
            cell = rng.choice(cluster.cells)
            if not cell.is_frozen:
                cluster.freeze(cell)
                moving.append((driver.now_ms, cell))
        elif step < 0.84 and moving:
            finish(moving.pop(rng.randrange(len(moving)))[1])
        elif step < 0.87:
            driver.cut(rng.choice([None, 1, 2, 3]))
        elif step < 0.9:
            cluster.lead(rng.randint(1, 3), rng.randint(1, 3))
        elif step < 0.91 and may_lapse:
            driver.unreachable = {1, 2, 3}
            driver.cut()
            driver.pass_ms(rng.randint(500, 2500))
            driver.unreachable = set()
        while moving and driver.now_ms > moving[0][0] + 200:  # Much less than a lease lasts.
            finish(moving.pop(0)[1])
        driver.poll()
        for _ in range(rng.randint(0, 12)):
            driver.step()
            check_leases()
        for ref in locks:
            call = asked.get(ref.name)
            if call is not None and call.done:
                del asked[ref.name]
                if call.error is None and driver.core.is_granted(driver.now_ms, call):
                    assert call.answer is not None and ref.primitive is not None
                    granted = driver.core.slot_lease(ref.primitive.slot)
                    assert granted is not None
                    granted.hold()
                    held[ref.name] = _U64.unpack(call.answer.result)[0], granted
    for _, cell in moving:
        finish(cell)
    faults.on = False
    driver.run(lambda: all(call.done for made in calls.values() for call in made))
    for ref in counters:
        made = calls[ref.name]
        counted = [_NUMBER.unpack(call.answer.result)[0] for call in made if call.answer and not call.error]
        unknown = sum(isinstance(call.error, SessionLost) for call in made)
        assert counted == sorted(set(counted))
        assert len(counted) + unknown == len(made)
        assert unknown == 0 or may_lapse
        if made:
            assert len(counted) <= number(driver, ref) <= len(made)


def count_while_slots_move(driver: Driver, seed: int, calm_ms: int) -> int:
    """Adds to counters while their slots move to and fro and messages are lost, with some pauses of
    ``calm_ms``. Each call must count once, in order. Returns how many outcomes are unknown."""
    cluster, rng = driver.cluster, random.Random(seed)
    counters = [counter(f"c{at}") for at in range(20)]
    cluster.fault = faults = RandomFaults(seed, 0.05, ("refused", "lost_before", "lost_after"))
    calls: dict[str, list[Call]] = {ref.name: [] for ref in counters}
    frozen: list[Cell] = []
    for _ in range(150):
        step = rng.random()
        if step < 0.3:
            ref = rng.choice(counters)
            calls[ref.name] += [add(driver, ref) for _ in range(rng.randint(1, 3))]
        elif step < 0.6 and len(frozen) < 2:
            frozen.append(rng.choice([cell for cell in cluster.cells if not cell.is_frozen]))
            cluster.freeze(frozen[-1])
        elif step < 0.95 and frozen:
            cell = frozen.pop(0)
            cluster.activate(cell, rng.choice([at for at in (1, 2, 3) if at != cell.owner.id]))
            cluster.publish(cell)
        elif step > 0.98:
            driver.cut(rng.randint(1, 3))
        driver.pass_ms(calm_ms if not frozen and rng.random() < 0.15 else rng.randint(0, 25))
    for cell in frozen:
        cluster.thaw(cell)
    faults.on = False
    driver.run(lambda: all(call.done for made in calls.values() for call in made))
    for ref in counters:
        made = calls[ref.name]
        counted = [_NUMBER.unpack(call.answer.result)[0] for call in made if not call.error]
        assert counted == sorted(set(counted))
        assert not made or len(counted) <= number(driver, ref) <= len(made)
    errors = [call.error for made in calls.values() for call in made if call.error]
    assert all(isinstance(error, SessionLost) for error in errors)
    return len(errors)


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("seed", range(10 * TIMES))
def test_a_new_client_loses_nothing_while_the_slots_of_its_first_commands_move(seed: int) -> None:
    driver = Driver(MovingCluster(cells=6), seed=seed, delay_ms=(1, 8))
    held = [acquired(driver, lock(f"l{at}")) for at in range(4)]
    assert count_while_slots_move(driver, seed, calm_ms=0) == 0
    assert all(lease.clock.is_alive(driver.now_ms) for _, lease in held) and not driver.lost


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("seed", range(4 * TIMES))
def test_each_command_counts_once_in_slots_that_return_before_or_after_its_row_expired(seed: int) -> None:
    settings = SessionSettings(timeout_ms=1500, idle_ms=400)
    driver = Driver(MovingCluster(cells=6), seed=seed, settings=settings, delay_ms=(1, 8))

    def stay_registered() -> None:
        for group in driver.core.groups.values():
            group.used_ms = driver.now_ms
        driver.at(100, stay_registered)

    stay_registered()
    unknown = count_while_slots_move(driver, seed, calm_ms=2000)
    assert not (unknown or driver.lost)


def test_idle_slots_keep_no_pipeline_but_their_sequences_and_grants_survive_a_move() -> None:
    cluster = MovingCluster()
    driver = Driver(cluster)
    refs, held = [counter(f"c{at}") for at in range(30)], lock("l")
    token, lease = acquired(driver, held)
    for _ in range(3):
        driver.wait(*(add(driver, ref) for ref in refs))
        driver.pass_ms(5000)
        idle = {slot for group in driver.core.groups.values() for slot in group.own.idle}
        pipelines = [one for group in driver.core.groups.values() for one in group.own.pipelines.values()]
        assert idle and not any(pipeline.is_idle for pipeline in pipelines)
        for cell in {id(one): one for one in (cell_of(driver, held), cell_of(driver, refs[0]))}.values():
            cluster.move(cell, next_group(cell))
    assert [number(driver, ref) for ref in refs] == [3] * 30
    (answer,) = driver.wait(driver.command(held, LockOp.RELEASE, [token]))
    assert answer is not None and answer.code == Code.OK and not driver.lost
    assert lease.clock.group == cell_of(driver, held).owner.id

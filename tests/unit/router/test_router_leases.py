"""Leases of the session core against a model cluster: expiry by the client's own clock, renewal while
something is held, and release."""

from __future__ import annotations

import struct

import pytest

from quorate.primitives.errors import Code, InvariantViolation, SessionLost
from quorate.primitives.handles.handle import LeaseState
from quorate.primitives.types.counter.machine import Op as CounterOp
from quorate.primitives.types.lock.machine import Op as LockOp
from quorate.primitives.wire.ids import GroupId
from quorate.router.session.delivery.registrations import RegistrationState
from quorate.router.session.leasing.keepalives import Keepalives
from quorate.router.session.leasing.leases import LeaseClock
from quorate.router.session.settings import SessionSettings
from quorate.router.wire.frames import HEADER_BYTES, decode_control
from tests.helpers.router_driver import Driver, counter, home, idle_holder, lock, number
from tests.helpers.router_model import ModelCluster, RandomFaults

_NUMBER = struct.Struct(">q")
_U64 = struct.Struct(">Q")


def test_keepalives_keep_a_lock() -> None:
    driver = Driver(ModelCluster(), settings=SessionSettings(timeout_ms=1000))
    ref = lock("l")
    driver.wait(driver.command(ref, LockOp.ACQUIRE, [], deferred=True))
    driver.pass_ms(10_000)
    lease = driver.core.lease(home(driver, ref))
    assert lease is not None and lease.state(driver.now_ms) == LeaseState.CONNECTED
    assert driver.core.state(driver.now_ms) == LeaseState.CONNECTED
    assert not driver.lost


def test_a_lock_survives_the_loss_of_the_connection_that_carried_its_keepalives() -> None:
    driver = Driver(ModelCluster(), settings=SessionSettings(timeout_ms=1000))
    lease, _ = idle_holder(driver)
    for _ in range(3):
        driver.cut()
        driver.pass_ms(3000)
        assert lease.state(driver.now_ms) == LeaseState.CONNECTED
    assert not driver.lost


def test_a_lock_survives_the_loss_of_the_node_that_received_its_keepalives() -> None:
    driver = Driver(ModelCluster(), settings=SessionSettings(timeout_ms=1000))
    lease, node = idle_holder(driver)
    driver.unreachable = {node}
    driver.cut(node)
    driver.pass_ms(5000)
    assert lease.state(driver.now_ms) == LeaseState.CONNECTED
    assert not driver.lost


@pytest.mark.parametrize("timeout_ms", [3000, 10_000])
def test_a_lock_survives_each_outage_of_under_half_its_timeout(timeout_ms: int) -> None:
    settings = SessionSettings(timeout_ms)
    driver = Driver(ModelCluster(), settings=settings)
    lease, _ = idle_holder(driver)
    for _ in range(40):
        # The worst moment: just before the next renewal.
        driver.pass_ms(timeout_ms // 2)
        confirmed_ms = lease.confirmed_ms
        driver.run(lambda before=confirmed_ms: lease.confirmed_ms > before)
        driver.pass_ms(settings.renewal_ms - 10)
        driver.unreachable = {1, 2, 3}
        driver.cut()
        driver.pass_ms(timeout_ms // 2 - 1)
        driver.unreachable = {1, 2}
        driver.run(lambda: lease.state(driver.now_ms) != LeaseState.SUSPENDED)
        assert not driver.lost


def test_a_lock_survives_a_connected_node_that_falls_silent() -> None:
    driver = Driver(ModelCluster(), settings=SessionSettings(timeout_ms=10_000))
    lease, node = idle_holder(driver)
    driver.deaf.add(node)
    driver.cluster.lead(lease.group, node % 3 + 1)
    driver.pass_ms(30_000)
    assert not driver.lost
    assert lease.state(driver.now_ms) == LeaseState.CONNECTED


def test_a_lease_is_suspended_then_lost_by_the_clients_own_clock_before_the_group_ends_it() -> None:
    cluster = ModelCluster()
    driver = Driver(cluster, settings=SessionSettings(timeout_ms=1000))
    ref = lock("l")
    driver.wait(driver.command(ref, LockOp.ACQUIRE, [], deferred=True))
    lease = driver.core.lease(home(driver, ref))
    assert lease is not None
    waiting = driver.command(ref, LockOp.ACQUIRE, [], deferred=True)
    driver.pass_ms(50)
    driver.unreachable = {1, 2, 3}
    driver.cut()
    driver.run(lambda: lease.state(driver.now_ms) == LeaseState.SUSPENDED, 1000)
    assert driver.core.state(driver.now_ms) == LeaseState.SUSPENDED
    driver.run(lambda: bool(driver.lost), 1000)
    applier = cluster.groups[home(driver, ref)].applier
    assert applier.session(lease.number) is not None
    assert isinstance(waiting.error, SessionLost)
    assert driver.core.state(driver.now_ms) in (LeaseState.LOST, LeaseState.SUSPENDED)
    driver.unreachable = set()
    again = driver.command(ref, LockOp.ACQUIRE, [], deferred=True)
    driver.wait(again)
    assert again.incarnation != lease.number
    assert lease.state(driver.now_ms) == LeaseState.LOST


def test_a_late_confirmation_does_not_revive_a_lost_lease() -> None:
    settings = SessionSettings(timeout_ms=1000)
    lease = LeaseClock(settings, group=1, number=7, sent_ms=0)
    lease.confirm(500, 400)
    assert lease.deadline_ms == 400 + settings.lease_ms
    lost_ms = lease.deadline_ms
    lease.confirm(lost_ms, lost_ms - 1)
    assert not lease.is_alive(lost_ms)
    lease.confirm(lost_ms + 1, lost_ms)
    assert lease.state(lost_ms + 1) == LeaseState.LOST
    assert lease.remaining_ms(lost_ms + 1) == 0


def test_a_process_that_was_paused_checks_its_lease_before_it_accepts_a_grant() -> None:
    driver = Driver(ModelCluster(), settings=SessionSettings(timeout_ms=1000))
    ref = lock("l")
    call = driver.command(ref, LockOp.ACQUIRE, [], deferred=True)
    driver.run(lambda: call.sends > 0)
    driver.now_ms += 5000  # The process was paused: the answer is in the socket, and no keepalives were sent.
    driver.cluster.now_ms = driver.now_ms
    driver.run(lambda: call.done)
    assert isinstance(call.error, SessionLost)


def test_the_group_decides_the_outcome_of_commands_sent_before_a_long_outage() -> None:
    cluster = ModelCluster(groups=1)
    driver = Driver(cluster, settings=SessionSettings(timeout_ms=1000))
    ref = counter("c")
    driver.wait(driver.command(ref, CounterOp.ADD, [1]))
    cluster.fault = RandomFaults(1, 1.0, ("lost_after",))
    sent = [driver.command(ref, CounterOp.ADD, [1]) for _ in range(3)]
    driver.run(lambda: cluster.groups[GroupId(1)].applied > 4)
    cluster.lead(1, 0)  # Without a leader, the session does not expire meanwhile.
    fresh = driver.command(ref, CounterOp.ADD, [1])
    driver.pass_ms(5000)
    assert driver.lost
    cluster.fault = lambda: None
    cluster.lead(1, 2)
    driver.wait(*sent, fresh)
    assert number(driver, ref) == 5


def test_calls_that_surely_took_no_effect_continue_in_a_new_session() -> None:
    cluster = ModelCluster(groups=1)
    driver = Driver(cluster, settings=SessionSettings(timeout_ms=1000))
    ref = counter("c")
    driver.wait(driver.command(ref, CounterOp.ADD, [1]))
    first = driver.core.groups[GroupId(1)].own.number
    cluster.now_ms += 3000  # The group's clock is ahead.
    cluster.tick()
    calls = [driver.command(ref, CounterOp.ADD, [1]) for _ in range(10)]
    answers = driver.wait(*calls)
    assert [_NUMBER.unpack(a.result)[0] for a in answers if a] == list(range(2, 12))
    assert driver.core.groups[GroupId(1)].own.number != first


def test_an_unused_lease_ends_and_the_next_call_gets_a_new_one() -> None:
    cluster = ModelCluster(groups=1)
    driver = Driver(cluster, settings=SessionSettings(timeout_ms=1000, idle_ms=3000))
    ref = counter("c")
    driver.wait(driver.command(ref, CounterOp.ADD, [1]))
    driver.pass_ms(5000)
    applier = cluster.groups[GroupId(1)].applier
    assert not applier.sessions
    assert driver.core.groups[GroupId(1)].own.state is RegistrationState.NONE
    driver.wait(driver.command(ref, CounterOp.ADD, [1]))
    assert number(driver, ref) == 2
    assert not driver.lost


def test_a_lease_lasts_while_a_lock_is_held_and_ends_some_time_later() -> None:
    cluster = ModelCluster(groups=1)
    driver = Driver(cluster, settings=SessionSettings(timeout_ms=1000, idle_ms=2000))
    group, ref = GroupId(1), lock("l")
    for _ in range(2):
        (answer,) = driver.wait(driver.command(ref, LockOp.TRY_ACQUIRE, [], deferred=True))
        assert answer is not None and answer.code == Code.OK
        lease = driver.core.lease(group)
        assert lease is not None
        lease.hold()
        driver.pass_ms(8000)
        assert driver.core.groups[group].own.state is RegistrationState.READY
        assert driver.core.lease(group) is lease and not lease.is_lost
        driver.wait(driver.command(ref, LockOp.RELEASE, [_U64.unpack(answer.result)[0]]))
        lease.release()
        driver.pass_ms(1500)
        assert driver.core.groups[group].own.state is RegistrationState.READY, "for a while"
        driver.pass_ms(1500)
        assert driver.core.groups[group].own.state is RegistrationState.NONE
        assert not cluster.groups[group].applier.sessions, "the group has ended the session"
        assert not driver.lost, "nobody lost anything"


def test_a_lease_with_two_holds_lasts_until_both_are_released() -> None:
    driver = Driver(ModelCluster(groups=1), settings=SessionSettings(timeout_ms=1000, idle_ms=2000))
    driver.wait(driver.command(counter("c"), CounterOp.ADD, [1]))
    lease = driver.core.lease(GroupId(1))
    assert lease is not None
    lease.hold()
    lease.hold()
    lease.release()
    driver.pass_ms(4000)
    assert not lease.is_lost
    lease.release()
    driver.pass_ms(4000)
    assert lease.is_lost
    with pytest.raises(InvariantViolation):
        lease.release()


def test_leaving_ends_the_session_in_every_group() -> None:
    cluster = ModelCluster(groups=4)
    driver = Driver(cluster)
    driver.wait(*[driver.command(counter(name), CounterOp.ADD, [1]) for name in "abcdefgh"])
    driver.core.end_sessions(driver.now_ms)
    driver.run(lambda: driver.core.end_sessions(driver.now_ms), 1000)
    assert not any(group.applier.sessions for group in cluster.groups.values())


def test_a_client_that_holds_a_lock_leaves_as_soon_as_its_nodes_answer() -> None:
    driver = Driver(ModelCluster(groups=1))
    idle_holder(driver)
    driver.core.end_sessions(driver.now_ms)
    driver.run(lambda: not driver.cluster.groups[1].applier.sessions, 100)


def test_a_keepalive_reply_confirms_only_the_leases_it_names() -> None:
    driver = Driver(ModelCluster(), settings=SessionSettings(timeout_ms=1000, idle_ms=60_000))
    driver.unreachable = {2, 3}
    driver.wait(*[driver.command(counter(name), CounterOp.ADD, [1]) for name in "abcdefgh"])
    core, sent = driver.core, driver.now_ms
    settings, groups = core.settings, dict(core.groups)
    assert len(groups) > 1 and all(group.link is not None for group in groups.values())
    keepalives = Keepalives(core.session_id, settings)
    for group in groups.values():
        group.own.keepalive_ms = sent
    frames = list(keepalives.take_due(sent, groups, 1, core._connections))
    assert len(frames) == 1, "one frame for the one node in reach"
    [number, _, asked], _ = decode_control(frames[0][1][HEADER_BYTES:])
    assert [group for group, _, _, _ in asked] == list(groups)
    for at, (group, session, slot, _) in enumerate(asked):
        keepalives.on_reply(sent + 10, [number, [[group, session, 1, slot]], []], groups, {})
        confirmed = [groups[GroupId(other)].own.lease.confirmed_ms == sent for other, *_ in asked]
        assert confirmed == [other <= at for other in range(len(asked))]

"""A node that freezes stays connected and says nothing. Its clients go on with the others."""

from __future__ import annotations

import pytest

from quorate.primitives.handles.handle import LeaseState
from quorate.primitives.types.counter.machine import Op as CounterOp
from quorate.primitives.types.lock.machine import Op as LockOp
from quorate.primitives.types.map.machine import Op as MapOp
from quorate.primitives.wire.codec import encode_key, encode_value
from quorate.router.session.settings import SessionSettings
from tests.helpers.router_driver import Driver, counter, home, lock, spread_map
from tests.helpers.router_model import ModelCluster

NAMES = "abcdefgh"
ELECTED_MS = 800
"""When other nodes lead the groups of a frozen one."""


def connected(seed: int = 0, timeout_ms: int = 10_000) -> Driver:
    """A client that uses groups at every node."""
    addresses = ("node1:1", "node2:1", "node3:1")
    driver = Driver(ModelCluster(), seed=seed, addresses=addresses, settings=SessionSettings(timeout_ms))
    driver.wait(*[driver.command(counter(name), CounterOp.ADD, [1]) for name in NAMES])
    return driver


def freeze(driver: Driver, node: int) -> None:
    """The node answers nothing, and others lead its groups after a while."""
    driver.frozen[node] = []
    led = [group for group in driver.cluster.groups.values() if group.leader == node]
    for group in led:
        group.leader = 0

    def elect() -> None:
        for group in led:
            driver.cluster.lead(group.id, node % 3 + 1)

    driver.at(ELECTED_MS, elect)


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("seed", range(4))
@pytest.mark.slow
def test_each_of_many_freezes_delays_calls_alike_and_ends_no_lock(seed: int) -> None:
    driver = connected(seed, timeout_ms=3000)
    for name in NAMES:
        ref = lock(f"lock {name}")
        driver.wait(driver.command(ref, LockOp.ACQUIRE, [], deferred=True))
        lease = driver.core.lease(home(driver, ref))
        assert lease is not None
        lease.hold()
    for at in range(50):
        driver.pass_ms(driver.random.randint(1000, 4000))
        node = at % 3 + 1
        freeze(driver, node)
        driver.pass_ms(driver.random.choice((0, 500)))
        begun_ms = driver.now_ms
        calls = [driver.command(counter(name), CounterOp.ADD, [1]) for name in NAMES]
        driver.wait(*calls, driver.core.node_requests.status(False))
        assert driver.now_ms - begun_ms < 2000
        driver.pass_ms(driver.random.randint(500, 6000))
        driver.thaw()
        assert not driver.lost


def test_events_come_from_another_node_when_theirs_falls_silent() -> None:
    driver, ref, key = connected(), spread_map("m"), encode_key("k")
    driver.wait(driver.command(ref, MapOp.PUT, [key], encode_value(0), key=key))
    watch = driver.core.watches.begin(driver.now_ms, ref)
    driver.run(lambda: watch.is_live)
    other = Driver(driver.cluster, seed=1, addresses=("node1:1", "node2:1", "node3:1"))
    for node in (1, 2, 3):
        driver.pass_ms(5000)
        freeze(driver, node)
        driver.pass_ms(ELECTED_MS)
        begun_ms = other.now_ms = driver.now_ms
        other.wait(other.command(ref, MapOp.PUT, [key], encode_value(node), key=key))
        driver.run(lambda: driver.core.watches.pop(watch) is not None)
        assert driver.now_ms - begun_ms < 3500
        driver.thaw()


def test_a_large_value_on_a_slow_network_is_not_taken_for_silence() -> None:
    driver, ref, key = connected(), spread_map("m"), encode_key("k")
    driver.wait(driver.command(ref, MapOp.PUT, [key], encode_value(0), key=key))
    driver.delay_ms = 700, 700
    before = driver.cluster.operations
    driver.wait(driver.command(ref, MapOp.PUT, [key], encode_value(b"x" * 1_000_000), key=key))
    assert driver.cluster.operations == before + 1


def test_large_values_are_not_sent_again_while_the_leader_may_be_replicating_them() -> None:
    driver, ref, key = connected(), spread_map("m"), encode_key("k")
    driver.wait(driver.command(ref, MapOp.PUT, [key], encode_value(0), key=key))
    driver.cluster.fault = lambda: "silent"
    call = driver.command(ref, MapOp.PUT, [key], encode_value(b"x" * 1_000_000), key=key)
    driver.pass_ms(4000)
    assert call.sends == 1
    driver.cluster.fault = lambda: None
    driver.wait(call)


@pytest.mark.parametrize("others", ["silent", "closed"])
def test_calls_go_on_at_once_when_the_only_node_speaks_again(others: str) -> None:
    driver = connected()
    if others == "closed":
        driver.unreachable = {2, 3}
        driver.cut(2)
        driver.cut(3)
    for group in driver.cluster.groups:
        driver.cluster.lead(group, 1)
    driver.pass_ms(500)
    driver.frozen = {1: [], 2: [], 3: []}
    call = driver.command(counter("a"), CounterOp.ADD, [1])
    driver.pass_ms(3500)
    assert not call.done and driver.core.state(driver.now_ms) == LeaseState.SUSPENDED
    later = {node: driver.frozen.pop(node) for node in (2, 3)}
    driver.thaw()
    driver.frozen = later
    begun_ms = driver.now_ms
    driver.wait(call)
    assert driver.now_ms - begun_ms < 100


def test_a_group_that_stalls_now_and_then_is_tried_elsewhere_as_soon_as_at_first() -> None:
    """Only stalls in a row make the client wait longer: the group may be overloaded."""
    driver = connected()
    cluster, ref = driver.cluster, counter("a")
    driver.wait(driver.command(ref, CounterOp.ADD, [1]))
    group = cluster.groups[home(driver, ref)]
    for at in range(8):
        driver.pass_ms(7000)
        stuck = group.leader
        cluster.fault = lambda: "silent" if group.leader == stuck else None  # noqa: B023  # called at once
        driver.at(1000, lambda: cluster.lead(group.id, stuck % 3 + 1))  # noqa: B023
        begun_ms = driver.now_ms
        driver.wait(driver.command(ref, CounterOp.ADD, [1]))
        assert driver.now_ms - begun_ms < 2000, at


@pytest.mark.parametrize("is_busy", [False, True], ids=["one call", "a wait for a lock beside it"])
def test_a_healthy_leader_never_counts_as_stalled_however_long_ago_it_last_answered(is_busy) -> None:
    driver, ref = connected(), counter("a")
    driver.wait(driver.command(ref, CounterOp.ADD, [1]))
    if is_busy:
        for _ in range(2):
            driver.command(lock("a lock"), LockOp.ACQUIRE, [], deferred=True)
    driver.delay_ms = (30, 50)
    group = driver.core.groups[home(driver, ref)]
    for pause_ms in range(0, 2000, 13):
        driver.pass_ms(pause_ms)
        driver.wait(call := driver.command(ref, CounterOp.ADD, [1]))
        assert (call.sends, group.stall_ms) == (1, driver.core.settings.stall_ms), pause_ms


def test_a_pause_of_the_timers_does_not_make_a_new_call_overdue() -> None:
    """No tick has noticed that the last answer left nothing to wait for."""
    driver, ref = connected(), counter("a")
    driver.wait(driver.command(ref, CounterOp.ADD, [1]))
    group, stall_ms = driver.core.groups[home(driver, ref)], driver.core.settings.stall_ms
    driver.stand_still(400)
    driver.command(ref, CounterOp.ADD, [1])
    driver.poll()
    assert not group.is_stalled(driver.now_ms + stall_ms - 1)
    assert group.is_stalled(driver.now_ms + stall_ms)


def test_later_calls_do_not_put_off_a_real_stall() -> None:
    driver, ref = connected(), counter("a")
    driver.wait(driver.command(ref, CounterOp.ADD, [1]))
    group, stall_ms = driver.core.groups[home(driver, ref)], driver.core.settings.stall_ms
    driver.pass_ms(2000)
    driver.cluster.fault = lambda: "silent"
    began_ms = driver.now_ms
    while group.stall_ms == stall_ms:
        driver.command(ref, CounterOp.ADD, [1])
        driver.pass_ms(100)
    assert driver.now_ms - began_ms == stall_ms


def test_an_idle_client_wakes_up_once_for_each_renewal_of_all_its_leases() -> None:
    driver = connected()
    driver.pass_ms(4000)
    timers, end_ms = 0, driver.now_ms + 6 * driver.core.settings.renewal_ms
    while driver.now_ms < end_ms:
        timers += not driver._events or driver._events[0][0] > driver._wake_ms
        driver.step()
    assert timers <= 7
    assert driver.core.state(driver.now_ms) == LeaseState.CONNECTED

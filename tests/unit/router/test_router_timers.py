"""A timer that is due but can do nothing neither makes a session spin nor stops its other timers. The driver
fails any test in which the session spins."""

from __future__ import annotations

import pytest

from quorate.primitives.handles.handle import SEQUENTIAL
from quorate.primitives.types.counter.machine import Op, QueryOp
from quorate.router.session.network.connections import REFRESH_MS
from quorate.router.session.reads import REPLICA_TIMEOUT_MS
from quorate.router.session.settings import SessionSettings
from tests.helpers.router_driver import Driver, counter, number
from tests.helpers.router_model import ModelCluster


def connected(settings: SessionSettings | None = None) -> Driver:
    """A client of a single node, on which the counter ``c`` is 1."""
    driver = Driver(ModelCluster(nodes=1, groups=1), settings=settings)
    driver.wait(driver.command(counter("c"), Op.ADD, [1]))
    return driver


def test_a_client_redials_if_all_nodes_are_silent_when_the_map_is_due() -> None:
    driver = connected()
    driver.pass_ms(REFRESH_MS - 2000)
    driver.silent.update(driver.connections)
    assert number(driver, counter("c")) == 1
    assert driver.silent.isdisjoint(driver.connections)


@pytest.mark.interpreted
def test_a_wake_time_in_the_past_restarts_no_timeout() -> None:
    driver = connected()
    driver.silent.update(driver.connections)
    call = driver.query(counter("c"), QueryOp.GET, [])
    for _ in range(100):
        driver.core._connections.wake_by(driver.now_ms, 0)
        driver.pass_ms(100)
    assert call.done


def test_a_session_rests_after_a_refused_query_is_cancelled() -> None:
    driver = connected()
    call = driver.query(counter("c"), QueryOp.GET, [])
    driver.poll()
    call.forget_request()
    driver.core.groups[call.group].on_slot_refused(driver.now_ms, call)
    driver.core.cancel(driver.now_ms, call)
    driver.pass_ms(5000)
    assert number(driver, counter("c")) == 1


def test_a_session_rests_while_the_answer_of_a_replica_waits_for_a_watch() -> None:
    driver = connected()
    watch = driver.core.watches.begin(driver.now_ms, counter("c"))
    driver.run(lambda: watch.is_live)
    driver.pass_ms(500)
    driver.cluster.streams.streams.clear()  # The node sends no more events.
    driver.command(counter("c"), Op.ADD, [1])
    driver.pass_ms(50)
    call = driver.query(counter("c"), QueryOp.GET, [], read=SEQUENTIAL)
    driver.pass_ms(2 * REPLICA_TIMEOUT_MS)
    assert not call.done
    driver.wait(call)


def test_a_session_rests_while_reads_wait_for_room_on_a_connection() -> None:
    driver = connected(SessionSettings(link_bytes_max=1))
    driver.delay_ms = (100, 100)
    driver.wait(*[driver.query(counter("c"), QueryOp.GET, [], read=SEQUENTIAL) for _ in range(3)])


def test_a_closing_session_rests_while_it_waits_for_the_map() -> None:
    driver = connected()
    driver.frozen[1] = []
    driver.command(counter("c"), Op.ADD, [1])
    driver.poll()
    assert not driver.core.end_sessions(driver.now_ms)
    driver.pass_ms(driver.core.settings.keepalive_ms + 100)
    driver.thaw()
    driver.run(lambda: driver.core.end_sessions(driver.now_ms))


@pytest.mark.parametrize("addresses", [("node1:1",), ("node1:1", "node2:1", "node9:1")])
def test_a_reached_node_is_reported_without_waiting_for_a_timer(addresses: tuple[str, ...]) -> None:
    driver = Driver(ModelCluster(nodes=2, groups=1), addresses=addresses)
    driver.unreachable = {2, 9}
    call = driver.core.node_requests.reach(driver.now_ms)
    driver.run(lambda: call.done)
    reached_ms = driver.now_ms
    while call not in driver.outcomes:
        driver.step()
    assert driver.now_ms <= reached_ms + 1

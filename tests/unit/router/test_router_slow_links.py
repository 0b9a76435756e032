"""Large values on a slow link only slow a client down."""

from __future__ import annotations

import socket
import sys
from collections import Counter
from collections.abc import Callable
from functools import partial

import pytest

from quorate.primitives.types.counter.machine import Op as CounterOp
from quorate.primitives.types.map.machine import Op as MapOp
from quorate.primitives.types.map.machine import QueryOp as MapQuery
from quorate.primitives.wire.codec import encode_key, encode_value
from quorate.primitives.wire.ids import GroupId
from quorate.router.links.dialing import delivered_bytes
from quorate.router.session.calls import Call
from tests.helpers.router_driver import Driver, counter, spread_map
from tests.helpers.router_model import ModelCluster

KEY = encode_key("k")
PACKET_BYTES = 5000


class SlowDriver(Driver):
    """Each connection carries ``bytes_a_ms`` to its node. Without ``sees_progress``, a proxy or the operating
    system hides how much has arrived."""

    def __init__(self, bytes_a_ms: int, *, sees_progress: bool) -> None:
        super().__init__(ModelCluster())
        self.bytes_a_ms = bytes_a_ms
        self.free_ms: dict[int, int] = {}
        self.delivered: Counter[int] = Counter()
        if sees_progress:
            self.core.get_acked_bytes = self.delivered.__getitem__
        self.ref = spread_map("m")
        self.wait(self.put(0))

    def put(self, size: int) -> Call:
        return self.command(self.ref, MapOp.PUT, [KEY], encode_value(b"x" * size), key=KEY)

    def _send(self, connection: int, data: bytes) -> None:
        self._pace(connection, data, partial(self._deliver, connection))

    def _pace(self, connection: int, data: bytes, deliver: Callable[[bytes], None]) -> None:
        for at in range(0, len(data), PACKET_BYTES):
            packet = data[at : at + PACKET_BYTES]
            free_ms = max(self.now_ms, self.free_ms.get(connection, 0)) + len(packet) // self.bytes_a_ms
            self.free_ms[connection] = free_ms
            self.at(free_ms - self.now_ms, partial(deliver, packet))

    def _deliver(self, connection: int, packet: bytes) -> None:
        model = self.connections.get(connection)
        if model is not None and model.node not in self.frozen:
            self.delivered[connection] += len(packet)
            super()._send(connection, packet)


class SlowAnswers(SlowDriver):
    """Only what the nodes send is slow."""

    def _send(self, connection: int, data: bytes) -> None:
        Driver._send(self, connection, data)

    def _reply(self, connection: int, data: bytes) -> None:
        self._pace(connection, data, partial(super()._reply, connection))


@pytest.mark.parametrize("bytes_a_ms", [500, 50])
def test_answers_that_arrive_slowly_are_asked_for_once_and_cost_no_lease(bytes_a_ms: int) -> None:
    driver = SlowAnswers(bytes_a_ms, sees_progress=False)
    driver.wait(driver.put(1_000_000))
    calls = [driver.query(driver.ref, MapQuery.GET, [KEY], key=KEY) for _ in range(8)]
    driver.wait(*calls, limit_ms=200_000)
    assert {call.sends for call in calls} == {1} and not driver.lost


@pytest.mark.parametrize("bytes_a_ms", [500, 100, 20])
def test_an_upload_that_makes_progress_is_sent_once_and_costs_no_lease(bytes_a_ms: int) -> None:
    driver = SlowDriver(bytes_a_ms, sees_progress=True)
    call = driver.put(1_000_000)
    driver.wait(call, limit_ms=200_000)
    assert call.sends == 1 and not driver.lost


def test_calls_of_other_groups_wait_behind_an_upload_without_being_repeated() -> None:
    driver = SlowDriver(100, sees_progress=True)
    for group in driver.cluster.groups:
        driver.cluster.lead(group, 1)
    driver.wait(driver.put(0), *[driver.command(counter(name), CounterOp.ADD, [1]) for name in "abcdefgh"])
    calls = [driver.put(1_000_000)]
    calls += [driver.command(counter(name), CounterOp.ADD, [1]) for name in "abcdefgh"]
    driver.wait(*calls)
    assert {call.sends for call in calls} == {1}


@pytest.mark.parametrize("bytes_a_ms", [500, 250, 150])
def test_repeated_uploads_back_off_until_one_arrives(bytes_a_ms: int) -> None:
    driver = SlowDriver(bytes_a_ms, sees_progress=False)
    call = driver.put(1_000_000)
    driver.wait(call)
    assert call.sends <= 4


def test_an_upload_to_a_frozen_node_goes_to_another_one_before_the_lease_ends() -> None:
    driver = SlowDriver(500, sees_progress=True)
    call = driver.put(1_000_000)
    driver.pass_ms(500)
    group = driver.cluster.groups[GroupId(call.group)]
    driver.frozen[group.leader] = []
    driver.cluster.lead(group.id, group.leader % 3 + 1)
    driver.wait(call)
    assert call.sends == 2 and not driver.lost


def test_a_large_value_waits_for_its_leader_longer_than_a_lease_that_is_confirmed() -> None:
    driver = SlowDriver(100_000, sees_progress=True)
    driver.cluster.fault = lambda: "silent"
    call = driver.put(1_000_000)
    driver.pass_ms(2 * driver.core.settings.timeout_ms)
    assert call.sends == 1
    driver.cluster.fault = lambda: None
    driver.wait(call)


def test_a_late_confirmation_of_the_lease_repeats_no_large_value() -> None:
    driver = SlowDriver(100_000, sees_progress=True)
    driver.cluster.fault = lambda: "silent"
    call = driver.put(1_000_000)
    driver.pass_ms(1000)
    group = driver.core.groups[GroupId(call.group)]
    lease = group.own.lease
    assert lease is not None
    lease.confirmed_ms -= driver.core.settings.timeout_ms * 6 // 10
    assert lease.suspension_time_ms() < driver.now_ms
    assert not group.is_stalled(driver.now_ms)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells it")
def test_the_system_tells_how_much_has_arrived() -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as near,
        server.accept()[0] as far,
    ):
        before = delivered_bytes(near.fileno())
        near.sendall(bytes(10_000))
        far.recv(10_000, socket.MSG_WAITALL)
        far.sendall(b"x")  # It carries the acknowledgement.
        near.recv(1)
        assert delivered_bytes(near.fileno()) - before == 10_000
    assert delivered_bytes(-1) == 0

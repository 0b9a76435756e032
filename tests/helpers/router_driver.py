"""Drives a session core against a model cluster in simulated time. Delays, split frames and lost connections
all come from one seed."""

from __future__ import annotations

import heapq
import random
import struct
from collections.abc import Callable
from typing import Any

from quorate.primitives.handles.reference import Reference
from quorate.primitives.types.counter.machine import QueryOp
from quorate.primitives.types.lock.machine import Op as LockOp
from quorate.primitives.wire.ids import GroupId
from quorate.primitives.wire.records import Answer
from quorate.router.session.calls import Call
from quorate.router.session.core import SessionCore
from quorate.router.session.leasing.leases import LeaseClock
from quorate.router.session.settings import SessionSettings
from tests.helpers.router_model import ModelCluster, ModelConnection

COUNTER = 17
LOCK = 18
MAP = 16
_NUMBER = struct.Struct(">q")
_RESTLESS_MS_MAX = 20
"""A session spins if it asks for an immediate poll in more than this many milliseconds in a row."""


class Driver:
    """A session core, a cluster, and their common clock."""

    def __init__(
        self,
        cluster: ModelCluster,
        *,
        seed: int = 0,
        settings: SessionSettings | None = None,
        addresses: tuple[str, ...] = ("node1:1",),
        delay_ms: tuple[int, int] = (1, 3),
        token: Callable[[str], str] | None = None,
        identity: str = "",
    ) -> None:
        self.random = random.Random(seed)
        self.cluster = cluster
        self.now_ms = 1000
        self.core = SessionCore(
            self.random.randbytes(16),
            list(addresses),
            self.random,
            settings=settings or SessionSettings(),
            token=token,
            identity=identity,
        )
        self.delay_ms = delay_ms
        self._sends_early = seed % 2 == 1
        self.unreachable: set[int] = set()
        """Nodes that cannot be dialed."""
        self.deaf: set[int] = set()
        """Nodes that stay connected but neither read nor answer."""
        self.frozen: dict[int, list[Callable[[], None]]] = {}
        """By node whose process is stopped, but stays connected: what happens there once it goes on."""
        self.silent: set[int] = set()
        """Connections that carry nothing in either direction."""
        self.connections: dict[int, ModelConnection] = {}
        self.outcomes: list[Call] = []
        self.lost: list[LeaseClock] = []
        self.waiters: dict[Call, Callable[[Call], None]] = {}
        self._events: list[tuple[int, int, Callable[[], None]]] = []
        self._count = 0
        self._restless_ms: set[int] = set()
        self._arrivals: dict[tuple[int, str], int] = {}

    def at(self, delay_ms: int, event: Callable[[], None]) -> None:
        self._count += 1
        heapq.heappush(self._events, (self.now_ms + delay_ms, self._count, event))

    def _later(self, connection: int, way: str, event: Callable[[], None]) -> None:
        """The last delivery time of each connection and direction, which keeps frames in order."""
        arrival = self.now_ms + self.random.randint(*self.delay_ms)
        arrival = max(arrival, self._arrivals.get((connection, way), 0))
        self._arrivals[connection, way] = arrival
        self.at(arrival - self.now_ms, event)

    def run(self, until: Callable[[], bool], limit_ms: int = 60_000) -> None:
        """Runs until ``until`` returns True. Fails the test after ``limit_ms``."""
        end_ms = self.now_ms + limit_ms
        self.poll()
        while not until():
            assert self.now_ms < end_ms, "nothing came of it in time"
            self.step()

    def pass_ms(self, ms: int) -> None:
        """Runs for this long."""
        end_ms = self.now_ms + ms
        reached: list[bool] = []
        self.at(ms, lambda: reached.append(True))
        self.run(lambda: bool(reached) or self.now_ms > end_ms, ms + 1000)

    def stand_still(self, ms: int) -> None:
        """Pauses the client's process for this long. It reads what arrived meanwhile afterwards."""
        self.now_ms += ms
        self.cluster.now_ms = self.now_ms
        self._events = [(max(at, self.now_ms), count, event) for at, count, event in self._events]
        heapq.heapify(self._events)

    def step(self) -> None:
        wake_ms = self._wake_ms
        if self._events and self._events[0][0] <= wake_ms:
            self.now_ms, _, event = heapq.heappop(self._events)
            self.cluster.now_ms = self.now_ms
            event()
        else:
            self.now_ms = max(self.now_ms + 1, wake_ms)
        self.cluster.now_ms = self.now_ms
        self.cluster.tick()
        self.poll()

    def poll(self) -> None:
        while True:
            for connection, data in self.core.send_early(self.now_ms) if self._sends_early else ():
                self._send(connection, data)
            out = self.core.poll(self.now_ms)
            self._wake_ms = out.wake_ms
            self._check_rest()
            for connection, data in out.frames:
                self._send(connection, data)
            for connection in out.close:
                self._closed(connection)
            for connection, address in out.dial:
                self._dial(connection, address)
            self.lost += out.lost
            for call in out.finished:
                self.outcomes.append(call)
                waiter = self.waiters.pop(call, None)
                if waiter is not None:
                    waiter(call)
            if not (out.finished or out.frames or out.close or out.dial):
                return

    def _check_rest(self) -> None:
        """Fails the test if the session spins, or asks to be woken in the past."""
        assert self._wake_ms >= self.now_ms, "the session's wake time is in the past"
        if self._wake_ms > self.now_ms + 1:
            self._restless_ms.clear()
        else:
            self._restless_ms.add(self.now_ms)
            assert len(self._restless_ms) <= _RESTLESS_MS_MAX, "the session spins"

    def _dial(self, connection: int, address: str) -> None:
        node = int(address.removeprefix("node").partition(":")[0])

        def done() -> None:
            if node in self.unreachable:
                self.core.on_disconnected(self.now_ms, connection)
                return
            self.connections[connection] = ModelConnection(
                self.cluster,
                node,
                lambda data: self._reply(connection, data),
                lambda: self._ended(connection),
            )
            self.core.on_connected(self.now_ms, connection)

        self._later(connection, "up", done)

    def _send(self, connection: int, data: bytes) -> None:
        def arrive(part: bytes) -> None:
            model = self.connections.get(connection)
            if model is None or model.node in self.deaf or connection in self.silent:
                return
            if model.node in self.frozen:
                self.frozen[model.node].append(lambda: arrive(part))
            else:
                model.receive(part)

        for part in self._cut(data):
            self._later(connection, "up", lambda part=part: arrive(part))

    def _reply(self, connection: int, data: bytes) -> None:
        def arrive(part: bytes) -> None:
            model = self.connections.get(connection)
            if model is None or connection in self.silent:
                return
            if model.node in self.frozen:
                self.frozen[model.node].append(lambda: arrive(part))
            else:
                self.core.on_received(self.now_ms, connection, part)

        for part in self._cut(data):
            self._later(connection, "down", lambda part=part: arrive(part))

    def _cut(self, data: bytes) -> list[bytes]:
        if len(data) < 2 or self.random.random() < 0.8:
            return [data]
        at = self.random.randrange(1, len(data))
        return [data[:at], data[at:]]

    def _closed(self, connection: int) -> None:
        model = self.connections.pop(connection, None)
        if model is not None:
            model.lost()

    def _ended(self, connection: int) -> None:
        """The node closed the connection."""

        def done() -> None:
            if self.connections.pop(connection, None) is not None:
                self.core.on_disconnected(self.now_ms, connection)

        self._later(connection, "down", done)

    def thaw(self) -> None:
        """Has the frozen nodes go on."""
        frozen, self.frozen = self.frozen, {}
        for event in [event for events in frozen.values() for event in events]:
            self.at(0, event)

    def cut(self, node: int | None = None) -> None:
        """Connections (of a node) break now; everything on its way is lost."""
        for connection, model in list(self.connections.items()):
            if node is None or model.node == node:
                del self.connections[connection]
                model.lost()
                self.core.on_disconnected(self.now_ms, connection)

    # --- Calls ----------------------------------------------------------------------------------------

    def command(self, ref: Reference, op: int, args: list[Any], body: bytes = b"", **options: Any) -> Call:
        return self.core.command(self.now_ms, ref, op, args, body, **options)

    def query(self, ref: Reference, op: int, args: list[Any], **options: Any) -> Call:
        return self.core.query(self.now_ms, ref, op, args, **options)

    def wait(self, *calls: Call, limit_ms: int = 60_000) -> list[Answer | None]:
        """Returns the answers of the calls. Raises the first error."""
        self.run(lambda: all(call.done for call in calls), limit_ms)
        for call in calls:
            if call.error is not None:
                raise call.error
        return [call.answer for call in calls]


def counter(name: str) -> Reference:
    return Reference("", name, COUNTER, 0, None)


def lock(name: str) -> Reference:
    return Reference("", name, LOCK, 0, None)


def spread_map(name: str) -> Reference:
    return Reference("", name, MAP, None, None)


def number(driver: Driver, ref: Reference) -> int:
    """The value of a counter."""
    (answer,) = driver.wait(driver.query(ref, QueryOp.GET, []))
    assert answer is not None
    return int(_NUMBER.unpack(answer.result)[0])


def home(driver: Driver, ref: Reference) -> GroupId:
    """The group of a resolved primitive without partitions."""
    assert ref.primitive is not None
    return driver.cluster.map.group(ref.primitive.slot)


def idle_holder(driver: Driver) -> tuple[LeaseClock, int]:
    """Returns a lease under which only a lock is held, and the node that receives its keepalives."""
    ref = lock("l")
    driver.wait(driver.command(ref, LockOp.ACQUIRE, [], deferred=True))
    lease = driver.core.lease(home(driver, ref))
    assert lease is not None
    lease.hold()
    link = driver.core.groups[home(driver, ref)].link
    assert link is not None and link.node_id is not None
    return lease, link.node_id

"""Watches of a session core in the model cluster."""

from __future__ import annotations

from typing import Any

from quorate.primitives.handles.reference import Reference
from quorate.primitives.handles.watch import StreamEvent
from quorate.primitives.types.counter.machine import Op as CounterOp
from quorate.primitives.types.map.machine import Op
from quorate.primitives.wire.codec import encode_key, encode_value
from quorate.router.session.watching.streams import SessionWatch
from tests.helpers.router_driver import Driver, counter
from tests.helpers.router_model import ModelCluster


def pinned_map(name: str) -> Reference:
    return Reference("", name, 16, 0, None)


def connected(cluster: ModelCluster, **options: Any) -> Driver:
    """A client that is connected to every node."""
    driver = Driver(cluster, addresses=("node1:1", "node2:1", "node3:1"), **options)
    for at in range(12):
        driver.wait(driver.command(counter(f"warm{at}"), CounterOp.ADD, [1]))
    return driver


def put(driver: Driver, ref: Reference, key: str, value: Any = 1) -> Any:
    data = encode_key(key)
    return driver.command(ref, Op.PUT, [data], encode_value(value), key=data)


def watch(driver: Driver, ref: Reference, **options: Any) -> SessionWatch:
    """Starts a watch and waits until it is live."""
    made = driver.core.watches.begin(driver.now_ms, ref, **options)
    driver.run(lambda: made.is_live or made.error is not None)
    return made


def events(driver: Driver, made: SessionWatch) -> list[StreamEvent]:
    """The events in its buffer."""
    found = []
    while (event := driver.core.watches.pop(made)) is not None:
        found.append(event)
    return found


def keys(found: list[StreamEvent]) -> list[str]:
    return [event.key[1:].decode() for event in found]

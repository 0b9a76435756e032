"""Defines the faults of the stream simulator. It adds connection faults to the faults of
``quorate.bench.verify.world``, and omits the faults that need access to a process's internals.

``reset`` breaks a connection, and ``silence`` makes a connection drop all data. With ``refuse_dials`` a node
accepts no connections. With ``stop`` a node gets TERM, hands over its leaderships and restarts.
"""

from __future__ import annotations

from random import Random
from typing import Final

from quorate.bench.verify.streams.cluster import StreamCluster
from quorate.bench.verify.world.faults import KINDS as OF_THE_WORLD
from quorate.bench.verify.world.faults import Course, Kind, Nodes, draw_node, draw_pick
from quorate.bench.verify.world.target import Details

_UNSUPPORTED: Final = frozenset(
    {"freeze", "sleep", "failpoint", "transfer", "transfer_storm", "depose", "burst", "clock_jump"}
)
"""The fault kinds that this simulator omits. Some of them freeze one process or inject a failure inside it,
which is impossible on a shared event loop. The others break the assumptions of leases."""


def _draw_silence(random: Random, nodes: Nodes) -> Details:
    return {"pick": random.randrange(1000), "tells": random.random() < 0.5}


def _reset(cluster: StreamCluster, details: Details) -> Course:
    cluster.internet.reset(details["pick"])
    yield from ()


def _silence(cluster: StreamCluster, details: Details) -> Course:
    """Makes a connection drop all data silently. Half of the time, both ends get a reset later. Otherwise
    they must detect the loss themselves."""
    notify = cluster.internet.lose(details["pick"])
    if notify is not None and details["tells"]:
        yield None
        notify()


def _refuse_dials(cluster: StreamCluster, details: Details) -> Course:
    name = f"n{details['node']}"
    cluster.trace_fault(f"{name} refuses connections")
    cluster.internet.refuse(name, 1)
    yield None
    cluster.trace_fault(f"{name} takes connections again")
    cluster.internet.refuse(name, -1)


def _stop(cluster: StreamCluster, details: Details) -> Course:
    node = details["node"]
    if not cluster.is_up(node):
        return
    cluster.stop(node)
    yield None
    cluster.ensure_up(node)


DEFINITIONS: Final = {
    **{name: kind for name, kind in OF_THE_WORLD.items() if name not in _UNSUPPORTED},
    "reset": Kind(draw_pick, _reset),
    "silence": Kind(_draw_silence, _silence),
    "refuse_dials": Kind(draw_node, _refuse_dials),
    "stop": Kind(draw_node, _stop),
}
KINDS: Final = tuple(DEFINITIONS)
"""The names of all fault kinds. By default, a run draws from all of them."""

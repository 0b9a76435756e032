"""Defines the kinds of faults. For each kind, one function picks random parameters and another injects the
fault.

Processes: ``crash``, ``crash_minority`` and ``crash_all`` kill processes, and may lose their last unsynced
writes. ``freeze`` acts like SIGSTOP, and ``sleep`` is a longer freeze. ``failpoint`` kills a process at one
of the points in ``failpoints.py``.

Network:

- ``isolate``, ``split``, ``one_way``: cut off a node, a minority, or one direction of a link
- ``deaf``: a node receives nothing, or no other node receives its messages
- ``bridge``: the cluster splits in two, and only one node reaches both sides
- ``lasting_cut``: one of the cuts above, which begins early and lasts until the run heals
- ``ring``: each node reaches a different majority
- ``flap``: links are cut and opened again and again; ``clog``: they stall, and then everything arrives
- ``weather``: delays, losses, duplicates, reordering and broken connections

Disks:

- ``slow_sync``: syncs are slow; ``stall_sync``: syncs hang; ``sync_failure``: a sync fails, stopping the node
- ``refuse``: writes are refused; ``full_disk``: writes are refused for a long time
- ``hung_disk``: syncs hang, and soon writes are refused. This fault outlasts all others, and every call must
  complete while it lasts
- ``damage``: the node refuses to serve until its disk is repaired

Clocks: ``clock`` makes a clock run up to half a percent fast or slow. ``clock_jump`` moves a clock forward by
up to a minute. No fault changes the wall-clock time, since replicated state does not depend on it.

Clients and leaders:

- ``client``: a client pauses, loses its connections, or dies
- ``burst``: up to 12 more callers that never pause
- ``transfer``: a leader transfers its leadership; ``transfer_storm``: leaders do so repeatedly
- ``depose``: a leader transfers its leadership, receives nothing more, and does not learn of its successor

Changes of the cluster, which healing does not undo (``operator.py``):

- ``join``, ``leave``: a node joins or leaves; ``lose``: it loses its disk, and another takes its place
- ``move``: slots move; ``new_group``: a new group gets slots; ``merge``: a group is emptied and removed
- ``upgrade``: nodes move from the previous release to the current one, with occasional rollbacks, and then
  the feature level is raised (``releases.py``)

A new kind needs a function that draws its parameters, a *course*, and a line in :data:`KINDS`. A course is a
generator that injects the fault. It then yields the delay until its next step, in milliseconds, or None if it
has no further step. The simulator sends it True to run the next step, or False to end the fault. A fault that
needs no end just returns.

A course acts on the cluster only through ``Target`` in ``target.py``.

If slots move and nothing fails, no client may lose a lease. ``--names 3000 --faults move,new_group,merge``
tests that with many names.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass
from random import Random
from typing import Any, Final

from quorate.bench.verify.world.clock import PPM
from quorate.bench.verify.world.failpoints import POINTS
from quorate.bench.verify.world.network import Weather
from quorate.bench.verify.world.target import CLOCK_DRIFT_PPM_MAX, QUICK_SYNC_MS, Details, Pairs, Target
from quorate.primitives.wire.ids import NodeId

Course = Generator[int | None, bool]
Nodes = Sequence[NodeId]


@dataclass(frozen=True, slots=True)
class Kind:
    """One kind of fault."""

    draw: Callable[[Random, Nodes], Details]
    course: Callable[[Any, Details], Course]
    """The generator function that injects the fault. It receives the simulator's :class:`Target` and the
    parameters that ``draw`` returned."""
    is_usual: bool = True
    """Whether seeds choose this kind by default."""
    in_bare: bool = True
    """Whether this kind also works on bare replicas, without engine and clients."""
    times: int = 1
    """A multiplier for the duration of faults of this kind."""


# --- Parameters ---------------------------------------------------------------------------------------


def _pick_minority(random: Random, nodes: Nodes) -> list[NodeId]:
    return sorted(random.sample(nodes, random.randint(1, max(1, (len(nodes) - 1) // 2))))


def draw_node(random: Random, nodes: Nodes) -> Details:
    """Draws a node."""
    return {"node": random.choice(nodes)}


def _draw_minority(random: Random, nodes: Nodes) -> Details:
    return {"nodes": _pick_minority(random, nodes)}


def _both_ways(side: Nodes, other_side: Nodes) -> list[tuple[NodeId, NodeId]]:
    return [pair for a in side for b in other_side for pair in ((a, b), (b, a))]


def _draw_isolation(random: Random, nodes: Nodes) -> Details:
    node = random.choice(nodes)
    return {"pairs": _both_ways([node], [other for other in nodes if other != node])}


def _draw_split(random: Random, nodes: Nodes) -> Details:
    side = _pick_minority(random, nodes)
    return {"pairs": _both_ways(side, [node for node in nodes if node not in side])}


def _draw_direction(random: Random, nodes: Nodes) -> Details:
    sender, receiver = random.sample(nodes, 2)
    return {"pairs": [(sender, receiver)]}


def _draw_deafness(random: Random, nodes: Nodes) -> Details:
    """Draws the links to cut so that one node receives nothing, or the others receive nothing from it."""
    node, can_receive = random.choice(nodes), random.random() < 0.5
    others = [other for other in nodes if other != node]
    return {"pairs": [(node, other) if can_receive else (other, node) for other in others]}


def _draw_bridge(random: Random, nodes: Nodes) -> Details:
    """Draws the links to cut so that only one node connects two sides."""
    order = random.sample(nodes, len(nodes))
    half = (len(nodes) - 1) // 2
    return {"pairs": _both_ways(order[:half], order[half + 1 :])}


def _draw_ring(random: Random, nodes: Nodes) -> Details:
    """Draws the links to cut so that only neighbours in a ring stay connected. Each node then reaches a
    different majority. With three nodes, all links in one direction around the ring are cut."""
    order = random.sample(nodes, len(nodes))
    count = len(order)
    if count == 3:
        return {"pairs": [(order[index], order[(index + 1) % 3]) for index in range(3)]}
    return {
        "pairs": [
            (order[a], order[b])
            for a in range(count)
            for b in range(count)
            if a != b and (a - b) % count not in (1, count - 1)
        ]
    }


def _draw_flapping(random: Random, nodes: Nodes) -> Details:
    shape = random.choice((_draw_isolation, _draw_split, _draw_direction, _draw_bridge))
    return {"pairs": shape(random, nodes)["pairs"], "gap_ms": random.choice((15, 60, 250, 700))}


def _draw_lasting_cut(random: Random, nodes: Nodes) -> Details:
    shapes = (_draw_isolation, _draw_split, _draw_direction, _draw_deafness, _draw_bridge)
    return random.choice(shapes)(random, nodes)


def _draw_clog(random: Random, nodes: Nodes) -> Details:
    return random.choice((_draw_direction, _draw_direction, _draw_isolation, _draw_deafness))(random, nodes)


def _draw_weather(random: Random, nodes: Nodes) -> Details:
    return {
        "delay_ms": random.choice((3, 20, 200)),
        "drop": random.choice((0, 10, 100, 300)),
        "double": random.choice((0, 30, 200)),
        "overtake": random.choice((0, 30, 200)),
        "reset": random.choice((0, 0, 2, 20)),
    }


def _draw_slow_sync(random: Random, nodes: Nodes) -> Details:
    return {"node": random.choice(nodes), "slow_ms": random.choice((20, 150, 500))}


def _draw_hung_disk(random: Random, nodes: Nodes) -> Details:
    return {"node": random.choice(nodes), "buffered": random.choice((0, 20, 1000))}


def _draw_clock_rate(random: Random, nodes: Nodes) -> Details:
    drift = random.randint(-CLOCK_DRIFT_PPM_MAX, CLOCK_DRIFT_PPM_MAX)
    return {"node": random.choice(nodes), "rate_ppm": PPM + drift}


def _draw_clock_jump(random: Random, nodes: Nodes) -> Details:
    return {"node": random.choice(nodes), "jump_ms": random.choice((200, 3000, 60_000))}


def _draw_failpoint(random: Random, nodes: Nodes) -> Details:
    point = random.choice(sorted(POINTS))
    return {"node": random.choice(nodes), "point": point, "hits": random.choice((1, 1, 2, 5, 20))}


def _draw_transfer(random: Random, nodes: Nodes) -> Details:
    return {"pick": random.randrange(1000), "to": random.choice(nodes)}


def _draw_transfer_storm(random: Random, nodes: Nodes) -> Details:
    order = [random.choice(nodes) for _ in range(7)]
    return {"pick": random.randrange(1000), "to": order, "gap_ms": random.choice((5, 40, 200))}


def _draw_client_fault(random: Random, nodes: Nodes) -> Details:
    how = random.choice(("pause", "pause", "drop", "disconnect", "isolate", "die"))
    lengths = {"pause": (200, 1500, 8000), "isolate": (500, 3000, 9000), "die": (10, 300, 1000)}
    length = random.choice(lengths.get(how, (0,)))
    return {"pick": random.randrange(1000), "how": how, "length_ms": length}


def _draw_burst(random: Random, nodes: Nodes) -> Details:
    return {"clients": random.choice((2, 5, 12)), "length_ms": random.choice((100, 300, 1000))}


def draw_pick(random: Random, nodes: Nodes) -> Details:
    """Draws a number that later selects the fault's victim. The victim cannot be chosen now, because the
    candidates are known only when the fault begins."""
    return {"pick": random.randrange(1000)}


# --- Courses ------------------------------------------------------------------------------------------


def _crash(target: Target, details: Details) -> Course:
    crashed = [node for node in details.get("nodes", target.nodes) if target.is_up(node)]
    for node in crashed:
        target.crash(node)
    yield None
    for node in crashed:
        target.ensure_up(node)


def _crash_one(target: Target, details: Details) -> Course:
    return _crash(target, {"nodes": [details["node"]]})


def _get_pairs(details: Details) -> Pairs:
    return [(one, other) for one, other in details["pairs"]]


def _format_pairs(pairs: Pairs) -> str:
    return " ".join(f"{one}>{other}" for one, other in pairs)


def _cut(target: Target, details: Details) -> Course:
    pairs = _get_pairs(details)
    target.trace_fault(f"cut {_format_pairs(pairs)}")
    target.block(pairs)
    yield None
    target.trace_fault(f"open {_format_pairs(pairs)}")
    target.unblock(pairs)


def _clog_links(target: Target, details: Details) -> Course:
    pairs = _get_pairs(details)
    target.trace_fault(f"clog {_format_pairs(pairs)}")
    target.clog(pairs)
    yield None
    target.trace_fault(f"all arrives {_format_pairs(pairs)}")
    target.unblock(pairs)


def _flap(target: Target, details: Details) -> Course:
    is_active = True
    while is_active:
        cut = _cut(target, details)
        next(cut)
        is_active = yield details["gap_ms"]
        next(cut, None)
        if is_active:
            is_active = yield details["gap_ms"]


def _degrade_network(target: Target, details: Details) -> Course:
    chances = {key: value for key, value in details.items() if key != "delay_ms"}
    weather = Weather(delay_ms=(1, details["delay_ms"]), **chances)
    target.trace_fault(f"weather {weather}")
    target.set_weather(weather)
    yield None
    target.trace_fault("weather clears")
    target.set_weather(Weather())


def _slow_sync(target: Target, details: Details) -> Course:
    node, slow_ms = details["node"], details["slow_ms"]
    target.trace_fault(f"node {node} syncs in up to {slow_ms} ms")
    target.set_sync_delay(node, (slow_ms // 4, slow_ms))
    yield None
    target.set_sync_delay(node, QUICK_SYNC_MS)


def _stall_sync(target: Target, details: Details) -> Course:
    node = details["node"]
    target.trace_fault(f"node {node}'s syncs stall")
    target.disks[node].set_stalled(True)
    yield None
    target.trace_fault(f"node {node}'s syncs go on")
    target.disks[node].set_stalled(False)


def _hang(target: Target, details: Details) -> Course:
    node = details["node"]
    target.trace_fault(f"node {node}'s disk hangs")
    disk = target.disks[node]
    full_at = disk.written + details["buffered"]
    is_active = True
    while is_active:  # Reapply the fault, because the end of another one may repair the disk.
        disk.set_stalled(True)
        disk.refusing = disk.written >= full_at
        is_active = yield 100
    target.trace_fault(f"node {node}'s disk returns")
    disk.refusing = False
    disk.set_stalled(False)


def _refuse(target: Target, details: Details) -> Course:
    node = details["node"]
    target.trace_fault(f"node {node} refuses writes")
    target.disks[node].refusing = True
    yield None
    target.trace_fault(f"node {node} takes writes again")
    target.disks[node].refusing = False


def _sync_failure(target: Target, details: Details) -> Course:
    node = details["node"]
    target.trace_fault(f"node {node}'s next sync fails")
    target.disks[node].sync_fails = True
    yield None
    target.ensure_up(node)


def _damage(target: Target, details: Details) -> Course:
    """Damages a node's disk, so that the node refuses to start until the disk is repaired."""
    node = details["node"]
    target.trace_fault(f"node {node}'s disk is damaged")
    target.set_damaged(node, True)
    if target.is_up(node):
        target.crash(node)
    target.restart(node)
    yield None
    target.trace_fault(f"node {node}'s disk is put right")
    target.set_damaged(node, False)
    target.ensure_up(node)


def _drift(target: Target, details: Details) -> Course:
    node, rate_ppm = details["node"], details["rate_ppm"]
    target.trace_fault(f"node {node}'s clock runs at {rate_ppm} ppm")
    target.clocks[node].set_rate(rate_ppm)
    yield None
    target.clocks[node].set_rate(PPM)


def _jump_once(target: Target, details: Details) -> Course:
    node, jump_ms = details["node"], details["jump_ms"]
    target.trace_fault(f"node {node}'s clock jumps by {jump_ms} ms")
    target.clocks[node].jump(jump_ms)
    target.jumped_ms[node] += jump_ms
    yield from ()


def _freeze(target: Target, details: Details) -> Course:
    node = details["node"]
    if node in target.frozen or not target.is_up(node):
        return
    target.trace_fault(f"node {node} stands still")
    pairs = _both_ways([node], [other for other in target.nodes if other != node])
    target.set_frozen(node, True)
    target.block(pairs)
    yield None
    target.trace_fault(f"node {node} goes on")
    target.unblock(pairs)
    target.set_frozen(node, False)


def _die_at_failpoint(target: Target, details: Details) -> Course:
    node = details["node"]
    target.trace_fault(f"node {node} will die at {details['point']}, time {details['hits']}")
    target.failpoints.arm(node, details["point"], details["hits"])
    yield None
    target.failpoints.disarm(node)
    target.ensure_up(node)


def _transfer_once(target: Target, details: Details) -> Course:
    target.transfer(details["pick"], details["to"])
    yield from ()


def _transfer_repeatedly(target: Target, details: Details) -> Course:
    pick, successors = details["pick"], details["to"]
    is_active = True
    while is_active:
        target.transfer(pick, successors[pick % len(successors)])
        pick += 1
        is_active = yield details["gap_ms"]


def _depose(target: Target, details: Details) -> Course:
    """Makes a leader transfer its leadership. Then blocks all traffic to the old leader, so that it does not
    learn of the new leader."""
    node = target.transfer(details["pick"], details["to"])
    if node is None:
        return
    pairs = [(other, node) for other in target.nodes if other != node]
    yield from _cut(target, {"pairs": pairs})


def _disturb_client(target: Target, details: Details) -> Course:
    target.disturb_client(details)
    yield from ()


def _overload(target: Target, details: Details) -> Course:
    target.burst(details["clients"], details["length_ms"])
    yield from ()


def _make_change_kind(kind: str) -> Kind:
    """Returns the fault kind for a lasting change of the cluster, which healing does not undo."""

    def course(target: Target, details: Details) -> Course:
        target.change(kind, details["pick"])
        yield from ()

    return Kind(draw_pick, course, is_usual=False, in_bare=False)


MOVES: Final = ("move", "new_group", "merge")
"""The fault kinds that only move slots between groups, without making anything fail."""
CHANGES: Final = ("join", "leave", "lose", *MOVES)
"""Kinds that change the cluster itself while it serves: nodes, groups and the owners of slots."""
UPGRADE: Final = "upgrade"
"""The name of the fault kind that starts the cluster on the previous release, and upgrades it node by node to
the current release."""
HUNG_DISK: Final = "hung_disk"
LASTING_CUT: Final = "lasting_cut"
KINDS: Final[dict[str, Kind]] = {
    "crash": Kind(draw_node, _crash_one),
    "crash_minority": Kind(_draw_minority, _crash),
    "crash_all": Kind(lambda random, nodes: {}, _crash),
    "isolate": Kind(_draw_isolation, _cut),
    "split": Kind(_draw_split, _cut),
    "one_way": Kind(_draw_direction, _cut),
    "deaf": Kind(_draw_deafness, _cut),
    "bridge": Kind(_draw_bridge, _cut),
    "ring": Kind(_draw_ring, _cut),
    LASTING_CUT: Kind(_draw_lasting_cut, _cut, is_usual=False, in_bare=False),
    "flap": Kind(_draw_flapping, _flap),
    "clog": Kind(_draw_clog, _clog_links),
    "weather": Kind(_draw_weather, _degrade_network),
    "slow_sync": Kind(_draw_slow_sync, _slow_sync),
    "stall_sync": Kind(draw_node, _stall_sync),
    "refuse": Kind(draw_node, _refuse),
    "full_disk": Kind(draw_node, _refuse, times=5),
    HUNG_DISK: Kind(_draw_hung_disk, _hang, is_usual=False, in_bare=False),
    "sync_failure": Kind(draw_node, _sync_failure),
    "damage": Kind(draw_node, _damage, in_bare=False, times=2),
    "clock": Kind(_draw_clock_rate, _drift),
    "clock_jump": Kind(_draw_clock_jump, _jump_once, is_usual=False),
    "freeze": Kind(draw_node, _freeze),
    "sleep": Kind(draw_node, _freeze, times=10),
    "failpoint": Kind(_draw_failpoint, _die_at_failpoint, in_bare=False, times=3),
    "transfer": Kind(_draw_transfer, _transfer_once, is_usual=False),
    "transfer_storm": Kind(_draw_transfer_storm, _transfer_repeatedly),
    "depose": Kind(_draw_transfer, _depose),
    "client": Kind(_draw_client_fault, _disturb_client, in_bare=False),
    "burst": Kind(_draw_burst, _overload, in_bare=False),
    **{kind: _make_change_kind(kind) for kind in (*CHANGES, UPGRADE)},
}
"""All kinds of faults, by name. ``clock_jump`` breaks the assumptions of leases, so it is used only with
workloads that have no leases."""
DEFAULT_KINDS: Final = tuple(name for name, kind in KINDS.items() if kind.is_usual)

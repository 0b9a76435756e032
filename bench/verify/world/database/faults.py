"""Defines the kinds of faults for a cluster that stores its data in PostgreSQL.
``quorate.bench.verify.world.faults`` explains how to add a kind.

- ``stop``: a process gets TERM
- ``failpoint``: the writer dies partway through a message, a store copy or a repair, or just after a commit
  or a takeover
- ``cut_off``: a process cannot reach the database; its requests arrive when the cut ends
- ``depose``: the active process is cut off, and new clients connect while a standby takes over
- ``slow_database``: statements are delayed; ``outage``: the database is down
- ``lost_statements``: requests and answers are lost, and statements commit after their process got an error
- ``stall_replica``: commits become visible, are not replicated, and are reported as errors
- ``dump``: a database dump, which must contain a complete copy of the store
- ``sync_failover``: loses what was not replicated; ``async_failover``: also loses up to 200 replicated
  records
- ``split_failover``: the active process is cut off, and a standby takes over; a failover loses that takeover,
  and then only the previous active process reaches the database
- ``drain``: a process gets TERM around the start of a switchover, which loses nothing

The other kinds are shared with simulations of Raft clusters. In a run without the last three kinds, the
processes run with ``--database-failover lossless``.
"""

from __future__ import annotations

from dataclasses import replace
from random import Random
from typing import Final

from quorate.bench.verify.world.database.cluster import DatabaseCluster
from quorate.bench.verify.world.database.connection import Quality
from quorate.bench.verify.world.faults import KINDS, Course, Kind, Nodes, draw_node
from quorate.bench.verify.world.target import Details
from quorate.primitives.errors import InvariantViolation
from quorate.primitives.wire.ids import NodeId

ASYNC_FAILOVER: Final = "async_failover"
CHECKED_KINDS: Final = frozenset((ASYNC_FAILOVER, "split_failover", "drain"))
"""The kinds for which the processes must check failovers, as they do by default."""
POINTS: Final = {
    "committed": "a record has entered the journal, and its writer is not told",
    "taken_over": "that record is a takeover",
    "in_message": "it has a part of a message, and more must follow",
    "copy_begun": "it begins a copy",
    "in_copy": "a copy has begun, and is not whole",
    "repairing": "it is sent again after a failover",
}
"""For each failpoint name, the state in which the process dies."""


def _draw_nothing(random: Random, nodes: Nodes) -> Details:
    return {}


def _draw_failpoint(random: Random, nodes: Nodes) -> Details:
    return {"point": random.choice(sorted(POINTS)), "hits": random.choice((1, 1, 2, 5))}


def _draw_depose_delay(random: Random, nodes: Nodes) -> Details:
    return {"after_ms": random.choice((1100, 1300, 2100, 2400))}


def _draw_slowness(random: Random, nodes: Nodes) -> Details:
    return {"delay_ms": random.choice((20, 150, 700))}


def _draw_losses(random: Random, nodes: Nodes) -> Details:
    return {name: random.choice((0, 10, 100, 300)) for name in ("lost_requests", "lost_answers", "late")}


def _draw_sync_failover(random: Random, nodes: Nodes) -> Details:
    return {"stall_ms": random.choice((0, 20, 300)), "down_ms": random.choice((0, 100, 1500))}


def _draw_async_failover(random: Random, nodes: Nodes) -> Details:
    return {**_draw_sync_failover(random, nodes), "records": random.choice((1, 3, 20, 200))}


def _draw_split_failover(random: Random, nodes: Nodes) -> Details:
    return {"after_ms": random.choice((100, 500, 1500))}


def _draw_drain(random: Random, nodes: Nodes) -> Details:
    return {
        **draw_node(random, nodes),
        "lead_ms": random.choice((0, 0, 10, 40, 500)),
        "down_ms": random.choice((100, 2000, 4000)),
    }


def _stop(target: DatabaseCluster, details: Details) -> Course:
    if target.is_up(details["node"]):
        target.terminate(details["node"])
        yield None
        target.start_again(details["node"])


def _die_at_failpoint(target: DatabaseCluster, details: Details) -> Course:
    """Arms a failpoint in every running process. Only the writer reaches failpoints, and any process may be
    the writer."""
    target.trace_fault(f"a process will die at {details['point']}, time {details['hits']}")
    were_up = [node for node in target.nodes if target.is_up(node)]
    for node in were_up:
        target.failpoints.arm(node, details["point"], details["hits"])
    yield None
    for node in were_up:
        target.failpoints.disarm(node)
        target.ensure_up(node)


def _cut_off(target: DatabaseCluster, details: Details) -> Course:
    node, conditions = details["node"], target.conditions
    target.trace_fault(f"node {node} is cut off from the database")
    conditions.cuts[node] += 1
    yield None
    target.trace_fault(f"node {node} reaches the database again")
    conditions.cuts[node] -= 1
    held, conditions.held = conditions.held, []
    for arrive in held:
        arrive()


def _depose(target: DatabaseCluster, details: Details) -> Course:
    """Cuts the active process off from the database. At about the time of the takeover, new clients connect
    to both the old and the new active process."""
    if (node := target.active) is not None:
        cut = _cut_off(target, {"node": node})
        next(cut)
        if (yield details["after_ms"]):
            target.burst(12, 300)
            yield None
        next(cut, None)


def _degrade_link(target: DatabaseCluster, details: Details) -> Course:
    conditions, default_quality = target.conditions, Quality()
    conditions.quality = replace(conditions.quality, **details)
    target.trace_fault(f"statements have {conditions.quality}")
    yield None
    conditions.quality = replace(
        conditions.quality, **{name: getattr(default_quality, name) for name in details}
    )
    target.trace_fault(f"statements have {conditions.quality}")


def _outage(target: DatabaseCluster, details: Details) -> Course:
    target.trace_fault("the database is down")
    target.conditions.outages += 1
    yield details.get("down_ms")
    target.trace_fault("the database is up")
    target.conditions.outages -= 1


def _stall(target: DatabaseCluster, details: Details) -> Course:
    target.trace_fault("the replica stalls")
    target.conditions.stalls += 1
    yield None
    target.trace_fault("the replica goes on")
    target.conditions.stalls -= 1


def _dump(target: DatabaseCluster, details: Details) -> Course:
    """Simulates a database dump, and checks that it contains a complete copy of the store. A dump sees a
    single instant, and takes no lock that blocks the journal."""
    server = target.server
    if server.rows:
        target.trace_fault("a dump begins")
        if server.since(server.head.base, 1)[0].seq != server.head.base:
            raise InvariantViolation(f"a dump lacks record {server.head.base}, the first of the last copy")
        yield None
        target.trace_fault("the dump ends")


def _fail_over(target: DatabaseCluster, details: Details) -> Course:
    """Simulates a database failover. The new primary lacks the unreplicated records, and also the last
    ``records`` replicated records. It keeps the last takeover record."""
    server, is_active = target.server, True
    if details["stall_ms"]:
        target.conditions.stalls += 1
        is_active = yield details["stall_ms"]
        target.conditions.stalls -= 1
    if server.rows:
        last = max(server.replicated - details.get("records", 0), server.last_takeover)
        target.trace_fault(f"the database fails over, with {last} of {len(server.rows)} records")
        server.fail_over(last)
        if is_active:
            yield from _outage(target, details)


def _fail_over_in_split(target: DatabaseCluster, details: Details) -> Course:
    """Simulates two zones that lose each other. One has the primary and a standby, and the other has the
    replica and the active process."""
    writer, server = target.active, target.server
    if writer is None:
        return
    writer_cut = _cut_off(target, {"node": writer})
    next(writer_cut)
    is_active = yield target.settings.takeover_ms + details["after_ms"]
    successor = _find_known_successor(target, writer) if is_active else None
    if successor is None:
        next(writer_cut, None)
        return
    successor_cut = _cut_off(target, {"node": successor})
    next(successor_cut)
    target.trace_fault(f"the database fails over, without the takeover in record {server.last_takeover}")
    target.events["lost takeovers"] += 1
    server.fail_over(server.last_takeover - 1)
    next(writer_cut, None)
    yield None
    next(successor_cut, None)


def _find_known_successor(target: DatabaseCluster, writer: NodeId) -> NodeId | None:
    """Returns the process that has taken over from ``writer``, if ``writer`` saw it alive before. The manual
    lists the lost takeover of an unknown process as a limit."""
    server, successor = target.server, target.active
    if successor is None or successor == writer or not target.is_up(writer):
        return None
    roles, successor_roles = target.processes[writer].roles, target.processes[successor].roles
    state, last, successor_last = roles.journal_state, roles.follower.last, successor_roles.follower.last
    if state is None or last is None or successor_last is None or server.last_takeover == 1:
        return None
    writers = server.rows[server.last_takeover - 2].record.writer, server.head.writer
    is_known = state.head.timeline == server.timeline and any(
        report.id == successor_roles.id and report.silent_ms <= target.settings.gone_ms
        for report in state.reports
    )
    return successor if is_known and writers == (last.writer, successor_last.writer) else None


def _drain(target: DatabaseCluster, details: Details) -> Course:
    """Simulates the drain of a host that has a process and the primary. The process gets TERM ``lead_ms``
    before the primary stops."""
    node, server = details["node"], target.server
    if not (target.is_up(node) and server.rows):
        return
    target.terminate(node)
    if not details["lead_ms"] or (yield details["lead_ms"]):
        target.trace_fault("the primary stops for a switchover")
        target.conditions.outages += 1
        yield details["down_ms"]
        target.trace_fault("the replica is promoted")
        server.fail_over(len(server.rows))
        target.conditions.outages -= 1
    target.start_again(node)


DATABASE_KINDS: Final[dict[str, Kind]] = {
    **{one: KINDS[one] for one in ("crash_all", "freeze", "clock", "clock_jump", "client", "burst")},
    "crash": replace(KINDS["crash"], times=2),
    "sleep": replace(KINDS["sleep"], times=5),
    "stop": Kind(draw_node, _stop),
    "failpoint": Kind(_draw_failpoint, _die_at_failpoint, times=2),
    "cut_off": Kind(draw_node, _cut_off, times=3),
    "depose": Kind(_draw_depose_delay, _depose, times=5),
    "slow_database": Kind(_draw_slowness, _degrade_link),
    "lost_statements": Kind(_draw_losses, _degrade_link),
    "stall_replica": Kind(_draw_nothing, _stall),
    "outage": Kind(_draw_nothing, _outage),
    "dump": Kind(_draw_nothing, _dump, times=3),
    "sync_failover": Kind(_draw_sync_failover, _fail_over),
    ASYNC_FAILOVER: Kind(_draw_async_failover, _fail_over),
    "split_failover": Kind(_draw_split_failover, _fail_over_in_split, times=10),
    "drain": Kind(_draw_drain, _drain, times=5),
}
"""The kinds of faults for a cluster on a database, by name."""

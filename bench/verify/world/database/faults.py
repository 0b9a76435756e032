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

The other kinds are shared with simulations of Raft clusters. In a run without ``async_failover``, the
processes run with ``--database-failover lossless``. Random failovers never lose a takeover record, because
that is known to be unsafe; ``tests/simulation/test_database_scenes.py`` plays that case step by step.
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

ASYNC_FAILOVER: Final = "async_failover"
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
    ``records`` replicated records. It keeps the last takeover record, unless the plan sets
    ``loses_takeover``. The manual lists a lost takeover as a limitation."""
    server, is_active = target.server, True
    if details["stall_ms"]:
        target.conditions.stalls += 1
        is_active = yield details["stall_ms"]
        target.conditions.stalls -= 1
    if server.rows:
        last = max(server.replicated - details.get("records", 0), server.last_takeover)
        if details.get("loses_takeover"):
            last = max(server.last_takeover - 1, 1)
        target.trace_fault(f"the database fails over, with {last} of {len(server.rows)} records")
        server.fail_over(last)
        if is_active:
            yield from _outage(target, details)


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
}
"""The kinds of faults for a cluster on a database, by name."""

"""Clusters that change while they serve: nodes come and go, and slots move between groups, beside faults."""

from __future__ import annotations

import random

import pytest

from quorate.bench.verify.world.faults import MOVES
from quorate.bench.verify.world.outcomes import play
from quorate.bench.verify.world.run import Setting, World
from quorate.bench.verify.world.target import Fault
from quorate.primitives.wire.ids import NodeId
from quorate.shards.replica.system.records import admit_record
from quorate.shards.replica.system.state import NodeState
from tests.helpers.chance import TIMES

FAULTS = ("crash", "isolate", "weather", "transfer_storm", "client")


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("seed", range(2))
def test_clusters_hold_while_nodes_come_and_go(seed: int) -> None:
    changes = ("join", "leave", "lose")
    outcome = play(seed, Setting(workloads=("lock", "machine"), faults=(*changes, *FAULTS), fault_ms=3000))
    assert outcome.violation is None


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("seed", range(2))
def test_clusters_hold_while_slots_move(seed: int) -> None:
    changes = ("move", "new_group", "merge")
    setting = Setting(workloads=("register", "semaphore"), faults=(*changes, *FAULTS), fault_ms=3000)
    outcome = play(seed, setting)
    assert outcome.violation is None


def moves_only(seed: int, count: int, gap_ms: int) -> tuple[Fault, ...]:
    """A plan in which groups come and go, and slots move to and fro."""
    rng = random.Random(seed)
    kinds = ["new_group", "merge", *rng.choices(MOVES, k=count - 2)]
    return tuple(
        Fault(2500 + at * gap_ms, kind, 0, {"pick": rng.randrange(1000)}) for at, kind in enumerate(kinds)
    )


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize(("seed", "names"), [(0, 100), *((seed, 1000) for seed in range(TIMES))])
def test_a_client_whose_keepalives_arrive_loses_nothing_under_any_moves(seed: int, names: int) -> None:
    plan = moves_only(seed, 8, (0, 300, 1200)[seed % 3])
    setting = Setting(
        clients=2, callers=1, names=names, workloads=("lock",), faults=MOVES, fault_ms=plan[-1].at_ms + 100
    )
    assert play(seed, setting, plan=plan).violation is None


@pytest.mark.long("seeds")
@pytest.mark.parametrize("seed", range(2 * TIMES))
def test_commands_in_many_slots_count_once_while_slots_move_and_nodes_fail(seed: int) -> None:
    setting = Setting(clients=2, names=200, workloads=("lock",), faults=(*MOVES, *FAULTS), fault_ms=5000)
    assert play(seed, setting).violation is None


SMALL = Setting(workloads=("counter",), groups=1, clients=2, callers=1, fault_ms=2500, heal_ms=20_000)


def test_a_client_that_was_given_only_lost_nodes_is_started_again() -> None:
    """With this seed, a client is given the address of node 3 alone."""
    trace: list[str] = []
    world = World(12, SMALL, trace.append, plan=())
    lost = NodeId(3)
    world.cluster.set_damaged(lost, True)
    world.heap.at(2000, lambda: world.cluster.retire_node(lost))
    world.run()
    assert any("knows only nodes that are gone" in line for line in trace)


def test_a_client_may_dial_an_admitted_node_before_it_starts() -> None:
    trace: list[str] = []
    world = World(12, SMALL, trace.append, plan=())
    record = admit_record("late", "client-late:1", "peer-late:1", b"store of late", NodeState.ACTIVE)
    world.heap.at(1000, lambda: world.cluster.log(record, 0))
    for at_ms in range(1700, 2500, 100):
        world.heap.at(at_ms, lambda: [client.disconnect() for client in world.clients])
    world.run()
    assert any("dials client-late:1" in line for line in trace)

"""Follower reads by a session core against a model cluster."""

from __future__ import annotations

import random
from collections import Counter
from typing import Any

import pytest

from quorate.primitives.errors import BadPosition
from quorate.primitives.handles.handle import SEQUENTIAL, Causal, ReadLevel, Stale
from quorate.primitives.handles.reference import Reference
from quorate.primitives.types.counter import handle as counters
from quorate.primitives.types.counter.machine import Op as CounterOp
from quorate.primitives.types.counter.machine import QueryOp as CounterQuery
from quorate.primitives.types.map.machine import Op, QueryOp
from quorate.primitives.wire.codec import encode_key
from quorate.primitives.wire.ids import NodeId
from quorate.primitives.wire.records import Answer
from tests.helpers.chance import TIMES
from tests.helpers.local_group import Group
from tests.helpers.local_port import LocalPort
from tests.helpers.router_driver import Driver, counter, home, spread_map
from tests.helpers.router_model import ModelCluster

pytestmark = pytest.mark.slow


def connected(cluster: ModelCluster, *, seed: int = 0) -> Driver:
    """A client that is connected to every node."""
    driver = Driver(cluster, seed=seed, addresses=("node1:1", "node2:1", "node3:1"))
    for at in range(12):
        driver.wait(driver.command(counter(f"warm{at}"), CounterOp.ADD, [1]))
    return driver


def read(driver: Driver, ref: Reference, level: ReadLevel, limit_ms: int = 60_000) -> int:
    call = driver.query(ref, CounterQuery.GET, [], read=level)
    (answer,) = driver.wait(call, limit_ms=limit_ms)
    assert answer is not None
    return int.from_bytes(answer.result, "big", signed=True)


def test_sequential_reads_of_a_client_go_to_one_replica_and_of_many_clients_to_all() -> None:
    cluster = ModelCluster(groups=1)
    served: set[int] = set()
    for seed in range(12):
        driver = connected(cluster, seed=seed)
        read(driver, counter("warm0"), SEQUENTIAL)
        driver.pass_ms(500)
        cluster.served.clear()
        for _ in range(20):
            read(driver, counter("warm0"), SEQUENTIAL)
        assert len(cluster.served) <= 1
        served |= set(cluster.served)
    assert served == {2, 3}  # The other queries went to the leader's replica.


@pytest.mark.interpreted
def test_clients_reads_are_spread_evenly_over_replicas() -> None:
    cluster = ModelCluster(groups=1)
    driver = connected(cluster)
    reads, rng = driver.core._reads, random.Random(1)
    count: Counter[int] = Counter()
    for _ in range(3000):
        reads._context.session_id = rng.randbytes(16)  # type: ignore[misc]
        count[min((NodeId(1), NodeId(2), NodeId(3)), key=reads._rank)] += 1
    assert all(900 < clients < 1100 for clients in count.values())


def follower_of(driver: Driver, ref: Reference) -> int:
    """Returns the follower that serves the client's reads of a group. If that is the leader, moves the
    leadership."""
    cluster, group = driver.cluster, home(driver, ref)
    while True:
        cluster.served.clear()
        read(driver, ref, SEQUENTIAL)
        if cluster.served:
            return next(iter(cluster.served))
        cluster.lead(group, cluster.groups[group].leader % 3 + 1)
        driver.pass_ms(500)


@pytest.mark.parametrize("level", [SEQUENTIAL, Causal(None), Stale(10.0)])
def test_a_read_avoids_a_lagging_replica_and_never_returns_older_state(level: ReadLevel) -> None:
    cluster = ModelCluster()
    driver = connected(cluster)
    ref = counter("c")
    driver.wait(driver.command(ref, CounterOp.ADD, [1]))
    follower = follower_of(driver, ref)
    cluster.lag(home(driver, ref), follower)
    driver.wait(driver.command(ref, CounterOp.ADD, [1]))
    assert read(driver, ref, level) == 2


@pytest.mark.parametrize("level", [SEQUENTIAL, Causal(None), Stale(10.0)])
def test_a_session_that_follows_another_reads_nothing_older(level: ReadLevel) -> None:
    cluster, keys = ModelCluster(), [encode_key(at) for at in range(12)]
    earlier, ref = connected(cluster), spread_map("m")
    earlier.wait(*(earlier.command(ref, Op.PUT, [key], b"\1", key=key) for key in keys))
    for group, state in cluster.groups.items():
        for node in {1, 2, 3} - {state.leader}:
            cluster.lag(group, node)
    earlier.wait(*(earlier.command(ref, Op.PUT, [key], b"\2", key=key) for key in keys))
    for seed in range(1, 5):
        later, ref = Driver(cluster, seed=seed, addresses=("node1:1", "node2:1", "node3:1")), spread_map("m")
        later.core.mark_as_successor()
        for key in keys:
            (answer,) = later.wait(later.query(ref, QueryOp.GET, [key], key=key, read=level))
            assert answer is not None
            assert answer.result.endswith(b"\2")


def test_a_read_may_miss_the_write_of_another_client_unless_given_its_position() -> None:
    cluster = ModelCluster()
    one, other = connected(cluster), connected(cluster, seed=1)
    ref = counter("c")
    theirs = counter("c")
    one.wait(one.command(ref, CounterOp.ADD, [1]))
    assert read(other, theirs, SEQUENTIAL) == 1
    follower = follower_of(other, theirs)
    cluster.lag(home(other, theirs), follower)
    one.wait(one.command(ref, CounterOp.ADD, [1]))
    assert read(other, theirs, SEQUENTIAL) == 1
    position = one.core.position(ref)
    assert position is not None
    assert read(other, theirs, Causal(position)) == 2
    assert read(other, theirs, SEQUENTIAL) == 2


def test_a_position_of_another_primitive_is_an_error_for_its_caller() -> None:
    driver = connected(ModelCluster())
    one, other = counter("c"), counter("d")
    driver.wait(driver.command(one, CounterOp.ADD, [1]), driver.command(other, CounterOp.ADD, [1]))
    position = driver.core.position(one)
    with pytest.raises(BadPosition):
        read(driver, other, Causal(position))


def test_a_stale_read_that_cannot_be_proven_goes_to_the_leader() -> None:
    cluster = ModelCluster()
    driver = connected(cluster)
    ref = counter("c")
    driver.wait(driver.command(ref, CounterOp.ADD, [1]))
    follower = follower_of(driver, ref)
    cluster.lag(home(driver, ref), follower)
    assert read(driver, ref, Stale(0.1)) == 1


def test_a_read_avoids_a_replica_that_does_not_answer() -> None:
    cluster = ModelCluster()
    driver = connected(cluster)
    ref = counter("c")
    driver.wait(driver.command(ref, CounterOp.ADD, [1]))
    follower = follower_of(driver, ref)
    driver.deaf.add(follower)
    assert read(driver, ref, SEQUENTIAL, limit_ms=2500) == 1
    begun_ms = driver.now_ms
    assert read(driver, ref, SEQUENTIAL) == 1
    assert driver.now_ms < begun_ms + 50


def test_reads_work_without_a_leader_while_replicas_are_recent_enough() -> None:
    cluster = ModelCluster()
    driver = connected(cluster)
    ref = counter("c")
    driver.wait(driver.command(ref, CounterOp.ADD, [1]))
    follower_of(driver, ref)
    cluster.lead(home(driver, ref), 0)
    assert read(driver, ref, SEQUENTIAL, limit_ms=500) == 1


def test_a_cancelled_read_leaves_nothing_behind() -> None:
    cluster = ModelCluster()
    driver = connected(cluster)
    ref = counter("c")
    driver.wait(driver.command(ref, CounterOp.ADD, [1]))
    for delay_ms in (0, 1, 2, 5):
        call = driver.query(ref, CounterQuery.GET, [], read=SEQUENTIAL)
        driver.pass_ms(delay_ms)
        driver.core.cancel(driver.now_ms, call)
        driver.pass_ms(50)
        assert call not in driver.outcomes or call.answer is not None
    assert read(driver, ref, SEQUENTIAL) == 1


def test_a_read_creates_no_primitive() -> None:
    driver = connected(ModelCluster())
    assert driver.wait(driver.query(counter("nobody"), CounterQuery.GET, [], read=SEQUENTIAL)) == [None]


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("seed", range(20 * TIMES))
def test_a_client_never_reads_older_state_whichever_replica_answers(seed: int) -> None:
    """Two clients exchange positions while leaders change, replicas lag and connections break."""
    cluster = ModelCluster(groups=2)
    rng = random.Random(seed)
    drivers = [connected(cluster, seed=seed + 1000 * at) for at in range(2)]
    refs = [spread_map("m") for _ in drivers]
    keys = [encode_key(f"k{at}") for at in range(4)]
    for key in keys:
        drivers[0].wait(drivers[0].command(refs[0], Op.PUT, [key], b"\x00", key=key))
    seen: list[dict[bytes, int]] = [dict.fromkeys(keys, 0) for _ in drivers]
    reads = 0
    while reads < 60:
        at = rng.randrange(2)
        driver, ref, key = drivers[at], refs[at], rng.choice(keys)
        driver.now_ms = max(one.now_ms for one in drivers)
        kind = rng.randrange(20)
        if kind < 4:
            (answer,) = driver.wait(driver.command(ref, Op.PUT, [key], b"\x00", key=key))
            assert answer is not None
            seen[at][key] = answer.revision
        elif kind == 4:
            cluster.lead(rng.randrange(1, 3), rng.randrange(1, 4))
        elif kind == 5:
            cluster.lag(rng.randrange(1, 3), rng.randrange(1, 4), rng.randrange(2) == 0)
        elif kind == 6:
            driver.cut(rng.randrange(1, 4))
        else:
            level: ReadLevel = rng.choice((SEQUENTIAL, Stale(5.0)))
            floor = dict(seen[at])
            if kind < 10:
                other = 1 - at
                position = drivers[other].core.position(refs[other])
                if position is not None:
                    level = Causal(position)
                    floor = {key: max(seen[0][key], seen[1][key]) for key in keys}
            (found,) = driver.wait(driver.query(ref, QueryOp.GET, [key], key=key, read=level))
            reads += 1
            revision = value_revision(found)
            assert revision >= floor[key]
            seen[at][key] = max(seen[at][key], revision)


def value_revision(answer: Answer | None) -> int:
    assert answer is not None
    return int.from_bytes(answer.result[:8], "big")


def test_a_client_never_reads_older_state_after_a_slot_moved_to_another_group() -> None:
    cluster = ModelCluster(groups=2)
    driver = connected(cluster)
    ref = counter("c")
    for _ in range(5):
        driver.wait(driver.command(ref, CounterOp.ADD, [1]))
    before = driver.core.position(ref)
    assert before is not None
    owners: Any = [3 - group for group in cluster.map.owners]
    map_ = cluster.map
    moved = type(map_)(
        2, map_.cluster_id, map_.salt, map_.nodes, map_.groups, owners, [2] * len(owners), map_.leaders
    )
    seen = {group: session.seen for group, session in driver.core.groups.items()}
    driver.core._cluster.on_map(driver.now_ms, [], moved.encode())
    after = driver.core.position(ref)
    assert after is not None
    assert after.covers(before)
    now = {group: session.seen for group, session in driver.core.groups.items()}
    assert now == seen, "reads of the new owner's other slots do not wait for a revision of the former one"


@pytest.mark.parametrize("level", ["sequential", 1, Stale, Causal, ReadLevel])
def test_an_invalid_read_level_raises_at_once_and_affects_no_other_call(level: Any) -> None:
    driver = connected(ModelCluster(groups=1))
    with pytest.raises(TypeError, match="read is LINEARIZABLE"):
        driver.query(counter("warm0"), CounterQuery.GET, [], read=level)
    with pytest.raises(TypeError, match="read is LINEARIZABLE"):
        counters.Counter(LocalPort(Group()), "", "warm0", read=level)
    assert read(driver, counter("warm0"), SEQUENTIAL) == 1

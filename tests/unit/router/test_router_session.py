"""The session core against a model cluster: each call takes effect exactly once and in order, while
connections and leaders change."""

from __future__ import annotations

import struct

import pytest

from quorate.primitives.errors import (
    Code,
    Overloaded,
    PermissionDenied,
    ProtocolError,
    TooLarge,
    TypeMismatch,
    UpgradeNeeded,
)
from quorate.primitives.handles.reference import Reference
from quorate.primitives.host.applier import ApplierLimits
from quorate.primitives.levels import LEVEL_MIN
from quorate.primitives.types.counter.machine import Op as CounterOp
from quorate.primitives.types.counter.machine import QueryOp as CounterQuery
from quorate.primitives.types.lock.machine import Op as LockOp
from quorate.primitives.types.lock.machine import QueryOp as LockQuery
from quorate.primitives.types.map.machine import Op, QueryOp
from quorate.primitives.types.queue.handle import Queue
from quorate.primitives.types.queue.machine import Op as QueueOp
from quorate.primitives.types.queue.machine import QueryOp as QueueQuery
from quorate.primitives.wire.codec import encode_key, encode_value
from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.primitives.wire.limits import ANSWERS_STORED_MAX
from quorate.router.client.holds import ATTENDED_PER_SLOT_MAX
from quorate.router.session.delivery.registrations import RegistrationState
from quorate.router.session.settings import SessionSettings
from quorate.router.shardmap import ShardMap
from quorate.router.wire.connection import Capabilities, Negotiated, Welcome, encode_welcome
from quorate.router.wire.frames import FrameKind, encode_control
from tests.helpers.router_driver import Driver, counter, lock, number, spread_map
from tests.helpers.router_model import ModelCluster, RandomFaults

_NUMBER = struct.Struct(">q")
_U64 = struct.Struct(">Q")


@pytest.mark.parametrize("seed", range(12))
def test_each_call_takes_effect_once_while_connections_and_leaders_change(seed: int) -> None:
    cluster = ModelCluster(nodes=3, groups=3)
    faults = RandomFaults(seed, 0.08, ("refused", "lost_before", "lost_after", "silent"))
    cluster.fault = faults
    cluster.forwards = seed % 2 == 0
    addresses = ("node1:1", "node2:1", "node3:1")[: 1 + seed % 3]
    driver = Driver(cluster, seed=seed, addresses=addresses, delay_ms=(1, 20))
    refs = [counter(f"c{at}") for at in range(4)]
    sums: dict[Reference, list[int]] = {ref: [] for ref in refs}
    left = dict.fromkeys(refs, 120)

    def again(ref: Reference) -> None:
        if left[ref]:
            left[ref] -= 1
            call = driver.command(ref, CounterOp.ADD, [1])
            driver.waiters[call] = lambda done: (
                sums[ref].append(_NUMBER.unpack(done.answer.result)[0]),
                again(ref),
            )

    def disturb() -> None:
        if not faults.on:
            return
        what = driver.random.random()
        if what < 0.5:
            driver.cut(driver.random.randrange(1, 4))
        elif what < 0.9:
            driver.cluster.lead(driver.random.randrange(1, 4), driver.random.randrange(0, 4))
        driver.at(driver.random.randrange(10, 300), disturb)

    def heal() -> None:
        faults.on = False
        for group in cluster.groups:
            cluster.lead(group, 1 + (group + seed) % 3)

    for ref in refs:
        for _ in range(6):
            again(ref)
    driver.at(20, disturb)
    driver.at(4000, heal)
    driver.run(lambda: all(len(found) == 120 for found in sums.values()), 120_000)
    assert not [call for call in driver.outcomes if call.error]
    for ref in refs:
        assert sorted(sums[ref]) == list(range(1, 121))
        assert number(driver, ref) == 120


@pytest.mark.parametrize("seed", range(4))
def test_calls_of_one_slot_take_effect_in_the_order_made(seed: int) -> None:
    cluster = ModelCluster()
    cluster.fault = RandomFaults(seed, 0.05, ("refused", "lost_before", "lost_after", "silent"))
    driver = Driver(cluster, seed=seed, settings=SessionSettings(window=16))
    ref = counter("c")
    calls = [driver.command(ref, CounterOp.ADD, [1]) for _ in range(300)]
    driver.at(15, driver.cut)
    driver.at(200, lambda: [cluster.lead(group, 2) for group in cluster.groups])
    answers = driver.wait(*calls)
    assert [_NUMBER.unpack(answer.result)[0] for answer in answers if answer] == list(range(1, 301))


def test_a_query_does_not_create_and_a_command_does() -> None:
    driver = Driver(ModelCluster())
    ref = counter("c")
    before, command = driver.query(ref, CounterQuery.GET, []), driver.command(ref, CounterOp.ADD, [5])
    none, five = driver.wait(before, command)
    assert none is None
    assert five is not None and five.result == _NUMBER.pack(5)
    assert number(driver, ref) == 5


def test_a_name_of_another_type_is_refused_for_its_caller_alone() -> None:
    driver = Driver(ModelCluster())
    driver.wait(driver.command(counter("x"), CounterOp.ADD, [1]))
    wrong = driver.command(lock("x"), LockOp.ACQUIRE, [])
    right = driver.command(counter("x"), CounterOp.ADD, [1])
    driver.run(lambda: wrong.done and right.done)
    assert isinstance(wrong.error, TypeMismatch)
    assert right.error is None


def test_entries_of_a_partitioned_map_are_found_through_any_node() -> None:
    cluster = ModelCluster(nodes=5, groups=8, replicas=3)
    driver = Driver(cluster, addresses=("node5:1",))
    ref = spread_map("m")
    keys = [encode_key(f"key{at}") for at in range(100)]
    calls = [driver.command(ref, Op.PUT, [key], encode_value(at), key=key) for at, key in enumerate(keys)]
    driver.wait(*calls)
    assert len({call.group for call in calls}) > 4
    other = Driver(cluster, seed=1, addresses=("node3:1",))
    answers = other.wait(*[other.query(spread_map("m"), QueryOp.GET, [key], key=key) for key in keys])
    assert all(answer is not None and answer.code == Code.OK for answer in answers)


def test_leaders_are_dialed_when_needed_and_then_asked_directly() -> None:
    cluster = ModelCluster(nodes=3, groups=1)
    cluster.lead(1, 3)
    driver = Driver(cluster)
    driver.pass_ms(100)
    assert {connection.node for connection in cluster.connections} == {1}
    driver.wait(driver.command(counter("c"), CounterOp.ADD, [1]))
    driver.pass_ms(100)
    assert {connection.node for connection in cluster.connections} == {1, 3}
    driver.wait(driver.command(counter("c"), CounterOp.ADD, [1]))
    group = driver.core.groups[GroupId(1)]
    assert group.link is not None and group.link.node_id == 3


def test_a_connection_is_reused_after_a_long_idle_time() -> None:
    cluster = ModelCluster(nodes=3, groups=1)
    cluster.lead(1, 3)
    driver = Driver(cluster)
    ref = counter("c")
    driver.wait(driver.command(ref, CounterOp.ADD, [1]))
    driver.pass_ms(10_000)
    idle = driver.core._routes.nodes[NodeId(1)]
    cluster.lead(1, 1)
    for _ in range(2):  # After the first call, the client knows the new leader.
        driver.wait(driver.command(ref, CounterOp.ADD, [1]))
        driver.pass_ms(1000)
    assert driver.core.groups[GroupId(1)].link is idle
    assert idle.is_up


def test_a_leader_that_cannot_be_dialed_is_reached_through_another_node() -> None:
    cluster = ModelCluster(nodes=3, groups=1)
    cluster.lead(1, 2)
    driver = Driver(cluster)
    driver.unreachable = {2, 3}
    ref = counter("c")
    driver.wait(*[driver.command(ref, CounterOp.ADD, [1]) for _ in range(20)], limit_ms=1000)
    assert number(driver, ref) == 20


def test_a_client_given_one_address_survives_the_loss_of_that_node() -> None:
    cluster = ModelCluster(nodes=3, groups=1)
    cluster.lead(1, 1)
    driver = Driver(cluster)
    ref = counter("c")
    driver.wait(driver.command(ref, CounterOp.ADD, [1]))
    assert {connection.node for connection in cluster.connections} == {1}
    cluster.lead(1, 2)
    driver.unreachable = {1}
    for connection in cluster.connections:
        connection.close()
    driver.wait(driver.command(ref, CounterOp.ADD, [1]), limit_ms=3000)
    assert number(driver, ref) == 2


def test_calls_wait_while_no_node_is_in_reach() -> None:
    driver = Driver(ModelCluster(), addresses=("node1:1", "node2:1"))
    driver.unreachable = {1, 2, 3}
    call = driver.command(counter("c"), CounterOp.ADD, [1])
    driver.pass_ms(20_000)
    assert not call.done
    driver.unreachable = set()
    driver.wait(call, limit_ms=3000)


def test_a_group_that_does_not_answer_is_tried_through_another_node() -> None:
    cluster = ModelCluster(nodes=3, groups=1)
    driver = Driver(cluster)
    ref = counter("c")
    driver.wait(driver.command(ref, CounterOp.ADD, [1]))
    cluster.lead(1, 2)
    stopped = [True]
    cluster.fault = lambda: "silent" if stopped else None
    call = driver.command(ref, CounterOp.ADD, [1])
    driver.at(1000, stopped.clear)
    driver.wait(call, limit_ms=5000)
    assert number(driver, ref) == 2


# --- Called-off calls ---------------------------------------------------------------------------------


def failing(seed: int = 0) -> tuple[ModelCluster, Driver]:
    """A cluster of one group, whose nodes are all connected and have all failed recently."""
    cluster = ModelCluster(groups=1)
    driver = Driver(cluster, seed=seed, addresses=("node1:1",))
    driver.wait(driver.command(counter("c"), CounterOp.ADD, [1]))
    routes = driver.core._routes
    for node in (2, 3):
        driver.core._connections.dial_node(driver.now_ms, NodeId(node))
    driver.run(lambda: len(routes.nodes) == 3)
    for node in (2, 3, 1):
        driver.pass_ms(10)
        routes.avoid(driver.now_ms, GroupId(1), routes.nodes[NodeId(node)])
    return cluster, driver


@pytest.mark.parametrize("seed", range(6))
def test_calls_under_a_lost_lease_are_not_resent_in_a_loop_when_every_node_failed(seed: int) -> None:
    cluster, driver = failing(seed)
    ref, group = counter("c"), driver.core.groups[GroupId(1)]
    cluster.lead(1, 0)
    calls = [driver.command(ref, CounterOp.ADD, [1]) for _ in range(40)]
    driver.run(lambda: group.own.state is RegistrationState.LAPSED)
    cluster.lead(1, 1)
    routes = driver.core._routes
    for link in routes.nodes.values():
        routes.avoid(driver.now_ms, GroupId(1), link)
    before = cluster.operations
    driver.run(lambda: all(call.done for call in calls) or cluster.operations > before + 2000)
    # Calls under way when the leader changes are sent to the new one again.
    assert cluster.operations - before <= 3 * len(calls)
    assert not [call for call in calls if call.error]
    assert number(driver, ref) == 41


def test_after_all_nodes_failed_the_reported_leader_is_tried_first_and_then_the_oldest_failure() -> None:
    _, driver = failing()
    routes, group, now_ms = driver.core._routes, GroupId(1), driver.now_ms
    links = {node: routes.nodes[NodeId(node)] for node in (1, 2, 3)}
    present, tried = links[1], []
    for after_ms in range(1, 7):
        routes.avoid(now_ms + after_ms, group, present)
        picked = {routes.pick(now_ms + after_ms, group, present) for _ in range(20)}
        assert len(picked) == 1
        (link,) = picked
        assert link is not None and {routes.pick(now_ms + after_ms, group, link) for _ in range(20)} == picked
        present = link
        tried.append(link.node_id)
    assert tried == [2, 3, 1, 2, 3, 1]
    routes.leaders[group] = NodeId(3)
    assert routes.pick(now_ms + 7, group, links[2]) is links[3]


def test_cancelling_an_unsent_call_drops_it() -> None:
    driver = Driver(ModelCluster())
    driver.unreachable = {1, 2, 3}
    ref = counter("c")
    dropped, kept = driver.command(ref, CounterOp.ADD, [1]), driver.command(ref, CounterOp.ADD, [10])
    assert driver.core.cancel(driver.now_ms, dropped) is None
    driver.unreachable = set()
    driver.wait(kept)
    assert number(driver, ref) == 10


def test_cancelled_calls_leave_nothing_behind_while_no_node_is_in_reach() -> None:
    driver = Driver(ModelCluster(), settings=SessionSettings(calls_max=10))
    driver.unreachable = {1, 2, 3}
    ref = counter("c")
    for _ in range(1000):
        driver.core.cancel(driver.now_ms, driver.command(ref, CounterOp.ADD, [1]))
    kept = driver.command(ref, CounterOp.ADD, [1])
    driver.unreachable = set()
    driver.wait(kept)
    assert number(driver, ref) == 1


@pytest.mark.parametrize("fault", ["silent", "lost_after", None])
def test_a_cancelled_call_that_was_sent_leaves_no_gap_in_the_numbers(fault: str | None) -> None:
    cluster = ModelCluster()
    driver = Driver(cluster)
    ref = counter("c")
    driver.wait(driver.command(ref, CounterOp.ADD, [100]))
    faults = [fault]
    cluster.fault = lambda: faults.pop() if faults else None
    call = driver.command(ref, CounterOp.ADD, [1])
    driver.poll()
    assert call.sends == 1
    driver.core.cancel(driver.now_ms, call)
    driver.wait(*[driver.command(ref, CounterOp.ADD, [10]) for _ in range(5)])
    assert number(driver, ref) == (150 if fault == "silent" else 151)


def test_a_call_with_carry_on_is_completed_without_its_caller() -> None:
    driver = Driver(ModelCluster())
    ref = counter("c")
    call = driver.command(ref, CounterOp.ADD, [1], carry_on=True)
    driver.core.cancel(driver.now_ms, call)
    driver.wait(call)
    assert number(driver, ref) == 1


def test_a_cancelled_acquire_leaves_neither_waiter_nor_grant() -> None:
    cluster = ModelCluster()
    holder, waiter = Driver(cluster), Driver(cluster, seed=1)
    (grant,) = holder.wait(holder.command(lock("l"), LockOp.ACQUIRE, [], deferred=True))
    assert grant is not None
    waiting = waiter.command(lock("l"), LockOp.ACQUIRE, [], deferred=True)
    waiter.pass_ms(100)
    assert not waiting.done
    withdrawal = waiter.core.cancel(waiter.now_ms, waiting)
    assert withdrawal is not None
    waiter.wait(withdrawal)
    holder.now_ms = waiter.now_ms
    token = _U64.unpack(grant.result)[0]
    holder.wait(holder.command(lock("l"), LockOp.RELEASE, [token]))
    (free,) = holder.wait(holder.query(lock("l"), LockQuery.HOLDER, []))
    assert free is not None and free.code == Code.CONDITION


def test_a_call_whose_right_ends_while_it_waits_takes_nothing() -> None:
    cluster = ModelCluster()
    holder, waiter = Driver(cluster), Driver(cluster, seed=1)
    (grant,) = holder.wait(holder.command(lock("l"), LockOp.ACQUIRE, [], deferred=True))
    assert grant is not None
    waiting = waiter.command(lock("l"), LockOp.ACQUIRE, [], deferred=True)
    waiter.pass_ms(100)
    cluster.fault = lambda: "denied"
    waiter.cut()
    waiter.run(lambda: waiting.done)
    assert isinstance(waiting.error, PermissionDenied)
    waiter.pass_ms(1000)
    cluster.fault = lambda: None
    holder.now_ms = waiter.now_ms
    holder.wait(holder.command(lock("l"), LockOp.RELEASE, [_U64.unpack(grant.result)[0]]))
    (free,) = holder.wait(holder.query(lock("l"), LockQuery.HOLDER, []))
    assert free is not None and free.code == Code.CONDITION


@pytest.mark.parametrize("seed", range(6))
def test_a_grant_that_arrives_during_its_withdrawal_is_released(seed: int) -> None:
    cluster = ModelCluster()
    cluster.fault = RandomFaults(seed, 0.2, ("refused", "lost_before", "lost_after", "silent"))
    driver = Driver(cluster, seed=seed, delay_ms=(1, 30))
    ref = lock("l")
    driver.wait(driver.query(ref, LockQuery.HOLDER, []))
    for _ in range(10):
        call = driver.command(ref, LockOp.ACQUIRE, [], deferred=True)
        driver.pass_ms(driver.random.randrange(0, 90))
        if not call.done:
            withdrawal = driver.core.cancel(driver.now_ms, call)
            if withdrawal is not None:
                driver.wait(withdrawal)
        else:
            assert call.answer is not None
            driver.wait(driver.command(ref, LockOp.RELEASE, [_U64.unpack(call.answer.result)[0]]))
    (free,) = driver.wait(driver.query(ref, LockQuery.HOLDER, []))
    assert free is None or free.code == Code.CONDITION


def test_deferred_calls_delay_no_others_and_are_all_granted() -> None:
    cluster = ModelCluster(groups=1)
    driver = Driver(cluster, settings=SessionSettings(window=8))
    ref = lock("l")
    granted: list[int] = []
    for _ in range(100):
        call = driver.command(ref, LockOp.ACQUIRE, [], deferred=True)
        driver.waiters[call] = lambda done: granted.append(_U64.unpack(done.answer.result)[0])
    for turn in range(100):
        driver.run(lambda turn=turn: len(granted) > turn)
        if turn % 10 == 3:
            driver.cut()
        driver.wait(driver.command(ref, LockOp.RELEASE, [granted[turn]]))
    assert granted == sorted(granted) and len(set(granted)) == 100
    group = cluster.groups[GroupId(1)]
    driver.wait(*[driver.command(ref, LockOp.RELEASE, [1]) for _ in range(2)])
    session = next(iter(group.applier.session_table.alive.values()))
    assert all(dedup.held <= 2 for dedup in session.dedups.values())


FEW_WAITS = SessionSettings(deferred_max=1000)


def with_few_answers() -> ModelCluster:
    """One group, which stores hardly more answers than ``FEW_WAITS`` lets wait."""
    return ModelCluster(groups=1, limits=ApplierLimits(answers_stored_max=FEW_WAITS.deferred_max + 24))


@pytest.mark.parametrize("seen", [0, 500])
@pytest.mark.slow
def test_as_many_cancelled_calls_as_may_wait_leave_room_for_others(seen: int) -> None:
    """The group keeps the answers of granted calls until they are withdrawn, and takes no other command while
    it keeps too many."""
    cluster = with_few_answers()
    taker, other = Driver(cluster, settings=FEW_WAITS), Driver(cluster, seed=1)
    ref = Reference("", "q", Queue.TYPE, 0, None)
    most = FEW_WAITS.deferred_max
    takes = [taker.command(ref, QueueOp.TAKE, [], deferred=True) for _ in range(most)]
    taker.pass_ms(100)
    if seen:
        other.wait(*[other.command(ref, QueueOp.OFFER, [], encode_value("x")) for _ in range(seen)])
        taker.run(lambda: sum(call.done for call in takes) == seen)
    # The answers to these are on their way when the calls are cancelled.
    other.wait(*[other.command(ref, QueueOp.OFFER, [], encode_value("y")) for _ in takes[seen:]])
    withdrawals = [taker.core.cancel(taker.now_ms, call) for call in takes if not call.done]
    taker.wait(*[call for call in withdrawals if call is not None])
    (left,) = taker.wait(taker.query(ref, QueueQuery.SIZE, []))
    assert left is not None and _U64.unpack(left.result)[0] == len(takes) - seen


def test_calls_that_do_not_wait_take_no_room_of_those_that_do() -> None:
    """A queue's offers may stand between its takes."""
    driver = Driver(with_few_answers(), settings=FEW_WAITS)
    ref = Reference("", "q", Queue.TYPE, 0, None)
    driver.wait(driver.command(ref, QueueOp.OFFER, [], encode_value("first")))
    most = FEW_WAITS.deferred_max
    takes = [driver.command(ref, QueueOp.TAKE, [], deferred=True) for _ in range(most - 1)]
    offers = [driver.command(ref, QueueOp.OFFER, [], encode_value("x")) for _ in range(most)]
    takes.append(driver.command(ref, QueueOp.TAKE, [], deferred=True))
    driver.wait(*offers, *takes)
    assert all(call.error is None for call in takes)


def test_the_limits_leave_room_for_the_withdrawal_of_all_calls_that_may_wait() -> None:
    settings = SessionSettings()
    assert settings.deferred_max + ATTENDED_PER_SLOT_MAX + 2 * settings.window < ANSWERS_STORED_MAX


def test_each_thing_has_a_limit_of_its_own_for_the_calls_that_wait() -> None:
    driver = Driver(ModelCluster(), settings=SessionSettings(deferred_a_thing_max=2))
    crowded, other = (Reference("", name, Queue.TYPE, 0, None) for name in "ab")
    takes = [driver.command(crowded, QueueOp.TAKE, [], deferred=True) for _ in range(2)]
    with pytest.raises(Overloaded, match="2 calls that wait for 'a'"):
        driver.command(crowded, QueueOp.TAKE, [], deferred=True)
    driver.command(other, QueueOp.TAKE, [], deferred=True)
    driver.core.cancel(driver.now_ms, takes[0])
    driver.wait(driver.command(crowded, QueueOp.OFFER, [], encode_value(1)), takes[1])
    for _ in range(2):
        driver.command(crowded, QueueOp.TAKE, [], deferred=True)


# --- Bounds and mistakes ------------------------------------------------------------------------------


def test_too_many_calls_under_way_raise_overloaded() -> None:
    driver = Driver(ModelCluster(), settings=SessionSettings(calls_max=5))
    ref = counter("c")
    calls = [driver.command(ref, CounterOp.ADD, [1]) for _ in range(5)]
    with pytest.raises(Overloaded):
        driver.command(ref, CounterOp.ADD, [1])
    driver.wait(*calls)
    driver.wait(driver.command(ref, CounterOp.ADD, [1]))


def test_arguments_over_their_limit_are_refused_at_the_call() -> None:
    with pytest.raises(TooLarge):
        Driver(ModelCluster()).command(counter("c"), CounterOp.ADD, [b"x" * 20_000])


def test_a_command_that_the_group_refuses_uses_up_its_number() -> None:
    driver = Driver(ModelCluster())
    ref = counter("c")
    driver.wait(driver.command(ref, CounterOp.ADD, [1]))
    bad, good = driver.command(ref, 99, []), driver.command(ref, CounterOp.ADD, [1])
    driver.run(lambda: bad.done and good.done)
    assert isinstance(bad.error, UpgradeNeeded)  # What this client sends, its own release knows.
    assert number(driver, ref) == 2


def test_waiting_calls_fail_if_every_address_speaks_another_protocol() -> None:
    driver = Driver(ModelCluster())
    call = driver.command(counter("c"), CounterOp.ADD, [1])
    question = driver.core.node_requests.status(with_hashes=False)
    out = driver.core.poll(driver.now_ms)
    ((connection, address),) = out.dial
    driver.core.on_connected(driver.now_ms, connection)
    driver.core.on_received(driver.now_ms, connection, b"HTTP/1.1 400 Bad Request\r\n\r\n")
    out = driver.core.poll(driver.now_ms)
    assert out.close == [connection]
    assert isinstance(call.error, ProtocolError)
    assert str(call.error).startswith(f"{address} cannot serve this client")
    assert question.error is call.error


@pytest.mark.parametrize(
    ("capabilities", "text"),
    [
        (None, "the client speaks protocol version 2, the node version 3: upgrade the client"),
        (
            Capabilities(3, 4),
            "the client speaks protocol version 2, the node versions 3 to 4: upgrade the client",
        ),
    ],
)
def test_a_node_without_a_common_version_is_an_error_that_names_both_ranges(
    capabilities: Capabilities | None, text: str
) -> None:
    driver = Driver(ModelCluster())
    call = driver.command(counter("c"), CounterOp.ADD, [1])
    ((connection, address),) = driver.core.poll(driver.now_ms).dial
    driver.core.on_connected(driver.now_ms, connection)
    driver.core.poll(driver.now_ms)
    welcome = Welcome(3, bytes(16), 1, bytes(16), 1, capabilities)
    driver.core.on_received(driver.now_ms, connection, encode_welcome(welcome))
    assert driver.core.poll(driver.now_ms).close == [connection]
    assert str(call.error) == f"{address} cannot serve this client: {text}"


def test_a_cluster_below_the_lowest_level_gets_no_request_and_calls_name_the_remedy() -> None:
    cluster = ModelCluster()
    cluster.level = LEVEL_MIN - 1
    cluster.operation = lambda *_: pytest.fail("the client has sent a request")
    driver = Driver(cluster)
    calls = [driver.command(counter("c"), CounterOp.ADD, [1]), driver.core.node_requests.status(False)]
    driver.run(lambda: all(call.done for call in calls))
    for call in calls:
        assert isinstance(call.error, UpgradeNeeded) and not call.sends
        assert f"level {LEVEL_MIN - 1}" in str(call.error) and "`quorate cluster upgrade`" in str(call.error)
    assert not driver.core.is_connected and driver.core.shard_map is None
    cluster.level = LEVEL_MIN
    del cluster.operation
    driver.run(lambda: driver.core.is_connected)
    driver.wait(driver.command(counter("c"), CounterOp.ADD, [1]))
    assert number(driver, counter("c")) == 1


def test_a_node_that_has_not_applied_an_upgrade_yet_serves_a_client_that_knows_of_it() -> None:
    cluster = ModelCluster()
    driver = Driver(cluster)
    driver.wait(driver.command(counter("c"), CounterOp.ADD, [1]))
    cluster.level = LEVEL_MIN - 1
    driver.cut()
    assert number(driver, counter("c")) == 1


def test_a_client_works_at_nodes_that_also_speak_later_versions() -> None:
    cluster = ModelCluster()
    cluster.capabilities = Capabilities(1, 4, ("something",))
    driver = Driver(cluster)
    driver.wait(driver.command(counter("c"), CounterOp.ADD, [1]))
    assert {link.protocol.negotiated for link in driver.core._routes.nodes.values()} == {Negotiated(2)}


def test_large_values_and_many_of_them_go_through_in_bounded_frames() -> None:
    cluster = ModelCluster(groups=1)
    driver = Driver(cluster, settings=SessionSettings(link_bytes_max=1 << 20))
    ref = spread_map("m")
    keys = [encode_key(at) for at in range(12)]
    calls = [driver.command(ref, Op.PUT, [key], encode_value(b"x" * 900_000), key=key) for key in keys]
    driver.wait(*calls)
    group = driver.core.groups[GroupId(1)]
    assert group.link is not None and group.link.inflight_bytes == 0


def test_large_values_for_several_groups_of_one_node_go_through_in_bounded_frames() -> None:
    driver = Driver(ModelCluster(nodes=1, groups=4))
    ref = spread_map("m")
    keys = [encode_key(at) for at in range(16)]
    driver.wait(*[driver.command(ref, Op.PUT, [key], encode_value(0), key=key) for key in keys])
    large = encode_value(b"x" * 200_000)
    calls = [driver.command(ref, Op.PUT, [key], large, key=key) for key in keys]
    driver.wait(*calls)
    assert len({call.group for call in calls}) == 4


def _with_nodes(cluster: ModelCluster, whole: ShardMap, *present: int) -> None:
    """Publishes a map in which only these nodes of ``whole`` belong to the cluster."""
    nodes = {node: info for node, info in whole.nodes.items() if node in present}
    groups = {
        group: info._replace(replicas=tuple(replica for replica in info.replicas if replica[1] in present))
        for group, info in whole.groups.items()
    }
    cluster.map = ShardMap(
        cluster.map.version + 1, whole.cluster_id, whole.salt, nodes, groups, whole.owners, whole.epochs
    )


@pytest.mark.parametrize("is_idle", [True, False])
def test_a_client_survives_the_replacement_of_every_node_that_it_knew(is_idle: bool) -> None:
    cluster = ModelCluster(nodes=6, groups=2)
    whole = cluster.map
    _with_nodes(cluster, whole, 1, 2, 3)
    driver = Driver(cluster, addresses=("node1:1",))
    ref = counter("c")
    driver.wait(driver.command(ref, CounterOp.ADD, [1]))
    for gone in (1, 2, 3):
        _with_nodes(cluster, whole, *range(gone + 1, gone + 4))
        for group in cluster.groups:
            cluster.lead(group, gone + 3)
        for _ in range(8):
            driver.pass_ms(5000)
            if not is_idle:
                driver.wait(driver.command(ref, CounterOp.ADD, [1]))
        driver.unreachable.add(gone)
        driver.cut(gone)
    driver.wait(driver.command(ref, CounterOp.ADD, [1]))
    assert number(driver, ref) == (2 if is_idle else 26)


def test_calls_move_at_once_from_a_node_that_stops() -> None:
    cluster = ModelCluster(nodes=3, groups=1)
    driver = Driver(cluster, addresses=("node1:1",))
    ref = counter("c")
    driver.wait(driver.command(ref, CounterOp.ADD, [1]))
    for connection in list(cluster.connections):
        if connection.node == 1:
            connection.send(encode_control(FrameKind.GOODBYE, ["stopping"]))
    cluster.lead(1, 2)
    driver.pass_ms(20)
    driver.unreachable.add(1)
    driver.cut(1)
    begun_ms = driver.now_ms
    driver.wait(driver.command(ref, CounterOp.ADD, [1]))
    assert driver.now_ms - begun_ms < 20


@pytest.mark.parametrize("is_cut", [False, True])
def test_the_shard_map_is_as_new_as_that_of_every_connected_node(is_cut: bool) -> None:
    cluster = ModelCluster(nodes=3, groups=3)
    driver = Driver(cluster, addresses=("node1:1",))
    for name in "abcdefgh":  # Their groups have different leaders.
        driver.wait(driver.command(counter(name), CounterOp.ADD, [1]))
    assert len({connection.node for connection in cluster.connections}) == 3
    old = cluster.map
    cluster.former_maps = {1: old, 2: old}
    cluster.map = ShardMap(
        old.version + 1, old.cluster_id, old.salt, old.nodes, old.groups, old.owners, old.epochs
    )
    call = driver.core.node_requests.shard_map(everywhere=True)
    if is_cut:
        driver.poll()
        driver.cut(2)
    driver.wait(call)
    assert driver.core.shard_map is not None
    assert driver.core.shard_map.version == old.version + 1


@pytest.mark.parametrize("deaf", [1, 2, 3])
@pytest.mark.parametrize("kind", ["status", "map", "every map"])
def test_requests_to_any_node_outlive_one_that_falls_silent(deaf: int, kind: str) -> None:
    cluster = ModelCluster(nodes=3, groups=3)
    driver = Driver(cluster, addresses=("node1:1",))
    for name in "abcdefgh":  # Their groups have different leaders.
        driver.wait(driver.command(counter(name), CounterOp.ADD, [1]))
    driver.deaf.add(deaf)
    begun_ms, requests = driver.now_ms, driver.core.node_requests
    if kind == "status":
        driver.wait(requests.status(False))
    else:
        driver.wait(requests.shard_map(everywhere=kind == "every map"))
    assert driver.now_ms - begun_ms < 15_000


def test_the_cache_of_names_shrinks_to_its_limit_after_a_burst() -> None:
    driver = Driver(ModelCluster(nodes=1, groups=1), settings=SessionSettings(names_max=10))
    driver.wait(driver.command(counter("first"), CounterOp.ADD, [1]))
    for call in [driver.command(counter(f"burst {at}"), CounterOp.ADD, [1]) for at in range(40)]:
        driver.wait(call)
    for at in range(40):
        driver.wait(driver.command(counter(f"later {at}"), CounterOp.ADD, [1]))
    assert len(driver.core._dispatcher.resolver._entries) <= 10

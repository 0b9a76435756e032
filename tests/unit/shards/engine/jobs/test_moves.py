"""Slots that move between groups while clients use them, with every process killed at every step."""

from __future__ import annotations

from itertools import pairwise

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp, decode_listing_page
from quorate.primitives.types.counter.machine import Op as CounterOp
from quorate.primitives.types.lock.machine import Op as LockOp
from quorate.primitives.types.map.machine import Op as MapOp
from quorate.primitives.types.map.machine import QueryOp as MapQuery
from quorate.primitives.wire.ids import CATALOG_ID, GROUP_SLOT, SYSTEM_GROUP, GroupId, NodeId
from quorate.primitives.wire.records import Answer, Close, Query, Read, Type, encode_close, encode_query
from quorate.router.wire.frames import HEADER_BYTES, FrameKind, decode_control, encode_control
from quorate.shards.replica.system.placement import Placement
from tests.unit.shards.engine.jobs.slot_move_engines import A, B, Counting, Filling, Locking, Stage


def test_slots_move_with_their_rows_and_the_numbers_of_sessions() -> None:
    stage = Stage()
    slots = stage.slots_of(A, 3)
    counting = [Counting(stage, slot) for slot in slots]
    for _ in range(3):
        for one in counting:
            one.add()
    stage.move(A, B, slots)
    assert [stage.owners(slot) for slot in slots] == [{B}] * 3
    for one in counting:
        one.add()
        assert one.read() == 4
    stage.move(B, A, slots)
    assert [stage.owners(slot) for slot in slots] == [{A}] * 3
    for one in counting:
        one.add()
        assert one.read() == 5


def test_a_lock_and_those_who_wait_for_it_move_along() -> None:
    stage = Stage()
    (slot,) = stage.slots_of(A, 1)
    holder, waiting = Locking(stage, slot), Locking(stage, slot)
    token = holder.finish(holder.acquire())
    assert token.code == Code.OK
    asked = waiting.acquire()
    stage.run(50)
    stage.begin_move(A, B, [slot])
    for _ in range(200):
        stage.run(5)
        waiting.repeat()
    assert stage.owners(slot) == {B}
    assert asked not in waiting.answers
    assert holder.do(LockOp.RELEASE, int.from_bytes(token.result, "big")).code == Code.OK
    assert waiting.finish(asked).code == Code.OK


def test_a_session_that_falls_silent_after_a_move_loses_its_lock_in_the_new_group() -> None:
    stage = Stage()
    (slot,) = stage.slots_of(A, 1)
    holder = Locking(stage, slot, timeout_ms=3000)
    holder.finish(holder.acquire())
    stage.move(A, B, [slot])
    assert stage.owners(slot) == {B}
    assert holder.is_held()
    stage.run(4000)
    assert not holder.is_held()


def test_keepalives_renew_no_session_that_an_administrator_ended_before_its_slot_moved() -> None:
    stage = Stage()
    (slot,) = stage.slots_of(A, 1)
    holder = Locking(stage, slot, timeout_ms=3000)
    holder.finish(holder.acquire())
    assert stage.ask(A, encode_close(Close(holder.id, holder.number))).code == Code.OK
    stage.move(A, B, [slot])
    assert holder.is_held()
    lease = [B, holder.number, slot, stage.state.shard_map.version]
    asked = encode_control(FrameKind.KEEPALIVE, [1, holder.id, [lease]])[HEADER_BYTES:]
    for _ in range(8):
        stage.client_frame(leader_of(stage, B), 7, FrameKind.KEEPALIVE, asked)
        stage.run(500)
    assert not holder.is_held()


def test_slots_move_in_both_directions_at_the_same_time() -> None:
    stage = Stage()
    there, back = stage.slots_of(A, 8), stage.slots_of(B, 8)
    counting = [Counting(stage, slot) for slot in (there[0], back[0], there[7], back[7])]
    for _ in range(3):
        stage.begin_move(A, B, there[:4])
        stage.begin_move(A, B, there[4:])
        stage.begin_move(B, A, back)
        while not stage.are_settled():
            for one in counting:
                one.add()
        there, back = back, there
    for one in counting:
        one.add()
        assert one.read() == one.count
    stage.check_replicas()


def test_the_names_of_a_group_are_not_listed_while_some_of_its_slots_are_frozen() -> None:
    """Their new owner may have deleted some already."""
    stage = Stage()
    (slot,) = stage.slots_of(A, 1)
    Counting(stage, slot)
    leader = stage.up[leader_of(stage, A)].groups[A]
    args = ["", "", "", 100, 0]
    query = encode_query(
        Query(GROUP_SLOT, 0, CATALOG_ID, 0, Type.CATALOG, CatalogOp.LIST, Read.LINEARIZABLE, 0, args, b"")
    )
    listed: list[int] = []

    def take(answer: Answer) -> None:
        assert answer.code == Code.OK
        assert not leader.applier.slots.frozen
        listed.append(len(decode_listing_page(answer.result)[0]))

    stage.begin_move(A, B, [slot])
    asked = 0
    while not stage.are_settled():
        stage.send(A, query, take)
        asked += 1
        stage.run(1)
    stage.run(100)
    assert len(listed) == asked
    assert set(listed) == {0, 1}


def test_slots_of_a_group_freeze_one_move_after_the_other_with_gaps() -> None:
    """A client's lease is confirmed only while it has nothing in frozen slots."""
    stage = Stage()
    slots = stage.slots_of(A, 6)
    for slot in slots:
        stage.begin_move(A, B, [slot])
    leader = stage.up[leader_of(stage, A)]
    frozen: list[tuple[int, set[int]]] = []
    while not stage.are_settled():
        stage.run(1)
        frozen.append((stage.clock.now_ms, set(leader.groups[A].applier.slots.frozen)))
    assert all(len(moves) <= 1 for _, moves in frozen)
    assert len(set().union(*(moves for _, moves in frozen))) >= 5
    times = [at_ms for at_ms, moves in frozen if moves]
    gaps = [after - before for before, after in pairwise(times) if after - before > 1]
    assert len(gaps) >= 4
    assert min(gaps) >= 200


def test_a_client_far_away_keeps_its_lease_while_many_of_its_slots_move() -> None:
    """It is confirmed between two moves, although its messages take longer than the gap between them."""
    stage = Stage()
    slots = stage.slots_of(A, 10)
    first = Counting(stage, slots[0])
    for one in (first, *(Counting(stage, slot, first.id) for slot in slots[1:])):
        one.add()
    for slot in slots:
        stage.begin_move(A, B, [slot])
    node = leader_of(stage, A)
    frames = stage.to_clients.setdefault((node, 7), [])
    confirmed_ms = [stage.clock.now_ms]
    while not stage.are_settled():
        version = stage.state.shard_map.version
        stage.run(300)  # The keepalive is on its way, with the version that the client knew.
        frames.clear()
        asked = encode_control(FrameKind.KEEPALIVE, [1, first.id, [[A, first.number, GROUP_SLOT, version]]])
        stage.client_frame(node, 7, FrameKind.KEEPALIVE, asked[HEADER_BYTES:])
        while not frames:
            stage.run(5)
        if decode_control(frames[0][HEADER_BYTES:])[0][1]:
            confirmed_ms.append(stage.clock.now_ms)
    gaps = [after - before for before, after in pairwise(confirmed_ms)]
    assert len(gaps) >= 3 and max(gaps) < 1000


def test_no_call_waits_long_while_its_slot_moves_under_load() -> None:
    """The clock is the simulation's: a message takes a millisecond, and computing takes no time."""
    stage = Stage()
    slots = stage.slots_of(A, 2)
    filling, counting = Filling(stage, slots[0]), Counting(stage, slots[1])
    filling.put(400)
    counting.add()
    filling.longest_ms = counting.longest_ms = 0
    stage.begin_move(A, B, slots)
    while not stage.are_settled():
        filling.put(20)
        counting.add()
    assert stage.owners(slots[0]) == {B}
    assert max(filling.longest_ms, counting.longest_ms) < 100
    assert any("they paused for" in line for line in stage.news) and not stage.notes
    filling.check()
    stage.check_replicas()


@pytest.mark.parametrize(
    ("puts", "rows_max"),
    [(2, 480), pytest.param(40, 4400, marks=pytest.mark.long("scenarios"))],
    ids=["paced", "at-full-speed"],
)
def test_a_move_ends_while_a_client_appends_rows_faster_than_they_are_copied(
    puts: int, rows_max: int
) -> None:
    stage = Stage()
    (slot,) = stage.slots_of(A, 1)
    filling = Filling(stage, slot)
    keys: list[bytes] = []

    def append() -> None:
        for _ in range(puts):
            keys.append(b"\x00%08d" % len(keys))
            filling.send(MapOp.PUT, keys[-1], body=keys[-1] * 4000)
        filling.finish(filling.sequence)

    append()
    stage.begin_move(A, B, [slot])
    while stage.state.shard_map.group(filling.slot) != B:
        # The laps are in proportion to the rows at the start, which waits up to 50 ms for room.
        assert len(keys) < rows_max, "the move does not end"
        append()
    stage.finish_moves()
    for key in keys[::7]:
        assert filling.ask(MapQuery.GET, key).result.endswith(key * 4000)
    stage.check_replicas()


@pytest.mark.interpreted
def test_a_source_leader_that_does_not_know_the_move_yet_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its replica of group 0 lags behind, while its group has applied that the slots are frozen."""
    stage = Stage()
    (slot,) = stage.slots_of(A, 1)
    counting = Counting(stage, slot)
    counting.add()
    old = leader_of(stage, A)
    new = next(node for node in stage.up if node != old)
    placement, refresh = stage.up[new].placement, Placement.refresh
    lags = True
    monkeypatch.setattr(
        Placement,
        "refresh",
        lambda self, system: refresh(self, system) if self is not placement or not lags else False,
    )
    stage.begin_move(A, B, [slot])
    while [move["step"] for move in stage.up[old].moves.describe()] != ["activating"]:
        stage.run(1)
    stage.crash(old)
    stage.turn(new)  # The follower can start an election only once it has applied what is committed.
    while not stage.up[new].groups[A].leads:
        stage.up[new].groups[A].replica.campaign(force=True)
        stage.run(50)
    stage.run(500)
    assert stage.up[new].groups[A].applier.slots.frozen
    assert not stage.owners(slot)
    lags = False
    stage.start(old)
    counting.add()
    stage.finish_moves()
    assert stage.owners(slot) == {B}
    counting.add()


def leader_of(stage: Stage, group: GroupId) -> NodeId:
    """The node that leads the group; any node if none does."""
    found = (node for node, engine in stage.up.items() if engine.groups[group].leads)
    return next(found, NodeId(1))


@pytest.mark.parametrize("victim", [A, B, SYSTEM_GROUP], ids=["source", "target", "group-0"])
def test_a_move_survives_the_crash_of_a_leader_at_any_step(victim: GroupId) -> None:
    """The leader of one group crashes ever later after a move began, and starts again."""
    stage = Stage()
    counting = [Counting(stage, slot) for slot in stage.slots_of(A, 2)]
    slots = [one.slot for one in counting]
    source, target = A, B
    for turn in range(12):
        stage.begin_move(source, target, slots)
        stage.run(3 * turn)
        node = leader_of(stage, victim if source == A else {A: B, B: A}.get(victim, victim))
        sequences = [one.send(CounterOp.ADD, 1) for one in counting]
        stage.crash(node, kept=turn % 2 == 0)
        stage.run(300)
        stage.start(node)
        for one, sequence in zip(counting, sequences, strict=True):
            assert one.finish(sequence).code == Code.OK
            one.count += 1
        stage.finish_moves()
        for one in counting:
            one.add()
            assert stage.owners(one.slot) == {target}
        source, target = target, source
    stage.check_replicas()


def test_calls_go_on_if_the_source_leader_fails_while_it_releases_the_slots() -> None:
    """The next leader takes over frozen slots, and then finds in its log that they were released."""
    stage = Stage()
    (slot,) = stage.slots_of(A, 1)
    counting = Counting(stage, slot)
    source, target = A, B
    for after_ms in range(8):
        leader = leader_of(stage, source)
        stage.begin_move(source, target, [slot])
        while [move["step"] for move in stage.up[leader].moves.describe()] != ["releasing"]:
            stage.run(1)
        stage.run(after_ms)
        stage.crash(leader, kept=True)
        counting.add()
        stage.start(leader)
        stage.finish_moves()
        source, target = target, source

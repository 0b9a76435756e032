"""Requests that wait go on only with the rights of that moment, wherever they wait.

The connection may be closed, the token may end, and a right may be taken away meanwhile. A request waits for
the name of its primitive at the node that it came to, and for a partition or for slots that move at its
group's leader.
"""

from __future__ import annotations

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp, decode_catalog_entry
from quorate.primitives.types.map import machine as mapops
from quorate.primitives.wire.ids import CATALOG_ID, GroupId, PrimitiveId, SlotId
from quorate.primitives.wire.records import Type, decode_answer, encode_command
from quorate.router.slots import slot_of_partition
from quorate.router.wire.frames import HEADER_BYTES, FrameKind, decode_answers, encode_requests
from quorate.router.wire.watchframes import FROM_NOW, WatchRequest, encode_watch
from quorate.shards.engine.engine import Engine
from quorate.shards.replica.interfaces.requests import NodePart, Origin
from quorate.shards.replica.system.records import revoke_record, role_record, token_record, user_record
from tests.fuzz.asking import GROUP
from tests.unit.shards.engine.access.users_stage import FAR, READ, TOKEN, USERS, WRITE, Users, operations

pytestmark = pytest.mark.interpreted


@pytest.fixture(scope="module")
def users() -> Users:
    return Users()


class Held:
    """Keeps the answers that a part of a node waits for, by default of the client's node."""

    def __init__(self, users: Users, part: int, engine: Engine | None = None) -> None:
        self._users, self._part, self._answers = users, part, list[tuple[Origin, bytes]]()
        self._parts = (engine or users.node.engine)._answer_handlers
        self._takes = self._parts[part]
        self._parts[part] = lambda origin, answer: self._answers.append((origin, answer))

    def release(self) -> None:
        """Hands the answers on."""
        assert self._answers
        self._parts[self._part] = self._takes
        for origin, answer in self._answers:
            self._takes(origin, answer)
        for node in self._users.cluster.up.values():
            node.wake(0)
        self._users.run(1000)


@pytest.mark.parametrize("event", ["nothing", "closed", "token ended", "right taken away"])
def test_what_waits_for_its_name_goes_on_only_with_the_rights_of_that_moment(
    users: Users, event: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Every operation, and a watch of every type, at a node without a replica of the group."""
    users.log(
        role_record("passing", USERS["writer"]), user_record("passing", ["passing"]), token_record(TOKEN)
    )
    engine = users.node.engine
    engine._serving.access._subjects._known.clear()
    users.enter("passing", TOKEN.id)
    went_on: set[int] = set()
    route = engine.routing.route

    def note(origin: Origin, group: GroupId, record: bytes) -> None:
        if origin.connection == users.connection:
            went_on.add(origin.request)
        route(origin, group, record)

    monkeypatch.setattr(engine._serving.access, "_route", note)
    held = Held(users, NodePart.ACCESS)
    known = list(operations())
    users.frame(
        FrameKind.OPS,
        encode_requests(
            [
                (at, FAR, users.record(type_, users.far[type_], op, is_query=is_query))
                for at, (type_, op, is_query, _) in enumerate(known)
            ]
        )[HEADER_BYTES:],
    )
    for type_, (slot, revision) in users.far.items():
        request = WatchRequest(type_, FAR, slot, 1, slot, revision, 0, type_, FROM_NOW, 0, b"", 99)
        users.frame(FrameKind.WATCH, encode_watch(request)[HEADER_BYTES:])
    users.run(500)
    assert not went_on and not users.received
    if event == "closed":
        engine.client_closed(users.connection)
        users.node.wake(0)
        users.run(10)
    elif event == "token ended":
        users.log(revoke_record(TOKEN.id))
    elif event == "right taken away":
        users.log(role_record("passing", USERS["reader"]))
    held.release()
    answers = {
        at: decode_answer(answer).code
        for frame in users.received
        if frame[4] == FrameKind.ANSWERS
        for at, answer in decode_answers(frame[HEADER_BYTES:])
    }
    ended = [frame for frame in users.received if frame[4] == FrameKind.WATCH_ENDED]
    if event in ("closed", "token ended"):
        assert not went_on and not answers and not ended
        assert not engine._serving.access._subjects._waiting
        return
    right = READ if event == "right taken away" else WRITE
    assert went_on == {at for at, (*_, needed) in enumerate(known) if needed <= right}
    for at, (*_, needed) in enumerate(known):
        assert answers[at] == (Code.BAD_REQUEST if needed <= right else Code.DENIED), known[at]
    assert len(ended) == len(users.far)  # This node has no replica.


@pytest.mark.parametrize("exists", [True, False])
@pytest.mark.parametrize("operation", ["LOOKUP", "LIST", "CREATE", "DELETE"])
def test_a_name_does_not_seem_free_because_its_right_ended_during_the_request(
    users: Users, operation: str, exists: bool
) -> None:
    """Else a read would find nothing, and a watch would report a deletion."""
    type_ = mapops.MapMachine.TYPE
    maps = [grant._replace(type=type_) for grant in USERS["owner"]]
    users.log(role_record("passing", maps), user_record("passing", ["passing"]))
    users.enter("passing")
    name, users.slot = users.name(f"of {type_}" if exists else "free")
    more = {"LOOKUP": [], "LIST": ["", 10, 0], "CREATE": [type_, 0, False], "DELETE": [type_]}[operation]
    op, is_query = getattr(CatalogOp, operation), operation in ("LOOKUP", "LIST")
    record = users.record(Type.CATALOG, CATALOG_ID, op, is_query=is_query, args=["", name, *more])
    held = Held(users, NodePart.ACCESS)
    assert not users.hear([record], 300)
    users.log(role_record("passing", ()))
    held.release()
    [frame] = [one for one in users.received if one[4] == FrameKind.ANSWERS]
    [(_, answer)] = decode_answers(frame[HEADER_BYTES:])
    assert decode_answer(answer).code == Code.DENIED
    assert b"needs the right" in decode_answer(answer).result


def unopened(users: Users, group: GroupId) -> tuple[PrimitiveId, int, SlotId]:
    """A partitioned map, and a partition of it in the group that nobody has used."""
    shard_map = users.node.engine.shard_map
    assert shard_map is not None
    users.turn_to(GROUP)
    users.enter("root")
    stem = f"partitioned {next(users.numbers)}"
    [created] = users.ask([users.names(CatalogOp.CREATE, stem, 16)])
    assert created.code == Code.OK, created
    primitive = PrimitiveId(users.name(stem)[1], decode_catalog_entry(created.result).revision)
    slots = [slot_of_partition(shard_map.salt, primitive, at) for at in range(16)]
    at = next(at for at, slot in enumerate(slots) if shard_map.group(slot) == group and at)
    return primitive, at, slots[at]


@pytest.mark.parametrize("group", [GROUP, FAR])
@pytest.mark.parametrize("event", ["nothing", "closed", "token ended", "right taken away", "cut off"])
def test_what_waits_at_the_groups_leader_is_not_logged_without_its_right(
    users: Users, group: GroupId, event: str
) -> None:
    users.log(
        role_record("passing", USERS["writer"]), user_record("passing", ["passing"]), token_record(TOKEN)
    )
    primitive, partition, slot = unopened(users, group)
    leads = [one.engine for one in users.cluster.up.values() if group in one.engine.groups]
    [leader] = [engine for engine in leads if engine.groups[group].leads]
    users.enter("passing", TOKEN.id)
    users.turn_to(group)
    held = Held(users, NodePart.LOOKUPS, leader)
    command = users.next(primitive, mapops.MapMachine.TYPE, mapops.Op.CLEAR, [], slot=slot)
    record = encode_command(command._replace(partition=partition))
    users.hear([record], 300)
    driver = leader.groups[group]
    assert len(driver.intake.openings.parked[slot, command.session_id]) == 1
    if event == "closed":
        users.node.engine.client_closed(users.connection)
        users.node.wake(0)
    elif event == "token ended":
        users.log(revoke_record(TOKEN.id))
    elif event == "right taken away":
        users.log(role_record("passing", USERS["reader"]))
    elif event == "cut off" and group == FAR:
        leader.peer_down(users.node.node)
    users.run(200)
    is_kept = event == "nothing" or (event == "cut off" and group == GROUP)
    assert len(driver.intake.openings.parked[slot, command.session_id]) == is_kept
    if event == "cut off" and group == FAR:
        leader.peer_up(users.node.node, users.node.engine.boot_id)
    held.release()
    assert driver.applier.session_table.is_sequence_used(command, command.sequence) is is_kept
    users.last[slot] += is_kept
    users.turn_to(GROUP)


@pytest.mark.parametrize("group", [GROUP, FAR])
@pytest.mark.parametrize("event", ["nothing", "closed", "right taken away"])
def test_what_waits_for_slots_that_move_is_dropped_without_its_right(
    users: Users, group: GroupId, event: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    users.log(role_record("passing", USERS["writer"]), user_record("passing", ["passing"]))
    leads = [one.engine for one in users.cluster.up.values() if group in one.engine.groups]
    [leader] = [engine for engine in leads if engine.groups[group].leads]
    driver = leader.groups[group]
    type_ = mapops.MapMachine.TYPE
    primitive = (users.primitives if group == GROUP else users.far)[type_]
    monkeypatch.setattr(
        type(leader.moves), "on_group_changed", lambda self, driver: None
    )  # There is no such move.
    driver.intake.hold(1, [primitive.slot], leader.outbox)
    users.enter("passing")
    users.turn_to(group)
    command = users.next(primitive, type_, mapops.Op.CLEAR, [])
    assert not users.hear([encode_command(command)], 300)
    if event == "closed":
        users.node.engine.client_closed(users.connection)
        users.node.wake(0)
    elif event == "right taken away":
        users.log(role_record("passing", USERS["reader"]))
    users.run(200)
    assert len(driver.intake.held.end(1)) == (event == "nothing")
    assert not driver.applier.session_table.is_sequence_used(command, command.sequence)
    users.turn_to(GROUP)


def test_a_watch_never_begins_on_a_closed_connection(users: Users) -> None:
    """At a node with a replica, which could serve it."""
    engine = users.node.engine
    users.enter("reader")
    type_, (slot, revision) = next(iter(users.primitives.items()))
    request = WatchRequest(type_, GROUP, slot, 1, slot, revision, 0, type_, FROM_NOW, 0, b"", 99)
    users.frame(FrameKind.WATCH, encode_watch(request)[HEADER_BYTES:])
    users.run(10)
    assert engine.watches.streams == 1
    engine.client_closed(users.connection)
    users.frame(FrameKind.WATCH, encode_watch(request)[HEADER_BYTES:])
    users.run(10)
    assert engine.watches.streams == 0


@pytest.mark.parametrize("event", ["nothing", "token ended", "right taken away"])
def test_an_open_watch_ends_within_five_seconds_after_its_right(
    users: Users, event: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    token = TOKEN._replace(id=f"watcher{next(users.numbers) % 10}")
    users.log(
        role_record("passing", USERS["reader"]), user_record("passing", ["passing"]), token_record(token)
    )
    engine = users.node.engine
    users.enter("passing", token.id)
    type_, (slot, revision) = next(iter(users.primitives.items()))
    request = WatchRequest(type_, GROUP, slot, 1, slot, revision, 0, type_, FROM_NOW, 0, b"", 99)
    users.frame(FrameKind.WATCH, encode_watch(request)[HEADER_BYTES:])
    users.run(100)
    assert engine.watches.streams == 1
    closed: list[int] = []
    monkeypatch.setattr(users, "close_client", closed.append)
    changes = {"token ended": [revoke_record(token.id)], "right taken away": [role_record("passing", ())]}
    users.log(*changes.get(event, ()))  # It takes two seconds.
    users.run(3000)
    assert closed == ([] if event == "nothing" else [users.connection])
    engine.client_closed(users.connection)
    users.node.wake(0)
    users.run(10)
    assert engine.watches.streams == 0

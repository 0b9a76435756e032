"""The steps of a move, each applied by a source or a target group."""

from __future__ import annotations

import pytest

from quorate.primitives.errors import Code, InvariantViolation
from quorate.primitives.host.applier import Applier
from quorate.primitives.host.moving.moves import FROZEN
from quorate.primitives.host.rows.layout import HostTable, host_prefix
from quorate.primitives.registry import machines
from quorate.primitives.wire.codec import encode_key, encode_value
from quorate.primitives.wire.ids import CATALOG_ID, GROUP_SLOT, GroupId, SlotId
from quorate.primitives.wire.records import (
    FOLLOWS_MOVES,
    Close,
    Command,
    Expire,
    Fire,
    Marker,
    Move,
    MoveProgress,
    MoveState,
    MoveStep,
    Register,
    SessionOp,
    Type,
    decode_answer,
    decode_progress,
    encode_close,
    encode_command,
    encode_entry,
    encode_expire,
    encode_fire,
    encode_marker,
    encode_move,
    encode_register,
    encode_slots,
)
from tests.helpers.local_group import MemoryRows
from tests.unit.primitives.host.moving_groups import Moving, World, hand_over

LOCK, MAP = 18, 16
KEY, VALUE = encode_key("k"), encode_value(1)


def world() -> World:
    """Two groups with a slot each. In the first slot a client holds a lock, and another one waits for it."""
    made = World(groups=2, slots=2, clients=3)
    for type in (LOCK, MAP):
        made.create(made.clients[1], 0, type)
    made.command(made.clients[1], 0, LOCK, 1, [])
    made.command(made.clients[2], 0, LOCK, 1, [])
    return made


def staged(made: World) -> Moving:
    """A move whose rows are staged, and whose slot is frozen."""
    move = made.begin_move([0], 1)
    made.freeze(move)
    made.groups[0].replicas[0].flush()
    while not made.export(move).is_complete:
        made.copy(move)
    return move


def progress(made: World, move: Moving) -> MoveProgress:
    return made.groups[move.target].applier.moves.progress(move.id)


def test_a_lock_and_its_waiters_move_with_their_slot() -> None:
    made = world()
    move = made.begin_move([0], 1)
    made.freeze(move)
    made.activate(move)
    made.release(move)
    waiting = made.clients[2].numberings[0]
    made.send(waiting, 1)  # The waiting call goes on at the new owner.
    assert waiting.waiting == {1}
    made.close(made.clients[1])
    made.settle()
    assert not waiting.waiting
    made.compare_state()


def test_changes_after_the_copy_reach_the_target() -> None:
    """New rows, new timers, and a range of events that leaves the history at once."""
    made = world()
    for _ in range(20):
        made.command(made.clients[1], 0, MAP, 1, [KEY, 0, 0, 0], VALUE)
    move = made.begin_move([0], 1)
    while made.copy(move):
        pass
    made.now_ms += 100_000
    made.settle()
    made.command(made.clients[1], 0, MAP, 1, [encode_key("l"), 50, 0, 0], VALUE)
    made.freeze(move)
    made.activate(move)
    made.release(move)
    made.now_ms += 51
    made.settle()
    made.query(0, MAP, 3, [])
    made.compare_state()
    history = host_prefix(0, HostTable.HISTORY)
    still, moving = (
        sum(key.startswith(history) for key in group.state()) for group in (made.still[0], made.groups[1])
    )
    assert still == moving


def test_a_frozen_slot_serves_nothing() -> None:
    made = world()
    applier = made.groups[0].applier
    numbering = made.clients[1].numberings[0]
    made.freeze(made.begin_move([0], 1))
    assert applier.slots.is_frozen(0)
    assert not applier.owns(0, 1)
    command = Command(
        numbering.session_id,
        numbering.number,
        SlotId(0),
        1,
        9,
        0,
        CATALOG_ID,
        0,
        Type.SESSION,
        SessionOp.NOOP,
        (),
        [],
        b"",
    )
    (answer,) = made.apply(0, encode_command(command)).answers
    assert answer is not None
    assert answer[0] == Code.WRONG_SLOT


def test_timers_of_a_frozen_slot_fire_after_the_thaw() -> None:
    made = world()
    made.command(made.clients[1], 0, MAP, 1, [KEY, 50, 0, 0], VALUE)
    move = made.begin_move([0], 1)
    made.freeze(move)
    made.now_ms += 100
    made.settle()
    assert made.groups[0].applier.next_deadline_ms != 0, "the leader would propose to fire timers for ever"
    made.abort(move)
    made.settle()
    made.query(0, MAP, 3, [])


def test_a_session_that_ends_while_its_slot_is_frozen_holds_nothing_after_the_thaw() -> None:
    made = world()
    move = made.begin_move([0], 1)
    made.freeze(move)
    made.close(made.clients[1])
    made.settle()
    assert made.clients[2].numberings[0].waiting
    made.abort(move)
    made.settle()
    assert not made.clients[2].numberings[0].waiting


def test_a_session_that_ends_after_it_was_staged_holds_nothing_in_the_target() -> None:
    made = world()
    move = staged(made)
    made.close(made.clients[1])
    made.activate(move)
    made.settle()
    assert not made.clients[2].numberings[0].waiting


def test_only_the_attempt_that_is_staged_activates() -> None:
    made = world()
    move = staged(made)
    export = made.export(move)
    body = export.encode_activation()
    assert made.log(move, MoveStep.ACTIVATE, export.chunks, body, attempt=move.attempt - 1) == Code.CONDITION
    assert made.log(move, MoveStep.ACTIVATE, export.chunks - 1, body) == Code.CONDITION
    assert made.log(move, MoveStep.ACTIVATE, export.chunks, b"\0" + body[1:]) == Code.CONDITION
    assert not made.groups[1].applier.owns(0, 2)
    assert made.log(move, MoveStep.ACTIVATE, export.chunks, body) == Code.OK
    assert made.groups[1].applier.owns(0, 2)


def test_an_activated_move_cannot_be_refused_and_activates_once() -> None:
    made = world()
    move = staged(made)
    export = made.export(move)
    made.activate(move)
    sessions = len(made.groups[1].applier.sessions)
    assert made.log(move, MoveStep.REFUSE, attempt=1 << 62) == Code.CONDITION
    assert made.log(move, MoveStep.ACTIVATE, export.chunks, export.encode_activation()) == Code.OK
    assert made.log(move, MoveStep.STAGE, 0, move.bodies[0], attempt=1 << 62) == Code.CONDITION
    assert progress(made, move).state == MoveState.ACTIVATED
    assert len(made.groups[1].applier.sessions) == sessions


def test_a_refused_attempt_never_activates() -> None:
    made = world()
    move = staged(made)
    export = made.export(move)
    assert made.log(move, MoveStep.REFUSE) == Code.OK
    assert progress(made, move) == (MoveState.REFUSED, move.attempt, 0)
    assert made.log(move, MoveStep.STAGE, 0, move.bodies[0]) == Code.CONDITION
    assert made.log(move, MoveStep.ACTIVATE, export.chunks, export.encode_activation()) == Code.CONDITION
    assert made.log(move, MoveStep.STAGE, 0, move.bodies[0], attempt=move.attempt + 1) == Code.OK


def test_chunks_are_taken_in_order_and_any_number_of_times() -> None:
    made = world()
    move = staged(made)
    bodies, move.attempt = move.bodies, move.attempt + 1
    assert len(bodies) > 2
    assert made.log(move, MoveStep.STAGE, 1, bodies[1]) == Code.CONDITION
    assert made.log(move, MoveStep.STAGE, 0, bodies[0]) == Code.OK
    assert made.log(move, MoveStep.STAGE, 2, bodies[2]) == Code.CONDITION
    assert made.log(move, MoveStep.STAGE, 1, bodies[1]) == Code.OK
    assert made.log(move, MoveStep.STAGE, 0, bodies[0]) == Code.OK
    assert progress(made, move) == (MoveState.STAGING, move.attempt, 2)


def test_old_knowledge_of_a_move_freezes_nothing() -> None:
    """The slot has moved away and come back, and this leader's state of group 0 still lists the first
    move."""
    made = world()
    first = staged(made)
    made.activate(first)
    made.release(first)
    back = made.begin_move([0], 0)
    made.freeze(back)
    made.activate(back)
    made.release(back)
    assert made.log(first, MoveStep.FREEZE, 0, encode_slots({0: 1})) == Code.CONDITION
    assert made.log(first, MoveStep.STAGE, 0, first.bodies[0], attempt=1 << 62) == Code.CONDITION
    assert made.groups[0].applier.owns(0, 3)


def test_a_thaw_is_for_the_attempt_that_froze() -> None:
    made = world()
    move = staged(made)
    assert made.log(move, MoveStep.THAW, attempt=move.attempt - 1) == Code.CONDITION
    assert made.groups[0].applier.slots.is_frozen(0)
    assert made.log(move, MoveStep.THAW) == Code.OK
    assert made.log(move, MoveStep.THAW) == Code.OK
    assert made.groups[0].applier.owns(0, 1)


def test_keepalives_of_sessions_with_rows_in_slots_that_left_need_a_newer_map() -> None:
    made = world()
    number = made.clients[1].own[0]
    source = made.groups[0]
    assert source.applier.required_map_version(number) == 0
    move = staged(made)
    assert source.applier.required_map_version(number) == FROZEN
    made.activate(move)
    assert source.applier.required_map_version(number) == FROZEN
    assert source.applier.describe_required_map(number) == [0, 0, 1], "slot 0, with its epoch"
    made.release(move)
    for replica in source.replicas:
        replica.flush()
        replica.restart()
        assert replica.applier.required_map_version(number) == 7
        assert replica.applier.describe_required_map(number) == [7]
    numbering = made.clients[1].numberings[0]
    target = made.groups[1].applier
    inherited = target.find_session_number(0, numbering.session_id, numbering.number)
    assert inherited
    assert inherited in [info.number for info in target.arrived_sessions]
    assert target.find_session_number(GROUP_SLOT, numbering.session_id, numbering.number) != inherited
    assert source.applier.find_session_number(0, numbering.session_id, numbering.number) is None


def test_revisions_and_log_time_go_on_in_the_target() -> None:
    made = world()
    for _ in range(50):
        made.command(made.clients[1], 0, MAP, 1, [KEY, 5000, 0, 0], VALUE)
    revision = made.groups[0].applier.revision
    assert revision > made.groups[1].applier.revision
    move = staged(made)
    made.now_ms += 4000
    made.activate(move)
    assert made.groups[1].applier.revision > revision
    counts = [group.applier._timers.count.made for group in made.groups]
    assert counts[1] >= counts[0], "a new timer could replace one that came with the slot"
    made.now_ms += 999
    made.settle()
    made.query(0, MAP, 3, [])
    made.now_ms += 2
    made.settle()
    made.query(0, MAP, 3, [])


@pytest.mark.parametrize("follows", [True, False])
def test_a_number_means_one_numbering_in_a_slot(follows: bool) -> None:
    """A client has the same number in both groups. What it sent in the slot under the source's number must
    not be taken for a command under the target's."""
    rows = [MemoryRows(), MemoryRows()]
    appliers = [Applier(GroupId(at), rows[at], machines()) for at in (0, 1)]
    for at, applier in enumerate(appliers):
        applier.initialize([at])

    def apply(at: int, record: bytes) -> tuple[int, int, bytes]:
        (answer,) = appliers[at].apply(encode_entry(1000, [record])).answers
        assert answer is not None
        return decode_answer(answer)

    def noop(at: int, epoch: int, sequence: int) -> int:
        command = Command(
            b"c" * 16,
            1,
            SlotId(0),
            epoch,
            sequence,
            0,
            CATALOG_ID,
            0,
            Type.SESSION,
            SessionOp.NOOP,
            (),
            [],
            b"",
        )
        return apply(at, encode_command(command))[0]

    for at in (0, 1):
        assert (
            apply(at, encode_register(Register(b"c" * 16, 1 | (FOLLOWS_MOVES if follows else 0), 10_000)))[1]
            == 1
        )
    assert noop(0, 1, 1) == Code.OK
    assert noop(0, 1, 2) == Code.OK
    hand_over(appliers, rows)
    if follows:
        assert noop(1, 2, 2) == Code.OK  # again
        assert noop(1, 2, 3) == Code.OK
        inherited = appliers[1].find_session_number(0, b"c" * 16, 1)
        assert inherited
        assert inherited != 1
        apply(1, encode_expire(Expire(b"c" * 16, inherited)))
        while appliers[1].next_deadline_ms == 0:
            apply(1, encode_fire(Fire(10)))
    assert noop(1, 2, 1) == Code.SESSION_LOST, "a late copy would count twice"


def test_slots_are_activated_only_on_written_state() -> None:
    made = world()
    move = staged(made)
    export = made.export(move)
    record = Move(MoveStep.ACTIVATE, move.id, move.attempt, export.chunks, export.encode_activation())
    with pytest.raises(InvariantViolation, match="not flushed"):
        made.groups[1].applier.apply(encode_entry(9000, [encode_move(record)]))


def test_closing_a_session_closes_what_came_with_slots() -> None:
    made = world()
    move = staged(made)
    made.activate(move)
    client = made.clients[1]
    made.register(client, 1)
    applier = made.groups[1].applier
    numbers = applier.inspection.sessions_of(client.session_id)
    assert len(numbers) == 2
    made.apply(1, encode_close(Close(client.session_id, numbers[1])))
    assert applier.session_table.list_closing() == numbers


def test_inspection_counts_the_calls_that_wait_in_a_moved_slot() -> None:
    made = world()
    made.activate(staged(made))
    inspection = made.groups[1].applier.inspection
    [number] = inspection.sessions_of(made.clients[2].session_id)
    assert inspection.count_waiting(number) == 1


def test_inspection_finds_the_primitive_of_a_call_that_waits_in_a_moved_slot() -> None:
    made = world()
    made.activate(staged(made))
    inspection = made.groups[1].applier.inspection
    [number] = inspection.sessions_of(made.clients[2].session_id)
    assert len(list(inspection.iter_awaited_ids([(number, 0, 1)]))) == 1


def test_malformed_steps_change_nothing() -> None:
    made = world()
    move = staged(made)
    before = made.groups[1].state()
    for step in range(8):
        if step not in (MoveStep.REFUSE, MoveStep.THAW, MoveStep.RELEASE):
            code = made.log(move, step, move.export.chunks if move.export else 0, b"\1\2\3")
            assert code in (Code.BAD_REQUEST, Code.CONDITION), step
    after = made.groups[1].state()
    assert before.keys() == after.keys()
    changed = [key for key in before if before[key] != after[key]]
    assert changed == [host_prefix(GROUP_SLOT, HostTable.META)]


def test_rows_stay_as_the_last_release_writes_them_until_the_first_move() -> None:
    made = world()
    (answer,) = made.apply(0, encode_marker(Marker(b"nonce"))).answers
    assert answer is not None
    host = {key[14] for key in made.groups[0].state() if key[:4] == b"\xff\xff\xff\xff"}
    assert max(host) <= 10
    assert decode_progress(b"\0" * 17) == (MoveState.UNKNOWN, 0, 0)

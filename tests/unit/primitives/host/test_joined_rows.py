"""JOIN passes a client's row in a slot that has moved to its registration, and a closing session keeps what
it holds for its whole lease."""

from __future__ import annotations

import random
from itertools import count
from typing import Any

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp, create_arguments, decode_catalog_entry
from quorate.primitives.levels import LEVEL
from quorate.primitives.types.lock.machine import LockMachine
from quorate.primitives.types.lock.machine import Op as LockOp
from quorate.primitives.types.lock.machine import QueryOp as LockQuery
from quorate.primitives.wire.ids import CATALOG_ID, PrimitiveId
from quorate.primitives.wire.records import (
    FOLLOWS_MOVES,
    Answer,
    Close,
    Command,
    Expire,
    Fire,
    Move,
    MoveStep,
    Query,
    Register,
    SessionOp,
    Type,
    decode_answer,
    encode_close,
    encode_command,
    encode_entry,
    encode_expire,
    encode_fire,
    encode_move,
    encode_register,
    encode_slots,
)
from tests.helpers.chance import TIMES
from tests.unit.primitives.host.moving_groups import Group

ME, OTHER = b"m" * 16, b"o" * 16


class Pair:
    """Two groups and slot 0, in which ``ME`` holds a lock under the number ``first``. The second replica of
    each group restarts after every entry."""

    def __init__(self) -> None:
        self.epoch = 1
        self.groups = [Group([0], 0), Group([1], 0)]
        self.deferred: list[tuple[int, int, int, bytes]] = []
        self._counts = count(1)
        self.first = self.register()
        args, body = create_arguments("", "lock", LockMachine.TYPE, 0, None)
        created = self.send(self.first, 1, CATALOG_ID, Type.CATALOG, CatalogOp.CREATE, args, body)
        self.lock = PrimitiveId(0, decode_catalog_entry(created.result).revision)
        self.granted = self.acquire(self.first, 2)

    @property
    def owner(self) -> Group:
        return self.groups[(self.epoch - 1) % 2]

    def apply(self, record: bytes, group: Group | None = None) -> Answer | None:
        group = group or self.owner
        first, second = [one.apply(encode_entry(1000, [record], LEVEL)) for one in group.replicas]
        assert first == second, "replicas differ"
        group.replicas[1].flush()
        group.replicas[1].restart()
        for replica in group.replicas:
            table = replica.applier.session_table
            scanned = [session for session in table.alive.values() if session.id == ME]
            assert not table.moved or table.find_by_id(ME) == scanned, "the index of sessions by id is wrong"
        self.deferred += first.deferred
        if group.applier.next_deadline_ms == 0:
            self.apply(encode_fire(Fire(10)), group)
        return first.answers[0] and decode_answer(first.answers[0])

    def register(self, who: bytes = ME) -> int:
        return self.apply(encode_register(Register(who, FOLLOWS_MOVES | next(self._counts), 10_000))).revision

    def send(
        self,
        number: int,
        sequence: int,
        primitive: PrimitiveId,
        type: int,
        op: int,
        args: list[Any],
        body: bytes = b"",
        who: bytes = ME,
    ) -> Answer | None:
        command = Command(who, number, 0, self.epoch, sequence, 0, primitive, 0, type, op, (), args, body)
        return self.apply(encode_command(command))

    def acquire(self, number: int, sequence: int, who: bytes = ME) -> Answer | None:
        return self.send(number, sequence, self.lock, LockMachine.TYPE, LockOp.ACQUIRE, [], who=who)

    def join(self, number: int, incarnation: object, who: bytes = ME) -> int:
        return self.send(number, 0, CATALOG_ID, Type.SESSION, SessionOp.JOIN, [incarnation], who=who).code

    def expire_all_but(self, *numbers: int) -> None:
        for session in self.owner.applier.sessions:
            if session.number not in numbers:
                self.apply(encode_expire(Expire(session.session_id, session.number)))

    @property
    def is_held(self) -> bool:
        query = Query(0, self.epoch, self.lock, 0, LockMachine.TYPE, LockQuery.HOLDER, 0, 0, [], b"")
        return bool(decode_answer(self.owner.applier.query(query)).result)

    def move(self) -> None:
        source, target, slots = self.owner, self.groups[self.epoch % 2], {0: self.epoch}

        def log(group: Group, step: int, number: int = 0, body: bytes = b"") -> None:
            assert self.apply(encode_move(Move(step, self.epoch, 1, number, body)), group).code == Code.OK

        export = source.applier.moves.export(self.epoch, 1, slots)
        log(source, MoveStep.FREEZE, 0, encode_slots(slots))
        source.state()
        while not export.is_complete:
            if (body := export.stage(1000)) is not None:
                log(target, MoveStep.STAGE, export.chunks - 1, body)
        log(target, MoveStep.ACTIVATE, export.chunks, export.encode_activation())
        log(source, MoveStep.RELEASE, self.epoch + 1)
        self.epoch += 1


def test_a_row_keeps_its_lock_and_its_answers_through_any_number_of_joins() -> None:
    pair = Pair()
    numbers = {0: pair.first}
    for turn in range(1, 6):
        pair.move()
        own = numbers[turn % 2] = numbers.get(turn % 2) or pair.register()
        assert [pair.join(own, pair.first) for _ in range(2)] == [Code.OK, Code.OK]
        assert [session.number for session in pair.owner.applier.sessions] == [own]
        assert pair.is_held and pair.acquire(own, 2) == pair.granted
    pair.expire_all_but()
    assert not pair.is_held


def test_a_waiter_that_has_joined_is_answered_under_its_registration() -> None:
    pair = Pair()
    first = pair.register(OTHER)
    assert pair.acquire(first, 1, OTHER) is None
    pair.move()
    own = pair.register(OTHER)
    assert pair.join(own, first, OTHER) == Code.OK
    pair.expire_all_but(own)
    ((number, _, sequence, answer),) = pair.deferred
    assert (number, sequence, answer[0]) == (own, 1, Code.OK)


def test_a_new_incarnation_leaves_the_former_row_to_expire() -> None:
    pair = Pair()
    pair.move()
    pair.move()
    assert pair.join(pair.first, pair.first + 1) == Code.OK
    assert pair.acquire(pair.first, 1) is None, "the former row holds the lock for the rest of its lease"
    pair.expire_all_but(pair.first)
    assert [answer[0] for *_, answer in pair.deferred] == [Code.OK]


def test_a_higher_incarnation_frees_what_an_earlier_join_took_and_a_lower_one_changes_nothing() -> None:
    pair = Pair()
    pair.move()
    own = pair.register()
    assert [pair.join(own, pair.first + more) for more in (0, 1, 0)] == [Code.OK, Code.OK, Code.CONDITION]
    assert not pair.is_held
    assert pair.acquire(own, 1).code == Code.OK


def test_a_late_command_of_an_ended_registration_does_not_count_in_a_row_with_its_number() -> None:
    pair = Pair()
    pair.move()
    pair.move()
    assert pair.join(pair.first, pair.first + 1) == Code.OK
    pair.apply(encode_expire(Expire(ME, pair.first)))
    assert pair.acquire(pair.first, 3).code == Code.SESSION_LOST


def test_a_join_rescues_nothing_from_a_session_that_an_administrator_has_ended() -> None:
    pair = Pair()
    pair.apply(encode_close(Close(ME, pair.first)))
    pair.move()
    assert pair.join(pair.register(), pair.first) == Code.CONDITION


def test_a_row_that_joined_a_slot_which_never_moved_is_found_after_a_move() -> None:
    pair = Pair()
    assert pair.join(pair.first, pair.first + 5) == Code.OK
    pair.move()
    own = pair.register()
    assert pair.join(own, pair.first + 5) == Code.OK
    assert pair.acquire(own, 2) == pair.granted


@pytest.mark.parametrize("incarnation", [0, -1, 1 << 63, "1", None, True])
def test_a_join_without_an_incarnation_is_refused(incarnation: object) -> None:
    pair = Pair()
    assert pair.join(pair.first, incarnation) == Code.BAD_REQUEST


def test_registering_anew_frees_nothing_of_a_closing_session() -> None:
    pair = Pair()
    pair.apply(encode_close(Close(ME, pair.first)))
    pair.register()
    own = pair.register()
    assert pair.is_held
    pair.expire_all_but(own)
    assert not pair.is_held and pair.acquire(own, 1).code == Code.OK


@pytest.mark.parametrize("seed", range(3 * TIMES))
def test_replicas_agree_whatever_a_client_sends_about_its_rows(seed: int) -> None:
    pair, rng = Pair(), random.Random(seed)
    numbers = [pair.first]
    for _ in range(200):
        step, number = rng.random(), rng.choice(numbers[-4:])
        if step < 0.4:
            pair.join(number, rng.choice(numbers) + rng.choice((0, 0, 1, 3)))
        elif step < 0.7:
            pair.acquire(number, rng.randint(1, 3))
        elif step < 0.8:
            numbers.append(pair.register())
        elif step < 0.9:
            pair.move()
        elif sessions := pair.owner.applier.sessions:
            number = rng.choice(sessions).number
            pair.apply(rng.choice((encode_close(Close(ME, number)), encode_expire(Expire(ME, number)))))
    pair.expire_all_but()
    assert not pair.is_held and all(group.state() for group in pair.groups)

"""Sends every operation with each argument wrong in turn. All are refused with a message before they are
logged."""

from __future__ import annotations

from functools import cache
from typing import Any

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.requests import NAMES, OPERATIONS
from quorate.primitives.levels import LEVEL
from quorate.primitives.wire.ids import CATALOG_ID, GROUP_SLOT, PrimitiveId
from quorate.primitives.wire.operations import Operation
from quorate.primitives.wire.records import (
    Query,
    Type,
    encode_command,
    encode_command_head,
    encode_query,
    join_command,
    join_query,
)
from tests.fuzz.asking import Asking
from tests.fuzz.wrong_fields import KEY, other_encodings, right, wrong
from tests.helpers.local_group import Group, Session, create

REFUSALS = (Code.BAD_REQUEST, Code.TOO_LARGE)
_SOME_ARGUMENTS: tuple[list[Any], ...] = ([], [1], [KEY], [1, 2], [KEY, 1], [KEY, 1, False], [KEY, 1, 0, 0])


@cache
def _stage() -> tuple[Asking, dict[int, PrimitiveId]]:
    """A cluster with a primitive of each type, for all tests."""
    stage = Asking()
    found = {type_: stage.create(type_) for type_ in OPERATIONS if type_ > Type.SYSTEM}
    return stage, {Type.SESSION: CATALOG_ID, Type.CATALOG: CATALOG_ID, **found}


def _operations(what: str) -> list[Any]:
    return [
        pytest.param(type_, op, operation, id=f"{NAMES[type_]}-{operation.name}")
        for type_, described in OPERATIONS.items()
        for op, operation in getattr(described, what).items()
    ]


def _refuses(stage: Asking, cases: dict[str, bytes]) -> None:
    """Checks that each record is refused before it is logged."""
    logged = stage.logged()
    answers = dict(zip(cases, stage.ask([*cases.values()]), strict=True))
    for what, answer in answers.items():
        assert answer.code in REFUSALS and not answer.revision and answer.result.decode(), (what, answer)
    assert stage.logged() == logged


def _slot(stage: Asking, type_: int, primitive: PrimitiveId, args: list[Any]) -> Any:
    """Returns the slot of an operation, and replaces a name in its arguments by one that belongs to the
    group."""
    if primitive != CATALOG_ID:
        return primitive.slot
    name, slot = stage.name("name")
    if type_ == Type.CATALOG and len(args) > 1 and args[:2] == ["", "name"]:
        args[:2] = ["", name]
    return slot


@pytest.mark.parametrize(("type_", "op", "operation"), _operations("commands"))
def test_a_command_with_anything_wrong_is_refused_and_changes_nothing(
    type_: int, op: int, operation: Operation
) -> None:
    stage, primitives = _stage()
    primitive = primitives[type_]
    args, body = right(operation)
    slot = _slot(stage, type_, primitive, args)
    good = stage.next(primitive, type_, op, args, body, slot=slot)
    cases = {what: encode_command(good._replace(args=a, body=b)) for what, a, b in wrong(operation)}
    head = encode_command_head(good.session_id, good.number, slot, good.epoch)
    for what, packed in other_encodings(args):
        cases[what] = join_command(head, *good[4:-2], packed, body)
    _refuses(stage, cases)
    answer = stage.hear([stage.command(primitive, type_, op, args, body, slot=slot)], 50).get(0)
    assert answer is None or answer.revision, "the right one is logged under the same number"


@pytest.mark.parametrize(("type_", "op", "operation"), _operations("queries"))
def test_a_query_with_anything_wrong_is_refused(type_: int, op: int, operation: Operation) -> None:
    stage, primitives = _stage()
    # An idle lock may have been removed by now.
    primitive = stage.create(type_) if type_ > Type.SYSTEM else primitives[type_]
    args, body = right(operation)
    slot = _slot(stage, type_, primitive, args)
    epoch = 1
    if operation.name == "LIST":
        slot, epoch = GROUP_SLOT, 0
    good = Query(slot, epoch, primitive, 0, type_, op, 0, 0, args, body)
    cases = {what: encode_query(good._replace(args=a, body=b)) for what, a, b in wrong(operation)}
    for what, packed in other_encodings(args):
        cases[what] = join_query(*good[:-2], packed, body)
    _refuses(stage, cases)
    [answer] = stage.ask([encode_query(good)])
    # The methods of a user's class are not described here, so no arguments are right.
    calls_a_class = OPERATIONS[type_].has_class or operation.name == "ASK_NEW"
    # Their revision may be from before the key space was created.
    assert answer.code <= Code.CONDITION or answer.code == Code.COMPACTED or calls_a_class


def test_a_type_or_an_operation_that_is_not_described_is_none() -> None:
    """So a new operation cannot be used without a description."""
    group = Group()
    group.entry_level = LEVEL
    session = Session(group)
    for type_, described in OPERATIONS.items():
        if type_ <= Type.SYSTEM:
            continue
        slot, primitive = create(session, f"of {type_}", type_)
        for args in _SOME_ARGUMENTS:
            is_effects = type_ == Type.MACHINE and not args  # See the next test.
            for op in range(40):
                if op not in described.commands and not is_effects:
                    at = session.send(slot, primitive, 0, type_, op, args, b"")
                    assert b"not an operation" in session.answers[slot, at].result, (type_, op, args)
                if op not in described.queries:
                    answer = group.query(slot, primitive, 0, type_, op, args)
                    assert answer.code == Code.BAD_REQUEST, (type_, op, args)


def test_a_client_cannot_send_the_effects_of_a_call() -> None:
    """In the log, a command of a user's state machine without arguments has effects as its body."""
    stage, primitives = _stage()
    primitive = primitives[Type.MACHINE]
    good = stage.next(primitive, Type.MACHINE, 1, [], b"", slot=primitive.slot)
    commands = (good._replace(op=op, body=body) for op in range(40) for body in (b"", bytes(64)))
    _refuses(stage, {f"{one.op} {one.body!r}": encode_command(one) for one in commands})

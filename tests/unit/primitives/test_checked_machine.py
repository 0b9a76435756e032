"""A state machine's table of operations decides which calls reach its functions, and what keys they have."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.replicated.arguments import BAD_ARGS, BAD_KEY
from quorate.primitives.replicated.machine import ALL_KEYS, Machine, OperationTable
from quorate.primitives.wire.operations import LOOKUP_KEY, Number, Operation

pytestmark = pytest.mark.interpreted


class Dice(Machine):
    NAME = "loaded_die"
    OPERATIONS = OperationTable(
        {
            1: Operation("SET", Number("n", 1, 6)).runs(lambda *_: (Code.OK, b"executed")),
            3: Operation("DROP", LOOKUP_KEY).runs(lambda *_: (Code.OK, b""), keys=slice(1), refusal=BAD_KEY),
            4: Operation("ROLL").runs(lambda *_: (Code.OK, b"rolled"), checks_itself=True),
        },
        {2: Operation("SHOWS", Number("n", 1, 6)).runs(lambda *_: (Code.OK, b"read"))},
    )


@pytest.mark.parametrize(("method", "op", "answer"), [("apply", 1, b"executed"), ("query", 2, b"read")])
def test_only_described_calls_reach_the_type(method: str, op: int, answer: bytes) -> None:
    call = getattr(Dice(), method)
    assert call(None, op, [6], b"") == (Code.OK, answer)
    assert call(None, 3 - op, [6], b"") == (Code.BAD_REQUEST, b"not an operation of a loaded die")
    for args, body in [([], b""), ([0], b""), ([7], b""), ([True], b""), ([1, 1], b""), ([1], b"x")]:
        assert call(None, op, args, body) == BAD_ARGS


def test_a_released_operation_keeps_its_own_answers_to_malformed_calls() -> None:
    dice: Any = Dice()
    assert dice.apply(None, 3, [7], b"") == BAD_KEY
    assert dice.apply(None, 4, [7], b"x") == (Code.OK, b"rolled")


def test_a_type_may_refuse_a_body_before_it_looks_the_query_up() -> None:
    class Strict(Dice):
        NOUN = "die"
        REFUSES_QUERY_BODIES = True

    dice: Any = Strict()
    assert dice.query(None, 9, [], b"x") == BAD_ARGS
    assert dice.query(None, 9, [], b"") == (Code.BAD_REQUEST, b"not an operation of a die")


def test_a_call_reserves_its_whole_partition_unless_its_row_names_keys() -> None:
    assert Dice().keys(3, [b"a", b"b"], False) == [b"a"]
    assert Dice().keys(3, [7], False) == []
    assert Dice().keys(3, [b"a"], True) == Dice().keys(1, [6], False) == [ALL_KEYS]

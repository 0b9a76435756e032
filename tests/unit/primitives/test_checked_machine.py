"""A checked state machine gets only what its descriptions permit."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.replicated.arguments import BAD_ARGS
from quorate.primitives.replicated.checked import CheckedMachine
from quorate.primitives.wire.operations import Number, Operation, Operations

pytestmark = pytest.mark.interpreted


@pytest.mark.parametrize(("method", "op", "answer"), [("apply", 1, b"executed"), ("query", 2, b"read")])
def test_only_described_calls_reach_the_type(method: str, op: int, answer: bytes) -> None:
    class Dice(CheckedMachine):
        NAME = "loaded_die"
        OPERATIONS = Operations(
            {1: Operation("SET", Number("n", 1, 6))}, {2: Operation("SHOWS", Number("n", 1, 6))}
        )

        def execute(self, *_: Any) -> tuple[int, bytes]:
            return Code.OK, b"executed"

        def read(self, *_: Any) -> tuple[int, bytes]:
            return Code.OK, b"read"

    call = getattr(Dice(), method)
    assert call(None, op, [6], b"") == (Code.OK, answer)
    assert call(None, 3 - op, [6], b"") == (Code.BAD_REQUEST, b"not an operation of a loaded die")
    for args, body in [([], b""), ([0], b""), ([7], b""), ([True], b""), ([1, 1], b""), ([1], b"x")]:
        assert call(None, op, args, body) == BAD_ARGS

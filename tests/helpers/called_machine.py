"""Calls a user's state machine in a group in memory."""

from __future__ import annotations

from typing import Any

from quorate.primitives.errors import Code
from quorate.primitives.types.machine.machine import MachineMachine, Op, QueryOp
from quorate.primitives.wire.codec import encode_value, read_value
from quorate.primitives.wire.records import Answer
from tests.helpers.local_group import Session, create


class Called:
    """A state machine of version 1, with the session that calls it."""

    def __init__(self, session: Session, name: str, kind: str) -> None:
        self.session, self.kind = session, kind
        self.slot, self.primitive = create(session, name, MachineMachine.TYPE, config=kind.encode())

    def call(self, method: str, *arguments: Any) -> Answer:
        at = self.session.send(
            self.slot,
            self.primitive,
            0,
            MachineMachine.TYPE,
            Op.CALL,
            [self.kind, 1, method],
            encode_value(list(arguments)),
        )
        return self.session.answers[self.slot, at]

    def ask(self, method: str) -> Any:
        answer = self.session.group.query(
            self.slot,
            self.primitive,
            0,
            MachineMachine.TYPE,
            QueryOp.ASK,
            [self.kind, 1, method],
            encode_value([]),
        )
        assert answer.code == Code.OK
        return read_value(answer.result)

"""Counts and refuses the batches that a model cluster receives."""

from collections.abc import Callable

from quorate.primitives.errors import Code
from quorate.primitives.wire.ids import GroupId
from quorate.primitives.wire.records import COMMAND_HEADER, U32, Kind, encode_answer
from tests.helpers.router_model import ModelCluster, ModelConnection

_COUNT_AT = COMMAND_HEADER.size - 2
"""The position of a batch's command count."""
REFUSALS = {
    "LOST": encode_answer(Code.LOST, 0),
    "NOT_LEADER": encode_answer(Code.NOT_LEADER, 0),
    "NOT_LEADER but another": encode_answer(Code.NOT_LEADER, 0, U32.pack(2)),
    "WRONG_SLOT": encode_answer(Code.WRONG_SLOT, 0),
    "UNAVAILABLE": encode_answer(Code.UNAVAILABLE, 0),
    "OVERLOADED": encode_answer(Code.OVERLOADED, 0, b"too much"),
    "BAD_REQUEST": encode_answer(Code.BAD_REQUEST, 0, b"not a batch"),
    "WRONG_SLOT as logged": encode_answer(Code.WRONG_SLOT, 9),
    "OUT_OF_ORDER": encode_answer(Code.OUT_OF_ORDER, 9),
}


class Records:
    """Records how many commands each record has. For each batch, ``refuse`` may return an answer that
    replaces applying it."""

    def __init__(self, cluster: ModelCluster) -> None:
        self.sizes: list[int] = []
        self.refuse: Callable[[bytes], bytes | None] = lambda record: None
        self.refused = 0
        self._operation = cluster.operation
        cluster.operation = self._arrive  # The model has no hook for records that arrive.

    def _arrive(self, connection: ModelConnection, request: int, group: GroupId, record: bytes) -> None:
        if record[0] == Kind.BATCH:
            self.sizes.append(int.from_bytes(record[_COUNT_AT : _COUNT_AT + 2], "big"))
            answer = self.refuse(record)
            if answer is not None:
                self.refused += 1
                connection.answer(request, answer)
                return
        elif record[0] == Kind.COMMAND:
            self.sizes.append(1)
        self._operation(connection, request, group, record)

    def once(self, answer: bytes) -> None:
        """Refuses the next batch."""
        self.refuse = lambda record: answer if not self.refused else None

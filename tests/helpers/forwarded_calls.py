"""Calls that engines forward to a group's leader."""

from __future__ import annotations

from typing import Any

from quorate.bench.load.micro.names import find_name_in_slot
from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp, create_arguments, decode_catalog_entry
from quorate.primitives.types.lock.machine import LockMachine
from quorate.primitives.wire.ids import CATALOG_ID, NodeId, PrimitiveId, Revision, SlotId
from quorate.primitives.wire.records import (
    Answer,
    Command,
    Register,
    Type,
    decode_answer,
    encode_command,
    encode_register,
)
from quorate.router.wire.frames import HEADER_BYTES, FrameKind, decode_answers, encode_requests
from tests.helpers.stepped_engines import GROUP, Engines

SLOT, EPOCH = SlotId(7), 1


class Caller:
    """A session that sends commands one after the other, each over a chosen node and connection."""

    def __init__(self, engines: Engines, id: int, node: NodeId) -> None:
        self.engines = engines
        self.id = bytes([id]) * 16
        self.sequence = 0
        self.number = 0
        answer = self._ask(node, 100 + id, 1, encode_register(Register(self.id, 1, 60_000)))
        assert answer is not None
        self.number = answer.revision

    def command(
        self,
        node: NodeId,
        connection: int,
        request: int,
        primitive: PrimitiveId,
        type: int,
        op: int,
        args: list[Any],
        body: bytes = b"",
    ) -> Answer | None:
        """Sends the next command, and returns its answer if that comes at once."""
        self.sequence += 1
        return self._ask(
            node,
            connection,
            request,
            encode_command(
                Command(
                    self.id,
                    self.number,
                    SLOT,
                    EPOCH,
                    self.sequence,
                    0,
                    primitive,
                    0,
                    type,
                    op,
                    (),
                    args,
                    body,
                )
            ),
        )

    def create(self, node: NodeId, name: str) -> PrimitiveId:
        """Makes a lock."""
        shard_map = self.engines.up[node].shard_map
        assert shard_map is not None
        args, body = create_arguments(
            "", find_name_in_slot(shard_map.salt, SLOT, name), LockMachine.TYPE, 0, None
        )
        answer = self.command(
            node, 200, self.sequence, CATALOG_ID, Type.CATALOG, CatalogOp.CREATE, args, body
        )
        assert answer is not None
        assert answer.code == Code.OK, answer
        return PrimitiveId(SLOT, Revision(decode_catalog_entry(answer.result).revision))

    def _ask(self, node: NodeId, connection: int, request: int, record: bytes) -> Answer | None:
        frame = encode_requests([(request, GROUP, record)])
        self.engines.client_frame(node, connection, frame[4], frame[HEADER_BYTES:])
        self.engines.run(50)
        return answers(self.engines, node, connection).get(request)


def answers(engines: Engines, node: NodeId, connection: int) -> dict[int, Answer]:
    """Answers that a connection got, by request."""
    return {
        request: decode_answer(answer)
        for frame in engines.to_clients.get((node, connection), [])
        if frame[4] == FrameKind.ANSWERS
        for request, answer in decode_answers(frame[HEADER_BYTES:])
    }

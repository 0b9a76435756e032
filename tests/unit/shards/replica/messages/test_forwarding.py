"""Requests that are forwarded to other nodes, and the way of their answers."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.bench.load.micro.names import name_in
from quorate.primitives.errors import Code
from quorate.primitives.host.catalog import CatalogOp, create_arguments, decode_found
from quorate.primitives.types.lock.machine import LockMachine, Op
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
from quorate.shards.replica.messages.forwarding import CONNECTION_BITS, Forwarding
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
        args, body = create_arguments("", name_in(shard_map.salt, SLOT, name), LockMachine.TYPE, 0, None)
        answer = self.command(
            node, 200, self.sequence, CATALOG_ID, Type.CATALOG, CatalogOp.CREATE, args, body
        )
        assert answer is not None
        assert answer.code == Code.OK, answer
        return PrimitiveId(SLOT, Revision(decode_found(answer.result).revision))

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


def test_an_answer_to_a_former_boots_request_is_dropped() -> None:
    """A client waits for a lock through a node that restarts. Another client then waits for another lock
    there, with the same connection and request numbers. When the first lock is released, the second client
    must not get the answer."""
    engines = Engines()
    leader = engines.leader.node
    passing = next(node for node in engines.up if node != leader)
    holder, former, other = (Caller(engines, number, leader) for number in (1, 2, 3))
    first, second = holder.create(leader, "first"), holder.create(leader, "second")
    grant = holder.command(leader, 1, 1, first, LockMachine.TYPE, Op.ACQUIRE, [])
    held = holder.command(leader, 1, 2, second, LockMachine.TYPE, Op.ACQUIRE, [])
    assert grant is not None
    assert held is not None
    assert former.command(passing, 0, 5, first, LockMachine.TYPE, Op.ACQUIRE, []) is None
    engines.crash(passing, kept=True)
    engines.start(passing)
    engines.run(300)
    assert engines.leader.node == leader
    assert other.command(passing, 0, 5, second, LockMachine.TYPE, Op.ACQUIRE, []) is None
    holder.command(leader, 1, 3, first, LockMachine.TYPE, Op.RELEASE, [grant.revision])
    assert answers(engines, passing, 0) == {}
    holder.command(leader, 1, 4, second, LockMachine.TYPE, Op.RELEASE, [held.revision])
    found = answers(engines, passing, 0)[5]
    assert found.code == Code.OK
    assert found.result == int(found.revision).to_bytes(8, "big")
    assert found.revision == engines.leader.groups[GROUP].applier.revision


@pytest.mark.parametrize("connection", [0, 1, (1 << CONNECTION_BITS) - 1, -1, -17])
def test_other_nodes_know_a_connection_by_a_number_of_its_boot(connection: int) -> None:
    boots = [Forwarding(boot) for boot in (bytes(16), b"\0\0\0\1" * 4, b"\x7f" * 16, b"\xff" * 16)]
    for forwarding in boots:
        number = forwarding.external_number(connection)
        assert -(1 << 63) <= number < 1 << 63
        assert [boot.local_number(number) for boot in boots] == [
            connection if boot is forwarding else None for boot in boots
        ]


def test_calls_that_wait_at_a_frozen_node_are_lost_at_once_and_others_are_asked_meanwhile() -> None:
    engines = Engines()
    leader = engines.leader.node
    passing, third = (node for node in engines.up if node != leader)
    holder, waiter = Caller(engines, 1, leader), Caller(engines, 2, leader)
    lock = holder.create(leader, "lock")
    assert holder.command(leader, 1, 1, lock, LockMachine.TYPE, Op.ACQUIRE, []) is not None
    assert waiter.command(passing, 0, 5, lock, LockMachine.TYPE, Op.ACQUIRE, []) is None
    frozen = {(leader, passing), (passing, leader), (leader, third), (third, leader)}
    engines.lost_sections |= frozen
    engines.run(700)  # Its connections are still open.
    assert answers(engines, passing, 0)[5].code == Code.LOST
    forwarding = engines.up[passing].forwarding
    assert leader in forwarding.connected_peers and forwarding.node_for(GROUP, [leader, third]) == third
    engines.lost_sections -= frozen
    engines.run(500)
    assert forwarding.node_for(GROUP, [leader, third]) == leader

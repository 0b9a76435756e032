"""Requests that are forwarded to other nodes, and the way of their answers."""

from __future__ import annotations

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.types.lock.machine import LockMachine, Op
from quorate.shards.replica.messages.forwarding import CONNECTION_BITS, Forwarding
from tests.helpers.forwarded_calls import Caller, answers
from tests.helpers.stepped_engines import GROUP, Engines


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

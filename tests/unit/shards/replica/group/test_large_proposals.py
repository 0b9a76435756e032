"""While much is uncommitted, small commands of other clients enter the log before large ones."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.primitives.wire.records import Expire, Record, Register
from quorate.raftgroup.types import Index
from quorate.shards.replica.group.proposals import Proposals, Waiters
from quorate.shards.replica.interfaces.requests import NO_REPLY, Origin

pytestmark = pytest.mark.interpreted

LARGE = 1_000_000


class Leader:
    """A queue, and a replica that commits nothing. Three large records of connection 1 fill its log."""

    def __init__(self) -> None:
        self.term, self.uncommitted_bytes, self.last = 1, 0, 0
        self.proposals, self.waiters = Proposals(), Waiters()
        for number in range(1, 6):
            self.add(number, LARGE, 1)
        assert self.entered() == [1, 2, 3]

    def propose(self, data: bytes) -> int:
        self.uncommitted_bytes += len(data)
        self.last += 1
        return self.last

    def add(self, number: int, size: int, connection: int, session: int = 0) -> None:
        record: Record = Register(bytes([session or connection]) * 16, 1, 1000)
        self.proposals.add(bytes(size), record, Origin(1, connection, number))  # type: ignore[arg-type]  # a node

    def entered(self) -> list[int]:
        """The numbers of the requests that enter the log now."""
        first = self.last + 1
        replica: Any = self
        self.proposals.propose_queued(replica, 0, self.waiters)
        entries = [self.waiters.pop(Index(index)) for index in range(first, self.last + 1)]
        return [origin.request for entry in entries if entry for origin in entry.origins]


def test_a_small_command_overtakes_large_ones_of_other_clients_only() -> None:
    leader = Leader()
    leader.add(6, 10, 1)
    leader.add(7, 10, 2, session=1)
    leader.add(8, 10, 1, session=4)
    leader.add(9, 10, 3)
    assert leader.entered() == [9]
    assert leader.proposals.is_holding
    leader.uncommitted_bytes = 0
    assert leader.entered() == [4, 5, 6, 7, 8]
    assert not leader.proposals.is_holding


def test_many_small_commands_overtake_in_their_order() -> None:
    leader = Leader()
    for number in range(10, 210):
        leader.add(number, 10, 2)
    assert leader.entered() == [*range(10, 210)]


def test_the_end_of_a_lease_neither_waits_nor_overtakes() -> None:
    leader = Leader()
    leader.proposals.add(bytes(10), Expire(bytes(16), 1), NO_REPLY)
    assert leader.entered() == [4, 5, NO_REPLY.request]


def test_nothing_overtakes_the_commands_of_a_caller_that_has_ended() -> None:
    leader = Leader()
    leader.proposals.withdraw(lambda origin: origin.connection == 1)
    leader.add(6, 10, 2)
    assert leader.entered() == [4, 5, 6]

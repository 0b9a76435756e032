"""What a connection remembers of its rights."""

from __future__ import annotations

from quorate.shards.engine.access.audit import Caller
from quorate.shards.engine.access.guard import RIGHTS_CACHED_MAX, Guard
from quorate.shards.replica.system.access import Right


def test_a_connection_remembers_the_rights_for_a_bounded_number_of_names() -> None:
    guard = Guard(1, Caller("test"))
    for number in range(3 * RIGHTS_CACHED_MAX):
        id = number.to_bytes(10, "big")
        guard.remember(id, Right.WRITE)
        assert guard.rights[id] == Right.WRITE
        assert len(guard.rights) <= RIGHTS_CACHED_MAX

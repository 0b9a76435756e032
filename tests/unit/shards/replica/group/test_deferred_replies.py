"""A deferred reply reaches its client by the route on which it waits now, in whatever order copies of the
command came."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.primitives.types.lock.machine import LockMachine
from quorate.primitives.wire.ids import NodeId
from quorate.shards.replica.group.proposals import ROUTES_MAX, Waiters
from quorate.shards.replica.interfaces.requests import Origin

pytestmark = pytest.mark.interpreted


class _Acquire:
    number, slot, sequence, type = 7, 3, 1, LockMachine.TYPE


ACQUIRE: Any = _Acquire()


def test_an_old_copy_forwarded_late_does_not_replace_a_newer_one() -> None:
    waiters = Waiters()
    direct = Origin(NodeId(2), 5, 30)
    stale = Origin(NodeId(1), 9, 20)
    waiters.add_deferred(ACQUIRE.number, ACQUIRE, direct)
    waiters.add_deferred(ACQUIRE.number, ACQUIRE, stale)
    assert set(waiters.pop_deferred(7, 3, 1)) == {direct, stale}
    assert waiters.pop_deferred(7, 3, 1) == ()


def test_the_last_copy_on_a_connection_gets_the_deferred_reply() -> None:
    waiters = Waiters()
    for request in (10, 11, 12):
        waiters.add_deferred(ACQUIRE.number, ACQUIRE, Origin(NodeId(1), 5, request))
    assert waiters.pop_deferred(7, 3, 1) == (Origin(NodeId(1), 5, 12),)


def test_routes_are_limited_and_all_are_answered_when_the_session_ends() -> None:
    waiters = Waiters()
    origins = [Origin(NodeId(1), connection, 1) for connection in range(ROUTES_MAX + 3)]
    for end in (lambda: list(waiters.pop_session(7)), waiters.clear):
        for origin in origins:
            waiters.add_deferred(ACQUIRE.number, ACQUIRE, origin)
        assert end() == origins[3:]
        assert end() == []

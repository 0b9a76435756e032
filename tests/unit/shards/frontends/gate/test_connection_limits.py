"""Connections are counted by address and by user."""

from __future__ import annotations

import pytest

from quorate.router.addresses import connection_count_key
from quorate.shards.engine.access.audit import Caller
from quorate.shards.frontends.gate.connection_limits import ClientLimits, ConnectionLimit, SessionShares


def test_a_name_has_no_more_connections_than_allowed() -> None:
    limit = ConnectionLimit(2)
    assert [limit.take("a") for _ in range(3)] == [True, True, False]
    assert limit.take("b")
    limit.release("a")
    assert [limit.take("a") for _ in range(2)] == [True, False]


def test_connections_without_a_name_and_those_without_a_limit_are_not_counted() -> None:
    assert all(ConnectionLimit(1).take("") for _ in range(3))
    unlimited = ConnectionLimit(None)
    assert all(unlimited.take("a") for _ in range(3))
    unlimited.release("a")


@pytest.mark.parametrize(
    ("host", "counted"),
    [
        ("10.0.0.1", "10.0.0.1"),
        ("::ffff:10.0.0.1", "10.0.0.1"),
        ("2001:db8::1:2:3:4", "2001:db8::/64"),
        ("fe80::1%eth0", "fe80::/64"),
        ("unknown", "unknown"),
    ],
)
def test_addresses_that_one_machine_can_have_count_as_one(host: str, counted: str) -> None:
    assert connection_count_key(host) == counted


@pytest.mark.parametrize(("connections", "sessions"), [(1, 9), (90, 9), (100, 10)])
@pytest.mark.parametrize("greedy", [Caller("10.0.0.1", "shop"), Caller("10.0.0.1")])
def test_a_caller_gets_only_its_share_of_sessions(greedy: Caller, connections: int, sessions: int) -> None:
    shares = SessionShares(10, ClientLimits(100, connections, connections))
    assert not any(shares.take(greedy._replace(token=str(token))) for token in range(sessions))
    assert f"already has {sessions} sessions" in shares.take(greedy)
    assert not shares.take(Caller("10.0.0.1", "billing"))
    assert not shares.take(Caller("10.0.0.2"))
    shares.release(greedy)
    assert not shares.take(greedy)

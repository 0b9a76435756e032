"""Slow or failing checks of holds prolong no forbidden lock, and harm no other client."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.wire.ids import SYSTEM_GROUP, GroupId
from quorate.router.wire.frames import HEADER_BYTES, FrameKind, decode_control, encode_control
from quorate.shards.engine.access.audit import Caller
from quorate.shards.replica.system.access import NO_ACCESS
from tests.fuzz.asking import GROUP
from tests.unit.shards.engine.access.lost_rights import Client
from tests.unit.shards.engine.access.users_stage import FAR, Users

pytestmark = [pytest.mark.interpreted, pytest.mark.long("scenarios")]

MANY_RETRIES_MS = 5500


@pytest.fixture
def users() -> Users:
    return Users()


def flood(node: Any, user: str, group: int, count: int) -> None:
    """Renews sessions that do not exist."""
    access = node.engine._serving.access
    access.on_opened(1 << 20, Caller("test", user))
    for number in range(count):
        access.admit_keepalive(access.guards[1 << 20], group, number.to_bytes(16, "big"))
    node.wake(0)


def checks(users: Users) -> Any:
    return users.node.engine._serving.access._holds


def fail(users: Users, monkeypatch: pytest.MonkeyPatch, failing: str = "session-holds") -> None:
    """Makes one operation of the node's checks fail."""
    ask = checks(users)._ask

    def ask_or_fail(operation: str, arguments: list[Any], answered: Any) -> object:
        return answered(Code.OVERLOADED, b"") if operation == failing else ask(operation, arguments, answered)

    monkeypatch.setattr(checks(users), "_ask", ask_or_fail)


def is_prolonged(client: Client, way: str = "KEEPALIVE") -> bool:
    """Renews the session, and returns whether its lease goes on from now."""
    leases = client.driver.leases
    before = leases.heard_ms(client.number)
    client.renew(way)
    client.users.run(300)
    return bool(leases.heard_ms(client.number) > before and not leases.is_closing(client.number))


def holder(users: Users, group: GroupId, *kept: str) -> Client:
    """A client that holds the lock "job", and whose user has lost all rights but those for ``kept``."""
    client = Client(users, group)
    client.lock("job")
    client.keep_only(*kept)
    return client


@pytest.mark.parametrize("group", [GROUP, FAR])
@pytest.mark.parametrize("way", ["KEEPALIVE", "REGISTER"])
def test_a_flood_does_not_prolong_a_forbidden_hold(users: Users, group: GroupId, way: str) -> None:
    client = holder(users, group)
    flood(users.node, client.user, group, 5000)
    assert not is_prolonged(client, way)


@pytest.mark.parametrize("group", [GROUP, FAR])
@pytest.mark.parametrize("failing", ["session-holds", "session-end"])
def test_a_failed_check_stops_renewals_and_is_repeated(
    users: Users, group: GroupId, failing: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = holder(users, group)
    fail(users, monkeypatch, failing)
    client.renew()
    users.run(MANY_RETRIES_MS)
    users.enter(client.user)
    assert not is_prolonged(client)
    monkeypatch.undo()
    assert client.is_ended() and checks(users).is_idle


@pytest.mark.parametrize("group", [GROUP, FAR])
@pytest.mark.parametrize("way", ["KEEPALIVE", "REGISTER", "JOIN"])
@pytest.mark.parametrize("has_restarted", [False, True])
def test_a_forbidden_hold_is_not_renewed_once_while_its_check_fails(
    users: Users, group: GroupId, way: str, has_restarted: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = holder(users, group)
    if has_restarted:
        access = users.node.engine._serving.access
        access._access, access._holds._strict_until_ms = NO_ACCESS, {}
        access.refresh(access._holds._now_ms)
    fail(users, monkeypatch)
    assert not is_prolonged(client, way)


def test_a_follower_that_does_not_know_of_a_forbidden_hold_does_not_renew_it(
    users: Users, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = holder(users, GROUP)
    fail(users, monkeypatch)
    driver, access = users.node.engine.groups[GROUP], users.node.engine._serving.access
    monkeypatch.setattr(type(driver), "has_applied_inherited", False)
    monkeypatch.setattr(type(driver.applier.inspection), "held", lambda *_: ([], None))
    access.on_opened(1 << 20, Caller("test", client.user))
    assert not checks(users).admit(access.guards[1 << 20], GROUP, client.id)


@pytest.mark.parametrize(("group", "has_lost"), [(GROUP, False), (FAR, False), (GROUP, True)])
def test_a_permitted_hold_outlasts_a_backlog_of_failing_checks(
    users: Users, group: GroupId, has_lost: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = Client(users, group)
    client.lock("job")
    if has_lost:
        client.keep_only("job")
    users.enter(client.user)
    fail(users, monkeypatch)
    flood(users.node, client.user, group, 1000)
    assert is_prolonged(client)
    users.run(MANY_RETRIES_MS)
    assert is_prolonged(client)


def test_a_node_without_a_replica_renews_a_permitted_hold_after_a_reconnect_and_a_new_map(
    users: Users, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = holder(users, FAR, "job")
    users.run(MANY_RETRIES_MS)
    users.enter(client.user)
    assert not is_prolonged(client), "the first renewal starts the check"
    assert is_prolonged(client)
    users.node.engine._serving.access.guards[users.connection].leases[FAR, client.id] -= 1  # An older map.
    fail(users, monkeypatch)
    flood(users.node, client.user, FAR, 1000)
    assert is_prolonged(client)


def test_an_unknown_group_gets_no_checks(users: Users) -> None:
    flood(users.node, "nobody", 999, 10)
    assert checks(users).is_idle


def test_an_idle_node_starts_checks_at_every_tick(users: Users, monkeypatch: pytest.MonkeyPatch) -> None:
    fail(users, monkeypatch)
    flood(users.node, "nobody", FAR, 1)
    users.run(1000)
    for _ in range(10):
        users.run(50)
        assert not users.node.engine._ticks.is_sleeping


def test_checks_leave_the_leader_room_for_administrators(users: Users) -> None:
    users.enter("root")
    for node in users.cluster.up.values():
        if not node.engine.groups[SYSTEM_GROUP].leads:
            flood(node, "nobody", SYSTEM_GROUP, 2500)
    for request in range(40):
        users.frame(FrameKind.ADMIN, encode_control(FrameKind.ADMIN, [request, "quotas"])[HEADER_BYTES:])
        users.run(23)
    users.run(200)
    assert [decode_control(frame[HEADER_BYTES:])[0][1] for frame in users.received] == 40 * [Code.OK]


def test_a_silent_leader_stalls_neither_other_groups_checks_nor_administrators(
    users: Users, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = holder(users, GROUP)
    monkeypatch.setattr("quorate.shards.engine.admin.pending_requests.PENDING_MAX", 1)
    monkeypatch.setattr(users.node.engine._serving._admin._pending, "_send_to_peer", lambda *_: None)
    flood(users.node, "nobody", FAR, 5000)
    users.run(1500)
    client.renew()
    assert client.is_ended()
    users.enter("root")
    assert users.administer(FrameKind.ADMIN, "sessions", GROUP, 0) == (Code.OK, "")

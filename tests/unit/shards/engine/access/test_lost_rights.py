"""A user that has lost a right loses what it holds and awaits, whatever it sends."""

from __future__ import annotations

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.types.queue import machine as queues
from quorate.primitives.wire.codec import encode_value, pack
from quorate.primitives.wire.ids import CATALOG_ID, GroupId, PrimitiveId
from quorate.primitives.wire.records import Answer, SessionOp, Type, encode_command
from quorate.shards.engine.access import control, holds
from quorate.shards.engine.access.audit import Caller
from quorate.shards.engine.admin import group_admin
from quorate.shards.replica.interfaces.requests import NodePart
from tests.fuzz.asking import GROUP
from tests.unit.shards.engine.access.lost_rights import Client
from tests.unit.shards.engine.access.users_stage import FAR, Users

pytestmark = [pytest.mark.interpreted, pytest.mark.long("scenarios")]

QUEUE = queues.QueueMachine.TYPE


@pytest.fixture(scope="module")
def users() -> Users:
    return Users()


@pytest.mark.parametrize("group", [GROUP, FAR])
@pytest.mark.parametrize("hangs_up", [False, True], ids=["stays", "hangs up"])
@pytest.mark.parametrize("way", ["KEEPALIVE", "REGISTER", "JOIN"])
def test_whatever_prolongs_a_forbidden_hold_ends_its_session(
    users: Users, way: str, hangs_up: bool, group: GroupId
) -> None:
    client = Client(users, group)
    client.lock("lost")
    client.keep_only()
    client.renew(way)
    if hangs_up:
        users.enter("nobody")
    assert client.is_ended()


@pytest.mark.parametrize("group", [GROUP, FAR])
@pytest.mark.parametrize("lost", [None, 0, 2, 4])
def test_each_page_of_holds_is_checked(
    users: Users, group: GroupId, lost: int | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in (holds, group_admin):
        monkeypatch.setattr(module, "HOLDS_PER_PAGE", 2)
    client = Client(users, group)
    stems = [stem for _, stem in sorted((client.lock(stem), stem) for stem in "abcde")]
    client.keep_only(*[stem for at, stem in enumerate(stems) if at != lost])
    client.renew()
    assert client.is_ended() == (lost is not None)


@pytest.mark.parametrize("group", [GROUP, FAR])
@pytest.mark.parametrize("is_early", [False, True], ids=["after the grant", "before the grant"])
def test_no_command_fetches_an_element_that_its_user_may_not_read(
    users: Users, group: GroupId, is_early: bool
) -> None:
    client, element = Client(users, group), encode_value("secret")
    queue, own = client.create("jobs", QUEUE), client.create("own", QUEUE)
    take = client.command(queue, QUEUE, queues.Op.TAKE, [])
    assert not users.hear([encode_command(take)], 100)
    client.keep_only("own")
    kinds = [(Type.SESSION, op) for op in range(6) if op != SessionOp.JOIN]
    kinds += [(Type.CATALOG, CatalogOp.CREATE), (QUEUE, queues.Op.TAKE)]

    def offer() -> None:
        record = users.command(queue, QUEUE, queues.Op.OFFER, [], element)
        users.node.engine.routing.send(NodePart.NONE, 0, group, record)
        users.node.wake(0)
        users.run(100)

    def fetch(type_: int, op: int, primitive: PrimitiveId) -> Answer:
        return users.hear([encode_command(take._replace(type=type_, op=op, primitive=primitive))], 100)[0]

    if not is_early:
        offer()
    for type_, op in kinds:
        for primitive in (queue, own, CATALOG_ID):
            assert element not in fetch(type_, op, primitive).result  # It does not wait for the grant either.
    assert fetch(Type.SESSION, SessionOp.NOOP, queue).code == Code.OK
    if is_early:
        offer()
        assert fetch(Type.SESSION, SessionOp.CANCEL, queue).code == Code.FORGOTTEN
    assert client.id in client.driver.applying.undelivered.grants, "the element returns to the queue"
    for user, primitive in (("reader", queue), ("root", CATALOG_ID)):
        users.enter(user)
        assert element in fetch(Type.SESSION, SessionOp.CANCEL, primitive).result


def test_a_flood_of_sessions_renews_nothing_unchecked_and_delays_no_other_user(
    users: Users, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(holds, "QUEUED_MAX", 60)
    monkeypatch.setattr(holds, "CHECKS_PER_TICK", 1)
    client = Client(users)
    client.lock("lost")
    client.keep_only()
    access = users.node.engine._serving.access
    access.on_opened(1 << 20, Caller("test", "nobody"))
    admitted = [
        access.admit_keepalive(access.guards[1 << 20], GROUP, pack([at]).ljust(16)) for at in range(61)
    ]
    assert admitted == 60 * [True] + [False]
    client.renew()
    assert client.is_ended() and not access._holds.is_idle
    access.on_closed(1 << 20)


def test_any_number_of_connections_is_closed_within_the_same_ticks(users: Users) -> None:
    access, count = users.node.engine._serving.access, 30_000
    access._closing.extend(range(1 << 20, (1 << 20) + count))
    for _ in range(control.CLOSING_TICKS):
        access.tick(access._holds._now_ms)
    closed, users.node.engine.outbox.effects.close = users.node.engine.outbox.effects.close, []
    assert len(closed) >= count and not access._closing

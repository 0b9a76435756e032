"""A user that has lost a right loses what it holds and awaits, whatever it sends."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.catalog import CatalogOp, decode_found
from quorate.primitives.types.lock import machine as locks
from quorate.primitives.types.queue import machine as queues
from quorate.primitives.wire.codec import encode_value, pack
from quorate.primitives.wire.ids import CATALOG_ID, GroupId, PrimitiveId
from quorate.primitives.wire.records import Answer, Register, SessionOp, Type, encode_command, encode_register
from quorate.router.wire.frames import HEADER_BYTES, FrameKind, encode_control, encode_requests
from quorate.shards.engine.access import control, holds
from quorate.shards.engine.access.audit import Caller
from quorate.shards.engine.admin import group_admin
from quorate.shards.replica.interfaces.requests import NodePart
from quorate.shards.replica.system.access import ANY_TYPE, Grant
from quorate.shards.replica.system.records import role_record, user_record
from tests.fuzz.asking import GROUP
from tests.helpers.users_stage import FAR, USERS, WRITE, Users

pytestmark = [pytest.mark.interpreted, pytest.mark.long("scenarios")]

HOUR_MS = 3_600_000
QUEUE = queues.QueueMachine.TYPE
LOCK = locks.LockMachine.TYPE


@pytest.fixture(scope="module")
def users() -> Users:
    return Users()


class Client:
    """A new session of a new user, which may write everything until :meth:`keep_only`."""

    def __init__(self, users: Users, group: GroupId = GROUP) -> None:
        self.users, self.group, self.user = users, group, f"user{next(users.numbers)}"
        self.id = self.user.encode().ljust(16)
        users.log(role_record(self.user, USERS["writer"]), user_record(self.user, [self.user]))
        users.turn_to(group)
        users.enter(self.user)
        self.register = encode_register(Register(self.id, 1, HOUR_MS))
        self.number = users.hear([self.register], 100)[0].revision
        self.last: dict[int, int] = {}

    def command(self, primitive: PrimitiveId, type_: int, op: int, args: list[Any]) -> Any:
        sequence = self.last[primitive.slot] = self.last.get(primitive.slot, 0) + 1
        command = self.users.next(primitive, type_, op, args)
        return command._replace(session_id=self.id, number=self.number, sequence=sequence, acknowledged=0)

    def create(self, stem: str, type_: int) -> PrimitiveId:
        """Creates a primitive with the stage's own session."""
        stem = f"{stem} of {self.user}"
        created = self.users.hear([self.users.names(CatalogOp.CREATE, stem, 0, type_)], 100)[0]
        return PrimitiveId(self.users.name(stem)[1], decode_found(created.result).revision)

    def lock(self, stem: str) -> PrimitiveId:
        lock = self.create(stem, LOCK)
        record = encode_command(self.command(lock, LOCK, locks.Op.ACQUIRE, []))
        assert self.users.hear([record], 100)[0].code == Code.OK
        return lock

    def keep_only(self, *prefixes: str) -> None:
        """Takes the other rights away while the client has no connection, and connects again."""
        self.users.enter("nobody")
        self.users.log(role_record(self.user, [Grant(WRITE, "", ANY_TYPE, one, True) for one in prefixes]))
        self.users.node.engine._serving.access._subjects._known.clear()
        self.users.enter(self.user)

    def renew(self, way: str = "KEEPALIVE") -> None:
        if way == "KEEPALIVE":
            frame = encode_control(FrameKind.KEEPALIVE, [1, self.id, [[self.group, self.number]]])
            self.users.frame(FrameKind.KEEPALIVE, frame[HEADER_BYTES:])
            return
        join = self.command(CATALOG_ID, Type.SESSION, SessionOp.JOIN, [1])._replace(sequence=0)
        record = self.register if way == "REGISTER" else encode_command(join)
        self.users.frame(FrameKind.OPS, encode_requests([(1, self.group, record)])[HEADER_BYTES:])

    @property
    def driver(self) -> Any:
        drivers = [node.engine.groups.get(self.group) for node in self.users.cluster.up.values()]
        return next(driver for driver in drivers if driver is not None and driver.leads)

    def is_ended(self) -> bool:
        self.users.run(1000)
        return bool(self.driver.leases.is_closing(self.number))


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
        monkeypatch.setattr(module, "HOLDS_A_PAGE", 2)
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
    monkeypatch.setattr(holds, "CHECKED_A_TICK", 1)
    client = Client(users)
    client.lock("lost")
    client.keep_only()
    access = users.node.engine._serving.access
    access.opened(1 << 20, Caller("test", "nobody"))
    admitted = [access.keepalive(access.guards[1 << 20], GROUP, pack([at]).ljust(16)) for at in range(61)]
    assert admitted == 60 * [True] + [False]
    client.renew()
    assert client.is_ended() and not access._holds.is_idle
    access.closed(1 << 20)


def test_any_number_of_connections_is_closed_within_the_same_ticks(users: Users) -> None:
    access, count = users.node.engine._serving.access, 30_000
    access._closing.extend(range(1 << 20, (1 << 20) + count))
    for _ in range(control.CLOSING_TICKS):
        access.tick(access._holds._now_ms)
    closed, users.node.engine.outbox.effects.close = users.node.engine.outbox.effects.close, []
    assert len(closed) >= count and not access._closing

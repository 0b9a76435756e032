"""A session whose user loses rights."""

from typing import Any

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp, decode_catalog_entry
from quorate.primitives.types.lock import machine as locks
from quorate.primitives.wire.ids import CATALOG_ID, GroupId, PrimitiveId
from quorate.primitives.wire.records import Register, SessionOp, Type, encode_command, encode_register
from quorate.router.wire.frames import HEADER_BYTES, FrameKind, encode_control, encode_requests
from quorate.shards.replica.system.access import ANY_TYPE, Grant
from quorate.shards.replica.system.records import role_record, user_record
from tests.fuzz.asking import GROUP
from tests.unit.shards.engine.access.users_stage import USERS, WRITE, Users

HOUR_MS = 3_600_000
LOCK = locks.LockMachine.TYPE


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
        return PrimitiveId(self.users.name(stem)[1], decode_catalog_entry(created.result).revision)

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

"""A simulated cluster with a primitive of each type in each group, and with users."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import count
from typing import Any, Final

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.host.requests import NAMES, OPERATIONS
from quorate.primitives.wire.ids import GROUP_SLOT, GroupId, PrimitiveId, SlotId
from quorate.primitives.wire.records import (
    Query,
    Read,
    Register,
    Type,
    encode_command,
    encode_query,
    encode_register,
)
from quorate.router.wire.frames import HEADER_BYTES, decode_control, encode_control
from quorate.shards.engine.access.audit import Caller
from quorate.shards.replica.system.access import ADMIN_GRANT, ANY_TYPE, Grant, Right, Token
from quorate.shards.replica.system.records import access_switch_record, role_record, user_record
from tests.fuzz.asking import GROUP, ID, Asking

READ, WRITE, ADMIN = Right.READ, Right.WRITE, Right.ADMIN
WRONG: Final[list[Any]] = [None] * 40
"""Arguments of no operation: the group's leader refuses them, once the right was checked."""
USERS: Final = {
    "nobody": (),
    "revoked": (),
    "elsewhere": (Grant(ADMIN, "other", ANY_TYPE, "", True),),
    "reader": (Grant(READ, "", ANY_TYPE, "", True),),
    "writer": (Grant(WRITE, "", ANY_TYPE, "", True),),
    "owner": (Grant(ADMIN, "", ANY_TYPE, "", True),),
    "monitor": (ADMIN_GRANT._replace(right=READ),),
    "root": (ADMIN_GRANT,),
}
WITH_RIGHT: Final = {READ: "reader", WRITE: "writer", ADMIN: "owner"}
WITHOUT: Final = ("nobody", "revoked", "elsewhere")
FAR: Final = GroupId(2)
"""A group without a replica on the client's node."""
TOKEN: Final = Token("passing1", "passing", "hash", 1)
"""That of a user whose rights end."""
TAKING: Final[dict[str, tuple[list[Any], bytes]]] = {
    "lock": ([], b""),
    "read_write_lock": ([True], b""),
    "election": ([], b"\xf6"),
}
"""Arguments and body of command 1, which takes a primitive of that type."""


class Users(Asking):
    """A cluster with a primitive of each type, and with users."""

    def __init__(self) -> None:
        super().__init__()
        self.primitives = {type_: self.create(type_) for type_ in OPERATIONS if type_ > Type.SYSTEM}
        self.far = self.create_far()
        self.numbers = count()
        """For new names."""
        for user, grants in USERS.items():
            self.log(role_record(user, grants), user_record(user, [user]))
        self.log(role_record("revoked", USERS["owner"]), access_switch_record(on=True))
        self.enter("revoked")
        value = next(type_ for type_, name in NAMES.items() if name == "value")
        assert self.code(value, self.primitives[value], 1, is_query=False) == Code.BAD_REQUEST
        self.log(role_record("revoked", ()))
        self.user = ""

    def create(self, type_: int) -> PrimitiveId:
        """Creates a primitive, and holds it if the cluster would remove it when it is idle."""
        primitive = super().create(type_)
        if NAMES[type_] in TAKING:
            [taken] = self.ask([self.command(primitive, type_, 1, *TAKING[NAMES[type_]])])
            assert taken.code == Code.OK
        return primitive

    def log(self, *records: bytes) -> None:
        codes: list[int] = []
        for record in records:
            self.node.engine.propose(record, lambda code, result: codes.append(code))
        self.node.wake(0)
        self.run(2000)
        assert codes == [Code.OK] * len(records)

    def create_far(self) -> dict[int, PrimitiveId]:
        """Creates primitives of all types in the other group."""
        self.group = FAR
        [registered] = self.ask([encode_register(Register(ID, 1, 3_600_000))])
        self.sessions = {GROUP: self.session, FAR: int(registered.revision)}
        self.turn_to(FAR)
        created = {type_: self.create(type_) for type_ in OPERATIONS if type_ > Type.SYSTEM}
        self.turn_to(GROUP)
        return created

    def turn_to(self, group: GroupId) -> None:
        """Sends what follows to this group."""
        self.group, self.session = group, self.sessions[group]

    def enter(self, user: str, token: str = "") -> None:
        """Connects as a user."""
        self.begin(Caller("test", user, token))
        self.node.wake(0)
        self.user = user

    def record(
        self, type_: int, primitive: PrimitiveId, op: int, *, is_query: bool, args: Any = WRONG
    ) -> bytes:
        """Makes a request. It takes no number, since it is refused."""
        if is_query:
            slot = SlotId(GROUP_SLOT) if (type_, op) == (Type.CATALOG, CatalogOp.LIST) else self.slot
            slot = slot if type_ == Type.CATALOG else primitive.slot
            epoch = 0 if slot == GROUP_SLOT else 1
            read = Read.LINEARIZABLE
            return encode_query(Query(slot, epoch, primitive, 0, type_, op, read, 0, args, b""))
        slot = self.slot if type_ == Type.CATALOG else primitive.slot
        return encode_command(self.next(primitive, type_, op, args, slot=slot))

    def code(self, type_: int, primitive: PrimitiveId, op: int, *, is_query: bool, args: Any = WRONG) -> int:
        """Sends an operation, and returns the code of the answer."""
        [answer] = self.ask([self.record(type_, primitive, op, is_query=is_query, args=args)])
        assert answer.code != Code.DENIED or self.user in answer.result.decode()
        return answer.code

    slot = SlotId(0)
    """That of the name which operations on names are about."""

    def administer(self, kind: int, *items: Any) -> tuple[int, str]:
        """Sends an administrator's request, and returns code and text of the reply."""
        self.received.clear()
        self.frame(kind, encode_control(kind, [7, *items])[HEADER_BYTES:])
        self.run(1000)
        replies = [decode_control(frame[HEADER_BYTES:])[0] for frame in self.received]
        found = [reply for reply in replies if reply[:1] == [7]]
        return (found[0][1], found[0][2]) if len(found[0]) > 1 else (Code.OK, "")


def operations() -> Iterator[tuple[int, int, bool, int]]:
    """Type, number, whether it is a query, and the right that it needs."""
    for type_, described in OPERATIONS.items():
        if type_ > Type.SYSTEM:
            for op, operation in described.commands.items():
                needs_admin = operation.name in (
                    ("LOAD", "RETRY", "DROP") if described.has_class else ("ALARM",)
                )
                yield type_, op, False, ADMIN if needs_admin else WRITE
            for op, operation in described.queries.items():
                needs_admin = described.has_class and operation.name in ("ROWS", "FAILED")
                yield type_, op, True, ADMIN if needs_admin else READ

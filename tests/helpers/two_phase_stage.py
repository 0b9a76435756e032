"""A group that takes part in transactions across groups."""

from __future__ import annotations

from itertools import count

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.host.requests import NAMES, OPERATIONS
from quorate.primitives.host.rows.layout import HOST_ID, HostTable
from quorate.primitives.host.two_phase.participant import TICK_MS
from quorate.primitives.wire.attempt_records import NodeOp, attempt_id, encode_node_record
from quorate.primitives.wire.codec import encode_key, encode_value
from quorate.primitives.wire.ids import CATALOG_ID
from quorate.primitives.wire.records import Type
from quorate.primitives.wire.transaction_records import Part, PartKind, encode_parts
from tests.helpers.local_group import EPOCH, SLOT, Group

TYPES = {NAMES[at]: at for at, one in OPERATIONS.items() if at > Type.SYSTEM and not one.has_class}
K, OTHER = encode_key("k"), encode_key("other")
ONE, TWO = encode_value(1), encode_value(2)


class Stage:
    """Primitives in one slot. No answer is acknowledged."""

    def __init__(self, *names, level=0):
        self.group, self.numbers = Group(flush_every=3), count(1)
        self.group.entry_level = max([level, *(OPERATIONS[TYPES[name]].level for name in names)])
        self.alice, self.bob = self.group.client("alice"), self.group.client("bob")
        self.ids = {TYPES[name]: self.group.create(self.bob, name, TYPES[name]) for name in names}

    def part(self, name, operation, *args, body=b""):
        described = OPERATIONS[TYPES[name]]
        for kind, operations in enumerate((described.commands, described.queries)):
            for op, one in operations.items():
                if one.name == operation:
                    return Part(self.ids[TYPES[name]].revision, TYPES[name], op, kind, list(args), body)
        raise KeyError(operation)

    def command(self, who, primitive, type, op, args, body=b""):
        answer = self.group.command(who, primitive, op, args, body, type=type, acknowledged=0)
        if answer is not None and answer.code == Code.OUT_OF_ORDER:
            who.last[SLOT] -= 1
        return answer

    def send(self, part, who=None):
        if part.kind == PartKind.QUERY:
            return self.group.ask(self.ids[part.type], part.op, part.args, type=part.type)
        return self.command(who or self.bob, self.ids[part.type], part.type, part.op, part.args, part.body)

    def catalog(self, op, args, parts=(), who=None):
        return self.command(who or self.alice, CATALOG_ID, Type.CATALOG, op, args, encode_parts(parts))

    def prepare(self, *parts, who=None):
        """Returns a function that finishes; None if nothing is reserved."""
        who, number = who or self.alice, next(self.numbers)
        if self.catalog(CatalogOp.PREPARE, [number, EPOCH, 1, 0], parts, who).code != Code.OK:
            return None
        attempt, stored = attempt_id(who.id, number), (who.number, who.last[SLOT])
        return lambda commits=True: self.node(NodeOp.FINISH, attempt, commits, *stored)

    def node(self, op, *args, body=b""):
        return self.group.one(encode_node_record(op, [SLOT, *args], body))

    def leftovers(self):
        self.group.advance(TICK_MS)
        tables = (HostTable.RESERVATION, HostTable.DECISION, HostTable.PARKED)
        return [key for key in self.group.state() if key[2:12] == HOST_ID.to_bytes() and key[14] in tables]

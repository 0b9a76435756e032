"""A client of a whole node that sends any records and collects their answers."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from itertools import count
from typing import Any

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp, create_arguments, decode_catalog_entry
from quorate.primitives.types.map.machine import MapMachine
from quorate.primitives.wire.ids import CATALOG_ID, GroupId, PrimitiveId, SlotId
from quorate.primitives.wire.records import (
    Answer,
    Command,
    Kind,
    Register,
    Type,
    decode_answer,
    decode_entry,
    encode_command,
    encode_register,
)
from quorate.raftgroup.types import Index
from quorate.router.slots import slot_of_name
from quorate.router.wire.frames import HEADER_BYTES, FrameKind, decode_answers, encode_requests
from tests.fuzz.whole_nodes import Stage
from tests.helpers.local_group import config_of

ID = b"s" * 16
GROUP = GroupId(1)
"""A group whose leader is the client's node."""


class Asking(Stage):
    """A client with a session in the group."""

    def __init__(self) -> None:
        super().__init__()
        self.group = GROUP
        """The group that requests go to."""
        self.last: dict[int, int] = defaultdict(int)
        """By slot: the sequence of the session's last command."""
        self.largest = 0
        """The most bytes that the client received at once."""
        [answer] = self.ask([encode_register(Register(ID, 1, 3_600_000))])
        self.session = int(answer.revision)

    def to_client(self, connection: int, frames: Sequence[bytes]) -> None:
        self.largest = max(self.largest, sum(map(len, frames)))
        super().to_client(connection, frames)

    def hear(self, records: Sequence[bytes], length_ms: int = 2000) -> dict[int, Answer]:
        """Sends records in one frame. Returns the answers that arrive in time, by the records' indexes."""
        self.received.clear()
        operations = encode_requests([(at, self.group, record) for at, record in enumerate(records)])
        self.frame(FrameKind.OPS, operations[HEADER_BYTES:])
        self.run(length_ms)
        return {
            request: decode_answer(answer)
            for frame in self.received
            if frame[4] == FrameKind.ANSWERS
            for request, answer in decode_answers(frame[HEADER_BYTES:])
        }

    def ask(self, records: Sequence[bytes]) -> list[Answer]:
        """Sends records in one frame, and returns all answers."""
        found = self.hear(records)
        return [found[at] for at in range(len(records))]

    def logged(self) -> int:
        """Returns the number of commands in the group's log."""
        log = self.node.engine.groups[GROUP].log
        entries = log.entries(log.first_index(), Index(log.last_index() + 1), 1 << 30)
        records = [part for entry in entries if entry.data for part in decode_entry(entry.data)[1]]
        return sum(record[0] in (Kind.COMMAND, Kind.BATCH, Kind.REGISTER) for record in records)

    def name(self, stem: str) -> tuple[str, SlotId]:
        """Returns a name that starts with ``stem`` and belongs to the group, and its slot."""
        shard_map = self.node.engine.shard_map
        assert shard_map is not None
        for at in count():
            slot = slot_of_name(shard_map.salt, "", f"{stem}.{at}")
            if shard_map.group(slot) == self.group:
                return f"{stem}.{at}", slot
        raise AssertionError("no name belongs to the group")

    def names(self, op: int, stem: str, partitions: int, type_: int = MapMachine.TYPE) -> bytes:
        """Makes a command for the catalog, about a map or another type."""
        name, slot = self.name(stem)
        args, body = create_arguments("", name, type_, partitions, config_of(type_))
        return self.command(
            CATALOG_ID, Type.CATALOG, op, args[:3] if op == CatalogOp.DELETE else args, body, slot=slot
        )

    def create(self, type_: int) -> PrimitiveId:
        """Creates a pinned primitive."""
        [created] = self.ask([self.names(CatalogOp.CREATE, f"of {type_}", 0, type_)])
        assert created.code == Code.OK, created
        return PrimitiveId(self.name(f"of {type_}")[1], decode_catalog_entry(created.result).revision)

    def next(
        self,
        primitive: PrimitiveId,
        type_: int,
        op: int,
        args: list[Any],
        body: bytes = b"",
        *,
        slot: SlotId | None = None,
    ) -> Command:
        """Makes the session's next command without counting it. Its slot is the primitive's unless given."""
        slot = primitive.slot if slot is None else slot
        last = self.last[slot]
        return Command(ID, self.session, slot, 1, last + 1, last, primitive, 0, type_, op, (), args, body)

    def command(
        self,
        primitive: PrimitiveId,
        type_: int,
        op: int,
        args: list[Any],
        body: bytes = b"",
        *,
        slot: SlotId | None = None,
    ) -> bytes:
        """Encodes the session's next command, and counts it."""
        command = self.next(primitive, type_, op, args, body, slot=slot)
        self.last[command.slot] += 1
        return encode_command(command)

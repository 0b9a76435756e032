"""Sends a client's records with random invalid numbers in their fields.

A fixed header can hold any number, and a logged record reaches every replica. If it stopped one node, it
would stop all of them, and again after each restart.
"""

from __future__ import annotations

from collections import defaultdict
from random import Random
from typing import Final

from quorate.bench.load.micro.names import find_name_in_slot
from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp, create_arguments, decode_catalog_entry
from quorate.primitives.registry import machines
from quorate.primitives.wire.codec import encode_key
from quorate.primitives.wire.ids import (
    CATALOG_ID,
    GROUP_SLOT,
    SLOTS,
    SYSTEM_GROUP,
    GroupId,
    PrimitiveId,
    Revision,
    SlotId,
)
from quorate.primitives.wire.position import ALL_EVENTS
from quorate.primitives.wire.records import (
    Answer,
    Command,
    CommandBatch,
    EndSession,
    Query,
    Register,
    Type,
    decode_answer,
    encode_batch,
    encode_command,
    encode_end_session,
    encode_query,
    encode_register,
)
from quorate.router.wire.frames import (
    HEADER_BYTES,
    FrameKind,
    decode_answers,
    encode_control,
    encode_requests,
)
from quorate.router.wire.watchframes import WatchRequest, encode_watch
from tests.fuzz.random_commands import Commands
from tests.fuzz.whole_nodes import Stage
from tests.helpers.local_group import config_of

GROUPS: Final = (GroupId(1), GroupId(2))
_U16, _U32, _U64 = (1 << 16) - 1, (1 << 32) - 1, (1 << 64) - 1
_NUMBERS: Final = {
    "group": (SYSTEM_GROUP, 3, _U32),
    "slot": (0, 1, SLOTS - 1, SLOTS, GROUP_SLOT),
    "epoch": (0, 2, _U32),
    "number": (0, 1, _U64),
    "sequence": (0, 1, 1 << 32, (1 << 63) - 1, 1 << 63, _U64),
    "acknowledged": (1, 2, 1 << 63, _U64),
    "partition": (1, _U16),
    "type": (0, 1, 2, 3, 99, 255),
    "op": (0, 255),
    "read": (1, 2, 3, 4, 255),
    "bound": (1, 1 << 63, _U64),
    "timeout_ms": (0, 1, _U32),
    "count": (0, 2, _U32),
}
"""Unusual and invalid numbers for a field."""
_EXCEPTIONS: Final = ((0,), (1,), (3, 2), (1, 1), (_U64,), (1 << 63, 5))
_LEARNED: Final = 3000
"""The number of commands from which a sender learns what machines accept."""
_TYPES: Final = [type_ for type_ in sorted(machines()) if type_ > Type.SYSTEM]


class _Session:
    """One session in one group."""

    def __init__(self, session_id: bytes, number: int) -> None:
        self.id: Final = session_id
        self.number: Final = number
        self.last: Final[dict[int, int]] = defaultdict(int)
        """By slot: the sequence of its last command."""


class _Group:
    """A client's view of a group."""

    def __init__(self, group: GroupId, slots: list[int]) -> None:
        self.id: Final = group
        self.slots: Final = [SlotId(slot) for slot in slots]
        self.sessions: Final[list[_Session]] = []
        self.primitives: Final[list[tuple[SlotId, PrimitiveId, int]]] = []


class Sender:
    """A client of one node that sends such records to both groups."""

    def __init__(self, stage: Stage, random: Random) -> None:
        self._stage: Final = stage
        self._random: Final = random
        self._commands: Final = Commands(random)
        for _ in self._commands.learn(_LEARNED):
            pass
        self._requests = self._watches = 0
        self._is_odd = False
        """Whether the current record has an invalid field."""
        shard_map = stage.node.engine.shard_map
        assert shard_map is not None
        self._salt: Final = shard_map.salt
        self._groups: Final = [_Group(group, shard_map.slots_of(group)[:3]) for group in GROUPS]
        for group in self._groups:
            group.sessions += [self._register(group) for _ in range(3)]
            for type_ in _TYPES:
                group.primitives.append(self._create(group, type_))

    def _register(self, group: _Group) -> _Session:
        session_id = self._random.randbytes(16)
        answer = self._ask(group, encode_register(Register(session_id, 1, 60_000)))
        return _Session(session_id, answer.revision)

    def _create(self, group: _Group, type_: int) -> tuple[SlotId, PrimitiveId, int]:
        slot, session = self._random.choice(group.slots), group.sessions[0]
        session.last[slot] = sequence = session.last[slot] + 1
        name = find_name_in_slot(self._salt, slot, f"of {type_} ")
        args, body = create_arguments("", name, type_, 0, config_of(type_))
        answer = self._ask(
            group,
            encode_command(
                Command(
                    session.id,
                    session.number,
                    slot,
                    1,
                    sequence,
                    sequence - 1,
                    CATALOG_ID,
                    0,
                    Type.CATALOG,
                    CatalogOp.CREATE,
                    (),
                    args,
                    body,
                )
            ),
        )
        return slot, PrimitiveId(slot, decode_catalog_entry(answer.result).revision), type_

    def _ask(self, group: _Group, record: bytes) -> Answer:
        """Sends a valid record, and waits for its answer."""
        request = self._send(group.id, record)
        for _ in range(1000):
            self._stage.run(10)
            for frame in self._stage.received:
                if frame[4] == FrameKind.ANSWERS:
                    for answered, data in decode_answers(frame[HEADER_BYTES:]):
                        if answered == request:
                            answer = decode_answer(data)
                            assert answer.code == Code.OK, answer
                            self._stage.received.clear()
                            return answer
        raise AssertionError("no answer")

    def _send(self, group: int, record: bytes) -> int:
        self._requests += 1
        operations = encode_requests([(self._requests, group, record)])
        self._stage.frame(FrameKind.OPS, operations[HEADER_BYTES:])
        return self._requests

    def send(self) -> None:
        """Sends a random record."""
        self._is_odd = False
        kind, group = self._random.randrange(200), self._random.choice(self._groups)
        if kind > 190:
            self._watch(group)
            return
        if kind == 0:
            at = self._random.randrange(len(group.sessions))
            session, group.sessions[at] = group.sessions[at], self._register(group)
            record = encode_end_session(EndSession(session.id, self._odd("number", session.number)))
        elif kind < 10:
            record = encode_register(
                Register(
                    self._random.choice((group.sessions[0].id, bytes(16), self._random.randbytes(16))),
                    self._odd("count", 1),
                    self._odd("timeout_ms", 5000),
                )
            )
        else:
            record = self._operation(group, kind)
        self._send(self._odd("group", group.id), record)

    def _watch(self, group: _Group) -> None:
        """Starts a watch, and ends an older one."""
        random = self._random
        slot, primitive, type_ = self._target(group)
        self._watches += 1
        wanted = WatchRequest(
            self._watches,
            group.id,
            slot,
            self._odd("epoch", 1),
            *primitive,
            self._odd("partition", 0),
            type_,
            random.choice((-1, 0, 5, 1000, _U64)),
            random.randrange(4),
            random.choice((b"", b"\1", encode_key("k"))),
            random.choice((0, 1, 100_000)),
            random.choice((ALL_EVENTS, 0, 1)),
        )
        self._stage.frame(FrameKind.WATCH, encode_watch(wanted)[HEADER_BYTES:])
        ended = encode_control(FrameKind.UNWATCH, [random.randrange(self._watches + 1)])
        self._stage.frame(FrameKind.UNWATCH, ended[HEADER_BYTES:])

    def _odd(self, field: str, usual: int) -> int:
        if self._random.randrange(40):
            return usual
        self._is_odd = True
        return self._random.choice(_NUMBERS[field])

    def _target(self, group: _Group) -> tuple[SlotId, PrimitiveId, int]:
        """Returns a slot, a primitive and its type, which mostly belong together."""
        slot, primitive, type_ = self._random.choice(group.primitives)
        if not self._random.randrange(20):
            of_none = PrimitiveId(GROUP_SLOT, Revision(self._random.randrange(3)))
            revision = Revision(self._random.choice((0, 1, primitive.revision, _U64)))
            primitive = self._random.choice(
                (CATALOG_ID, of_none, PrimitiveId(SlotId(self._random.choice(_NUMBERS["slot"])), revision))
            )
        return SlotId(self._odd("slot", slot)), primitive, self._odd("type", type_)

    def _operation(self, group: _Group, kind: int) -> bytes:
        random = self._random
        slot, primitive, type_ = self._target(group)
        epoch, partition = self._odd("epoch", 1), self._odd("partition", 0)
        op, args, body = self._commands.next(type_)
        op = self._odd("op", op)
        if kind < 60:
            return encode_query(
                Query(
                    slot,
                    epoch,
                    primitive,
                    partition,
                    type_,
                    op,
                    self._odd("read", 0),
                    self._odd("bound", 0),
                    args,
                    body,
                )
            )
        session = random.choice(group.sessions)
        last = session.last.get(slot, 0)
        number, sequence = self._odd("number", session.number), self._odd("sequence", last + 1)
        acknowledged = self._odd("acknowledged", max(last - random.randrange(4), 0))
        exceptions = () if random.randrange(20) else random.choice(_EXCEPTIONS)
        count = 1 if kind < 150 else random.randrange(1, 5)
        if not self._is_odd:
            session.last[slot] = last + count
        if kind < 150:
            return encode_command(
                Command(
                    session.id,
                    number,
                    slot,
                    epoch,
                    sequence,
                    acknowledged,
                    primitive,
                    partition,
                    type_,
                    op,
                    exceptions,
                    args,
                    body,
                )
            )
        return encode_batch(
            CommandBatch(
                session.id,
                number,
                slot,
                epoch,
                sequence,
                acknowledged,
                primitive,
                partition,
                type_,
                op,
                exceptions,
                [args] * count,
                [body] * count,
            )
        )


def run(seed: int, records: int) -> None:
    """Sends records. Raises if a node stops or the replicas differ."""
    random = Random(seed)
    stage = Stage()
    sender = Sender(stage, random)
    for _ in range(records):
        sender.send()
        if not random.randrange(4):
            stage.run(random.choice((1, 5, 50)))
        stage.received.clear()
    if not stage.heap.run_until(stage.heap.now_ms + 60_000, stage.cluster.has_converged):
        raise AssertionError(f"the replicas come to no end: {stage.cluster.report()}")
    stage.cluster.check_hashes()

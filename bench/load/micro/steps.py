"""The steps that the micro-benchmark measures. They use the same objects as real nodes and clients."""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from random import Random
from typing import Any, Final, NamedTuple

import trio
from sortedcontainers import SortedDict

from quorate.bench.load.micro.names import find_name_in_slot
from quorate.bench.verify.world.disk import Disk, SimStore
from quorate.primitives.errors import Code
from quorate.primitives.host.applier import Applier
from quorate.primitives.host.partitions.catalog import CatalogOp, create_arguments, decode_catalog_entry
from quorate.primitives.levels import LEVEL
from quorate.primitives.replicated.entries import HEADER as ENTRY_HEADER
from quorate.primitives.types.counter import machine as counter_machine
from quorate.primitives.types.counter.handle import Counter
from quorate.primitives.types.lock import machine as lock_machine
from quorate.primitives.types.lock.handle import Lock
from quorate.primitives.types.map.handle import Map
from quorate.primitives.types.map.machine import Op, QueryOp
from quorate.primitives.types.queue.handle import Queue
from quorate.primitives.types.queue.machine import Op as QueueOp
from quorate.primitives.wire.codec import encode_key, encode_value
from quorate.primitives.wire.ids import CATALOG_ID, SLOTS, GroupId, NodeId, PrimitiveId, SlotId
from quorate.primitives.wire.records import (
    COMMAND_HEADER,
    QUERY_TYPE_AT,
    TYPE_AT,
    Answer,
    Command,
    CommandBatch,
    Kind,
    Query,
    Read,
    Register,
    Type,
    decode_answer,
    decode_command,
    decode_record,
    encode_answer,
    encode_batch,
    encode_batch_ok,
    encode_command,
    encode_entry,
    encode_query,
    encode_register,
)
from quorate.router.client.client import attach
from quorate.router.shardmap import GroupInfo, NodeInfo, ShardMap
from quorate.router.wire.connection import Connection, Role, Welcome, encode_welcome
from quorate.router.wire.frames import (
    HEADER_BYTES,
    VERSION,
    FrameKind,
    decode_answers,
    decode_requests,
    encode_answers,
    encode_control,
    encode_requests,
)
from quorate.shards.engine.access.audit import Caller
from quorate.shards.engine.engine import Engine
from quorate.shards.node.platform import SystemClock
from quorate.shards.replica.group.applying import StateSink
from quorate.shards.replica.interfaces.effects import Effects
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.replica.system.placement import InitialCluster, machines_of
from quorate.shards.storage.store.batch import RocksBatch
from quorate.shards.storage.store.layout import STATE_PREFIX

GROUP: Final = GroupId(1)
SLOT: Final = SlotId(7)
SESSION_ID: Final = bytes(range(16))
KEYS: Final = 1000
IN_FLIGHT: Final = 16
"""How many commands a session has in flight: its acknowledgements lag by this many commands."""
FLUSH_EVERY: Final = 400
VALUE: Final = b"x" * 128
ADDRESS: Final = "127.0.0.1:1"
GROUPS: Final = 16
SYSTEM_CLOCK: Final = SystemClock()

_COUNT: Final = struct.Struct(">H")
"""The number of commands in an encoded batch."""
_CATALOG_ENTRY: Final = struct.Struct(">QBH")


class MemoryRows:
    """An in-memory substitute for a store, which keeps its rows sorted."""

    def __init__(self) -> None:
        self.rows: SortedDict[bytes, bytes] = SortedDict()

    def get(self, key: bytes) -> bytes | None:
        """The value of a key."""
        return self.rows.get(key)

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yields the rows from ``start`` up to, but not including, ``end``."""
        for key in self.rows.irange(start, end, (True, False), reverse):
            yield key, self.rows[key]

    def write(self, batch: RocksBatch, skip: int) -> None:
        """Applies a batch, after stripping the first ``skip`` bytes from each key."""
        for _, prefix, content in batch.rows:
            rows = content if isinstance(content, Mapping) else {b"": content}
            for key, value in rows.items():
                row_key = (prefix + key)[skip:]
                if value is None:
                    self.rows.pop(row_key, None)
                else:
                    self.rows[row_key] = value


class Session:
    """Builds the command records of one client session. The session opens a map in one slot."""

    def __init__(self, ask: Callable[[bytes], bytes], slot: SlotId = SLOT, salt: bytes = b"") -> None:
        """``ask`` submits a record and returns its answer. ``salt`` is the value that the cluster uses when
        it hashes names to slots."""
        self._ask: Final = ask
        self._slot: Final = slot
        self._salt: Final = salt
        self._sequence = 0
        register = Register(SESSION_ID, 1, 10_000)
        self.number: Final = self._apply(encode_register(register)).revision
        self.map: Final = self._open(Map.TYPE)

    def _open(self, type: int) -> PrimitiveId:
        """Creates or finds a primitive. All earlier records must have been answered."""
        args, body = create_arguments("", find_name_in_slot(self._salt, self._slot, f"{type}."), type, 0, b"")
        answer = self._apply(self._record(Type.CATALOG, CATALOG_ID, CatalogOp.CREATE, args, body))
        self.revision = answer.revision
        return PrimitiveId(self._slot, decode_catalog_entry(answer.result).revision)

    def _apply(self, record: bytes) -> Answer:
        answer = decode_answer(self._ask(record))
        if answer.code != Code.OK:
            raise AssertionError(f"a command of the preparation failed: {answer}")
        return answer

    def _record(self, type: int, primitive: PrimitiveId, op: int, args: list[object], body: bytes) -> bytes:
        self._sequence += 1
        return encode_command(
            Command(
                SESSION_ID,
                self.number,
                self._slot,
                1,
                self._sequence,
                max(0, self._sequence - IN_FLIGHT),
                primitive,
                0,
                type,
                op,
                (),
                args,
                body,
            )
        )

    def encode_puts(self, count: int) -> list[bytes]:
        """Returns ``count`` put records that cycle through a thousand keys."""
        value = encode_value(VALUE)
        return [
            self._record(Map.TYPE, self.map, Op.PUT, [encode_key(f"key{n % KEYS:06}")], value)
            for n in range(count)
        ]

    def encode_put_batches(self, count: int, size: int) -> list[bytes]:
        """Encodes ``count`` puts as batch records of ``size`` puts each. The puts cycle through a thousand
        keys."""
        value = encode_value(VALUE)
        records: list[bytes] = []
        for start in range(0, count, size):
            args = [[encode_key(f"key{n % KEYS:06}")] for n in range(start, min(start + size, count))]
            first = self._sequence + 1
            self._sequence += len(args)
            records.append(
                encode_batch(
                    CommandBatch(
                        SESSION_ID,
                        self.number,
                        self._slot,
                        1,
                        first,
                        max(0, first - IN_FLIGHT),
                        self.map,
                        0,
                        Map.TYPE,
                        Op.PUT,
                        (),
                        args,
                        [value] * len(args),
                    )
                )
            )
        return records

    def encode_gets(self, count: int) -> list[bytes]:
        """Returns ``count`` linearizable read records. They read the keys that :meth:`encode_puts` writes."""
        return [
            encode_query(
                Query(
                    self._slot,
                    1,
                    self.map,
                    0,
                    Map.TYPE,
                    QueryOp.GET,
                    Read.LINEARIZABLE,
                    0,
                    [encode_key(f"key{n % KEYS:06}")],
                    b"",
                )
            )
            for n in range(count)
        ]

    def encode_increments(self, count: int) -> list[bytes]:
        """Creates a counter, and returns ``count`` records that increment it."""
        primitive = self._open(Counter.TYPE)
        return [self._record(Counter.TYPE, primitive, counter_machine.Op.ADD, [1], b"") for _ in range(count)]

    def encode_offers_and_polls(self, count: int) -> list[bytes]:
        """Creates a queue, and returns records that alternately offer to it and poll it."""
        primitive, value = self._open(Queue.TYPE), encode_value(VALUE)
        operations = ((QueueOp.OFFER, value), (QueueOp.POLL, b"")) * (count // 2)
        return [self._record(Queue.TYPE, primitive, op, [], body) for op, body in operations]

    def encode_lock_cycles(self, count: int) -> list[bytes]:
        """Creates a lock, and returns records that alternately acquire and release it. The release records
        contain predicted fencing tokens, so the group must apply these records next, with no other command in
        between."""
        primitive = self._open(Lock.TYPE)
        records: list[bytes] = []
        for token in range(self.revision + 1, self.revision + count, 2):
            records.append(self._record(Lock.TYPE, primitive, lock_machine.Op.ACQUIRE, [], b""))
            records.append(self._record(Lock.TYPE, primitive, lock_machine.Op.RELEASE, [token], b""))
        return records


class Group:
    """An applier with one session and its map."""

    def __init__(self) -> None:
        self.rows = MemoryRows()
        self.applier: Final = Applier(GROUP, self.rows, machines_of(GROUP))
        self.applier.initialize([SLOT])
        self.session: Final = Session(self._apply_record)
        self.puts: Final = self.session.encode_puts

    def _apply_record(self, record: bytes) -> bytes:
        (answer,) = self.applier.apply(encode_entry(1000, [record])).answers
        return answer or b""

    def flush(self) -> None:
        """Writes the applied state to the rows."""
        batch = RocksBatch(1)
        self.applier.flush(StateSink(batch, GROUP, 1))
        self.rows.write(batch, STATE_PREFIX.size)


def _do_nothing() -> None:
    """The default ``close`` of a sample, for samples that need no cleanup."""


class Sample(NamedTuple):
    """A benchmark step that is ready to run. ``run`` processes ``commands`` commands, and ``close`` cleans
    up."""

    run: Callable[[], None]
    commands: int
    close: Callable[[], None] = _do_nothing


def _prepare_encode(count: int) -> Sample:
    value = VALUE
    keys = [f"key{n % KEYS:06}" for n in range(count)]

    def run() -> None:
        for key in keys:
            encode_command(
                Command(
                    SESSION_ID,
                    42,
                    SLOT,
                    1,
                    100,
                    90,
                    CATALOG_ID,
                    0,
                    16,
                    1,
                    (),
                    [encode_key(key)],
                    encode_value(value),
                )
            )

    return Sample(run, count)


def _prepare_decode(count: int) -> Sample:
    records = Group().puts(count)

    def run() -> None:
        for record in records:
            decode_command(record)

    return Sample(run, count)


def _make_apply_step(size: int, *, decoded: bool) -> Callable[[int], Sample]:
    def prepare(count: int) -> Sample:
        group = Group()
        group.applier.apply(encode_entry(1000, group.puts(KEYS)))
        group.flush()
        records = group.puts(count)
        entries = [
            (encode_entry(1000, part), [*map(decode_record, part)] if decoded else None)
            for part in (records[start : start + size] for start in range(0, count, size))
        ]

        def run() -> None:
            apply = group.applier.apply
            for entry, decoded_records in entries:
                apply(entry, decoded_records)

        return Sample(run, count)

    return prepare


def _make_apply_batches_step(size: int) -> Callable[[int], Sample]:
    """Returns a function that prepares a sample. The sample applies batches of ``size`` puts, with one batch
    in each log entry."""

    def prepare(count: int) -> Sample:
        group = Group()
        group.applier.apply(encode_entry(1000, group.puts(KEYS)))
        group.flush()
        entries = [encode_entry(1000, [record]) for record in group.session.encode_put_batches(count, size)]

        def run() -> None:
            for entry in entries:
                group.applier.apply(entry)

        return Sample(run, count)

    return prepare


def _make_apply_records_step(make_records: Callable[[Session, int], list[bytes]]) -> Callable[[int], Sample]:
    """Returns a function that prepares a sample. The sample applies the commands that ``make_records``
    builds, such as counter, queue or lock commands."""

    def prepare(count: int) -> Sample:
        group = Group()
        encoded = make_records(group.session, count)
        entries = [encode_entry(1000, encoded[start : start + 4]) for start in range(0, count, 4)]

        def run() -> None:
            for entry in entries:
                if any(answer is None or answer[0] for answer in group.applier.apply(entry).answers):
                    raise AssertionError("a command failed")

        return Sample(run, count)

    return prepare


def _prepare_apply_and_flush(count: int) -> Sample:
    group = Group()
    group.applier.apply(encode_entry(1000, group.puts(KEYS)))
    group.flush()
    records = group.puts(count)
    entries = [encode_entry(1000, records[start : start + 4]) for start in range(0, count, 4)]

    def run() -> None:
        applier = group.applier
        for index, entry in enumerate(entries):
            applier.apply(entry)
            if index % (FLUSH_EVERY // 4) == 0:
                group.flush()

    return Sample(run, count)


class FakeNode:
    """A fake node that a client reaches over an in-memory link. It leads all groups, and answers every
    command at once without applying it. Every query returns the same entry."""

    is_lost = False
    queued_bytes = 0

    def __init__(self) -> None:
        self._protocol = Connection(Role.NODE)
        self._revision = 10
        self._entry = encode_answer(Code.OK, 10, bytes(ENTRY_HEADER.size) + encode_value(VALUE))
        self._outbox: list[bytes] = []
        self._receiver: trio.lowlevel.Task | None = None
        node = NodeInfo(NodeId(1), "n1", ADDRESS, ADDRESS, bytes(16))
        groups = {GroupId(n): GroupInfo(GroupId(n), ((1, node.id),)) for n in range(1, GROUPS + 1)}
        owners = [slot % GROUPS + 1 for slot in range(SLOTS)]
        leaders = dict.fromkeys(groups, node.id)
        self._map = ShardMap(
            1,
            bytes(16),
            bytes(16),
            nodes={node.id: node},
            groups=groups,
            owners=owners,
            epochs=[1] * SLOTS,
            leaders=leaders,
        ).encode()

    def send(self, data: bytes) -> bool:
        """Takes the client's bytes, and answers them."""
        for kind, payload in self._protocol.receive(data):
            self._outbox.append(self._protocol.prepare_send(self._answer(kind, payload)))
        if self._receiver is not None:
            receiver, self._receiver = self._receiver, None
            trio.lowlevel.reschedule(receiver)
        return True

    def watch(self, take: Callable[[bytes], bool], ended: Callable[[BaseException | None], object]) -> bool:
        """Returns False: this link has no callback mode, so the client must receive in a task."""
        return False

    def _answer(self, kind: int, payload: bytes) -> bytes:
        if kind == FrameKind.HELLO:
            return encode_welcome(Welcome(VERSION, bytes(16), 1, bytes(16), 1))
        if kind == FrameKind.MAP_REQUEST:
            return encode_control(FrameKind.MAP, [LEVEL], self._map)
        if kind == FrameKind.OPS:
            return encode_answers(
                [(request, self._answer_record(record)) for request, _, record in decode_requests(payload)]
            )
        return encode_control(FrameKind.LEADERS, [])

    def _answer_record(self, record: bytes) -> bytes:
        if record[0] == Kind.BATCH:
            (count,) = _COUNT.unpack_from(record, COMMAND_HEADER.size - _COUNT.size)
            first, self._revision = self._revision + 1, self._revision + count
            return encode_batch_ok(count, first)
        if record[0] == Kind.QUERY and record[QUERY_TYPE_AT] != Type.CATALOG:
            return self._entry
        self._revision += 1
        if record[0] == Kind.QUERY or (record[0] == Kind.COMMAND and record[TYPE_AT] == Type.CATALOG):
            return encode_answer(Code.OK, self._revision, _CATALOG_ENTRY.pack(self._revision, Map.TYPE, 16))
        return encode_answer(Code.OK, self._revision)

    async def receive(self) -> bytes:
        """Waits for answers."""
        if self._outbox:
            await trio.lowlevel.checkpoint()
        while not self._outbox:
            self._receiver = trio.lowlevel.current_task()
            await trio.lowlevel.wait_task_rescheduled(lambda _: trio.lowlevel.Abort.SUCCEEDED)
        data = b"".join(self._outbox)
        self._outbox.clear()
        return data

    async def receive_into(self, take: Callable[[bytes], bool]) -> None:
        """Hands answers to ``take`` until it returns False."""
        while take(await self.receive()):
            pass

    async def run(self) -> None:
        """Does nothing until it is cancelled."""
        await trio.sleep_forever()

    async def drained(self) -> None:
        """Returns at once, because this link never has unsent data."""
        await trio.lowlevel.checkpoint()

    def finish(self) -> None:
        """Does nothing."""

    def close(self) -> None:
        """Does nothing."""


def _make_client_step(callers: int, *, reads: bool = False) -> Callable[[int], Sample]:
    """Returns a function that prepares a sample. In the sample, ``callers`` tasks of one client send puts or
    gets to a :class:`FakeNode`."""

    async def dial(address: str) -> FakeNode:
        return FakeNode()

    async def run_caller(method: Callable[..., Any], caller_index: int, count: int) -> None:
        for n in range(caller_index, count, callers):
            await method(f"key{n % KEYS:06}", VALUE)

    async def run_client(count: int) -> None:
        async with attach([ADDRESS], dial, name="micro") as client:
            entries = client.map("map")
            await entries.put("first", VALUE)
            async with trio.open_nursery() as nursery:
                for index in range(callers):
                    nursery.start_soon(run_caller, entries.get if reads else entries.put, index, count)

    return lambda count: Sample(lambda: trio.run(run_client, count), count)


class SingleNode:
    """A cluster of one node with one group. Its writes are durable at once."""

    def __init__(self) -> None:
        self._disk: Final = Disk()
        self._now_ms = 0
        self._requests = 0
        node = NodeInfo(NodeId(1), "n1", ADDRESS, ADDRESS, bytes(16))
        self.engine: Final = Engine(
            node=node.id,
            boot_id=bytes(16),
            store=SimStore(self._disk),
            clock=self,
            random=Random(1),
            settings=EngineSettings(flush_interval_ms=1 << 40, flush_bytes=1 << 40),
        )
        self.engine.start()
        self.engine.form(InitialCluster((node,), 1, 1, level=LEVEL))
        self.engine.client_opened(1, Caller("bench"))
        while not self.engine.ready:
            self._now_ms += 10
            self.round()

    def monotonic_ms(self) -> int:
        """The node's clock."""
        return self._now_ms

    unix_ms = monotonic_ms

    def monotonic_us(self) -> int:
        """The node's clock in microseconds. Also reads the system clock, so that a call costs as much as with
        a real clock."""
        SYSTEM_CLOCK.monotonic_us()
        return self._now_ms * 1000

    def round(self, send: Callable[[Effects], object] = lambda effects: None) -> Effects:
        """Runs one round, and returns its final effects. ``send`` receives the effects that are emitted
        before the round ends."""
        effects = self.engine.round(partial(self._sync_and_send, send))
        self._sync(effects)
        return effects

    @staticmethod
    def _collect_frames(frames: list[bytes], effects: Effects) -> None:
        frames += effects.clients.get(1, [])

    def _sync_and_send(self, send: Callable[[Effects], object], effects: Effects) -> None:
        self._sync(effects)
        send(effects)

    def _sync(self, effects: Effects) -> None:
        if effects.sync_round is not None:
            self._disk.sync(self._disk.written)
            self.engine.sync_done(effects.sync_round)

    def ask(self, records: Sequence[bytes]) -> list[bytes]:
        """Sends records in one frame, and returns their answers."""
        requests = [(self._requests + n, GROUP, record) for n, record in enumerate(records)]
        self._requests += len(records)
        self.engine.client_frame(1, FrameKind.OPS, encode_requests(requests)[HEADER_BYTES:])
        frames: list[bytes] = []
        for _ in range(8):
            frames += self.round(partial(self._collect_frames, frames)).clients.get(1, [])
            if frames:
                break
        return [answer for frame in frames for _, answer in decode_answers(frame[HEADER_BYTES:])]

    def session(self) -> Session:
        """A new session."""
        shard_map = self.engine.shard_map
        if shard_map is None:
            raise AssertionError("the cluster has not formed")
        return Session(lambda record: self.ask([record])[0], salt=shard_map.salt)


def _make_request_sample(node: SingleNode, records: Sequence[bytes], per_frame: int, count: int) -> Sample:
    """Returns a sample that sends ``records`` to a node, ``per_frame`` in each frame."""
    frames = [records[start : start + per_frame] for start in range(0, len(records), per_frame)]

    def run() -> None:
        for frame in frames:
            node.ask(frame)

    return Sample(run, count)


def _make_write_rounds_step(size: int, *, joined: bool = False) -> Callable[[int], Sample]:
    """Returns a function that prepares rounds of a single node, with ``size`` puts in each frame. With
    ``joined``, the puts of a frame form one batch."""

    def prepare(count: int) -> Sample:
        node = SingleNode()
        session = node.session()
        records = session.encode_put_batches(count, size) if joined else session.encode_puts(count)
        return _make_request_sample(node, records, 1 if joined else size, count)

    return prepare


def _make_read_rounds_step(size: int) -> Callable[[int], Sample]:
    """Returns a function that prepares rounds of a single node, with ``size`` reads in each frame."""

    def prepare(count: int) -> Sample:
        node = SingleNode()
        session = node.session()
        for record in session.encode_puts(min(count, KEYS)):
            node.ask([record])
        return _make_request_sample(node, session.encode_gets(count), size, count)

    return prepare


STEPS: Final[Mapping[str, Callable[[int], Sample]]] = {
    "encode": _prepare_encode,
    "decode": _prepare_decode,
    "apply, entries of 1": _make_apply_step(1, decoded=False),
    "apply, entries of 4": _make_apply_step(4, decoded=False),
    "apply, entries of 16": _make_apply_step(16, decoded=False),
    "apply, batches of 16": _make_apply_batches_step(16),
    "apply, entries of 4, decoded": _make_apply_step(4, decoded=True),
    "apply and flush, entries of 4": _prepare_apply_and_flush,
    "apply, a counter's increments": _make_apply_records_step(Session.encode_increments),
    "apply, a queue's offers and polls": _make_apply_records_step(Session.encode_offers_and_polls),
    "apply, a lock acquired and released": _make_apply_records_step(Session.encode_lock_cycles),
    "rounds of a node alone, 1 a frame": _make_write_rounds_step(1),
    "rounds of a node alone, 16 a frame": _make_write_rounds_step(16),
    "rounds of a node alone, batches of 16": _make_write_rounds_step(16, joined=True),
    "rounds of a node alone, 1 read a frame": _make_read_rounds_step(1),
    "rounds of a node alone, 16 reads a frame": _make_read_rounds_step(16),
    "call of a client, 1 caller": _make_client_step(1),
    "call of a client, 16 callers": _make_client_step(16),
    "call of a client, 256 callers": _make_client_step(256),
    "read of a client, 256 callers": _make_client_step(256, reads=True),
}
"""The steps by name. Each function prepares a sample with a given number of commands."""

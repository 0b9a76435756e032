"""The state machine of the etcd API, without a node."""

from __future__ import annotations

from typing import Any

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.history import EVENT_OVERHEAD_BYTES, history_prefix, read_event
from quorate.primitives.host.rows.layout import table_prefix
from quorate.primitives.replicated import versions as kv_versions
from quorate.primitives.types.etcd import machine_leases as etcd_leases
from quorate.primitives.types.etcd import machine_revisions as etcd_revisions
from quorate.primitives.types.etcd.machine import EtcdMachine, Op, QueryOp
from quorate.primitives.types.etcd.wire import (
    HEAD,
    EtcdCheck,
    EtcdOutcome,
    EtcdPage,
    EtcdPut,
    EtcdRange,
    EtcdTransaction,
    Refused,
    decode_outcome,
    decode_page,
    encode_range,
    encode_transaction,
)
from quorate.primitives.wire.records import U64, Answer
from tests.helpers.local_group import Group

ALL = b"\0"


class KeySpace:
    """An etcd key space in a group of its own."""

    def __init__(self) -> None:
        self.group = Group(flush_every=3)
        self.client = self.group.client()
        self.id = self.group.create(self.client, "etcd", EtcdMachine.TYPE)

    def send(self, op: int, *args: Any, body: bytes = b"") -> Answer:
        answer = self.group.command(self.client, self.id, op, list(args), body, type=EtcdMachine.TYPE)
        assert answer is not None
        return answer

    def done(self, op: int, *args: Any, body: bytes = b"") -> bytes:
        """The result of a command that is not refused."""
        answer = self.send(op, *args, body=body)
        if answer.code != Code.OK:
            raise Refused(answer.result.decode(), answer.code)
        return answer.result

    def transact(self, made: EtcdTransaction) -> tuple[int, EtcdOutcome]:
        """The revision and the outcome."""
        result = self.done(Op.TRANSACT, body=encode_transaction(made))
        return U64.unpack_from(result)[0], decode_outcome(made, result, U64.size)

    def run(self, *steps: Any, checks: tuple[EtcdCheck, ...] = ()) -> tuple[int, tuple[Any, ...]]:
        """The revision and the results of the steps."""
        revision, outcome = self.transact(EtcdTransaction(checks, steps))
        return revision, outcome.results

    def put(self, key: bytes, value: bytes = b"", lease: int = 0) -> int:
        return self.run(EtcdPut(key, value, lease))[0]

    def ask(self, op: int, *args: Any, body: bytes = b"") -> bytes:
        answer = self.group.ask(self.id, op, list(args), body, type=EtcdMachine.TYPE)
        if answer.code != Code.OK:
            raise Refused(answer.result.decode(), answer.code)
        return answer.result

    def read(self, asked: EtcdRange) -> EtcdPage:
        return decode_page(self.ask(QueryOp.RANGE, body=encode_range(asked)), U64.size)

    def keys(self, revision: int = 0) -> list[bytes]:
        return [entry.key for entry in self.read(EtcdRange(ALL, ALL, revision)).entries]

    def state(self) -> tuple[int, int]:
        """The present revision, and the oldest."""
        result = self.ask(QueryOp.STATE)
        return U64.unpack_from(result)[0], U64.unpack_from(result, 8)[0]

    def events(self, after: int) -> list[tuple[int, bytes, int, bytes]]:
        """Kind, key, mod revision and value of each event behind a revision."""
        (at,) = U64.unpack(self.ask(QueryOp.AT, after))
        history = self.group.applier.history(self.id.slot, self.id, 0)
        assert history is not None
        return [
            (event.kind, event.key, HEAD.unpack_from(event.value)[0], event.value[HEAD.size :])
            for event in history.after(U64.pack(at) + b"\xff\xff")
        ]

    def rows(self, prefix: bytes) -> dict[bytes, bytes]:
        """The rows that are stored behind a prefix."""
        stored = self.group.state().items()
        return {key[len(prefix) :]: row for key, row in stored if key.startswith(prefix) and key != prefix}

    def table(self, number: int) -> dict[bytes, bytes]:
        return self.rows(table_prefix(self.id.slot, self.id, 0, number))

    def compact_to_the_latest(self) -> None:
        """Then nothing is left but the present entries and the events of the last revision."""
        revision, oldest = self.state()
        if revision != oldest:
            self.done(Op.COMPACT, revision)
        self.group.advance(etcd_revisions.GRACE_MS)
        assert not self.table(kv_versions.VERSIONS)
        assert not self.table(kv_versions.ENDED)
        (at,) = U64.unpack(self.ask(QueryOp.AT, revision))
        stored = self.rows(history_prefix(self.id.slot, self.id, 0))
        last = {event_id: row for event_id, row in stored.items() if event_id[:8] == U64.pack(at)}
        assert stored.keys() == last.keys() | {row[:10] for row in self.table(kv_versions.ENTRIES).values()}
        assert not any(read_event(event_id, row).previous for event_id, row in last.items())
        history = self.group.applier.history(self.id.slot, self.id, 0)
        assert history is not None
        assert history.count == len(last)
        assert history.bytes == sum(len(row) + EVENT_OVERHEAD_BYTES for row in last.values())
        assert self.group.applier.next_deadline_ms is None or self.table(etcd_leases.LEASES)

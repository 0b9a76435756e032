"""Transactions in a real applier, with every operation of the protocol's description."""

from __future__ import annotations

import random

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.host.requests import NAMES, OPERATIONS
from quorate.primitives.host.rows.layout import HostTable
from quorate.primitives.wire.ids import CATALOG_ID
from quorate.primitives.wire.records import Answer, BadRecord, Type
from quorate.primitives.wire.transaction_records import (
    CALLS_MAX,
    FAILURE,
    Part,
    Partition,
    PartKind,
    decode_outcomes,
    decode_parts,
    encode_parts,
    find_refusal_reason,
)
from tests.compat.any_arguments import Arguments
from tests.helpers.chance import TIMES
from tests.helpers.local_group import Group, Session, create

TYPES = [type_ for type_, described in OPERATIONS.items() if type_ > Type.SYSTEM]
COMMANDS = [(type_, op) for type_ in TYPES for op in OPERATIONS[type_].commands]


class Slot:
    """A primitive of each type in one slot."""

    def __init__(self, types: list[int] = TYPES) -> None:
        self.group = Group(flush_every=3)
        self.group.entry_level = max(OPERATIONS[type_].level for type_ in types)
        self.session = Session(self.group)
        created = {type_: create(self.session, f"key\x1f{type_}", type_) for type_ in types}
        (self.slot,) = {slot for slot, _ in created.values()}
        self.ids = {type_: primitive for type_, (_, primitive) in created.items()}

    def send(self, part: Part, session: Session | None = None) -> Answer | None:
        """Applies a command by itself."""
        session = session or self.session
        at = session.send(self.slot, self.ids[part.type], 0, part.type, part.op, part.args, part.body)
        return session.answers.get((self.slot, at))

    def transact(self, parts: list[Part]) -> Answer:
        body, op = encode_parts(parts), CatalogOp.TRANSACT
        at = self.session.send(self.slot, CATALOG_ID, 0, Type.CATALOG, op, [], body, keep=True)
        return self.session.answers[self.slot, at]

    def rows(self) -> dict[bytes, bytes]:
        """All rows but those that count the group's revisions and the sessions' commands."""
        ids = [primitive.to_bytes() for primitive in self.ids.values()]
        return {
            key: row
            for key, row in self.group.state().items()
            if any(id in key for id in ids) or key[14] == HostTable.TIMER
        }


@pytest.mark.parametrize(("type_", "op"), COMMANDS, ids=[f"{NAMES[type_]} {op}" for type_, op in COMMANDS])
def test_each_command_does_in_a_transaction_what_it_does_alone_or_says_why_not(type_: int, op: int) -> None:
    alone, within, described = Slot([type_]), Slot([type_]), OPERATIONS[type_]
    for args, body in Arguments(random.Random(op)).each_option(described.commands[op]):
        part = Part(alone.ids[type_].revision, type_, op, PartKind.COMMAND, args, body)
        reason = find_refusal_reason(described, part, [])
        if reason:
            assert "class of yours" in reason if described.has_class else described.commands[op].deferred
            assert within.transact([part]).result[: FAILURE.size] == FAILURE.pack(0, Code.BAD_REQUEST)
            alone.session.send(alone.slot, CATALOG_ID, 0, Type.SESSION, 0, [])
            continue
        expected, answer = alone.send(part), within.transact([part])
        if answer.code != Code.OK:
            assert expected.code == answer.result[1] or expected.code == Code.OK  # See code_in_transaction.
            return
        assert decode_outcomes(answer.result) == [(0, expected.code, expected.result, None)]
        assert within.rows() == alone.rows()


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("seed", range(4 * TIMES))
@pytest.mark.slow
def test_random_transactions_change_nothing_if_they_fail_and_break_no_invariant(seed: int) -> None:
    chance, slot = random.Random(seed), Slot([type_ for type_ in TYPES if not OPERATIONS[type_].has_class])
    arguments, waiting, applied = Arguments(chance), Session(slot.group), 0

    def any_part(type_: int, kinds: list[int]) -> Part:
        kind = chance.choice(kinds)
        described = OPERATIONS[type_].queries if kind == PartKind.QUERY else OPERATIONS[type_].commands
        op = chance.choice(sorted(described))
        return Part(slot.ids[type_].revision, type_, op, kind, *arguments.of(described[op]))

    for _ in range(300):
        types = chance.sample(sorted(slot.ids), 2)
        slot.send(any_part(types[0], [PartKind.COMMAND]), chance.choice([waiting, slot.session]))
        arguments.numbers.append(slot.group.applier.revision + 1)  # The token of what the calls are granted.
        parts = [any_part(chance.choice(types), [0, 0, 1, 2]) for _ in range(chance.randint(1, 4))]
        before, answered = slot.rows(), len(slot.group.deferred)
        answer = slot.transact(parts)
        if answer.code == Code.OK:
            applied += 1
            for outcome in decode_outcomes(answer.result):
                arguments.learn(bytes(9) + outcome.result)
        else:
            assert answer.result[1] != Code.MACHINE_FAILED, parts
            assert (slot.rows(), len(slot.group.deferred)) == (before, answered), parts
        sequence = slot.session.last[slot.slot]
        if chance.random() < 0.3:
            slot.session.withdraw(slot.slot, sequence)  # Most of its results were no grants.
        slot.session.take(slot.slot, sequence)
        slot.group.advance(chance.choice([0, 0, 100]))
    assert applied > 30
    for session in (waiting, slot.session):
        session.expire()
    slot.group.forget()


def test_a_transaction_that_arrives_twice_is_applied_once() -> None:
    slot = Slot([17])
    add = Part(slot.ids[17].revision, 17, 2, PartKind.COMMAND, [5], b"")
    record = slot.group.record(
        slot.session,
        CATALOG_ID,
        CatalogOp.TRANSACT,
        [],
        encode_parts([add, add]),
        type=Type.CATALOG,
        slot=slot.slot,
    )
    first = slot.group.one(record)
    slot.group.reload()
    assert slot.group.one(record) == first
    assert slot.send(add).result == (15).to_bytes(8, "big")


def test_a_transaction_that_writes_too_many_rows_changes_nothing() -> None:
    slot = Slot([28])
    submit = Part(slot.ids[28].revision, 28, 1, PartKind.COMMAND, [0, 0, *[1] * 200], bytes(200))
    before = slot.rows()
    assert slot.transact([submit] * CALLS_MAX).result[1] == Code.TOO_LARGE
    assert slot.rows() == before
    assert slot.transact([submit] * 10).code == Code.OK


def test_a_body_that_is_cut_or_changed_is_refused_or_decoded() -> None:
    parts = [Part(7, 16, 1, PartKind.GRANT, [b"\x03a"], b"\x01"), Part(9, 17, 1, PartKind.QUERY, [], b"")]
    body, chance = encode_parts(parts), random.Random(0)
    assert decode_parts(body) == parts
    refused = 0
    for _ in range(2000):
        changed = bytearray(body[: chance.randint(0, len(body) + 20)])
        if changed:
            changed[chance.randrange(len(changed))] = chance.randrange(256)
        try:
            assert len(decode_parts(bytes(changed))) in (1, 2)
        except BadRecord:
            refused += 1
    assert refused > 500
    with pytest.raises(BadRecord, match="more than 64 calls"):
        decode_parts(body * 33)


def test_all_calls_of_a_transaction_use_the_same_partition() -> None:
    part = Part(7, 16, 1, PartKind.GRANT, [b"\x03a"], b"\x01", Partition(300, 1023))
    assert decode_parts(encode_parts([part, part])) == [part, part]
    for other in (
        part._replace(partition=None),
        part._replace(partition=Partition(300, 0)),
        part._replace(created=8),
    ):
        for parts in ([part, other], [other, part]):
            with pytest.raises(BadRecord, match="call 2 is for another partition"):
                decode_parts(encode_parts(parts))
    body = encode_parts([part])
    for length in range(1, len(body)):
        with pytest.raises(BadRecord, match="cut short"):
            decode_parts(body[:length])

"""The replicated half of etcd key spaces, by etcd's rules."""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Any

import pytest

from quorate.bench.verify.checker.models.etcd import Space
from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.host.partitions.history import history_prefix
from quorate.primitives.host.rows.layout import table_prefix
from quorate.primitives.replicated import versions as kv_versions
from quorate.primitives.replicated.versions import RANGE_REMOVED
from quorate.primitives.types.etcd import machine_revisions as etcd_revisions
from quorate.primitives.types.etcd.machine import EtcdMachine, Op, QueryOp, Refusal
from quorate.primitives.types.etcd.machine_leases import KEYS_MAX
from quorate.primitives.types.etcd.wire import (
    END,
    KEY_BYTES_MAX,
    PUT_PART,
    REMOVED_PART,
    STEPS_MAX,
    TOO_MANY_TO_COUNT,
    EtcdCheck,
    EtcdDelete,
    EtcdDeleted,
    EtcdEntry,
    EtcdFlag,
    EtcdOutcome,
    EtcdPage,
    EtcdPut,
    EtcdRange,
    EtcdRelation,
    EtcdTarget,
    EtcdTransaction,
    Refused,
    encode_keys,
    encode_transaction,
    next_page_request,
)
from quorate.primitives.wire.events import EventKind
from quorate.primitives.wire.ids import CATALOG_ID
from quorate.primitives.wire.pages import decode_page as decode_rows
from quorate.primitives.wire.records import U64, Type
from tests.helpers.etcd_key_space import ALL, KeySpace


@pytest.fixture
def space() -> KeySpace:
    return KeySpace()


def refusal(space: KeySpace, *steps: Any) -> str:
    before = space.state()
    with pytest.raises(Refused) as refused:
        space.run(*steps)
    assert space.state() == before
    return refused.value.text


# --- Revisions --------------------------------------------------------------------------------------------


def test_revisions_begin_at_one_and_each_change_adds_one(space: KeySpace) -> None:
    assert space.state() == (1, 0)
    assert space.put(b"a", b"1") == 2
    assert space.run(EtcdDelete(b"nothing")) == (2, (EtcdDeleted(0, ()),))
    revision, results = space.run(EtcdPut(b"a", b"2"), EtcdRange(b"a"), EtcdPut(b"b", b""))
    assert revision == 3
    assert results[1].entries == (EtcdEntry(b"a", b"2", 3, 2, 2, 0),)
    assert space.run(EtcdRange(b"a"))[0] == 3
    assert space.run(EtcdDelete(b"a", b"c")) == (4, (EtcdDeleted(2, ()),))
    assert space.put(b"a") == 5
    assert space.read(EtcdRange(b"a")).entries == (EtcdEntry(b"a", b"", 5, 5, 1, 0),)


def test_each_revision_can_be_read_until_it_is_compacted(space: KeySpace) -> None:
    for number in range(5):
        space.put(b"k%d" % (number % 2), b"%d" % number)
        space.run(EtcdRange(b"k0"))  # The group's revision goes on, that of the key space does not.
    assert [entry.value for entry in space.read(EtcdRange(b"k", b"l", 4)).entries] == [b"2", b"1"]
    assert U64.unpack(space.done(Op.COMPACT, 4)) == (6,)
    space.group.advance(etcd_revisions.GRACE_MS)
    assert space.state() == (6, 4)
    assert [entry.value for entry in space.read(EtcdRange(b"k", b"l", 4)).entries] == [b"2", b"1"]
    for revision, text in ((3, Refusal.COMPACTED), (7, Refusal.FUTURE)):
        with pytest.raises(Refused, match=text):
            space.read(EtcdRange(b"k0", revision=revision))
        assert refusal(space, EtcdRange(b"k0", revision=revision)) == text
    for revision, text in ((4, Refusal.COMPACTED), (7, Refusal.FUTURE)):
        with pytest.raises(Refused, match=text):
            space.done(Op.COMPACT, revision)


def test_a_watch_can_begin_with_the_oldest_revision_but_not_before(space: KeySpace) -> None:
    for _ in range(5):
        space.put(b"a")
    assert [event[2] for event in space.events(0)] == [2, 3, 4, 5, 6]
    space.done(Op.COMPACT, 4)
    space.group.advance(etcd_revisions.GRACE_MS)
    assert [event[2] for event in space.events(3)] == [4, 5, 6]
    with pytest.raises(Refused, match=Refusal.COMPACTED):
        space.events(2)
    with pytest.raises(Refused, match=Refusal.FUTURE):
        space.events(7)


# --- Transactions -----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("steps", "text"),
    [
        ((EtcdPut(b"x"), EtcdPut(b"x")), Refusal.DUPLICATE_KEY),
        ((EtcdPut(b"x"), EtcdDelete(b"x")), Refusal.DUPLICATE_KEY),
        ((EtcdDelete(b"a", b"z"), EtcdPut(b"x")), Refusal.DUPLICATE_KEY),
        ((EtcdPut(b"x"), EtcdTransaction((), (EtcdPut(b"x"),))), Refusal.DUPLICATE_KEY),
        ((EtcdDelete(b"x"), EtcdTransaction((), (), (EtcdPut(b"x"),))), Refusal.DUPLICATE_KEY),
        ((EtcdTransaction((), (EtcdPut(b"x"),)),) * 2, Refusal.DUPLICATE_KEY),
        ((EtcdPut(b""),), Refusal.EMPTY_KEY),
        ((EtcdPut(b"x" * KEY_BYTES_MAX + b"x"),), Refusal.TOO_LARGE),
        ((EtcdPut(b"x", b"1", flags=EtcdFlag.KEEP_VALUE),), Refusal.VALUE_PROVIDED),
        ((EtcdPut(b"x", lease=3, flags=EtcdFlag.KEEP_LEASE),), Refusal.LEASE_PROVIDED),
        ((EtcdPut(b"x", flags=EtcdFlag.KEEP_VALUE),), Refusal.KEY_NOT_FOUND),
        ((EtcdPut(b"y"), EtcdPut(b"x", lease=3)), Refusal.LEASE_NOT_FOUND),
        (tuple(EtcdRange(b"x") for _ in range(129)), Refusal.TOO_MANY_STEPS),
        ((EtcdTransaction((), tuple(EtcdRange(b"x") for _ in range(128))),), Refusal.TOO_MANY_STEPS),
    ],
)
def test_what_etcd_refuses_changes_nothing(space: KeySpace, steps: tuple[Any, ...], text: str) -> None:
    assert refusal(space, *steps) == text


def test_a_transaction_puts_a_key_on_either_way_and_as_many_as_etcd_permits(space: KeySpace) -> None:
    either = EtcdTransaction((), (EtcdPut(b"x", b"1"),), (EtcdPut(b"x", b"2"),))
    assert space.run(either)[1] == (EtcdOutcome(True, (None,)),)
    for _ in range(2):  # All entries are replaced at the second time, which touches the most rows.
        lease = int.from_bytes(space.done(Op.GRANT, 0, 60)[8:], "big")
        space.run(*[EtcdPut(b"%d" % number, b"", lease) for number in range(128)])
    assert len(space.keys()) == 129
    deep = EtcdTransaction((), (EtcdPut(b"deep"),))
    for _ in range(127):
        deep = EtcdTransaction((), (deep,))
    space.transact(deep)
    assert refusal(space, deep) == Refusal.TOO_MANY_STEPS
    wide = tuple(EtcdTransaction((), tuple(EtcdRange(b"x") for _ in range(60))) for _ in range(60))
    assert STEPS_MAX < 60 * 60
    assert refusal(space, *wide) == Refusal.TOO_MANY_STEPS


def test_checks_of_a_missing_key_compare_zeros_and_fail_for_each_value(space: KeySpace) -> None:
    space.put(b"a", b"b")

    def holds(*check: Any, **more: Any) -> bool:
        return space.transact(EtcdTransaction((EtcdCheck(*check, **more),)))[1].held

    for relation in range(4):
        assert not holds(b"x", EtcdTarget.VALUE, relation)
    assert holds(b"x", EtcdTarget.VERSION, EtcdRelation.EQUAL)
    assert holds(b"x", EtcdTarget.LEASE, EtcdRelation.GREATER, -1)
    assert holds(b"a", EtcdTarget.VALUE, EtcdRelation.GREATER, value=b"a")
    assert holds(b"a", EtcdTarget.VALUE, EtcdRelation.LESS, value=b"ba")
    assert holds(ALL, EtcdTarget.CREATE, EtcdRelation.NOT_EQUAL, 9, range_end=ALL)
    assert holds(b"x", EtcdTarget.MOD, EtcdRelation.EQUAL, range_end=b"z"), "an empty range counts as missing"
    assert not holds(b"x", EtcdTarget.VALUE, EtcdRelation.NOT_EQUAL, range_end=b"z")


def test_checks_within_a_transaction_are_judged_before_its_first_step(space: KeySpace) -> None:
    absent = EtcdCheck(b"a", EtcdTarget.VERSION, EtcdRelation.EQUAL)
    within = EtcdTransaction((absent,), (EtcdRange(b"a"),))
    _, results = space.run(EtcdPut(b"a", b"1"), within)
    assert results[1].held
    assert results[1].results[0].entries[0].value == b"1", "but its steps see what the earlier ones did"


def test_a_read_of_the_former_revision_does_not_see_the_transactions_own_changes(space: KeySpace) -> None:
    now = space.put(b"a", b"1")
    _, results = space.run(EtcdPut(b"a", b"2"), EtcdRange(b"a", revision=now), EtcdRange(b"a"))
    assert [page.entries[0].value for page in results[1:]] == [b"1", b"2"]


def test_a_range_without_an_end_may_be_removed_before_one_of_its_keys_is_put(space: KeySpace) -> None:
    space.put(b"a", b"1")
    revision, _ = space.run(EtcdDelete(b"a", ALL), EtcdPut(b"a", b"2"))
    assert space.read(EtcdRange(b"a")).entries == (EtcdEntry(b"a", b"2", revision, revision, 1, 0),)


# --- Events -----------------------------------------------------------------------------------------------


def test_events_of_several_changes_end_with_one_that_says_so(space: KeySpace) -> None:
    space.put(b"a", b"1")
    space.run(EtcdDelete(b"a"))
    space.run(EtcdPut(b"a", b"2"), EtcdPut(b"b", b"3"))
    space.run(EtcdDelete(b"a", b"c"))
    space.run(EtcdDelete(b"a", b"c"))
    assert space.events(0) == [
        (EventKind.PUT, b"a", 2, b"1"),
        (EventKind.REMOVED, b"a", 3, b""),
        (PUT_PART, b"a", 4, b"2"),
        (PUT_PART, b"b", 4, b"3"),
        (END, b"", 4, b""),
        (REMOVED_PART, b"a", 5, b""),
        (REMOVED_PART, b"b", 5, b""),
        (END, b"", 5, b""),
    ]


def test_a_large_range_is_removed_at_one_revision_and_can_be_read_before(space: KeySpace) -> None:
    for first in range(0, 600, 100):
        space.run(*[EtcdPut(b"k%03d" % number) for number in range(first, first + 100)])
    revision, results = space.run(EtcdDelete(b"k", ALL, EtcdFlag.PREVIOUS), EtcdPut(b"a"))
    assert results[0] == EtcdDeleted(TOO_MANY_TO_COUNT, ())
    assert space.keys() == [b"a"]
    (kind, _, at, bounds), *rest = space.events(revision - 1)
    assert (kind, at, bounds) == (RANGE_REMOVED, revision, b"\0\0\0\1k")
    assert [event[0] for event in rest] == [PUT_PART, END]
    for _ in range(2):
        result = space.ask(QueryOp.COUNT, revision - 1, body=encode_keys(b"k", ALL))
        assert result == U64.pack(600)
        space.group.settle()
    space.put(b"k001")
    assert space.keys() == [b"a", b"k001"]


# --- Ranges -----------------------------------------------------------------------------------------------


def test_a_long_range_is_read_in_pages_of_one_revision(space: KeySpace) -> None:
    value = b"x" * 9000
    for number in range(100):
        space.put(b"%03d" % number, value)
    revision = space.state()[0]
    for flags in (0, EtcdFlag.REVERSE):
        asked: EtcdRange | None = EtcdRange(ALL, ALL, limit=90, flags=flags)
        found: list[EtcdEntry] = []
        pages = 0
        while asked is not None:
            page = space.read(asked)
            if not pages:
                assert (page.total, page.is_counted) == (100, True)
            found, pages = found + list(page.entries), pages + 1
            asked = next_page_request(asked, page, revision)
            space.run(EtcdDelete(b"05", b"06"))
        keys = [b"%03d" % number for number in range(100)]
        assert [entry.key for entry in found] == (keys[::-1] if flags else keys)[:90]
        assert pages == 4
        for number in range(50, 60):
            space.put(b"%03d" % number, value)
        revision = space.state()[0]


def test_a_range_that_finds_little_ends_early_and_says_where_to_go_on(space: KeySpace) -> None:
    for first in range(0, 6000, 120):
        space.run(*[EtcdPut(b"%04d" % number) for number in range(first, first + 120)])
    last = space.put(b"9")
    asked = EtcdRange(ALL, ALL, min_mod=last)
    page = space.read(asked)
    assert page == EtcdPage((), 5000, False, b"4999")
    rest = next_page_request(asked, page, last)
    assert rest is not None
    assert [entry.key for entry in space.read(rest).entries] == [b"9"]
    result = space.ask(QueryOp.COUNT, 0, body=encode_keys(ALL, ALL))
    assert result == U64.pack(5000) + b"5000"


def test_a_transaction_that_looks_at_too_much_is_refused(space: KeySpace) -> None:
    for first in range(0, 3600, 120):
        space.run(*[EtcdPut(b"%04d" % number) for number in range(first, first + 120)])
    whole = EtcdCheck(ALL, EtcdTarget.VERSION, EtcdRelation.EQUAL, 1, range_end=ALL)
    with pytest.raises(Refused, match="more than 3000 entries"):
        space.run(EtcdPut(b"a"), checks=(whole,))
    body = encode_transaction(EtcdTransaction((whole,) * 6))
    with pytest.raises(Refused, match="more than 20000 entries"):
        space.ask(QueryOp.READ, body=body)
    _, results = space.run(EtcdPut(b"a"), EtcdRange(ALL, ALL, flags=EtcdFlag.KEYS_ONLY))
    assert (results[1].is_counted, len(results[1].after)) == (False, 4), "a range ends early"


# --- Leases -----------------------------------------------------------------------------------------------


def test_a_lease_ends_with_its_entries_at_one_revision(space: KeySpace) -> None:
    assert space.done(Op.GRANT, -5, 10)[8:] == (-5).to_bytes(8, "big", signed=True)
    assert space.send(Op.GRANT, -5, 10).code == Code.CONDITION
    for key in (b"a", b"b", b"c"):
        space.put(key, lease=-5)
    space.put(b"b")  # detaches it
    space.run(EtcdPut(b"c", flags=EtcdFlag.KEEP_LEASE | EtcdFlag.KEEP_VALUE))
    rows, _ = decode_rows(space.ask(QueryOp.LEASE_KEYS, -5, 10, body=encode_keys(b"a")))
    assert rows == [(b"c", b"")]
    space.group.advance(8_000)
    assert space.done(Op.RENEW, -5, 6)[8:] == U64.pack(10) + U64.pack(0)
    space.group.advance(8_000)
    assert len(space.keys()) == 3, "the timer has fired, and is armed again"
    before = space.state()[0]
    space.group.advance(2_100)
    assert space.keys() == [b"b"]
    assert space.state()[0] == before + 1
    ended = [event[:2] for event in space.events(before)]
    assert ended == [(REMOVED_PART, b"a"), (REMOVED_PART, b"c"), (END, b"")]
    assert space.send(Op.REVOKE, -5).code == Code.CONDITION
    assert refusal(space, EtcdPut(b"a", lease=-5)) == Refusal.LEASE_NOT_FOUND


def test_a_revoked_lease_can_be_granted_anew_once_all_its_entries_are_gone(space: KeySpace) -> None:
    space.done(Op.GRANT, 7, 60)
    count = KEYS_MAX + 50
    for first in range(0, count, 50):
        numbers = range(first, min(first + 50, count))
        space.run(*[EtcdPut(b"%03d" % number, lease=7) for number in numbers])
    before = space.state()[0]
    space.done(Op.REVOKE, 7)
    assert len(space.keys()) == 50
    assert space.send(Op.GRANT, 7, 60).code == Code.CONDITION
    assert decode_rows(space.ask(QueryOp.LEASES, b"", 10))[0] == []
    space.group.settle()
    assert (space.keys(), space.state()[0]) == ([], before + 2)
    space.done(Op.GRANT, 7, 60)
    space.put(b"a", lease=7)
    space.group.advance(59_000)
    assert space.keys() == [b"a"], "the first lease's timer does not end the second one"


# --- Compaction -------------------------------------------------------------------------------------------

_BIG = b"x" * 5000


def _overwrite(space: KeySpace) -> None:
    space.put(b"a", b"small")


def _remove(space: KeySpace) -> None:
    space.run(EtcdDelete(b"a"))


def _remove_range(space: KeySpace) -> None:
    space.run(EtcdDelete(b"a", b"c"))


def _remove_many(space: KeySpace) -> None:
    for first in range(0, 600, 100):
        space.run(*[EtcdPut(b"b%03d" % number, b"y") for number in range(first, first + 100)])
    assert space.run(EtcdDelete(ALL, ALL))[1][0].deleted == TOO_MANY_TO_COUNT


def _end_the_lease(space: KeySpace) -> None:
    space.done(Op.REVOKE, 7)


def _replace_twice(space: KeySpace) -> None:
    put = EtcdTransaction((), (EtcdPut(b"a", _BIG),))
    space.run(put, EtcdTransaction((), (EtcdDelete(b"a"),)))


def _remove_and_set(space: KeySpace) -> None:
    space.run(EtcdDelete(b"a", ALL), EtcdPut(b"a", b"small"))


_CHANGES = [_overwrite, _remove, _remove_range, _remove_many, _end_the_lease, _replace_twice, _remove_and_set]


@pytest.mark.parametrize("change", _CHANGES)
def test_a_compaction_frees_what_the_revision_itself_replaced(
    space: KeySpace, change: Callable[[KeySpace], None]
) -> None:
    space.done(Op.GRANT, 7, 60)
    space.put(b"a", _BIG, 7)
    space.put(b"b", _BIG, 7)
    space.put(b"b", b"small", 7)
    change(space)
    revision = space.state()[0]
    events = space.events(revision - 1)
    space.compact_to_the_latest()
    assert _BIG not in b" ".join(space.group.state().values())
    assert space.events(revision - 1) == [event for event in events if event[3] != _BIG]


def test_changes_after_a_compaction_keep_their_former_values_while_rows_are_removed(space: KeySpace) -> None:
    keys = [b"%03d" % number for number in range(120)]
    for value in (b"1", b"2"):
        revision, _ = space.run(*[EtcdPut(key, value) for key in keys])
    space.done(Op.COMPACT, revision)
    assert space.run(*[EtcdPut(key, b"3") for key in keys])[0] == revision + 1
    space.group.wait(etcd_revisions.GRACE_MS)
    while space.group.fire(1):
        space.put(b"other", b"")
        for at, value in ((revision, b"2"), (revision + 1, b"3")):
            found = space.read(EtcdRange(b"0", b"9", at)).entries
            assert [entry.value for entry in found] == [value] * len(keys)
    assert [event[3] for event in space.events(revision - 1)[:120]] == [b"2"] * 120
    space.compact_to_the_latest()


def test_a_second_compaction_may_overtake_the_first(space: KeySpace) -> None:
    for number in range(20):
        space.run(*[EtcdPut(b"%d" % key, b"%d" % number) for key in range(60)])
        if number % 3 == 0:
            space.done(Op.COMPACT, space.state()[0])
            space.group.wait(etcd_revisions.GRACE_MS // 2)
            space.group.fire(number % 2 + 2)
    space.compact_to_the_latest()


def test_a_key_space_that_is_deleted_while_it_is_compacted_leaves_nothing(space: KeySpace) -> None:
    for value in (b"1", b"2"):
        space.run(*[EtcdPut(b"%d" % key, value) for key in range(100)])
    space.done(Op.COMPACT, 3)
    space.group.wait(etcd_revisions.GRACE_MS)
    space.group.fire(1)
    space.group.fire(1)
    args = ["", "etcd", EtcdMachine.TYPE]
    answer = space.group.command(space.client, CATALOG_ID, CatalogOp.DELETE, args, type=Type.CATALOG)
    assert answer is not None and answer.code == Code.OK
    space.group.settle()
    assert not space.rows(history_prefix(space.id.slot, space.id, 0))
    assert not any(space.table(number) for number in range(9))


def test_a_restored_key_space_can_be_compacted_before_it_changes(space: KeySpace) -> None:
    space.put(b"a", _BIG)
    space.run(EtcdDelete(b"a"))
    space.run(EtcdRange(b"a"))  # A restored group goes on with a higher revision.
    space.group.flush()
    state = table_prefix(space.id.slot, space.id, 0, kv_versions.META) + etcd_revisions.STATE
    at = space.group.applier.revision
    space.group.rows.put(state, etcd_revisions.build_restored_state(space.group.rows.get(state), at))
    space.group.reload()
    revision, oldest = space.state()
    assert revision == oldest
    space.done(Op.COMPACT, revision)
    with pytest.raises(Refused, match=Refusal.COMPACTED):
        space.done(Op.COMPACT, revision)
    space.compact_to_the_latest()
    assert _BIG not in b" ".join(space.group.state().values())


# --- Against a model --------------------------------------------------------------------------------------

_KEYS = [b"a", b"a\0", b"a\0b", b"a\xff", b"b", b"\xff", b"\xff\xff"]


class _Draw:
    """Random requests, mostly valid."""

    def __init__(self, seed: int, model: Space) -> None:
        self.random = random.Random(seed)
        self.model = model
        self.made = 0

    def bounds(self) -> tuple[bytes, bytes]:
        key = self.random.choice([*_KEYS, ALL])
        return key, self.random.choice([b"", b"", ALL, *_KEYS])

    def revision(self) -> int:
        return 0 if self.random.random() < 0.6 else self.random.randrange(1, self.model.revision + 2)

    def check(self) -> EtcdCheck:
        choose, key = self.random, self.bounds()
        found = self.model.entries.get(key[0])
        near = [0, 1, self.model.revision, *(found[2:] if found else ())]
        value = choose.choice([b"", b"1", found.value if found else b"2"])
        return EtcdCheck(key[0], choose.randrange(5), choose.randrange(4), choose.choice(near), value, key[1])

    def range(self) -> EtcdRange:
        choose = self.random
        filters = [choose.choice([0, 0, 0, 0, self.model.revision - choose.randrange(4)]) for _ in range(4)]
        flags = choose.choice([0, 0, 1, 2, 4, 5])
        key, end = self.bounds()
        return EtcdRange(key, end, self.revision(), choose.choice([0, 0, 1, 3]), flags, *map(abs, filters))

    def steps(self, keys: list[bytes], *, nested: bool) -> tuple[Any, ...]:
        """Steps that change only these keys, each one once."""
        choose = self.random
        steps: list[Any] = []
        while keys and choose.random() < 0.7:
            key = keys.pop()
            self.made += 1
            kind = choose.randrange(8)
            if kind < 4:
                lease = choose.choice([0, 0, *self.model.leases, 99])
                steps.append(EtcdPut(key, b"%d" % self.made, lease, choose.randrange(2)))
            elif kind == 4:
                flags = EtcdFlag.KEEP_VALUE | EtcdFlag.KEEP_LEASE * choose.randrange(2)
                steps.append(EtcdPut(key, flags=flags))
            elif kind == 5:
                steps.append(EtcdDelete(key, flags=choose.randrange(2)))
            elif nested:
                held, otherwise = self.steps(keys, nested=False), self.steps(keys, nested=False)
                steps.append(EtcdTransaction((self.check(),), held, otherwise))
            else:
                steps.append(self.range())
        return tuple(steps)

    def transaction(self) -> EtcdTransaction:
        choose = self.random
        if choose.random() < 0.1:
            return EtcdTransaction((), (EtcdDelete(*self.bounds(), choose.randrange(2)),))
        keys = choose.sample(_KEYS, len(_KEYS))
        checks = tuple(self.check() for _ in range(choose.choice([0, 0, 1, 2])))
        return EtcdTransaction(checks, self.steps(keys, nested=True), self.steps(keys, nested=True))


def _tried(call: Any, *args: Any) -> Any:
    """What a call returns, or the text with which it is refused."""
    try:
        return call(*args)
    except Refused as refused:
        return refused.text


def _replayed(space: KeySpace, model: Space) -> None:
    """Builds the last states from the events since the oldest revision, and compares them."""
    first = max(1, model.oldest)
    states = {first: dict(model.past[first])}
    kinds: dict[int, list[int]] = {}
    for kind, key, revision, value in space.events(first):
        kinds.setdefault(revision, []).append(kind)
        if revision not in states:
            states[revision] = dict(states[revision - 1])
        if kind in (EventKind.PUT, PUT_PART):
            entry = model.past[revision][key]
            assert entry.value == value
            states[revision][key] = entry
        elif kind != END:
            del states[revision][key]
    assert states == {at: entries for at, entries in model.past.items() if at >= first}
    for found in kinds.values():
        assert len(found) == 1 or (found[-1] == END and max(found[:-1]) < END)


@pytest.mark.parametrize("seed", range(8))
def test_a_key_space_does_what_a_dict_for_each_revision_does(seed: int) -> None:
    space, model = KeySpace(), Space()
    draw = _Draw(seed, model)
    for step in range(250):
        dice = draw.random.randrange(20)
        if dice < 12:
            made = draw.transaction()
            mine = _tried(space.transact, made)
            theirs = _tried(model.transact, made)
            assert mine == (theirs if isinstance(theirs, str) else (model.revision, theirs)), made
        elif dice < 16:
            asked = draw.range()
            assert _tried(space.read, asked) == _tried(model.read, asked), asked
        elif dice < 17 and len(model.leases) < 3:
            lease = draw.random.choice([1, -1, 1 << 62])
            if space.send(Op.GRANT, lease, 60).code == Code.OK:
                model.leases.add(lease)
        elif dice < 18 and model.leases:
            lease = draw.random.choice(sorted(model.leases))
            space.done(Op.REVOKE, lease)
            model.revoke(lease)
        elif dice == 18 and step % 3 == 0:
            revision = draw.revision() or 1
            mine = _tried(space.done, Op.COMPACT, revision)
            theirs = _tried(model.compact, revision)
            assert mine == (theirs or U64.pack(model.revision))
        elif dice == 19:
            space.group.advance(1500)
        assert space.state() == (model.revision, model.oldest)
    _replayed(space, model)
    space.group.settle()
    for revision in range(max(1, model.oldest), model.revision + 1):
        found = {entry.key: entry for entry in space.read(EtcdRange(ALL, ALL, revision)).entries}
        assert found == model.past[revision]
    space.compact_to_the_latest()


def test_malformed_requests_are_refused(space: KeySpace) -> None:
    body = encode_transaction(EtcdTransaction((), (EtcdPut(b"a", b"1"),)))
    for wrong in (b"", body[:-1], body + b"\0", body[:6] + rb"\9" + body[7:], b"\0\0\0\1\0\0\5"):
        assert space.send(Op.TRANSACT, body=wrong).code == Code.BAD_REQUEST
    for op in range(9):
        if op != Op.TRANSACT:
            assert space.send(op, body=b"x").code == Code.BAD_REQUEST
        answer = space.group.ask(space.id, op, ["x"], b"", type=EtcdMachine.TYPE)
        assert answer.code == Code.BAD_REQUEST
    assert space.state() == (1, 0)

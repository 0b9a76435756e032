"""Transactions of etcd's clients beyond the limits of one command: each step shows its own moment."""

from __future__ import annotations

import random
from typing import Any

import pytest
import trio
import trio.testing

from quorate.bench.verify.checker.models.etcd import Space
from quorate.primitives.errors import OutcomeUnknown, Overloaded
from quorate.primitives.replicated.versions import REMOVALS_MAX
from quorate.primitives.types.etcd import handle_reading as etcd_reading
from quorate.primitives.types.etcd import machine_entries as etcd_entries
from quorate.primitives.types.etcd import machine_transactions as etcd_transactions
from quorate.primitives.types.etcd.machine_revisions import GRACE_MS
from quorate.primitives.types.etcd.wire import (
    LARGE_WIDTH_MAX,
    EtcdCheck,
    EtcdDelete,
    EtcdFlag,
    EtcdPut,
    EtcdRange,
    EtcdRelation,
    EtcdTarget,
    EtcdTransaction,
    Refusal,
    Refused,
    has_changed,
)
from quorate.shards.frontends.etcd import space
from quorate.shards.frontends.etcd.services import keys
from quorate.shards.frontends.etcd.watching.changes import Batch, Revision
from quorate.shards.frontends.etcd.watching.cursors import Cursor, Subscriber
from quorate.shards.frontends.etcd.watching.slices import WorkBudget
from quorate.shards.frontends.etcd.wire import answers
from quorate.shards.frontends.etcd.wire.messages import decode, encode
from quorate.shards.frontends.grpc.calls import Failure
from tests.unit.shards.frontends.etcd.space_port import SpacePort

ALL = b"\0"
IS_EMPTY = EtcdCheck(b"k", EtcdTarget.CREATE, EtcdRelation.EQUAL, 0, range_end=b"l")
ARE_UNCHANGED = EtcdCheck(b"k", EtcdTarget.VERSION, EtcdRelation.EQUAL, 1, range_end=b"l")


@pytest.fixture
def port() -> SpacePort:
    return SpacePort()


@pytest.fixture
def small_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    """A few entries are as many as thousands otherwise."""
    for module, name, value in (
        (etcd_entries, "PAGE_BYTES_MAX", 200),
        (etcd_entries, "SCANNED_MAX", 9),
        (etcd_entries, "_BUDGET_RESERVE", 2),
        (etcd_reading, "PAGE_ENTRIES", 7),
        (etcd_transactions, "_SCANNED_MAX", 20),
        (etcd_transactions, "_READ_MAX", 20),
        (etcd_transactions, "_CHECKED_MAX", 3),
        (etcd_transactions, "ROWS_MAX", 50),
        (etcd_transactions, "_LARGE_SINGLES_MAX", 3),
        (etcd_transactions, "_ANSWER_BYTES_MAX", 500),
    ):
        monkeypatch.setattr(module, name, value)


async def run(port: SpacePort, *steps: Any, checks: tuple[EtcdCheck, ...] = ()) -> Any:
    return (await port.space.transact(EtcdTransaction(checks, steps)))[1]


async def clean_up(port: SpacePort) -> None:
    """Fires the group's timers, slowly."""
    while True:
        await trio.sleep(0.1)
        port.group.fire(1)


# --- Against a model --------------------------------------------------------------------------------------


class _Draw:
    """Random transactions on 40 keys."""

    def __init__(self, seed: int, model: Space) -> None:
        self.random = random.Random(seed)
        self.model = model

    def key(self) -> bytes:
        return b"%02d" % self.random.randrange(40)

    def bounds(self) -> tuple[bytes, bytes]:
        start, end = sorted((self.key(), self.key()))
        return self.random.choice([(start, end), (start, ALL), (ALL, ALL), (start, b"")])

    def check(self) -> EtcdCheck:
        key, end = self.bounds()
        number = self.random.choice([0, 1, self.model.revision])
        return EtcdCheck(key, self.random.randrange(5), self.random.randrange(4), number, b"v", end)

    def step(self, depth: int) -> Any:
        choose = self.random
        kind = choose.randrange(8 if depth else 7)
        if kind < 2:
            keeps = choose.random() < 0.2
            return EtcdPut(self.key(), b"" if keeps else b"w" * 90, 0, choose.randrange(2) + 2 * keeps)
        if kind < 4:
            return EtcdDelete(*self.bounds(), choose.randrange(2))
        if kind == 7:
            return self.transaction(depth - 1)
        revision = choose.choice([0, 0, 0, self.model.revision, self.model.revision - 1])
        newest = choose.choice([0, 0, self.model.revision])
        limit, flags = choose.choice([0, 0, 1, 7, 15]), choose.choice([0, 0, 1, 2, 4, 5])
        return EtcdRange(*self.bounds(), revision, limit, flags, newest)

    def transaction(self, depth: int = 1) -> EtcdTransaction:
        checks = tuple(self.check() for _ in range(self.random.choice([0, 0, 1, 2])))
        then, otherwise = (tuple(self.step(depth) for _ in range(self.random.randrange(5))) for _ in range(2))
        return EtcdTransaction(checks, then, otherwise)


@pytest.mark.long("scenarios", but_first=True)
@pytest.mark.interpreted
@pytest.mark.usefixtures("small_limits")
@pytest.mark.parametrize("seed", range(6))
async def test_each_step_shows_its_own_moment_whatever_the_limits_are(
    port: SpacePort, seed: int, autojump_clock: trio.testing.MockClock
) -> None:
    model = Space()
    draw = _Draw(seed, model)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(clean_up, port)
        for _ in range(120):
            missing = [key for number in range(40) if (key := b"%02d" % number) not in model.entries]
            if len(missing) > 10 and draw.random.random() < 0.7:
                some = missing[::2] + missing[1::4]
                filling = EtcdTransaction((), tuple(EtcdPut(key, b"v") for key in some))
                assert (await port.space.transact(filling))[1] == model.transact(filling)
            made = draw.transaction()
            try:
                revision, outcome = await port.space.transact(made)
            except Failure as failure:
                if failure.text not in (Refusal.DUPLICATE_KEY, Refusal.KEY_NOT_FOUND):
                    with pytest.raises(Refused, match=failure.text):
                        model.transact(made)
                continue
            expected = model.revision + has_changed(outcome)
            assert (outcome, revision) == (model.transact(made), expected), made
            # The model counts no revision for a key that was put and removed again.
            model.past[revision], model.revision = model.entries, revision
        nursery.cancel_scope.cancel()


# --- Size -------------------------------------------------------------------------------------------------


async def test_a_program_that_takes_all_jobs_gets_each_one(port: SpacePort) -> None:
    jobs = await port.fill(300, b"x" * 2000)
    steps = [EtcdRange(b"k", b"l"), EtcdDelete(b"k", b"l", EtcdFlag.PREVIOUS)]
    read, removed = (await port.other.transact([], steps)).results
    assert [entry.key for entry in read.entries] == jobs
    assert (removed.deleted, removed.entries) == (300, read.entries)


async def test_a_transaction_returns_several_large_values(port: SpacePort) -> None:
    names, value = [b"a", b"b", b"c", b"d"], b"x" * 1_000_000
    for name in names:
        await port.other.put(name, value)
    read = await run(port, *[EtcdRange(name) for name in names])
    assert [page.entries[0].value for page in read.results] == [value] * 4
    replaced = await run(port, *[EtcdPut(name, b"new", flags=EtcdFlag.PREVIOUS) for name in names])
    assert [entry.value for entry in replaced.results] == [value] * 4


async def test_results_that_are_lost_after_a_change_make_the_outcome_unknown(port: SpacePort) -> None:
    await port.fill(7, b"x" * 100_000)

    async def overtake() -> None:
        await port.compact()
        port.group.advance(GRACE_MS)

    port.meanwhile = overtake
    with pytest.raises(Failure, match="timed out") as failed:
        await run(port, EtcdRange(b"k", b"l"), EtcdDelete(b"k", b"l"))
    assert isinstance(failed.value.__cause__, OutcomeUnknown)


async def test_too_large_an_answer_is_refused(port: SpacePort, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(space, "ANSWER_BYTES_MAX", 500_000)
    await port.fill(7, b"x" * 100_000)
    with pytest.raises(Failure, match=Refusal.TOO_LARGE):
        await port.space.range(EtcdRange(b"k", b"l"))
    assert len((await port.space.range(EtcdRange(b"k", b"l", limit=3))).page.entries) == 3


@pytest.mark.parametrize("order", [1, 2])
async def test_an_answer_is_sorted_and_encoded_in_slices(
    port: SpacePort, monkeypatch: pytest.MonkeyPatch, order: int
) -> None:
    monkeypatch.setattr(answers, "SLICE_ENTRIES", 4)
    puts = [EtcdPut(b"k%02d" % number, b"%d" % (number * 7 % 5)) for number in range(30)]
    await run(port, *puts)
    fields = {"key": b"k", "range_end": b"l", "sort_target": 4, "sort_order": order, "limit": 25}
    request = decode("RangeRequest", encode("RangeRequest", {**fields, "keys_only": True}))
    page = (await port.space.range(EtcdRange(b"k", b"l"))).page
    answer = answers.ResponseEncoder()
    with trio.testing.assert_checkpoints():
        told = decode("RangeResponse", await answer.join(await answer.encode_range(b"", request, page)))
    expected = sorted(puts, key=lambda put: put.value, reverse=order == 2)[:25]
    assert [(one.key, one.value) for one in told.kvs] == [(put.key, b"") for put in expected]
    assert (told.more, told.count) == (True, 30)


# --- Checks of long ranges --------------------------------------------------------------------------------


@pytest.mark.interpreted
@pytest.mark.usefixtures("small_limits")
@pytest.mark.parametrize(
    ("before", "meanwhile", "held"),
    [
        ((), (), True),
        ((), (EtcdPut(b"k00029"),), False),
        ((), (EtcdPut(b"k1"), EtcdDelete(b"k00029")), True),
        ((), (EtcdDelete(b"k", b"l"),), False),
        ((EtcdPut(b"k00029"),), (), False),
        ((EtcdPut(b"k00029"),), (EtcdDelete(b"k00029"),), True),
        ((EtcdPut(b"k00028"), EtcdPut(b"k00029")), (EtcdDelete(b"k00028"),), False),
    ],
)
async def test_a_check_of_a_long_range_sees_what_changed_while_it_was_read(
    port: SpacePort, before: tuple[Any, ...], meanwhile: tuple[Any, ...], held: bool
) -> None:
    await run(port, *[EtcdPut(b"k%05d" % number) for number in range(30)])
    await run(port, *before)

    async def once() -> None:
        port.meanwhile = None
        await port.other.transact([], meanwhile)

    port.meanwhile = once
    assert (await run(port, EtcdPut(b"a"), checks=(ARE_UNCHANGED,))).held is held
    assert port.meanwhile is None


@pytest.mark.parametrize("count", [0, 30])
async def test_the_values_of_a_range_are_compared_page_by_page(port: SpacePort, count: int) -> None:
    value = bytes(30_000)
    await port.fill(count, value)
    check = EtcdCheck(b"k", EtcdTarget.VALUE, EtcdRelation.EQUAL, 0, value, b"l")
    assert (await run(port, EtcdPut(b"a"), checks=(check,))).held is bool(count)
    assert len(port.asked) > count // 10


@pytest.mark.long("scenarios")
async def test_calls_about_a_removed_range_need_not_wait_until_it_is_cleaned_up(port: SpacePort) -> None:
    await port.fill(3500)
    assert (await run(port, EtcdPut(b"a"), checks=(ARE_UNCHANGED,))).held
    twice = await run(port, EtcdDelete(b"k", b"k034"), EtcdDelete(b"k", b"l"), EtcdRange(b"k", b"l"))
    assert (twice.results[0].deleted, twice.results[1].deleted, twice.results[2].total) == (3400, 100, 0)
    revision = (await port.space.state()).revision
    assert await port.other.remove_range(prefix="k") == 0
    assert (await port.space.state()).revision == revision
    assert (await run(port, EtcdPut(b"k9"), checks=(IS_EMPTY,))).held
    assert not (await run(port, EtcdPut(b"k8"), checks=(IS_EMPTY,))).held
    assert await port.other.remove_range(prefix="k") == 1


@pytest.mark.interpreted
@pytest.mark.usefixtures("small_limits")
async def test_any_number_of_large_removals_follow_one_another(
    port: SpacePort, autojump_clock: trio.testing.MockClock
) -> None:
    prefixes = [b"%02d/" % number for number in range(4 * REMOVALS_MAX)]
    for prefix in prefixes:
        await run(port, *[EtcdPut(prefix + b"%d" % number) for number in range(14)])
    removals = [EtcdDelete(prefix, prefix + b"\xff") for prefix in prefixes]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(clean_up, port)
        results = list((await run(port, *removals[: 2 * REMOVALS_MAX])).results)
        for removal in removals[2 * REMOVALS_MAX :]:
            results += (await run(port, removal)).results
        nursery.cancel_scope.cancel()
    assert [result.deleted for result in results] == [14] * len(prefixes)


# --- Events -----------------------------------------------------------------------------------------------


class _Watcher(Subscriber):
    """Notes the keys that are removed."""

    def __init__(self) -> None:
        super().__init__(b"k", b"l", 0)
        self.removed: list[bytes] = []

    def take(self, batch: Batch) -> bool:
        self.removed += [change.entry.key for change in batch.changes if change.is_removed]
        return True


async def test_a_key_that_several_steps_remove_has_one_event(port: SpacePort) -> None:
    there = await port.fill(600)
    before = (await port.space.state()).revision
    new = EtcdTransaction((), (EtcdPut(b"k9"), EtcdPut(there[400])))
    await run(port, EtcdDelete(there[5]), EtcdDelete(b"k", there[300]), new, EtcdDelete(b"k", ALL))
    await port.other.put("last", "")
    cursor, watcher, revision = Cursor(WorkBudget()), _Watcher(), Revision()
    cursor.add(watcher)
    async with await port.space.watch(before) as events:
        while not revision.add(await events.next()):
            pass
    await cursor.deliver(revision, port.space)
    assert watcher.removed == [there[5], *there[:5], *there[6:], b"k9"]
    for_python = []
    async with port.other.watch(revision=before) as watch:
        while (event := await anext(watch)).key != b"last":
            for_python += [] if event.value else [event.key]
    assert for_python == watcher.removed


# --- Steps ------------------------------------------------------------------------------------------------


def puts(count: int, prefix: bytes = b"") -> list[dict[str, Any]]:
    return [{"request_put": {"key": b"%b%d" % (prefix, number), "lease": 7}} for number in range(count)]


async def txn(port: SpacePort, width_max: int, **fields: Any) -> Any:
    request = decode("TxnRequest", encode("TxnRequest", fields))
    return decode("TxnResponse", await keys.transact(port.space, request, width_max))


@pytest.mark.parametrize(
    "width", [5, 128, 300, pytest.param(LARGE_WIDTH_MAX, marks=pytest.mark.long("scenarios"))]
)
async def test_a_transaction_has_as_many_steps_as_the_setting_says(port: SpacePort, width: int) -> None:
    await port.other.grant(60, lease=7)
    checks = [{"key": b"none"}] * width
    for _ in range(2):  # All entries are replaced at the second time, which touches the most rows.
        answer = await txn(port, width, compare=checks, success=puts(width), failure=puts(width))
        assert len(answer.responses) == width
    with pytest.raises(Failure, match=Refusal.TOO_MANY_STEPS):
        await txn(port, width, success=puts(width + 1))
    with pytest.raises(Failure, match=Refusal.TOO_MANY_STEPS):
        await txn(port, width, success=[{"request_txn": {"success": puts(width)}}])


async def test_transactions_within_one_may_put_more_keys_than_it_has_steps(port: SpacePort) -> None:
    await port.other.grant(60, lease=7)
    within = [{"request_txn": {"success": puts(100, b"%d/" % number)}} for number in range(3)]
    await txn(port, 128, success=within)
    assert await port.other.size() == 300


# --- Crowds -----------------------------------------------------------------------------------------------


async def test_a_call_waits_for_its_turn_in_a_crowd(
    port: SpacePort, autojump_clock: trio.testing.MockClock
) -> None:
    port.refuses = Overloaded("this client has too many calls under way")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(run, port, EtcdPut(b"a", b"1"))
        await trio.sleep(1)
        port.refuses = None
    assert await port.other.get("a") == b"1"

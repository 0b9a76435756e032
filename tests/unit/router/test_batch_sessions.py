"""Batches of a session core against a model cluster: whatever happens to a batch, each of its calls takes
effect once, in order, and gets its own answer."""

from __future__ import annotations

import struct
from collections import Counter
from itertools import cycle
from typing import Any

import pytest

from quorate.primitives.errors import Code, ProtocolError, SessionLost
from quorate.primitives.handles.reference import Reference
from quorate.primitives.types.counter.machine import Op as CounterOp
from quorate.primitives.types.map.machine import Op
from quorate.primitives.types.queue.handle import Op as QueueOp
from quorate.primitives.wire.codec import encode_key, encode_value
from quorate.primitives.wire.ids import GroupId
from quorate.primitives.wire.limits import ANSWERS_STORED_MAX
from quorate.primitives.wire.records import Expire, encode_answer, encode_expire
from quorate.router.session.calls import Call
from quorate.router.session.settings import SessionSettings
from tests.helpers.chance import TIMES
from tests.helpers.router_driver import Driver, counter, home, number, spread_map
from tests.helpers.router_model import ModelCluster, RandomFaults
from tests.unit.router.router_batches import REFUSALS, Records
from tests.unit.router.router_watches import connected, events, keys, pinned_map, put, watch

pytestmark = pytest.mark.slow

_NUMBER = struct.Struct(">q")
KEY = encode_key("k")
PREVIOUS = 8
LARGE = 10_000


def staged(cluster: ModelCluster | None = None, **options: Any) -> tuple[Driver, Reference, Records]:
    """A driver whose counter exists and whose session is registered, and what arrives from then on."""
    driver = Driver(cluster or ModelCluster(), **options)
    ref = counter("c")
    driver.wait(driver.command(ref, CounterOp.ADD, [0]))
    return driver, ref, Records(driver.cluster)


def adds(driver: Driver, ref: Reference, *numbers: int) -> list[Call]:
    return [driver.command(ref, CounterOp.ADD, [number]) for number in numbers]


def sums(driver: Driver, calls: list[Call]) -> list[int]:
    """The answers of the calls."""
    answers = driver.wait(*calls)
    assert Counter(driver.outcomes)[calls[0]] == 1
    return [_NUMBER.unpack(answer.result)[0] for answer in answers if answer is not None]


def test_calls_made_at_once_share_a_record_and_each_gets_its_own_answer() -> None:
    driver, ref, records = staged()
    calls = adds(driver, ref, *range(1, 21))
    assert sums(driver, calls) == [sum(range(at + 1)) for at in range(1, 21)]
    assert records.sizes == [20]


def test_answers_of_batches_of_several_slots_and_of_other_calls_are_told_apart() -> None:
    driver, ref, records = staged(ModelCluster(nodes=1, groups=1))
    other, entries = counter("other"), spread_map("m")
    put = driver.command(entries, Op.PUT, [KEY], b"\x01", key=KEY)
    driver.wait(driver.command(other, CounterOp.ADD, [1000]), put)
    calls, others = adds(driver, ref, 1, 1, 1), adds(driver, other, 1, 1)
    single = driver.command(entries, Op.PUT, [KEY], b"\x01", key=KEY)
    query = driver.query(ref, 1, [])
    calls += adds(driver, ref, 1)
    assert sums(driver, calls) == [1, 2, 3, 4]
    assert sums(driver, others) == [1001, 1002]
    (answer, asked) = driver.wait(single, query)
    assert answer is not None and answer.code == Code.OK
    assert asked is not None and _NUMBER.unpack(asked.result)[0] in (0, 4)
    assert sorted(records.sizes[-3:]) == [1, 2, 4]


# --- Refused as a whole -----------------------------------------------------------------------------------


@pytest.mark.parametrize("answer", REFUSALS.values(), ids=list(REFUSALS))
@pytest.mark.parametrize("forwards", [False, True])
def test_a_batch_that_is_refused_as_a_whole_is_sent_again_and_takes_effect_once(
    answer: bytes, forwards: bool
) -> None:
    cluster = ModelCluster()
    cluster.forwards = forwards
    driver, ref, records = staged(cluster)
    records.once(answer)
    calls = adds(driver, ref, *range(1, 31))
    more: list[Call] = []
    driver.at(1, lambda: more.extend(adds(driver, ref, 100)))
    assert sums(driver, calls) == [sum(range(at + 1)) for at in range(1, 31)]
    assert sums(driver, more) == [565]
    assert records.refused == 1
    assert number(driver, ref) == 565


def test_a_call_that_cannot_be_read_fails_by_itself_and_not_for_its_neighbours() -> None:
    driver, ref, records = staged()
    deep = [[[[[[1]]]]]]
    calls = [driver.command(ref, CounterOp.ADD, args) for args in ([1], [2], deep, [4], deep, [8])]
    driver.run(lambda: all(call.done for call in calls))
    assert [type(call.error) for call in calls if call.error] == [ProtocolError, ProtocolError]
    assert calls[2].error is not None and calls[4].error is not None
    found = [_NUMBER.unpack(call.answer.result)[0] for call in calls if call.answer and not call.error]
    assert found == [1, 3, 7, 15]
    assert records.sizes[0] == 6
    assert sums(driver, adds(driver, ref, 16, 32)) == [31, 63]
    assert records.sizes[-1] == 2  # Later calls share records again.


def test_a_node_that_reads_no_batches_is_sent_one_command_after_the_other() -> None:
    driver, ref, records = staged()
    records.refuse = lambda record: encode_answer(Code.BAD_REQUEST, 0, b"not a record")
    calls = adds(driver, ref, *[1] * 100)
    assert sums(driver, calls) == list(range(1, 101))
    assert records.refused <= 4


def test_a_batch_that_met_the_end_of_its_session_goes_on_under_the_next_registration() -> None:
    driver, ref, records = staged()
    group = driver.cluster.groups[home(driver, ref)]
    (session,) = group.applier.sessions
    driver.cluster._apply(group, encode_expire(Expire(session.session_id, session.number)), None)
    calls = adds(driver, ref, *range(1, 11))
    assert sums(driver, calls) == [sum(range(at + 1)) for at in range(1, 11)]
    assert records.sizes == [10, 10]
    assert len(driver.lost) == 1
    (found,) = group.applier.sessions
    assert found.number != session.number


def test_a_batch_that_was_sent_twice_when_its_session_ended_is_ambiguous_for_each_call() -> None:
    driver, ref, records = staged()
    group = driver.cluster.groups[home(driver, ref)]
    (session,) = group.applier.sessions
    driver.cluster.fault = lambda: "lost_after" if records.sizes and records.sizes[-1] == 10 else None
    calls = adds(driver, ref, *[1] * 10)
    driver.run(lambda: len(records.sizes) == 1)
    driver.cluster.fault = lambda: None
    driver.cluster._apply(group, encode_expire(Expire(session.session_id, session.number)), None)
    driver.run(lambda: all(call.done for call in calls))
    assert all(isinstance(call.error, SessionLost) for call in calls)
    assert {Counter(driver.outcomes)[call] for call in calls} == {1}
    assert number(driver, ref) == 10  # They have taken effect.
    assert sums(driver, adds(driver, ref, 1, 1)) == [11, 12]


# --- Lost, and sent again ---------------------------------------------------------------------------------


@pytest.mark.parametrize("fault", ["lost_before", "lost_after", "silent", "refused"])
def test_a_batch_that_is_lost_takes_effect_once(fault: str) -> None:
    driver, ref, records = staged()
    driver.cluster.fault = lambda: fault if len(records.sizes) == 1 else None
    assert sums(driver, adds(driver, ref, *[1] * 40)) == list(range(1, 41))
    assert records.sizes[0] == 40 and len(records.sizes) > 1
    assert number(driver, ref) == 40


def test_what_is_sent_again_is_cut_otherwise_and_takes_effect_once() -> None:
    driver, ref, records = staged()
    driver.cluster.fault = lambda: "lost_after" if records.sizes and len(records.sizes) <= 3 else None
    calls = []
    for count in (1, 3, 5):
        calls += adds(driver, ref, *[1] * count)
        driver.poll()
    assert sums(driver, calls) == list(range(1, 10))
    assert records.sizes[:3] == [1, 3, 5]
    assert 9 in records.sizes
    assert number(driver, ref) == 9


@pytest.mark.parametrize("seed", range(3 * TIMES))
def test_previous_values_form_one_chain_whatever_is_lost_and_however_large_they_are(seed: int) -> None:
    """The answers of most batches are too large together, so only some calls are answered at first."""
    cluster = ModelCluster(nodes=3, groups=1)
    driver = Driver(cluster, seed=seed, addresses=("node1:1", "node2:1"), delay_ms=(1, 10))
    ref = pinned_map("m")
    # The reply to CREATE may be deferred, so the client could not tell that it was dropped in silence.
    driver.wait(driver.core.resolve(driver.now_ms, ref, create=True))
    faults = cluster.fault = RandomFaults(seed, 0.15, ("refused", "lost_before", "lost_after", "silent"))
    records = Records(cluster)
    values = [encode_value(struct.pack(">I", at) * (LARGE // 4)) for at in range(120)]
    calls: list[Call] = []

    def more() -> None:
        for value in values[len(calls) : len(calls) + 30]:
            calls.append(driver.command(ref, Op.PUT, [KEY, 0, PREVIOUS, 0], value, key=KEY))
        if len(calls) < len(values):
            driver.at(driver.random.randrange(1, 60), more)

    more()
    driver.at(100, lambda: driver.cut(driver.random.randrange(1, 4)))
    driver.at(200, lambda: cluster.lead(1, 1 + seed % 3))
    driver.at(1500, lambda: setattr(faults, "on", False))
    driver.run(lambda: len(calls) == len(values) and all(call.done for call in calls), 120_000)
    answers = [call.answer.result for call in calls if call.answer is not None and call.error is None]
    assert len(answers) == len(values)
    assert [answer[24:] for answer in answers[1:]] == values[:-1]
    assert max(records.sizes) > 4
    assert {Counter(driver.outcomes)[call] for call in calls} == {1}


def test_answers_that_are_too_large_together_come_in_turns_without_a_pause() -> None:
    driver = Driver(ModelCluster(nodes=1, groups=1))
    ref = pinned_map("m")
    driver.wait(driver.command(ref, Op.PUT, [KEY], encode_value(b"x" * LARGE), key=KEY))
    records = Records(driver.cluster)
    begun_ms = driver.now_ms
    calls = [
        driver.command(ref, Op.PUT, [KEY, 0, PREVIOUS, 0], encode_value(bytes((at,)) * 200), key=KEY)
        for at in range(64)
    ]
    driver.wait(*calls)
    assert records.sizes == [64]
    large = [
        driver.command(ref, Op.PUT, [KEY, 0, PREVIOUS, 0], encode_value(bytes((at,)) * LARGE), key=KEY)
        for at in range(12)
    ]
    driver.wait(*large)
    assert len(records.sizes) > 2
    assert driver.now_ms - begun_ms < 60
    assert driver.core.groups[GroupId(1)].backoff.tries == 0


def test_calls_beyond_the_answers_that_a_group_keeps_are_answered_once_the_others_are_acknowledged() -> None:
    driver, ref, records = staged(settings=SessionSettings(window=40_000))
    count = ANSWERS_STORED_MAX + 500
    calls = adds(driver, ref, *[1] * count)
    begun_ms = driver.now_ms
    assert sums(driver, calls) == list(range(1, count + 1))
    assert {Counter(driver.outcomes)[call] for call in calls[::100]} == {1}
    assert sum(records.sizes) > count  # Some were refused and sent again.
    assert driver.now_ms - begun_ms < 100
    assert number(driver, ref) == count


def test_what_is_too_large_to_be_answered_together_takes_no_more_than_two_turns() -> None:
    driver = Driver(ModelCluster(nodes=1, groups=1), delay_ms=(10, 10))
    ref = Reference("", "q", 21, 0, None)
    values = [encode_value(bytes((at,)) * 50_000) for at in range(64)]
    driver.wait(*(driver.command(ref, QueueOp.OFFER, [], value) for value in values))
    records = Records(driver.cluster)
    begun_ms = driver.now_ms
    polls = [driver.command(ref, QueueOp.POLL, []) for _ in range(64)]
    answers = driver.wait(*polls)
    assert [answer.result[8:] for answer in answers if answer is not None] == values
    assert driver.now_ms - begun_ms <= 2 * 20
    assert records.sizes == [64, *[1] * 63]


@pytest.mark.parametrize("seed", range(2 * TIMES))
def test_each_call_counts_once_though_batches_are_refused_in_every_way(seed: int) -> None:
    cluster = ModelCluster(nodes=3, groups=2)
    cluster.fault = faults = RandomFaults(seed, 0.1, ("refused", "lost_before", "lost_after", "silent"))
    cluster.forwards = seed % 2 == 0
    driver = Driver(cluster, seed=seed, delay_ms=(1, 20), settings=SessionSettings(window=40))
    records = Records(cluster)
    answers = [*REFUSALS.values()]
    turns = cycle(turn for refusal in answers[seed:] + answers[:seed] for turn in (refusal, None, None, None))
    records.refuse = lambda record: next(turns) if faults.on else None
    refs = [counter(f"c{at}") for at in range(3)]
    calls: dict[Reference, list[Call]] = {ref: [] for ref in refs}

    def finish(ref: Reference, done: Call) -> None:
        assert done.answer is not None and done.error is None
        again(ref)

    def again(ref: Reference) -> None:
        if len(calls[ref]) < 150:
            calls[ref].append(driver.command(ref, CounterOp.ADD, [1]))
            driver.waiters[calls[ref][-1]] = lambda done: finish(ref, done)

    def heal() -> None:
        faults.on = False
        for group in cluster.groups:
            cluster.lead(group, 1 + (group + seed) % 3)

    for ref in refs:
        for _ in range(25):
            again(ref)
    driver.at(50, driver.cut)
    driver.at(200, lambda: cluster.lead(1, 0))
    driver.at(400, lambda: cluster.lead(1, 2))
    driver.at(3000, heal)
    driver.run(lambda: all(len(made) == 150 for made in calls.values()), 120_000)
    for ref, made in calls.items():
        assert sums(driver, made) == list(range(1, 151))
        assert number(driver, ref) == 150
    assert records.refused > 2 and max(records.sizes) > 8


# --- Callers that give up ---------------------------------------------------------------------------------


def test_cancelled_calls_of_a_batch_under_way_do_not_affect_the_others() -> None:
    driver, ref, records = staged()
    calls = adds(driver, ref, *(1 << at for at in range(10)))
    driver.poll()
    for at in (0, 3, 4, 9):
        driver.core.cancel(driver.now_ms, calls[at])
    kept = [call for at, call in enumerate(calls) if at not in (0, 3, 4, 9)]
    driver.wait(*kept)
    assert records.sizes == [10]
    assert number(driver, ref) == (1 << 10) - 1  # They were sent already.
    assert Counter(driver.outcomes)[calls[0]] == 0
    assert sums(driver, adds(driver, ref, 1)) == [1 << 10]


@pytest.mark.parametrize("off", [(0,), (0, 3, 4, 9), (9,), tuple(range(10))])
def test_callers_of_a_batch_that_gave_up_before_it_arrived_take_no_effect(off: tuple[int, ...]) -> None:
    driver, ref, records = staged()
    driver.cluster.fault = lambda: "lost_before" if len(records.sizes) == 1 else None
    calls = adds(driver, ref, *(1 << at for at in range(10)))
    driver.poll()
    for at in off:
        driver.core.cancel(driver.now_ms, calls[at])
    driver.pass_ms(500)
    kept = [call for at, call in enumerate(calls) if at not in off]
    assert all(call.done and call.error is None for call in kept)
    assert number(driver, ref) == (1 << 10) - 1 - sum(1 << at for at in off)
    assert sums(driver, adds(driver, ref, 1 << 10, 1 << 11))[-1] == (1 << 12) - 1 - sum(1 << at for at in off)


@pytest.mark.parametrize("answer", [REFUSALS["BAD_REQUEST"], REFUSALS["OUT_OF_ORDER"], REFUSALS["LOST"]])
@pytest.mark.parametrize("off", [(0,), (0, 1), (2, 5)])
def test_a_refusal_of_a_batch_whose_callers_gave_up_in_part_goes_for_all(
    answer: bytes, off: tuple[int, ...]
) -> None:
    driver, ref, records = staged()
    records.once(answer)
    calls = adds(driver, ref, *(1 << at for at in range(6)))
    driver.poll()
    for at in off:
        driver.core.cancel(driver.now_ms, calls[at])
    driver.wait(*(call for at, call in enumerate(calls) if at not in off))
    assert number(driver, ref) == (1 << 6) - 1 - sum(1 << at for at in off)


# --- Watches ----------------------------------------------------------------------------------------------


def lagging(cluster: ModelCluster) -> tuple[Driver, Reference, Any]:
    """A map's watch at a replica that lags from now on, while another replica leads."""
    driver = connected(cluster)
    ref = pinned_map("m")
    driver.wait(put(driver, ref, "a", b"x" * LARGE))
    made = watch(driver, ref)
    (stream,) = cluster.streams.streams
    cluster.lead(1, stream.connection.node % 3 + 1)
    cluster.lag(1, stream.connection.node)
    return driver, ref, made


def test_answers_of_a_batch_wait_for_the_events_that_it_led_to() -> None:
    cluster = ModelCluster(groups=1)
    driver, ref, made = lagging(cluster)
    records = Records(cluster)
    calls = [put(driver, ref, f"k{at}") for at in range(8)]
    received: list[str] = []

    def done() -> bool:
        received.extend(keys(events(driver, made)))
        finished = [at for at, call in enumerate(calls) if call.done]
        assert set(received) >= {f"k{at}" for at in finished}
        return len(finished) == len(calls)

    driver.run(done)
    assert received == [f"k{at}" for at in range(8)]
    assert 8 in records.sizes
    assert not any(call.error for call in calls)


def test_a_batch_that_is_answered_in_part_while_its_answers_wait_is_sent_again_at_once() -> None:
    cluster = ModelCluster(groups=1)
    driver, ref, made = lagging(cluster)
    records = Records(cluster)
    calls = [
        driver.command(
            ref,
            Op.PUT,
            [encode_key("a"), 0, PREVIOUS, 0],
            encode_value(bytes((at,)) * LARGE),
            key=encode_key("a"),
        )
        for at in range(40)
    ]
    begun_ms = driver.now_ms
    holding: list[int] = []

    def done() -> bool:
        events(driver, made)
        holding.append(driver.core.groups[GroupId(1)].backoff.tries)
        return all(call.done for call in calls)

    driver.run(done)
    previous = [call.answer.result[24:] for call in calls if call.answer is not None]
    assert previous == [encode_value(b"x" * LARGE), *(encode_value(bytes((at,)) * LARGE) for at in range(39))]
    assert max(records.sizes) > 4
    assert max(holding[1:]) <= 1
    assert driver.now_ms - begun_ms < 500


def test_a_batch_fails_with_session_lost_only_after_the_events_until_then() -> None:
    """The batch was sent twice, so its outcome is unknown. Its calls fail only after the watch has all
    events."""
    cluster = ModelCluster(groups=1)
    driver, ref, made = lagging(cluster)
    records = Records(cluster)
    group = cluster.groups[GroupId(1)]
    (session,) = group.applier.sessions
    cluster.fault = lambda: "lost_after" if records.sizes and max(records.sizes) > 1 else None
    calls = [put(driver, ref, f"k{at}") for at in range(5)]
    driver.run(lambda: 5 in records.sizes)
    cluster.fault = lambda: None
    cluster._apply(group, encode_expire(Expire(session.session_id, session.number)), None)
    received: list[str] = []

    def done() -> bool:
        received.extend(keys(events(driver, made)))
        finished = [call for call in calls if call.done]
        assert not finished or received == [f"k{at}" for at in range(5)]
        return len(finished) == len(calls)

    driver.run(done)
    assert all(isinstance(call.error, SessionLost) for call in calls)


# --- Late commands ----------------------------------------------------------------------------------------


def test_deferred_calls_among_batches_are_answered_later() -> None:
    driver = Driver(ModelCluster(nodes=1, groups=1))
    ref = Reference("", "q", 21, 0, None)
    records = Records(driver.cluster)
    takes = [driver.command(ref, QueueOp.TAKE, [], deferred=True) for _ in range(3)]
    driver.pass_ms(50)
    polls = [driver.command(ref, QueueOp.POLL, []) for _ in range(4)]
    more = [driver.command(ref, QueueOp.TAKE, [], deferred=True) for _ in range(2)]
    driver.wait(*polls)
    offers = [driver.command(ref, QueueOp.OFFER, [], encode_value(at)) for at in range(7)]
    answers = driver.wait(*takes, *more, *offers)
    assert [answer.result[8:] for answer in answers[:5] if answer] == [encode_value(at) for at in range(5)]
    assert 4 in records.sizes and 7 in records.sizes
    taken = [driver.command(ref, QueueOp.POLL, []) for _ in range(3)]
    found = driver.wait(*taken)
    assert [answer.code for answer in found if answer] == [Code.OK, Code.OK, Code.CONDITION]


@pytest.mark.parametrize("count", [1, 6])
@pytest.mark.parametrize("fault", ["lost_before", "lost_after", "silent"])
def test_calls_continued_under_the_next_registration_are_resent_if_lost_again(count: int, fault: str) -> None:
    driver, ref, records = staged()
    group = driver.cluster.groups[home(driver, ref)]
    (session,) = group.applier.sessions
    driver.cluster._apply(group, encode_expire(Expire(session.session_id, session.number)), None)
    driver.cluster.fault = lambda: fault if len(records.sizes) == 2 else None
    calls = adds(driver, ref, *[1] * count)
    assert sums(driver, calls) == list(range(1, count + 1))
    assert records.sizes == [count] * 3
    assert number(driver, ref) == count

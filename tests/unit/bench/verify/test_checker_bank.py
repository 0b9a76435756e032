"""The checker of the order across keys, and the bank's books."""

from itertools import combinations, permutations
from random import Random

import pytest

from quorate.bench.verify.checker.books import VERSIONS, Booking, Books, find_violations
from quorate.bench.verify.checker.serial import Access, find_serial_violation
from tests.helpers.chance import SEED


def access(begun=0, ended=9, reads=(), **writes):
    return Access("call", begun, ended, dict(reads), writes)


ANOMALIES = {
    "half a transaction": [access(a=1, b=1), access(reads={"a": 1, "b": 0})],
    "half by two plain reads": [access(a=1, b=1), access(1, 2, {"a": 1}), access(3, 4, {"b": 0})],
    "crossed writes": [access(a=1, b=2), access(a=2, b=1)],
    "write skew": [access(reads={"a": 0}, b=1), access(reads={"b": 0}, a=1)],
    "long fork": [access(reads={"a": 1, "b": 0}), access(reads={"a": 0, "b": 1})],
    "causal reverse": [access(1, 2, a=1), access(3, 4, b=1), access(reads={"a": 0, "b": 1})],
    "stale read": [access(1, 2, a=1), access(3, 4, {"a": 0})],
    "lost update": [access(a=1), access(a=1)],
}


@pytest.mark.parametrize("name", ANOMALIES)
def test_an_anomaly_is_found_and_needs_each_of_its_calls(name):
    calls = ANOMALIES[name]
    assert all(str(call) in find_serial_violation(calls) for call in calls)
    assert not any(find_serial_violation(fewer) for fewer in combinations(calls, len(calls) - 1))


def may_precede(one, other):
    if other.ended_ms is not None and other.ended_ms < one.begun_ms:
        return False
    return all(
        other.reads.get(key, version) >= version and other.writes.get(key, version + 1) > version
        for key, version in (one.reads | one.writes).items()
    )


def test_the_verdict_equals_that_of_trying_every_order():
    random, verdicts = Random(SEED), set()
    for _ in range(500):
        calls = []
        for _ in range(4):
            begun, reads, writes = random.randrange(4), {}, {}
            for key in random.sample("abc", random.randint(1, 2)):
                random.choice((reads, writes))[key] = random.randrange(4)
            calls.append(access(begun, random.choice((None, begun, begun + 2)), reads, **writes))
        fits = any(all(may_precede(*two) for two in combinations(order, 2)) for order in permutations(calls))
        assert (find_serial_violation(calls) is None) == fits, calls
        verdicts.add(fits)
    assert verdicts == {True, False}


MOVED = {"a": -5, "b": 5}
A, B = -5 * VERSIONS + 1, 5 * VERSIONS + 1
BEFORE, AFTER = Books({"a": 0, "b": 0}, {}), Books({"a": A, "b": B}, {5: MOVED})
UNKNOWN = Booking("transfer", 0, MOVED)
DONE = Booking("transfer", 0, MOVED, values={"a": A, "b": B}, ended_ms=9)
FENCED = Booking("transfer", 3, MOVED, checked={"lock": 7})


def read(at, **values):
    return Booking("read", at, values=values, ended_ms=at)


@pytest.mark.parametrize(
    ("calls", "books"),
    [
        ([DONE, read(1, a=0), read(2, b=B), read(3, a=A, b=B)], AFTER),
        ([UNKNOWN, read(20, a=0), read(21, a=A)], AFTER),
        ([UNKNOWN], BEFORE),
        ([Booking("write", 0, {"a": 0})], Books({"a": 1, "b": 0}, {})),
        ([FENCED, Booking("acquire", 1, granted={"lock": 8}, ended_ms=4)], AFTER),
    ],
)
def test_correct_books_pass(calls, books):
    assert [*find_violations(calls, books)] == []


@pytest.mark.parametrize(
    ("said", "calls", "books"),
    [
        ("no receipt", [DONE], BEFORE),
        ("refused", [Booking("transfer", 0, MOVED, is_refused=True)], AFTER),
        ("in part", [UNKNOWN], Books({"a": A, "b": 0}, {5: MOVED})),
        ("in part", [DONE], Books({"a": 2 * A, "b": 2 * B}, {5: MOVED})),
        ("wrong sum", [UNKNOWN, read(1, a=A, b=0)], AFTER),
        ("changed 2 times", [Booking("write", 0, {"a": 0})], Books({"a": 2, "b": 0}, {})),
        ("has the balances", [DONE, read(1, a=1)], AFTER),
        ("no receipt explains", [UNKNOWN, read(1, a=A)], BEFORE),
        ("no serial order", [UNKNOWN, read(1, a=A), read(2, b=0), read(3, b=B)], AFTER),
        ("no serial order", [FENCED, Booking("acquire", 1, granted={"lock": 8}, ended_ms=2)], AFTER),
    ],
)
def test_wrong_books_are_found(said, calls, books):
    assert said in next(find_violations(calls, books))

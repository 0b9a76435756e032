"""The log's machine in a real applier, command by command."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.types.log.machine import APPEND_MAX, INFO, SLICE_ROWS, LogMachine, Op, QueryOp
from quorate.primitives.wire.pages import decode_page
from quorate.primitives.wire.records import Fire, encode_fire
from tests.helpers.local_group import OnePrimitive


class OneLog(OnePrimitive):
    """A log in a group, spoken to in bytes."""

    def __init__(self) -> None:
        super().__init__("l", LogMachine.TYPE)

    def append(self, *values: bytes) -> int:
        answer = self.do(self.creator, Op.APPEND, *map(len, values), body=b"".join(values))
        assert answer.code == Code.OK
        return int.from_bytes(answer.result, "big")

    def retain(self, entries: int = 0, size: int = 0, age_ms: int = 0) -> None:
        assert self.do(self.creator, Op.RETAIN, entries, size, age_ms).code == Code.OK

    def info(self) -> tuple[int, ...]:
        return tuple(INFO.unpack(self.ask(QueryOp.INFO).result))

    def read(self, start: int = 0) -> list[tuple[int, bytes]]:
        """The entries from an index on; both queries for them agree."""
        answer = self.ask(QueryOp.READ, start, 1000).result
        first, following = (int.from_bytes(answer[at : at + 8], "big") for at in (0, 8))
        found, more = decode_page(answer[16:])
        after = (start - 1).to_bytes(8, "big") if start else b""
        assert decode_page(self.ask(QueryOp.PAGE, after, 1000, True).result) == (found, more)
        indexes = [int.from_bytes(index, "big") for index, _ in found]
        assert more or indexes == list(range(max(start, first), following))
        return list(zip(indexes, [row[8:] for _, row in found], strict=True))

    def pass_time(self, ms: int) -> None:
        self.group.now_ms += ms
        self.group.settle()


@pytest.fixture
def one() -> OneLog:
    return OneLog()


def test_entries_keep_their_indexes(one: OneLog) -> None:
    assert [one.append(b"a"), one.append(b"b", b"cc"), one.append(b"d")] == [0, 1, 3]
    assert one.read() == [(0, b"a"), (1, b"b"), (2, b"cc"), (3, b"d")]
    assert one.read(3) == [(3, b"d")]
    assert one.read(4) == one.read(99) == []
    one.do(one.creator, Op.TRIM, 2)
    assert one.read() == [(2, b"cc"), (3, b"d")]
    one.do(one.creator, Op.TRIM, 99)
    assert one.append(b"e") == 4
    assert one.read() == [(4, b"e")]
    one.group.settle()
    assert one.info()[:3] == (4, 5, 1)
    assert one.rows() == 2


def test_a_limit_on_the_number_is_exact(one: OneLog) -> None:
    one.append(b"1", b"2", b"3", b"4")
    one.retain(entries=3)
    assert one.read() == [(1, b"2"), (2, b"3"), (3, b"4")]
    for number in range(20):
        one.append(bytes((number,)))
        assert len(one.read()) == 3
    one.group.settle()
    assert one.rows() == 4
    one.retain()
    one.append(*[b"x"] * 50)
    assert len(one.read()) == 53


def test_a_limit_on_the_size_removes_the_first_entries_but_never_the_last(one: OneLog) -> None:
    one.retain(size=320)
    one.append(*[bytes(10)] * 32)
    one.group.settle()
    assert len(one.read()) == 32
    one.append(bytes(20))
    one.group.settle()
    assert one.info()[:3] == (2, 33, 320)
    one.append(bytes(1000))
    one.group.settle()
    assert [index for index, _ in one.read()] == [33]


def test_entries_are_removed_by_age_and_never_early(one: OneLog) -> None:
    one.retain(age_ms=320)
    one.append(b"old")
    one.pass_time(200)
    one.append(b"new")
    one.pass_time(120)
    assert len(one.read()) == 2
    one.pass_time(11)
    assert one.read() == [(1, b"new")]
    one.pass_time(1000)
    assert one.read() == []
    one.append(b"next")
    one.pass_time(100)
    one.retain(age_ms=32)
    one.group.settle()
    assert one.read() == [], "a shorter limit counts from the append"


def test_many_entries_are_removed_in_slices(one: OneLog) -> None:
    for _ in range(5):
        one.append(*[b"x"] * APPEND_MAX)
    one.do(one.creator, Op.TRIM, 5 * APPEND_MAX - 1)
    assert len(one.read()) == 1
    assert one.group.settle() >= 5 * APPEND_MAX // SLICE_ROWS
    assert (one.rows(), one.info()[:3]) == (2, (999, 1000, 1))


def test_removing_many_old_entries_takes_one_timer_a_slice(one: OneLog) -> None:
    one.retain(age_ms=1000)
    for _ in range(20):
        one.append(*[b"x"] * APPEND_MAX)
    one.group.now_ms += 5000
    fired = 0
    while (due_ms := one.group.applier.next_deadline_ms) is not None and due_ms <= one.group.now_ms:
        one.group.apply(encode_fire(Fire(1)))
        fired += 1
    assert one.info()[:2] == (20 * APPEND_MAX, 20 * APPEND_MAX)
    assert fired <= 20 * APPEND_MAX // SLICE_ROWS + 2
    one.append(b"new")
    one.pass_time(900)
    assert len(one.read()) == 1
    one.pass_time(200)
    assert one.read() == [], "the timer for old entries is armed again"


def test_a_consumer_goes_back_only_on_request(one: OneLog) -> None:
    assert one.ask(QueryOp.POSITION, b"c").code == Code.CONDITION
    for given, back, expected in ((5, False, 5), (3, False, 5), (3, True, 3), (4, False, 4)):
        one.do(one.creator, Op.SAVE, b"c", given, back)
        assert int.from_bytes(one.ask(QueryOp.POSITION, b"c").result, "big") == expected
    one.do(one.creator, Op.SAVE, b"a", 0, False)
    page, _ = decode_page(one.ask(QueryOp.CONSUMERS, b"", 10, True).result)
    assert page == [(b"a", bytes(8)), (b"c", (4).to_bytes(8, "big"))]
    assert one.do(one.creator, Op.FORGET, b"c").code == Code.OK
    assert one.do(one.creator, Op.FORGET, b"c").code == Code.CONDITION


BAD: list[tuple[int, list[Any], bytes]] = [
    (0, [], b""),
    (6, [], b""),
    (Op.APPEND, [], b""),
    (Op.APPEND, [2], b"x"),
    (Op.TRIM, [-1], b""),
    (Op.TRIM, [1], b"x"),
    (Op.RETAIN, [1, 2], b""),
    (Op.RETAIN, [1, 2, -3], b""),
    (Op.SAVE, [b"", 1, True], b""),
    (Op.SAVE, [b"c", 1, 1], b""),
    (Op.FORGET, ["c"], b""),
]


@pytest.mark.parametrize(("op", "args", "body"), BAD)
def test_a_malformed_command_is_refused_with_a_text(
    one: OneLog, op: int, args: list[Any], body: bytes
) -> None:
    answer = one.do(one.creator, op, *args, body=body)
    assert (answer.code, bool(answer.result.decode())) == (Code.BAD_REQUEST, True)
    assert one.read() == []


@pytest.mark.parametrize(
    ("op", "args"),
    [
        (0, []),
        (9, []),
        (QueryOp.INFO, [1]),
        (QueryOp.READ, [0, 0]),
        (QueryOp.PAGE, [b"x", 1, True]),
        (QueryOp.POSITION, [b""]),
        (QueryOp.CONSUMERS, [None, 1, True]),
    ],
)
def test_a_malformed_query_is_refused(one: OneLog, op: int, args: list[Any]) -> None:
    assert one.ask(op, *args).code == Code.BAD_REQUEST

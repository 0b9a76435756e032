"""Key spaces, driven by their commands, compared with a model that keeps every state."""

from __future__ import annotations

import random
from collections.abc import Iterable
from typing import Any

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.history import AGE_SLACK_MS
from quorate.primitives.host.rows.layout import HostTable, host_prefix
from quorate.primitives.types.kv.machine import HEAD, KvMachine, Op, QueryOp, Step
from quorate.primitives.wire.codec import decode_value, encode_key, encode_value
from quorate.primitives.wire.limits import HISTORY_AGE_MS
from quorate.primitives.wire.pages import decode_page
from quorate.primitives.wire.records import U32, U64, Answer
from tests.helpers.local_group import OnePrimitive, Session

Entry = tuple[int, int, int, int, Any]
"""Revision, created revision, changes, lease and value."""


class Space(OnePrimitive):
    """A key space with a session of its own."""

    def __init__(self) -> None:
        super().__init__("space", KvMachine.TYPE)
        self.session = self.sessions(1)[0]

    def transact(self, *steps: tuple[Any, ...], checks: int = 0, then: int | None = None) -> Answer:
        """Steps are kind, key, end, number and value, of which the last ones may be missing."""
        flat: list[Any] = []
        body = b""
        for step in steps:
            kind, key, end, number, value = step + (0, "", "", 0, None)[len(step) :]
            data = b"" if value is None else encode_value(value)
            flat += [kind, _key(key), _key(end), number, len(data)]
            body += data
        count = len(steps) - checks if then is None else then
        return self.do(self.session, Op.TRANSACT, checks, count, *flat, body=body)

    def put(self, key: str, value: Any, lease: int = 0) -> int:
        answer = self.transact((Step.PUT, key, "", lease, value))
        assert answer.code == Code.OK
        return int(answer.revision)

    def get(self, key: str, revision: int = 0) -> Entry | None:
        answer = self.ask(QueryOp.GET, _key(key), revision)
        return entry(answer.result) if answer.code == Code.OK else None

    def all(
        self, revision: int = 0, *, reverse: bool = False, start: str = "", end: str = ""
    ) -> dict[str, Entry]:
        found: dict[str, Entry] = {}
        low, high = _key(start), _key(end)
        while True:
            answer = self.ask(QueryOp.RANGE, low, high, 7, True, reverse, revision)
            assert answer.code == Code.OK, answer
            rows, more = decode_page(answer.result)
            found |= {key[1:].decode(): entry(content) for key, content in rows}
            if not more:
                return found
            low, high = (low, rows[-1][0]) if reverse else (rows[-1][0] + b"\0", high)


def _key(key: str) -> bytes:
    return encode_key(key) if key else b""


def entry(content: bytes) -> Entry:
    revision = U64.unpack_from(content)[0]
    return (revision, *HEAD.unpack_from(content, 8), decode_value(content[8 + HEAD.size :]))


def results(answer: Answer) -> tuple[bool, list[bytes]]:
    """Whether the checks held, and the steps' results."""
    found, at = [], 1
    while at < len(answer.result):
        size = U32.unpack_from(answer.result, at)[0]
        found.append(answer.result[at + 4 : at + 4 + size])
        at += 4 + size
    return answer.result[:1] == b"\x01", found


def test_a_transaction_runs_one_of_two_lists_of_steps_as_a_whole() -> None:
    space = Space()
    first = space.put("a", 1)
    steps = [(Step.REVISION, "a", "", first), (Step.EQUAL, "a", "", 0, 1), (Step.CHANGES, "b")]
    then = [(Step.PUT, "b", "", 0, 2), (Step.DELETE, "a"), (Step.DELETE, "a")]
    answer = space.transact(*steps, *then, (Step.GET, "b"), checks=3, then=3)
    assert results(answer) == (True, [b"", b"\x01", b""])
    assert space.all() == {"b": (answer.revision, answer.revision, 1, 0, 2)}

    held, (page,) = results(space.transact(*steps, *then, (Step.GET, "b"), checks=3, then=3))
    assert not held
    assert [entry(content)[-1] for _, content in decode_page(page)[0]] == [2]


@pytest.mark.parametrize(
    ("kind", "number", "holds"),
    [
        (Step.REVISION + 1, 0, True),
        (Step.REVISION + 2, 0, False),
        (Step.REVISION + 3, 0, True),
        (Step.CHANGES, 2, True),
        (Step.CHANGES + 2, 3, True),
        (Step.CHANGES + 3, 2, False),
        (Step.LEASE, 0, True),
        (Step.CREATED + 3, 0, True),
    ],
)
def test_checks_compare_numbers(kind: int, number: int, holds: bool) -> None:
    space = Space()
    space.put("a", 1)
    space.put("a", 2)
    assert results(space.transact((kind, "a", "", number), checks=1))[0] is holds


def test_a_refused_step_undoes_the_whole_transaction_and_says_why() -> None:
    space = Space()
    answer = space.transact((Step.PUT, "a", "", 0, 1), (Step.PUT, "b", "", 77, 1))
    assert (answer.code, answer.result) == (Code.REFUSED, b"the lease 77 has ended")
    assert space.all() == {}
    many = [(Step.GET, "a", "z", 1000), (Step.GET, "a", "z", 1)]
    assert space.transact(*many).code == Code.TOO_LARGE


def test_compacted_revisions_are_refused_with_the_oldest_that_is_left() -> None:
    space = Space()
    revisions = [space.put("a", number) for number in range(5)]
    assert space.do(space.session, Op.COMPACT, revisions[3]).code == Code.OK
    space.group.settle()
    answer = space.ask(QueryOp.GET, _key("a"), revisions[2])
    assert answer.code == Code.COMPACTED
    assert answer.result.decode().endswith(f"the oldest that can be read is {revisions[3]}")
    assert [space.get("a", revision)[-1] for revision in revisions[3:]] == [3, 4]  # type: ignore[index]
    assert space.ask(QueryOp.GET, _key("a"), revisions[4] + 1000).code == Code.REFUSED


def test_versions_are_kept_until_a_compaction_however_old_and_many_they_are() -> None:
    space = Space()
    first = space.put("a", 0)
    for number in range(1, 50):
        space.put("a", number)
    rows = len(space.group.state())
    space.group.advance(2 * HISTORY_AGE_MS + AGE_SLACK_MS)
    assert len(space.group.state()) >= rows
    assert space.get("a", first) == (first, first, 1, 0, 0)

    space.do(space.session, Op.KEEP, 60_000)
    last = space.put("a", 50)
    space.group.advance(30_000)
    assert space.get("a", last - 1) is not None
    for _ in range(20):
        space.group.advance(10_000)
    assert space.ask(QueryOp.GET, _key("a"), first).code == Code.COMPACTED
    assert space.get("a") == (last, first, 51, 0, 50)
    assert len(space.group.state()) < rows / 2
    assert space.group.applier.next_deadline_ms is None


def test_a_range_of_any_size_is_removed_at_once_and_can_still_be_read_as_it_was() -> None:
    space = Space()
    for number in range(600):
        space.put(f"k{number:03}", number)
    before = space.put("other", 1)
    gone = space.transact((Step.DELETE, "k", "l"), (Step.PUT, "k300", "", 0, "new"))
    assert set(space.all()) == {"k300", "other"}  # before any slice ran
    assert space.get("k300") == (gone.revision, gone.revision, 1, 0, "new")
    space.put("k301", "newer")
    space.group.settle()
    assert set(space.all()) == {"k300", "k301", "other"}
    assert len(space.all(before)) == 601
    assert space.all(before)["k300"][-1] == 300
    assert set(space.all(gone.revision)) == {"k300", "other"}
    space.do(space.session, Op.COMPACT, int(gone.revision) + 1)
    space.group.settle()
    assert len(space.group.state()) < 100


def test_leases_end_with_their_session_or_their_time_and_take_their_entries_along() -> None:
    space = Space()
    other: Session = space.sessions(1)[0]
    lease = U64.unpack(space.do(other, Op.GRANT, 0).result)[0]
    timed = U64.unpack(space.do(other, Op.GRANT, 5000).result)[0]
    for number in range(400):
        space.put(f"s{number}", number, lease)
    space.put("t", 1, timed)
    space.put("moved", 1, lease)
    space.put("moved", 2)
    space.group.advance(4000)
    assert space.do(space.session, Op.RENEW, timed).code == Code.OK
    space.group.advance(4000)
    assert len(space.all()) == 402
    other.expire()
    space.group.settle()
    assert set(space.all()) == {"moved", "t"}
    assert space.transact((Step.PUT, "x", "", lease, 1)).code == Code.REFUSED
    space.group.advance(1100)
    assert set(space.all()) == {"moved"}
    assert space.do(space.session, Op.RENEW, timed).code == Code.CONDITION


class Model:
    """The state after each revision."""

    def __init__(self) -> None:
        self.states: dict[int, dict[str, Entry]] = {0: {}}
        self.now: dict[str, Entry] = {}

    def put(self, revision: int, key: str, value: Any) -> None:
        _, created, changes, _, _ = self.now.get(key, (0, revision, 0, 0, 0))
        self.now[key] = (revision, created, changes + 1, 0, value)

    def remove(self, keys: Iterable[str]) -> None:
        for key in list(keys):
            self.now.pop(key, None)


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("seed", range(12))
def test_every_revision_since_the_compaction_reads_as_it_was(seed: int) -> None:
    rng = random.Random(seed)
    space, model = Space(), Model()
    names = sorted({"".join(rng.choices("a\0b\xff", k=rng.randint(1, 3))) for _ in range(60)})
    for number in range(150):
        steps: list[tuple[Any, ...]] = []
        for _ in range(rng.randint(1, 4)):
            key, last = sorted(rng.choices(names, k=2))
            steps.append(
                rng.choice(
                    [
                        (Step.PUT, key, "", 0, number),
                        (Step.PUT, last, "", 0, -number),
                        (Step.DELETE, key),
                        (Step.DELETE, key, last)
                        if key < last and rng.random() < 0.2
                        else (Step.PUT, key, "", 0, 0),
                    ]
                )
            )
        answer = space.transact(*steps)
        assert answer.code == Code.OK, answer
        for step in steps:
            if step[0] == Step.PUT:
                model.put(int(answer.revision), step[1], step[4])
            else:
                key, last = step[1], step[2] if len(step) > 2 else step[1] + "\0"
                model.remove(name for name in model.now if key <= name < last)
        model.states[int(answer.revision)] = dict(model.now)
        if rng.random() < 0.3:
            space.group.settle()
        if rng.random() < 0.05:
            space.group.reload()
        oldest = U64.unpack_from(space.ask(QueryOp.OLDEST).result)[0]
        if rng.random() < 0.05:
            oldest = rng.choice([revision for revision in model.states if revision >= oldest]) or 1
            assert space.do(space.session, Op.COMPACT, oldest).code == Code.OK
        revision = rng.choice([revision for revision in model.states if revision >= max(1, oldest)])
        state = model.states[revision]
        reverse = rng.random() < 0.5
        assert list(space.all(revision, reverse=reverse).items()) == sorted(state.items(), reverse=reverse)
        assert space.all() == model.now
        key, last = sorted(rng.choices(names, k=2))
        assert space.get(key, revision) == state.get(key)
        if key < last:
            within = {name: found for name, found in state.items() if key <= name < last}
            assert space.all(revision, start=key, end=last) == within
    space.do(space.session, Op.COMPACT, int(answer.revision))
    last = space.transact((Step.DELETE, "\0", "\U0010ffff")).revision
    space.do(space.session, Op.COMPACT, int(last))
    space.group.settle()
    assert space.rows() == 1  # the compacted revision
    prefix = host_prefix(space.slot, HostTable.HISTORY)
    history = [key for key in space.group.state() if key.startswith(prefix)]
    assert len(history) == 1  # its totals

"""The models of the operations that the workload ``past`` calls."""

from __future__ import annotations

from typing import Any

import pytest

from quorate import (
    EtcdCheck,
    EtcdDelete,
    EtcdDeleted,
    EtcdEntry,
    EtcdPut,
    EtcdRelation,
    EtcdResult,
    EtcdTarget,
)
from quorate.bench.verify.checker.record import HistoryFormatError
from tests.helpers.checker_story import UNKNOWN, Story

LOG = [("append", "x", 0), ("retain", 1, None), ("append", "y", 1)]
KV = [("grant", 60, 7), ("put_leased", "a", 1, 7, 8)]
ETCD = [("grant", 60, 7, 7), ("transact", [], [EtcdPut(b"a", b"1", 7)], EtcdResult(2, True, (None,)))]
REVOKE = ("revoke", 7, True)
ENTRY = EtcdEntry(b"a", b"1", 2, 2, 1, 7)
IS_TWO = EtcdCheck(b"a", EtcdTarget.VALUE, EtcdRelation.EQUAL, 0, b"2", b"c")
INFO, KEPT = {"ttl": 60, "left": 59}, {"oldest": 0, "latest": 9, "seconds": None}


@pytest.mark.parametrize(
    ("kind", "before", "last", "right", "wrong"),
    [
        ("tree", [("create", "/a", 1, "/a")], ("listed",), [["/a", 1]], []),
        ("log", LOG, ("listed",), [[1, "y"]], [[1, "x"]]),
        ("log", [*LOG, ("retain", None, None), ("append", "z", 2)], ("size",), 2, 3),
        *[
            case
            for kind, made in (("kv", KV), ("etcd", ETCD))
            for case in (
                (kind, made, ("lease", 7), INFO, {**INFO, "left": 61}),
                (kind, made, ("leases",), [7], []),
                (kind, made, ("renew", 7), True, False),
                (kind, [*made, REVOKE], ("renew", 7), False, True),
                (kind, [*made, REVOKE], ("revoke", 7), False, True),
                (kind, [*made, REVOKE], ("lease", 7), None, INFO),
            )
        ],
        ("kv", KV, ("grant", 60), 9, 7),
        ("kv", [*KV, ("grant", 60, UNKNOWN)], ("leases",), [7, 9], [7, 9, 10]),
        ("kv", [*KV, ("put", "a", 2, 9)], ("lease_keys", 7), [], ["a"]),
        ("kv", [*KV, REVOKE], ("listed",), [], [["a", 1]]),
        ("kv", [*KV, REVOKE], ("put_leased", "a", 2, 7), "refused", 10),
        ("kv", [*KV, REVOKE], ("items", 8), [["a", 1]], []),
        ("kv", [*KV, REVOKE, ("compact", 9, None)], ("items", 8), "compacted", [["a", 1]]),
        ("kv", [*KV, ("compact", 8, None)], ("history",), {**KEPT, "oldest": 8}, KEPT),
        ("kv", [*KV, ("keep_history", 60, None)], ("history",), {**KEPT, "seconds": 60.0}, KEPT),
        ("etcd", ETCD, ("grant", 60, 7), "refused", 7),
        ("etcd", ETCD, ("lease_keys", 7), [b"a"], []),
        ("etcd", ETCD, ("compact", 3), "refused", None),
        ("etcd", ETCD, ("transact", [IS_TWO], []), EtcdResult(2, False, ()), EtcdResult(2, True, ())),
        (
            "etcd",
            ETCD,
            ("transact", [], [EtcdDelete(b"a", b"c")]),
            EtcdResult(3, True, (EtcdDeleted(1, ()),)),
            EtcdResult(3, True, (EtcdDeleted(2, ()),)),
        ),
        ("etcd", [*ETCD, REVOKE], ("size", None), 0, 1),
        ("etcd", [*ETCD, REVOKE], ("range", 2), [ENTRY], "compacted"),
        ("etcd", [*ETCD, REVOKE], ("change", 2), [2, b"a", ENTRY], [3, b"a", None]),
        ("etcd", [*ETCD, REVOKE], ("history",), {"oldest": 0, "latest": 3}, {"oldest": 0, "latest": 2}),
        ("etcd", [*ETCD, REVOKE, ("compact", 3, None)], ("range", 2), "compacted", [ENTRY]),
    ],
)
def test_a_model_accepts_the_right_result_and_rejects_a_wrong_one(
    kind: str, before: list[tuple[Any, ...]], last: tuple[Any, ...], right: Any, wrong: Any
) -> None:
    for result, outcome in ((right, "valid"), (wrong, "violation")):
        story = Story(kind)
        for number, (*call, gives) in enumerate([*before, (*last, result)]):
            story.call(f"p{number}", *call, gives=gives)
        assert story.verdict().outcome == outcome


@pytest.mark.parametrize(
    ("kind", "call"),
    [("kv", ("compact", "x")), ("etcd", ("size", "x")), ("etcd", ("transact", [], [{"key": 1}]))],
)
def test_a_malformed_call_is_an_error_of_format(kind: str, call: tuple[Any, ...]) -> None:
    story = Story(kind)
    story.call("p", *call)
    with pytest.raises(HistoryFormatError):
        story.verdict()

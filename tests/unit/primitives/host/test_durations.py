"""A duration counts from when its step takes effect."""

from __future__ import annotations

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.host.rows.layout import HOST_TARGET
from quorate.primitives.types.log.machine import SLACK_DIVISOR
from quorate.primitives.wire.transaction_records import decode_outcomes
from tests.helpers.two_phase_stage import ONE, TWO, K, Stage

MS, SLOW_MS = 5000, 7000
GRANTED = object()
"""Stands for the revision of the previous call."""


def call(operation, *args, body=b""):
    return operation, args, body


PUT, SUBMIT, TAKE = call("PUT", K, body=ONE), call("SUBMIT", 0, 0, 1, body=ONE), call("TAKE", 0)
OF_MAPS = [
    [call("PUT", K, MS, 0, 0, body=ONE)],
    [call("PUT_FOR", K, MS, 32, 0, body=ONE)],
    [call("PUT_MANY", MS, K, 1, body=ONE)],
    [call("INCREMENT_FOR", K, 1, True, MS, 0)],
    [call("ADD_ONCE", K, K, MS)],
    [PUT, call("SET_TTL", K, MS)],
    [PUT, call("COMPARE_AND_SET", K, MS, 1, body=ONE + TWO)],
]
DURATIONS = [
    *[("map", calls) for calls in OF_MAPS],
    ("sorted_map", OF_MAPS[0]),
    ("value", [call("SET", MS, 0, 0, body=ONE)]),
    ("set", [call("ADD", K, MS)]),
    ("sorted_set", [call("ADD_ALL", MS, K)]),
    ("work_queue", [call("SUBMIT", 0, MS, 1, body=ONE)]),
    ("work_queue", [call("SUBMIT_EXPIRING", 0, 0, MS, 1, body=ONE)]),
    ("work_queue", [call("LOAD", 1, 0, 0, 0, MS, b"", body=ONE)]),
    ("work_queue", [SUBMIT, call("TAKE_MANY", MS, 1, False)]),
    ("work_queue", [call("TAKE", MS), SUBMIT]),
    ("work_queue", [SUBMIT, TAKE, call("EXTEND", 1, GRANTED, MS)]),
    ("work_queue", [SUBMIT, TAKE, call("FAIL", 1, GRANTED, MS)]),
    ("kv", [call("GRANT", MS)]),
    ("kv", [call("GRANT", MS), call("RENEW", GRANTED)]),
    ("etcd", [call("GRANT", 7, MS // 1000)]),
    ("log", [call("RETAIN", 0, 0, MS), call("APPEND", 1, body=ONE)]),
]
"""The last call is the step."""


def time_left(stage):
    """For each timer of a primitive."""
    timers = stage.group.applier.slots.timers.rows()
    return [
        int.from_bytes(at[:8]) - stage.group.now_ms for at, row in timers if not row.startswith(HOST_TARGET)
    ]


def commit(stage, *steps, is_prepared=True):
    if not is_prepared:
        return stage.catalog(CatalogOp.TRANSACT, [], steps)
    finish = stage.prepare(*steps)
    stage.group.advance(SLOW_MS)
    return finish()


@pytest.mark.parametrize("way", ["one slot", "prepared"])
@pytest.mark.parametrize(("name", "calls"), DURATIONS)
def test_a_duration_counts_from_when_its_step_takes_effect(name, calls, way):
    stage = Stage(name)

    def part(operation, args, body):
        revision = stage.group.applier.revision
        return stage.part(name, operation, *[revision if one is GRANTED else one for one in args], body=body)

    for earlier in calls[:-1]:
        stage.send(part(*earlier), stage.alice)
    assert commit(stage, part(*calls[-1]), is_prepared=way != "one slot").code == Code.OK
    slack_ms = MS // SLACK_DIVISOR if name == "log" else 0
    assert time_left(stage) == [MS + slack_ms + 1]


@pytest.mark.parametrize("is_prepared", [False, True])
def test_the_delay_of_a_lock_counts_from_the_end_of_its_holder(is_prepared):
    stage = Stage("lock")
    commit(stage, stage.part("lock", "ACQUIRE_DELAYED", False, MS), is_prepared=is_prepared)
    stage.group.expire(stage.alice)
    stage.group.advance(0)
    assert time_left(stage) == [MS + 1]


def test_a_later_step_reads_the_time_that_is_really_left():
    stage = Stage("map")
    answer = commit(stage, stage.part("map", "PUT", K, MS, 0, 0, body=ONE), stage.part("map", "TTL", K))
    assert int.from_bytes(decode_outcomes(answer.result)[1].result) == MS


def test_a_task_that_expires_after_prepare_does_not_fail_finish():
    stage = Stage("work_queue")
    stage.send(stage.part("work_queue", "SUBMIT_EXPIRING", 0, 0, MS, 1, body=ONE))
    token = stage.send(stage.part("work_queue", "TAKE", 0), stage.alice).revision
    steps = stage.part("work_queue", "RELEASE", 1, token), stage.part("work_queue", "TAKE_MANY", 0, 1, False)
    assert commit(stage, *steps).code == Code.OK

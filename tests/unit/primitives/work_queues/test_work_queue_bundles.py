"""Waiting tasks share rows, and behave as if each had its own."""

from __future__ import annotations

from random import Random

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.levels import LEVEL, LEVEL_MIN
from quorate.primitives.replicated.transfer import ROWS_OP
from quorate.primitives.types.work_queue.machine import Op, QueryOp
from quorate.primitives.types.work_queue.machine_bundles import BUNDLE_MAX
from quorate.primitives.types.work_queue.machine_tasks import TASK
from quorate.primitives.wire.pages import decode_series
from tests.helpers.work_queues import OneWorkQueue


def test_single_submissions_share_two_rows() -> None:
    queue = OneWorkQueue()
    for _ in range(BUNDLE_MAX):
        queue.submit(b"x")
    assert queue.rows() == 3 and queue.counts() == (BUNDLE_MAX, 0, 0, 0)


@pytest.mark.parametrize("level", [LEVEL_MIN, LEVEL])
def test_the_export_of_release_1_3_is_told_to_upgrade_once_it_could_miss_tasks(level: int) -> None:
    queue = OneWorkQueue(level=level)
    queue.submit(b"x", b"y")
    answer = queue.ask(ROWS_OP, 0, b"", 1)
    assert (answer.code == Code.BAD_REQUEST and b"release 2.0" in answer.result) is (level == LEVEL)


@pytest.mark.parametrize("seed", range(4))
def test_bundles_change_no_answer(seed: int) -> None:
    random, queues, held, last = Random(seed), (OneWorkQueue(level=LEVEL_MIN), OneWorkQueue()), [], 1

    def do(op: int, *args: object, body: bytes = b"") -> bytes:
        plain, bundled = (queue.do(queue.creator, op, *args, body=body) for queue in queues)
        assert plain == bundled
        return plain.result

    for _ in range(300):
        action = random.choice(["submit"] * 4 + ["take"] * 3 + ["end"] * 5 + ["remove", "wait", "clear"])
        if action == "submit":
            size = random.choice((1, 1, 3, 20))
            last = (
                int.from_bytes(
                    do(Op.SUBMIT, random.choice((0, 0, 0, 1)), 0, *[1] * size, body=random.randbytes(size))
                )
                + size
            )
        elif action == "take":
            taken = decode_series(do(Op.TAKE_MANY, 0, random.choice((1, 2, 9)), False)[1:])
            held += [TASK.unpack_from(task)[:2] for task in taken]
        elif action == "end" and held:
            op, *more = random.choice([(Op.COMPLETE,), (Op.RELEASE,), (Op.FAIL, 1), (Op.FAIL, 1)])
            do(op, *held.pop(random.randrange(len(held))), *more)
        elif action == "remove":
            do(Op.REMOVE, random.randint(max(0, last - 30), last))
        elif action == "wait":
            pause_ms = random.choice((5, 5, 2000))
            for queue in queues:
                queue.pass_time(pause_ms)
        elif action == "clear" and random.random() < 0.3:
            do(Op.CLEAR_WAITING, random.randrange(last), 0)
        id = random.randrange(last)
        for query in (QueryOp.GET, id), (QueryOp.PAGE, id.to_bytes(8), 5, True), (QueryOp.STATS,):
            assert queues[0].ask(*query) == queues[1].ask(*query)
    for queue in queues:
        queue.do(queue.creator, Op.CLEAR)
        queue.group.forget()
    assert queues[0].rows() == queues[1].rows()

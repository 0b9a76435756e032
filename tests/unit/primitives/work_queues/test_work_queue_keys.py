"""One unfinished task has a key at a time, and the loss of a whole host counts once."""

from random import Random

import pytest

from quorate.primitives.errors import Code
from quorate.primitives.levels import LEVEL_MIN
from quorate.primitives.types.work_queue import machine_tasks as tasks
from quorate.primitives.types.work_queue.machine import Op
from quorate.primitives.wire.codec import encode_key
from tests.helpers.work_queues import OneWorkQueue

TTL_MS = 1000


def submit(queue, key, delay_ms=0, ttl_ms=0):
    answer = queue.do(queue.creator, Op.SUBMIT_KEYED, encode_key(key), 0, delay_ms, ttl_ms, body=b"x")
    assert answer.code == Code.OK
    return int.from_bytes(answer.result, "big")


def count_key_rows(queue):
    view = queue.group.applier.inspection.open_view((queue.slot, queue.primitive, 0))
    return sum(1 for table in (tasks.KEYS, tasks.KEYS - 1) for _ in view.view(table).scan())


@pytest.mark.parametrize("seed", range(5))
def test_before_an_upgrade_submit_returns_the_unfinished_task_with_the_key_and_no_row_stays(seed):
    queue, random = OneWorkQueue(level=LEVEL_MIN), Random(seed)
    (worker,) = queue.sessions(1)
    owners, keys, dead, held, last = {}, {}, set(), {}, 0

    def free(id):
        held.pop(id, None)
        if owners.get(keys.get(id)) == id:
            del owners[keys[id]]

    for _ in range(400):
        action = random.choice(
            ["submit"] * 4 + ["take"] * 3 + ["complete", "bury", "release", "retry", "remove", "clear"]
        )
        if action == "submit":
            key = random.randrange(4)
            id = submit(queue, key, delay_ms=random.choice((0, 0, 1 << 30)))
            assert id == owners.setdefault(key, last + 1)
            keys[id], last = key, max(last, id)
        elif action == "take" and queue.counts()[0]:
            id, token, _, _ = queue.take(worker)
            held[id] = token
        elif action == "release" and held:
            queue.do(worker, Op.RELEASE, *held.popitem())
        elif action in ("complete", "bury") and held:
            id, token = held.popitem()
            queue.do(
                worker, *((Op.COMPLETE, id, token) if action == "complete" else (Op.FAIL, id, token, None))
            )
            free(id)
            dead |= {id} if action == "bury" else set()
        elif action == "retry" and dead:
            queue.do(worker, Op.RETRY, id := dead.pop())
            owners.setdefault(keys[id], id)
        elif action == "remove" and last:
            queue.do(worker, Op.REMOVE, id := random.randint(max(1, last - 5), last))
            free(id)
            dead.discard(id)
        elif action == "clear" and not random.randrange(4):
            queue.do(worker, Op.CLEAR)
            owners, dead, held = {}, set(), {}
    queue.do(worker, Op.CLEAR)
    queue.pass_time(1)
    assert count_key_rows(queue) == 0


def test_an_expired_task_frees_its_key_and_many_keys_are_cleared():
    queue = OneWorkQueue()
    assert submit(queue, "a", ttl_ms=TTL_MS) == submit(queue, "a") == 1
    queue.pass_time(TTL_MS + 1)
    assert (count_key_rows(queue), submit(queue, "a")) == (0, 2)
    for key in range(3 * tasks.SLICE_ROWS):
        submit(queue, key, ttl_ms=TTL_MS)
    queue.do(queue.creator, Op.CLEAR)
    queue.pass_time(1)
    assert count_key_rows(queue) == 0

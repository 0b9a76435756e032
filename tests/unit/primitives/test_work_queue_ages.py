"""A work queue knows since when its oldest ready task has waited, and since when each task runs."""

from quorate.primitives.types.work_queue import machine_tasks as tasks
from quorate.primitives.types.work_queue.machine import Op
from tests.helpers.work_queues import OneWorkQueue


def open_view(queue):
    return queue.group.applier.inspection.open_view((queue.slot, queue.primitive, 0))


def find_oldest(queue):
    view = open_view(queue)
    return tasks.find_oldest_ready_ms(view, tasks.state_of(view))


def test_a_delayed_task_waits_from_the_end_of_its_delay():
    queue = OneWorkQueue()
    queue.submit(b"later", delay_ms=1000)
    submitted_ms = open_view(queue).log_time_ms
    assert find_oldest(queue) is None
    queue.pass_time(1001)
    assert find_oldest(queue) > submitted_ms + 1000


def test_neither_higher_priorities_nor_a_returned_task_hide_an_old_one():
    queue = OneWorkQueue()
    (worker,) = queue.sessions(1)
    queue.submit(b"returns", b"starves")
    oldest_ms = find_oldest(queue)
    queue.pass_time(500)
    id, token, _, _ = queue.take(worker)
    assert [(one.id, one.since_ms >= oldest_ms + 500) for one in tasks.list_assigned(open_view(queue))] == [
        (id, True)
    ]
    queue.do(worker, Op.RELEASE, id, token)
    for priority in range(1, tasks.AGES_SAMPLED):
        queue.submit(*[b"urgent"] * 30, priority=priority)
    assert find_oldest(queue) == oldest_ms
    queue.do(worker, Op.CLEAR)
    assert find_oldest(queue) is None

"""A work queue knows since when its oldest ready task has waited, and since when each task runs."""

from quorate.primitives.errors import Code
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


def rewrite_rows(queue, tables, length):
    """Cuts the rows of some tables to the length that old rows have."""
    for key, row in queue.group.state().items():
        if key[2:12] == queue.primitive.to_bytes() and key[14] in tables:
            queue.group.rows.put(key, row[:length])
    queue.group.reload()


def test_tasks_whose_rows_have_no_time_have_no_age_and_still_run():
    queue = OneWorkQueue()
    (worker,) = queue.sessions(1)
    queue.submit(b"assigned", b"ready")
    id, token, _, _ = queue.take(worker)
    rewrite_rows(queue, (tasks.READY, tasks.HELD), 0)
    assert find_oldest(queue) is None
    assert [(one.id, one.since_ms) for one in tasks.list_assigned(open_view(queue))] == [(id, None)]
    queue.submit(b"new")
    assert find_oldest(queue) == open_view(queue).log_time_ms
    assert queue.do(worker, Op.COMPLETE, id, token).code == Code.OK
    assert [queue.take(worker)[3] for _ in range(2)] == [b"ready", b"new"]


def test_a_row_with_only_the_lost_attempts_counts_each_of_them():
    queue = OneWorkQueue(attempts=1)
    queue.submit(b"task")

    def lose_worker():
        (worker,) = queue.sessions(1)
        queue.take(worker)
        worker.expire()
        queue.pass_time(0)

    for _ in range(tasks.LOST_MAX - 1):  # These count as one, since no time passes.
        lose_worker()
    rewrite_rows(queue, (tasks.LOST,), 8)
    assert queue.counts() == (1, 0, 0, 0)
    lose_worker()
    assert queue.counts() == (0, 0, 0, 1)

"""``timeout=0`` means "only if I need not wait", for every call that can wait."""

from __future__ import annotations

import pytest

import quorate.blocking
from quorate.router.blocking import calls
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


def grants(open, method="acquire", *arguments):
    """The second call finds it held."""
    return lambda client, name: None, lambda client, name: getattr(open(client, name), method)(
        *arguments, timeout=0
    )


WAITS = {
    "lock": grants(lambda client, name: client.lock(name)),
    "locks": grants(lambda client, name: client.locks(name, f"{name} too")),
    "key": grants(lambda client, name: client.map(name).lock("key")),
    "writer": grants(lambda client, name: client.read_write_lock(name).write()),
    "permit": grants(lambda client, name: client.semaphore(name, permits=1)),
    "election": grants(lambda client, name: client.election(name), "stand"),
    "member": grants(lambda client, name: client.group(name), "join", "id"),
    "queue": (lambda c, name: c.queue(name).offer(1), lambda c, name: c.queue(name).take(timeout=0)),
    "task": (lambda c, n: c.work_queue(n).submit(1), lambda c, n: c.work_queue(n).take(timeout=0)),
    "work": (
        lambda c, name: c.work_queue(name).submit(1),
        lambda c, name: next(c.work_queue(name).work(timeout=0)),
    ),
    "latch": (
        lambda c, name: c.latch(name).count_down(),
        lambda c, name: (c.latch(name).wait(timeout=0), c.latch(name).reset()),
    ),
    "keys": (
        lambda c, name: c.map(name).put(1, 1),
        lambda c, name: (c.map(name).wait_for([1], timeout=0), c.map(name).remove(1, timeout=0)),
    ),
    "watch": (
        lambda c, name: c.map(name).put(1, 1),
        lambda c, name: (next(c.map(name).watch(initial=True, timeout=0)), c.map(name).clear(timeout=0)),
    ),
    "log": (
        lambda c, name: c.log(name).append(1),
        lambda c, name: c.log(name).save("me", next(c.log(name).consume("me", timeout=0)).index + 1),
    ),
}


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    """So only the answer "it would wait" can end a call."""
    monkeypatch.setattr(calls, "ZERO_TIMEOUT_SECONDS", GUARD_S)


@pytest.mark.parametrize("kind", WAITS)
def test_a_call_succeeds_if_it_need_not_wait_and_otherwise_says_so(client, node, kind):
    prepare, call = WAITS[kind]
    name = f"at once {kind}"
    prepare(client, name)
    held = call(client, name)
    with quorate.blocking.connect(node.url) as other, pytest.raises(TimeoutError, match="would have to wait"):
        call(other, name)
    del held


def test_a_call_that_would_wait_leaves_no_waiter(client):
    lock = client.lock("no waiter")
    with lock.acquire(timeout=0):
        assert isinstance(client.submit(lock.acquire, timeout=0).exception(GUARD_S), TimeoutError)
        assert lock.waiting(timeout=0) == 0
    lock.delete()
    assert lock.acquire(timeout=0).release(timeout=0)


def test_an_iterator_goes_on_after_it_would_have_waited(client):
    jobs = client.work_queue("polled jobs")
    with jobs.work(timeout=0) as tasks:
        for number in range(2):
            with pytest.raises(TimeoutError):
                next(tasks)
            jobs.submit(number)
            with next(tasks) as task:
                assert task.value == number


def test_calls_that_never_wait_make_their_round_trips(client):
    entries = client.map("never waits")
    assert entries.compute("k", lambda _: 1, timeout=0) == 1
    assert list(entries.items(timeout=0)) == [("k", 1)]

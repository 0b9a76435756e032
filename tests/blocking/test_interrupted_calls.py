"""What a call takes goes back if its thread is interrupted, or gives up, before it has the result."""

from __future__ import annotations

import gc
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import CancelledError, wait
from contextlib import contextmanager
from typing import Any

import pytest

import quorate
import quorate.blocking
from quorate.blocking import Client
from quorate.router.blocking.blocks import Feed
from quorate.router.blocking.calls import Call
from quorate.router.blocking.client_thread import ClientThread
from quorate.router.blocking.waits import Flag
from quorate.testing import Cluster
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


class Stopped(Exception):
    """What the signal's handler raises, like Celery's soft time limit."""


@contextmanager
def handling(handler: Callable[[], object]) -> Iterator[None]:
    """Calls ``handler`` in the main thread when ``SIGUSR1`` arrives."""
    former = signal.signal(signal.SIGUSR1, lambda *_: handler())
    try:
        yield
    finally:
        signal.signal(signal.SIGUSR1, former)


def stop() -> None:
    raise Stopped


def signal_after(monkeypatch: pytest.MonkeyPatch, owner: type, name: str) -> None:
    """Sends a signal after the next call of a method that returns something."""
    method = getattr(owner, name)

    def signalling(*arguments: Any) -> Any:
        found = method(*arguments)
        if found is not None and found != (0, None):
            monkeypatch.setattr(owner, name, method)
            signal.raise_signal(signal.SIGUSR1)
        return found

    monkeypatch.setattr(owner, name, signalling)


METHODS: dict[str, Callable[[Client], Callable[..., Any]]] = {
    "take": lambda client: client.queue("one element").take,
    "poll": lambda client: client.queue("one element").poll,
    "task": lambda client: client.work_queue("one task").take,
    "tried task": lambda client: client.work_queue("one task").try_take,
    "permit": lambda client: client.semaphore("one permit", permits=1).acquire,
    "term": lambda client: client.election("one term").stand,
    "lock": lambda client: client.lock("one lock").acquire,
}
"""Calls that take the only thing of its kind."""


@pytest.fixture(params=METHODS)
def kind(request: pytest.FixtureRequest, client: Client) -> str:
    client.queue("one element").clear()
    client.queue("one element").offer("x")
    client.work_queue("one task").clear()
    client.work_queue("one task").submit("x")
    return str(request.param)


def assert_is_there(url: str, kind: str) -> None:
    """Another client gets it before any session expires, and a task as if it was never taken."""
    with quorate.blocking.connect(url) as client:
        taken = METHODS[kind](client)(timeout=GUARD_S)
        assert taken is not None
        assert not kind.endswith("task") or taken.attempt == 1


def test_a_result_that_a_signals_handler_keeps_from_its_caller_goes_to_the_next_one(
    client: Client, node: Cluster, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    signal_after(monkeypatch, Call, "outcome")
    with handling(stop), pytest.raises(Stopped):
        METHODS[kind](client)()
    assert_is_there(node.url, kind)


def test_all_tasks_that_a_signals_handler_keeps_from_their_caller_go_to_the_next_one(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    jobs = client.work_queue("several tasks")
    jobs.submit_many(range(30))
    signal_after(monkeypatch, Call, "outcome")
    with handling(stop), pytest.raises(Stopped):
        jobs.take_many(30)
    tasks = []
    while len(tasks) < 30:
        tasks += jobs.take_many(30, timeout=GUARD_S)
    assert {task.attempt for task in tasks} == {1}


def test_a_result_that_arrives_as_its_future_is_cancelled_goes_to_the_next_caller(
    client: Client, node: Cluster, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    finish = ClientThread._finish

    def cancel_first(thread: ClientThread, call: Call) -> bool:
        if call.future is not None:
            assert call.future.cancel()
        return finish(thread, call)

    monkeypatch.setattr(ClientThread, "_finish", cancel_first)
    future = client.submit(METHODS[kind](client))
    with pytest.raises(CancelledError):
        future.result(GUARD_S)
    assert_is_there(node.url, kind)


def test_a_result_that_arrives_as_the_client_is_closed_goes_to_the_next_caller(
    node: Cluster, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    closed = quorate.blocking.connect(node.url, session_timeout=10 * GUARD_S)
    signal_after(monkeypatch, Call, "outcome")
    with handling(closed.close), pytest.raises(quorate.ClientClosed):
        METHODS[kind](closed)()
    assert_is_there(node.url, kind)


def test_a_block_that_is_interrupted_while_it_begins_leaves_the_outer_one_as_it_was(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    pool = client.semaphore("nested", permits=2)
    with pool as outer:
        signal_after(monkeypatch, Call, "outcome")
        with handling(stop), pytest.raises(Stopped), pool:
            raise AssertionError("the block has begun")
        assert outer.state == "connected"
        assert pool.try_acquire(2) is None
    assert pool.try_acquire(2) is not None


def test_a_message_that_its_member_did_not_get_is_received_by_the_next_call(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    group = client.group("interrupted")
    with group.join("me") as member:
        sent = client.submit(group.send, "me", "hello")
        signal_after(monkeypatch, Call, "outcome")
        with handling(stop), pytest.raises(Stopped):
            member.receive(timeout=GUARD_S)
        signal_after(monkeypatch, Feed, "first")
        with handling(stop), pytest.raises(Stopped):
            for _ in member.messages():
                pass
        message = member.receive(timeout=GUARD_S)
        assert message.value == "hello"
        assert member.acknowledge(message, "reply")
        reply = sent.result(GUARD_S)
        assert reply is not None and reply.value == "reply"


def test_an_interrupted_iteration_goes_on_with_the_item_that_it_did_not_give(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    jobs = client.work_queue("interrupted work")
    jobs.submit_many(range(2))
    tasks = jobs.work(timeout=GUARD_S)
    signal_after(monkeypatch, Feed, "first")
    with handling(stop), pytest.raises(Stopped):
        next(tasks)
    for number in range(2):
        with next(tasks) as task:
            assert (task.value, task.attempt) == (number, 1)
    tasks.close()
    assert jobs.stats().completed == 2


@pytest.mark.parametrize(
    "error", [SystemExit(2), SystemExit("bad input"), SystemExit(ValueError())], ids=repr
)
def test_a_task_that_exits_with_an_error_has_failed(client: Client, error: SystemExit) -> None:
    jobs = client.work_queue(f"failed by {error!r}", attempts=1)
    jobs.submit("x")
    with pytest.raises(SystemExit), jobs.take(timeout=GUARD_S):
        raise error
    assert jobs.stats().dead == 1


@pytest.mark.parametrize(
    "error", [KeyboardInterrupt(), SystemExit(), SystemExit(0), SystemExit(143)], ids=repr
)
def test_a_worker_that_is_stopped_in_a_task_has_not_failed(client: Client, error: BaseException) -> None:
    jobs = client.work_queue(f"stopped by {error!r}", attempts=1)
    jobs.submit("x")
    for _ in range(3):
        with pytest.raises(type(error)), jobs.take(timeout=GUARD_S) as task:
            assert task.attempt == 1
            raise error
    assert (jobs.stats().ready, jobs.stats().dead) == (1, 0)
    with pytest.raises(Stopped), jobs.take(timeout=GUARD_S):
        raise Stopped
    assert jobs.stats().dead == 1


BLOCKS: dict[str, Callable[[Client], Any]] = {
    "lock": lambda client: client.lock("one lock"),
    "permit": lambda client: client.semaphore("one permit", permits=1).acquire(),
    "task": lambda client: client.work_queue("one task").take(),
    "term": lambda client: client.election("one term").campaign(),
}


@contextmanager
def stopped_at(name: str) -> Iterator[None]:
    """Raises before the first line of the client's next function of this name, as a handler can."""

    def trace(frame: Any, *_: object) -> None:
        if frame.f_code.co_name == name and frame.f_globals["__name__"].startswith("quorate."):
            raise Stopped

    former = sys.gettrace()
    sys.settrace(trace)
    try:
        yield
    finally:
        sys.settrace(former)


@pytest.mark.parametrize("place", ["__exit__", "_leave"])
@pytest.mark.parametrize("kind", BLOCKS, indirect=True)
def test_a_block_whose_exit_is_cut_short_releases(client, node, kind, place):
    with pytest.raises(Stopped) as kept, stopped_at(place), BLOCKS[kind](client):
        pass
    assert_is_there(node.url, kind)
    assert kept.tb is not None  # Nothing depends on the end of the traceback's frames.


def test_a_block_that_is_entered_by_a_call_does_not_end_with_its_exit_method(client):
    lock = client.lock("entered by a call")
    leave = lock.__exit__
    grant = lock.__enter__()
    del leave
    assert client.lock("entered by a call").holder() is not None and grant.state == "connected"
    lock.__exit__(None, None, None)
    assert lock.holder() is None


@pytest.mark.parametrize(("owner", "name"), [(threading.Thread, "start"), (Flag, "wait")])
def test_a_handler_uses_and_closes_a_client_that_is_starting(client, monkeypatch, owner, name):
    counter, method, seen = client.counter(f"counted in {name}"), getattr(owner, name), []

    def signalling(*arguments):
        monkeypatch.setattr(owner, name, method)
        signal.raise_signal(signal.SIGUSR1)
        return method(*arguments)

    def handler():
        seen.append(counter.increment())
        client.close()

    monkeypatch.setattr(owner, name, signalling)
    with handling(handler), pytest.raises(quorate.ClientClosed):
        counter.increment()
    assert seen == [1]


def test_a_handler_that_has_interrupted_a_future_gets_an_error_and_can_close(client):
    queue = client.queue("interrupted future")
    future = client.submit(queue.take)

    def handler():
        with pytest.raises(RuntimeError, match="inside a future"):
            queue.offer(1)
            while True:  # Calls succeed until the take has acknowledged its element, and needs the future.
                queue.size()
        client.close()

    class Signalling(list):
        def append(self, waiter):  # `wait` calls it while it holds the future's lock.
            signal.raise_signal(signal.SIGUSR1)
            super().append(waiter)

    future._waiters = Signalling()
    with handling(handler):
        assert wait([future], GUARD_S).done
    assert future.result() == 1


def test_a_collected_generator_keeps_its_grant_for_its_cleanup_and_releases_no_other(client):
    permits, seen = client.semaphore("of a generator", permits=2), []

    def rows(cycle):
        with permits:
            try:
                yield
            finally:
                seen.append(permits.available())

    gc.disable()  # In the client's thread, the cleanup could make no call.
    try:
        cycle = []
        cycle.append(rows(cycle))
        next(cycle[0])
        del cycle
        with permits as own:
            gc.collect()
            assert (seen, permits.available(), own.state) == ([0], 1, "connected")
    finally:
        gc.enable()

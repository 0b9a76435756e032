"""A program that exits releases no lock under which one of its threads still works, and fails no task."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

import quorate.blocking
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster


def end_with(error, client):
    with pytest.raises(error), client:
        raise error


def end_normally(client):
    with client:
        pass


def close_twice(client):
    with client:
        client.close()


ENDINGS = {
    **{error.__name__: partial(end_with, error) for error in (SystemExit, KeyboardInterrupt, ValueError)},
    "normal": end_normally,
    "close": quorate.blocking.Client.close,
    "close twice": close_twice,
}


@pytest.mark.parametrize("ending", ENDINGS)
def test_a_thread_is_told_and_keeps_its_lock_until_it_leaves_the_block(node, client, ending):
    has_entered, is_told = threading.Event(), threading.Event()
    exiting, seen = quorate.blocking.connect(node.url), []

    def work():
        with exiting.lock("exiting") as grant:
            grant.on_lost(is_told.set)
            waiting = exiting.submit(exiting.queue("exiting queue").take)
            has_entered.set()
            seen.extend([is_told.wait(GUARD_S), grant.lost, type(waiting.exception(GUARD_S))])
            with pytest.raises(TimeoutError):
                client.lock("exiting").acquire(timeout=0.5)
            seen.append("kept")

    with ThreadPoolExecutor() as threads:
        threads.submit(work)
        assert has_entered.wait(GUARD_S)
        ENDINGS[ending](exiting)
    assert seen == [True, True, quorate.ClientClosed, "kept"]
    assert exiting._thread._ended.wait(GUARD_S)
    client.lock("exiting").acquire(timeout=GUARD_S).release()


def test_a_thread_keeps_a_lock_without_a_block_until_it_releases(node, client):
    with ThreadPoolExecutor(1) as thread:
        exiting = quorate.blocking.connect(node.url)
        grant = thread.submit(exiting.lock("exiting by hand").acquire).result()
        with pytest.raises(SystemExit), exiting:
            raise SystemExit
        wait_until(lambda: grant.lost)
        assert client.lock("exiting by hand").try_acquire() is None
        assert isinstance(thread.submit(grant.release).exception(), quorate.ClientClosed)
        client.lock("exiting by hand").acquire(timeout=GUARD_S).release()


def stop_a_thread(url, name):
    exiting, has_entered = quorate.blocking.connect(url), threading.Event()

    def work():
        with exiting.work_queue(name).take():
            has_entered.set()
            exiting.queue("exiting queue").take()

    with ThreadPoolExecutor() as threads:
        threads.submit(work)
        assert has_entered.wait(GUARD_S)
        with pytest.raises(SystemExit), exiting:
            raise SystemExit


def stop_a_daemon_that_returns_early(url, name):
    exiting, has_entered = quorate.blocking.connect(url), threading.Event()

    def work():
        with pytest.raises(quorate.ClientClosed), exiting.work_queue(name).take() as task:
            has_entered.set()
            wait_until(lambda: task.lost)
            assert not exiting._thread._ended.wait(0.2)

    worker = threading.Thread(target=work, daemon=True)
    worker.start()
    assert has_entered.wait(GUARD_S)
    with pytest.raises(SystemExit), exiting:
        raise SystemExit
    worker.join()


def stop_a_coroutine(url, name):
    async def work(client, has_entered):
        async with await client.work_queue(name).take(), client.lock("exiting task"):
            has_entered.set()
            await asyncio.Event().wait()

    async def main():
        async with quorate.connect(url) as client:
            worker = asyncio.create_task(work(client, has_entered := asyncio.Event()))
            await has_entered.wait()
        with pytest.raises(quorate.SessionLost):
            await worker

    asyncio.run(main())


@pytest.mark.parametrize("stop", [stop_a_thread, stop_a_daemon_that_returns_early, stop_a_coroutine])
def test_a_task_that_the_clients_end_interrupts_returns_to_its_queue(node, client, stop):
    jobs = client.work_queue(stop.__name__, attempts=1)
    jobs.submit("job")
    stop(node.url, stop.__name__)
    assert jobs.take(timeout=GUARD_S).complete()

"""The sync thread: requests during a sync share the next one, and a failure is final."""

from __future__ import annotations

import queue
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import trio

from quorate.primitives.wire.ids import GroupId
from quorate.shards.replica.interfaces.store import StoreFailed
from quorate.shards.storage.store.directory import StoreDirectory
from quorate.shards.storage.store.rocks import RocksStore
from quorate.shards.storage.store.syncer import BEGIN_TIMEOUT_S, SyncThread
from tests.helpers.waiting import GUARD_S


class Disk:
    """A store whose syncs last until the test ends them."""

    def __init__(self) -> None:
        self.begun: queue.SimpleQueue[None] = queue.SimpleQueue()
        self.outcomes: queue.SimpleQueue[Exception | None] = queue.SimpleQueue()
        self.threads: set[int] = set()

    def sync(self) -> None:
        self.threads.add(threading.get_ident())
        self.begun.put(None)
        outcome = self.outcomes.get(timeout=GUARD_S)
        if outcome is not None:
            raise outcome


class Door:
    """Keeps the calls, so that the test can run them on its own thread."""

    def __init__(self) -> None:
        self.calls: queue.SimpleQueue[tuple[Callable[..., object], Any]] = queue.SimpleQueue()

    def run_sync_soon(self, call: Callable[..., object], *args: Any) -> None:
        self.calls.put((call, args))

    def answer(self) -> Any:
        call, args = self.calls.get(timeout=GUARD_S)
        return call(*args)


def test_requests_during_a_sync_share_the_next() -> None:
    disk, door = Disk(), Door()
    syncer = SyncThread(disk, door, lambda number: ("done", number), lambda error: ("failed", error))
    syncer.request(1)
    disk.begun.get(timeout=GUARD_S)
    for number in (2, 3, 4):
        syncer.request(number)
    disk.outcomes.put(None)
    assert door.answer() == ("done", 1)
    disk.begun.get(timeout=GUARD_S)
    disk.outcomes.put(None)
    assert door.answer() == ("done", 4)
    syncer.close()
    assert disk.begun.empty()
    assert len(disk.threads) == 1
    assert disk.threads != {threading.get_ident()}


def test_failed_sync_is_reported_once_and_never_tried_again() -> None:
    disk, door = Disk(), Door()
    syncer = SyncThread(disk, door, lambda number: ("done", number), lambda error: ("failed", str(error)))
    syncer.request(1)
    disk.begun.get(timeout=GUARD_S)
    syncer.request(2)
    disk.outcomes.put(StoreFailed("no medium"))
    assert door.answer() == ("failed", "no medium")
    syncer.request(3)
    syncer.close()
    assert disk.begun.empty()
    assert door.calls.empty()


def test_begin_waits_for_the_requested_sync_unless_another_one_runs() -> None:
    disk, door = Disk(), Door()
    syncer = SyncThread(disk, door, lambda number: ("done", number), lambda error: ("failed", error))
    deadline = time.monotonic() + GUARD_S
    number, in_time = -1, 0
    while in_time < 2:  # On a busy computer, a wait can end at its limit instead.
        assert time.monotonic() < deadline, "each wait has ended at its limit"
        number += 2
        began = time.perf_counter()
        syncer.request(number)
        syncer.begin()
        is_taken = syncer._queue.empty()
        if time.perf_counter() - began < BEGIN_TIMEOUT_S:
            assert is_taken, "the wait has ended before the thread took the request"
            in_time += 1
        disk.begun.get(timeout=GUARD_S)
        syncer.begin()  # Does not wait a second time.
        syncer.request(number + 1)
        syncer.begin()  # Another sync is running, so this does not wait.
        assert disk.begun.empty()
        disk.outcomes.put(None)
        assert door.answer() == ("done", number)
        disk.begun.get(timeout=GUARD_S)
        disk.outcomes.put(None)
        assert door.answer() == ("done", number + 1)
    syncer.close()


def test_begin_gives_up_if_the_sync_does_not_begin() -> None:
    door = Door()
    entered, let_go = threading.Event(), threading.Event()
    released: list[bool] = []

    class Held(Door):
        def run_sync_soon(self, call: Callable[..., object], *args: Any) -> None:
            entered.set()
            released.append(let_go.wait(GUARD_S))
            door.run_sync_soon(call, *args)

    disk = Disk()
    disk.outcomes.put(None)
    syncer = SyncThread(disk, Held(), lambda number: number, lambda error: error)
    syncer.request(1)
    assert entered.wait(GUARD_S)
    syncer._finish(1)  # The loop has the result, but the thread has not returned to its queue.
    syncer.request(2)
    syncer.begin()
    let_go.set()
    disk.outcomes.put(None)
    assert door.answer() == 1
    assert door.answer() == 2
    assert released == [True, True], "the wait has ended while the thread was held"
    syncer.close()


def test_close_finishes_requested_syncs_and_ends_the_thread() -> None:
    disk, door = Disk(), Door()
    syncer = SyncThread(disk, door, lambda number: ("done", number), lambda error: ("failed", error))
    for number in (1, 2, 3):
        syncer.request(number)
        disk.outcomes.put(None)
    syncer.close()
    answers = []
    while not door.calls.empty():
        answers.append(door.answer())
    assert answers[-1] == ("done", 3)
    assert "log syncer" not in {thread.name for thread in threading.enumerate()}


def test_close_without_a_request_ends_the_thread() -> None:
    SyncThread(Disk(), Door(), lambda _: None, lambda _: None).close()
    assert "log syncer" not in {thread.name for thread in threading.enumerate()}


async def test_written_rounds_are_synced_off_the_loop_and_answered_on_it(tmp_path: Path) -> None:
    directory = StoreDirectory.open(tmp_path / "data", "n1")
    store = RocksStore.open(directory)
    send, receive = trio.open_memory_channel[int](10)
    threads: set[int] = set()

    def done(number: int) -> None:
        threads.add(threading.get_ident())
        store.on_synced(number)
        send.send_nowait(number)

    def failed(error: Exception) -> None:
        pytest.fail(str(error))

    syncer = SyncThread(store, trio.lowlevel.current_trio_token(), done, failed)
    for number in (1, 2, 3):
        batch = store.batch(number)
        batch.put_state(GroupId(1), 1, b"k", b"%d" % number)
        assert store.write(batch)
        syncer.request(number)
    with trio.fail_after(60):
        while await receive.receive() != 3:
            pass
    syncer.close()
    assert threads == {threading.get_ident()}
    store.close()
    directory.close()

"""Watches and other iterators that ``client.submit`` reads, without a thread for each."""

from __future__ import annotations

import threading
from concurrent.futures import wait
from queue import SimpleQueue

import pytest

import quorate
from quorate.blocking import Client
from quorate.router.blocking.calls import Call
from tests.helpers.waiting import wait_until

pytestmark = pytest.mark.cluster


def test_hundreds_of_watches_need_no_thread(client: Client) -> None:
    users, arrived = client.map("submitted watches"), SimpleQueue()
    users.put("first", 0)
    threads = set(threading.enumerate())
    watches = [begun.result(60) for begun in [client.submit(users.watch, key) for key in range(200)]]
    futures = [client.submit(events.each, arrived.put) for events in watches]
    users.put_many({key: -key for key in range(200)})
    events = [arrived.get(timeout=60) for _ in watches]
    assert sorted((event.key, event.value) for event in events) == [(key, -key) for key in range(200)]
    assert set(threading.enumerate()) <= threads
    for watch in watches:
        watch.close()
    assert [future.result(60) for future in futures] == [None] * 200


def test_a_cancelled_future_leaves_the_events_and_the_position_to_the_next_reader(client: Client) -> None:
    numbers, seen = client.map("cancelled watch", pinned=True), []
    events = numbers.watch()
    assert client.submit(events.next).cancel()

    def see(event: quorate.Event) -> None:
        seen.append(event.key)
        following.cancel()

    following = client.submit(events.each, see)
    numbers.put_many(dict.fromkeys(range(4)))
    wait([following], 60)
    assert seen == [0]
    assert client.submit(events.next).result(60).key == 1
    assert next(numbers.watch(position=events.position)).key == 2
    assert events.next().key == 2


def test_the_future_gets_what_ends_a_watch_or_its_callback(client: Client) -> None:
    doomed = client.map("doomed watch")
    doomed.put("a", 1)
    with pytest.raises(TimeoutError):
        client.submit(doomed.watch(timeout=1).next).result(60)
    events = doomed.watch(initial=True)
    with pytest.raises(ZeroDivisionError):
        client.submit(events.each, lambda _: 1 / 0).result(60)
    following = client.submit(events.each, print)
    doomed.delete()
    assert isinstance(following.exception(60), quorate.Deleted)
    assert isinstance(client.submit(doomed.keys().next).exception(60), StopIteration)


def test_a_task_that_arrives_as_its_future_is_cancelled_goes_back(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    jobs, claim = client.work_queue("submitted loop"), Call.claim
    jobs.submit("x")

    def cancel_first(call: Call) -> bool:
        call.future.cancel()
        return claim(call)

    monkeypatch.setattr(Call, "claim", cancel_first)
    loop = jobs.work()
    future = client.submit(loop.next)
    wait([future], 60)
    assert future.cancelled()
    task = jobs.take(timeout=60)
    assert task.attempt == 1
    assert jobs.complete_many(iter([task])) == [True]


def test_waiting_for_many_keys_needs_no_thread(client: Client) -> None:
    results, keys = client.map("awaited results"), [f"é{chr(0x100 + number)}" for number in range(300)]
    few, many = client.submit(results.wait_for, keys[:2]), client.submit(results.wait_for, keys)
    changed = client.submit(results.wait_for_change, {keys[0]: 0})
    results.put(keys[0], 1)
    assert changed.result(60)[keys[0]].value == 1
    assert not few.done()
    results.put_many(dict.fromkeys(keys, 1))
    assert few.result(60) == dict.fromkeys(keys[:2], 1)
    assert many.result(60) == dict.fromkeys(keys, 1)


def test_waiting_for_keys_outlasts_the_deletion_of_their_map(client: Client) -> None:
    results = client.map("deleted results")
    gone = client.submit(results.wait_for_change, {"a": results.put("a", 1)})
    awaited = client.submit(results.wait_for, ["b"])
    assert not wait([gone, awaited], 0.2).done
    results.delete()
    assert gone.result(60) == {"a": None}
    results.put("b", 2)
    assert awaited.result(60) == {"b": 2}


def test_the_error_that_ends_a_listener_is_logged(client, caplog):
    entries = client.map("logged listener")
    entries.put("k", 1)
    error = client.submit(entries.keys().each, lambda _: 1 / 0).exception(60)
    # The client's thread lets another thread log.
    wait_until(lambda: f"has ended, and gets no more items: {error!r}" in caplog.text)

"""The blocking client does what the async one does, from any thread."""

from __future__ import annotations

import _thread
import pickle
import threading
import time
from concurrent.futures import CancelledError, ThreadPoolExecutor, as_completed
from contextlib import nullcontext
from itertools import islice

import pytest

import quorate
import quorate.blocking
from quorate.blocking import Client
from quorate.router.blocking.blocks import Feed
from quorate.testing import Cluster
from tests.helpers.waiting import EXPIRY_S, GUARD_S, wait_until

pytestmark = pytest.mark.cluster


def test_a_dead_letter_keeps_the_error_of_a_threads_block(client: Client) -> None:
    jobs = client.work_queue("with errors", attempts=1)
    jobs.submit("bad")
    with pytest.raises(KeyError), jobs.take():
        raise KeyError("ann")
    assert [task.error for task in jobs.dead_letters()] == ["KeyError: 'ann'"]


def test_threads_share_a_client_and_exclude_each_other(client: Client) -> None:
    numbers, lock, inside = client.map("shared numbers"), client.lock("shared lock"), []

    def work(_: int) -> None:
        for _ in range(5):
            numbers.increment("atomic")
            with lock:
                inside.append(threading.get_ident())
                numbers.put("read and written", numbers.get("read and written", 0) + 1)
                assert inside.pop() == threading.get_ident()

    with ThreadPoolExecutor(10) as pool:
        list(pool.map(work, range(10)))
    assert numbers.get_many(["atomic", "read and written"]) == {"atomic": 50, "read and written": 50}


def test_only_the_thread_that_holds_a_reentrant_lock_gets_it_again(client: Client) -> None:
    lock = client.lock("reentrant lock", reentrant=True)
    with lock as outer, client.lock("reentrant lock", reentrant=True) as inner:
        assert inner.token == outer.token
        assert inner.release()
        with ThreadPoolExecutor(1) as other:
            assert other.submit(lock.try_acquire).result() is None
    assert client.lock("reentrant lock").holder() is None


def test_a_cached_map_is_read_from_any_thread(client: Client) -> None:
    settings = client.map("cached settings")
    settings.put("size", 1)
    with settings.cached() as entries:
        assert entries["size"] == 1
        settings.put("size", 2)
        wait_until(lambda: entries["size"] != 1)
        with ThreadPoolExecutor(1) as pool:
            assert pool.submit(dict, entries).result() == {"size": 2}


def test_a_module_can_make_a_client_before_the_cluster_exists() -> None:
    before = set(threading.enumerate())
    client = quorate.blocking.connect("quorate://127.0.0.1:1/space")
    visits = client.counter("visits")
    assert (client.namespace, visits.namespace, visits.name) == ("space", "space", "visits")
    assert "quorate client" not in [thread.name for thread in set(threading.enumerate()) - before]
    client.close()


def test_wrong_arguments_are_refused_without_a_cluster() -> None:
    with pytest.raises(ValueError, match="session_timeout must be"):
        quorate.blocking.connect("quorate://127.0.0.1:1", session_timeout=0)
    client = quorate.blocking.connect("quorate://127.0.0.1:1")
    with pytest.raises(ValueError, match="partitions is 1 to"):
        client.map("wrong", partitions=0)
    with pytest.raises(ValueError, match="a timeout is a number of seconds from 0, not -1"):
        client.counter("wrong").get(timeout=-1)


def test_what_cannot_be_sent_to_another_process_says_so() -> None:
    client = quorate.blocking.connect("quorate://127.0.0.1:1")
    for thing in (client, client.lock("mine")):
        with pytest.raises(TypeError, match="cannot be sent to another process: connect there"):
            pickle.dumps(thing)


async def test_async_with_names_the_async_client() -> None:
    with pytest.raises(TypeError, match=r"use quorate\.connect for `async with`"):
        async with quorate.blocking.connect("quorate://127.0.0.1:1"):
            pass


def test_threads_that_run_in_their_starters_thread_are_refused(client: Client) -> None:
    with pytest.MonkeyPatch.context() as patch, pytest.raises(RuntimeError, match="Python's threads"):
        patch.setattr(threading.Thread, "start", threading.Thread.run)
        patch.setattr(threading.Thread, "join", lambda _: None)
        client.counter("green").get()


def test_threads_that_a_debugger_wraps_are_accepted(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    start = _thread.start_new_thread
    monkeypatch.setattr(
        _thread, "start_new_thread", lambda function, given: start(lambda: function(*given), ())
    )
    assert client.counter("debugged").get() == 0


def test_a_call_that_takes_too_long_says_what_it_waited_for(client: Client) -> None:
    with pytest.raises(TimeoutError, match=r"take\(\) of <queue nothing> took longer than 0.1 s"):
        client.queue("nothing").take(timeout=0.1)
    with quorate.blocking.connect("quorate://127.0.0.1:1") as cut_off:
        with pytest.raises(quorate.Unavailable):
            cut_off.reach(timeout=GUARD_S)  # Now the client knows the reason.
        text = r"get\(\) of <counter n> took longer than 0.1 s; no node can be reached: 127.0.0.1:1: conn"
        with pytest.raises(TimeoutError, match=text):
            cut_off.counter("n").get(timeout=0.1)


def test_a_call_that_took_too_long_leaves_nothing_behind(client: Client) -> None:
    lock, queue = client.lock("timed lock"), client.queue("timed queue")
    with lock, pytest.raises(TimeoutError):
        lock.acquire(timeout=0.05)
    with pytest.raises(TimeoutError):
        queue.take(timeout=0.05)
    queue.offer("for the next")
    assert queue.poll() == "for the next"
    grant = lock.try_acquire()
    assert grant is not None
    assert grant.release()


def test_errors_keep_class_text_and_a_short_traceback(client: Client) -> None:
    client.counter("a counter").increment()
    with pytest.raises(quorate.TypeMismatch, match="'a counter' exists as a counter, not as a map") as caught:
        client.map("a counter").get("key")
    assert len(caught.traceback) <= 5
    with pytest.raises(TypeError, match="cannot be stored"):
        client.map("a map").put("key", object())


def test_a_computed_entry_holds_its_lease_until_the_handle_removes_it(client: Client) -> None:
    entries = client.map("computed for a session")
    assert [entries.compute("k", lambda n: n + 1, 0, session=True) for _ in range(2)] == [1, 2]
    assert entries.entry("k").session is not None
    assert len(entries._inner._session_entries) == 1
    assert entries.remove("k")
    assert not entries._inner._session_entries


def test_functions_and_iterables_run_in_the_calling_thread(client: Client) -> None:
    numbers, seen = client.map("computed"), client.queue("seen")

    def double(number: int) -> int:
        seen.offer(threading.get_ident())  # Calls of the same client are allowed.
        return number * 2

    numbers.put("n", 21)
    assert numbers.compute("n", double) == 42
    assert seen.take() == threading.get_ident()
    seen.offer_many(numbers.get("n") for _ in range(2))
    assert list(seen) == [42, 42]
    seen.clear()


def test_listings_are_complete(client: Client) -> None:
    numbers = client.map("many", partitions=3)
    numbers.put_many({key: key * 2 for key in range(2500)})
    assert dict(numbers.items()) == {key: key * 2 for key in range(2500)}
    assert "many" in [found.name for found in client.primitives("ma")]


def test_a_worker_has_only_the_tasks_that_its_thread_asked_for(client: Client) -> None:
    jobs = client.work_queue("awaited jobs")
    jobs.submit_many(range(2))
    for task in jobs.work(2):
        assert task.value == 0
        assert jobs.take(timeout=GUARD_S).value == 1
        break


def test_a_worker_completes_its_tasks_and_leaves_the_others(client: Client) -> None:
    jobs = client.work_queue("jobs of threads")
    jobs.submit_many(range(4))
    done = []
    for task in jobs.work(2, retry_in=0):
        if task.value == 1 and task.attempt == 1:
            assert task.fail()
            continue
        with task:
            done.append(task.value)
        if len(done) == 3:
            break
    assert sorted(done) == [0, 1, 2]
    last = jobs.take(timeout=GUARD_S)
    assert (last.value, last.attempt) == (3, 1)
    assert last.complete()
    assert not last.complete()
    assert jobs.stats().completed == 4


def test_a_member_receives_only_the_messages_that_its_thread_asks_for(client: Client) -> None:
    group = client.group("group of threads")
    with ThreadPoolExecutor(3) as pool, group.join("a") as member:  # Leaving ends the calls that wait.
        replies = [pool.submit(group.send, "a", number) for number in range(3)]
        for _ in replies:
            for message in member.messages(timeout=GUARD_S):
                assert member.acknowledge(message, message.value)
                break  # The next loop gets the others.
        assert [reply.result(GUARD_S).value for reply in replies] == [0, 1, 2]


def test_a_loop_takes_messages_and_tasks_only_while_its_thread_waits(client: Client) -> None:
    jobs = client.work_queue("taken by a loop")
    with client.group("group with a loop").join("a") as member, jobs.work(timeout=0.05) as tasks:
        with member.messages(timeout=0.05) as messages:
            for items in messages, tasks:
                with pytest.raises(TimeoutError):
                    next(items)
            reply = client.submit(client.group("group with a loop").send, "a", 7)
            jobs.submit(7)
            message = member.receive(timeout=GUARD_S)
            assert member.acknowledge(message, message.value)
            assert reply.result(GUARD_S).value == 7
            with jobs.take(timeout=GUARD_S) as task:
                assert task.attempt == 1
        with pytest.raises(TimeoutError):
            next(tasks)


def test_a_consumer_has_done_only_what_its_thread_has_done(client: Client) -> None:
    log = client.log("log of threads")
    log.append_many(range(3))
    for entry in log.consume("thread"):
        assert log.saved("thread") == 0
        if entry.index == 2:
            break
    entries = log.consume("thread", timeout=GUARD_S)
    assert [next(entries).value for _ in range(3)] == [0, 1, 2], "again, since no position was saved"

    def append_when_all_is_done() -> None:
        wait_until(lambda: log.saved("thread") == 3)
        log.append("more")

    with ThreadPoolExecutor(1) as pool:
        appended = pool.submit(append_when_all_is_done)
        assert next(entries).value == "more", "asking for it has saved the position"
        appended.result()


def test_a_watch_gives_each_change_once_and_continues_at_its_position(client: Client) -> None:
    settings = client.map("watched", pinned=True)
    with settings.watch() as events:
        settings.put_many(dict.fromkeys(range(200)))
        settings.put("last", 1)
        keys = []
        for event in events:
            keys.append(event.key)
            if event.key == 100:
                position = events.position
            if event.key == "last":
                break
    assert keys == [*range(200), "last"]
    later = settings.watch(position=position)
    assert next(later).key == 101
    from_now_on = settings.watch()
    settings.put("new", 1)
    assert next(from_now_on).key == "new"
    with pytest.raises(TimeoutError, match=r"watch\(\) of <map watched> took longer than 0.05 s"):
        next(settings.watch(timeout=0.05))


def test_a_watch_ends_with_the_error_of_the_async_one(client: Client) -> None:
    passing = client.map("passing")
    passing.put("key", 1)
    with pytest.raises(quorate.Deleted), passing.watch() as events:
        passing.delete()
        for _ in events:
            pass


def test_a_leader_learns_that_it_was_deposed(client: Client) -> None:
    election, deposed = client.election("deposed"), threading.Event()
    with pytest.raises(quorate.Deposed), election.campaign("node-1") as term:
        assert not term.lost
        term.on_lost(deposed.set)
        assert election.evict(term.id)
        assert deposed.wait(GUARD_S)
        assert term.lost


@pytest.mark.parametrize("has_block", [False, True])
def test_a_deposed_thread_leads_until_it_has_let_go(client: Client, has_block: bool) -> None:
    election = client.election(f"handed over {has_block}")
    term = election.stand()
    with pytest.raises(quorate.Deposed) if has_block else nullcontext(), term if has_block else nullcontext():
        successor = client.submit(election.stand)
        wait_until(lambda: election.leadership().candidates)
        assert election.anoint(election.leadership().candidates[0])
        wait_until(lambda: term.lost)
        assert election.leadership().term == term.term
    assert not term.release()
    assert successor.result(GUARD_S).release()


def test_a_thread_learns_that_its_lock_is_gone(node: Cluster) -> None:
    lost = threading.Event()
    with quorate.blocking.connect(node.url, session_timeout=EXPIRY_S) as client:  # A keepalive finds it out.
        lock = client.lock("ended")
        with pytest.raises(quorate.SessionLost), lock as grant:
            grant.on_lost(lost.set)
            client.admin("session-end", client.session.id)
            assert lost.wait(GUARD_S)
            assert grant.lost
        with pytest.raises(ValueError, match="the block's own error"), lock:
            raise ValueError("the block's own error goes first")


def test_thousands_of_calls_wait_with_one_thread(client: Client) -> None:
    queues = [client.queue(f"waiting {number}") for number in range(5)]
    threads = threading.active_count()
    futures = [client.submit(queue.take) for queue in queues for _ in range(1000)]
    for number, queue in enumerate(queues):
        queue.offer_many([number] * 999)
    taken = [future.result() for future in islice(as_completed(futures, 60), 4995)]
    assert sorted(taken) == [number for number in range(5) for _ in range(999)]
    assert threading.active_count() <= threads + 1
    waiting = [future for future in futures if not future.done()]
    assert [future.cancel() for future in waiting] == [True] * 5
    with pytest.raises(CancelledError):
        waiting[0].result()
    queues[4].offer("after the cancelled call")
    assert queues[4].poll() == "after the cancelled call"


def test_a_cancelled_future_leaves_no_lock_behind(client: Client) -> None:
    lock = client.lock("submitted")
    grant = client.submit(lock.acquire).result(GUARD_S)
    waiting = client.submit(lock.acquire)
    assert waiting.cancel()
    assert client.submit(grant.release).result(GUARD_S)
    with lock:
        pass


def test_a_lock_that_is_released_names_the_grant(client: Client) -> None:
    lock = client.lock("released by its name")
    with pytest.raises(AttributeError, match="release the grant that acquire"):
        lock.release()  # type: ignore[attr-defined]  # what is tried


def test_a_future_takes_only_calls_that_wait(client: Client) -> None:
    with pytest.raises(TypeError, match="cached does not return after one wait"):
        client.submit(client.map("a map").cached)
    with pytest.raises(TypeError, match="submit takes a method of this client"):
        client.submit(time.sleep, 1)


def test_a_blocking_call_in_a_callback_is_refused(client: Client) -> None:
    errors = []

    def callback(_: object) -> None:
        try:
            client.counter("n").get()
        except RuntimeError as error:
            errors.append(str(error))

    queue = client.queue("with callbacks")
    future = client.submit(queue.take)
    called = threading.Event()
    future.add_done_callback(callback)
    future.add_done_callback(lambda _: called.set())
    queue.offer("x")  # A future that is done already would run its callbacks in this thread.
    assert called.wait(GUARD_S)
    assert "a blocking call on the client's own thread" in errors[0]


def test_closing_ends_waiting_calls(node: Cluster) -> None:
    client = quorate.blocking.connect(node.url)
    waiting = client.submit(client.queue("closing").take)
    client.counter("n").get()
    client.close()
    with pytest.raises(quorate.QuorateError, match="the client was closed while the call was under way"):
        waiting.result(GUARD_S)
    with pytest.raises(quorate.Unavailable, match="the client is closed") as closed:
        client.counter("n").get()
    assert closed.value.retry is quorate.Retry.NEVER, "the same client stays closed"
    client.close()


def test_a_worker_that_is_closed_by_another_thread_finishes_its_task_and_ends(client: Client) -> None:
    jobs = client.work_queue("closed while it works")
    jobs.submit_many(range(2))
    tasks, done = jobs.work(timeout=GUARD_S), []
    for task in tasks:
        with task:
            closing = threading.Thread(target=tasks.close)
            closing.start()
            closing.join()
            done.append(task.value)
    assert done == [0]
    assert (jobs.stats().ready, jobs.stats().completed) == (1, 1)


def test_an_iteration_that_is_closed_while_it_begins_ends(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    tasks = client.work_queue("closed while it begins").work(timeout=GUARD_S)
    start = Feed.start

    async def start_late(feed: Feed) -> Feed:
        tasks.close()  # As in a signal handler.
        return await start(feed)

    monkeypatch.setattr(Feed, "start", start_late)
    assert list(tasks) == []


def test_threads_that_share_an_iteration_work_at_the_same_time_and_leave_no_task_behind(
    client: Client,
) -> None:
    jobs = client.work_queue("shared by threads")
    jobs.submit_many(range(12))
    tasks, together = jobs.work(4), threading.Barrier(4)

    def work(_: int) -> None:
        together.wait(GUARD_S)
        for task in tasks:
            with task:
                together.wait(GUARD_S)  # Breaks unless four threads have a task.
            if jobs.stats().completed == 12:
                tasks.close()

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(work, range(4)))
    assert (jobs.stats().completed, jobs.stats().assigned) == (12, 0)


def test_items_that_come_together_with_the_end_are_not_lost(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    elements = client.set("listed at its end")
    elements.add_all(range(3))
    first = Feed.first

    def look_slowly(feed: Feed) -> tuple[int, tuple[object, object] | None]:
        found = first(feed)
        while found[1] is None and feed.end is None:
            time.sleep(0.001)  # Another thread runs, and the whole listing arrives.
        return found

    monkeypatch.setattr(Feed, "first", look_slowly)
    assert sorted(elements.elements()) == [0, 1, 2]  # type: ignore[type-var]  # all are ints


@pytest.mark.parametrize(
    "call",
    ["work_queue.submit_many", "log.append_many", "map.put_many", "map.wait_for", "counter_map.get_many"],
)
def test_a_call_that_takes_many_things_does_not_take_a_text_apart(client: Client, call: str) -> None:
    kind, method = call.split(".")
    handle = getattr(client, kind)(f"unsplit {call}")
    takes_values = kind in ("work_queue", "log")
    for wrong in ("abc", b"abc", {"ab": 1}) if takes_values else ("abc", b"abc"):
        with pytest.raises(TypeError, match=f"{method} takes"):
            getattr(handle, method)(wrong, timeout=GUARD_S)
    assert not handle.exists()


def test_a_list_and_a_set_take_a_text_apart_as_pythons_own_do(client: Client) -> None:
    client.list("letters").extend(["a", "b"])
    assert client.list("letters").size() == client.set("vowels").add_all(["a", "e", "a"]) == 2


def test_a_lazy_iterable_runs_in_the_calling_thread(client: Client) -> None:
    counts, threads = client.counter_map("lazily counted"), client.set("lazily added")
    counts.add_many(threading.get_ident() for _ in range(2))
    counts.add_many({threading.get_ident(): 5})
    threads.add_all(threading.get_ident() for _ in range(2))
    assert counts.get(threading.get_ident()) == 7
    assert threads.contains(threading.get_ident())

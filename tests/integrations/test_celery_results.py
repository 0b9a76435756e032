"""Celery's result backend against a cluster. The tests store states as a worker would."""

from __future__ import annotations

import math
import multiprocessing
import pickle
import signal
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio
from celery import Celery, chord, group, states
from celery.app.task import Context
from celery.exceptions import ChordError, ImproperlyConfigured, SoftTimeLimitExceeded
from celery.exceptions import TimeoutError as WaitTimeout
from kombu.exceptions import EncodeError

import quorate
from quorate import ReplicaConfig, SessionLost, Tls
from quorate.blocking import Client, Map, Replica
from quorate.ops.integrations.celery.results import following
from quorate.ops.integrations.clients import shared_client
from quorate.ops.nodes import issuing
from quorate.testing import Cluster
from tests.helpers.devprocess import free_port
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster

MakeApp = Callable[..., Celery]


@pytest.fixture
def make_app(quorate_url: str, quorate_namespace: str) -> Iterator[MakeApp]:
    """Makes apps whose broker is in memory, with a queue of the test's own."""
    with ExitStack() as stack:

        def make(**settings: Any) -> Celery:
            app = Celery(broker="memory://", backend=quorate_url, task_default_queue=quorate_namespace)
            app.conf.update(settings)
            return stack.enter_context(app)

        yield make
    shared_client(quorate_url, {}).close()


@pytest.fixture
def app(make_app: MakeApp) -> Celery:
    return make_app()


@pytest.fixture
def entries(quorate_client: Client) -> Map:
    return quorate_client.map("celery/results")


@pytest.fixture
def calls(monkeypatch: pytest.MonkeyPatch) -> list[tuple[str, Any]]:
    """The name and the first argument of each call of a map."""
    made: list[tuple[str, Any]] = []

    def record(how: str) -> None:
        original = getattr(Map, how)

        def call(self: Map, timeout: float | None, name: str, /, *arguments: Any, **options: Any) -> Any:
            if type(self) is Map:  # Sweeps of parts run in the background.
                made.append((name, arguments[0]))
            return original(self, timeout, name, *arguments, **options)

        monkeypatch.setattr(Map, how, call)

    record("_call")
    record("_iterate")
    return made


def sent(app: Celery) -> list[Context]:
    """Takes the tasks that are in the queue, as the requests that a worker would make of them."""
    with app.connection() as connection, connection.SimpleQueue(app.conf.task_default_queue, True) as queue:
        messages = [queue.get_nowait() for _ in range(queue.qsize())]
    return [Context(one.headers, args=one.payload[0], **one.payload[2]) for one in messages]


def start_chord(app: Celery, size: int) -> tuple[Any, list[Context]]:
    return chord([app.signature("part") for _ in range(size)], app.signature("body"), app=app)(), sent(app)


def finish(app: Celery, request: Context, value: object) -> None:
    app.backend.mark_as_done(request.id, value, request)


def lives(entries: Any) -> dict[str, float]:
    """The seconds until each entry of a map expires."""
    return {key: entries.ttl(key) or 0 for key in list(entries.keys())}


# --- Storing --------------------------------------------------------------------------------------------


def test_each_state_of_a_task_costs_one_call(app: Celery, calls: list[tuple[str, Any]]) -> None:
    app.backend.mark_as_done("plain", 1)
    app.backend.mark_as_started("tracked")
    app.backend.store_result("tracked", {"done": 50}, "PROGRESS")
    app.backend.mark_as_done("tracked", 2)
    assert len(calls) == 4
    assert [app.AsyncResult(name).get(GUARD_S) for name in ("plain", "tracked")] == [1, 2]


def test_sending_tasks_costs_the_backend_nothing(app: Celery, calls: list[tuple[str, Any]]) -> None:
    app.send_task("one")
    group([app.signature("part") for _ in range(5)], app=app).delay()
    assert len(sent(app)) == 6
    assert not calls


def test_a_second_run_does_not_replace_a_success(make_app: MakeApp) -> None:
    slow, quick = make_app().backend, make_app().backend
    slow.mark_as_started("task")
    quick.mark_as_done("task", "first")
    slow.mark_as_failure("task", KeyError())
    slow.mark_as_done("task", "second")
    quick.mark_as_started("task")
    assert slow.get_result("task") == "first"


def test_results_live_as_long_as_the_settings_say(make_app: MakeApp, entries: Map) -> None:
    backend = make_app(result_expires=timedelta(hours=1), result_failure_expires=9000).backend
    backend.mark_as_done("good", 1)
    backend.mark_as_failure("bad", KeyError())
    make_app(result_expires=None).backend.mark_as_done("kept", 1)
    good, bad, kept = (entries.ttl(f"celery-task-meta-{name}") or 0 for name in ("good", "bad", "kept"))
    assert 0 < good < 4000 < bad < kept == math.inf
    make_app(result_expires=0.1).backend.mark_as_done("brief", 1)
    wait_until(lambda: backend.get_state("brief") == states.PENDING)


def test_forgetting_leaves_nothing(app: Celery, entries: Map) -> None:
    app.backend.mark_as_done("task", 1)
    app.GroupResult("group", [app.AsyncResult("task")]).save()
    restored = app.GroupResult.restore("group", app=app)
    assert restored.get(GUARD_S) == [1]
    restored.forget()
    restored.delete()
    assert entries.size() == 0


def test_binary_results_and_pickled_result_objects_come_back(make_app: MakeApp) -> None:
    app = make_app(result_serializer="pickle", result_accept_content=["pickle"], result_compression="gzip")
    app.backend.mark_as_done("task", bytes(2 << 20))
    assert pickle.loads(pickle.dumps(app.AsyncResult("task"))).get(GUARD_S) == bytes(2 << 20)


def test_a_large_state_comes_back_whole_and_leaves_no_parts(app: Celery, quorate_client: Client) -> None:
    parts, text = quorate_client.sorted_map("celery/results/parts"), "é" * (1 << 18)
    app.backend.store_result("task", [text], "PROGRESS")
    app.backend.mark_as_done("task", text)
    app.backend.mark_as_done("task", text + "of a second run")
    assert parts.count(prefix="used/") == 1
    assert app.AsyncResult("task").get(GUARD_S) == app.backend.get_result("task") == text
    app.AsyncResult("task").forget()
    assert parts.size() == 0


def test_a_header_in_parts_ends_its_chord(
    app: Celery, quorate_client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorate.ops.integrations.parts.WHOLE_BYTES_MAX", 20)
    parts = quorate_client.sorted_map("celery/results/parts")
    _, requests = start_chord(app, 2)
    for number, request in enumerate(requests):
        finish(app, request, number)
    assert [request.args for request in sent(app)] == [[[0, 1]]]
    assert parts.count(prefix="used/") == len(requests)


@pytest.mark.long("scenarios")
def test_a_failure_that_is_too_large_is_stored_as_one_that_names_the_remedy(app: Celery) -> None:
    app.backend.mark_as_failure("task", ValueError("x" * (65 << 20)))
    with pytest.raises(EncodeError, match=r"FAILURE of task task is too large.*object store"):
        app.AsyncResult("task").get(GUARD_S)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"visibility_timeout": 5}, "no option 'visibility_timeout'; choose from map, "),
        ({"call_timeout": "5"}, "'call_timeout' is '5': give seconds"),
        ({"store_timeout": 0}, "'store_timeout' is 0: give seconds"),
        ({"watches": 0}, "'watches' is 0: give an int from 1"),
        ({"map": ""}, "'map' is '': give a name"),
        ({"global_keyprefix": 3}, "'global_keyprefix' is 3: give a str"),
        ({"session_timeout": -1}, "-1"),
    ],
)
def test_a_bad_option_is_named(make_app: MakeApp, options: dict[str, Any], message: str) -> None:
    with pytest.raises(ImproperlyConfigured, match=message):
        make_app(result_backend_transport_options=options).AsyncResult("task")


def test_a_bad_time_to_live_is_named(make_app: MakeApp) -> None:
    with pytest.raises(ImproperlyConfigured, match="result_expires is 'soon': give seconds"):
        make_app(result_expires="soon").AsyncResult("task")


def test_a_url_may_name_certificates(tmp_path: Path) -> None:
    issuing.create_ca(tmp_path, 1)
    issuing.create_node(tmp_path, "node", (), 1)
    issuing.create_client(tmp_path, "root", 1)
    ca, port = tmp_path / "ca.crt", free_port(1)
    url = f"quorates://127.0.0.1:{port}/shop?ca={ca}&cert={tmp_path}/root.crt&key={tmp_path}/root.key"
    config = ReplicaConfig(
        name="node",
        data=tmp_path / "node",
        listen=f"127.0.0.1:{port}",
        groups=1,
        tls=Tls(ca, tmp_path / "node.crt", tmp_path / "node.key"),
    )
    with Replica(config) as replica, shared_client(url, {}), Celery(broker="memory://", backend=url) as app:
        replica.ready(timeout=GUARD_S)
        app.backend.mark_as_done("task", "private")
        assert app.AsyncResult("task").get(GUARD_S) == "private"
        assert app.backend.as_uri() == url


# --- Waiting --------------------------------------------------------------------------------------------


@pytest.fixture
def requests(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The reads and the watches that the async clients start on the map of results."""
    made: list[str] = []

    def record(name: str) -> None:
        original = getattr(quorate.Client, name)

        def call(self: quorate.Client, ref: Any, *arguments: Any, **options: Any) -> Any:
            if ref.name == "celery/results":
                made.append(name)
            return original(self, ref, *arguments, **options)

        monkeypatch.setattr(quorate.Client, name, call)

    for name in ("query", "_query_each", "watch"):
        record(name)
    return made


@pytest.mark.parametrize("has_started", [True, False])
def test_a_wait_sees_each_state_without_polling(app: Celery, requests: list[str], has_started: bool) -> None:
    seen: list[str] = []
    idle = iter(range(5))
    expected = ["query", "watch", "query"] if has_started else ["query", "watch"]

    def on_interval() -> None:
        if len(requests) >= len(expected) and next(idle, None) == 4:
            assert requests == expected
            app.backend.store_result("task", None, "HALF")

    def on_message(meta: dict[str, Any]) -> None:
        seen.append(meta["status"])
        if meta["status"] == "HALF":
            app.backend.mark_as_done("other", 0)
            app.backend.store_result("task", None, "MOST")
            app.backend.mark_as_done("task", 7)

    app.backend.mark_as_started("task" if has_started else "another")
    app.backend.wait_for("task", GUARD_S, interval=0.01, on_interval=on_interval, on_message=on_message)
    assert seen == ["STARTED"] * has_started + ["HALF", "MOST", "SUCCESS"]


@pytest.mark.parametrize("is_deleted", [True, False])
def test_a_wait_gets_a_result_that_comes_between_its_read_and_its_watch(
    app: Celery, entries: Map, monkeypatch: pytest.MonkeyPatch, is_deleted: bool
) -> None:
    report_values = following._report_values
    payloads = [app.backend.encode({"task_id": "task", "status": "SUCCESS", "result": 7})]

    async def store_first(*arguments: Any) -> None:
        if payloads and is_deleted:
            await trio.to_thread.run_sync(entries.delete)
        if payloads:
            await trio.to_thread.run_sync(entries.put, "celery-task-meta-task", payloads.pop())
        await report_values(*arguments)

    app.backend.mark_as_done("task", "forgotten")
    app.backend.forget("task")
    monkeypatch.setattr(following, "_report_values", store_first)
    assert app.AsyncResult("task").get(GUARD_S) == 7


def test_a_time_limit_ends_a_wait_but_not_for_a_finished_task(app: Celery) -> None:
    app.backend.mark_as_done("done", 1)
    done, pending = app.AsyncResult("done"), app.AsyncResult("pending")
    assert done.get(timeout=0) == 1
    for result in (pending, app.GroupResult("outer", [done, app.GroupResult("inner", [pending])])):
        with pytest.raises(WaitTimeout):
            result.get(timeout=0.05)


def test_a_large_group_is_joined_by_few_watches(make_app: MakeApp, entries: Map) -> None:
    app = make_app(result_backend_transport_options={"watches": 16})
    ids = [f"task {number}" for number in range(5000)]  # More than a connection has watches.
    metas = [{"task_id": one, "status": "SUCCESS", "result": one} for one in ids]
    payloads = [(app.backend.get_key_for_task(one["task_id"]), app.backend.encode(one)) for one in metas]
    batches = [dict(payloads[start : start + 1000]) for start in range(0, len(ids), 1000)]
    result = app.GroupResult("group", [app.AsyncResult(one) for one in ids])
    values = result.get(
        GUARD_S, interval=0.05, on_interval=lambda: batches and entries.put_many(batches.pop(0))
    )
    assert values == ids
    assert result.on_ready.ready


def test_a_failure_ends_a_join_before_the_other_tasks_do(app: Celery) -> None:
    result = app.GroupResult("group", [app.AsyncResult("slow"), app.AsyncResult("bad")])
    with pytest.raises(KeyError):
        result.get(GUARD_S, interval=0.05, on_interval=lambda: app.backend.mark_as_failure("bad", KeyError()))


def test_threads_that_share_a_backend_each_get_their_result(make_app: MakeApp) -> None:
    app = make_app(result_backend_thread_safe=True)
    with ThreadPoolExecutor(16) as threads:
        waits = [threads.submit(app.AsyncResult(f"task {number % 8}").get, GUARD_S) for number in range(16)]
        for number in range(8):
            app.backend.mark_as_done(f"task {number}", number)
        assert [wait.result() for wait in waits] == [*range(8), *range(8)]


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_process_waits_and_stores(app: Celery) -> None:
    app.backend.mark_as_started("question")
    question = app.AsyncResult("question")
    child = multiprocessing.get_context("fork").Process(
        target=lambda: app.backend.mark_as_done("answer", 2 * question.get(GUARD_S))
    )
    child.start()
    app.backend.mark_as_done("question", 21)
    assert app.AsyncResult("answer").get(GUARD_S) == 42
    child.join()


def test_a_wait_outlasts_a_lost_session_a_deleted_map_and_the_loss_of_each_node(
    app: Celery, quorate_cluster: Cluster, quorate_url: str, entries: Map
) -> None:
    def lose_node(number: int) -> None:
        quorate_cluster.heal().wait()
        quorate_cluster.nodes[number].kill()

    faults: list[Callable[[], object]] = [
        lambda: quorate_cluster.end_session(shared_client(quorate_url, {})),
        entries.delete,
        lambda: lose_node(0),
        lambda: lose_node(1),
        lambda: lose_node(2),
    ]

    def on_message(meta: dict[str, Any]) -> None:
        if faults:
            faults.pop(0)()
            app.backend.store_result("task", len(faults), "PROGRESS" if faults else states.SUCCESS)

    app.backend.mark_as_started("task")
    assert app.AsyncResult("task").get(5 * GUARD_S, on_message=on_message) == 0


def test_calls_of_a_program_end_when_the_cluster_is_down(make_app: MakeApp, quorate_cluster: Cluster) -> None:
    result = make_app(result_backend_transport_options={"call_timeout": 0.1}).AsyncResult("task")
    for node in quorate_cluster.nodes:
        node.freeze()
    with pytest.raises(TimeoutError, match="celery/results"):
        result.ready()


def test_a_soft_time_limit_spares_a_task_that_only_waits_to_store_its_result(app, quorate_cluster):
    def exceeded(*_):
        quorate_cluster.heal()
        raise SoftTimeLimitExceeded

    _, (only,) = start_chord(app, 1)
    for node in quorate_cluster.nodes:
        node.freeze()
    limit = threading.Timer(0.1, signal.pthread_kill, [threading.get_ident(), signal.SIGUSR1])
    encode = app.backend.encode_result

    def start_limit(*arguments):
        app.backend.encode_result = encode
        limit.start()
        return encode(*arguments)

    app.backend.encode_result = start_limit
    previous = signal.signal(signal.SIGUSR1, exceeded)
    try:
        finish(app, only, 7)
    finally:
        signal.signal(signal.SIGUSR1, previous)
    assert [body.args for body in sent(app)] == [[[7]]]


# --- Chords ---------------------------------------------------------------------------------------------


def test_a_chord_counts_a_task_once_however_often_it_runs(app: Celery) -> None:
    _, (first, second, third) = start_chord(app, 3)
    for request, value in ((third, "c"), (third, "again"), (first, "a"), (first, "again")):
        finish(app, request, value)
    assert not sent(app)
    for request in (second, second, first, third):
        finish(app, request, "b")
    assert [body.args for body in sent(app)] == [[["a", "b", "c"]]]


@pytest.mark.parametrize("is_stored", [True, False], ids=["stored", "ignored"])
@pytest.mark.parametrize("groups", ["abc", "aaa"], ids=["new chords", "one chord sent again"])
def test_a_chord_gets_no_result_of_an_earlier_task_with_the_same_id(app, groups, is_stored):
    app.backend.mark_as_done("first", "outside of any chord")
    for number, name in enumerate(groups):
        header = [app.signature("part", task_id=one) for one in ("first", "second")]
        result = chord(header, app.signature("body"), app=app)()
        first, second = sent(app)
        app.backend.apply_chord((name, result.parent.results), None)
        app.backend.set_chord_size(name, 2)
        first.group = second.group = name
        for value in (number, "repeated"):
            app.backend.mark_as_done(first.id, value, first, store_result=is_stored)
        if number < 2:
            finish(app, second, -number)
            assert [body.args for body in sent(app)] == [[[number, -number]]]
    if groups == "abc":  # Its pool process dies.
        app.backend.count_if_succeeded(second, is_skipped=False)
    app.backend.mark_as_failure(second.id, KeyError(), request=second)
    with pytest.raises(ChordError, match="raised KeyError"):
        app.AsyncResult(result.id).get(GUARD_S)


def test_a_chord_keeps_the_new_result_if_the_answer_to_its_count_is_lost(app, monkeypatch):
    add_once, faults = Map.add_once, [SessionLost("the session has expired")]

    def lose_answer(*arguments, **options):
        answer = add_once(*arguments, **options)
        if faults:
            raise faults.pop()
        return answer

    _, (only,) = start_chord(app, 1)
    app.backend.mark_as_done(only.id, "earlier")
    monkeypatch.setattr(Map, "add_once", lose_answer)
    finish(app, only, "new")
    assert not faults
    assert [body.args for body in sent(app)] == [[["new"]]]


def test_a_chord_gets_what_a_task_returns_after_it_has_reported_success(app):
    _, (only,) = start_chord(app, 1)
    app.backend.store_result(only.id, {"done": 100}, states.SUCCESS, request=only)
    finish(app, only, 7)
    assert [body.args for body in sent(app)] == [[[7]]]


def test_runs_of_the_last_task_at_the_same_time_send_one_body(app: Celery) -> None:
    _, (only,) = start_chord(app, 1)
    with ThreadPoolExecutor(6) as threads:
        list(threads.map(lambda _: finish(app, only, 1), range(6)))
    assert len(sent(app)) == 1


def test_a_task_of_a_chord_costs_two_calls(app: Celery, calls: list[tuple[str, Any]]) -> None:
    _, (first, second, _) = start_chord(app, 3)
    finish(app, first, 1)
    calls.clear()
    finish(app, second, 2)
    assert [name for name, _ in calls] == ["put_if_absent", "add_once"]


def test_a_smaller_chord_under_a_used_id_finishes(app: Celery) -> None:
    for size in (3, 1):
        _, requests = start_chord(app, size)
        results = [app.AsyncResult(request.id) for request in requests]
        app.backend.apply_chord(("nightly", results), None)
        app.backend.set_chord_size("nightly", size)
        requests[0].group = "nightly"
        finish(app, requests[0], size)
    assert [body.args for body in sent(app)] == [[[1]]]


def test_the_body_gets_results_that_are_ignored_or_added(app: Celery) -> None:
    _, (first, second) = start_chord(app, 2)
    app.backend.mark_as_done(first.id, "ignored", first, store_result=False)
    app.backend.add_to_chord(second.group, app.AsyncResult("added"))
    finish(app, second, "plain")
    assert not sent(app)
    finish(app, Context(id="added", group=second.group, chord=second.chord), "added")
    assert [body.args for body in sent(app)] == [[["ignored", "plain", "added"]]]
    assert app.AsyncResult(first.id).state == states.PENDING


@pytest.mark.parametrize("is_sent", [True, False], ids=["sent", "still being sent"])
def test_a_finished_task_renews_all_that_its_chord_needs(
    make_app: MakeApp, quorate_client: Client, entries: Map, is_sent: bool
) -> None:
    hour, text = 3600, "x" * (1 << 20)
    app, parts = make_app(result_expires=hour), quorate_client.sorted_map("celery/results/parts")
    _, (large, ignored, forgotten, repeated, renewing, last) = start_chord(app, 6)
    added = Context(id="added", group=last.group, chord=last.chord)
    app.backend.add_to_chord(last.group, app.AsyncResult(added.id))
    app.backend.mark_as_done(ignored.id, "ignored", ignored, store_result=False)
    app.backend.mark_as_done(repeated.id, "earlier")
    for request, value in ((large, text), (forgotten, "forgotten"), (repeated, "new"), (added, "added")):
        finish(app, request, value)
    app.backend.forget(forgotten.id)
    if not is_sent:
        entries.put(f"{app.backend.get_key_for_chord(last.group)}.size", "sending")
    for one in (entries, parts):  # Most of the hour passes.
        for key in list(one.keys()):
            one.set_ttl(key, hour / 4)
    entries.set_ttl(lasting := app.backend.get_key_for_task(added.id), None)
    finish(make_app(result_expires=hour), renewing, "renewing")
    left = lives(entries) | lives(parts)
    assert {key for key, seconds in left.items() if seconds < hour} <= {"sweeping"}
    assert left[lasting] == math.inf
    app.backend.set_chord_size(last.group, 6)
    finish(make_app(result_expires=hour), last, "last")
    (body,) = sent(app)
    assert body.args == [[text, "ignored", "forgotten", "new", "renewing", "last", "added"]]


def test_a_worker_that_knows_a_chord_renews_it_when_its_time_comes(
    make_app: MakeApp, entries: Map, monkeypatch: pytest.MonkeyPatch
) -> None:
    hour, clock = 3600, SimpleNamespace(monotonic=lambda: 0)
    monkeypatch.setattr("quorate.ops.integrations.celery.results.chords.time", clock)
    app = make_app(result_expires=hour)
    _, (first, second, _) = start_chord(app, 3)
    finish(app, first, 1)
    for key in list(entries.keys()):
        entries.set_ttl(key, hour / 2)
    clock.monotonic = lambda: hour
    finish(app, second, 2)
    assert min(lives(entries).values()) > hour


def test_a_chord_that_never_expires_keeps_its_own_results_until_it_ends(
    make_app: MakeApp, entries: Map
) -> None:
    app = make_app(result_expires=None)
    _, (ignored, last) = start_chord(app, 2)
    app.backend.mark_as_done(ignored.id, "ignored", ignored, store_result=False)
    assert set(lives(entries).values()) == {math.inf}
    finish(app, last, "last")
    assert [key for key, left in lives(entries).items() if left == math.inf] == [
        app.backend.get_key_for_task(last.id)
    ]


def test_the_body_gets_a_result_that_was_forgotten(app: Celery, entries: Map) -> None:
    result, (first, second) = start_chord(app, 2)
    finish(app, first, 1)
    result.forget()
    assert app.AsyncResult(first.id).state == states.PENDING
    finish(app, second, 2)
    assert [body.args for body in sent(app)] == [[[1, 2]]]
    result.forget()
    assert not [key for key in lives(entries) if second.id in key]


def test_a_program_can_forget_a_result_that_it_cannot_read(make_app: MakeApp, entries: Map) -> None:
    make_app(result_serializer="pickle", result_accept_content=["pickle"]).backend.mark_as_done("task", 1)
    make_app().AsyncResult("task").forget()
    assert entries.size() == 0


def test_a_header_may_be_a_generator(app: Celery) -> None:
    chord((app.signature("part") for _ in range(4)), app.signature("body"), app=app)()
    for number, request in enumerate(sent(app)):
        finish(app, request, number)
    assert [body.args for body in sent(app)] == [[[0, 1, 2, 3]]]


@pytest.mark.parametrize(
    ("fault", "message"),
    [("fails", "Dependency .* raised KeyError"), ("is removed", "is gone"), ("expires", "expired before")],
)
def test_a_chord_that_cannot_end_fails_its_body(app: Celery, entries: Map, fault: str, message: str) -> None:
    result, (first, second) = start_chord(app, 2)
    if fault == "fails":
        app.backend.mark_as_failure(first.id, KeyError(), request=first)
    else:
        finish(app, first, 1)
    if fault == "is removed":
        entries.remove(app.backend.get_key_for_task(first.id))
    if fault == "expires":
        entries.clear()
    finish(app, second, 2)
    with pytest.raises(ChordError, match=message):
        app.AsyncResult(result.id).get(GUARD_S)
    assert not sent(app)


def test_a_wait_for_a_body_raises_the_error_of_the_header(app: Celery) -> None:
    result, (only,) = start_chord(app, 1)

    def on_message(meta: dict[str, Any]) -> None:
        if meta["status"] == states.STARTED:
            app.backend.mark_as_failure(only.id, KeyError(), request=only)

    app.backend.mark_as_started(result.id)
    with pytest.raises(KeyError):
        result.get(GUARD_S, interval=GUARD_S, on_message=on_message)

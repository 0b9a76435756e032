"""Scenarios along size, crowd and outage. Each runs on Quorate and on Redis, which says what is right."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest
from celery import chord
from celery.exceptions import TaskRevokedError
from celery.exceptions import TimeoutError as WaitTimeout
from django.utils.module_loading import import_string
from kombu.exceptions import OperationalError

from quorate.ops.integrations.celery.broker.options import Options
from tests.helpers.waiting import GUARD_S, wait_until
from tests.integrations.systems import Quorate, Redis

pytestmark = [pytest.mark.cluster, pytest.mark.long("scenarios")]

ALONE = ("--without-mingle", "--without-gossip")
only_quorate = pytest.mark.parametrize("system", ["quorate"], indirect=True)
"""For what Redis does not offer."""


@pytest.fixture(params=["quorate", "redis"])
def system(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Any]:
    with ExitStack() as stack:
        if request.param == "quorate":
            yield Quorate(tmp_path, stack, *map(request.getfixturevalue, ("quorate_cluster", "quorate_url")))
        elif shutil.which("redis-server"):
            yield Redis(tmp_path, stack)
        else:
            pytest.skip("needs redis-server")


def cache_of(system: Any) -> Any:
    return import_string(system.cache["BACKEND"])(system.cache["LOCATION"], system.cache)


# --- Size ---------------------------------------------------------------------------------------------


def test_large_arguments_results_and_lists_of_subtasks_arrive(system: Any) -> None:
    app = system.app()
    system.worker(*ALONE)
    echo, text = app.tasks["echo"], "x" * (3 << 20)
    assert chord([echo.s(text), echo.s("y")], echo.s())().get(GUARD_S) == [text, "y"]
    parent = app.tasks["fan_out"].delay(30_000)
    assert (parent.get(GUARD_S), len(parent.children)) == (None, 30_000)


def test_a_cache_holds_64_mib(system: Any) -> None:
    cache, page = cache_of(system), bytes(range(256)) * (1 << 18)
    cache.set("page", page)
    is_whole = cache.get("page") == page  # pytest would show the difference.
    assert is_whole
    assert cache.delete("page")


def test_a_worker_gets_the_many_revoked_ids_of_its_neighbor(system: Any) -> None:
    app, ids = system.app(result_backend=None), [str(UUID(int=number)) for number in range(30_000)]
    system.worker("-P", "solo", *ALONE)
    app.control.revoke(ids)
    answers = app.control.inspect(timeout=GUARD_S, limit=1).hello("new", dict.fromkeys(ids[:1], 0.0))
    assert [len(answer["revoked"]) for answer in answers.values()] == [len(ids)]


def test_distant_times_and_times_without_a_zone_mean_the_same(system: Any) -> None:
    app = system.app(timezone="Asia/Tokyo", result_expires=10**10)
    system.worker("-P", "solo", *ALONE)
    echo, now = app.tasks["echo"], datetime.now(UTC).replace(tzinfo=None)
    distant = [echo.apply_async([1], eta=eta) for eta in (now.replace(2999, 1, 1), now + timedelta(hours=1))]
    soon = echo.apply_async([2], eta=now + timedelta(seconds=1), expires=now.replace(2999, 1, 1, tzinfo=UTC))
    assert soon.get(sys.maxsize // 10**10) == 2
    assert [result.state for result in distant] == ["PENDING"] * 2


def test_a_chord_that_makes_progress_outlasts_the_expiry_of_results(system: Any) -> None:
    app = system.app(result_expires=6)
    system.worker("-P", "solo", *ALONE)
    body = chord([app.tasks["take_time"].s(0.5) for _ in range(24)], app.tasks["echo"].s())()
    assert app.AsyncResult(body.id).get(2 * GUARD_S) == [0.5] * 24


# --- Crowd --------------------------------------------------------------------------------------------


def test_threads_get_replies_that_came_before_they_asked(system: Any) -> None:
    app = system.app(result_backend="rpc://")
    worker = system.worker("-P", "solo", *ALONE)

    def call(number: int) -> Any:
        result = app.tasks["echo"].delay(number)
        wait_until(lambda: f"{result.id}] succeeded" in worker.log.read_text())
        try:
            return result.get(GUARD_S)
        finally:
            app.backend.result_consumer.stop()

    with ThreadPoolExecutor(6) as threads:
        assert list(threads.map(call, range(6))) == list(range(6))


def test_thousands_of_entries_are_set_and_deleted(system: Any) -> None:
    cache, entries = cache_of(system), {f"key{number}": number for number in range(3000)}
    assert cache.set_many(entries) == []
    cache.delete_many(list(entries)[1:])
    assert cache.get_many(entries) == {"key0": 0}


# --- Once ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize("is_late", [False, True], ids=["early", "late"])
@pytest.mark.parametrize("pool", ["solo", "threads"])
def test_a_task_that_holds_the_gil_does_not_repeat(system: Any, pool: str, is_late: bool) -> None:
    system.set_session_timeout(2)
    app = system.app(task_acks_late=is_late)
    system.worker("-P", pool, *ALONE)
    app.tasks["hold_the_gil"].delay(4).get(GUARD_S)
    assert app.tasks["echo"].delay(1).get(GUARD_S) == 1
    wait_until(lambda: not system.unfinished())
    assert system.ledger.read_text() == "began\n"


@only_quorate
@pytest.mark.parametrize("pool", ["prefork", "threads", "solo"])
def test_an_early_acknowledgement_precedes_its_task(system: Any, pool: str) -> None:
    app = system.app()
    worker = system.worker("-P", pool, *ALONE)
    app.tasks["kill_worker"].delay()
    worker.wait(GUARD_S)
    assert system.unfinished() == 0


@only_quorate
def test_a_revocation_outlasts_all_workers(system: Any) -> None:
    app = system.app()
    result = app.tasks["echo"].apply_async([1], countdown=86_400)
    result.revoke()
    system.worker("-P", "solo", *ALONE)
    with pytest.raises(TaskRevokedError, match="revoked"):
        result.get(GUARD_S)
    wait_until(lambda: not system.unfinished())


# --- Bad tasks ----------------------------------------------------------------------------------------


def test_a_task_that_always_fails_does_not_keep_later_tasks_from_running(system: Any) -> None:
    app = system.app(
        task_acks_late=True,
        task_reject_on_worker_lost=True,
        worker_prefetch_multiplier=1,
        worker_lost_wait=0.1,
    )
    system.worker("-c1", *ALONE)
    with app.producer_or_acquire() as producer:
        publish = partial(producer.publish, routing_key="celery", content_type="application/json")
        senders = [
            partial(app.send_task, "unknown"),
            partial(publish, b"{", headers={"task": "echo", "id": "undecodable"}),
            partial(publish, b'"no task"'),
            *(partial(app.tasks["fail"].delay, how) for how in ("raises", "rejects", "requeues", "dies")),
        ]
        for number, send in enumerate(senders):
            send()
            assert app.tasks["echo"].delay(number).get(GUARD_S) == number


# --- Outage -------------------------------------------------------------------------------------------


def test_an_idle_worker_hears_of_an_outage_comes_back_and_ends_in_the_next(system: Any) -> None:
    app = system.app(broker_connection_timeout=4)
    worker = system.worker("--without-mingle", "--task-events")
    for outages in (1, 2):
        system.take_down()
        wait_until(lambda: worker.log.read_text().count("Connection to broker lost") >= outages)  # noqa: B023
        if outages == 1:
            system.bring_back()
            assert app.tasks["echo"].delay(1).get(GUARD_S) == 1
    worker.terminate()
    assert worker.wait(GUARD_S) == 0


def test_sending_fails_in_an_outage_and_works_after_it(system: Any) -> None:
    options = {"call_timeout": 3600} if isinstance(system, Quorate) else {}
    app = system.app(result_backend=None, broker_connection_timeout=4, broker_transport_options=options)
    app.send_task("echo", [1])
    system.take_down()
    for _ in range(2):
        with pytest.raises(OperationalError):
            app.send_task("echo", [2])
    system.bring_back()

    def is_sent() -> bool:
        try:
            return bool(app.send_task("echo", [3]))
        except OperationalError:
            return False

    wait_until(is_sent)
    assert system.unfinished() == 2


@only_quorate
def test_remote_control_fails_in_an_outage(system: Any) -> None:
    control = system.app(broker_connection_timeout=4).control
    commands = [control.enable_events, lambda: control.revoke("some id"), lambda: control.ping(timeout=0.1)]
    for command in commands:
        command()
    system.take_down()
    for command in commands:
        with pytest.raises(OperationalError):
            command()


@only_quorate
@pytest.mark.parametrize(
    "down_s", [0, Options().call_timeout + 5], ids=["short", "beyond the default timeout"]
)
def test_the_first_task_that_a_process_sends_outlasts_an_outage(system: Any, down_s: float) -> None:
    system.app(broker_connection_timeout=2, task_publish_retry=False)
    worker, app = system.worker(*ALONE), system.app(broker_connection_timeout=GUARD_S)
    sending = app.tasks["send_when_told"].delay()
    wait_until(system.ledger.read_text)
    system.take_down()
    system.ledger.write_text("send")
    wait_until(lambda: "Connection to broker lost" in worker.log.read_text())
    time.sleep(down_s)  # The length of the outage.
    system.bring_back()
    assert app.AsyncResult(sending.get(GUARD_S)).get(GUARD_S) == 1


@only_quorate
def test_a_task_with_a_time_limit_begins_although_its_acknowledgement_hangs(system: Any) -> None:
    system.set_session_timeout(600)
    app = system.app(task_ignore_result=True)
    worker = system.worker("-c1", "--without-heartbeat", *ALONE)
    app.tasks["hold_the_gil"].delay(2)
    limited = app.tasks["note"].apply_async(["limited"], time_limit=8)
    wait_until(lambda: f"{limited.id}] received" in worker.log.read_text())
    system.take_down()
    wait_until(lambda: "limited" in system.ledger.read_text())


@only_quorate
def test_without_a_majority_calls_fail_and_an_election_fails_none(system: Any) -> None:
    app = system.app(broker_transport_options={"call_timeout": 3600})
    result = (app.signature("echo", [1]) | app.signature("echo")).delay()
    for node in system.cluster.nodes:
        node.freeze()
        app.send_task("echo", [2])
        node.thaw()
    hasty = system.app(broker_connection_timeout=1, broker_transport_options={"call_timeout": 1800})
    for node in system.cluster.nodes[1:]:
        node.kill()
    with pytest.raises(OperationalError, match="may lack a majority"):
        hasty.send_task("echo", [3])
    with pytest.raises(WaitTimeout):
        hasty.AsyncResult(result.id, parent=hasty.AsyncResult(result.parent.id)).get(timeout=1)


# --- Commands -----------------------------------------------------------------------------------------


def test_celery_reports_its_settings(system: Any) -> None:
    system.app()
    program = "import json, os; from tests.integrations.systems import make_app as make\n"
    program += "print(make(json.loads(os.environ['SHOP'])).bugreport())"
    variables = {**os.environ, "SHOP": json.dumps(system.settings)}
    report = subprocess.check_output([sys.executable, "-c", program], env=variables, text=True)
    assert f"results:{system.url}" in report

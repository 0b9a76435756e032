"""Celery's workers on the Quorate broker, each a process of its own. They load their tasks from this file."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import pytest
from celery import Celery
from celery.exceptions import Reject, TaskRevokedError

import quorate.blocking
import quorate.celery
from quorate.ops.integrations.clients import shared_client
from quorate.testing import Cluster
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster

Start = Callable[..., "subprocess.Popen[bytes]"]


def make_app(url: str, session_timeout: float = GUARD_S) -> Any:
    app = Celery("shop", broker=url, backend="rpc://", set_as_current=False, fixups=[])
    options = {"session_timeout": session_timeout, "eta_lead": 0, "call_timeout": GUARD_S}
    app.conf.update(broker_transport_options=options, task_acks_late=True, broker_connection_timeout=GUARD_S)
    cluster = shared_client(url, options)

    @app.task(name="add", shared=False)
    def add(first: int, second: int) -> int:
        return first + second

    @app.task(name="now", shared=False)
    def now() -> float:
        return time.time()

    @app.task(name="again", bind=True, shared=False)
    def again(self: Any) -> str:
        if not self.request.delivery_info["redelivered"] and not self.request.retries:
            raise Reject(requeue=True)
        if not self.request.retries:
            raise self.retry(countdown=0.1)
        return "third time"

    @app.task(name="gated", shared=False)
    def gated(number: int) -> int:
        cluster.counter("started").increment()
        wait_until(cluster.value("open").get)
        return number

    @app.task(name="lose_session", shared=False)
    def lose_session() -> None:
        if cluster.counter("started").increment() == 1:
            cluster.session.lose()

    return app


@pytest.fixture
def app(quorate_url: str) -> Iterator[Any]:
    with make_app(quorate_url) as made:
        yield made
        consumer = made.backend.result_consumer
        if consumer._connection is not None:  # Celery has no public call that closes it.
            consumer.stop()
        made.pool.force_close_all()
    shared_client(quorate_url, made.conf.broker_transport_options).close()


@pytest.fixture
def start(quorate_url: str, tmp_path: Path) -> Iterator[Start]:
    """Starts workers. Their output is in the report of a test that fails."""

    def kill(worker: subprocess.Popen[bytes]) -> None:
        with suppress(ProcessLookupError):  # The test has ended it.
            os.killpg(worker.pid, signal.SIGKILL)
        worker.wait()

    with ExitStack() as stack:

        def started(name: str, *options: str, session_timeout: float = GUARD_S) -> subprocess.Popen[bytes]:
            command = [sys.executable, "-m", "tests.integrations.test_celery_broker_workers", quorate_url]
            command += [str(session_timeout), f"--hostname={name}@test", "--loglevel=info", *options]
            worker = subprocess.Popen(command, cwd=Path(__file__).parents[2], process_group=0)
            stack.callback(kill, worker)
            return worker

        yield started


def results(sent: list[Any]) -> list[Any]:
    return [result.get(timeout=GUARD_S) for result in sent]


@pytest.mark.long("scenarios")
@pytest.mark.parametrize("pool", ["prefork", "threads", "solo"])
def test_each_pool_runs_tasks_obeys_commands_and_ends_with_all_acknowledged(
    app: Any,
    start: Start,
    pool: str,
    quorate_client: quorate.blocking.Client,
    quorate_url: str,
    capfd: pytest.CaptureFixture[str],
) -> None:
    worker = start("w", f"--pool={pool}", "--concurrency=2", "--without-mingle")
    tasks = app.tasks
    assert results([tasks["add"].delay(number, 1) for number in range(20)]) == list(range(1, 21))
    chain = tasks["add"].s(1, 2) | tasks["add"].s(3)
    # One at a time. A wait for a chain polls rpc://, which keeps only each task's last state, and the RETRY
    # of one run may arrive after the SUCCESS of the next.
    assert results([chain.delay()]) == [6]
    assert results([tasks["again"].delay()]) == ["third time"]
    due = time.time() + 0.3
    assert tasks["now"].apply_async(countdown=0.3).get(timeout=GUARD_S) >= due
    with pytest.raises(TaskRevokedError):
        tasks["now"].apply_async(expires=0.000_001).get(timeout=GUARD_S)
    assert app.control.ping(["w@test"], timeout=GUARD_S) == [{"w@test": {"ok": "pong"}}]
    inspect = app.control.inspect(["w@test"], timeout=GUARD_S)
    assert inspect.stats()["w@test"]["broker"]["hostname"] == quorate_url
    assert "ok" in inspect.report()["w@test"]
    app.control.shutdown()
    assert worker.wait(GUARD_S) == 0
    assert quorate_client.work_queue("celery/queue/celery").size() == 0
    assert f"transport:   {quorate_url}" in capfd.readouterr().out


@pytest.mark.long("scenarios")
def test_a_worker_looks_for_its_neighbors_and_a_monitor_gets_its_events(
    app: Any, start: Start, capfd: pytest.CaptureFixture[str]
) -> None:
    seen: list[str] = []

    def begin(*_: Any, **__: Any) -> None:
        app.tasks["add"].delay(1, 2)
        start("w", "--pool=solo", "--task-events")

    def note(event: dict[str, Any]) -> None:
        seen.append(event["type"])
        receiver.should_stop = "task-succeeded" in seen

    with app.connection() as connection:
        receiver = app.events.Receiver(connection, handlers={"*": note}, routing_key="task.#")
        receiver.on_consume_ready = begin
        receiver.capture(timeout=GUARD_S)
    assert seen == ["task-received", "task-started", "task-succeeded"]
    assert "mingle: all alone" in capfd.readouterr().err


@pytest.mark.long("faults")
def test_the_tasks_of_a_killed_worker_run_elsewhere_while_a_node_is_down(
    app: Any, start: Start, quorate_client: quorate.blocking.Client, quorate_cluster: Cluster
) -> None:
    victim = start("victim", "--pool=threads", "--concurrency=2", "--without-mingle", session_timeout=2)
    sent = [app.tasks["gated"].delay(number) for number in range(12)]
    wait_until(lambda: quorate_client.counter("started").get() >= 2)
    victim.kill()
    quorate_cluster.nodes[0].kill()
    start("heir", "--concurrency=2", "--without-mingle")
    quorate_client.value("open").set(True)
    assert results(sent) == list(range(12))
    queue = quorate_client.work_queue("celery/queue/celery")
    wait_until(lambda: queue.size() == 0)
    assert queue.stats().completed == 12


@pytest.mark.long("faults")
def test_a_worker_that_loses_its_session_gets_its_unfinished_tasks_again(
    app: Any, start: Start, quorate_client: quorate.blocking.Client
) -> None:
    sent = [app.tasks["add"].delay(number, 0) for number in range(6)]
    app.tasks["lose_session"].apply_async(priority=9)
    start("w", "--pool=solo", "--without-mingle")
    assert results(sent) == list(range(6))
    wait_until(lambda: quorate_client.work_queue("celery/queue/celery").size() == 0)
    assert quorate_client.counter("started").get() == 1
    assert app.control.ping(["w@test"], timeout=GUARD_S) == [{"w@test": {"ok": "pong"}}]


if __name__ == "__main__":
    make_app(sys.argv[1], float(sys.argv[2])).worker_main(["worker", *sys.argv[3:]])

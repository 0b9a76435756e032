"""Celery's result backend under workers that are processes of their own. They load their tasks from here."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
from celery import Celery, chord, group, signals
from celery.exceptions import ChordError
from kombu.exceptions import EncodeError

import quorate.celery
from quorate.ops.integrations.clients import shared_client
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster

LONG = 2 * GUARD_S
BRIEF = {"session_timeout": 2}
"""The lock of a dead process is soon free. A live one that loses its session only runs a task again."""


def make_app(url: str) -> Any:
    app = Celery("results", broker=url, backend=url, set_as_current=False, fixups=[], task_acks_late=True)
    app.conf.update(broker_transport_options=BRIEF, result_backend_transport_options=BRIEF)

    @app.task(name="repeat", shared=False)
    def repeat(text: str, times: int = 1) -> str:
        return text * times

    @app.task(name="join", shared=False)
    def join(texts: list[str], is_deadly: bool = False) -> str:
        return "".join(texts)

    @app.task(name="report", bind=True, shared=False)
    def report(self: Any) -> str:
        self.update_state(state="PROGRESS", meta={"percent": 50})
        shared_client(url, BRIEF).map("notes").wait_for(["seen"])
        return "done"

    return app


@pytest.fixture
def app(quorate_url: str) -> Iterator[Any]:
    with make_app(quorate_url) as made:
        yield made
        made.pool.force_close_all()
    shared_client(quorate_url, BRIEF).close()


@contextmanager
def worker(url: str, pool: str, *settings: str) -> Iterator[None]:
    """Runs a worker, with the named settings turned on."""
    command = [sys.executable, "-m", "tests.integrations.test_celery_results_workers", url, pool, *settings]
    with subprocess.Popen(command, cwd=Path(__file__).parents[2], process_group=0) as process:
        try:
            yield
        finally:
            with suppress(ProcessLookupError):  # It has killed itself.
                os.killpg(process.pid, signal.SIGKILL)


def run_deadly_chord(app: Any, url: str) -> None:
    """Runs a chord whose last task's process dies just before it sends the body."""
    header = [app.tasks["repeat"].s(letter) for letter in "abc"]
    assert chord(header, app.tasks["join"].s(is_deadly=True))().get(LONG) == "abc"
    assert shared_client(url, BRIEF).map("notes").contains("died")


@pytest.mark.long("scenarios")
def test_a_caller_gets_progress_groups_and_the_failure_of_a_large_result(app: Any, quorate_url: str) -> None:
    repeat, notes = app.tasks["repeat"], shared_client(quorate_url, BRIEF).map("notes")
    with worker(quorate_url, "threads"):
        reporting = app.tasks["report"].delay()
        reporting.get(LONG, on_message=lambda meta: notes.put_if_absent("seen", meta["result"]))
        assert notes.get("seen") == {"percent": 50}
        assert group(repeat.s("x", times) for times in range(30))().get(LONG) == ["x" * n for n in range(30)]
        with pytest.raises(EncodeError, match=r"too large for Quorate.*object store"):
            repeat.delay("x", 65 << 20).get(LONG)
        body = chord([repeat.s("x"), repeat.s("x", 65 << 20)], app.tasks["join"].s())()
        with pytest.raises(ChordError, match="too large for Quorate"):
            app.AsyncResult(body.id).get(LONG)


@pytest.mark.long("faults")
def test_a_chord_ends_although_a_pool_process_dies_at_the_last_step(app: Any, quorate_url: str) -> None:
    with worker(quorate_url, "prefork"):
        run_deadly_chord(app, quorate_url)


@pytest.mark.long("faults")
@pytest.mark.parametrize("settings", [[], ["worker_deduplicate_successful_tasks"]], ids=["rerun", "skipped"])
def test_a_chord_ends_although_a_worker_dies_at_the_last_step(
    app: Any, quorate_url: str, settings: list[str]
) -> None:
    with worker(quorate_url, "solo", *settings), worker(quorate_url, "solo", *settings):
        run_deadly_chord(app, quorate_url)


@pytest.mark.long("scenarios")
def test_a_new_worker_drains_chains_at_a_quota(app: Any, quorate_url: str, quorate_namespace: str) -> None:
    repeat = app.tasks["repeat"]
    results = [(repeat.s("x") | repeat.s(2)).delay() for _ in range(20)]
    shared_client(quorate_url, BRIEF).admin("limits-set", quorate_namespace, "bytes", 1000)

    def is_refused() -> bool:
        try:
            shared_client(quorate_url, BRIEF).counter("probe").increment()
        except quorate.QuotaExceeded:
            return True
        return False

    wait_until(is_refused)
    with worker(quorate_url, "prefork"):
        assert [result.get(LONG) for result in results] == ["xx"] * 20
    assert is_refused()


def work(url: str, pool: str, *settings: str) -> None:
    def die_once(body: tuple[Any, dict[str, Any], Any], **_: Any) -> None:
        if body[1].get("is_deadly") and shared_client(url, BRIEF).map("notes").put_if_absent("died", True):
            os.kill(os.getpid(), signal.SIGKILL)

    signals.before_task_publish.connect(die_once)
    app = make_app(url)
    app.conf.update(dict.fromkeys(settings, True), worker_lost_wait=0.1, worker_enable_remote_control=False)
    alone = ["--without-mingle", "--without-gossip", "--without-heartbeat"]
    app.worker_main(["worker", f"--pool={pool}", "--concurrency=2", "--loglevel=info", *alone])


if __name__ == "__main__":
    work(*sys.argv[1:])

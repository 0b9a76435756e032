"""Each tool goes on when a cluster with new data takes the addresses of its own, as after `quorate dev`."""

from __future__ import annotations

import os
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final
from uuid import uuid4

import pytest
from apscheduler.events import EVENT_JOB_EXECUTED
from apscheduler.schedulers.background import BackgroundScheduler
from celery import chord

import quorate.blocking
import quorate.celery
from quorate import ClientClosed
from quorate.django import Cache
from quorate.ops.integrations.clients import shared_client
from quorate.testing import cluster
from tests.helpers.database_beat import APP, SCHEDULE, SETTINGS
from tests.helpers.devprocess import ROOT, free_port
from tests.helpers.waiting import GUARD_S, wait_until
from tests.integrations.systems import System

pytestmark = [pytest.mark.cluster, pytest.mark.long("scenarios")]

Check = Callable[[], object]
"""Fails unless a running tool works, in a cluster that it finds empty."""


class Development(System):
    """A cluster that restarts without its data."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        super().__init__(folder, stack)
        self._port, self._running = free_port(1), stack.enter_context(ExitStack())
        self.url = f"quorate://127.0.0.1:{self._port}/{uuid4().hex}"
        self.restart()
        stack.callback(lambda: shared_client(self.url, {}).close())

    def restart(self) -> None:
        self._running.close()
        self._running.enter_context(cluster(1, groups=2, port=self._port))

    def start(self, *arguments: str, **options: Any) -> None:
        process = self.stack.enter_context(subprocess.Popen([sys.executable, *arguments], **options))
        self.stack.callback(process.kill)


def cache(system: Development) -> Check:
    entries = Cache(system.url, {"OPTIONS": {"call_timeout": GUARD_S}})

    def check() -> None:
        assert entries.get_many(key for key in ["visits"]) == {}
        assert entries.add("visits", 1)
        assert entries.incr("visits") == 2

    return check


def job_store(system: Development) -> Check:
    """One scheduler only sleeps, and must hear of a job that another one adds."""
    runner, program, ran = BackgroundScheduler(), BackgroundScheduler(), threading.Semaphore(0)
    runner.add_listener(lambda _: ran.release(), EVENT_JOB_EXECUTED)
    for scheduler, options in ((runner, {"name": "runner"}), (program, {})):
        scheduler.add_jobstore("quorate", url=system.url, **options)
        system.stack.callback(lambda options=options: shared_client(system.url, options).close())
        scheduler.start(paused=scheduler is program)
        system.stack.callback(scheduler.shutdown)

    def check() -> None:
        now = datetime.now(UTC)
        program.add_job("builtins:int", "interval", days=1, next_run_time=now, misfire_grace_time=None)
        assert ran.acquire(timeout=GUARD_S)

    return check


def tasks(system: Development, pool: str = "prefork", **settings: Any) -> Check:
    app = system.app(**settings)
    system.worker("--without-mingle", "--pool", pool)
    echo = app.tasks["echo"]

    def check() -> None:
        assert echo.delay(1).get(GUARD_S) == 1
        if not settings:
            assert chord([echo.s(2), echo.s(3)], echo.s())().get(GUARD_S) == [2, 3]
        assert quorate.celery.waiting(app) == []
        wait_until(lambda: app.control.ping(limit=1))

    return check


def beat(system: Development) -> Check:
    """The entry ``daily`` is due at the start, and must not run again in a cluster that has no last runs."""
    app = system.app(result_expires=None)
    timetable = quorate.celery.Scheduler.timetable(app)
    before = (datetime.now(UTC) - timedelta(days=2)).timestamp()
    system.start(
        "-c",
        f"""if True:
        from datetime import UTC, datetime
        from tests.integrations.systems import make_app
        daily = {{"task": "echo", "schedule": 86_400, "last_run_at": datetime.fromtimestamp({before}, UTC)}}
        schedule = {{"daily": {{**daily, "args": [0], "options": {{"queue": "daily"}}}}}}
        make_app({{**{system.settings}, "beat_schedule": schedule}}).start(["beat", "-S", "quorate"])
    """,
        cwd=ROOT,
    )
    daily_runs = iter([1, 0, 0])

    def check() -> None:
        timetable.put("poll", "echo", every=0.2, args=[1])
        wait_until(lambda: timetable.client.work_queue("celery/queue/celery").size() > 1)
        assert timetable.client.work_queue("celery/queue/daily").size() == next(daily_runs)
        assert [run for run in timetable.missed() if run.reason != "skipped"] == []

    return check


def database_beat(system: Development) -> Check:
    pytest.importorskip("django_celery_beat")
    (system.folder / "settings.py").write_text(SETTINGS)
    (system.folder / "shop.py").write_text(APP.replace("memory://", system.url))
    variables = {**os.environ, "DJANGO_SETTINGS_MODULE": "settings"}
    subprocess.run([sys.executable, "-c", SCHEDULE], cwd=system.folder, env=variables, check=True)
    scheduler = "quorate.celery:DatabaseScheduler"
    system.start("-m", "celery", "-A", "shop", "beat", "-S", scheduler, cwd=system.folder, env=variables)

    def check() -> None:
        with quorate.blocking.connect(system.url) as client:
            wait_until(lambda: client.work_queue("celery/queue/celery").size())
            assert client.lock("celery beat").holder() is not None

    return check


TOOLS: Final[dict[str, Callable[[Development], Check]]] = {
    "cache": cache,
    "job store": job_store,
    "prefork worker": tasks,
    "threads worker": lambda system: tasks(system, "threads"),
    "rpc results": lambda system: tasks(system, "solo", result_backend="rpc://"),
    "beat": beat,
    "database beat": database_beat,
}


@pytest.fixture
def system(tmp_path: Path) -> Iterator[Development]:
    with ExitStack() as stack:
        yield Development(tmp_path, stack)


@pytest.mark.parametrize("tool", TOOLS)
def test_a_running_tool_goes_on_in_each_new_cluster(system: Development, tool: str) -> None:
    check = TOOLS[tool](system)
    check()
    for _ in range(2):
        system.restart()
        check()


def test_the_replaced_client_is_closed_and_threads_share_one_new_client(system: Development) -> None:
    entries, old = Cache(system.url, {}), shared_client(system.url, {})
    entries.set("visits", 1)
    system.restart()

    def client_after_a_call(_: int) -> object:
        assert entries.get("visits") is None
        return shared_client(system.url, {})

    with ThreadPoolExecutor(8) as threads:
        (new,) = set(threads.map(client_after_a_call, range(8)))
    assert new is not old
    with pytest.raises(ClientClosed, match="another cluster"):
        old.exists("visits")
    wait_until(lambda: not old._sessions.thread._thread.is_alive())


def test_a_task_that_runs_through_the_restart_returns_its_result_to_the_call_that_waits(
    system: Development,
) -> None:
    app = system.app(task_acks_late=True, worker_prefetch_multiplier=1)
    system.worker("--without-mingle", "--concurrency", "1")
    result = app.tasks["send_when_told"].delay()
    wait_until(lambda: "began" in system.ledger.read_text())
    with ThreadPoolExecutor(1) as thread:
        waiting = thread.submit(result.get, GUARD_S)
        system.restart()
        system.ledger.write_text("send")
        assert app.AsyncResult(waiting.result()).get(GUARD_S) == 1

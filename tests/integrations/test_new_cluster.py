"""No integration follows a cluster with new data that takes its addresses, as after `quorate dev`."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final
from uuid import uuid4

import pytest
from celery import chord
from kombu.exceptions import OperationalError

import quorate.blocking
import quorate.celery
from quorate import ClusterMismatch
from quorate.apscheduler import JobStore
from quorate.django import Cache, LockedCommand
from quorate.ops.integrations.celery.flower import Broker
from quorate.ops.integrations.clients import shared_client
from quorate.testing import cluster
from tests.helpers.devprocess import ROOT, free_port
from tests.helpers.waiting import GUARD_S, wait_until
from tests.integrations.database_beat import APP, SCHEDULE, SETTINGS
from tests.integrations.systems import System

pytestmark = [pytest.mark.cluster, pytest.mark.long("scenarios")]

REMEDY: Final = "restart the program"

Check = Callable[[], object]
"""Fails unless a tool, which has used the previous cluster, reports the mismatch and its remedy."""


class Development(System):
    """A cluster that restarts without its data."""

    def __init__(self, folder: Path, stack: ExitStack, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__(folder, stack)
        self.monkeypatch = monkeypatch
        self._port, self._running = free_port(1), stack.enter_context(ExitStack())
        self.url = f"quorate://127.0.0.1:{self._port}/{uuid4().hex}"
        self.restart()
        self.client = shared_client(self.url, {})
        stack.callback(self.client.close)

    def restart(self) -> None:
        self._running.close()
        self._running.enter_context(cluster(1, groups=2, port=self._port))

    def start(self, *arguments: str, **options: Any) -> Any:
        """Starts Python. The process's ``log`` is a path."""
        log = self.folder / uuid4().hex
        with log.open("wb") as out:
            process: Any = subprocess.Popen([sys.executable, *arguments], stdout=out, stderr=out, **options)
        process.log = log
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process


def raises(*calls: Callable[[], object]) -> Check:
    """Makes each call now. In the new cluster, each must raise every time."""

    def has_noticed() -> bool:
        try:
            with suppress(TimeoutError, OperationalError):  # The outage may not be over for the client.
                calls[0]()
        except ClusterMismatch:
            return True
        return False

    def check() -> None:
        wait_until(has_noticed)
        for call in calls * 2:
            with pytest.raises(ClusterMismatch, match=REMEDY):
                call()

    for call in calls:
        call()
    return check


def exits(*processes: Any) -> Check:
    def check() -> None:
        for process in processes:
            wait_until(lambda process=process: process.poll() is not None, state=process.log.read_text)
            assert (process.returncode, REMEDY in process.log.read_text()) == (1, True)

    return check


def cache(system: Development, **options: Any) -> Check:
    entries = Cache(system.url, {"OPTIONS": {"call_timeout": GUARD_S, **options}})
    return raises(partial(entries.set, "visits", 1), partial(entries.get, "visits"), entries.clear)


def locked_command(system: Development) -> Check:
    class Command(LockedCommand):
        def handle(self, **options: Any) -> None:
            """Only takes the lock."""

    settings = SimpleNamespace(QUORATE_URL=system.url)
    system.monkeypatch.setattr("quorate.ops.integrations.django.settings", settings)
    return raises(partial(Command().execute, force_color=False, no_color=True, skip_checks=True))


def job_store(system: Development) -> Check:
    store = JobStore(system.url)
    return raises(store.get_all_jobs, partial(store.lookup_job, "report"), store.remove_all_jobs)


def sleeping_scheduler(system: Development) -> Check:
    """It belongs to a program that has other work, so it logs an error, and does not exit."""
    program = f"""if True:
        import logging
        from apscheduler.schedulers.blocking import BlockingScheduler
        logging.basicConfig(level=logging.ERROR)
        scheduler = BlockingScheduler()
        scheduler.add_jobstore("quorate", url={system.url!r})
        scheduler.add_job(print, args=["ran"], kwargs={{"flush": True}}, misfire_grace_time=None)
        scheduler.start()
    """
    log = system.start("-c", program).log
    wait_until(lambda: "ran" in log.read_text(), state=log.read_text)
    return lambda: wait_until(lambda: REMEDY in log.read_text(), state=log.read_text)


def sender(system: Development) -> Check:
    app = system.app()
    echo = app.tasks["echo"]
    return raises(
        partial(echo.delay, 1),
        partial(echo.apply_async, [1], countdown=3600),
        chord([echo.s(2), echo.s(3)], echo.s()),
        partial(app.control.ping, timeout=0.01),
        partial(quorate.celery.waiting, app),
        lambda: app.connection_for_write().ensure_connection().release(),
    )


def results(system: Development) -> Check:
    result = system.app().AsyncResult("unfinished")
    return raises(lambda: result.state, result.forget)


def waiting_call(system: Development, **settings: Any) -> Check:
    app = system.app(**settings)
    thread = system.stack.enter_context(ThreadPoolExecutor(1))
    waits: list[None] = []
    waiting = thread.submit(
        lambda: app.tasks["echo"].delay(1).get(GUARD_S, on_interval=lambda: waits.append(None))
    )
    wait_until(lambda: waits)

    def check() -> None:
        with pytest.raises(ClusterMismatch, match=REMEDY):
            waiting.result()

    return check


def timetable(system: Development) -> Check:
    entries = quorate.celery.Scheduler.timetable(system.app())
    return raises(partial(entries.put, "poll", "echo", every=60), entries.entries, entries.missed)


def flower(system: Development) -> Check:
    broker = Broker(system.url, {})
    return raises(lambda: asyncio.run(broker.queues(["celery"])))


def worker(system: Development, pool: str) -> Check:
    app = system.app()
    process = system.worker("--without-mingle", "--pool", pool)
    assert app.tasks["echo"].delay(1).get(GUARD_S) == 1
    return exits(process)


def busy_worker(system: Development) -> Check:
    """Its task sends another task after the restart."""
    app = system.app(task_acks_late=True, worker_prefetch_multiplier=1)
    process = system.worker("--without-mingle", "--concurrency", "1")
    app.tasks["send_when_told"].delay()
    wait_until(lambda: "began" in system.ledger.read_text())

    def check() -> None:
        system.ledger.write_text("send")
        exits(process)()

    return check


def start_beats(system: Development, *arguments: str, **options: Any) -> Check:
    """One beat sends, and one waits for the lock."""
    beats = [system.start(*arguments, **options) for _ in range(2)]
    wait_until(lambda: system.client.lock("celery beat").waiting(), state=beats[0].log.read_text)
    wait_until(system.client.work_queue("celery/queue/celery").size)
    return exits(*beats)


def beat(system: Development) -> Check:
    system.app(beat_schedule={"poll": {"task": "echo", "schedule": 0.2, "args": [0]}})
    program = f"""if True:
        from tests.integrations.systems import make_app
        make_app({system.settings}).start(["beat", "-S", "quorate"])
    """
    return start_beats(system, "-c", program, cwd=ROOT)


def database_beat(system: Development) -> Check:
    pytest.importorskip("django_celery_beat")
    (system.folder / "settings.py").write_text(SETTINGS)
    (system.folder / "shop.py").write_text(APP.replace("memory://", system.url))
    options: dict[str, Any] = {
        "cwd": system.folder,
        "env": os.environ | {"DJANGO_SETTINGS_MODULE": "settings"},
    }
    subprocess.run([sys.executable, "-c", SCHEDULE], **options, check=True)
    scheduler = "quorate.celery:DatabaseScheduler"
    return start_beats(system, "-m", "celery", "-A", "shop", "beat", "-S", scheduler, **options)


TOOLS: Final[dict[str, Callable[[Development], Check]]] = {
    "cache": cache,
    "cache with outage_is_miss": partial(cache, outage_is_miss=True),
    "locked command": locked_command,
    "job store": job_store,
    "sleeping scheduler": sleeping_scheduler,
    "sender": sender,
    "results": results,
    "waiting for a result": waiting_call,
    "waiting for an rpc result": partial(waiting_call, result_backend="rpc://"),
    "timetable": timetable,
    "flower": flower,
    "prefork worker": partial(worker, pool="prefork"),
    "threads worker": partial(worker, pool="threads"),
    "solo worker": partial(worker, pool="solo"),
    "busy worker": busy_worker,
    "beat": beat,
    "database beat": database_beat,
}


@pytest.fixture
def system(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Development]:
    with ExitStack() as stack:
        yield Development(tmp_path, stack, monkeypatch)


@pytest.mark.parametrize("tool", TOOLS)
def test_a_running_tool_reports_a_new_cluster_and_leaves_it_empty(system: Development, tool: str) -> None:
    check = TOOLS[tool](system)
    system.restart()
    check()
    with quorate.blocking.connect(system.url) as client:
        assert list(client.primitives()) == []

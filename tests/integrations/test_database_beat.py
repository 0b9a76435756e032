"""Several beats on the schedules of django-celery-beat, each a process of its own."""

from __future__ import annotations

import os
import subprocess
import sys
from contextlib import ExitStack
from itertools import pairwise
from pathlib import Path

import pytest

from quorate.blocking import Client
from tests.helpers.waiting import GUARD_S, wait_until
from tests.integrations.database_beat import APP, SCHEDULE, SETTINGS

pytestmark = [pytest.mark.cluster, pytest.mark.long("scenarios")]

CHANGE = """
import django; django.setup()
from django.utils.timezone import now
from django_celery_beat.models import PeriodicTasks
assert PeriodicTasks.objects.update(last_update=now())
"""
"""Makes each beat read the schedules again. ``update_changed()`` would read first, and SQLite then refuses
the write at once if a beat is writing."""


def test_one_of_several_beats_sends_and_no_run_is_sent_twice(
    quorate_url: str, quorate_client: Client, tmp_path: Path
) -> None:
    pytest.importorskip("django_celery_beat")
    (tmp_path / "settings.py").write_text(SETTINGS)
    (tmp_path / "shop.py").write_text(APP)
    (tmp_path / "sent").touch()
    variables = {**os.environ, "DJANGO_SETTINGS_MODULE": "settings", "QUORATE_URL": quorate_url}
    subprocess.run([sys.executable, "-c", SCHEDULE], cwd=tmp_path, env=variables, check=True)
    command = [sys.executable, "-m", "celery", "-A", "shop", "beat", "-S", "quorate.celery:DatabaseScheduler"]

    def sent() -> list[tuple[int, ...]]:
        return [tuple(map(int, line.split())) for line in (tmp_path / "sent").read_text().split("\n")[:-1]]

    with ExitStack() as stack:
        beats = {}
        for _ in range(3):
            beat = stack.enter_context(subprocess.Popen(command, cwd=tmp_path, env=variables))
            stack.callback(beat.kill)
            beats[beat.pid] = beat
        wait_until(lambda: quorate_client.lock("celery beat").waiting() == 2)
        for end in ("kill", "terminate", "terminate"):
            wait_until(lambda: len(runs := sent()) > 2 and runs[-3][0] in beats)
            subprocess.run([sys.executable, "-c", CHANGE], cwd=tmp_path, env=variables, check=True)
            sender = beats.pop(sent()[-1][0])
            getattr(sender, end)()
            sender.wait(GUARD_S)
    assert all(before[1] < after[1] for before, after in pairwise(sent()))
    assert all(after[2] - before[2] >= 199 for before, after in pairwise(sent())), "each was due"


def test_the_beat_of_another_app_exits(quorate_url: str, quorate_client: Client, tmp_path: Path) -> None:
    pytest.importorskip("django_celery_beat")
    quorate_client.kv("celery beat runs").put("app", "blog")
    (tmp_path / "settings.py").write_text(SETTINGS)
    (tmp_path / "shop.py").write_text(APP)
    variables = {**os.environ, "DJANGO_SETTINGS_MODULE": "settings", "QUORATE_URL": quorate_url}
    subprocess.run([sys.executable, "-c", SCHEDULE], cwd=tmp_path, env=variables, check=True)
    command = [sys.executable, "-m", "celery", "-A", "shop", "beat", "-S", "quorate.celery:DatabaseScheduler"]
    done = subprocess.run(
        command, cwd=tmp_path, env=variables, capture_output=True, text=True, timeout=GUARD_S, check=False
    )
    assert done.returncode == 1 and "belongs to the app 'blog', not 'shop'" in done.stdout + done.stderr


UNANSWERED = """
import celery, amqp.exceptions, kombu.transport.memory, pathlib, quorate.celery
app = celery.Celery("shop", broker="memory://")
app.conf.update(result_expires=None, beat_max_loop_interval=0.1)
app.conf.beat_schedule = {"poll": {"task": "shop.poll", "schedule": 1}}

def put(channel, queue, message, **_):
    is_first = not pathlib.Path("sent").read_text()
    with open("sent", "a") as sent:
        print(message["headers"]["id"], file=sent)
    if is_first:
        raise amqp.exceptions.RecoverableConnectionError("the broker has the message, but its answer is lost")

kombu.transport.memory.Channel._put = put
"""


@pytest.mark.parametrize("scheduler", ["Scheduler", "DatabaseScheduler"])
def test_a_run_whose_answer_is_lost_is_not_sent_again(
    quorate_url: str, tmp_path: Path, scheduler: str
) -> None:
    pytest.importorskip("django_celery_beat")
    (tmp_path / "settings.py").write_text(SETTINGS)
    (tmp_path / "shop.py").write_text(UNANSWERED)
    (sent := tmp_path / "sent").touch()
    variables = {**os.environ, "DJANGO_SETTINGS_MODULE": "settings", "QUORATE_URL": quorate_url}
    subprocess.run([sys.executable, "-c", SCHEDULE], cwd=tmp_path, env=variables, check=True)
    command = [sys.executable, "-m", "celery", "-A", "shop", "beat", "-S", f"quorate.celery:{scheduler}"]
    with subprocess.Popen(command, cwd=tmp_path, env=variables) as beat:
        try:
            wait_until(lambda: sent.read_text().count("\n") >= 3)
        finally:
            beat.kill()
    tasks = sent.read_text().split()
    assert len(set(tasks)) == len(tasks)

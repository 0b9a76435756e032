"""A task that always fails uses up its attempts, and does not keep the tasks after it from running.

The table has each client, each form of a worker, and each way to fail. One process runs all workers of a
client, each on a queue of its own. Celery's rows are in tests/integrations.
"""

from __future__ import annotations

import os
import shlex
import signal
import subprocess
import sys
from contextlib import ExitStack
from functools import cache

import pytest

import quorate.blocking
import quorate.testing
from tests.helpers.devprocess import ROOT, environment, loaded_command
from tests.helpers.waiting import wait_until
from tests.languages.histories.programs import needs_go
from tests.languages.jvm import java, needs_java

pytestmark = pytest.mark.cluster
PROGRAMS = ROOT / "tests" / "languages" / "workers"
LONG = pytest.mark.long("languages")
MARKS = {"go": [needs_go, LONG], "java": [needs_java, LONG]}
WORKERS = {
    "asyncio": [
        "block error",
        "block timeout",
        "block helper",
        "block late-helper",
        "take fail",
        "batch fail",
    ],
    "trio": ["block error", "block timeout", "take fail", "batch fail"],
    "threads": ["block error", "block helper", "take fail"],
    "shell": ["run exit"],
    "go": ["serve error", "serve panic", "serve unreadable", "serve limit", "loop error"],
    "java": ["work error", "work unreadable", "take error"],
}
ATTEMPTS = (0, 2)
"""0: no limit."""
LEFT_OPEN = "open error 0"
"""The queue of a worker in Go or Java that neither completes nor fails a bad task."""


def command_of(kind, folder):
    if kind == "java":
        return java(PROGRAMS / "QueueWorkers.java")
    if kind == "go":
        build = ["go", "build", "-o", folder / "main", PROGRAMS / "main.go"]
        subprocess.run(build, cwd=ROOT / "router" / "languages" / "go", check=True)
        return [folder / "main"]
    if kind == "shell":
        run = (
            f"""{shlex.join(loaded_command())} work-queue run "$name" -- sh -c 'test $QUORATE_TASK != bad'"""
        )
        return ["sh", "-c", f"for name; do while :; do {run}; done & done; wait", "sh"]
    return [sys.executable, "-P", PROGRAMS / "worker.py", kind]


@pytest.fixture(scope="module")
def started(tmp_path_factory):
    """Fills the queues of a client, and starts its workers. Returns a client and the workers' log."""

    @cache
    def start(kind):
        client = stack.enter_context(quorate.blocking.connect(cluster.url, namespace=kind))
        names = [f"{worker} {attempts}" for worker in WORKERS[kind] for attempts in ATTEMPTS]
        names += [LEFT_OPEN] if kind in MARKS else []
        for name in names:
            client.work_queue(name, attempts=int(name.split()[2]) or None).submit_many(["bad", 17])
        folder = tmp_path_factory.mktemp(kind)
        env = environment(QUORATE_URL=f"{cluster.grpc_url if kind in MARKS else cluster.url}/{kind}")
        with (folder / "log").open("w") as log:
            command = [*command_of(kind, folder), *names]
            process = stack.enter_context(subprocess.Popen(command, env=env, stderr=log, process_group=0))
        stack.callback(os.killpg, process.pid, signal.SIGKILL)
        return client, folder / "log"

    with quorate.testing.cluster(1, groups=1, grpc=True) as cluster, ExitStack() as stack:
        yield start


@pytest.mark.parametrize("attempts", ATTEMPTS)
@pytest.mark.parametrize(
    ("kind", "worker"),
    [
        pytest.param(kind, one, marks=MARKS.get(kind, ()))
        for kind, workers in WORKERS.items()
        for one in workers
    ],
)
def test_a_task_that_always_fails_uses_its_attempts_and_lets_the_next_one_run(
    started, kind, worker, attempts
):
    client, log = started(kind)
    jobs = client.work_queue(f"{worker} {attempts}")
    wait_until(lambda: jobs.stats().completed, state=log.read_text)
    if attempts:
        (dead,) = wait_until(lambda: list(jobs.dead_letters()), state=log.read_text)
        assert (dead.value, dead.attempts) == ("bad", attempts)
    else:
        wait_until(lambda: jobs.get(1).attempts > 1, state=log.read_text)
    jobs.clear()


@pytest.mark.parametrize("kind", [pytest.param(kind, marks=marks) for kind, marks in MARKS.items()])
def test_a_worker_that_keeps_returning_a_task_is_warned(started, kind):
    client, log = started(kind)
    wait_until(lambda: "to the head of its queue" in log.read_text(), state=log.read_text)
    assert client.work_queue(LEFT_OPEN).get(1).attempts <= 1
    client.work_queue(LEFT_OPEN).clear()

"""A day of deployments in minutes: workers, beats and callers come and go, each with names of its own.

    python -m tests.integrations.deployments --minutes 10

Half of them are killed. Afterwards one worker and one beat stay, and the cluster must return to the
primitives and keys that it had with these alone. That takes up to six more minutes.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import quorate.testing
from quorate.blocking import Client
from tests.helpers.waiting import wait_until

APP = """
import os, sys, quorate.celery
from celery import Celery
from kombu import Queue
from kombu.common import Broadcast

URL, RELEASE = os.environ["QUORATE_URL"], os.environ["RELEASE"]
app = Celery("shop", broker=URL, backend="rpc://" if RELEASE[-1] in "0123" else URL)
app.conf.update(
    result_expires=86_400 if RELEASE[-1] in "0123" else 20, worker_direct=True, worker_send_task_events=True,
    task_queues=[Queue("celery"), Broadcast("news")],
    beat_schedule={f"poll {RELEASE}": {"task": "echo", "args": [1], "schedule": 3600}},
)

@app.task(name="echo")
def echo(value):
    return value

if __name__ == "__main__":
    app.control.ping(timeout=0.2)
    echo.apply_async([1], exchange="news", routing_key="all", ignore_result=True)
    echo.apply_async([2], countdown=86_400).revoke()
    echo.delay(3).get(120)
    for _ in range(3):
        echo.delay("x" * (2 << 20))
        print(flush=True)
"""
SETTLE_S = 400


def census(client: Client) -> dict[str, int]:
    """The number of keys or tasks of each primitive. Logs are bounded by their age, and count as empty."""
    counts = {}
    for found in client.primitives():
        if found.type not in ("lock", "log"):
            counts[found.name] = client.open(found.type, found.name).size()
        else:
            counts[found.name] = 0
    return counts


def total(counts: dict[str, int]) -> str:
    return f"{len(counts)} primitives, {sum(counts.values())} keys"


class Deployment:
    """A worker and a beat of one release."""

    def __init__(self, folder: Path, url: str, release: int, stack: ExitStack) -> None:
        self._options = {"cwd": folder, "env": {**os.environ, "QUORATE_URL": url, "RELEASE": str(release)}}
        self.processes: list[subprocess.Popen[bytes]] = []
        stack.callback(self.end, signal.SIGKILL)
        log, celery = folder / f"{release}.log", ("-m", "celery", "-A", "shop")
        with log.open("wb") as out:
            self._start(*celery, "worker", "-Psolo", "-linfo", f"-nw{release}", stdout=out, stderr=out)
            self._start(*celery, "beat", "-S", "quorate", stdout=out, stderr=out)
        wait_until(lambda: " ready." in log.read_text(), 120, log.read_text)

    def _start(self, *arguments: str, **streams: object) -> subprocess.Popen[bytes]:
        self.processes.append(subprocess.Popen([sys.executable, *arguments], **self._options, **streams))
        return self.processes[-1]

    def call(self, *, is_killed: bool) -> None:
        """Runs a program that sends tasks. It is killed while it sends a large one."""
        with self._start("shop.py", stdout=subprocess.PIPE) as caller:
            if not caller.stdout.readline():
                raise SystemExit("a caller has failed")
            if is_killed:
                time.sleep(0.05)
                caller.kill()
            caller.communicate()

    def end(self, how: int) -> None:
        for process in self.processes:
            process.send_signal(how)
        for process in self.processes:
            process.wait(120)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--minutes", type=float, default=10.0, help="how long they go on (default: 10)")
    parser.add_argument("--count", type=int, default=48, help="at most so many deployments (default: 48)")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (folder / "shop.py").write_text(APP)
        cluster = stack.enter_context(quorate.testing.cluster(1))
        client = stack.enter_context(cluster.blocking_client())
        running = Deployment(folder, cluster.url, 9, stack)
        wait_until(lambda: census(client).get("celery beat runs", 0) > 2)
        before, end = census(client), time.monotonic() + 60 * options.minutes
        print(f"before: {total(before)}", flush=True)
        count = 0
        while count < options.count and time.monotonic() < end:
            count += 1
            former, running = running, Deployment(folder, cluster.url, 9 + count, stack)
            former.end(signal.SIGKILL if count % 2 else signal.SIGTERM)
            running.call(is_killed=count % 4 > 1)
        print(f"after {count} deployments: {total(census(client))}", flush=True)

        def is_as_before() -> bool:
            now = census(client)
            queues = [sum("/queue/" in name for name in one) for one in (before, now)]
            return sum(now.values()) <= sum(before.values()) and queues[1] <= queues[0] + 1

        end = time.monotonic() + SETTLE_S
        while not is_as_before() and time.monotonic() < end:
            time.sleep(5)
        after = census(client)
        print(f"in the end: {total(after)}", json.dumps(before), json.dumps(after), sep="\n")
        return int(not is_as_before())


if __name__ == "__main__":
    sys.exit(main())

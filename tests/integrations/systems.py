"""A Quorate cluster or a Redis server behind one interface, and a Celery app that runs on either.

python -m tests.integrations.systems worker …      # the variable SHOP has the app's settings as JSON
"""

from __future__ import annotations

import ctypes
import json
import os
import signal
import socket
import subprocess
import sys
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from celery import Celery
from celery.bin.celery import celery as celery_command
from celery.exceptions import Reject

import quorate.celery  # noqa: F401
from quorate.ops.integrations.clients import shared_client
from quorate.testing import Cluster
from tests.helpers.devprocess import ROOT, free_port
from tests.helpers.waiting import GUARD_S, wait_until


def make_app(settings: dict[str, Any]) -> Any:
    app = Celery("shop", set_as_current=False, fixups=[])
    app.conf.update(settings)

    def note(text: str) -> None:
        with open(settings["ledger"], "a") as ledger:
            ledger.write(f"{text}\n")

    @app.task(name="echo", shared=False)
    def echo(value: Any) -> Any:
        return value

    @app.task(name="take_time", shared=False)
    def take_time(seconds: float) -> float:
        time.sleep(seconds)
        return seconds

    @app.task(name="fan_out", shared=False)
    def fan_out(count: int) -> None:
        fan_out.request.children.extend(app.AsyncResult(f"{number:036}") for number in range(count))

    @app.task(name="hold_the_gil", shared=False)
    def hold_the_gil(seconds: int) -> None:
        note("began")
        ctypes.PyDLL(None).sleep(seconds)

    @app.task(name="send_when_told", shared=False)
    def send_when_told() -> Any:
        app.AsyncResult("any").ready()  # The pool's process has its own client, which connects now.
        note("began")
        wait_until(lambda: "send" in Path(settings["ledger"]).read_text())
        return echo.delay(1).id

    @app.task(name="note", shared=False)
    def note_task(text: str) -> None:
        note(text)

    @app.task(name="fail", shared=False)
    def fail(how: str) -> None:
        if how == "dies":
            os.kill(os.getpid(), signal.SIGKILL)
        raise KeyError(how) if how == "raises" else Reject(how, requeue=how == "requeues")

    @app.task(name="kill_worker", shared=False)
    def kill_worker() -> None:
        os.killpg(0, signal.SIGKILL)

    return app


class System:
    """Where the tools keep their data. Subclasses can be taken down and brought back."""

    url: str
    cache: dict[str, Any]
    """An item of Django's ``CACHES``."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder, self.stack = folder, stack
        self.ledger = folder / "ledger"
        self.ledger.touch()
        self.settings: dict[str, Any] = {}

    def app(self, **settings: Any) -> Any:
        """Returns an app. Later workers have its settings."""
        urls = {"broker_url": self.url, "result_backend": self.url, "ledger": str(self.ledger)}
        self.settings = {**urls, "broker_connection_timeout": GUARD_S, **self.settings, **settings}
        return self.stack.enter_context(make_app(self.settings))

    def worker(self, *options: str) -> subprocess.Popen[bytes]:
        """Starts a worker, and waits until it is ready. Its ``log`` is a path."""
        log = self.folder / f"worker{len(list(self.folder.glob('worker*')))}.log"
        command = [sys.executable, "-m", __name__, "worker", "-linfo", "-c2", "-n", log.stem, *options]
        with log.open("wb") as out:
            variables = {**os.environ, "SHOP": json.dumps(self.settings)}
            worker: Any = subprocess.Popen(
                command, cwd=ROOT, env=variables, stdout=out, stderr=out, process_group=0
            )
        worker.log = log
        self.stack.callback(_end, worker)
        wait_until(lambda: " ready." in log.read_text(), state=log.read_text)
        return worker


def _end(worker: Any) -> None:
    with suppress(ProcessLookupError):
        os.killpg(worker.pid, signal.SIGKILL)
    worker.wait()
    print(worker.log.read_text()[-5000:])  # for the report of a test that fails


class Quorate(System):
    def __init__(self, folder: Path, stack: ExitStack, cluster: Cluster, url: str) -> None:
        super().__init__(folder, stack)
        self.cluster, self.url = cluster, url
        self.cache = {"BACKEND": "quorate.django.Cache", "LOCATION": url, "OPTIONS": {"call_timeout": 600}}
        self.client = stack.enter_context(shared_client(url, {}))
        stack.callback(self.bring_back)

    def set_session_timeout(self, seconds: float) -> None:
        self.settings["broker_transport_options"] = options = {"session_timeout": seconds}
        self.stack.enter_context(shared_client(self.url, options))

    def take_down(self) -> None:
        self.cluster.kill()

    def bring_back(self) -> None:
        self.cluster.heal().wait()

    def unfinished(self) -> int:
        """How many messages of the default queue may still be delivered."""
        return self.client.work_queue("celery/queue/celery").size()


class Redis(System):
    def __init__(self, folder: Path, stack: ExitStack) -> None:
        super().__init__(folder, stack)
        self.port = free_port(1)
        self.url = f"redis://127.0.0.1:{self.port}"
        self.cache = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": self.url}
        self.bring_back()
        stack.callback(self.take_down)

    def set_session_timeout(self, seconds: float) -> None:
        """Redis has none."""

    def take_down(self) -> None:
        self.server.kill()
        self.server.wait()

    def bring_back(self) -> None:
        options = ["--bind", "127.0.0.1", "--port", str(self.port), "--appendonly", "yes"]
        options += ["--appendfsync", "always"]  # Otherwise a kill can lose writes while the disk is busy.
        self.server = subprocess.Popen(["redis-server", *options], cwd=self.folder, stdout=subprocess.DEVNULL)
        wait_until(self._answers)

    def _answers(self) -> bool:
        with suppress(OSError), socket.create_connection(("127.0.0.1", self.port)) as link:
            link.sendall(b"PING\r\n")
            return link.recv(5) == b"+PONG"
        return False

    def unfinished(self) -> int:
        import redis

        with redis.Redis(port=self.port) as client:
            return int(client.llen("celery") + client.hlen("unacked"))


if __name__ == "__main__":
    shop = make_app(json.loads(os.environ["SHOP"]))
    celery_command(["-A", "__main__:shop", *sys.argv[1:]])  # `worker_main` would discard the exit code.

"""Runs Celery's integration suite with Quorate as broker and result backend.

    python -m tests.integrations.celery_suite [arguments of pytest, such as -k chord]

Tasks of the suite note what they did in Redis, so the command starts a Redis server on a free loopback port.
"""

from __future__ import annotations

import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.etcd.installing import provide
from tests.helpers.waiting import wait_until
from tests.integrations.suites import Suite

LEFT_OUT = {
    "test_backend.py": "tests Azure's backend",
    "test_cache_backend.py": "tests Memcached's backend",
    "test_database_backend.py": "tests SQLAlchemy's backend",
    "test_events_state_memory_leak.py": "has a broker and a backend in memory",
    "test_mem_leak_in_exception_handling.py": "has a broker and a backend in memory",
    "test_redis_backend.py": "tests Redis' backend",
    "test_request_backend_down.py": "tests Redis' backend, at a fixed port",
    "test_tasks.py::test_task_redis_result_backend": "counts Redis' channels",
    "test_canvas.py::test_chord::test_redis_subscribed_channels_leak": "counts Redis' channels",
    "test_worker.py::test_run_worker": "tests AMQP, at a fixed host",
}
"""Tests that do not use the broker and backend under test, and why."""

FAILING = {
    "test_chord.test_chord_on_error": "at its end it reads the keys of Redis' backend from Redis",
    "test_chord.test_error_propagates_from_chord": "Celery's issue 6437; it fails with Redis, too",
    "test_chord.test_generator": "a header that is a generator runs to its end before its first task is sent",
    "test_concurrency_auto_sizes_prefork_pool": "its worker has no app that imports quorate.celery",
    "test_pidbox_reset_after_repeated_control_errors": "an earlier test's worker forbids get(); passes alone",
    "test_chord.test_mutable_errback_called_by_chord_from_group_fail_multiple_on_body_failure": (
        "on a slow computer: it gives 42 errbacks some 2 s, and passes if it waits for each"
    ),
    **dict.fromkeys(
        ("test_trace_log_arguments.test_task_success", "test_trace_log_arguments.test_task_failed"),
        "on a busy computer: it gives the worker 10 ms to log a result that the caller has already",
    ),
}

CONFTEST = """

import sys
from functools import partial
from pathlib import Path
from unittest.mock import patch

import quorate.celery
from celery.app.control import Inspect


def refuse_other_addresses(event, arguments, allowed=os.environ["ALLOWED_ADDRESSES"].split(",")):
    if event == "socket.connect" and isinstance(arguments[1], tuple):
        host, port = arguments[1][:2]
        if f"{host}:{port}" not in allowed:
            raise PermissionError(f"the suite must not connect to {host}:{port}")


sys.addaudithook(refuse_other_addresses)

# After each test the suite asks its one worker whether it is idle. It need not wait for further answers.
wait_until_idle = Manager.wait_until_idle


def wait_for_one_worker(manager):
    with patch.object(manager.app.control, "inspect", partial(Inspect, app=manager.app, limit=1, timeout=10)):
        wait_until_idle(manager)


Manager.wait_until_idle = wait_for_one_worker

# Many tests ask for Redis as the backend, because their tasks take notes there. They run with Quorate, too.
for name in ("test_canvas.py", "test_group_chains.py", "test_tasks.py"):
    file = Path(__file__).with_name(name)
    if file.exists():
        gate = r"(if not [a-z.]*result_backend.startswith[(]+.)redis"
        file.write_text(re.sub(gate, r"\\1quorate", file.read_text()))
"""

SUITE = Suite(
    "celery",
    tests=[
        "t/integration",
        *(f"--{'deselect' if '::' in name else 'ignore'}=t/integration/{name}" for name in LEFT_OUT),
    ],
    needs=["pytest-rerunfailures", "pytest-timeout", "pydantic", "redis"],
    plugins=["celery.contrib.pytest", "pytest_rerunfailures", "pytest_timeout"],
    files={"t/integration/conftest.py": CONFTEST},
    failing=FAILING,
)


@contextmanager
def redis_server() -> Iterator[int]:
    """Runs a Redis server that keeps nothing on disk. Yields its port."""
    provide(["redis-server"], ["redis-server"])
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with tempfile.TemporaryDirectory(prefix="redis-") as folder:
        log = Path(folder) / "redis.log"
        log.touch()
        options = ["--bind", "127.0.0.1", "--port", str(port), "--save", "", "--logfile", str(log)]
        with subprocess.Popen(["redis-server", *options], cwd=folder) as server:
            try:
                wait_until(lambda: "Ready to accept" in log.read_text(), state=log.read_text)
                yield port
            finally:
                server.terminate()


def main() -> int:
    """Runs the suite, and returns the exit code."""
    with redis_server() as port:
        return SUITE.run(
            lambda cluster: {
                "TEST_BROKER": cluster.url,
                "TEST_BACKEND": cluster.url,
                "WORKER_LOGLEVEL": "INFO",
                "REDIS_HOST": "127.0.0.1",
                "REDIS_PORT": str(port),
                "ALLOWED_ADDRESSES": f"127.0.0.1:{port},{cluster.url.partition('://')[2]}",
            },
            sys.argv[1:],
        )


if __name__ == "__main__":
    sys.exit(main())

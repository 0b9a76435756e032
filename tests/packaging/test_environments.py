"""The blocking client runs under tools that keep threads real, and refuses those that do not."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.helpers.devprocess import CODE, environment, free_port
from tests.helpers.steady import steady_cluster
from tests.helpers.waiting import GUARD_S

pytestmark = [pytest.mark.cluster, pytest.mark.long("pythons")]

PROGRAM = """
import quorate.blocking
with quorate.blocking.connect() as client, client.lock("under a tool") as grant:
    print("the lock is", grant.state, flush=True)
"""
PYDEVD = """
import pydevd, socket
editor = socket.create_server(("127.0.0.1", 0))
pydevd.settrace("127.0.0.1", port=editor.getsockname()[1], suspend=False, wait_for_ready_to_run=False)
"""
TRACED = """
import quorate.blocking
from opentelemetry import trace
from opentelemetry.instrumentation.threading import ThreadingInstrumentor
from opentelemetry.sdk.trace import SpanProcessor, TracerProvider

class Printer(SpanProcessor):
    def on_start(self, span, parent_context=None):
        print(span.name)

provider = TracerProvider()
provider.add_span_processor(Printer())
trace.set_tracer_provider(provider)
ThreadingInstrumentor().instrument()
with quorate.blocking.connect(tracing=0) as client:
    counter = client.counter("traced")
    with trace.get_tracer("test").start_as_current_span("request"):
        counter.add(1)
    counter.get()
    client.submit(counter.get).result()
"""
UWSGI = "import pyuwsgi; pyuwsgi.run(['--socket', 'socket', '--need-app', '--wsgi-file', 'program.py'])"
PREFORKED = """
import os, signal, uwsgi, quorate.blocking

client = quorate.blocking.connect(os.environ["QUORATE_URL"].replace("127.0.0.1", "localhost"))
forks = client.counter("forks")
forks.set(0)

def application(environ, start_response):
    pass

def count_the_fork():
    if forks.increment() == 3:
        print("all workers have connected", flush=True)
        os.kill(uwsgi.masterpid(), signal.SIGINT)

uwsgi.post_fork_hook = count_the_fork
"""


@pytest.fixture(scope="module")
def node():
    with steady_cluster(1) as running:
        yield running


@pytest.fixture
def run(node, tmp_path):
    """Installs packages, and runs ``program.py`` with them. Returns its output and its errors."""

    def run(packages, program, *arguments):
        tools = tmp_path / "tools"
        pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", "--target", tools]
        subprocess.run([*pip, *packages.split()], check=True)
        (tmp_path / "program.py").write_text(program)
        done = subprocess.run(
            [sys.executable, *(arguments or ["program.py"])],
            cwd=tmp_path,
            env=environment(QUORATE_URL=node.url, PYTHONPATH=f"{tools}:{CODE}"),
            capture_output=True,
            text=True,
            timeout=GUARD_S,
            check=False,
        )
        return done.stdout + done.stderr

    return run


def test_the_client_works_under_debugpy(run):
    arguments = ("-m", "debugpy", "--listen", f"127.0.0.1:{free_port(1)}", "program.py")
    assert "the lock is connected" in run("debugpy", PROGRAM, *arguments)


def test_the_client_works_under_pydevd(run):
    assert "the lock is connected" in run("pydevd", PYDEVD + PROGRAM)


def test_the_client_works_under_coverage(run):
    assert "the lock is connected" in run("coverage", PROGRAM, "-m", "coverage", "run", "program.py")


def test_the_client_works_under_uwsgi_without_a_flag(run):
    """The server exits after the program, which has no application."""
    assert "the lock is connected" in run("pyuwsgi", "import uwsgi" + PROGRAM, "-c", UWSGI)


def test_the_workers_of_uwsgi_use_a_client_that_has_looked_up_a_name_in_their_master(run):
    printed = run("pyuwsgi", PREFORKED, "-c", UWSGI.replace("[", "['--master', '--processes', '3', "))
    assert "all workers have connected" in printed and "DAMN" not in printed, printed


def test_later_calls_stay_out_of_the_first_trace_when_threads_are_instrumented(run):
    # Beside the newest SDK, pip may otherwise choose a release that cannot be imported.
    printed = run("opentelemetry-sdk opentelemetry-instrumentation-threading>=0.60b0", TRACED)
    assert printed.splitlines() == ["request", "counter add", "send"]


@pytest.mark.parametrize(
    ("package", "patch"),
    [
        ("gevent", "from gevent import monkey; monkey.patch_all()"),
        ("eventlet", "import eventlet; eventlet.monkey_patch()"),
    ],
)
def test_green_threads_are_refused(run, package, patch):
    printed = run(package, f"import quorate.blocking\n{patch}{PROGRAM}")
    assert f"RuntimeError: {package} has replaced Python's threads" in printed

"""The client beside the rest of a program: the garbage collector, exit handlers, test tools, Windows."""

from __future__ import annotations

import subprocess
import sys

import pytest

import quorate.blocking
from quorate import ClusterMismatch
from quorate.testing import cluster
from tests.blocking.test_processes import finish, start
from tests.helpers.devprocess import environment, free_port
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


def run(node, program):
    return subprocess.run(
        [sys.executable, "-c", program], env=environment(QUORATE_URL=node.url), capture_output=True,
        text=True, timeout=GUARD_S, check=False,
    )


def test_a_dropped_client_lives_for_as_long_as_it_holds_anything(node):
    program = """
import gc
def dropped(use):
    own = quorate.blocking.connect()
    use(own)
    thread = own._sessions.connection._thread
    del own
    gc.collect()
    return thread

holders = [
    dropped(lambda own: own.lock("only instance").acquire()),
    dropped(lambda own: own.map("registry").put("me", 1, session=True)),
    dropped(lambda own: own.submit(own.queue("last call").take)),
]
dropped(lambda own: own.counter("idle").get()).join()
assert all(thread.is_alive() for thread in holders)
assert client.lock("only instance").try_acquire() is None and client.map("registry").get("me") == 1
client.queue("last call").offer(1)
holders[2].join()
"""
    finish(start(node, program))


def test_an_exit_handler_from_before_the_import_still_has_the_client(node, client):
    done = run(node, """
import atexit, multiprocessing.util
atexit.register(lambda: print(grant.state, client.counter("at exit").increment()))
import quorate.blocking
client = quorate.blocking.connect(session_timeout=3600)
grant = client.lock("until exit").acquire()
""")
    assert (done.stdout, done.stderr) == ("connected 1\n", "")
    assert client.lock("until exit").try_acquire() is not None


STOPPED_CLOCK = """
import contextlib, time
try:
    from freezegun import freeze_time
except ImportError:
    @contextlib.contextmanager
    def freeze_time(_):
        real = time.monotonic, time.perf_counter
        time.monotonic = time.perf_counter = lambda: 1.7e9
        yield
        time.monotonic, time.perf_counter = real

import quorate
with freeze_time("2024-02-29"):
    pass  # The first time takes seconds: it imports every name of the package.

def now():
    return time.clock_gettime(time.CLOCK_MONOTONIC)

def is_renewed(grant):
    \"""Returns once the lease has been renewed twice. Fails if it is lost.\"""
    for _ in range(2):
        until = now() + grant.remaining()
        while now() + grant.remaining() < until + 0.1:
            assert not grant.lost
            time.sleep(0.02)
"""
UNDER_A_STOPPED_CLOCK = {
    "threads": """
import quorate.blocking
with quorate.blocking.connect(session_timeout=4) as client, client.lock("frozen threads") as grant:
    with freeze_time("2024-02-29"):
        with contextlib.suppress(TimeoutError):
            client.queue("frozen").take(timeout=0.1)
        is_renewed(grant)
    is_renewed(grant)
""",
    **{loop: f"""
import anyio, quorate
async def main():
    async with quorate.connect(session_timeout=4) as client, client.lock("frozen {loop}") as grant:
        with freeze_time("2024-02-29"):
            await anyio.to_thread.run_sync(is_renewed, grant)
        await anyio.to_thread.run_sync(is_renewed, grant)
anyio.run(main, backend="{loop}")
""" for loop in ("asyncio", "trio")},
}


@pytest.mark.long("scenarios")
@pytest.mark.parametrize("style", UNDER_A_STOPPED_CLOCK)
def test_leases_are_renewed_while_a_test_stops_the_clock_and_afterwards(node, style):
    done = run(node, STOPPED_CLOCK + UNDER_A_STOPPED_CLOCK[style])
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.parametrize("options", ["", "thread=False", "thread=False, select=False"])
@pytest.mark.parametrize("first", ["", "import quorate.blocking"])
def test_gevent_is_refused_by_name_however_it_patches(node, options, first):
    pytest.importorskip("gevent")
    done = run(node, f"""
{first}
from gevent import monkey
monkey.patch_all({options})
import quorate.blocking
quorate.blocking.connect().counter("green").get()
""")
    assert "RuntimeError: gevent has replaced" in done.stderr.splitlines()[-1]


def test_windows_is_refused_by_name(node):
    done = run(node, "import sys, quorate; sys.platform = 'win32'; quorate.connect")
    assert "ImportError: Quorate does not run on Windows" in done.stderr


@pytest.mark.long("scenarios")
def test_calls_and_watches_fail_when_another_cluster_has_taken_the_address():
    port = free_port(3)
    with cluster(3, port=port) as former, quorate.blocking.connect(f"quorate://127.0.0.1:{port}") as client:
        entries = client.map("users")
        entries.put("ann", 1)
        events = entries.watch(timeout=GUARD_S)
        for one in former.nodes:
            one.kill()
        with cluster(1, port=port):
            for call in (lambda: next(events), lambda: entries.put("ann", 2, timeout=GUARD_S)):
                with pytest.raises(ClusterMismatch, match="open a new client"):
                    call()

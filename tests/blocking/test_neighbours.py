"""The client beside the rest of a program: the garbage collector, exit handlers, test tools."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from contextlib import ExitStack, nullcontext
from contextvars import Context, ContextVar
from dataclasses import dataclass
from queue import SimpleQueue
from threading import Event, Thread
from types import SimpleNamespace

import pytest

import quorate.blocking
from quorate import ClusterMismatch, SessionLost
from quorate.router.blocking import client_thread, shutdown
from quorate.testing import cluster
from tests.blocking.client_programs import finish, start
from tests.helpers.devprocess import environment, free_port
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster


def run(node, program):
    return subprocess.run(
        [sys.executable, "-c", program],
        env=environment(QUORATE_URL=node.url),
        capture_output=True,
        text=True,
        timeout=GUARD_S,
        check=False,
    )


def test_a_dropped_client_lives_for_as_long_as_it_holds_anything(node):
    program = """
import gc
def dropped(use):
    own = quorate.blocking.connect()
    use(own)
    thread = own._sessions.thread._thread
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
    done = run(
        node,
        """
import atexit, multiprocessing.util
atexit.register(lambda: print(grant.state, client.counter("at exit").increment()))
import quorate.blocking
client = quorate.blocking.connect(session_timeout=3600)
grant = client.lock("until exit").acquire()
""",
    )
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
    **{
        loop: f"""
import anyio, quorate
async def main():
    async with quorate.connect(session_timeout=4) as client, client.lock("frozen {loop}") as grant:
        with freeze_time("2024-02-29"):
            await anyio.to_thread.run_sync(is_renewed, grant)
        await anyio.to_thread.run_sync(is_renewed, grant)
anyio.run(main, backend="{loop}")
"""
        for loop in ("asyncio", "trio")
    },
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
    done = run(
        node,
        f"""
{first}
from gevent import monkey
monkey.patch_all({options})
import quorate.blocking
quorate.blocking.connect().counter("green").get()
""",
    )
    assert "RuntimeError: gevent has replaced" in done.stderr.splitlines()[-1]


@pytest.mark.long("scenarios")
def test_calls_and_watches_fail_when_another_cluster_has_taken_the_address():
    port = free_port(3)
    client = quorate.blocking.connect(f"quorate://127.0.0.1:{port}", session_timeout=10 * GUARD_S)
    with cluster(3, port=port) as former, client:
        entries = client.map("users")
        entries.put("ann", 1)
        events, grant = entries.watch(timeout=GUARD_S), client.lock("held").acquire()
        for one in former.nodes:
            one.kill()
        with cluster(1, port=port):
            for call in (lambda: next(events), lambda: entries.put("ann", 2, timeout=GUARD_S)):
                with pytest.raises(ClusterMismatch, match="open a new client"):
                    call()
            assert grant.lost


def test_a_forked_process_stays_with_the_cluster_of_its_parent():
    port = free_port(1)
    program = f"""if True:
        import os, quorate.blocking
        counter = quorate.blocking.connect("quorate://127.0.0.1:{port}").counter("visits")
        print(counter.get(), flush=True)
        input()
        for generation in range(2):
            if os.fork():
                os.wait()
                os._exit(0)
        try:
            counter.set(1)
        except quorate.ClusterMismatch:
            print("refused")
    """
    with ExitStack() as stack:
        with cluster(1, groups=1, port=port):
            command, pipe = [sys.executable, "-c", program], subprocess.PIPE
            parent = stack.enter_context(
                subprocess.Popen(command, stdin=pipe, stdout=pipe, env=environment())
            )
            assert parent.stdout.readline() == b"0\n"
        with cluster(1, groups=1, port=port):
            assert parent.communicate(b"\n", GUARD_S)[0] == b"refused\n"


@pytest.mark.parametrize("first", ["", "check()"])
def test_dates_are_stored_under_freezegun_and_after_it(node, first):
    pytest.importorskip("freezegun")
    done = run(
        node,
        f"""
from __future__ import annotations
from dataclasses import dataclass
from datetime import UTC, date, datetime
import freezegun, quorate.blocking

@dataclass
class Visit:
    at: datetime
    days: dict[date, int]

def check():
    now, client = datetime.now(UTC), quorate.blocking.connect()
    for kind, value in (object, [now]), (datetime, now), (Visit, Visit(now, {{date.today(): 1}})):
        client.value("dates", type=kind).set(value)
        assert client.value("dates", type=kind).get() == value
{first}
with freezegun.freeze_time("2020-01-01"):
    check()
check()
""",
    )
    assert (done.returncode, done.stderr) == (0, "")


def test_closing_lets_submitted_writes_finish(node, client, monkeypatch):
    monkeypatch.setattr(shutdown, "FINISH_SECONDS", GUARD_S)
    with quorate.blocking.connect(node.url) as new:
        new.submit(new.queue("never filled").take)
        for _ in range(10):
            new.submit(new.counter("before closing").increment)
    assert client.counter("before closing").get() == 10


def test_the_thread_of_the_client_releases_but_never_waits(client):
    lock, queue, seen = client.lock("in a callback"), client.queue("calls back"), SimpleQueue()
    grant = lock.acquire()

    def callback(_):
        with pytest.raises(RuntimeError, match="would wait for itself"):
            client.submit(lock.holder).result()
        seen.put(grant.release())

    client.submit(queue.take).add_done_callback(callback)
    queue.offer(1)
    assert seen.get(timeout=GUARD_S) is True
    assert lock.acquire(timeout=GUARD_S).release()


TENANT = ContextVar("tenant")


@dataclass
class Order:
    shop: str

    def __post_init__(self):
        assert self.shop == TENANT.get()


def test_validators_see_the_context_variables_of_their_caller(client):
    def use():
        TENANT.set("a")
        orders = client.queue("of a tenant", type=Order)
        orders.offer(Order("a"))
        assert list(orders.elements()) == [orders.take()] == [Order("a")]

    Context().run(use)


def test_later_calls_do_not_see_the_context_that_the_clients_thread_has_inherited(client, monkeypatch):
    run, seen = Thread.run, SimpleQueue()
    monkeypatch.setattr(Thread, "run", lambda thread: (TENANT.set("first"), run(thread)))
    entries = client.map("of no tenant")
    entries.put("k", 1)
    client.submit(entries.keys().each, lambda _: seen.put(TENANT.get(None)))
    assert seen.get(timeout=GUARD_S) is None


def test_a_timeout_ends_and_the_client_lives_whatever_a_callback_does(client, monkeypatch, caplog):
    monkeypatch.setattr(client_thread, "BUSY_SECONDS", 0.05)
    queue, lock, entered, leave = client.queue("busy thread"), client.lock("busy"), Event(), Event()
    client.submit(queue.take).add_done_callback(lambda _: (entered.set(), leave.wait(GUARD_S), sys.exit()))
    client.submit(queue.offer, 1)
    assert entered.wait(GUARD_S)
    with pytest.raises(TimeoutError, match="the client's thread is busy"):
        lock.acquire(timeout=0.01)
    leave.set()
    assert lock.acquire(timeout=GUARD_S).release()
    assert "cannot end the client's thread" in caplog.text


def test_the_thread_of_the_client_runs_no_handler_of_the_log(node):
    program = """
import logging, queue
threads = queue.SimpleQueue()
class Handler(logging.Handler):
    def emit(self, record):
        threads.put(threading.current_thread().name)
logging.getLogger().addHandler(Handler())
cut_off = quorate.blocking.connect("quorate://127.0.0.1:1")
cut_off.submit(cut_off.counter("c").get)
assert threads.get(timeout=GUARD_S) != "quorate client"
"""
    finish(start(node, program))


def test_cached_entries_are_listed_as_they_were_and_refuse_a_forked_process(client, monkeypatch):
    hosts = client.map("cached hosts")
    hosts.put_many({"a": 1, "b": 2})
    with hosts.cached() as entries:
        items, values = entries.items(), entries.values()
        hosts.clear()
        wait_until(lambda: not entries.copy())
        assert (dict(items), sum(values)) == ({"a": 1, "b": 2}, 3)
        with monkeypatch.context() as patch, pytest.raises(RuntimeError, match="call cached"):
            patch.setattr("quorate.primitives.process_local.os", SimpleNamespace(getpid=lambda: 0))
            len(entries)


@pytest.mark.long("scenarios")
@pytest.mark.parametrize("is_task", [False, True])
def test_leaving_a_block_in_an_outage_ends_with_the_lease(is_task):
    with cluster(1) as nodes, quorate.blocking.connect(nodes.url, session_timeout=6) as client:
        client.work_queue("jobs").submit(1)
        block = client.work_queue("jobs").take() if is_task else client.lock("report")
        with pytest.raises(SessionLost, match="may run again") if is_task else nullcontext(), block:
            nodes.kill()


def test_the_clients_thread_imports_nothing_that_a_fork_could_cut_short(node):
    done = run(
        node,
        """
import datetime, os, sys, threading, quorate.blocking

def note(event, arguments):
    if event == "import" and threading.current_thread() is not threading.main_thread():
        print(arguments[0])

sys.addaudithook(note)
client = quorate.blocking.connect(os.environ["QUORATE_URL"].replace("127.0.0.1", "localhost"))
entries, jobs, shop = client.map("imports"), client.work_queue("imported"), client.together("imports")
with client.lock("no imports"), client.locks("no", "more imports"), entries.watch() as events:
    entries.put_many({"now": datetime.datetime.now(datetime.UTC), "one": 1})
    next(events), list(entries.items()), jobs.submit(1), client.transact((shop.counter("c").add, 1))
    with jobs.take(), entries.cached(), client.election("of imports").campaign():
        pass
""",
    )
    assert (done.returncode, done.stdout) == (0, ""), done.stderr


def test_a_client_that_could_not_start_tries_again_at_the_next_call(node):
    done = run(
        node,
        """
import errno, resource, quorate.blocking

counter, limits = quorate.blocking.connect().counter("starts"), resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, (3, limits[1]))
try:
    counter.increment()
except OSError as error:
    print(errno.errorcode[error.errno])
resource.setrlimit(resource.RLIMIT_NOFILE, limits)
print(counter.increment())
""",
    )
    assert done.stdout.split() == ["EMFILE", "1"], done.stderr


def test_a_generator_that_is_in_a_block_at_the_exit_prints_nothing(node):
    done = run(
        node,
        """
import quorate.blocking

def rows():
    with quorate.blocking.connect().lock("left at the exit"):
        yield

reading = rows()
next(reading)
""",
    )
    assert (done.returncode, done.stderr) == (0, "")


def test_an_async_function_is_refused_as_a_callback(client):
    async def callback(*_):
        pytest.fail("nothing awaits it")

    with client.lock("with a callback") as grant, client.map("with a callback too").watch() as events:
        for call in (grant.on_lost, events.each):
            with pytest.raises(TypeError, match="give a plain function"):
                call(callback)


def test_tasks_that_a_callback_starts_in_another_loop_call_for_themselves(client, node):
    async def work(other):
        async with other.lock("held by a woken task"):
            pass
        reentrant = other.lock("of woken tasks", reentrant=True)
        await reentrant.acquire()
        return await asyncio.create_task(reentrant.try_acquire()), await other.queue("of a woken task").take()

    async def main():
        loop, started, entries = asyncio.get_running_loop(), SimpleQueue(), client.map("wakes a loop")
        async with quorate.connect(node.url) as other:
            await other.queue("of a woken task").offer(1)
            each = client.submit(
                entries.watch().each,
                lambda _: started.put(asyncio.run_coroutine_threadsafe(work(other), loop)),
            )
            entries.put("now", 1)
            assert await asyncio.wrap_future(started.get(timeout=GUARD_S)) == (None, 1)
            each.cancel()
            assert client.queue("of a woken task").poll() is None

    asyncio.run(main())


def test_a_forked_worker_with_an_idle_thread_pool_closes_its_client(node):
    done = run(
        node,
        """
import concurrent.futures, multiprocessing, quorate.blocking

client, pool = quorate.blocking.connect(session_timeout=600), concurrent.futures.ThreadPoolExecutor(1)
lock = client.lock("of a worker with a pool")
worker = multiprocessing.get_context("fork").Process(target=lambda: pool.submit(lock.acquire).result())
worker.start()
worker.join()
print(worker.exitcode, lock.holder())
""",
    )
    assert done.stdout == "0 None\n", done.stderr


@pytest.mark.parametrize("ending", ["events.close()", "client.close()", "unused.counter('c').get()"])
def test_a_finalizer_waits_for_no_thread_that_the_exit_has_frozen(node, ending):
    program = f"""
from quorate.router.blocking import processes
processes.EXIT_SECONDS = 0

def follow(client, unused, write=os.write, closed=quorate.ClientClosed):
    events = client.map("frozen at exit").watch()
    try:
        yield
    finally:
        try:
            {ending}
        except closed:
            pass
        write(1, b"finalized")

unfinished, is_held = follow(client, quorate.blocking.connect()), threading.Event()
next(unfinished)
thread = client._sessions.thread
hold = dict(lock=thread._token._lock, is_held=is_held, time=time)
exec("def hold(): lock.acquire(), is_held.set(), time.sleep(1000)", hold)  # It refers to no global of ours.
thread._stopping = None
thread.post(hold["hold"])
is_held.wait()
"""
    assert finish(start(node, program)) == "finalized"

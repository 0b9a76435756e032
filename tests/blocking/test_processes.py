"""The blocking client in programs that fork, are interrupted, or end without closing it."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from quorate.blocking import Client
from quorate.testing import Cluster
from tests.blocking.client_programs import START, finish, start
from tests.helpers.devprocess import environment, free_port

pytestmark = pytest.mark.cluster


FORKS = """
def connections():
    port = f"{int(os.environ['QUORATE_URL'].rpartition(':')[2]):04X}"
    with open("/proc/net/tcp") as table:
        ours = {f"socket:[{row.split()[9]}]" for row in table if row.split()[2].endswith(port)}
    return sum(os.path.islink(link) and os.readlink(link) in ours
               for link in (f"/proc/self/fd/{fd}" for fd in os.listdir("/proc/self/fd")))

visits.set(0)
grant, is_over = lock.acquire(), False
def work():
    while not is_over:
        visits.increment()
        done.append(1)
done = []
threads = [threading.Thread(target=work, daemon=True) for _ in range(4)]
for thread in threads:
    thread.start()
assert connections() == 1
children = []
for _ in range(4):
    child = os.fork()
    if not child:
        signal.alarm(GUARD_S)
        assert connections() == 0, "a copy of the parent's connection is open"
        visits.increment()
        assert lock.try_acquire() is None, "the lock is the parent's"
        try:
            grant.release()
        except RuntimeError as error:
            assert f"belongs to process {os.getppid()}" in str(error)
            sys.exit(0)
        sys.exit("the child released the parent's lock")
    children.append(child)
assert [os.waitpid(child, 0)[1] for child in children] == [0] * 4
is_over = True
for thread in threads:
    thread.join()
assert visits.get() == len(done) + 4
assert grant.release()
"""


def test_forked_processes_have_sessions_of_their_own(node: Cluster) -> None:
    finish(start(node, FORKS))


FORKS_UNSEEN = """
import ctypes, types
fork, master = ctypes.PyDLL(None).fork, os.getpid()
sys.modules["uwsgi"] = types.SimpleNamespace(worker_id=lambda: 0, masterpid=lambda: master)
workers, gate = client.counter("workers"), client.lock("gate")
assert workers.increment() == 1
reader, writer = os.pipe()
for _ in range(3):
    if not fork():
        signal.alarm(GUARD_S)
        os.read(reader, 1)
        workers.increment()
        assert gate.try_acquire() is None, "the lock is the parent's"
        sys.exit(0)
del sys.modules["uwsgi"]
grant = gate.acquire()
for _ in range(3):
    os.write(writer, b".")
    assert os.wait()[1] == 0
assert workers.get() == 4
assert grant.release()
"""


@pytest.mark.long("scenarios")
def test_processes_that_python_did_not_fork_have_sessions_of_their_own(node: Cluster) -> None:
    """uWSGI forks its workers like that. Such a fork is safe only while the client's thread is paused, so the
    parent takes its lock afterwards."""
    finish(start(node, FORKS_UNSEEN))


FORKS_UNSEEN_AND_WAITS = """
import ctypes, types
fork, master = ctypes.PyDLL(None).fork, os.getpid()
sys.modules["uwsgi"] = types.SimpleNamespace(worker_id=lambda: 0, masterpid=lambda: master)
by_name = quorate.blocking.connect(os.environ["QUORATE_URL"].replace("127.0.0.1", "localhost"))
by_name.counter("visits").get()
if not fork():
    signal.alarm(GUARD_S)
    locks = [threading.Lock() for _ in range(2000)]
    for one in locks:
        one.acquire()
        one.acquire(timeout=0.0001)
    by_name.counter("visits").increment()
    for one in locks:
        one.release()
    os._exit(0)
assert os.wait()[1] == 0
"""


def test_a_process_that_python_did_not_fork_inherits_no_waiter_for_a_lock(node: Cluster) -> None:
    """Python keeps such waiters in a hash table. The child waits for enough locks to use all of that."""
    finish(start(node, FORKS_UNSEEN_AND_WAITS))


@pytest.mark.long("scenarios")
@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_workers_of_multiprocessing_share_a_global_client(node: Cluster, tmp_path: Path, method: str) -> None:
    program = tmp_path / "program.py"
    program.write_text(
        START
        + f"""
from multiprocessing import get_context

def work(number):
    with lock:
        visits.set(visits.get() + number)

if __name__ == "__main__":
    visits.set(0)
    with get_context("{method}").Pool(3) as pool:
        pool.map(work, range(10))
    print(visits.get())
"""
    )
    done = subprocess.run(
        [sys.executable, program],
        env=environment(QUORATE_URL=node.url),
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert (done.stdout, done.stderr) == ("45\n", "")


ENDS = {
    "returns": "",
    "has daemon threads": """
def work():
    while True:
        visits.increment()
for task in (work, work, client.queue("empty").take, lambda: next(client.map("empty map").watch())):
    threading.Thread(target=task, daemon=True).start()
time.sleep(0.2)
""",
    "has futures": 'futures = [client.submit(client.queue("empty").take) for _ in range(100)]',
    "is interrupted": """
try:
    interrupt_soon()
    client.queue("empty").take()
except KeyboardInterrupt:
    pass
""",
    "is a worker": """
import multiprocessing
grant.release()
worker = multiprocessing.get_context("fork").Process(target=lock.acquire)
worker.start()
worker.join()
""",
}


@pytest.mark.long("faults", but_first=True)
@pytest.mark.parametrize("end", ENDS)
def test_a_program_that_does_not_close_its_client_ends_its_session(
    node: Cluster, client: Client, end: str
) -> None:
    finish(start(node, "grant = lock.acquire()\n" + ENDS[end]))
    grant = client.lock("lock").try_acquire()
    assert grant is not None, "the program's lock is not released"
    grant.release()


def test_a_worker_process_waits_for_its_threads(node: Cluster) -> None:
    program = """
import multiprocessing

def work():
    threading.main_thread().join()
    visits.set(7)

visits.set(0)
worker = multiprocessing.get_context("fork").Process(target=lambda: threading.Thread(target=work).start())
worker.start()
worker.join()
assert visits.get() == 7
"""
    finish(start(node, program))


WAITS = {
    "a lock": "lock.acquire()",
    "the block of a lock": "with lock: pass",
    "an event": "for event in client.map('watched by a program').watch(): pass",
    "a function": "client.map('computed by a program').compute('key', lambda _: time.sleep(60))",
}


@pytest.mark.long("faults", but_first=True)
@pytest.mark.parametrize("wait", WAITS)
def test_an_interrupt_ends_a_waiting_call(node: Cluster, client: Client, wait: str) -> None:
    lock = client.lock("lock")
    with lock:
        process = start(
            node,
            f"""
visits.get()
try:
    interrupt_soon()
    {WAITS[wait]}
except KeyboardInterrupt:
    print("interrupted", flush=True)
assert visits.get() >= 0
sys.stdin.read()
""",
        )
        assert process.stdout is not None
        assert process.stdout.readline() == "interrupted\n"
    grant = lock.try_acquire()
    assert grant is not None, "the interrupted program still waits for the lock"
    grant.release()
    finish(process)


@pytest.mark.long("scenarios", but_first=True)
@pytest.mark.parametrize("timeout", [None, 3600])
def test_an_interrupt_that_another_thread_receives_ends_a_waiting_call(
    node: Cluster, timeout: float | None
) -> None:
    """Python does not end the main thread's wait then. The same happens if the signal arrives just before."""
    output = finish(
        start(
            node,
            f"""
try:
    threading.Timer(0.2, signal.raise_signal, (signal.SIGINT,)).start()
    client.queue("empty").take(timeout={timeout})
except KeyboardInterrupt:
    print("interrupted")
""",
        )
    )
    assert output == "interrupted\n"


@pytest.mark.long("scenarios")
def test_a_child_that_was_forked_in_a_replicas_block_leaves_it_and_the_node_goes_on(
    node: Cluster, tmp_path: Path
) -> None:
    program = f"""
import warnings
warnings.filterwarnings("ignore", ".*fork", DeprecationWarning)
config = quorate.ReplicaConfig(name="r", data={str(tmp_path)!r}, listen="127.0.0.1:{free_port(1)}", groups=1)
with quorate.blocking.Replica(config) as replica, replica.client() as own:
    own.counter("n").increment()
    if (child := os.fork()) == 0:
        signal.alarm(GUARD_S)
        sys.exit(0)
    print(os.waitpid(child, 0)[1], own.counter("n").increment())
"""
    assert finish(start(node, program)) == "0 2\n"

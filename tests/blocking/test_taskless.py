"""Plain calls run without a task, and behave as those with one."""

from __future__ import annotations

import inspect
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import wraps

import pytest
import trio

import quorate.blocking
from tests.helpers.devprocess import environment
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster

ARGUMENTS = {
    "Counter": {"add": (2,), "set": (3,)},
    "Log": {"append": ("x",), "get": (1,)},
    "Map": {
        **dict.fromkeys(("contains", "entry", "get", "increment", "remove"), ("k",)),
        **dict.fromkeys(("put", "put_if_absent", "replace"), ("k", 1)),
    },
    "Queue": {"offer": ("x",)},
    "Value": {"set": (1,), "replace": (1,)},
    "WorkQueue": {"submit": ("x",)},
}


@pytest.fixture
def tasks(client):
    """The names of the tasks that the client starts for calls."""
    names = []

    class Recorder(trio.abc.Instrument):
        def task_spawned(self, task):
            if task.name.endswith(("._execute", "._run_and_hand_over", "Block._run")):
                names.append(task.name)

    client.reach(timeout=GUARD_S)
    client._thread.post(trio.lowlevel.add_instrument, Recorder())
    return names


PLAIN = [
    (kind, name)
    for kind in ("Counter", "KeyLock", "Lock", "Log", "Map", "Queue", "Value", "WorkQueue")
    for name, method in inspect.getmembers(getattr(quorate, kind))
    if getattr(method, "is_taskless", False)
]


@pytest.mark.parametrize(("kind", "name"), PLAIN)
def test_a_plain_call_starts_no_task(client, tasks, kind, name):
    opener = {"KeyLock": "map", "WorkQueue": "work_queue"}.get(kind, kind.lower())
    handle = getattr(client, opener)(f"plain {kind} {name}")
    method = getattr(handle.lock("k") if kind == "KeyLock" else handle, name)
    options = {"revision": 1} if name == "replace" else {}
    method(*ARGUMENTS.get(kind, {}).get(name, ()), **options, timeout=GUARD_S)
    assert tasks == []


def test_a_plain_call_may_make_several_requests(client, tasks):
    entries = client.map("plain, in steps")
    entries.put("k", {"a": 1}, session=True)
    assert not entries.remove("k", value={"a": 2}, timeout=GUARD_S)
    assert entries.remove("k", value={"a": 1}, timeout=GUARD_S)
    assert tasks == []


@pytest.mark.parametrize("of_key", [False, True])
def test_the_block_of_a_lock_needs_no_task(client, tasks, of_key):
    lock = client.map("plain blocks").lock("k") if of_key else client.lock("plain block")
    with lock:
        assert lock.try_acquire() is None
    with lock.try_acquire():
        pass
    assert tasks == []


def test_a_cancelled_plain_call_withdraws_itself_in_a_task(client, tasks):
    lock = client.lock("plain, cancelled")
    with lock:
        with pytest.raises(TimeoutError):
            lock.acquire(timeout=0.05)
        assert len(tasks) == 1
        wait_until(lambda: lock.waiting() == 0)
    assert lock.holder() is None


def test_closing_ends_a_plain_call(client, node):
    with client.lock("plain, closed"), ThreadPoolExecutor(1) as pool:
        with quorate.blocking.connect(node.url) as other:
            waiting = pool.submit(other.lock("plain, closed").acquire)
            wait_until(client.lock("plain, closed").waiting)
        assert isinstance(waiting.exception(GUARD_S), quorate.SessionLost)


def test_a_plain_read_follows_the_writes_that_its_thread_has_submitted(client):
    entries = client.map("plain, in order")
    for number in range(20):
        client.submit(entries.put_many, {"k": number, "l": number})
        assert entries.get("k") == number


def test_a_cache_has_a_plain_write_when_that_returns(client):
    entries = client.map("plain, cached")
    entries.put("k", -1)
    with entries.cached() as cached:
        for number in range(20):
            entries.put("k", number)
            assert cached["k"] == number


def test_each_thread_gets_its_own_answer(client):
    counter = client.counter("plain, shared")
    with ThreadPoolExecutor(8) as pool:
        assert sorted(pool.map(counter.add, [1] * 200)) == list(range(1, 201))


def test_a_replaced_method_may_use_trio(client, monkeypatch):
    get = quorate.Map.get

    @wraps(get)
    async def delayed(*arguments, **options):
        await trio.sleep(0.001)
        return await get(*arguments, **options)

    monkeypatch.setattr(quorate.Map, "get", delayed)
    assert client.map("replaced").get("k", 1, timeout=GUARD_S) == 1


def test_a_method_that_was_replaced_before_the_blocking_client_was_imported_may_use_trio(node):
    program = """
import functools, sys, trio, quorate
get = quorate.Map.get

@functools.wraps(get)
async def delayed(*arguments, **options):
    await trio.lowlevel.checkpoint()
    return await get(*arguments, **options)

quorate.Map.get = delayed
assert "quorate.router.blocking.taskless" not in sys.modules
import quorate.blocking
with quorate.blocking.connect() as client:
    assert client.map("replaced early").get("k", 1) == 1
"""
    env = environment(QUORATE_URL=node.url)
    subprocess.run([sys.executable, "-c", program], env=env, timeout=GUARD_S, check=True)

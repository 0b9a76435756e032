"""Nodes inside programs on asyncio: how their blocks are cancelled, and what happens to those never left."""

from __future__ import annotations

import asyncio
import gc
import signal
import subprocess
import sys
import threading
from collections.abc import AsyncIterator, Callable, Coroutine
from pathlib import Path
from typing import Any
from weakref import ref

import pytest

import quorate
import quorate.blocking
from quorate.shards.replica.interfaces.store import StoreFailed
from quorate.shards.storage.store.rocks import RocksStore
from tests.helpers.devprocess import environment, free_port
from tests.helpers.replicas import complaints

pytestmark = pytest.mark.cluster
WAIT_S = 60


def loops() -> list[Any]:
    """A way to make each kind of event loop."""
    try:
        import uvloop
    except ImportError:
        return [asyncio.new_event_loop]
    return [asyncio.new_event_loop, uvloop.new_event_loop]


@pytest.fixture(params=loops(), ids=lambda make: make.__module__.partition(".")[0])
def make_loop(request: pytest.FixtureRequest) -> Callable[[], asyncio.AbstractEventLoop]:
    """Makes an event loop."""
    make: Callable[[], asyncio.AbstractEventLoop] = request.param
    return make


@pytest.fixture
def run(make_loop: Callable[[], asyncio.AbstractEventLoop]) -> Callable[[Coroutine[Any, Any, None]], None]:
    """Runs a program under each kind of event loop. Fails if it leaves a task or a thread."""

    def call(program: Coroutine[Any, Any, None]) -> None:
        async def main() -> None:
            await program
            assert asyncio.all_tasks() == {asyncio.current_task()}
            names = {thread.name for thread in threading.enumerate()}
            assert names.isdisjoint({"quorate node", "log syncer"})

        with asyncio.Runner(loop_factory=make_loop, debug=True) as runner:
            runner.run(main())

    return call


Run = Callable[[Coroutine[Any, Any, None]], None]


async def free(directory: Path) -> None:
    """The directory is free, and so is the lock that the last block held."""
    async with asyncio.timeout(WAIT_S), quorate.embedded(directory) as client:
        assert await client.lock("held").try_acquire() is not None


async def hold_forever(directory: Path, holds: asyncio.Event) -> None:
    async with quorate.embedded(directory) as client, client.lock("held"):
        holds.set()
        await asyncio.Event().wait()


def test_a_timeout_releases_what_the_block_holds(run: Run, tmp_path: Path) -> None:
    async def main() -> None:
        holds = asyncio.Event()
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(None) as limit:
                async with quorate.embedded(tmp_path) as client:
                    await client.lock("held").acquire()
                    limit.reschedule(asyncio.get_running_loop().time())
                    await asyncio.Event().wait()
        await free(tmp_path)
        holding = asyncio.create_task(hold_forever(tmp_path, holds))
        await asyncio.wait_for(holds.wait(), WAIT_S)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(holding, 0.01)
        await free(tmp_path)

    run(main())


def test_a_failing_task_group_releases_what_the_block_holds(run: Run, tmp_path: Path) -> None:
    async def main() -> None:
        async def fail(holds: asyncio.Event) -> None:
            await holds.wait()
            raise KeyError("mine")

        holds = asyncio.Event()
        with pytest.raises(ExceptionGroup) as caught:
            async with asyncio.TaskGroup() as group:
                group.create_task(hold_forever(tmp_path, holds))
                group.create_task(fail(holds))
        assert caught.group_contains(KeyError, match="mine")
        assert len(caught.value.exceptions) == 1
        await free(tmp_path)

    run(main())


def test_cancelling_at_any_moment_leaves_the_directory_free(run: Run, tmp_path: Path) -> None:
    async def main() -> None:
        for passes in (0, 1, 2, 3, 5, 8, 13, 50):
            task = asyncio.create_task(hold_forever(tmp_path, asyncio.Event()))
            for _ in range(passes):
                await asyncio.sleep(0.003)
            # The second request arrives while the node stops.
            for _ in range(2):
                task.cancel()
                await asyncio.sleep(0)
            with pytest.raises(asyncio.CancelledError):
                await task
        await free(tmp_path)

    run(main())


def test_a_failed_node_ends_the_block_even_if_its_cleaning_up_needs_the_node(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(store: RocksStore) -> None:
        raise StoreFailed("the sync failed: input/output error")

    async def main() -> None:
        with pytest.raises(quorate.NodeFailed, match="input/output error"):
            async with asyncio.timeout(WAIT_S) as limit, quorate.embedded(tmp_path) as client:
                await client.counter("c").increment()
                monkeypatch.setattr(RocksStore, "sync", fail)
                try:
                    async with asyncio.TaskGroup() as group:
                        group.create_task(client.counter("c").increment())
                        await asyncio.Event().wait()
                finally:
                    await client.counter("c").increment()
        assert not limit.expired()
        task = asyncio.current_task()
        assert task is not None
        assert task.cancelling() == 0
        await asyncio.sleep(0)
        monkeypatch.undo()

    run(main())


def test_a_block_is_left_by_another_task_than_it_was_entered_by(run: Run, tmp_path: Path) -> None:
    """Test frameworks do this with fixtures."""

    async def fixture() -> AsyncIterator[quorate.Client]:
        async with quorate.embedded(tmp_path) as client:
            yield client

    async def main() -> None:
        made = fixture()
        client = await asyncio.create_task(anext(made))  # type: ignore[arg-type]
        assert await client.counter("c").increment() == 1
        with pytest.raises(StopAsyncIteration):
            await asyncio.create_task(anext(made))  # type: ignore[arg-type]
        await free(tmp_path)

    run(main())


def test_a_busy_program_does_not_delay_its_node(run: Run, tmp_path: Path) -> None:
    async def main() -> None:
        address = f"127.0.0.1:{free_port(1)}"
        config = quorate.ReplicaConfig(name="n1", data=tmp_path, listen=address, groups=1)
        async with asyncio.timeout(WAIT_S), quorate.Replica(config) as replica:
            await replica.ready()
            # The event loop is blocked until the node has served another thread's client.
            with quorate.blocking.connect(f"quorate://{address}") as client:
                assert client.counter("c").increment(timeout=WAIT_S) == 1

    run(main())


@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_closing_the_loop_stops_the_node(
    make_loop: Callable[[], asyncio.AbstractEventLoop], tmp_path: Path
) -> None:
    before = set(threading.enumerate())
    loop = make_loop()
    block = quorate.embedded(tmp_path)
    client = loop.run_until_complete(block.__aenter__())
    assert loop.run_until_complete(client.counter("c").increment()) == 1
    loop.close()
    assert set(threading.enumerate()) <= before
    with asyncio.Runner(loop_factory=make_loop) as runner:
        runner.run(free(tmp_path))
    del block, client
    gc.collect()


@pytest.mark.filterwarnings("ignore::ResourceWarning")  # asyncio reports connections that are left open.
def test_a_task_that_a_closed_loop_left_in_the_block_ends_without_an_error(
    make_loop: Callable[[], asyncio.AbstractEventLoop], tmp_path: Path
) -> None:
    async def stay(entered: asyncio.Event) -> None:
        async with quorate.embedded(tmp_path) as client:
            await client.counter("c").increment()
            entered.set()
            await asyncio.Event().wait()

    loop, entered = make_loop(), asyncio.Event()
    task = loop.create_task(stay(entered))
    loop.run_until_complete(entered.wait())
    loop.close()
    left = ref(task)
    del task, entered
    gc.collect()  # Errors that nothing can catch fail the test.
    assert left() is None


INTERRUPTED = """
import asyncio, sys, quorate

async def main():
    async with quorate.embedded(sys.argv[1]) as client, client.lock("held"):
        print("holds", flush=True)
        await asyncio.Event().wait()

try:
    asyncio.run(main())
except KeyboardInterrupt:
    print("interrupted")
"""


def test_ctrl_c_releases_what_the_block_holds(tmp_path: Path) -> None:
    program = subprocess.Popen(
        [sys.executable, "-W", "error", "-c", INTERRUPTED, str(tmp_path)],
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        env=environment(),
    )
    assert program.stdout is not None
    assert program.stdout.readline() == "holds\n"
    program.send_signal(signal.SIGINT)
    out, err = program.communicate(timeout=WAIT_S)
    assert (program.returncode, out, complaints(err)) == (0, "interrupted\n", [])
    asyncio.run(free(tmp_path))

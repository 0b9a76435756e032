"""Runs on Windows: ``program.py FUNCTION ARGUMENT...``, with the cluster in ``QUORATE_URL``."""

import asyncio
import multiprocessing
import os
import signal
import socket
import subprocess
import sys
import threading

import anyio
import trio

import quorate
import quorate.blocking

LARGE = os.urandom(1_000_000)
SESSION_S = 8


def say(text):
    print(text, flush=True)


def run_on(loop, main):
    if loop == "trio":
        trio.run(main)
        return
    factory = {"proactor": asyncio.ProactorEventLoop, "selector": asyncio.SelectorEventLoop}[loop]
    with asyncio.Runner(loop_factory=factory) as runner:
        runner.run(main())


def many_clients(loop):
    async def use(name):
        async with quorate.connect(session_timeout=60) as client, client.lock(name):
            values = client.map(f"{name} values")
            async with values.watch() as events:
                await values.put("k", LARGE)
                assert (await anext(events)).value == await values.get("k") == LARGE

    async def main():
        async with anyio.create_task_group() as tasks:
            for number in range(10):
                tasks.start_soon(use, f"{loop} {number}")

    run_on(loop, main)


def add():
    with quorate.blocking.connect(session_timeout=60) as client:
        for _ in range(25):
            with client.lock("sum lock"):
                client.value("sum").set(client.value("sum").get(0) + 1)


def threads_and_processes():
    workers = [kind(target=add) for kind in 2 * (threading.Thread, multiprocessing.Process)]
    for worker in workers:
        worker.start()
    for worker in workers:
        worker.join()
    assert quorate.blocking.connect().value("sum").get() == 100


def full_send_buffer():
    socket.setdefaulttimeout(30)  # The client's sockets must still not block.
    with quorate.blocking.connect(session_timeout=60) as client:
        values = client.map("large")
        for future in [client.submit(values.put, key, LARGE) for key in range(20)]:
            future.result()
        assert all(values.get(19) == LARGE for _ in range(3))


def interrupt_and_exit():
    signal.signal(signal.SIGINT, signal.default_int_handler)
    client, other = (quorate.blocking.connect(session_timeout=600) for _ in range(2))
    with other.lock("waited"):
        threading.Timer(1, signal.raise_signal, [signal.SIGINT]).start()
        try:
            client.lock("waited").acquire()
        except KeyboardInterrupt:
            say("interrupted")
    other.lock("waited").acquire(timeout=60)
    code = "import quorate.blocking as b; grant = b.connect(session_timeout=600).lock('exit').acquire()"
    subprocess.run([sys.executable, "-c", code], check=True)
    client.lock("exit").acquire(timeout=60)


def refused(loop):
    async def main():
        async with quorate.connect(f"quorate://127.0.0.1:{closed.getsockname()[1]}") as client:
            try:
                await client.reach()
            except quorate.Unavailable as error:
                say(error)

    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        run_on(loop, main)


def hold(style):
    """Holds a lock, and counts once for each line of input. After ``lose``, it waits for the lock's loss."""

    async def main():
        async with quorate.connect(session_timeout=SESSION_S) as client, client.lock(style) as grant:
            say(grant.token)
            while await anyio.to_thread.run_sync(input) != "lose":
                say(await client.counter(f"{style} calls").increment())
            await anyio.sleep_forever()

    try:
        if style != "threads":
            run_on(style, main)
        with quorate.blocking.connect(session_timeout=SESSION_S) as client, client.lock(style) as grant:
            lost = threading.Event()
            grant.on_lost(lost.set)
            say(grant.token)
            while input() != "lose":
                say(client.counter(f"{style} calls").increment())
            lost.wait()
    except quorate.SessionLost:
        say("lost")


if __name__ == "__main__":
    assert sys.platform == "win32"
    globals()[sys.argv[1]](*sys.argv[2:])

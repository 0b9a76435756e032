"""Workers in Python. The first argument names the client, and each further one a queue: FORM WAY NUMBER."""

import asyncio
import sys
import threading
from contextlib import suppress

import anyio

import quorate
import quorate.blocking


async def fail_by(way):
    if way == "timeout":
        with anyio.fail_after(0.01):
            await anyio.sleep_forever()
    elif way.endswith("helper"):
        helper = asyncio.create_task(asyncio.sleep(60))
        helper.cancel()
        await helper
    raise ValueError(way)


async def work(jobs, form, way):
    if way == "late-helper":  # Before Python 3.13, this leaves a request to cancel the worker behind.
        with suppress(ExceptionGroup):
            async with asyncio.TaskGroup() as group:
                group.create_task(fail_by("error"))
    if form == "block":
        async for task in jobs.work():
            with suppress(Exception):
                async with task:
                    if task.value == "bad":
                        await fail_by(way)
    while True:
        for task in await jobs.take_many(1) if form == "batch" else [await jobs.take()]:
            await (task.fail() if task.value == "bad" else task.complete())


def work_in_thread(jobs, form, way):
    for task in jobs.work():
        if form == "take":
            task.fail() if task.value == "bad" else task.complete()
            continue
        with suppress(Exception), task:
            if task.value == "bad":
                asyncio.run(fail_by(way))


async def main(names):
    async with quorate.connect() as client, anyio.create_task_group() as workers:
        for name in names:
            workers.start_soon(work, client.work_queue(name), *name.split()[:2])


if __name__ == "__main__":
    kind, *names = sys.argv[1:]
    if kind != "threads":
        anyio.run(main, names, backend=kind)
    with quorate.blocking.connect() as client:
        for name in names:
            threading.Thread(target=work_in_thread, args=(client.work_queue(name), *name.split()[:2])).start()
        threading.Event().wait()

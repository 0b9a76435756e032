"""Workers that stop gracefully: on SIGTERM they finish the tasks that they have, and take no more.

    make dev                                                    # in another terminal
    .venv/bin/python examples/thumbnails.py work &              # and more of them, on any host
    .venv/bin/python examples/thumbnails.py add cat.png dog.png --priority 5
    .venv/bin/python examples/thumbnails.py status
    kill %1                                                     # as systemd and Kubernetes stop programs

A map has the progress of each task for a day. A task that fails is tried three times, with a longer pause
each time. Then it is a dead letter, and ``retry`` queues it again.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import signal

import quorate

AT_ONCE = 4
ATTEMPTS = 3
DAY_S = 86_400


async def make(picture: str, progress: quorate.Map, id: int) -> None:
    """Stands for the work, of which this program only pretends to do some."""
    if not picture.endswith(".png"):
        raise ValueError(f"{picture} is no PNG")
    for percent in (0, 50, 100):
        await progress.put(id, {"picture": picture, "percent": percent}, ttl=DAY_S)
        await asyncio.sleep(0.5)


async def work(jobs: quorate.WorkQueue, progress: quorate.Map) -> None:
    """Works on several tasks at once, until the program gets SIGTERM or Ctrl-C."""

    async def handle(task: quorate.Task) -> None:
        try:
            await make(task.value, progress, task.id)
        except ValueError as error:
            await progress.put(task.id, {"picture": task.value, "error": str(error)}, ttl=DAY_S)
            raise  # The error is logged, and the task is tried again.
        print("made", task.value, flush=True)

    stop = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    print("ready", flush=True)
    await jobs.serve(handle, concurrency=AT_ONCE, until=stop.wait)


async def show(jobs: quorate.WorkQueue, progress: quorate.Map) -> None:
    """Prints how far the tasks are, and which are not tried any more."""
    print(await jobs.stats())
    async for id, state in progress.items():
        print(id, state)
    async for task in jobs.dead_letters():
        print("given up:", task.id, task.value)


async def main(options: argparse.Namespace) -> None:
    async with quorate.connect(options.url) as client:
        jobs, progress = client.work_queue("thumbnails", attempts=ATTEMPTS), client.map("thumbnail progress")
        if options.command == "work":
            await work(jobs, progress)
        elif options.command == "add":
            print("added", await jobs.submit_many(options.pictures, priority=options.priority))
        elif options.command == "retry":
            print("tried again" if await jobs.retry(options.id) else "there is no such dead letter")
        else:
            await show(jobs, progress)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--url", default=os.environ.get("QUORATE_URL", "quorate://127.0.0.1:7400"))
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("work")
    commands.add_parser("status")
    commands.add_parser("retry").add_argument("id", type=int)
    add = commands.add_parser("add")
    add.add_argument("pictures", nargs="+")
    add.add_argument("--priority", type=int, default=0)
    asyncio.run(main(parser.parse_args()))

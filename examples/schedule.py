"""A schedule that many hosts share. Each job runs once it is due, on one host at a time.

    make dev                                                          # in another terminal
    .venv/bin/python examples/schedule.py run & .venv/bin/python examples/schedule.py run &
    .venv/bin/python examples/schedule.py add 10 "send the report"    # in ten seconds
    .venv/bin/python examples/schedule.py list

The keys of a sorted map begin with the time, so the jobs that are due come first. A job is removed when it is
done. If its host dies before that, another one runs it again, after the session timeout.
"""

from __future__ import annotations

import argparse
import asyncio
import os
from datetime import UTC, datetime, timedelta

import quorate

SESSION_S = 3.0
POLL_S = 0.5


def at(seconds: float) -> str:
    """The time so many seconds from now, as keys begin with it."""
    return (datetime.now(UTC) + timedelta(seconds=seconds)).isoformat(timespec="milliseconds")


async def run(jobs: quorate.SortedMap) -> None:
    """Runs the jobs that are due, those that have waited longest first."""
    while True:
        async for key, job in jobs.range(end=at(0)):
            grant = await jobs.lock(key).try_acquire()
            if grant is None:
                continue  # Another host runs it.
            try:
                async with grant:
                    if await jobs.contains(key):  # Another host may have done it just before.
                        print(f"pid {os.getpid()} runs: {job}", flush=True)
                        await asyncio.sleep(0.2)  # the job
                        await jobs.remove(key)
            except quorate.SessionLost:
                print("was cut off during the job; another host may run it now", flush=True)
        await asyncio.sleep(POLL_S)


async def main(options: argparse.Namespace) -> None:
    async with quorate.connect(options.url, session_timeout=SESSION_S) as client:
        jobs = client.sorted_map("schedule")
        if options.command == "add":
            print("added", await jobs.append(f"{at(options.seconds)} ", options.job))
        elif options.command == "list":
            async for key, job in jobs.items():
                print(key, job)
        else:
            await run(jobs)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--url", default=os.environ.get("QUORATE_URL", "quorate://127.0.0.1:7400"))
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("run")
    commands.add_parser("list")
    add = commands.add_parser("add")
    add.add_argument("seconds", type=float)
    add.add_argument("job")
    asyncio.run(main(parser.parse_args()))

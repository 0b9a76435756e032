"""A rate limit: all hosts together start at most five calls of a service in any second.

    make dev                                     # in another terminal
    .venv/bin/python examples/rate_limit.py & .venv/bin/python examples/rate_limit.py

There are five permits. A call takes one when it begins, and returns it a second later, however long the call
takes. If a host dies, its permits are free after the session timeout.
"""

from __future__ import annotations

import argparse
import os
from datetime import datetime

import trio

import quorate

PERMITS = 5
PERIOD_S = 1.0


async def give_back(permit: quorate.Permit) -> None:
    """Returns a permit after the period."""
    await trio.sleep(PERIOD_S)
    await permit.release()


async def main(url: str, calls: int) -> None:
    async with quorate.connect(url) as client, trio.open_nursery() as nursery:
        limit = client.semaphore("calls of the service", permits=PERMITS)
        for number in range(1, calls + 1):
            permit = await limit.acquire()
            print(f"{datetime.now().time()} pid {os.getpid()} begins call {number}", flush=True)  # the call
            nursery.start_soon(give_back, permit)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--url", default=os.environ.get("QUORATE_URL", "quorate://127.0.0.1:7400"))
    parser.add_argument("--calls", type=int, default=20)
    options = parser.parse_args()
    trio.run(main, options.url, options.calls)

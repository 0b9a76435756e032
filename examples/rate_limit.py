"""A rate limit: all hosts together start five calls of a service a second, at even intervals.

    make dev                                     # in another terminal
    .venv/bin/python examples/rate_limit.py & .venv/bin/python examples/rate_limit.py

The cluster keeps the count, so a program that restarts gets no new allowance.
"""

from __future__ import annotations

import argparse
import os
from datetime import datetime

import trio

import quorate

RATE = 5
PERIOD_S = 1.0


async def main(url: str, calls: int) -> None:
    async with quorate.connect(url) as client:
        limit = client.rate_limit("outgoing calls", rate=RATE, per=PERIOD_S, burst=1)
        for number in range(1, calls + 1):
            await limit.acquire("weather service")
            print(f"{datetime.now().time()} pid {os.getpid()} begins call {number}", flush=True)  # the call


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--url", default=os.environ.get("QUORATE_URL", "quorate://127.0.0.1:7400"))
    parser.add_argument("--calls", type=int, default=20)
    options = parser.parse_args()
    trio.run(main, options.url, options.calls)

"""A job that runs on one host at a time. A fencing token protects its results.

    make dev                                     # in another terminal
    .venv/bin/python examples/nightly_job.py & .venv/bin/python examples/nightly_job.py

The lock alone is not enough: a process can be paused, lose the lock, wake up, and write before it notices. So
every write carries the fencing token of the lock, and the store rejects a token lower than the highest it has
seen. Here the store is a map; it could be a database. For data in Quorate, a transaction with
``step(grant.check)`` is simpler: see `accounts.py`.
"""

from __future__ import annotations

import argparse
import asyncio
import os

import quorate


async def publish(results: quorate.Map, token: int, text: str) -> bool:
    """Writes the result, unless a later holder of the lock has written. Returns whether it wrote."""
    while True:
        entry = await results.entry("latest")
        if entry is None:
            if await results.put_if_absent("latest", {"token": token, "text": text}):
                return True
        elif entry.value["token"] > token:
            return False
        elif await results.replace("latest", {"token": token, "text": text}, revision=entry.revision):
            return True


async def main(url: str, seconds: float) -> None:
    async with quorate.connect(url) as client:
        results = client.map("nightly-results")
        try:
            async with client.lock("nightly") as grant:
                print(f"pid {os.getpid()} holds the lock, token {grant.token}", flush=True)
                await asyncio.sleep(seconds)  # the job
                done = await publish(results, grant.token, f"by pid {os.getpid()}")
                print(f"pid {os.getpid()} {'published' if done else 'came too late'}", flush=True)
        except quorate.SessionLost:
            raise SystemExit("lost the lock during the job; another host may run it now") from None


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--url", default=os.environ.get("QUORATE_URL", "quorate://127.0.0.1:7400"))
    parser.add_argument("--seconds", type=float, default=2.0)
    options = parser.parse_args()
    asyncio.run(main(options.url, options.seconds))

"""Workers share 64 shards evenly. A lock for each shard keeps two workers from having it at once.

    make dev                                       # in another terminal
    .venv/bin/python examples/share_shards.py      # in two or more terminals

The workers are members of a group, from which each computes how many shards it should have. No leader says
which ones: a worker with too many releases some, and one with too few acquires free ones.

Only the shards that must move do. The oldest workers get the remainder of the division, so a new worker makes
no other share grow, and one that leaves makes none shrink.
"""

from __future__ import annotations

import argparse
import math
import os
from uuid import uuid4

import trio

import quorate

SHARDS = 64
RETRY_S = 0.5


async def process(shard: int, token: int) -> None:
    """Works on a shard until it is cancelled. Send the fencing token along with each write."""
    print(f"starts {shard} with token {token}", flush=True)
    try:
        await trio.sleep_forever()  # the work
    finally:
        print(f"stops {shard}", flush=True)


async def count_share(group: quorate.Group, my_token: int) -> int:
    """Returns how many shards this worker should have. An older member has a lower token."""
    others = [member.token async for member in group if member.token != my_token]
    share, remainder = divmod(SHARDS, len(others) + 1)
    return share + 1 if sum(token < my_token for token in others) < remainder else share


async def hold(shard: int, grant: quorate.Grant, scope: trio.CancelScope) -> None:
    """Processes a shard until the scope is cancelled. The lock is released after the work has stopped."""
    async with grant:
        with scope:
            await process(shard, grant.token)


async def take_part(client: quorate.Client) -> None:
    """Keeps this worker's number of shards at its share."""
    group = client.group("shard workers")
    mine: dict[int, trio.CancelScope] = {}
    async with await group.join(uuid4().hex) as me, group.watch() as events, trio.open_nursery() as nursery:
        while True:
            share = await count_share(group, me.token)
            while len(mine) > share:
                mine.popitem()[1].cancel()
            for shard in range(SHARDS):
                is_wanted = len(mine) < share and shard not in mine
                if is_wanted and (grant := await client.lock(f"shard {shard}").try_acquire()):
                    mine[shard] = trio.CancelScope()
                    nursery.start_soon(hold, shard, grant, mine[shard])
            print(f"has {len(mine)} of its {share} shards", flush=True)
            # If shards are missing, their last holders have yet to release them.
            with trio.move_on_after(RETRY_S if len(mine) < share else math.inf):
                await anext(events)


async def main(url: str, session_timeout: float) -> None:
    async with quorate.connect(url, session_timeout=session_timeout) as client:
        while True:
            try:
                await take_part(client)
            except* quorate.SessionLost, quorate.OutcomeUnknown:
                print("was cut off, and joins again", flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--url", default=os.environ.get("QUORATE_URL", "quorate://127.0.0.1:7400"))
    parser.add_argument(
        "--session-timeout", type=float, default=5.0, help="how long a dead worker keeps shards"
    )
    options = parser.parse_args()
    trio.run(main, options.url, options.session_timeout)

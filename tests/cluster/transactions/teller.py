"""A process of the bank's callers, which share one client: ``teller.py URL NUMBER JOURNAL``.

It appends each call to its journal before it sends it, so a kill loses none. It also runs with the packages
of the previous release, and ends when its input does.
"""

import json
import sys
from dataclasses import asdict
from random import Random

import trio

import quorate
from quorate.bench.verify.streams.trio_runtime import TrioRuntime
from quorate.bench.verify.workloads.bank import BankWorkload
from quorate.primitives.levels import LEVEL

CALLERS = 3
SESSION_S = 2.0
"""Shorter than the life of an abandoned reservation, so that FINISH meets ended sessions."""
PAUSE_S = 0.2


async def main(url, number, journal):
    bank = BankWorkload(first=number * 1_000_000)
    bank.noted = lambda at, call: journal.write(f"{json.dumps([at, asdict(call)])}\n")
    bank.trusts_get_many = LEVEL > 16
    is_over = False

    async def call(runtime):
        while not is_over:
            await bank.call(client, runtime)
            await trio.sleep(runtime.random.uniform(0, PAUSE_S))

    async with quorate.connect(url, session_timeout=SESSION_S) as client, trio.open_nursery() as nursery:
        for caller in range(CALLERS):
            nursery.start_soon(call, TrioRuntime(Random(f"{number} {caller}")))
        await trio.lowlevel.wait_readable(sys.stdin)
        is_over = True


if __name__ == "__main__":
    with open(sys.argv[3], "w", buffering=1) as file:
        trio.run(main, sys.argv[1], int(sys.argv[2]), file)

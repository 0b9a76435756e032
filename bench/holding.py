"""Repeatedly adds and removes Raft groups on a running cluster. Meanwhile clients hold grants of every kind,
such as locks and permits, and increment many counters. No client may lose a grant, and each increment must
count exactly once.

``python -m quorate.bench.holding --url quorate://127.0.0.1:7400 --minutes 20``

It changes the cluster's groups, and leaves its objects behind, so use a test cluster.
"""

from __future__ import annotations

import random
import time
from collections.abc import Sequence
from typing import Final

from quorate.bench.harness.arguments import count, number, option
from quorate.bench.harness.launcher import COMMAND, run
from quorate.bench.harness.program import Program
from quorate.bench.verify.holding.holders import Holders
from quorate.bench.verify.workloads.histories import HistoryViolation
from quorate.router.blocking.client import connect as connect_blocking

PAUSES_SECONDS: Final = (0, 1, 5, 12, 35)
"""The pauses to choose from after a group change. Depending on the pause, slots move back immediately,
shortly before idle rows and leases expire, or after they have expired."""


def change_groups(url: str, turn: int, rng: random.Random) -> None:
    """Adds a group in even turns. In odd turns, removes the newest group or a random one."""
    if turn % 2 == 0:
        run([*COMMAND, "--url", url, "group", "add"], "quorate group add")
        return
    with connect_blocking(url) as client:
        groups = sorted(set(client.shard_map().owners))
    group = str(rng.choice((groups[-1], rng.choice(groups))))
    run([*COMMAND, "--url", url, "group", "remove", group], f"quorate group remove {group}")


def main(arguments: Sequence[str] | None = None) -> None:
    """The command line."""
    program = Program("holding", __doc__)
    option(program, "--url", "the cluster", required=True)
    option(program, "--minutes", "how long groups come and go", type=number, default=20)
    option(program, "--clients", "on trio, on asyncio and in threads, in turn", type=count, default=20)
    option(program, "--things", "grants that the clients hold in total", type=count, default=1000)
    option(program, "--names", "counters that the clients use in total", type=count, default=10_000)
    option(program, "--session-timeout", "in seconds", type=number, default=10)
    option(program, "--seed", "of the changes and pauses", type=int, default=0)
    options = program.parse_args(arguments)
    if options.things < options.clients:
        program.error(f"--things {options.things}: give at least one to each of {options.clients} clients")
    holders = Holders(options.url, options.clients, options.things, options.names, options.session_timeout)
    rng, turn = random.Random(options.seed), 0
    with program.exit_on_failure(HistoryViolation), holders.running():
        end = time.monotonic() + options.minutes * 60
        while time.monotonic() < end or turn % 2:
            change_groups(options.url, turn, rng)
            time.sleep(max(0, min(rng.choice(PAUSES_SECONDS), end - time.monotonic())))
            holders.check()
            turn += 1
    print(f"{turn // 2} groups came and went during {holders.calls} additions; nothing is lost")


if __name__ == "__main__":
    main()

"""One episode: a new cluster on a new PostgreSQL server, under load and faults. The cluster must make
progress after each fault.

Three Quorate processes connect to the server, each through a TCP relay that can inject faults. Clients run
all recorded workloads, and large writes force the journal to write new copies of the store. After each fault,
writes must succeed, one process must serve, and the others must stand by. The server's other users
(``neighbours.py``) must not be disturbed.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Final

import trio

from quorate.bench.harness.launcher import WAIT_SECONDS
from quorate.bench.verify.postgres.faults import REPAIR, SERVER_FAULTS, TAKEOVER, Fault, Theme, async_failover
from quorate.bench.verify.postgres.neighbours import Neighbours
from quorate.bench.verify.postgres.server import OWNER
from quorate.bench.verify.postgres.site import COUNT, Site
from quorate.bench.verify.postgres.writing import Writes, check_cluster
from quorate.bench.verify.processes.runner import Clients, Outcome, judge_afterwards, under_load
from quorate.bench.verify.workloads.machine import Tally

GROUPS: Final = 2
CALM_S: Final = (1.0, 3.0)
"""The range of seconds to wait before each fault."""
PAUSE_S: Final = 0.15
"""The average seconds between a caller's calls."""
BACKGROUND_WRITES: Final = 64, 128 << 10, 1 << 20
"""The number of keys, bytes per value, and bytes per second of the background writes. These writes keep the
journal copying the store and deleting old records, so that faults also hit those operations."""
_WRITE_S: Final = 10.0


@dataclass
class Result(Outcome):
    """The outcome of an episode, with counts for its summary line."""

    counts: Counter[str] = field(default_factory=Counter)


def play(theme: Theme, workloads: Sequence[str], seed: str, seconds: float, folder: Path) -> Result:
    """Runs one episode. Injects faults for ``seconds``, and until each of the theme's faults has occurred at
    least once. Then checks the histories, which stay in ``folder`` with the logs."""
    result = Result(0, seed, COUNT, list(workloads))
    with judge_afterwards(result, folder), ExitStack() as stack:
        options = "--groups", str(GROUPS), "--machine", Tally.__module__, *theme.options
        site = Site(stack, folder, *options, is_pooled=theme.is_pooled)
        # With this default, a crash loses commits unless Quorate turns ``synchronous_commit`` on itself.
        site.server.sql(f"ALTER ROLE {OWNER} SET synchronous_commit = off")
        for number in range(COUNT):
            site.start(number)
        site.settle()
        neighbours = stack.enter_context(closing(Neighbours(site.free_port)))
        with Writes(site.processes.url, *BACKGROUND_WRITES).running() as writes:
            trio.run(_Episode(site, neighbours, writes, result).run, theme, seconds, folder)
        result.counts["orders of neighbours"] += neighbours.finish()
        check_cluster(site.processes.url, writes.acknowledged)
        result.counts["takeovers"] = len(site.logged(TAKEOVER)) - 1
        result.counts["records sent again"] = sum(map(int, site.logged(REPAIR)))
        if site.logged(REPAIR) and async_failover not in theme.faults:
            result.problems.append("the database lost acknowledged records, which a process sent again")
        result.problems += [f"a process logged {line}" for line in site.logged(r"Traceback.*")]
    result.counts["calls"] = sum(verdict["calls"] for verdict in result.verdicts.values())
    result.counts["of unknown outcome"] = sum(verdict["unknown"] for verdict in result.verdicts.values())
    for name, verdict in result.verdicts.items():
        outcome = verdict["verdict"]
        result.counts["histories valid" if outcome == "valid" else f"{outcome} ({name})"] += 1
    return result


class _Episode:
    def __init__(self, site: Site, neighbours: Neighbours, writes: Writes, result: Result) -> None:
        self._site: Final = site
        self._neighbours: Final = neighbours
        self._writes: Final = writes
        self._random: Final = Random(result.seed)
        self._result: Final = result

    async def run(self, theme: Theme, seconds: float, folder: Path) -> None:
        random, url = self._random, self._site.processes.url
        seed = random.randrange(1 << 32)
        async with under_load(self._result, url, folder, seed=seed, pause=PAUSE_S) as clients:
            active = await self._progress(clients)
            until = time.monotonic() + seconds
            pending_faults = random.sample(theme.faults, len(theme.faults))
            while pending_faults or time.monotonic() < until:
                await trio.sleep(random.uniform(*CALM_S))
                await self._inject(
                    pending_faults.pop() if pending_faults else random.choice(theme.faults), active, folder
                )
                active = await self._progress(clients)
            await trio.sleep(random.uniform(*CALM_S))

    async def _inject(self, fault: Fault, active: int, folder: Path) -> None:
        # A fault of the server would disturb the database's other users anyway, so stop them first.
        if fault in SERVER_FAULTS:
            orders = await trio.to_thread.run_sync(self._neighbours.finish)
            self._result.counts["orders of neighbours"] += orders
        else:
            await trio.to_thread.run_sync(self._neighbours.begin, self._site.server)
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        async with await trio.open_file(folder / "faults.log", "a") as log:
            await log.write(f"{now} {fault.__name__} while p{active} is active\n")
        await trio.to_thread.run_sync(fault, self._site, self._random, active)
        self._result.counts["faults"] += 1

    async def _progress(self, clients: Clients) -> int:
        """Waits until writes succeed everywhere, and returns the number of the active process. Raises
        RuntimeError."""
        deadline = time.monotonic() + WAIT_SECONDS
        while "error" in (answer := await clients.ask("write", _WRITE_S)):
            self._writes.check()
            if time.monotonic() > deadline:
                raise RuntimeError(
                    f"no write succeeds within {WAIT_SECONDS:g} s after healing ({answer['error']}); "
                    f"the processes last said {self._site.processes.last_words()}"
                )
            await trio.sleep(PAUSE_S)
        self._writes.check()
        return await trio.to_thread.run_sync(self._site.settle)

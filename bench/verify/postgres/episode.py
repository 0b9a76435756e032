"""One episode: a new cluster on a new server, under load and faults. After each fault, work must go on."""

from __future__ import annotations

import sys
import time
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack, asynccontextmanager, closing
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from subprocess import PIPE
from typing import Final

import trio

from quorate.bench.harness.programs.ending import FAILURES
from quorate.bench.load.runs.recording import first_cause
from quorate.bench.load.runs.scratch import environment
from quorate.bench.verify.postgres.faults import OF_THE_SERVER, REPAIR, TAKEOVER, Fault, Theme, async_failover
from quorate.bench.verify.postgres.neighbours import Neighbours
from quorate.bench.verify.postgres.server import OWNER
from quorate.bench.verify.postgres.site import COUNT, WAIT_S, Site
from quorate.bench.verify.postgres.writing import Writes, check_cluster
from quorate.bench.verify.processes.clients import Clients
from quorate.bench.verify.processes.episode import Outcome
from quorate.bench.verify.processes.judging import judge
from quorate.bench.verify.processes.nodes import ClusterFailed

GROUPS: Final = 2
CALM_S: Final = (1.0, 3.0)
"""Before each fault."""
PAUSE_S: Final = 0.15
"""Between the calls of a caller, on average."""
STEADY: Final = 64, 128 << 10, 1 << 20
"""Keys, bytes of a value, and bytes a second: writes beside the workloads, so that faults meet copies and
turns of the journal."""
_END_S: Final = 10.0


@dataclass
class Result:
    """What happened in an episode."""

    problems: list[str] = field(default_factory=list)
    counts: Counter[str] = field(default_factory=Counter)

    def __str__(self) -> str:
        return ", ".join(f"{count} {what}" for what, count in self.counts.items())


def play(theme: Theme, workloads: Sequence[str], seed: str, seconds: float, folder: Path) -> Result:
    """Begins faults for ``seconds``, and each of the theme's at least once. Then it judges the histories.
    They stay in ``folder``, with the logs."""
    result = Result()
    try:
        with ExitStack() as stack:
            site = Site(stack, folder, "--groups", str(GROUPS), *theme.options, is_pooled=theme.is_pooled)
            # A crash then loses each commit that does not override this.
            site.server.sql(f"ALTER ROLE {OWNER} SET synchronous_commit = off")
            for number in range(COUNT):
                site.start(number)
            site.settle()
            neighbours = stack.enter_context(closing(Neighbours(site.free_port)))
            with Writes(site.processes.url, *STEADY).running() as writes:
                episode = _Episode(site, neighbours, writes, Random(seed), result)
                trio.run(episode.run, theme, workloads, seconds, folder)
            result.counts["orders of neighbours"] += neighbours.finish()
            check_cluster(site.processes.url, writes.acknowledged)
            result.counts["takeovers"] = len(site.logged(TAKEOVER)) - 1
            result.counts["records sent again"] = sum(map(int, site.logged(REPAIR)))
            if site.logged(REPAIR) and async_failover not in theme.faults:
                result.problems.append("the database lost acknowledged records, which a process sent again")
            result.problems += [f"a process logged {line}" for line in site.logged(r"Traceback.*")]
    except Exception as error:
        cause = first_cause(error)
        if not isinstance(cause, (*FAILURES, ClusterFailed)):
            raise
        result.problems.append(str(cause))
    _judge(result, workloads, folder)
    return result


def _judge(result: Result, workloads: Sequence[str], folder: Path) -> None:
    outcome = Outcome(0, "", COUNT, list(workloads))
    judge(outcome, folder)
    result.problems += outcome.problems
    verdicts = outcome.verdicts.values()
    result.counts["calls"] = sum(verdict["calls"] for verdict in verdicts)
    result.counts["of unknown outcome"] = sum(verdict["unknown"] for verdict in verdicts)
    for name, verdict in outcome.verdicts.items():
        said = verdict["verdict"]
        result.counts["histories valid" if said == "valid" else f"{said} ({name})"] += 1


class _Episode:
    def __init__(
        self, site: Site, neighbours: Neighbours, writes: Writes, random: Random, result: Result
    ) -> None:
        self._site: Final = site
        self._neighbours: Final = neighbours
        self._writes: Final = writes
        self._random: Final = random
        self._result: Final = result

    async def run(self, theme: Theme, workloads: Sequence[str], seconds: float, folder: Path) -> None:
        random, url = self._random, self._site.processes.url
        async with _clients(url, workloads, random.randrange(1 << 32), folder) as clients:
            active = await self._progress(clients)
            until = time.monotonic() + seconds
            deck = random.sample(theme.faults, len(theme.faults))
            while deck or time.monotonic() < until:
                await trio.sleep(random.uniform(*CALM_S))
                await self._inject(deck.pop() if deck else random.choice(theme.faults), active, folder)
                active = await self._progress(clients)
            await trio.sleep(random.uniform(*CALM_S))
            answer = await clients.ask("stop")
        self._result.problems += answer["violations"]
        self._result.problems += [f"a call never ends: {call}" for call in answer["hung"]]

    async def _inject(self, fault: Fault, active: int, folder: Path) -> None:
        if fault in OF_THE_SERVER:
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
        """Waits until writes succeed everywhere, and returns the active process. Raises RuntimeError."""
        deadline = time.monotonic() + WAIT_S
        while "error" in (answer := await clients.ask("write", _END_S)):
            self._writes.check()
            if time.monotonic() > deadline:
                raise RuntimeError(
                    f"no write succeeds within {WAIT_S:g} s after healing ({answer['error']}); the processes "
                    f"last said {self._site.processes.last_words()}"
                )
            await trio.sleep(PAUSE_S)
        self._writes.check()
        return await trio.to_thread.run_sync(self._site.settle)


@asynccontextmanager
async def _clients(url: str, workloads: Sequence[str], seed: int, folder: Path) -> AsyncIterator[Clients]:
    """Runs the clients of ``bench/verify/processes`` on loopback."""
    command = [
        sys.executable, "-P", "-m", "quorate.bench.verify.processes.client", "--url", url,
        "--directory", str(folder), "--workloads", ",".join(workloads), "--seed", str(seed),
        "--pause", str(PAUSE_S),
    ]
    log = folder / "clients.log"
    with log.open("wb") as errors:
        process = await trio.lowlevel.open_process(
            command, stdin=PIPE, stdout=PIPE, stderr=errors, env=environment()
        )
    async with trio.open_nursery() as nursery:
        clients = Clients(process, log)
        nursery.start_soon(clients.read)
        try:
            yield clients
        finally:
            with trio.CancelScope(shield=True):
                if process.stdin is not None:
                    await process.stdin.aclose()  # The clients then complete their histories.
                with trio.move_on_after(_END_S):
                    await process.wait()
                process.kill()
                await process.wait()

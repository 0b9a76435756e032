"""Runs and judges one episode, for ``processes`` and for ``postgres``.

An episode gets a new cluster and a directory. The two programs differ in their clusters and faults, but both
follow these steps::

    with judged(outcome, directory):                # 5. judges the histories
        with a cluster:                             # 1.
            async with under_load(...) as clients:  # 2. starts the workloads, 4. waits for their last calls
                inject faults, heal them            # 3.
    conclude(outcome, directory)                    # 6. keeps the directory only if there is a problem

A failure of the cluster does not stop the program. The failure is added to the outcome's problems, and the
histories recorded so far are still judged. A hang is often caused by an earlier violation, and that violation
is more informative than the hang.

The clients run in a process of their own (``client.py``). That process can enter a network namespace. Its
keepalives are not delayed when the injection of a fault blocks.
"""

from __future__ import annotations

import json
import shutil
import time
import traceback
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import asdict, dataclass, field
from itertools import count
from pathlib import Path
from typing import Any, Final

import trio

from quorate.bench.harness.arguments import make_list_parser, show
from quorate.bench.harness.launcher import bench_command
from quorate.bench.harness.launcher_async import lines, running
from quorate.bench.harness.program import EXPECTED_ERRORS
from quorate.bench.verify.processes.client import RUNNABLE
from quorate.bench.verify.processes.judging import judge
from quorate.bench.verify.processes.nodes import ClusterFailed
from quorate.primitives.exception_groups import leaf_errors

STOP_SECONDS: Final = 200.0
"""The time allowed for the workloads to stop and check their results. The clients also have their own timeout
for each step."""
_EXIT_SECONDS: Final = 10.0


def workloads(text: str) -> list[str]:
    """Parses ``--workloads``. Accepts ``map`` as an alias of ``register``, because that workload uses map
    entries."""
    names = make_list_parser([*RUNNABLE, "map"], "workload")(text)
    return list(dict.fromkeys("register" if name == "map" else name for name in names))


@dataclass
class InjectedFault:
    """An injected fault. Its times come from the host's monotonic clock."""

    name: str
    begin: float
    text: str = ""
    end: float = 0.0


@dataclass
class Outcome:
    """The outcome of an episode."""

    number: int
    seed: str
    nodes: int
    workloads: list[str]
    begin: float = 0.0
    end: float = 0.0
    healed: float = 0.0
    progress_seconds: float | None = None
    faults: list[InjectedFault] = field(default_factory=list)
    samples: list[dict[str, Any]] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    verdicts: dict[str, dict[str, Any]] = field(default_factory=dict)
    kept: str | None = None
    """The directory with all files of a failed episode."""

    @property
    def is_good(self) -> bool:
        """Whether there was no problem."""
        return not self.problems

    def to_json(self) -> str:
        """The outcome as JSON, for the report."""
        return json.dumps(asdict(self))


@contextmanager
def judge_afterwards(outcome: Outcome, directory: Path) -> Iterator[None]:
    """Runs a block, and adds any errors that it raises to the outcome's problems. Then judges the histories
    in ``directory``."""
    outcome.begin = time.monotonic()
    try:
        yield
    except* Exception as group:
        for error in leaf_errors(group):
            is_expected = isinstance(error, EXPECTED_ERRORS)
            outcome.problems.append(str(error) if is_expected else "".join(traceback.format_exception(error)))
    outcome.end = time.monotonic()
    for texts in (outcome.problems, outcome.notes):  # Remove local paths: the report may be read elsewhere.
        texts[:] = [text.replace(f"{directory}/", "").replace(str(directory), "…") for text in texts]
    outcome.verdicts = judge(outcome.workloads, directory)
    for name, verdict in outcome.verdicts.items():
        if verdict["verdict"] in ("violation", "broken"):
            outcome.problems.append(f"{name}: {verdict['text']}")


@contextmanager
def removed_if_aborted(directory: Path) -> Iterator[None]:
    """Removes the directory of an episode that is interrupted."""
    try:
        yield
    except BaseException:
        shutil.rmtree(directory)
        raise


def conclude(outcome: Outcome, directory: Path) -> None:
    """Removes the directory of a good episode, or prints the problems of a failed one."""
    if outcome.is_good:
        shutil.rmtree(directory)
        return
    outcome.kept = directory.name
    for problem in outcome.problems:
        show(f"  FAILED: {problem}")
    show(f"  its logs and histories are in {directory}")


class Clients:
    """A handle for the subprocess that runs the clients."""

    def __init__(self, process: trio.Process, log: Path, samples: list[dict[str, Any]]) -> None:
        """The process reports its call counts ten times a second. Each report is appended to ``samples``."""
        self._process: Final = process
        self._log: Final = log
        self._samples: Final = samples
        self._ids: Final = count(1)
        self._answers: Final[dict[int, dict[str, Any]]] = {}
        self._asked: Final[dict[int, trio.Event]] = {}
        self._has_exited = False

    async def read(self) -> None:
        """Reads the process's output until it exits."""
        async for line in lines(self._process.stdout):
            answer = json.loads(line)
            if "counts" in answer:
                self._samples.append(answer["counts"])
            if "id" in answer:
                self._answers[answer["id"]] = answer
                self._asked[answer["id"]].set()
        self._has_exited = True
        for event in self._asked.values():
            event.set()

    async def ask(self, do: str, seconds: float = 5.0) -> dict[str, Any]:
        """Sends a request to the process and returns its answer. If the request failed, the answer has an
        ``error`` key. Raises ClusterFailed if the process has exited or hangs."""
        assert self._process.stdin is not None
        number = next(self._ids)
        event = self._asked[number] = trio.Event()
        line = json.dumps({"id": number, "do": do, "seconds": seconds}).encode() + b"\n"
        try:
            await self._process.stdin.send_all(line)
            with trio.move_on_after(STOP_SECONDS if do == "stop" else seconds + 10):
                await event.wait()
        except trio.BrokenResourceError:
            self._has_exited = True
        if number not in self._answers:
            if self._has_exited:
                raise ClusterFailed(f"the clients exited: {self._log.read_text()[-2000:]}")
            raise ClusterFailed(f"the clients do not answer {do!r}")
        return self._answers.pop(number)


@asynccontextmanager
async def under_load(
    outcome: Outcome,
    url: str,
    directory: Path,
    *,
    seed: int,
    pause: float,
    has_limits: bool = True,
    prefix: Sequence[str] = (),
) -> AsyncIterator[Clients]:
    """Runs the outcome's workloads for the duration of a block. The block must leave the cluster healed.
    ``pause`` is the mean time between a caller's calls, in seconds. If ``has_limits`` is true, some calls
    have timeouts. ``prefix`` is a wrapper command that is put before the clients' command line."""
    command = bench_command(
        "verify.processes.client",
        "--url",
        url,
        "--directory",
        str(directory),
        "--workloads",
        ",".join(outcome.workloads),
        "--seed",
        str(seed),
        "--pause",
        str(pause),
        *([] if has_limits else ["--no-limits"]),
    )
    log = directory / "clients.log"
    async with running([*prefix, *command], log) as process, trio.open_nursery() as nursery:
        assert process.stdin is not None
        clients = Clients(process, log, outcome.samples)
        nursery.start_soon(clients.read)
        try:
            yield clients
            answer = await clients.ask("stop")
            outcome.problems += answer["violations"]
            outcome.problems += [f"a call never ends: {call}" for call in answer["hung"]]
        finally:
            # The clients finish writing their histories when their input is closed. Killing the clients first
            # would truncate the histories.
            with trio.CancelScope(shield=True, deadline=trio.current_time() + _EXIT_SECONDS):
                await process.stdin.aclose()
                await process.wait()
            process.kill()  # This ends the task that reads its output.

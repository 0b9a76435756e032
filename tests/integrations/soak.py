"""Three beats, four workers and three nodes, killed and frozen at random while tasks are sent.

    python -m tests.integrations.soak --minutes 20 [--seed N] [--directory PATH]

Afterwards every scheduled run must have been sent once or be listed as missed, every task must have run, and
the queue must have completed no task twice. A task may begin again only if a fault hit its worker or all
nodes. The seed chooses the faults and their times; the processes themselves do not repeat exactly.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from importlib import import_module
from itertools import pairwise
from pathlib import Path
from typing import Any, Final

import quorate.testing
from quorate.celery import Scheduler
from quorate.ops.integrations.celery.timetable import LastRun, MissedRun
from tests.helpers.devprocess import ROOT
from tests.helpers.waiting import wait_until

APP: Final = "tests.integrations.soak_app"
QUEUE: Final = "celery/queue/celery"
"""The work queue in which the broker keeps Celery's default queue."""
TASKS_PER_S: Final = 2
BETWEEN_FAULTS_S: Final = (2.0, 10.0)
DOWN_S: Final = (1.0, 9.0)
"""Shorter and longer than the session timeout."""
BLAME_S: Final = 15.0
"""A fault explains a repeated task if it comes within this time of the task's first beginning."""

Line = dict[str, Any]
"""A line of the ledger."""


class Program:
    """A beat or a worker with its children, in a process group of its own."""

    def __init__(self, name: str, folder: Path, *arguments: str) -> None:
        self.name: Final = name
        self.log: Final = folder / f"{name}.log"
        self._command: Final = [sys.executable, "-m", "celery", "-A", APP, *arguments, "--loglevel", "info"]
        self.start()

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(self._command, cwd=ROOT, stdout=log, stderr=log, process_group=0)

    def kill(self) -> None:
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()

    def freeze(self) -> None:
        os.killpg(self.process.pid, signal.SIGSTOP)

    def thaw(self) -> None:
        os.killpg(self.process.pid, signal.SIGCONT)


class Soak:
    """One run, on a cluster whose URL is in the environment."""

    def __init__(self, cluster: quorate.testing.Cluster, folder: Path, stack: ExitStack) -> None:
        self.cluster: Final = cluster
        self.soak_app: Final = import_module(APP)
        self.timetable: Final = Scheduler.timetable(self.soak_app.app, timeout=120)
        stack.callback(self.timetable.client.close)
        self.beats: Final[list[Program]] = []
        self.workers: Final[list[Program]] = []
        for number in range(3):
            self.beats.append(Program(f"beat{number}", folder, "beat", "-S", "quorate"))
            stack.callback(self.beats[-1].kill)
        for number, pool in enumerate(("prefork", "prefork", "threads", "threads")):
            options = ("--pool", pool, "--concurrency", "2", "--hostname", f"worker{number}@soak")
            self.workers.append(Program(f"worker{number}", folder, "worker", *options))
            stack.callback(self.workers[-1].kill)
        self.faults: Final = Counter[str]()
        self.problems: list[str] = []
        self.first_runs: dict[str, LastRun] = {}
        self.submitted = self.completed = 0
        self._is_outage = False

    def ledger(self, what: str) -> list[Line]:
        lines = Path(os.environ["SOAK_LEDGER"]).read_text().split("\n")[:-1]
        return [line for line in map(json.loads, lines) if line["what"] == what]

    def disturb(self, seconds: float, chance: random.Random) -> None:
        """Sends tasks and causes faults, which may overlap. At most one node is down, except when all are."""
        now = time.monotonic()
        end, fault_at = now + seconds, now
        down: dict[object, tuple[float, Callable[[], object]]] = {}
        while (now := time.monotonic()) < end or down:
            for victim in [victim for victim, (until, _) in down.items() if until <= now]:
                down.pop(victim)[1]()
            for program in (*self.beats, *self.workers):
                if program not in down and (code := program.process.poll()) is not None:
                    self.problems.append(f"{program.name} ended by itself with code {code}")
                    program.start()
            if fault_at <= now < end:
                fault_at = now + chance.uniform(*BETWEEN_FAULTS_S)
                self._hit(chance, down, now + chance.uniform(*DOWN_S))
            if "nodes" not in down or not self._is_outage:
                self.soak_app.record("submitted", id=self.soak_app.app.send_task("work", [0.5]).id)
            time.sleep(1 / TASKS_PER_S)

    def _hit(
        self, chance: random.Random, down: dict[object, tuple[float, Callable[[], object]]], until: float
    ) -> None:
        (kind,) = chance.choices(("sender", "beat", "worker", "node", "cluster"), (25, 10, 35, 26, 4))
        action = "kill" if chance.random() < 0.75 or kind == "cluster" else "freeze"
        index = chance.randrange(12)
        if kind in ("node", "cluster"):
            if "nodes" in down:
                return
            self._is_outage = kind == "cluster"
            getattr(self.cluster if self._is_outage else self.cluster.nodes[index % 3], action)()
            self.soak_app.record("fault", victim=kind, action=action)
            down["nodes"] = until, lambda: self.cluster.heal().wait()
        else:
            program = self.workers[index % 4] if kind == "worker" else self.beats[index % 3]
            if kind == "sender":
                sender = self.ledger("sending")[-1]["process"]
                program = next((beat for beat in self.beats if beat.process.pid == sender), program)
            if program in down:
                return
            getattr(program, action)()
            self.soak_app.record("fault", victim=program.process.pid, action=action)
            down[program] = until, program.start if action == "kill" else program.thaw
        self.faults[f"{action} {kind}"] += 1

    def finish(self) -> None:
        """Lets a beat send once more, so that it has read all notes. Then stops the beats, and waits until
        the workers have emptied the queue."""
        sent = len(self.ledger("sending"))
        wait_until(lambda: len(self.ledger("sending")) > sent + 2, 120, lambda: "no beat sends")
        for beat in self.beats:
            beat.process.terminate()
        for beat in self.beats:
            beat.process.wait(60)
        queue = self.timetable.client.work_queue(QUEUE)
        wait_until(lambda: queue.size() == 0, 180, queue.stats)
        stats = queue.stats()  # A task that was acknowledged too late is removed, and not completed.
        self.submitted, self.completed = stats.submitted, stats.completed

    def judge(self) -> None:
        """Prints the figures, and adds to ``problems``."""
        # SIGTERM may have come between noting and sending. The next beat would list that run.
        missed = self.timetable.missed()
        missed += [MissedRun(**note) for note in self.timetable.records("sending/").values()]
        began = defaultdict(list)
        for line in self.ledger("began"):
            began[line["id"]].append(line)
        sendings, ended = self.ledger("sending"), {line["id"] for line in self.ledger("ended")}
        last_runs = self.timetable.last_runs()
        for name, last in last_runs.items():
            own = [line for line in sendings if line["entry"] == name]
            self.problems += self._check_runs(name, last, own, [m for m in missed if m.entry == name], ended)
        submitted = [line["id"] for line in self.ledger("submitted")]
        self.problems += [f"task {task} has not run" for task in {*submitted, *began} - ended]
        result = self.soak_app.app.AsyncResult
        self.problems += [f"task {task} has no result" for task in ended if result(task).result != task]
        if not self.completed <= self.submitted == len(began):
            text = f"the queue got {self.submitted} tasks and completed {self.completed}; {len(began)} began"
            self.problems.append(text)
        self.problems += self._check_repetitions(began)
        reasons = Counter[str]()
        for run in missed:
            reasons[run.reason] += run.runs
        print(f"faults: {self.faults.total()}, {dict(sorted(self.faults.items()))}")
        print(f"runs noted: {sum(last.count for last in last_runs.values())}, missed: {dict(reasons)}")
        print(f"listed as missed, but sent: {sum(run.task_id in ended for run in missed)}")
        print(f"tasks: {len(began)}, of them {len(submitted)} from a program; completed: {self.completed}")
        print(f"tasks begun again after a fault: {sum(len(lines) > 1 for lines in began.values())}")

    def _check_runs(
        self, name: str, last: LastRun, sendings: list[Line], missed: list[MissedRun], ended: set[str]
    ) -> Iterator[str]:
        attempts = Counter(line["number"] for line in sendings)
        known = {line["number"] for line in sendings if line["id"] in ended} | {run.number for run in missed}
        yield from (f"run {number} of {name!r} was sent twice" for number in attempts if attempts[number] > 1)
        for number in set(range(1, last.count + 1)) - known:
            yield f"run {number} of {name!r} has neither run nor is it listed as missed"
        # Numbers alone would not show two numbers for one run, or a run without a number.
        first = self.first_runs[name]
        runs = last.count - first.count
        runs += sum(run.runs for run in missed if run.reason == "skipped" and run.at > first.at)
        begin, end = first.at.timestamp(), last.at.timestamp()
        if (every := self.soak_app.INTERVALS_S.get(name)) is None:
            least = most = end // 60 - begin // 60
        else:  # An interval begins anew with each run, however late that is.
            least, most = (end - begin) // (2 * every), (end - begin) // every
        print(f"{name!r}: {runs} runs sent or missed in {end - begin:.0f} s")
        if not least <= runs <= most:
            yield f"{name!r} has {runs} runs that were sent or missed, not {least:.0f} to {most:.0f}"

    def _check_repetitions(self, began: dict[str, list[Line]]) -> Iterator[str]:
        faults = self.ledger("fault")
        for task, lines in began.items():
            for before, again in pairwise(lines):
                if not any(
                    fault["victim"] in (before["process"], "cluster")
                    and before["at"] - BLAME_S < fault["at"] < min(again["at"], before["at"] + BLAME_S)
                    for fault in faults
                ):
                    yield f"task {task} began again, although no fault had hit its worker"

    def run(self, seconds: float, seed: int) -> None:
        wait_until(lambda: self.ledger("sending") and self.ledger("ended"), 180, lambda: "nothing has run")
        self.first_runs = self.timetable.last_runs()
        self.disturb(seconds, random.Random(seed))
        self.finish()
        self.judge()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--minutes", type=float, default=20.0, help="how long faults go on (default: 20)")
    parser.add_argument("--seed", type=int, default=random.randrange(2**32), help="default: a random one")
    parser.add_argument("--directory", type=Path, help="a new folder that keeps the logs, data and ledger")
    options = parser.parse_args()
    if options.directory is not None and options.directory.exists():
        parser.error(f"{options.directory} exists; choose a new folder for --directory")
    print(f"seed {options.seed}", flush=True)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with ExitStack() as stack:
        folder = (options.directory or Path(stack.enter_context(tempfile.TemporaryDirectory()))).absolute()
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "ledger").touch()
        cluster = stack.enter_context(quorate.testing.cluster(directory=folder / "nodes"))
        # Celery prefers its variables to the app's settings, and they may name another broker.
        for name in [name for name in os.environ if name.startswith("CELERY_")]:
            del os.environ[name]
        os.environ.update(QUORATE_URL=cluster.url, SOAK_LEDGER=str(folder / "ledger"))
        soak = Soak(cluster, folder, stack)
        soak.run(60 * options.minutes, options.seed)
    print(*soak.problems, f"{len(soak.problems)} problems", sep="\n")
    return int(bool(soak.problems))


if __name__ == "__main__":
    sys.exit(main())

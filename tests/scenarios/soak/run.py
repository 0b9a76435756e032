"""One soak: events under load, then the final checks and the report."""

from __future__ import annotations

import signal
import threading
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path
from random import Random
from typing import Final

from quorate import blocking
from quorate.bench.harness.launcher import describe_version
from tests.helpers.waiting import wait_until
from tests.scenarios.soak.clients import (
    Draws,
    Etcd,
    Holder,
    Languages,
    Machines,
    Python,
    Rounds,
    Scene,
    Tasks,
)
from tests.scenarios.soak.contents import contents, differences
from tests.scenarios.soak.events import REPEATED, UPGRADE, Operator, cycles
from tests.scenarios.soak.findings import Findings
from tests.scenarios.soak.hosts import NAMES, PATIENCE_S, PREVIOUS, SESSION_S, Hosts, pids
from tests.scenarios.soak.lanes import Lanes
from tests.scenarios.soak.levelling import JUDGED_FROM_S, Measurements

KINDS: Final = (Languages, Tasks, Holder, Machines, Draws, Python, Etcd, Lanes)
CALM_SHARE: Final = 1 / 240
"""The mean pause after an event, as a share of the run. So the upgrade ends within the first quarter."""
PROGRESS: Final = 3
"""Operations that each kind of client must complete after each event. Some may have begun before its end."""
SAMPLE_S: Final = 5.0
BACKUP_GAP_S: Final = JUDGED_FROM_S / 6
"""Each quarter needs a backup, whose rows are judged. The random order of events does not ensure that."""
BACKUP_TRIES: Final = 3
"""The last backup is compared only if nothing has expired while it was saved."""
PROBLEMS_MAX: Final = 10
"""The run gives up after so many."""


def stalled(before: Mapping[str, int], now: Mapping[str, int]) -> list[str]:
    """The kinds of client that have made no progress."""
    return [kind for kind, count in before.items() if now[kind] < count + PROGRESS]


def omitted(events: Iterable[str]) -> list[str]:
    """The events that a run still owes."""
    return sorted(Counter((*UPGRADE, *REPEATED)) - Counter(events))


class Soak:
    def __init__(self, folder: Path, minutes: float, seed: int) -> None:
        self.findings: Final = Findings()
        self._folder, self._seconds, self._seed = folder, 60 * minutes, seed
        self._random: Final = Random(seed)
        self._events: Final = Counter[str]()
        self._measured: Final = Measurements()
        self._clients: Final[list[Rounds]] = []
        self._began = time.monotonic()
        self._lasted = 0.0
        """The seconds under load."""
        self._judged: list[str] = []
        self._restored = "not restored"

    def _now(self) -> float:
        return time.monotonic() - self._began

    def run(self) -> None:
        self.findings.say(
            f"Quorate {describe_version()}, from {PREVIOUS}; seed {self._seed}; in {self._folder}"
        )
        with ExitStack() as stack:
            try:
                with self.findings.noting_errors("the operator"):
                    self._run(stack)
                if owed := omitted(self._events.elements()):
                    self.findings.add(f"these events have not happened: {', '.join(owed)}")
            finally:
                self.findings.is_closed = True
                signal.signal(signal.SIGINT, lambda *_: None)  # A second one must not leave processes behind.

    def _run(self, stack: ExitStack) -> None:
        hosts = Hosts(self._folder)
        stack.callback(hosts.close)
        hosts.bootstrap()
        operator = Operator(
            hosts, self._random, lambda rows: self._measured.add("backups", "rows", self._now(), rows)
        )
        admin = blocking.connect(hosts.url(), session_timeout=SESSION_S)
        programs = stack.enter_context(ExitStack())
        scene = Scene(hosts, self.findings, self._seed, programs, programs.enter_context(admin))
        stack.callback(scene.is_over.set)
        self._clients.extend(kind(scene) for kind in KINDS)
        self._began = time.monotonic()
        work = [*(one.run for one in self._clients), lambda: self._sample(scene)]
        threads = [threading.Thread(target=one, daemon=True) for one in work]
        for thread in threads:
            thread.start()
        try:
            self._operate(operator)
        finally:
            self._lasted = self._now()
            self.findings.add(*self._crashes(operator))
        scene.is_over.set()
        wait_until(lambda: not any(one.is_alive() for one in threads), PATIENCE_S, lambda: "a round hangs")
        programs.close()
        scheduled = self._folder / "scheduled"
        wait_until(lambda: any(scheduled.glob("*.backup")), PATIENCE_S, lambda: "no scheduled backup")
        hosts.run("snapshot", "verify", scheduled)
        if self._lasted >= JUDGED_FROM_S:
            if (
                time.time() - max(one.stat().st_mtime for one in scheduled.glob("*.backup"))
                > self._lasted / 4
            ):
                self.findings.add("the last quarter has no scheduled backup")
            long_lived = ("proxy", "Celery worker", "backups", "scheduled backups")
            self._judged = [operator.spared, *long_lived]
            self.findings.add(*self._measured.problems(self._lasted, self._judged))
        hosts.run("status", "--hashes")
        self._restore(hosts, operator)

    def _operate(self, operator: Operator) -> None:
        self.findings.say(f"the clients have started; {operator.spared} restarts only for its upgrade")
        self._await_progress("at the start")
        for cycle in cycles(self._random):
            for event in cycle:
                calm = self._random.uniform(0.5, 1.5) * CALM_SHARE * self._seconds
                time.sleep(max(0, min(calm, self._seconds - self._now())))
                if self._now() >= self._seconds and not omitted(self._events.elements()):
                    return
                began = self._now()
                words = getattr(operator, event)()
                operator.hosts.wait_until_healthy()
                self._events[event] += 1
                self.findings.say(f"{event} in {self._now() - began:.0f} s{words and ': '}{words}")
                self._await_progress(f"after {event}")
                assert len(self.findings.problems) < PROBLEMS_MAX, "too many problems"
                if self._now() - self._measured.latest_s("backups", "rows") > BACKUP_GAP_S:
                    operator.save_backup()

    def _successes(self) -> dict[str, int]:
        return {kind: count for one in self._clients for kind, count in one.successes().items()}

    def _await_progress(self, when: str) -> None:
        before = self._successes()
        wait_until(
            lambda: not stalled(before, self._successes()),
            PATIENCE_S,
            lambda: f"no progress {when}: {', '.join(stalled(before, self._successes()))}",
        )

    def _sample(self, scene: Scene) -> None:
        hosts, measured = scene.hosts, self._measured
        with self.findings.noting_errors("the measurements"):
            while not scene.is_over.wait(SAMPLE_S):
                now = self._now()
                for name, node in [*hosts.running.items()]:
                    measured.add_processes(name, now, [node.process.pid, *pids(node).values()])
                    measured.add_directory(name, now, self._folder / name)
                measured.add_directory("scheduled backups", now, self._folder / "scheduled")
                for one in self._clients:
                    for what, processes in one.processes().items():
                        measured.add_processes(what, now, processes)

    def _crashes(self, operator: Operator) -> Iterator[str]:
        logs = {name: (self._folder / f"{name}.log").read_text(errors="replace") for name in NAMES}
        yield from (f"{name}.log has a traceback" for name, text in logs.items() if "Traceback" in text)
        ended = sum(text.count("a process has ended") for text in logs.values())
        if ended != operator.killed:
            yield f"the hosts have restarted {ended} processes, but {operator.killed} were killed"

    def _contents(self, hosts: Hosts) -> dict[str, object]:
        with blocking.connect(hosts.url(), session_timeout=SESSION_S) as client:
            return {**contents(client), **{kind: hosts.ask(kind, "ls") for kind in ("user", "role", "token")}}

    def _restore(self, hosts: Hosts, operator: Operator) -> None:
        """Compares the cluster with the one that its last backup restores."""
        saved = self._contents(hosts)
        for _ in range(BACKUP_TRIES):
            operator.save_backup()
            before, saved = saved, self._contents(hosts)
            if not (changes := [*differences(before, saved)]):
                break
            self.findings.say(f"saving again, since {changes[0]}")
        assert not changes, f"the cluster keeps changing without clients: {changes}"
        for name in NAMES:
            hosts.stop(name)
        first = NAMES[0]
        hosts.run(
            "snapshot",
            "restore",
            "--lock-wait=0",
            operator.backups,
            self._folder / "restored",
            "--name",
            first,
        )
        hosts.entry[first] = []
        hosts.start(first, "restored").wait_until_ready(PATIENCE_S)
        found = [*differences(saved, self._contents(hosts))]
        self.findings.add(*(f"after the restore, {text}" for text in found))
        self._restored = f"{len(saved)} primitives and lists of access control compared, {len(found)} differ"

    def report(self) -> None:
        def listed(counts: Mapping[str, int]) -> str:
            return ", ".join(f"{name} {count}" for name, count in sorted(counts.items())) or "none"

        findings = self.findings
        print(
            f"\nQuorate {describe_version()}, seed {self._seed}: {self._lasted / 60:.1f} minutes under load"
        )
        print(f"events: {listed(self._events)}")
        print(f"operations: {listed(self._successes())}")
        print(f"histories: {listed(findings.verdicts)}; {findings.calls} calls, {findings.unknown} unknown")
        print(f"last backup: {self._restored}")
        print(f"medians by quarter; judged: {', '.join(self._judged) or 'none, which takes a whole hour'}")
        for (what, unit), figures in self._measured.quarters(self._lasted or 1).items():
            shown = "".join(f"{'-' if one is None else round(one):>9}" for one in figures)
            print(f"  {what:18}{unit:14}{shown}")
        for problem in findings.problems:
            print(f"problem: {problem.splitlines()[0]:.200}")

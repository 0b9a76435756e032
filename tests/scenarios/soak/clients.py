"""The clients. They work in rounds, each on objects of its own, so that histories stay short.

A round ends with its verdict. The objects of old rounds are deleted, so that the data stays bounded. Those of
the first round, which the previous release wrote, stay for the last backup.
"""

from __future__ import annotations

import json
import sys
import threading
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from random import Random
from typing import Final

import trio
from celery import Celery

import quorate.celery
from quorate import blocking
from quorate.bench.harness.launcher import Child
from quorate.bench.verify.checker.kinds import KIND_BY_TYPE
from quorate.bench.verify.processes.client import CALLERS, RECORDED, Load
from quorate.bench.verify.workloads.bank import PINNED, BankWorkload
from quorate.ops.integrations.clients import shared_client
from quorate.primitives.levels import LEVEL
from tests.helpers.devprocess import environment, kill_and_wait
from tests.helpers.waiting import GUARD_S
from tests.languages.histories.callers import Caller, Episode
from tests.languages.histories.faults import Stage
from tests.languages.histories.programs import Program, interpreter, launcher
from tests.languages.histories.watchers import WATCHED, Watcher, watched_by_python
from tests.scenarios.soak.etcd import Gateway
from tests.scenarios.soak.findings import Findings
from tests.scenarios.soak.hosts import SESSION_S, Hosts, family
from tests.scenarios.soak.lottery import Lottery
from tests.scenarios.soak.orders import Orders, Orders2

ROUND_S: Final = 20.0
KEPT: Final = 4
"""So many rounds keep their objects. Together they have every type."""


@dataclass
class Scene:
    """What all clients share."""

    hosts: Hosts
    findings: Findings
    seed: int
    stack: ExitStack
    """Ends their processes and connections."""
    admin: blocking.Client
    is_over: threading.Event = field(default_factory=threading.Event)


class Rounds:
    """Clients that one thread drives."""

    def __init__(self, scene: Scene) -> None:
        self.scene, self.hosts, self.findings = scene, scene.hosts, scene.findings
        self.random: Final = Random(f"{scene.seed} {type(self).__name__}")

    def successes(self) -> dict[str, int]:
        """By kind of client, the operations that have succeeded so far."""
        raise NotImplementedError

    def processes(self) -> dict[str, list[int]]:
        """Those that run Quorate's code for the whole soak."""
        return {}

    def play(self, number: int) -> None:
        raise NotImplementedError

    def discard(self, number: int) -> None:
        """Deletes the objects of a round."""

    def finish(self) -> None:
        """Runs after the last round."""

    def run(self) -> None:
        for number in count():
            with self.findings.noting_errors(f"{type(self).__name__}, round {number}"):
                self.play(number)
                if number > KEPT:
                    self.discard(number - KEPT)
            if self.scene.is_over.wait(0.5):
                break
        with self.findings.noting_errors(type(self).__name__):
            self.finish()

    def share(self, choices: Sequence[str], number: int) -> list[str]:
        """The choices for one round. Each has its turn within ``KEPT`` rounds, beside changing others."""
        shuffled = Random(f"{self.scene.seed} {number // KEPT}").sample(choices, len(choices))
        return shuffled[number % KEPT :: KEPT]

    def connect(self, namespace: str) -> blocking.Client:
        client = blocking.connect(
            self.hosts.url("python", namespace),
            token=self.hosts.token_file("python"),
            session_timeout=SESSION_S,
        )
        return self.scene.stack.enter_context(client)


class Python(Rounds):
    """The workloads of the fault runs, with new connections and a new namespace in each round.

    Each round has a bank.
    """

    PAUSE_S: Final = 1.6

    def __init__(self, scene: Scene) -> None:
        super().__init__(scene)
        self._counts = []
        self._transfers = 0
        """Acknowledged ones between two primitives."""

    def successes(self) -> dict[str, int]:
        return {"Python": sum(one.writes + one.reads for one in self._counts)}

    def play(self, number: int) -> None:
        folder = self.hosts.folder / f"python-{number}"
        folder.mkdir()
        try:
            trio.run(self._play, folder, [*self.share(RECORDED, number), BankWorkload.NAME])
        finally:
            for history in [*folder.iterdir()]:
                self.findings.judge(history)
        if not any(folder.iterdir()):
            folder.rmdir()

    async def _play(self, folder: Path, names: list[str]) -> None:
        url, token = self.hosts.url("python", folder.name), self.hosts.token_file("python")
        async with AsyncExitStack() as stack:
            clients = [
                await stack.enter_async_context(quorate.connect(url, token=token, session_timeout=SESSION_S))
                for _ in range(CALLERS)
            ]
            load = Load(
                clients,
                folder,
                names,
                self.random.getrandbits(32),
                pause=self.PAUSE_S,
                has_limits=True,
                is_upgrading=(await clients[0].status())["level"] < LEVEL,
            )
            stack.callback(load.close)
            self._counts.append(load.counts)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(load.run)
                await trio.to_thread.run_sync(self.scene.is_over.wait, ROUND_S)
                await load.stop()
        self._transfers += sum(
            bool(call.amount and call.ended_ms) and len(call.changes.keys() & PINNED) == 1
            for bank in load.workloads
            if isinstance(bank, BankWorkload)
            for call in bank.calls
        )
        hung = [f"a call never ends: {call}" for call in load.hung]
        self.findings.add(*(f"{folder.name}: {text}" for text in (*load.violations, *hung)))

    def discard(self, number: int) -> None:
        self.scene.admin.delete_namespace(f"python-{number}", timeout=GUARD_S)

    def finish(self) -> None:
        assert self._transfers, "no transaction across groups has succeeded"


class Holder(Rounds):
    """A Python client that must keep one lock for the whole soak. It also overwrites large values: they fill
    the stores' buffers early, and make logs or histories that are never trimmed show on disk."""

    def __init__(self, scene: Scene) -> None:
        super().__init__(scene)
        client = self.connect("holder")
        self._lock = client.lock("held")
        self._grant = self._lock.acquire(timeout=GUARD_S)
        self._ballast = client.map("ballast", partitions=2)
        self._writes = 0

    def successes(self) -> dict[str, int]:
        return {"lock holder": self._writes}

    def play(self, number: int) -> None:
        self._ballast.put(number % 16, self.random.randbytes(64 << 10), timeout=GUARD_S)
        self._writes += 1
        if not self._grant.remaining():
            self.findings.add("the lock holder has lost its lock")
            self._grant = self._lock.acquire(timeout=2 * GUARD_S)


class Machines(Rounds):
    """State machines, one after the other. Each is upgraded in the middle of its calls."""

    CALLS: Final = 40

    def __init__(self, scene: Scene) -> None:
        super().__init__(scene)
        self._client = self.connect("orders")
        self._calls = 0

    def successes(self) -> dict[str, int]:
        return {"state machine": self._calls} if self._calls else {}

    def play(self, number: int) -> None:
        machine, before = divmod(self._calls, self.CALLS)
        orders = self._client.machine(
            f"orders-{machine}", kind=Orders if before < self.CALLS / 2 else Orders2
        )
        try:
            orders.call("add", before // 3, 1, timeout=GUARD_S)
        except quorate.UpgradeNeeded:
            if self._calls:
                raise
            return  # Not all nodes have announced the class yet.
        self._calls += 1
        total = orders.ask("total", timeout=GUARD_S)
        assert total == before + 1, f"orders-{machine} has {total} after {before + 1} calls"
        if not before and machine > KEPT:
            self.scene.admin.machine(f"orders-{machine - KEPT}", namespace="orders").delete(timeout=GUARD_S)

    def finish(self) -> None:
        assert self._calls > self.CALLS / 2, "no state machine was upgraded"


class Draws(Rounds):
    """A state machine that is not deterministic. It must store the very prizes that its calls returned."""

    def __init__(self, scene: Scene) -> None:
        super().__init__(scene)
        self._lottery = self.connect("lottery").machine("lottery", kind=Lottery)
        self._draws = self._won = 0

    def successes(self) -> dict[str, int]:
        return {"lottery": self._draws} if self._draws else {}

    def play(self, number: int) -> None:
        try:
            self._won += self._lottery.call("draw", timeout=GUARD_S)
        except quorate.UpgradeNeeded:
            if self._draws:
                raise
            return  # Not all hosts have the class yet.
        self._draws += 1
        total = self._lottery.ask("total", timeout=GUARD_S)
        assert total == self._won, f"the lottery has {total}, but its calls returned {self._won}"

    def finish(self) -> None:
        assert self._draws, "the lottery has never drawn"


class _SlowCaller(Caller):
    def pause(self) -> float:
        return self.random.uniform(0, 1.0)


class _Interpreted(Rounds):
    """Programs that the callers of the languages' histories drive."""

    def __init__(self, scene: Scene) -> None:
        super().__init__(scene)
        self._ended = Counter[str]()
        self._callers: list[tuple[str, Caller]] = []
        self._threads = ThreadPoolExecutor(100)
        self._lock = threading.Lock()

    def successes(self) -> dict[str, int]:
        with self._lock:
            found = self._ended.copy()
            for kind, caller in self._callers:
                found[kind] += caller.successes
        return found

    def call(self, episode: Episode, stage: Stage, callers: list[tuple[str, Caller]]) -> None:
        """Runs the callers of a round, each with its kind of client."""
        ended = self.successes()
        with self._lock:
            self._ended, self._callers = Counter(ended), callers
        try:
            running = stage.begin(caller for _, caller in callers)
            self.scene.is_over.wait(ROUND_S)
        finally:
            episode.is_over.set()
        stage.until("a call hangs", lambda: [one for one in running if not stage.running[one].done()])
        for one in running:
            stage.running[one].result()

    def judge(self, episode: Episode) -> None:
        history = self.hosts.folder / f"{episode.name}.jsonl"
        history.write_text("".join(episode.lines()))
        self.findings.judge(history)


class Languages(_Interpreted):
    """A Go and a Java program that share their objects. Go calls the nodes, and Java has a proxy. An odd
    seed swaps them."""

    def __init__(self, scene: Scene) -> None:
        super().__init__(scene)
        self._programs = {}
        folder = self.hosts.folder
        command = launcher(folder)
        names = ("Go", "Java") if scene.seed % 2 else ("Java", "Go")
        for name, is_direct in zip(names, (False, True), strict=True):
            user = name.lower()
            url = self.hosts.url(user, "languages", grpc=is_direct)
            url += f"&token_file={self.hosts.token_file(user)}"
            program = Program(interpreter(user, folder), url, command, SESSION_S)
            scene.stack.callback(self._kill, program)
            self._programs[f"{name} {'at a node' if is_direct else 'with a proxy'}"] = program
            self._ended.update(dict.fromkeys(self._programs, 0))
        for program in self._programs.values():
            program.client("counter", "any")  # A program answers once it has connected.
        starts = iter(self._programs.values())
        self._stage = Stage(None, None, lambda: next(starts), self._threads, self.connect("languages"))

    @staticmethod
    def _kill(program: Program) -> None:
        if program.process.poll() is None:
            program.is_killed = True
            kill_and_wait(family(program.process.pid))
        program.kill()

    def processes(self) -> dict[str, list[int]]:
        return {"proxy": family(self._stage.first.process.pid)[1:]}

    def play(self, number: int) -> None:
        stage, episode = self._stage, Episode(f"languages-{self.scene.seed}-{number}")
        types = self.share([*KIND_BY_TYPE], number)
        stage.running = {}
        with ExitStack() as stack:
            stack.callback(self.judge, episode)
            expected = stack.enter_context(watched_by_python(stage.python, episode))
            watchers = stage.begin(
                Watcher(episode, program, type, expected[type])
                for program in (stage.first, stage.rival)
                for type in types
                if type in WATCHED
            )
            for watcher in watchers:
                stack.callback(watcher.close)
            callers = [
                (kind, _SlowCaller(episode, program, type, program is stage.first))
                for kind, program in self._programs.items()
                for type in types
            ]
            self.call(episode, stage, callers)
            for _, caller in callers:
                if caller.type == "queue" and caller.is_first:
                    caller.drain()
            stage.until("events are missing", lambda: [one for one in watchers if one.is_behind()])
        for watcher in watchers:
            stage.running[watcher].result(GUARD_S)

    def discard(self, number: int) -> None:
        admin = self.scene.admin
        for one in [*admin.primitives(f"languages-{self.scene.seed}-{number}-", namespace="languages")]:
            admin.open(one.type, one.name, namespace="languages").delete(timeout=GUARD_S)


class Etcd(_Interpreted):
    """Callers at the etcd API, and a watch that must deliver every revision."""

    def __init__(self, scene: Scene) -> None:
        super().__init__(scene)
        self._ended["etcd"] = 0
        self._stage = Stage(None, None, lambda: None, self._threads, None)

    def play(self, number: int) -> None:
        episode, space = Episode(f"etcd-{number}"), self.scene.admin.etcd(namespace="etcd")
        self._stage.running = {}
        with ExitStack() as stack:
            stack.callback(self.judge, episode)
            watching, *gateways = [Gateway(self.hosts, Random(self.random.random())) for _ in range(4)]
            for gateway in (watching, *gateways):
                stack.callback(gateway.kill)
            first = space.put("round", "begins", timeout=GUARD_S)
            watched = self._threads.submit(watching.watch, first, b"ends")
            callers = [("etcd", _SlowCaller(episode, one, "etcd", False)) for one in gateways]
            for _, caller in callers:
                caller.random.seed(self.random.random())
            self.call(episode, self._stage, callers)
            last = space.put("round", "ends", timeout=GUARD_S)
            seen = watched.result(GUARD_S)
            assert seen == [*range(first, last + 1)], f"the watch from {first} to {last} got {seen}"

    def discard(self, number: int) -> None:
        self.scene.admin.etcd(namespace="etcd").remove_range(prefix=f"etcd-{number}-", timeout=GUARD_S)


class Tasks(Rounds):
    """A Celery worker, and a program that sends it tasks. Each must run once, and return its result."""

    def __init__(self, scene: Scene) -> None:
        super().__init__(scene)
        url, token = self.hosts.url("celery", "celery"), self.hosts.token_file("celery")
        self._ledger = self.hosts.folder / "ledger"
        self._worker = Child(
            [
                sys.executable,
                "-P",
                "-m",
                "celery",
                "-A",
                "tests.scenarios.soak.tasks",
                "worker",
                "-c",
                "1",
                "-l",
                "warning",
            ],
            self.hosts.folder / "celery.log",
            env=environment(QUORATE_URL=url, QUORATE_TOKEN_FILE=str(token), SOAK_LEDGER=str(self._ledger)),
        )
        scene.stack.callback(self._kill)
        options = {"session_timeout": SESSION_S, "token": token}
        scene.stack.enter_context(shared_client(url, options))  # Otherwise it stays open until the exit.
        self._app = scene.stack.enter_context(Celery(broker=url, backend=url, set_as_current=False))
        self._app.conf.update(
            broker_transport_options=options,
            result_backend_transport_options=options,
            broker_connection_timeout=SESSION_S,
        )
        self._sent: list[str] = []
        self._results = 0

    def _kill(self) -> None:
        if self._worker.process.poll() is None:
            kill_and_wait(family(self._worker.process.pid))
        self._worker.end()

    def successes(self) -> dict[str, int]:
        return {"Celery": self._results}

    def processes(self) -> dict[str, list[int]]:
        return {"Celery worker": family(self._worker.process.pid)}

    def play(self, number: int) -> None:
        result = self._app.send_task("work", [0.2])
        self._sent.append(result.id)
        assert result.get(timeout=2 * GUARD_S) == result.id
        self._results += 1

    def discard(self, number: int) -> None:
        self._app.AsyncResult(self._sent[number]).forget()

    def finish(self) -> None:
        assert self._worker.end() == 0, self._worker.last_words()
        # The worker's heartbeats expire one by one, so no backup would equal the cluster.
        self.scene.admin.log("celery/exchange/celeryev", namespace="celery").delete(timeout=GUARD_S)
        lines = map(json.loads, self._ledger.read_text().splitlines())
        runs = Counter(line["id"] for line in lines if line["what"] == "began")
        self.findings.add(*(f"task {one} ran {runs[one]} times" for one in self._sent if runs[one] != 1))

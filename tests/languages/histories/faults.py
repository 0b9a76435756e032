"""Three nodes and two programs, whose processes are killed and frozen."""

from __future__ import annotations

import os
import random
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress

from quorate import blocking
from quorate.bench.verify.checker.kinds import BY_TYPE
from tests.helpers.devprocess import Dev, free_port
from tests.helpers.waiting import GUARD_S
from tests.languages.histories.callers import GRANTS, Caller
from tests.languages.histories.programs import TIMEOUT_S, Program, launcher
from tests.languages.histories.watchers import WATCHED, Watcher, watched_by_python

VICTIMS = {"proxy": ("node", "proxy", "program"), "nodes": ("node", "program")}
"""By the way in which programs reach the cluster."""


@contextmanager
def struck(pid, how):
    os.kill(pid, signal.SIGKILL if how == "kill" else signal.SIGSTOP)
    try:
        yield
    finally:
        if how == "freeze":
            with suppress(ProcessLookupError):  # A client kills its frozen proxy.
                os.kill(pid, signal.SIGCONT)


@contextmanager
def stage(command, way, folder):
    port = free_port(3)
    options = ["--machine", "quorate.bench.verify.workloads.machine"]
    if way == "nodes":
        options += ["--grpc", str(port)]
    with Dev(*options, nodes=3, groups=2) as dev, ThreadPoolExecutor(200) as threads, ExitStack() as stack:
        dev.wait_until_ready()
        direct = "quorate+grpc://" + ",".join(f"127.0.0.1:{port + number}" for number in range(3))
        quorate = launcher(folder)

        def start():
            program = Program(command, dev.url if way == "proxy" else direct, quorate)
            stack.callback(program.kill)
            return program

        yield Stage(dev, way, start, threads, stack.enter_context(blocking.connect(dev.url)))


class Stage:
    def __init__(self, dev, way, start, threads, python):
        self.dev, self.way, self.start, self.threads, self.python = dev, way, start, threads, python
        self.first, self.rival = start(), start()
        self.running = {}

    def play(self, episode, how, victim):
        """Every type works in both programs before the fault and after it. It strikes while the first
        program holds a grant of each type, for which the rival waits."""
        with watched_by_python(self.python, episode) as expected:
            self._play(episode, how, victim, expected)

    def _play(self, episode, how, victim, expected):
        self.running = {}
        watchers = self.begin(
            Watcher(episode, program, type, expected[type])
            for program in (self.first, self.rival)
            for type in WATCHED
        )
        firsts, rivals = self.callers(episode, self.first), self.callers(episode, self.rival)
        self.progress("before the fault", firsts + rivals)
        holders = [one for one in firsts if one.type in GRANTS]
        episode.keeps = True
        self.until("no grant to keep", lambda: [one for one in holders if not one.has_kept])
        if victim == "node":
            self.strike_nodes(episode, how, holders)
        elif (how, victim) == ("kill", "program"):
            self.first.kill()
            self.first = self.start()
            firsts = self.callers(episode, self.first)
        else:
            with struck(self.first.proxy_pid if victim == "proxy" else self.first.process.pid, how):
                self.progress("during the fault", [one for one in rivals if one.type in GRANTS])
            self.until("no loss was reported", lambda: [] if any(one.losses for one in holders) else holders)
        episode.keeps = False
        self.progress("after the fault", firsts + rivals)
        episode.is_over.set()
        self.until("a call hangs", lambda: [one for one in firsts + rivals if not self.running[one].done()])
        next(one for one in firsts if one.type == "queue").drain()
        self.until("events are missing", lambda: [one for one in watchers if one.is_behind()])
        for watcher in watchers:
            watcher.close()
        for future in self.running.values():
            future.result(GUARD_S)

    def strike_nodes(self, episode, how, holders):
        """Without a proxy, one node after another, until it was the one with the first program's session."""
        for name in random.Random(episode.name).sample(sorted(self.dev.pids), 3):
            with struck(self.dev.pids[name], how):
                time.sleep(1.5 * TIMEOUT_S)
            if how == "kill":
                self.dev.wait_for(f"node: {name} pid=")
            if self.way == "proxy" or any(one.losses for one in holders):
                return

    def callers(self, episode, program):
        return self.begin(Caller(episode, program, type, program is self.first) for type in BY_TYPE)

    def begin(self, callers):
        begun = {one: self.threads.submit(one.run) for one in callers}
        self.running |= begun
        return [*begun]

    def progress(self, when, callers):
        for one in callers:
            one.wanted = one.successes + 2  # One may have been under way.
        self.until(f"no success {when}", lambda: [one for one in callers if one.successes < one.wanted])

    def until(self, complaint, lagging):
        deadline = time.monotonic() + 2 * GUARD_S
        while left := lagging():
            for future in self.running.values():
                if future.done():
                    future.result()
            assert time.monotonic() < deadline, f"{complaint}: {[(one.stem, one.name) for one in left]}"
            time.sleep(0.05)

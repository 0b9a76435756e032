"""Three nodes and two programs, whose processes fail while slots may move."""

from __future__ import annotations

import os
import random
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from itertools import product

import quorate.testing
from quorate import QuorateError
from quorate.bench.verify.checker.kinds import KIND_BY_TYPE
from quorate.bench.verify.checker.silences import SILENCE_MS
from tests.helpers.waiting import GUARD_S, wait_until
from tests.languages.histories.callers import GRANTS, Caller, now_us
from tests.languages.histories.programs import TIMEOUT_S, Program, launcher
from tests.languages.histories.watchers import WATCHED, Watcher, watched_by_python
from tests.languages.node_faults import CUT_LINKS, PARTITIONS, PEERS_ONLY, failing, find_node

_OF_NODES = [*product(("kill", "freeze", "cut_off", "restart"), ["node"])]
FAULTS = {
    "proxy": [*product(("kill", "freeze"), ("node", "proxy", "program"))],
    "nodes": [*_OF_NODES, ("kill", "program"), ("freeze", "program")],
    "nodes with moving slots": _OF_NODES,
    "nodes with cut links": [*product(PARTITIONS, ["node"])],
    "proxy with cut links": [*product(PARTITIONS, ["node"])],
}
"""By the way in which programs reach the cluster: how each fault strikes, and its victim."""
DIRECT_TIMEOUT_S = 15
"""The timeout of direct sessions. A move has to fit into it, also on a busy host."""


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
def stage(command, way, folder, *planted):
    """``planted`` names more modules for the nodes to import."""
    is_direct = way.startswith("nodes")
    machines = ["quorate.bench.verify.workloads.machine", PEERS_ONLY, *planted]
    machines += [CUT_LINKS] if "cut links" in way else []
    with (
        quorate.testing.cluster(
            groups=2, machines=machines, grpc=True, directory=folder / "nodes"
        ) as cluster,
        ThreadPoolExecutor(200) as threads,
        ExitStack() as stack,
    ):
        url, timeout_s = (cluster.grpc_url, DIRECT_TIMEOUT_S) if is_direct else (cluster.url, TIMEOUT_S)
        script = launcher(folder)

        def start():
            program = Program(command, url, script, timeout_s)
            stack.callback(program.kill)
            return program

        yield Stage(cluster, way, start, threads, stack.enter_context(cluster.blocking_client()))


class Stage:
    def __init__(self, cluster, way, start, threads, python):
        self.cluster, self.way, self.start, self.threads, self.python = cluster, way, start, threads, python
        self.first, self.rival = start(), start()
        self.types = [*KIND_BY_TYPE]
        self.running = {}

    def play(self, episode, how, victim):
        """Every type works in both programs before the fault and after it. It strikes while the first
        program holds a grant of each type, for which the rival waits."""
        with watched_by_python(self.python, episode) as expected:
            self._play(episode, how, victim, expected)

    def _play(self, episode, how, victim, expected):
        self.running = {}
        watchers = self.begin(
            Watcher(episode, program, type, expected[type], is_prompt=victim == "node")
            for program in (self.first, self.rival)
            for type in WATCHED
            if type in self.types
        )
        firsts, rivals = self.callers(episode, self.first), self.callers(episode, self.rival)
        self.progress("before the fault", firsts + rivals)
        holders = [one for one in firsts if one.type in GRANTS]
        episode.keeps = True
        self.until("no grant to keep", lambda: [one for one in holders if not one.has_kept])
        if victim == "node" and self.way.startswith("proxy"):
            with failing(self.cluster, random.Random(episode.name).choice(self.cluster.nodes), how):
                # The fault must outlast every lease. A partition must also outlast a watch's longest silence.
                time.sleep(max(1.5 * TIMEOUT_S, 1.4 * SILENCE_MS / 1000 if how in PARTITIONS else 0))
        elif victim == "node":
            with self.moving_slots(episode) if "slots" in self.way else nullcontext():
                self.move_session(episode, how, holders)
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
        for one in firsts:
            if one.type == "queue":
                one.drain()
        self.until("events are missing", lambda: [one for one in watchers if one.is_behind()])
        for watcher in watchers:
            watcher.close()
        for future in self.running.values():
            future.result(GUARD_S)

    def move_session(self, episode, how, holders):
        """Strikes the first program's node, and notes the grants that do not survive that.

        That node's promises end within a session timeout. So a later promise shows that the session has
        moved. The node then comes back, with its own client of the session if it was not stopped."""
        losses = {one: one.losses for one in holders}

        def await_promises_beyond(time_us):
            def lagging():
                return [one for one in holders if one.losses == losses[one] and one.until_us <= time_us]

            self.until("no new promise", lagging)

        with failing(self.cluster, find_node(self.cluster, self.first.process.pid), how):
            await_promises_beyond(now_us() + DIRECT_TIMEOUT_S * 1_000_000)
        if how in ("freeze", "cut_off"):  # The node gets no more pings, so it tries to end the session.
            await_promises_beyond(now_us() + 2 * DIRECT_TIMEOUT_S * 1_000_000)
        episode.lost += [one.type for one in holders if one.losses > losses[one]]

    @contextmanager
    def moving_slots(self, episode):
        """Moves the slots of the episode's primitives from group to group, before, during and after the
        block."""
        infos = [self.python.admin("primitive-info", f"{episode.name}-{type}") for type in self.types]
        slots = sorted({one["slot"] for info in infos if info for one in info["partitions"]})
        chance, is_over = random.Random(episode.name), threading.Event()

        def move():
            while not is_over.wait(chance.uniform(0, 0.3)):
                bounds = [slot for slot in chance.sample(slots, len(slots) // 2) for _ in range(2)]
                with suppress(QuorateError, TimeoutError):  # A slot is still moving, or a node is down.
                    moved = self.python.admin("slot-move", chance.randint(1, 2), *bounds, timeout=1)
                    episode.slot_moves += moved["slots"]

        def await_move():
            before = episode.slot_moves
            wait_until(lambda: episode.slot_moves > before or (mover.done() and mover.result()))

        mover = self.threads.submit(move)
        try:
            await_move()
            yield
            await_move()
        finally:
            is_over.set()
            mover.result()

    def callers(self, episode, program):
        return self.begin(Caller(episode, program, type, program is self.first) for type in self.types)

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

"""The processes of a simulated cluster that stores its data in PostgreSQL."""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, Final

from xxhash import xxh3_64_intdigest

from quorate.bench.verify.world.attempts import has_attempts
from quorate.bench.verify.world.clock import Heap, Seed, Trace
from quorate.bench.verify.world.cluster import START_MS, draw_settings
from quorate.bench.verify.world.database.connection import Conditions
from quorate.bench.verify.world.database.invariants import CacheChecks, Commit, JournalChecks
from quorate.bench.verify.world.database.node import ActiveNode
from quorate.bench.verify.world.database.process import Shared, SimProcess
from quorate.bench.verify.world.database.server import Server, contains
from quorate.bench.verify.world.failpoints import Died
from quorate.bench.verify.world.hosts import Hosts
from quorate.bench.verify.world.wires import Listener
from quorate.primitives.errors import InvariantViolation
from quorate.primitives.wire.ids import NodeId
from quorate.shards.node.rollbacks import RollbackDetector
from quorate.shards.storage.database import steps
from quorate.shards.storage.database.cache import CacheDirectory
from quorate.shards.storage.database.journal import ACTIVE, STANDBY, Record, find_takeover_obstacle
from quorate.shards.storage.database.roles import Roles, RoleSettings
from quorate.shards.storage.store.rocks import RocksStore, StoreSettings

SHM_DIRECTORY: Final = "/dev/shm"
SHM_FREE_BYTES_MIN: Final = 1 << 30
BLOCKED_POLL_MS: Final = 3000
"""The interval at which the simulated operator checks whether the journal is still blocked, after the faults
are healed."""
BALLASTS: Final = (0, 20_000, 20_000, 40_000, 40_000)
"""Possible sizes, in bytes, of the filler writes that inflate the journal. Each run picks one size as
``Shared.ballast_bytes``."""
_STORE_SETTINGS: Final = StoreSettings(write_buffer_bytes=4 << 20)


class DatabaseCluster(Hosts[bytes, Any]):
    """Holds the processes with their clocks and caches, and the database. The inherited simulated disks and
    node-to-node network are not used."""

    def __init__(
        self,
        heap: Heap,
        trace: Trace,
        seed: Seed,
        *,
        processes: int,
        groups: int,
        settings: RoleSettings,
        ballast_bytes: int = 0,
        machines: Mapping[str, Sequence[int]] | None = None,
    ) -> None:
        """``settings`` apply to all processes, but each gets its own name and address."""
        super().__init__(heap, trace, seed, processes, start_ms=START_MS, loose=lambda section: False)
        self.processes: Final[dict[NodeId, SimProcess]] = self.up
        self.addresses: Final = {_address(node): node for node in self.nodes}
        self.settings: Final = settings
        self.server: Final = Server(heap)
        self.conditions: Final = Conditions()
        self.is_changed: Final = True
        self._directories: Final = _Directories()
        self._checks: Final = JournalChecks(self.server, self.settings.turn_bytes, self.events)
        self._shared: Final = Shared(
            heap,
            trace,
            self.server,
            self.conditions,
            journal_checks=self._checks,
            cache_checks=CacheChecks(self.server, self._directories, self.events),
            engine=draw_settings(seed, machines or {}),
            groups=groups,
            ballast_bytes=ballast_bytes,
            entered=self._on_record_appended,
            node_started=self._on_node_started,
            node_stopped=self._on_node_stopped,
            ended=self.crash,
        )
        self._terminated: Final[dict[NodeId, bool]] = {}
        """The processes that were sent SIGTERM. The value says whether to restart the process once it has
        exited."""
        self._has_begun_comparing = False
        trace("world", f"on a database, with {self.settings}, and notes of {ballast_bytes} bytes")

    # --- Processes ----------------------------------------------------------------------------------

    def restart(self, node: NodeId, *, is_new: bool | None = None) -> None:
        """Starts the node's process. If ``is_new`` is true, the process gets an empty ``--data`` directory.
        If it is false, the process keeps its directory, which stores the last journal record that the
        previous process saw. If it is None, the seed decides."""
        self.boots += 1
        random = self.seed.stream(f"process/{node}/{self.boots}")
        is_new = random.random() < 0.5 if is_new is None else is_new
        directory = self._directories.open(f"n{node}", is_new=is_new)
        settings = replace(self.settings, name=f"n{node}", address=_address(node))
        self.trace(f"n{node}", f"starts as boot {self.boots}")
        self.processes[node] = SimProcess(
            node, self._shared, settings, clock=self.clocks[node], random=random, directory=directory
        )
        self.processes[node].start()

    def crash(self, node: NodeId) -> None:
        self.trace(f"n{node}", "ends")
        self.processes.pop(node).kill()
        if self._terminated.pop(node, False):
            self.heap.after(0, partial(self.start_again, node))

    def terminate(self, node: NodeId) -> None:
        """Sends TERM to the process."""
        self.trace_fault(f"node {node} gets TERM")
        self._terminated.setdefault(node, False)
        self.processes[node].run(self.processes[node].terminate)

    @property
    def active(self) -> NodeId | None:
        """The id of the process that is running the node, or None. If several processes are running the node,
        returns the one that has seen the newest record."""
        writers = [(one.roles.follower.last, node) for node, one in self.processes.items() if one.node]
        return max(((last.seq, node) for last, node in writers if last), default=(0, None))[1]

    def start_again(self, node: NodeId) -> None:
        """Starts the process. If it is still shutting down after SIGTERM, it restarts when it has exited."""
        if node in self._terminated:
            self._terminated[node] = True
        else:
            self.ensure_up(node)

    def _on_node_started(self, node: NodeId) -> None:
        self.on_started(node)  # Look the callback up on each call, because it is replaced after ``__init__``.

    def _on_node_stopped(self, node: NodeId) -> None:
        self.on_stopped(node)

    def listener(self, node: NodeId) -> Listener:
        """Returns a listener for the clients of a running node. The listener refuses any client that has seen
        newer state than the node's own."""
        process = self.processes[node]
        if process.node is None:
            raise InvariantViolation(f"n{node} listens without a node")
        return Listener(
            process.node,
            RollbackDetector(process.node.engine, partial(setattr, process.roles, "suspected_loss")).refusal,
        )

    def close(self) -> None:
        """Ends all processes, and deletes their caches."""
        try:
            while self.processes:
                self.processes.popitem()[1].kill()
        finally:
            self._directories.close()

    def _on_record_appended(self, node: NodeId, record: Record) -> Commit:
        self.trace(
            "db",
            f"record {record.seq} by n{node}, base {record.base}, {len(record.body)} bytes, "
            f"{xxh3_64_intdigest(record.body):016x}{', turns' if record.turns else ''}",
        )
        commit = self._checks.check_appended(record)
        is_resent = any(contains(rows, record) for rows in self.server.old_histories)
        self.events["records sent again"] += is_resent
        is_partial_message = record.body.startswith(steps.MORE_PARTS)
        points = {
            "committed": True,
            "taken_over": record.writer != self.server.rows[-2].record.writer,
            "in_message": is_partial_message,
            "copy_begun": record.turns,
            "repairing": is_resent,
            "in_copy": record.base < self.server.rows[-1].began,
        }
        try:
            for point in (
                point for point, is_reached in points.items() if is_reached and node in self.processes
            ):
                self.failpoints.reach_point(node, point)
        except Died as died:
            self.trace(f"n{node}", f"dies at {died}")
            for other in self.nodes:
                self.failpoints.disarm(other)
            self.crash(node)
        return commit

    # --- Healing ------------------------------------------------------------------------------------

    def begin_healing(self) -> None:
        """Called just before the faults end. Starts polling for a journal that stays blocked."""
        self.heap.after(0, partial(self._poll_blocked_journal, was_blocked=False))

    def _poll_blocked_journal(self, *, was_blocked: bool) -> None:
        is_blocked = self._is_rightly_blocked()
        if was_blocked and is_blocked:
            self._restore_primary()
            is_blocked = False
        self.heap.after(BLOCKED_POLL_MS, partial(self._poll_blocked_journal, was_blocked=is_blocked))

    def _is_rightly_blocked(self) -> bool:
        """Whether the journal is legitimately blocked after a failover. In that state no process may serve,
        because no process can know which records were lost."""
        server = self.server
        if not server.rows or any(self._can_continue(process.roles) for process in self.processes.values()):
            return False
        is_unchecked = server.head.timeline != server.timeline and not self.settings.is_lossless
        has_lost = any(not contains(server.rows, rows[-1].record) for rows in server.old_histories)
        return (is_unchecked or has_lost) and bool(
            find_takeover_obstacle(server.look(), self.settings.is_lossless)
        )

    def _can_continue(self, roles: Roles) -> bool:
        """Whether a process is active, and waits for no witness that has ended."""
        last, running = roles.follower.last, {process.roles.id for process in self.processes.values()}
        return roles.role == ACTIVE and running.issuperset(
            roles.witnesses.find_missing(last.seq if last else 0)
        )

    def _restore_primary(self) -> None:
        """Unblocks the journal by bringing back a primary that has all acknowledged records. A process that
        is still active, or has seen a record which this primary lacks, is restarted with an empty ``--data``
        directory.

        An operator could also unblock the journal with ``quorate recover``. The simulation does not, because
        that command accepts the loss of acknowledged writes, and the checker could then not judge the whole
        run."""
        server, acknowledged = self.server, self._checks.acknowledged
        server.restore_primary((acknowledged and self._checks.history_of(acknowledged)) or server.rows)
        self.trace("world", f"the journal stays blocked: a primary with {server.head.seq} records returns")
        self.events["former primaries brought back"] += 1
        for node, process in sorted(self.processes.items()):
            seen = process.roles.follower.seen
            if process.roles.role == ACTIVE or (seen is not None and not contains(server.rows, seen)):
                self.crash(node)
                self.restart(node, is_new=True)

    # --- Checks after healing -----------------------------------------------------------------------

    @property
    def _serving_nodes(self) -> list[ActiveNode]:
        return [one.node for one in self.processes.values() if one.node is not None and one.node.engine.ready]

    def has_no_attempts(self) -> bool:
        """Whether all transactions across groups have ended."""
        return not any(has_attempts(node.engine) for node in self._serving_nodes)

    def has_no_sessions(self) -> bool:
        """Whether a node is serving and has no sessions left."""
        groups = [driver for node in self._serving_nodes for driver in node.engine.groups.values()]
        return bool(groups) and not any(driver.applier.sessions for driver in groups)

    def has_converged(self) -> bool:
        """Whether the cluster has converged. One process must be serving, and all others must be standbys.
        Since the first call of this method, every cache must have been compared with the writer's store. A
        cache that is newly built from the journal must have been compared too."""
        processes = self.processes.values()
        if not self._has_begun_comparing:
            self._has_begun_comparing = True
            for process in processes:
                process.compare_ms = 0
        roles = sorted(one.roles.role for one in processes)
        return (
            len(self._serving_nodes) == 1
            and roles == [ACTIVE, *[STANDBY] * (len(self.nodes) - 1)]
            and all(one.compare_ms and not one.roles.problem for one in processes)
        )

    def check_end(self) -> None:
        """Raises InvariantViolation if the journal lacks an acknowledged record."""
        acknowledged = self._checks.acknowledged
        if acknowledged is not None and not contains(self.server.rows, acknowledged):
            raise InvariantViolation(f"the journal ends without the acknowledged record {acknowledged.seq}")

    def report(self) -> str:
        """Returns a human-readable summary of the journal and of every process."""
        lines = [f"db: {len(self.server.rows)} records, timeline {self.server.timeline}"]
        for node, process in sorted(self.processes.items()):
            roles, last = process.roles, process.roles.follower.last
            lines.append(f"n{node}: {roles.role} at record {last and last.seq} {roles.problem}".rstrip())
        return "\n".join(lines)


class _Directories:
    """Manages the temporary directories of a run's caches. It also provides the stores in which the checks
    build fresh caches from the journal."""

    def __init__(self) -> None:
        self._root: Path | None = None
        self._cold: CacheDirectory | None = None

    def _path(self, name: str) -> Path:
        if self._root is None:
            self._root = Path(tempfile.mkdtemp(prefix="quorate-simulate-", dir=_find_memory_directory()))
        return self._root / name

    def open(self, name: str, *, is_new: bool) -> CacheDirectory:
        if is_new:
            shutil.rmtree(self._path(name), ignore_errors=True)
        return CacheDirectory(self._path(name), _STORE_SETTINGS)

    def new_store(self) -> RocksStore:
        self._cold = self._cold or self.open("cold", is_new=True)
        return self._cold.new_store()

    async def sleep(self, duration_ms: int) -> None:
        raise InvariantViolation(f"a cache in {self._root} refuses writes; choose another place with TMPDIR")

    def close(self) -> None:
        if self._cold is not None:
            self._cold.close()
        if self._root is not None:
            shutil.rmtree(self._root, ignore_errors=True)


def _find_memory_directory() -> str | None:
    """Returns an in-memory directory for the caches, because on a disk each new store would wait for syncs.
    Returns None if ``TMPDIR`` is set, or if the in-memory directory is not writable or lacks space."""
    if "TMPDIR" in os.environ or not os.access(SHM_DIRECTORY, os.W_OK):
        return None
    return SHM_DIRECTORY if shutil.disk_usage(SHM_DIRECTORY).free >= SHM_FREE_BYTES_MIN else None


def draw_roles(random: Random, is_lossless: bool) -> RoleSettings:
    """Draws the role settings of a run. Most runs get small sizes, so that the store is copied, old records
    are deleted and messages are split within seconds."""
    settings = RoleSettings("", "", takeover_ms=random.choice((1000, 1000, 2000)), is_lossless=is_lossless)
    if random.random() < 0.1:
        return settings
    return replace(
        settings,
        turn_bytes=random.choice((1000, 1000, 1 << 20)),
        slice_bytes=random.choice((2000, 50_000)),
        kept_bytes=random.choice((0, 50_000, 1 << 20, 1 << 24)),
        body_bytes=random.choice((6000, 30_000, 1 << 20)),
    )


def _address(node: NodeId) -> str:
    return f"client-{node}:1"

"""Simulates one process. It runs the product's ``Roles`` as a task on the event heap, and so replaces
``shards/node/on_database.py``."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Final

from quorate.bench.verify.world.clock import Action, Clock, Heap, Trace
from quorate.bench.verify.world.database.connection import Conditions, SimJournal
from quorate.bench.verify.world.database.invariants import CacheChecks, Commit, Image, JournalChecks
from quorate.bench.verify.world.database.node import ActiveNode
from quorate.bench.verify.world.database.server import Server
from quorate.bench.verify.world.tasks import Future, Task
from quorate.primitives.errors import InvariantViolation
from quorate.primitives.wire.ids import NodeId
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.storage.database.cache import CacheDirectory
from quorate.shards.storage.database.journal import ACTIVE, JournalError, Record
from quorate.shards.storage.database.roles import (
    STOP_MS,
    Roles,
    RoleSettings,
    Stopping,
    adapt_engine_settings,
)
from quorate.shards.storage.database.shipping import ShippingStore
from quorate.shards.storage.store.rocks import RocksStore

STARTS_MS: Final = (*[5] * 6, *[50] * 6, *[300] * 3, 2500)
"""Possible upper bounds for a node's startup time. Each start picks one bound at random."""
IMAGE_MS: Final = 20
"""The minimum interval between snapshots of the writer's store. The checks compare caches with these
snapshots."""
COMPARE_MS: Final = 5000
"""The minimum interval between comparisons of a standby's cache with the writer's store. The writer checks a
newly built cache at this interval, and whenever its node starts."""
BALLAST_MS: Final = 50
BALLAST_AT: Final = 4096
"""The offset at which filler data is written into the store's log-time notes. It lies beyond the real notes
of all groups."""


@dataclass(frozen=True, slots=True)
class Shared:
    """The parts that all processes of a run share."""

    heap: Heap
    trace: Trace
    server: Server
    conditions: Conditions
    journal_checks: JournalChecks
    cache_checks: CacheChecks
    engine: EngineSettings
    groups: int
    ballast_bytes: int
    """The size of the filler data that the active process writes every ``BALLAST_MS``. The filler stands in
    for large values. Even an empty store takes 600 KB, and the workloads alone would need minutes to write
    that much."""
    entered: Callable[[NodeId, Record], Commit]
    node_started: Callable[[NodeId], None]
    node_stopped: Callable[[NodeId], None]
    ended: Callable[[NodeId], None]
    """Called when a process has ended after TERM."""


class SimProcess:
    """A simulated process that runs the real roles. Implements
    :class:`quorate.shards.storage.database.roles.Host`."""

    def __init__(
        self,
        number: NodeId,
        shared: Shared,
        settings: RoleSettings,
        clock: Clock,
        random: Random,
        directory: CacheDirectory,
    ) -> None:
        self.number: Final = number
        self.node: ActiveNode | None = None
        self.alive = True
        self.is_stopping = False
        self._is_out_of_time = False
        self.compare_ms = 0
        """The time of the next comparison with the writer's store. A standby compares its own cache; the
        writer compares a newly built one."""
        self._trace_name: Final = settings.name
        self._shared: Final = shared
        self._clock: Final = clock
        self._random: Final = random
        self._directory: Final = directory
        self._journal: Final = SimJournal(
            shared.heap,
            random,
            shared.server,
            shared.conditions,
            owner=self,
            patience_ms=settings.takeover_ms,
            entered=partial(shared.entered, number),
        )
        self.roles: Final = Roles(
            self._journal, self, settings, clock=clock, random=random, seen=directory.last_seen_record
        )
        self._coroutine: Final = self.roles.run()
        self._task: Final[Task[None]] = Task(self._coroutine, self._on_roles_ended)
        self._frozen = False
        self._backlog: list[Action] = []
        self._pause = Future()
        """The future for the most recent sleep of the ``roles`` task. Resuming it wakes the task early."""
        self._node_run_token: object | None = None
        """A token that identifies the current run of the node. It is set when the node is asked to start, and
        cleared when the node has stopped."""
        self._store: ShippingStore | None = None
        self._first_round = 0
        """The number of the last round in the cache when this process took over."""
        self._requested_round: int | None = None
        self._awaits_request = False
        self._image: Image | None = None
        """A snapshot of the store, taken when ``roles`` last collected the store's changes for the
        journal."""
        self._image_ms = 0
        self._ballast_ms = 0
        self._role = self.roles.role
        self._failing_ms: tuple[int, int] | None = None
        """The times of the first and the latest error in the current series of failed statements. None after
        a success."""

    # --- The process --------------------------------------------------------------------------------

    def start(self) -> None:
        """Starts the roles."""
        self._task.start()

    def run(self, action: Action) -> None:
        """Runs an action in the process. If the process is frozen, queues the action until the process
        resumes."""
        if self.alive and self._frozen:
            self._backlog.append(action)
        elif self.alive:
            action()

    def after(self, delay_ms: int, action: Action) -> None:
        """Runs an action in the process after a delay, measured by the process's clock."""
        self._shared.heap.after(self._clock.true_delay_ms(delay_ms), partial(self.run, action))

    def set_frozen(self, frozen: bool) -> None:
        """Freezes or resumes the process. On resuming, it runs the actions that arrived meanwhile, in
        order."""
        self._frozen = frozen
        if not frozen:
            backlog, self._backlog = self._backlog, []
            for action in backlog:
                self.run(action)

    def terminate(self) -> None:
        """Handles SIGTERM: stops the node, and wakes the roles so that they exit."""
        if not self.is_stopping:
            self.is_stopping = True
            self._end_node()
            self.after(STOP_MS, self._give_up)
            self._pause.resume()

    def _give_up(self) -> None:
        self._is_out_of_time = True
        self._journal.give_up()
        self._pause.resume()
        if self.alive:
            raise InvariantViolation(f"{self._trace_name} still runs {STOP_MS} ms after TERM")

    def kill(self) -> None:
        """Ends the process at once."""
        self.alive = False
        self._end_node()
        self._task.drop()
        self._coroutine.close()
        self._forget_images()
        self._directory.close()

    def _on_roles_ended(self, task: Task[None]) -> None:
        if task.error is not None:
            raise task.error
        self._shared.ended(self.number)

    # --- Statements ---------------------------------------------------------------------------------

    def on_statement_begun(self) -> None:
        if self.node is not None and self._failing_ms is not None:
            first_ms, last_ms = self._failing_ms
            if last_ms - first_ms >= self.roles.settings.takeover_ms:
                raise InvariantViolation(
                    f"{self._trace_name} keeps its clients after the database has failed "
                    f"for {last_ms - first_ms} ms"
                )

    def on_statement_ended(self, error: JournalError | None) -> None:
        if error is None:
            self._failing_ms = None
        else:
            now_ms = self._clock.monotonic_ms()
            self._failing_ms = now_ms if self._failing_ms is None else self._failing_ms[0], now_ms
            self._shared.trace(self._trace_name, f"a statement fails: {error}")

    # --- The host of the roles ----------------------------------------------------------------------

    def new_store(self) -> RocksStore:
        self._shared.trace(self._trace_name, "begins a new cache")
        self._forget_images()
        return self._directory.new_store()

    async def sleep(self, duration_ms: int) -> None:
        now_ms, checks = self._shared.heap.now_ms, self._shared.cache_checks
        is_due = self.roles.role != ACTIVE and now_ms >= self.compare_ms
        if is_due and checks.check_warm(self._trace_name, self.roles.follower):
            self.compare_ms = now_ms + COMPARE_MS
        await self._wait(duration_ms)
        if self.is_stopping:
            raise Stopping

    async def linger(self, duration_ms: int) -> None:
        if not self._is_out_of_time:
            await self._pause_for(duration_ms)
        if self._is_out_of_time:
            raise Stopping

    async def _wait(self, duration_ms: int) -> None:
        if not self.is_stopping:
            await self._pause_for(duration_ms)

    async def _pause_for(self, duration_ms: int) -> None:
        pause = self._pause = Future()
        self.after(duration_ms, pause.resume)
        await pause

    def start_node(self, store: ShippingStore, cluster: bytes) -> None:
        if store is not self._store:
            self._store, self._first_round = store, store.last_round
        self._check_durable(store.last_round)
        self._check_written(Image(store.cache), is_due=True)
        run_token = self._node_run_token = object()
        self._requested_round = self._image = None
        delay_ms = self._random.randint(0, self._random.choice(STARTS_MS))
        self.after(delay_ms, partial(self._start_node, run_token, store, cluster))

    def _start_node(self, run_token: object, store: ShippingStore, cluster: bytes) -> None:
        shared = self._shared
        if run_token is self._node_run_token and not self.is_stopping:
            shared.trace(self._trace_name, "starts the node")
            settings = adapt_engine_settings(shared.engine, cluster)
            self.node = ActiveNode(
                heap=shared.heap,
                clock=self._clock,
                random=Random(self._random.getrandbits(64)),
                store=store,
                settings=settings,
                in_process=self.run,
                requested=self._on_sync_requested,
            )
            self.node.start(self.roles.settings.address, shared.groups)
            shared.node_started(self.number)

    def _on_sync_requested(self, round_number: int) -> None:
        self._requested_round = round_number
        if self._awaits_request:
            self._awaits_request = False
            self.after(self._random.randint(0, 1), self._pause.resume)

    async def wait_for_sync_request(self, timeout_ms: int) -> int | None:
        if self._image is not None:  # The roles have committed all the steps that they collected.
            self._check_written(self._image, is_due=self._shared.heap.now_ms >= self.compare_ms)
            self._image = None
        if self.is_stopping:
            raise Stopping
        if self._requested_round is None:
            self._awaits_request = True
            await self._wait(timeout_ms)
            self._awaits_request = False
        now_ms, ballast_bytes = self._shared.heap.now_ms, self._shared.ballast_bytes
        if self._store is not None and self.node is not None:
            if ballast_bytes and now_ms >= self._ballast_ms:
                self._store.write_log_times(BALLAST_AT, bytes([now_ms % 256]) * ballast_bytes)
                self._ballast_ms = now_ms + BALLAST_MS
            if now_ms >= self._image_ms:
                self._image, self._image_ms = Image(self._store.cache), now_ms + IMAGE_MS
        requested, self._requested_round = self._requested_round, None
        return requested

    def is_node_busy(self) -> bool:
        return False  # Simulated calls take no time.

    def on_synced(self, round_number: int) -> None:
        self._check_durable(round_number)
        if self.node is not None:
            self.node.on_synced(round_number)

    def peek_sync_request(self) -> int | None:
        return self._requested_round

    def confirm_still_active(self, round_number: int) -> None:
        self._check_durable(self._first_round)  # No batch needs to be durable, but the journal must be whole.
        if self.node is not None:
            self.node.engine.on_leadership_proven(round_number)
            self.node.wake(0)

    async def stop_node(self) -> None:
        if self.alive and self._node_run_token is not None:
            await self._wait(self._random.randint(0, 20))
            self._end_node()

    def _end_node(self) -> None:
        node, self.node, self._node_run_token = self.node, None, None
        if node is not None:
            node.alive = False
            self._shared.node_stopped(self.number)

    def report_event(self, event: str, is_problem: bool) -> None:
        self._shared.trace(self._trace_name, event)
        if self._role == ACTIVE != self.roles.role:
            # Compare at once, before later records overwrite what the deposed node left in its cache.
            self.compare_ms = 0
        self._role = self.roles.role
        if self.roles.lost_writes:
            raise InvariantViolation(f"{self._trace_name}: {self.roles.lost_writes}")

    def on_reported(self, seen: Record | None) -> None:
        if seen is not None:
            self._directory.save_seen_record(seen)

    # --- Checks -------------------------------------------------------------------------------------

    def _forget_images(self) -> None:
        if self._store is not None:
            self._shared.cache_checks.forget(self._store.cache.store)

    def _check_durable(self, round_number: int) -> None:
        batches = round_number - self._first_round
        self._shared.journal_checks.check_durable(self._trace_name, self._journal.commit, batches)

    def _check_written(self, image: Image, *, is_due: bool) -> None:
        """Saves ``image`` as the store's content at the last commit. If ``is_due`` is true, also builds a
        fresh cache and compares it with ``image``."""
        commit, checks = self._journal.commit, self._shared.cache_checks
        if commit is not None:
            checks.save_image(commit.record, image)
            if is_due and checks.check_cold(commit.record, image):
                self.compare_ms = self._shared.heap.now_ms + COMPARE_MS

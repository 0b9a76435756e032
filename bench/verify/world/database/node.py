"""Runs the node inside the active process, from its start until it stops. Uses the real engine and the real
``ShippingStore``."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Final

from quorate.bench.verify.world.attempts import check_finishes
from quorate.bench.verify.world.clock import Action, Clock, Heap
from quorate.bench.verify.world.nodes import ROUNDS_A_MS_MAX, ClientEnd
from quorate.primitives.errors import InvariantViolation
from quorate.primitives.levels import LEVEL
from quorate.primitives.wire.ids import NodeId
from quorate.router.shardmap import NodeInfo
from quorate.shards.engine.engine import Engine
from quorate.shards.replica.interfaces.effects import Effects
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.replica.system.placement import InitialCluster
from quorate.shards.storage.database.shipping import ShippingStore
from quorate.shards.storage.database.steps import NODE_NAME


class ActiveNode:
    """The node that the active process runs. Implements :class:`quorate.bench.verify.world.wires.Server`.
    Every process uses the same node id."""

    def __init__(
        self,
        *,
        heap: Heap,
        clock: Clock,
        random: Random,
        store: ShippingStore,
        settings: EngineSettings,
        in_process: Callable[[Action], None],
        requested: Callable[[int], None],
    ) -> None:
        """``in_process`` runs an action unless the process is frozen or dead. ``requested`` is called with
        the round number whenever the engine requests a sync."""
        self.node: Final = NodeId(1)
        self.boot_id: Final = random.randbytes(16)
        self.clients: ClientEnd | None = None
        self.alive = True
        self.engine: Final = Engine(
            node=self.node,
            boot_id=self.boot_id,
            store=store,
            clock=clock,
            random=random,
            settings=settings,
            level_raised=store.raise_level,
        )
        self._heap: Final = heap
        self._clock: Final = clock
        self._store: Final = store
        self._in_process: Final = in_process
        self._on_sync_requested: Final = requested
        self._round_at: int | None = None
        self._last_round_at = -1
        self._rounds = 0
        """How many rounds have run in the millisecond ``_last_round_at``."""

    def start(self, address: str, groups: int) -> None:
        """Loads the store, and bootstraps the cluster if the store is new."""
        info = NodeInfo(self.node, NODE_NAME, address, "", self._store.cache.identity.store_id)
        self.engine.start()
        self.engine.register(info, None)
        self.engine.form(InitialCluster((info,), groups, 1, level=LEVEL))
        self.wake(0)

    def run(self, action: Action) -> None:
        self._in_process(lambda: action() if self.alive else None)

    def wake(self, delay_ms: int) -> None:
        due_ms = self._heap.now_ms + delay_ms
        if self._round_at is None or due_ms < self._round_at:
            self._round_at = due_ms
            self._heap.at(due_ms, lambda: self.run(lambda: self._run_due_round(due_ms)))

    def on_synced(self, round_number: int) -> None:
        """Notifies the engine that a round is durable."""
        self.engine.sync_done(round_number)
        self.wake(0)

    def _run_due_round(self, due_ms: int) -> None:
        if self._round_at != due_ms:
            return
        self._round_at = None
        self._rounds = self._rounds + 1 if due_ms == self._last_round_at else 1
        self._last_round_at = due_ms
        if self._rounds > ROUNDS_A_MS_MAX:
            raise InvariantViolation("the engine runs round after round for nothing")
        effects = self.engine.round(self._send)
        check_finishes(self.engine)
        self._send(effects)
        if self.clients is not None:
            for connection in effects.close:
                self.clients.close_client(connection)
        for alarm in effects.alarms:
            raise InvariantViolation(alarm)
        self.wake(self._clock.true_delay_ms(max(effects.wake_in_ms, 0)))

    def _send(self, effects: Effects) -> None:
        if effects.sync_round is not None:
            self._on_sync_requested(effects.sync_round)
        if self.clients is not None:
            for connection, frames in effects.clients.items():
                self.clients.to_client(connection, frames)

"""The processes of simulated nodes, and the platform that each runs on.

The disk and the node's identity outlive processes; each process has a :class:`SimPlatform` of its own. Once a
process is dead, every use of its platform raises :class:`ProcessDead`, so none of the process's tasks can
continue.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, Final, cast

import trio

from quorate.bench.verify.streams.internet import Host
from quorate.bench.verify.streams.schedule import TrioHeap
from quorate.bench.verify.world.clock import Clock
from quorate.bench.verify.world.disk import Disk, SimBatch, SimStore, SimSyncer
from quorate.primitives.errors import InvariantViolation
from quorate.primitives.exception_groups import leaf_errors
from quorate.primitives.wire.ids import NodeId
from quorate.router.wire.status import ResourceUse
from quorate.shards.node.node import RunningNode, run_node
from quorate.shards.node.platform import NodeStore, SyncDone, SyncFailed
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.replica.interfaces.store import Batch, StoreFailed
from quorate.shards.runtime.process.config import NodeConfig, NodeFailed
from quorate.shards.storage.store.space import DiskSpace
from quorate.shards.storage.store.syncer import EventLoop

CLIENT_PORT: Final = 7400
PEER_PORT: Final = 7401
STOP_MS: Final = 3000
"""The longest time that a node may take to stop after it is asked to."""

CLOCK_READS_MAX: Final = 100_000
"""The maximum number of clock reads within one simulated millisecond. More reads mean that the process is
spinning."""

WHO: Final[ContextVar[str]] = ContextVar("WHO", default="-")
"""The name of the running process, for its log lines."""


class SpinGuardClock:
    """The clock of a process. Reading it too often in one millisecond raises an error, because the process is
    spinning."""

    def __init__(self, heap: TrioHeap, clock: Clock, name: str) -> None:
        self._heap: Final = heap
        self._clock: Final = clock
        self._name: Final = name
        self._last_read_ms = -1
        self._reads = 0

    def monotonic_ms(self) -> int:
        now_ms = self._heap.now_ms
        self._reads = self._reads + 1 if now_ms == self._last_read_ms else 0
        self._last_read_ms = now_ms
        if self._reads > CLOCK_READS_MAX:
            raise InvariantViolation(f"{self._name} spins")
        return self._clock.monotonic_ms()

    unix_ms = monotonic_ms

    def monotonic_us(self) -> int:
        return self.monotonic_ms() * 1000


class ProcessDead(BaseException):
    """Raised when a task of a killed process uses its platform."""


class Record:
    """The bootstrap record of a node, which outlives its processes; see
    :class:`~quorate.shards.runtime.peers.bootstrap.NodeRecord`."""

    def __init__(self, store_id: bytes) -> None:
        self.store_id: Final = store_id
        self._founding: dict[str, bytes] | None = None
        self.founded_ms: Final = 0
        self.admission: bytes | None = None

    @property
    def founding(self) -> dict[str, bytes] | None:
        return None if self._founding is None else dict(self._founding)

    def record_founding(self, stores: Mapping[str, bytes]) -> None:
        if self._founding is not None and self._founding != dict(stores):
            raise InvariantViolation("a founding set is recorded once, and another one stands")
        self._founding = dict(stores)

    def record_admission(self, admission: bytes) -> None:
        self.admission = admission

    def unbind(self) -> None:
        """Does nothing, because no other node uses this disk."""

    def mark_removed(self, reason: str) -> None:
        """Does nothing, because the simulation never restarts a removed node."""

    def raise_level(self, level: int) -> None:
        """Does nothing: all nodes run this release, so the feature level need not be recorded."""


class _Syncer(SimSyncer):
    """A syncer that syncs the disk one last time when the node stops."""

    __slots__ = ()

    def close(self) -> None:
        if not self._stopped:
            self.stop()
            if not self._disk.sync_fails:
                self._disk.sync(self._disk.written)


class _Store(SimStore):
    """The view of the store that one process of a node has. Writes fail once that process is dead."""

    __slots__ = ("_platform",)

    def __init__(self, platform: SimPlatform, disk: Disk, on_write: Callable[[SimBatch], None]) -> None:
        super().__init__(disk, on_write)
        self._platform: Final = platform

    def write(self, batch: Batch) -> bool:
        self._platform.require_alive()
        return super().write(batch)


class SimPlatform:
    """Provides the simulated network, clock, disk and randomness for one process of a node."""

    def __init__(
        self,
        heap: TrioHeap,
        host: Host,
        disk: Disk,
        record: Record,
        clock: Clock,
        random: Random,
        wrote: Callable[[SimBatch], None],
        sync_ms: tuple[int, int],
    ) -> None:
        self.network: Final = host
        self.clock: Final = self
        self.random: Final = random
        self.salt: Final = b""
        self.usage: Final = self
        self.is_dead = False
        self.syncer: _Syncer | None = None
        self._heap: Final = heap
        self._disk: Final = disk
        self._record: Final = record
        self._clock: Final = SpinGuardClock(heap, clock, host.name)
        self._on_write: Final = wrote
        self._sync_ms: Final = sync_ms

    def require_alive(self) -> None:
        """Raises :class:`ProcessDead` if the process is dead."""
        if self.is_dead:
            raise ProcessDead

    def die(self) -> None:
        """Ends everything that runs on this platform."""
        self.is_dead = True
        if self.syncer is not None:
            self.syncer.stop()

    def monotonic_ms(self) -> int:
        self.require_alive()
        return self._clock.monotonic_ms()

    unix_ms = monotonic_ms

    def monotonic_us(self) -> int:
        self.require_alive()
        return self._clock.monotonic_us()

    def cpu_ms(self) -> int:
        """Returns 0: the simulation does not measure CPU time."""
        return 0

    def queued_ms(self) -> int:
        """Returns 0: the simulation does not measure the time spent waiting for a CPU."""
        return 0

    def describe(self, groups: int) -> ResourceUse:
        """Returns an empty report: the simulation does not measure resource use."""
        return cast(ResourceUse, {})

    @contextmanager
    def open_store(self, config: NodeConfig) -> Iterator[NodeStore]:
        disk, space = self._disk, None
        if disk.size_bytes:
            space = DiskSpace(config.data, measure=lambda _: (disk.free_bytes, disk.size_bytes))
        yield NodeStore(self._record, _Store(self, disk, self._on_write), self._start_syncer, space)

    def _start_syncer(self, loop: EventLoop, synced: SyncDone, failed: SyncFailed) -> _Syncer:
        self.syncer = _Syncer(
            self._heap,
            self._disk,
            self.random,
            done=partial(loop.run_sync_soon, synced),
            failed=partial(loop.run_sync_soon, failed, StoreFailed("the sync failed")),
            delay_ms=self._sync_ms,
        )
        return self.syncer


class Boot:
    """One process of a node. It lasts from the node's start until the node is stopped, is killed, or
    fails."""

    def __init__(
        self, name: str, platform: SimPlatform, config: NodeConfig, trace: Callable[[str, str], None]
    ) -> None:
        self.name: Final = name
        self.platform: Final = platform
        self.running: RunningNode | None = None
        self.has_ended = False
        self.failure: NodeFailed | None = None
        """The error with which the node stopped by itself, or None."""
        self._config: Final = config
        self._trace: Final = trace
        self._scope: Final = trio.CancelScope()

    async def run(self, ended: Callable[[Boot], None]) -> None:
        """Runs the node until it stops, and then calls ``ended``. An unexpected error propagates, and
        ``ended`` is not called."""
        WHO.set(self.name)
        try:
            with self._scope:
                await run_node(self._config, platform=self.platform, task_status=self)
        except NodeFailed as failure:
            self.failure = failure
        except BaseException as error:
            if not self.platform.is_dead or not _is_death(error):
                raise
        finally:
            self.has_ended = True
        ended(self)

    def started(self, value: Any = None) -> None:
        """Stores the running node. ``run_node`` calls this once it has started, as it would on a
        :class:`trio.TaskStatus`."""
        self.running = value

    def stop(self) -> None:
        """Stops the node, as SIGTERM does."""
        self._trace(self.name, "is told to stop")
        self._scope.cancel()

    def die(self) -> None:
        """Kills the node, as SIGKILL does."""
        self.platform.die()
        self._scope.cancel()


def _is_death(error: BaseException) -> bool:
    """Whether ``error`` is merely a result of killing the process."""
    return all(isinstance(leaf, ProcessDead | trio.Cancelled) for leaf in leaf_errors(error))


def config_of(
    node: NodeId, node_count: int, *, groups: int, replicas: int, engine: EngineSettings
) -> NodeConfig:
    """The configuration of a node."""
    name = f"n{node}"
    return NodeConfig(
        name=name,
        data=Path(name),
        listen=(name, CLIENT_PORT),
        peer=(name, PEER_PORT),
        advertise=(name, CLIENT_PORT),
        cluster={f"n{number}": (f"n{number}", PEER_PORT) for number in range(1, node_count + 1)},
        groups=groups,
        replicas=replicas,
        clients_max=1000,
        engine=engine,
        owns_process=False,
    )

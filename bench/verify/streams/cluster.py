"""The nodes of a cluster on trio."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from random import Random
from typing import Any, Final

import trio

from quorate.bench.verify.streams.boots import STOP_MS, Boot, Record, SimPlatform, config_of
from quorate.bench.verify.streams.internet import Host, Internet
from quorate.bench.verify.streams.schedule import TrioHeap
from quorate.bench.verify.world.clock import Seed, Trace
from quorate.bench.verify.world.network import Weather
from quorate.bench.verify.world.nodes import Ledgers
from quorate.bench.verify.world.target import Pairs, Target
from quorate.primitives.errors import InvariantViolation
from quorate.primitives.wire.ids import GroupId, NodeId
from quorate.raftgroup.types import Config
from quorate.shards.replica.interfaces.settings import EngineSettings


class StreamCluster(Target):
    """Nodes that run as trio tasks. They share one event loop, so faults cannot freeze a single node or
    inject a failure inside it."""

    def __init__(
        self,
        heap: TrioHeap,
        trace: Trace,
        seed: Seed,
        internet: Internet,
        *,
        nodes: int,
        groups: int,
        replicas: int,
    ) -> None:
        super().__init__(heap, trace, seed, nodes, start_ms=100_000)
        self.internet: Final = internet
        self.ledgers: Final = Ledgers(self.disks)
        self.up: dict[NodeId, Boot] = {}
        self.hosts: Final[dict[NodeId, Host]] = {}
        self.nursery: trio.Nursery | None = None
        """The nursery in which nodes run."""
        self.restarts_failed = False
        """Whether a node that stops by itself is restarted at once."""
        self.config: dict[str, Any] = {}
        """Overrides for fields of each node's configuration."""
        self._groups: Final = groups
        self._replicas: Final = replicas
        self._settings: Final = _draw_settings(seed.stream("settings"))
        self._records: Final = {
            node: Record(seed.stream(f"store/{node}").randbytes(16)) for node in self.nodes
        }

    # --- Boots ----------------------------------------------------------------------------------------

    def restart(self, node: NodeId) -> None:
        if self.nursery is None:
            raise InvariantViolation("a node starts where none can run")
        self.boots += 1
        self.disks[node].sync_fails = False
        name = f"n{node}"
        self.hosts[node] = self.internet.host(name)
        platform = SimPlatform(
            self.internet.heap,
            host=self.hosts[node],
            disk=self.disks[node],
            record=self._records[node],
            clock=self.clocks[node],
            random=self.seed.stream(f"boot/{node}/{self.boots}"),
            wrote=lambda batch: self.ledgers.check_batch(self.disks[node].live, batch),
            sync_ms=self.sync_ms[node],
        )
        config = config_of(
            node, len(self.nodes), groups=self._groups, replicas=self._replicas, engine=self._settings
        )
        boot = Boot(name, platform, replace(config, **self.config), self.trace)
        self.up[node] = boot
        self.trace(name, f"starts as boot {self.boots}")
        self.nursery.start_soon(boot.run, partial(self._on_boot_ended, node))

    def crash(self, node: NodeId) -> None:
        """Kills the node's process. Half of the time, also kills its host, so that its sockets are never
        closed."""
        boot = self.up.pop(node)
        boot.die()
        silently = self._crash_random.randrange(2) > 0
        self.internet.kill(self.hosts[node], silently=silently)
        kept, count = self.disks[node].crash(self._crash_random)
        how = "with its host" if silently else "alone"
        self.trace(f"n{node}", f"dies {how}, {kept} of {count} unsynced batches survive")
        self.heap.after(STOP_MS, partial(self._check_boot_ended, boot))

    def stop(self, node: NodeId) -> None:
        """Asks a node to stop, as an operator does."""
        boot = self.up[node]
        boot.stop()
        self.heap.after(STOP_MS, partial(self._check_boot_ended, boot))

    def _check_boot_ended(self, boot: Boot) -> None:
        if not boot.has_ended:
            raise InvariantViolation(f"{boot.name} still runs {STOP_MS} ms after it was stopped or killed")

    def _on_boot_ended(self, node: NodeId, boot: Boot) -> None:
        """Cleans up after a node's process has ended. Does nothing for a killed process, because ``crash``
        has already cleaned up."""
        if self.up.get(node) is not boot:
            return
        del self.up[node]
        host = self.hosts[node]
        if boot.failure is None:
            self.trace(boot.name, "has stopped")
        else:
            kept, count = self.disks[node].crash(self._crash_random)
            self.trace(boot.name, f"{boot.failure}; {kept} of {count} unsynced batches survive")
        if host.sockets or host.listeners:
            still_open = [*(socket.name for socket in host.sockets.values()), *map(str, host.listeners)]
            raise InvariantViolation(f"{boot.name} has ended and left open {', '.join(still_open)}")
        self.internet.kill(host, silently=False)
        if boot.failure is not None and self.restarts_failed:
            self.restart(node)

    # --- Faults ---------------------------------------------------------------------------------------

    def block(self, pairs: Pairs) -> None:
        """Blocks traffic from the first to the second node of each pair. A connection breaks only if one of
        its ends gives up."""
        self.internet.cut([(f"n{one}", f"n{other}") for one, other in pairs])

    def clog(self, pairs: Pairs) -> None:
        self.block(pairs)

    def unblock(self, pairs: Pairs) -> None:
        self.internet.open([(f"n{one}", f"n{other}") for one, other in pairs])

    def set_weather(self, weather: Weather) -> None:
        self.internet.weather = weather

    def set_sync_delay(self, node: NodeId, delay_ms: tuple[int, int]) -> None:
        self.sync_ms[node] = delay_ms
        boot = self.up.get(node)
        if boot is not None and boot.platform.syncer is not None:
            boot.platform.syncer.delay_ms = delay_ms

    # --- Checks after healing -------------------------------------------------------------------------

    def is_serving(self) -> bool:
        """Whether every node is up and has logged that it serves."""
        running = [boot.running for boot in self.up.values()]
        return len(running) == len(self.nodes) and all(
            node is not None and node.ready.is_set() for node in running
        )

    def has_converged(self) -> bool:
        """Whether, in every group, all replicas have applied their whole logs and written the same state."""
        return all(len(self.positions(group)) == 1 for group in self._all_groups())

    def positions(self, group: GroupId) -> set[tuple[int, int]]:
        """Returns the distinct (applied index, state hash) pairs that the group's replicas have written. A
        replica that has not applied its whole log gives (-1, node)."""
        positions = set()
        for node, disk in self.disks.items():
            image = disk.live
            if group not in image.replicas:
                continue
            applied = image.applied[group][0]
            if applied == image.log(group).last_index():
                positions.add((int(applied), image.state(group, image.replicas[group].epoch).sum))
            else:
                positions.add((-1, int(node)))
        return positions

    def _all_groups(self) -> list[GroupId]:
        return sorted({group for disk in self.disks.values() for group in disk.live.replicas})

    def report(self) -> str:
        """Returns a readable summary of each group's replica positions and each host's open sockets."""
        groups = "; ".join(f"g{group}: {sorted(self.positions(group))}" for group in self._all_groups())
        open_sockets = "; ".join(
            f"{host.name}: {[socket.name for socket in host.sockets.values()]}"
            for _, host in sorted(self.hosts.items())
        )
        return f"applied and hashes: {groups}\nsockets: {open_sockets}"


def _draw_settings(random: Random) -> EngineSettings:
    """Draws the engine's settings. Half of the runs get small limits, so that nodes truncate logs and send
    snapshots within seconds."""
    if random.random() < 0.5:
        return EngineSettings()
    return EngineSettings(
        raft=Config(tail_bytes_max=random.choice((2000, 1 << 20))),
        flush_interval_ms=100,
        flush_slice_bytes=1,
        log_cut_interval_ms=random.choice((20, 200)),
        log_tail_entries=random.choice((0, 3, 30)),
        log_tail_bytes=random.choice((100, 10_000)),
        log_held_bytes=random.choice((2000, 1 << 20)),
        snapshot_part_bytes=random.choice((2000, 40_000)),
        snapshot_window_bytes=random.choice((1, 30_000)),
        balance_up_ms=random.choice((300, 3000)),
        snapshot_silence_ms=random.choice((800, 5000)),
        answers_early=random.choice((1, 2, 64)),
    )

"""Microbenchmarks of the engine rounds of a leader and of a follower.

Three engines on simulated disks serve one client. Each frame from the client writes to every group. The
benchmark records the input of one engine, and replays it on a new engine whose store is real but never
synced. Only the replay is measured, so the result covers the rounds of one node alone.
"""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, Final, NamedTuple

from quorate.bench.load.micro.steps import ADDRESS, GROUPS, SYSTEM_CLOCK, Sample, Session
from quorate.bench.verify.world.disk import Disk, SimStore
from quorate.primitives.levels import LEVEL
from quorate.primitives.wire.ids import GroupId, NodeId, SlotId
from quorate.router.shardmap import NodeInfo
from quorate.router.wire.frames import HEADER_BYTES, FrameKind, decode_answers, encode_requests
from quorate.shards.engine.access.audit import Caller
from quorate.shards.engine.engine import Engine
from quorate.shards.replica.interfaces.effects import Effects
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.replica.interfaces.store import Store
from quorate.shards.replica.system.placement import InitialCluster
from quorate.shards.storage.store.directory import StoreDirectory
from quorate.shards.storage.store.rocks import RocksStore, StoreSettings

NODES: Final = (NodeId(1), NodeId(2), NodeId(3))
INITIAL_CLUSTER: Final = InitialCluster(
    tuple(NodeInfo(node, f"n{node}", ADDRESS, ADDRESS, bytes((node,)) * 16) for node in NODES),
    GROUPS,
    len(NODES),
    together=True,
    level=LEVEL,
)
TURN_MS: Final = 3
TURNS_MAX: Final = 5_000
"""The maximum number of turns that the setup waits for a condition before it fails."""

Call = tuple[str, tuple[Any, ...]]
"""The name of an engine method, and its arguments."""


class RoundInput(NamedTuple):
    """The input of one round."""

    now_ms: int
    calls: list[Call]


class ManualClock:
    """A clock that advances only when ``now_ms`` is set."""

    def __init__(self) -> None:
        self.now_ms = 0

    def monotonic_ms(self) -> int:
        """Returns the manually set time, in milliseconds."""
        return self.now_ms

    unix_ms = monotonic_ms

    def monotonic_us(self) -> int:
        """Returns the time in microseconds. Also reads the system clock, so that a call costs as much as with
        a real clock."""
        SYSTEM_CLOCK.monotonic_us()
        return self.now_ms * 1000


def _start_engine(node: NodeId, store: Store, clock: ManualClock) -> Engine:
    engine = Engine(
        node=node,
        boot_id=_boot_id(node),
        store=store,
        clock=clock,
        random=Random(node),
        settings=EngineSettings(flush_interval_ms=1 << 40, flush_bytes=1 << 40),
    )
    engine.start()
    engine.form(INITIAL_CLUSTER)
    return engine


def _boot_id(node: NodeId) -> bytes:
    return bytes((node,)) * 16


class Node:
    """One of the three nodes, with the recorded input of all its rounds. The callback ``sent`` receives the
    effects of each round."""

    def __init__(self, node: NodeId, clock: ManualClock, sent: Callable[[NodeId, Effects], None]) -> None:
        self.id: Final = node
        self.inputs: Final[list[RoundInput]] = []
        self.pending_calls: list[Call] = []
        self._clock: Final = clock
        self._on_effects: Final = sent
        self._disk: Final = Disk()
        self.engine: Final = _start_engine(node, SimStore(self._disk), clock)

    def put(self, method: str, *arguments: Any) -> None:
        """Queues a call of an engine method for the next round."""
        self.pending_calls.append((method, arguments))

    def round(self) -> None:
        """Runs a round with all waiting calls."""
        calls, self.pending_calls = self.pending_calls, []
        self.inputs.append(RoundInput(self._clock.now_ms, calls))
        for method, arguments in calls:
            getattr(self.engine, method)(*arguments)
        self._handle_effects(self.engine.round(self._handle_effects))

    def _handle_effects(self, effects: Effects) -> None:
        if effects.sync_round is not None:
            self._disk.sync(self._disk.written)
            self.put("sync_done", effects.sync_round)
        self._on_effects(self.id, effects)


class ThreeNodes:
    """A cluster whose first node leads all groups, with a session and a map in each data group."""

    def __init__(self) -> None:
        self._clock: Final = ManualClock()
        self._frames: list[bytes] = []
        self._requests = 0
        self.nodes: Final = {node: Node(node, self._clock, self._deliver) for node in NODES}
        for node in self.nodes.values():
            for other in NODES:
                if other != node.id:
                    node.put("peer_up", other, _boot_id(other))
        self._leader: Final = self.nodes[NODES[0]]
        self._run_until(
            lambda: self._is_leader_of_all() and all(node.engine.ready for node in self.nodes.values())
        )
        self._leader.put("client_opened", 1, Caller("bench"))
        self.sessions: Final = [self._open_session(GroupId(group)) for group in range(1, GROUPS + 1)]

    def _is_leader_of_all(self) -> bool:
        groups = self._leader.engine.groups
        return len(groups) == GROUPS + 1 and all(driver.leads for driver in groups.values())

    def _open_session(self, group: GroupId) -> Session:
        shard_map = self._leader.engine.shard_map
        if shard_map is None:
            raise AssertionError("the cluster has not formed")
        slot = SlotId(list(shard_map.owners).index(group))
        return Session(partial(self._request, group), slot, shard_map.salt)

    def _request(self, group: GroupId, record: bytes) -> bytes:
        self.put([(group, record)])
        self._run_until(lambda: bool(self._frames))
        ((_, answer),) = decode_answers(self._frames.pop()[HEADER_BYTES:])
        return answer

    def put(self, records: Sequence[tuple[GroupId, bytes]]) -> None:
        """Sends a frame of records to the leading node."""
        requests = [(self._requests + n, group, record) for n, (group, record) in enumerate(records)]
        self._requests += len(requests)
        self._leader.put("client_frame", 1, FrameKind.OPS, encode_requests(requests)[HEADER_BYTES:])

    def turn(self) -> None:
        """Runs one round of the leader. Each follower then runs a round with the leader's messages, and
        another after its sync. The leader receives their replies in the next turn."""
        self._clock.now_ms += TURN_MS
        for node in self.nodes.values():
            node.round()
            if node is not self._leader and node.pending_calls:
                node.round()

    def _run_until(self, is_done: Callable[[], bool]) -> None:
        for _ in range(TURNS_MAX):
            if is_done():
                return
            self.turn()
        raise AssertionError("the cluster makes no progress")

    def _deliver(self, sender: NodeId, effects: Effects) -> None:
        for receiver, sections in effects.peers.items():
            ordered = sorted(sections, key=lambda section: section[0])
            self.nodes[receiver].put("peer_sections", sender, b"".join([data for _, data in ordered]))
        self._frames += effects.clients.get(1, [])


class Replay:
    """A new engine with its own store, on which recorded rounds are replayed."""

    def __init__(self, node: NodeId) -> None:
        self._clock: Final = ManualClock()
        self._temp_dir: Final = tempfile.TemporaryDirectory(prefix="quorate-micro-")
        self._directory: Final = StoreDirectory.open(Path(self._temp_dir.name) / "data", f"n{node}")
        # The reclaimer is off because it depends on real time, so its instruction count would vary between
        # runs.
        self._store: Final = RocksStore.open(self._directory, StoreSettings(reclaims=False))
        self._engine: Final = _start_engine(node, self._store, self._clock)

    def run(self, inputs: Sequence[RoundInput]) -> int:
        """Replays rounds. Returns how many messages they sent."""
        engine, clock, sent_count = self._engine, self._clock, 0

        def count_messages(effects: Effects) -> None:
            nonlocal sent_count
            sent_count += len(effects.peers) + len(effects.clients)

        for now_ms, calls in inputs:
            clock.now_ms = now_ms
            for method, arguments in calls:
                getattr(engine, method)(*arguments)
            count_messages(engine.round(count_messages))
        return sent_count

    def close(self) -> None:
        """Removes the store."""
        self._store.close()
        self._directory.close()
        self._temp_dir.cleanup()


def _make_rounds_step(node: NodeId, size: int) -> Callable[[int], Sample]:
    """Returns a function that prepares a replay of a node's rounds. In each round, every group gets one log
    entry that holds ``size`` commands. The results are reported per entry, not per command."""

    def prepare(count: int) -> Sample:
        cluster = ThreeNodes()
        recorded_node = cluster.nodes[node]
        puts = [session.encode_puts(size * (-(-count // GROUPS) + 2)) for session in cluster.sessions]

        def write(groups: int) -> None:
            cluster.put([(GroupId(n + 1), puts[n].pop(0)) for _ in range(size) for n in range(groups)])
            cluster.turn()

        write(GROUPS)
        setup_rounds = len(recorded_node.inputs)
        for start in range(0, count, GROUPS):
            write(min(GROUPS, count - start))
        replay = Replay(node)
        replay.run(recorded_node.inputs[:setup_rounds])
        measured_inputs = recorded_node.inputs[setup_rounds:]

        def run() -> None:
            if not replay.run(measured_inputs):
                raise AssertionError("the node sent nothing")

        return Sample(run, count, replay.close)

    return prepare


ROUNDS: Final[Mapping[str, Callable[[int], Sample]]] = {
    f"entry of {size} in a round of {GROUPS}, {role}": _make_rounds_step(node, size)
    for size in (1, 4)
    for role, node in (("leader", NODES[0]), ("follower", NODES[1]))
}
"""The round benchmarks by name. Each function prepares a sample with a given number of entries."""

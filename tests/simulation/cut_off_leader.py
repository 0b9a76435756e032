"""A simulated cluster in which a leader is cut off, together with one of two clients."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any, Final, TypeVar

from quorate.bench.verify.world.clients import SimClient
from quorate.bench.verify.world.clock import Heap, Seed, Trace
from quorate.bench.verify.world.cluster import Cluster
from quorate.bench.verify.world.tasks import Task
from quorate.bench.verify.world.wires import Listener
from quorate.primitives.wire.ids import GroupId, NodeId

T = TypeVar("T")
GROUP: Final = GroupId(1)
TIMEOUT_MS: Final = 5000
"""Session timeout: long enough for an election within the lease of the client that is cut off."""
SETTLED_MS: Final = 6000
"""The time after which leaderships no longer move."""
PATIENCE_MS: Final = 30_000


class Stage:
    """Three nodes with one data group, and two clients: one is cut off with the leader's node, the other from
    it."""

    def __init__(self, number: int, **options: Any) -> None:
        """``options`` are those of the cluster."""
        self._heap: Final = Heap()
        self._trace: Final = Trace(self._heap)
        self._seed: Final = Seed(number)
        self._listeners: Final[dict[NodeId, Listener]] = {}
        self.cluster: Final = Cluster(
            self._heap, self._trace, self._seed, nodes=3, groups=1, replicas=3, **options
        )
        self.cluster.on_started = self._started
        for node in self.cluster.nodes:
            self.cluster.restart(node)
        self.until(self.cluster.has_formed)
        self.run(SETTLED_MS)
        (self.former,) = self.leaders()
        self.rest: Final = [node for node in self.cluster.nodes if node != self.former]
        self._cuts: Final = [
            pair for node in self.rest for pair in ((node, self.former), (self.former, node))
        ]
        self._reached: Final = {number: dict(self._listeners) for number in (1, 2)}
        """By client: the nodes that it can reach."""
        self.inside: Final = self._client(1)
        self.outside: Final = self._client(2)

    def leaders(self) -> list[NodeId]:
        """The nodes that consider themselves the leader of the data group."""
        return [number for number, node in sorted(self.cluster.up.items()) if node.engine.groups[GROUP].leads]

    def stand_still(self) -> None:
        """Freezes the leader's process and cuts its node off with one of the clients, until the others have
        elected a leader."""
        assert self.leaders() == [self.former]
        self.cluster.block(self._cuts)
        self._cut_off(self.inside, self.rest)
        self._cut_off(self.outside, [self.former])
        self.cluster.set_frozen(self.former, True)
        self.until(lambda: len(self.leaders()) > 1)

    def go_on(self) -> None:
        """Resumes the process, which handles its inbox. Its node is still cut off."""
        self.cluster.set_frozen(self.former, False)

    def heal(self) -> None:
        """Ends the cut, and waits until the former leader follows the new one."""
        self.cluster.unblock(self._cuts)
        for reached in self._reached.values():
            reached.update(self._listeners)
        self.until(lambda: len(self.leaders()) == 1)

    def begin(self, client: SimClient, call: Coroutine[Any, Any, T]) -> Task[T]:
        """Starts a call of a client."""
        task: Task[T] = Task(call, lambda task: None)
        client.track(task)
        task.start()
        return task

    def outcome(self, task: Task[T]) -> T:
        """Waits for a call and returns its result, or raises its error."""
        self.until(lambda: task.is_done)
        if task.error is not None:
            raise task.error
        return task.result  # type: ignore[return-value]  # done without an error

    def run(self, length_ms: int) -> None:
        """Runs the simulation for a while."""
        self._heap.run_until(self._heap.now_ms + length_ms)

    def until(self, holds: Callable[[], bool]) -> None:
        """Runs the simulation until a condition holds. Fails if it never does."""
        assert holds() or self._heap.run_until(self._heap.now_ms + PATIENCE_MS, holds), self.cluster.report()

    def _started(self, node: NodeId) -> None:
        self._listeners[node] = Listener(self.cluster.up[node])

    def _cut_off(self, client: SimClient, nodes: list[NodeId]) -> None:
        for node in nodes:
            listener = self._reached[client.number].pop(node)
            for wire in [wire for wire in listener.wires.values() if wire.client is client]:
                wire.disconnect()

    def _client(self, number: int) -> SimClient:
        return SimClient(
            number=number,
            heap=self._heap,
            trace=self._trace,
            seed=self._seed,
            cluster=self.cluster,
            listeners=self._reached[number],
            timeout_ms=TIMEOUT_MS,
            addresses=[node.client_address for node in self.cluster.initial_cluster.nodes],
        )

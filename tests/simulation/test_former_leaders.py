"""A former leader that was frozen during an election and still considers itself the leader.

The scenario is scripted. The leader's node freezes, cut off from its peers. One client now reaches only this
node, and keeps sending to it. Meanwhile the others elect a leader and serve another client. Then the node
resumes: it finds the client's frames in its inbox, and has not heard of its successor.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any, Final, TypeVar

import pytest

from quorate.bench.verify.workloads.lock import HELD
from quorate.bench.verify.world.clients import SimClient
from quorate.bench.verify.world.clock import Heap, Seed, Trace
from quorate.bench.verify.world.cluster import Cluster
from quorate.bench.verify.world.tasks import Task
from quorate.bench.verify.world.wires import Listener
from quorate.primitives.wire.ids import GroupId, NodeId
from tests.mutations.bugs import plant

T = TypeVar("T")

GROUP: Final = GroupId(1)
TIMEOUT_MS: Final = 5000
"""Session timeout: long enough for an election within the lease of the client that is cut off."""
SETTLED_MS: Final = 6000
"""The time after which leaderships no longer move."""
KEEPALIVE_MS: Final = TIMEOUT_MS // 3 + TIMEOUT_MS // 12
"""The time within which a client sends a keepalive in any case."""
PATIENCE_MS: Final = 30_000
SEEDS: Final = 3
"""Seeds for delays and election timeouts. The scenario is the same for all."""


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
        self.cluster.started = self._started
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
            addresses=[node.client_address for node in self.cluster.founding.nodes],
        )


def holders(number: int) -> int:
    """How many clients consider themselves the holder when the second one is granted the lock. The new leader
    has expired the first one's lease, while its keepalive lay in the former leader's inbox."""
    stage = Stage(number)
    kept = stage.outcome(stage.begin(stage.inside, stage.inside.lock("guard").acquire()))
    stage.stand_still()
    waiting = stage.begin(stage.outside, stage.outside.lock("guard").acquire())
    stage.run(KEEPALIVE_MS)
    assert kept.state in HELD, "its lease was to last until the former leader goes on"
    assert not waiting.is_done
    stage.go_on()
    granted = stage.outcome(waiting)
    found = [kept, granted]
    believing = sum(one.state in HELD for one in found)
    assert granted.token > kept.token
    stage.heal()
    return believing


def counts(number: int) -> tuple[int, int]:
    """A counter's value as the new leader returned it to the second client, and then as the first client
    reads it from the former leader."""
    stage = Stage(number)
    stage.outcome(stage.begin(stage.inside, stage.inside.counter("count").increment()))
    stage.stand_still()
    returned = stage.outcome(stage.begin(stage.outside, stage.outside.counter("count").increment()))
    asking = stage.begin(stage.inside, stage.inside.counter("count").get())
    stage.run(100)
    stage.go_on()
    stage.run(1000)
    stage.heal()
    return returned, stage.outcome(asking)


@pytest.mark.parametrize("number", range(SEEDS))
def test_a_former_leader_confirms_no_lease_beyond_its_expiry(number: int) -> None:
    assert holders(number) == 1


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
@pytest.mark.parametrize("number", range(SEEDS))
def test_planted_lease_confirmation_by_a_former_leader_is_noticed(
    monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    plant(monkeypatch, "renewal-by-a-stale-leader")
    assert holders(number) == 2


@pytest.mark.parametrize("number", range(SEEDS))
def test_a_session_expires_that_a_new_leader_applies_after_its_election(number: int) -> None:
    stage = Stage(number)

    def sessions(node: NodeId) -> int:
        return len(list(stage.cluster.up[node].engine.groups[GROUP].applier.sessions))

    stage.begin(stage.inside, stage.inside.counter("count").increment())
    stage.until(lambda: sessions(stage.former) == 1)
    stage.inside.die()
    stage.stand_still()
    (successor,) = set(stage.leaders()) - {stage.former}
    assert sessions(successor) == 0, "the registration was to be applied after the election"
    stage.until(lambda: sessions(successor) == 1)
    stage.until(lambda: sessions(successor) == 0)


def test_a_leader_forgets_the_lease_of_a_session_that_its_client_closed() -> None:
    stage = Stage(0)
    driver = stage.cluster.up[stage.former].engine.groups[GROUP]
    stage.outcome(stage.begin(stage.inside, stage.inside.counter("count").increment()))
    ((number, _, _),) = driver.applier.sessions
    stage.inside.close()
    stage.until(lambda: not driver.applier.sessions)
    stage.until(lambda: driver.leases.due_ms is None)
    assert driver.leads and not driver.leases.is_expiring(number)


@pytest.mark.parametrize("number", range(SEEDS))
def test_a_former_leader_serves_no_outdated_read(number: int) -> None:
    assert counts(number) == (2, 2)


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
@pytest.mark.parametrize("number", range(SEEDS))
def test_planted_reads_without_a_quorum_round_are_noticed(
    monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    plant(monkeypatch, "readindex-without-a-quorum")
    assert counts(number) == (2, 1)

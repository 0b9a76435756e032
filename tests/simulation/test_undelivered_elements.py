"""An element that a queue removes for a client without a connection is delivered once: to that client if it
returns, and otherwise to another one."""

from __future__ import annotations

from random import Random

import pytest

from quorate.primitives.errors import SessionLost
from quorate.primitives.types.queue.machine import Op
from quorate.primitives.wire.ids import GroupId
from quorate.primitives.wire.records import Unsent, encode_unsent
from quorate.router.slots import slot_of_name
from quorate.shards.replica.group.undelivered import MARKS_PER_RECORD, takes_element
from quorate.shards.replica.interfaces.requests import NO_REPLY
from quorate.shards.replica.system.records import begin_move_record, create_group_record
from tests.helpers.chance import TIMES
from tests.simulation.cut_off_leader import PATIENCE_MS, TIMEOUT_MS, Stage

QUEUE = "jobs"
SETTLED_MS = 300
"""Long enough for a command to be applied, and for the leader to learn that a connection has ended."""


class Scene(Stage):
    """``inside`` takes, and ``outside`` offers."""

    def __init__(self, *, seed=0, is_forwarded=False, **options):
        super().__init__(seed, **options)
        if is_forwarded:
            self._cut_off(self.inside, [self.former])
        for client in (self.inside, self.outside):
            self.outcome(self.begin(client, client.queue(QUEUE).poll()))

    @property
    def slot(self):
        return slot_of_name(self.cluster.state.shard_map.salt, "", QUEUE)

    @property
    def group(self):
        return self.cluster.state.shard_map.group(self.slot)

    def leaders(self):
        drivers = {number: node.engine.groups.get(self.group) for number, node in self.cluster.up.items()}
        return sorted(number for number, driver in drivers.items() if driver is not None and driver.leads)

    @property
    def driver(self):
        (leader,) = self.leaders()
        return self.cluster.up[leader].engine.groups[self.group]

    async def take_one(self, client):
        """Takes as a client of release 1.3 does, whose waiting calls only the marks protect."""
        queue = client.queue(QUEUE)
        answer = await queue._port.command(queue._ref, Op.TAKE, [], deferred=True)
        return queue._decode_taken_element(answer.result)

    def take(self, count=1, client=None):
        client = client or self.inside
        tasks = [self.begin(client, self.take_one(client)) for _ in range(count)]
        self.run(SETTLED_MS)
        return tasks

    def offer(self, *elements):
        self.outcome(self.begin(self.outside, self.outside.queue(QUEUE).offer_many(elements)))

    def lock_out(self):
        self._cut_off(self.inside, list(self._reached[self.inside.number]))
        self.run(SETTLED_MS)

    def let_in(self):
        self._reached[self.inside.number].update(self._listeners)

    def change_leader(self, node):
        self.driver.transfer(node)
        self.until(lambda: self.leaders() == [node] and self.driver.has_applied_inherited)
        self.run(SETTLED_MS)

    def transfer(self):
        self.change_leader(next(node for node in self.cluster.nodes if node not in self.leaders()))

    def restart(self, *nodes):
        for node in nodes:
            self.cluster.crash(node)
        for node in nodes:
            self.cluster.restart(node)
        self.until(self.cluster.has_formed)
        self.until(lambda: len(self.leaders()) == 1 and self.driver.has_applied_inherited)
        self._reached[self.outside.number].update(self._listeners)

    def move(self):
        """Moves the queue's slot to a new group."""
        cluster, target = self.cluster, GroupId(self.cluster.state.next_group)
        cluster.log(create_group_record(target, list(cluster.nodes)), 0)
        self.until(lambda: target in cluster.state.placements)
        cluster.log(begin_move_record(cluster.state.next_move, self.group, target, [self.slot]), 0)
        self.until(lambda: self.group == target and not cluster.state.moves)

    def crash_at_grant(self, element):
        """Offers an element, and crashes the leader in the round that grants it."""
        offer = self.begin(self.outside, self.outside.queue(QUEUE).offer(element))
        self.until(lambda: self.driver.applying.undelivered.grants)
        self.restart(*self.leaders())
        self.outcome(offer)

    def size(self):
        return self.outcome(self.begin(self.outside, self.outside.queue(QUEUE).size()))

    def left(self):
        """The elements in the queue, after the sessions of absent clients have expired."""

        async def elements():
            return [element async for element in self.outside.queue(QUEUE)]

        self.run(2 * TIMEOUT_MS)
        return self.outcome(self.begin(self.outside, elements()))


@pytest.mark.parametrize("is_forwarded", [False, True], ids=["at the leader", "at another node"])
def test_elements_return_in_order_if_their_taker_never_comes_back(is_forwarded):
    scene = Scene(is_forwarded=is_forwarded)
    scene.take(3)
    scene.lock_out()
    scene.offer("a", "b")
    assert scene.left() == ["a", "b"]


CHANGES = {
    "transfer": Scene.transfer,
    "crash": lambda scene: scene.restart(*scene.leaders()),
    "all crash": lambda scene: scene.restart(*scene.cluster.nodes),
    "move": Scene.move,
}
each_change = pytest.mark.parametrize("change", CHANGES.values(), ids=CHANGES)


@each_change
@pytest.mark.parametrize("ordering", ["raft", "nopaxos"])
def test_a_dead_takers_elements_outlast_their_leader(change, ordering):
    scene = Scene(ordering=ordering)
    scene.take(3)
    scene.inside.die()
    scene.run(SETTLED_MS)
    scene.offer("a", "b")
    change(scene)
    assert scene.left() == ["a", "b"]


@each_change
def test_a_new_leader_marks_the_takes_that_nobody_repeats(change):
    scene = Scene()
    scene.take()
    scene.inside.pause(PATIENCE_MS)  # Its connection stays, so the first leader marks nothing.
    change(scene)
    scene.run(SETTLED_MS)
    scene.crash_at_grant("a")
    assert scene.left() == ["a"]


def test_a_take_is_marked_when_its_connection_ends():
    scene = Scene()
    scene.take()
    scene.lock_out()
    scene.crash_at_grant("a")
    assert scene.left() == ["a"]


def test_a_leader_that_has_the_marks_from_a_snapshot_returns_the_elements():
    scene = Scene()
    late = scene.rest[0]
    scene.cluster.crash(late)
    scene.take(2)
    scene.lock_out()
    scene.offer("a", "b")
    granted = scene.driver.applying.applied
    while scene.driver.log.first_index() <= granted:
        scene.outcome(scene.begin(scene.outside, scene.outside.counter("filler").add(1)))
    scene.cluster.restart(late)
    scene.until(lambda: scene.cluster.installed)
    scene.run(SETTLED_MS)
    scene.change_leader(late)
    assert scene.size() == 0
    assert scene.left() == ["a", "b"]


@pytest.mark.parametrize("seed", range(3 * TIMES))
def test_each_element_is_delivered_once_or_left_after_any_changes(seed):
    random = Random(seed)
    scene = Scene(seed=seed, is_forwarded=random.random() < 0.5, ordering=random.choice(["raft", "nopaxos"]))
    tasks, elements = scene.take(random.randint(1, 5)), list(range(random.randint(1, 5)))
    scene.lock_out()
    for element in elements:
        scene.offer(element)
        random.choice(list(CHANGES.values()))(scene)
    if random.random() < 0.5:
        scene.let_in()
        scene.run(TIMEOUT_MS)
    taken = [task.result for task in tasks if task.is_done and task.error is None]
    scene.inside.die()
    assert sorted(taken + scene.left()) == elements


@each_change
@pytest.mark.parametrize("is_waiting", [False, True], ids=["granted while away", "granted later"])
def test_an_element_that_a_retry_has_fetched_never_returns(change, is_waiting):
    scene = Scene()
    (task,) = scene.take()
    scene.lock_out()
    if not is_waiting:
        scene.offer("a")
    change(scene)
    scene.let_in()
    if is_waiting:
        scene.outcome(scene.begin(scene.inside, scene.inside.queue(QUEUE).poll()))
        scene.offer("a")
    assert scene.outcome(task) == "a"
    scene.inside.die()
    assert scene.left() == []


def test_no_mark_follows_a_retry_that_is_not_applied_yet():
    scene = Scene()
    (task,) = scene.take()
    for node in scene.rest:
        scene.cluster.set_frozen(node, True)
    scene.inside.disconnect()
    applying = scene.driver.applying
    scene.until(lambda: any(takes_element(record) for record, _ in applying.waiters.iter_unapplied()))
    applying.undelivered.check(applying.applier.session_table.alive)
    scene.run(100)
    for node in scene.rest:
        scene.cluster.set_frozen(node, False)
    scene.offer("a")
    assert scene.outcome(task) == "a"
    scene.inside.die()
    assert scene.left() == []


@pytest.mark.parametrize("is_leader_frozen", [False, True], ids=["no quorum", "all frozen"])
@pytest.mark.parametrize("timeouts", [1.2, 3])
def test_a_take_that_failed_in_an_outage_swallows_no_element(is_leader_frozen, timeouts):
    scene = Scene()
    tasks = scene.take(3)
    frozen = scene.cluster.nodes if is_leader_frozen else scene.rest
    for node in frozen:
        scene.cluster.set_frozen(node, True)
    offer = scene.begin(scene.outside, scene.outside.queue(QUEUE).offer("a"))
    scene.run(int(timeouts * TIMEOUT_MS))
    assert all(isinstance(task.error, SessionLost) for task in tasks)
    for node in frozen:
        scene.cluster.set_frozen(node, False)
    scene.outcome(offer)
    scene.offer("b")
    assert scene.left() == ["a", "b"]


@pytest.mark.parametrize("is_waiting", [False, True], ids=["proposed take", "waiting take"])
def test_an_element_returns_if_it_is_granted_after_the_client_has_ended_its_session(is_waiting):
    scene = Scene()
    if is_waiting:
        scene.take()
    for node in scene.rest:
        scene.cluster.set_frozen(node, True)
    if not is_waiting:
        scene.begin(scene.inside, scene.take_one(scene.inside))
    scene.begin(scene.outside, scene.outside.queue(QUEUE).offer("a"))
    scene.run(50)
    scene.inside.core.groups[scene.group].leave()
    scene.begin(scene.inside, scene.inside.queue(QUEUE).size())  # Makes the client send its requests.
    scene.run(50)
    for node in scene.rest:
        scene.cluster.set_frozen(node, False)
    assert scene.left() == ["a"]


@pytest.mark.parametrize("comes_back", [False, True])
def test_an_element_is_delivered_once_if_its_offer_outlasts_a_stopped_engine(comes_back):
    scene = Scene()
    (task,) = scene.take()
    for node in scene.rest:
        scene.cluster.set_frozen(node, True)
    scene.begin(scene.outside, scene.outside.queue(QUEUE).offer("a"))
    scene.run(50)
    scene.cluster.up[scene.former].engine.mark_unanswered()
    scene.run(200)  # The log becomes durable. Without a quorum, nothing is answered.
    scene.cluster.crash(scene.former)
    if not comes_back:
        scene.inside.die()
    for node in scene.rest:
        scene.cluster.set_frozen(node, False)
    if comes_back:
        assert scene.outcome(task) == "a"
        scene.inside.die()
    assert scene.left() == ([] if comes_back else ["a"])


def test_a_mark_has_no_effect_on_a_take_that_is_executed_after_it():
    """A stopping engine marks a proposed take. The log may refuse that copy, and the client sends another."""
    scene = Scene()
    scene.offer("a")
    applier, slot = scene.driver.applier, scene.slot
    for session in applier.session_table.alive.values():
        if (dedup := session.dedups.get(slot)) is not None:
            mark = Unsent(slot, applier.slots.epochs[slot], dedup.session, [dedup.last + 1])
            scene.driver.intake.proposals.add(encode_unsent(mark), mark, NO_REPLY)
    (task,) = scene.take()
    assert scene.outcome(task) == "a"
    scene.inside.die()
    assert scene.left() == []


def test_any_number_of_elements_returns():
    scene, elements = Scene(), list(range(17 * MARKS_PER_RECORD))
    scene.take(len(elements))
    scene.run(SETTLED_MS)
    scene.inside.die()
    scene.run(SETTLED_MS)
    for at in range(0, len(elements), 100):
        scene.offer(*elements[at : at + 100])
    assert scene.size() == 0
    assert scene.left() == elements


def test_an_element_returns_if_the_takers_node_has_crashed():
    scene = Scene()
    scene._cut_off(scene.inside, [scene.former, scene.rest[0]])
    scene.take()
    scene.cluster.crash(scene.rest[1])
    scene.until(lambda: scene.rest[1] not in scene.cluster.up[scene.former].engine.forwarding.connected_peers)
    scene.run(SETTLED_MS)
    scene.offer("a")
    assert scene.left() == ["a"]


def test_an_element_passes_other_absent_takers_and_reaches_a_present_one():
    scene = Scene()
    scene._reached[3] = dict(scene._listeners)
    other = scene._client(3)
    scene.take()
    scene.take(client=other)
    (present,) = scene.take(client=scene.outside)
    scene.inside.die()
    other.die()
    for node in (scene.rest[0], scene.former):  # All leases begin again, so both expire in one round.
        scene.change_leader(node)
    scene.offer("a")
    assert scene.outcome(present) == "a"


def test_a_taker_that_comes_back_gets_its_element_and_no_other_does():
    scene = Scene()
    (task,) = scene.take()
    scene.lock_out()
    scene.offer("a")
    scene.let_in()
    assert scene.outcome(task) == "a"
    scene.inside.die()  # It has not acknowledged the answer.
    assert scene.left() == []


def test_an_element_that_a_previous_leader_delivered_does_not_return():
    scene = Scene()
    (task,) = scene.take()
    scene.offer("a")
    assert scene.outcome(task) == "a"
    scene.inside.die()
    scene.change_leader(scene.rest[0])
    assert scene.left() == []


def test_a_leader_that_leads_again_does_not_return_what_another_one_has_delivered():
    scene = Scene()
    (task,) = scene.take()
    scene.lock_out()
    scene.offer("a")
    scene.change_leader(scene.rest[0])
    scene.let_in()
    assert scene.outcome(task) == "a"
    scene.inside.die()
    scene.change_leader(scene.former)
    assert scene.left() == []


@pytest.mark.parametrize("is_waiting", [False, True], ids=["granted at once", "granted later"])
def test_an_element_returns_if_the_connection_ends_before_the_take_is_applied(is_waiting):
    scene = Scene()
    if not is_waiting:
        scene.offer("a")
    for node in scene.rest:
        scene.cluster.set_frozen(node, True)
    scene.begin(scene.inside, scene.take_one(scene.inside))
    scene.until(lambda: any(scene.driver.applying.waiters.iter_unapplied()))
    scene.inside.die()
    scene.run(100)
    for node in scene.rest:
        scene.cluster.set_frozen(node, False)
    scene.run(SETTLED_MS)
    if is_waiting:
        scene.offer("a")
    assert scene.left() == ["a"]

"""Sessions move from client to client while slots move and nodes fail: see ``moving_programs.py``."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from itertools import count

import pytest

from quorate.bench.verify.world.run import Setting
from quorate.bench.verify.world.tasks import Task
from quorate.primitives.wire.takeovers import make_session_id
from quorate.router.slots import slot_of_name
from quorate.shards.replica.system.records import begin_move_record, setting_record
from quorate.shards.replica.system.state import Setting as ClusterSetting
from tests.helpers.chance import TIMES
from tests.simulation.moving_programs import ContinuingWorld, MovingWorld

CALM = Setting(workloads=("counter",), clients=2, fault_ms=5000, sessions_ms=(5000,), faults=("move",))
ROUGH = replace(CALM, sessions_ms=(1000, 2000, 5000))
FAULTS = ("move", "crash", "crash_all", "isolate", "freeze", "transfer_storm", "depose", "weather", "client")
SETTINGS = {
    "moves": CALM,
    "groups": replace(CALM, groups=3, faults=("move", "new_group", "merge")),
    "faults": replace(ROUGH, faults=FAULTS),
    "groups and faults": replace(ROUGH, groups=3, faults=(*FAULTS, "new_group", "merge")),
    "nopaxos": replace(ROUGH, faults=FAULTS, backend="nopaxos"),
    "postgres": replace(
        ROUGH, backend="postgres", nodes=2, replicas=1, fault_ms=8000, faults=("crash", "stop", "depose")
    ),
}
SECRET = b"0123456789"


def run(name, seeds):
    """Returns how often each thing has happened."""
    counts = Counter()
    for seed in seeds:
        world = MovingWorld(seed, SETTINGS[name])
        try:
            world.run()
        except BaseException as error:
            error.add_note(f"seed {seed} of the setting {name}")
            raise
        counts += world.counts
    return counts


def test_programs_keep_all_grants_and_write_once_while_sessions_and_slots_move():
    counts = run("moves", [0])
    assert all(counts[what] for what in ("adopted", "cut short", "moves", "writes"))


def test_a_grant_has_one_holder_and_a_write_counts_once_while_nodes_fail():
    assert run("faults", [0])["adopted"]


@pytest.mark.long("seeds")
@pytest.mark.parametrize("name", SETTINGS)
def test_takeovers_hold_with_more_seeds(name):
    assert run(name, range(1, 1 + 4 * TIMES))["adopted"]


@pytest.mark.long("seeds")
def test_drawn_workloads_hold_after_a_takeover():
    """Such a client begins each row with a JOIN."""
    for seed in range(4 * TIMES):
        ContinuingWorld(seed, Setting.draw(seed)).run()


class Scene(MovingWorld):
    """Two groups without faults or programs."""

    def __init__(self):
        super().__init__(0, replace(CALM, clients=0), plan=())
        self._begin()
        self.until(self.cluster.has_formed)
        self.other = self._new_client()
        self.cluster.log(setting_record(ClusterSetting.PAUSED, True), 0)

    def until(self, holds):
        self._require_by_deadline("the scene goes on", self.heap.now_ms + self.setting.heal_ms, holds)

    def begin(self, call):
        task = Task(call, lambda task: None)
        task.start()
        return task

    def outcome(self, task):
        self.until(lambda: task.is_done)
        if task.error is not None:
            raise task.error
        return task.result

    def increment(self, client, name):
        return self.outcome(self.begin(client.counter(name).increment()))

    def slot(self, name):
        return slot_of_name(self.cluster.state.shard_map.salt, "", name)

    def group(self, name):
        return self.cluster.state.shard_map.group(self.slot(name))

    def name_in(self, group, prefix):
        return next(name for at in count() if self.group(name := f"{prefix} {at}") == group)

    def move(self, name, target):
        state = self.cluster.state
        self.cluster.log(begin_move_record(state.next_move, self.group(name), target, [self.slot(name)]), 0)
        self.until(lambda: self.group(name) == target and not self.cluster.state.moves)


def test_a_first_write_is_not_mistaken_for_the_previous_clients():
    """The slot moves to a group in which the previous client is not fenced yet. That client begins a row
    there, under the same session number that the new client has in the source."""
    scene = Scene()
    previous = scene.connect(make_session_id(SECRET, 0))
    previous.may_lose_leases = True
    for group in (1, 2):
        scene.increment(previous, scene.name_in(group, "first"))
    assert previous.core.groups[1].own.number == previous.core.groups[2].own.number
    name = scene.name_in(1, "counter")
    assert scene.increment(scene.other, name) == 1
    assert scene.outcome(scene.begin(previous.counter(name).get())) == 1

    client = scene.connect(make_session_id(SECRET, 1))
    client.core.take_over(client.now_ms(), set())
    unreached = client.core._dispatcher.group(2)
    unreached.blocked_until_ms = client.now_ms() + 3000
    assert scene.outcome(scene.begin(client.counter(name).get())) == 1
    client.isolate(2000)
    write = scene.begin(client.counter(name).increment())
    scene.move(name, 2)
    assert scene.increment(previous, name) == 2
    assert not unreached.is_fenced
    assert scene.outcome(write) == 3


def fenced(client):
    return {int(number) for number, group in client.core.groups.items() if group.is_fenced}


@pytest.mark.parametrize("ending", ["turn", "deadline", "move", "close"])
def test_a_takeover_asks_the_groups_that_calls_need_before_all_others(ending):
    scene, postpone_ms = Scene(), 2000 if ending == "deadline" else 10**9
    client = scene.connect(make_session_id(SECRET, 1))
    client.core.take_over(client.now_ms(), set(), postpone_ms)
    scene.increment(client, name := scene.name_in(2, "counter"))
    assert fenced(client) == {2}
    assert not client.core.groups[1].takeover_request.sends
    if ending == "turn":
        client.core.complete_takeover(client.now_ms())
    elif ending == "move":
        scene.move(name, 1)
        client.core.node_requests.shard_map()
    elif ending == "close":
        client.core.end_sessions(client.now_ms())
    scene.until(lambda: fenced(client) == {1, 2})


def test_an_answer_counts_although_slots_have_moved_since_its_request():
    """Only the slot that has arrived meanwhile needs another request."""
    scene = Scene()
    client = scene.connect(make_session_id(SECRET, 1))
    takeover = client.core.take_over(client.now_ms(), set())
    groups = [client.core._dispatcher.group(number) for number in (1, 2)]
    for group in groups:
        group.blocked_until_ms = 10**9
    scene.until(lambda: groups[1].takeover_request is not None)
    request, name = groups[1].takeover_request, scene.name_in(1, "counter")
    scene.move(name, 2)
    scene.until(lambda: client.core.shard_map.group(scene.slot(name)) == 2)
    groups[1].blocked_until_ms = 0
    deadline_ms = scene.heap.now_ms + scene.setting.heal_ms
    while groups[1].takeover_request is request:  # `until` would run past the second answer.
        assert scene.heap.now_ms < deadline_ms
        scene._run_until(scene.heap.now_ms + 1)
    assert (fenced(client), takeover._strays) == ({2}, {scene.slot(name)})
    assert scene.increment(client, name) == 1

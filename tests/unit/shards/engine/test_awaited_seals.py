"""A node that is away when a version is sealed makes no call hang, and never gets a call of that version
before it has compared its source."""

from dataclasses import replace

import pytest

from quorate.primitives.errors import Code, MachineMissing
from quorate.primitives.host.partitions.catalog import CatalogOp, create_arguments
from quorate.primitives.levels import LEVEL_OF_SEALS
from quorate.primitives.types.machine.machine import MachineMachine, Op
from quorate.primitives.wire.codec import encode_value
from quorate.primitives.wire.ids import CATALOG_ID
from quorate.primitives.wire.records import Command, Type, decode_answer, encode_command
from quorate.router.slots import slot_of_name
from quorate.router.wire.frames import HEADER_BYTES, FrameKind, decode_answers, encode_requests
from quorate.shards.replica.system.node_labels import JOINING_SEALS
from quorate.shards.replica.system.records import admit_record, level_record, member_record
from quorate.shards.replica.system.state import NodeState
from tests.helpers.growing_engines import LEAVING, VOTER, Growing
from tests.helpers.stepped_engines import GROUP, SETTINGS

SAME, EDITED = {"": "orders", "orders.FEE": "1"}, {"": "orders", "orders.FEE": "100"}
ADMITTED = Code.SESSION_LOST, ""
"""The calls have no session, so this is the answer to one that was logged and applied."""


class Upgrading(Growing):
    """Three nodes one level before seals. Version 2 of Orders and version 1 of Fresh have ``version=``."""

    def __init__(self):
        self.seal = SAME
        super().__init__()
        self.log(level_record(LEVEL_OF_SEALS - 1))
        self.run(1500)

    def settings_of(self, node):
        seals = {"Orders:1": {}, "Orders:2": self.seal, "Fresh:1": SAME}
        return replace(SETTINGS, machines={"Orders": [1, 2], "Fresh": [1]}, seals=seals)

    def stop(self, number):
        self.crash(number, kept=True)
        self.run(3000)

    def upgrade(self):
        self.log(level_record(LEVEL_OF_SEALS))
        self.run(1500)

    def give_up(self, number):
        member = self.state.members[number]
        self.log(member_record(member, member._replace(state=NodeState.LOST)))
        self.run(500)

    def call(self, version, name="Orders"):
        return self._send(MachineMachine.TYPE, Op.CALL, [name, version, "add"], encode_value([]))

    def create(self, name):
        args, body = create_arguments("", "shop", MachineMachine.TYPE, 0, name.encode())
        return self._send(Type.CATALOG, CatalogOp.CREATE, args, body)

    def _send(self, kind, op, args, body):
        leader, shard_map = self.leader, self.state.shard_map
        slot = slot_of_name(shard_map.salt, "", "shop")
        command = Command(
            bytes(16), 1, slot, shard_map.epoch(slot), 1, 0, CATALOG_ID, 0, kind, op, (), args, body
        )
        frames = self.to_clients.setdefault((leader.node, 1), [])
        frames.clear()
        request = encode_requests([(1, GROUP, encode_command(command))])
        self.client_frame(leader.node, 1, FrameKind.OPS, request[HEADER_BYTES:])
        self.run(10)
        ((_, data),) = decode_answers(frames[0][HEADER_BYTES:])
        answer = decode_answer(data)
        return answer.code, "" if answer.code == Code.SESSION_LOST else answer.result.decode()


@pytest.fixture
def cluster():
    return Upgrading()


def assert_refused(answer, *words):
    code, text = answer
    assert code == Code.UPGRADE_NEEDED, answer
    assert all(word in text for word in words), text


def test_calls_wait_for_running_nodes_to_register(cluster):
    cluster.log(level_record(LEVEL_OF_SEALS))
    codes = [cluster.call(2)[0] for _ in range(200)]
    assert Code.OVERLOADED in codes
    assert codes[-1] == ADMITTED[0]
    assert Code.UPGRADE_NEEDED not in codes[codes.index(Code.OVERLOADED) :]


def test_a_dead_node_is_named_at_once_and_older_versions_go_on(cluster):
    cluster.stop(3)
    cluster.upgrade()
    assert_refused(
        cluster.call(2), "version 2 of the machine Orders", "start n3", "quorate member replace n3"
    )
    assert_refused(cluster.create("Fresh"), "the machine Fresh", "start n3")
    assert_refused(cluster.call(3), "n1, n2", "--machine")
    assert_refused(cluster.create("Unknown"), "n1, n2", "--machine")
    assert cluster.call(1) == cluster.create("Orders") == ADMITTED


def test_calls_stop_waiting_for_a_node_that_stays_connected_but_silent(cluster):
    cluster.lost_sections = {(3, 1), (3, 2), (1, 3), (2, 3)}
    cluster.run(5000)
    cluster.upgrade()
    assert cluster.call(2)[0] == Code.OVERLOADED
    cluster.run(5000)
    assert_refused(cluster.call(2), "n3")


@pytest.mark.parametrize("is_lost", [False, True])
def test_calls_are_served_once_the_node_returns_with_the_same_source(cluster, is_lost):
    cluster.stop(3)
    cluster.upgrade()
    if is_lost:
        cluster.give_up(3)
    cluster.start(3)
    cluster.run(2000)
    assert cluster.call(2) == cluster.create("Fresh") == ADMITTED


@pytest.mark.parametrize("is_lost", [False, True])
def test_no_call_is_logged_for_a_node_that_may_return_with_an_edit(cluster, is_lost):
    cluster.stop(3)
    cluster.upgrade()
    if is_lost:
        cluster.give_up(3)
    assert_refused(cluster.call(2), "n3", "quorate member replace n3")
    cluster.seal = EDITED
    cluster.start(3)
    with pytest.raises(MachineMissing, match=r"orders\.FEE has changed"):
        cluster.run(2000)
    cluster.stop(3)
    assert_refused(cluster.call(2), "n3")
    assert cluster.call(1) == ADMITTED


def test_calls_are_served_once_a_new_node_has_the_replicas_of_a_lost_one(cluster):
    cluster.stop(3)
    cluster.upgrade()
    cluster.give_up(3)
    cluster.join(4)
    cluster.up[4].register(cluster.state.shard_map.nodes[4], None)
    cluster.run(2000)
    cluster.place(GROUP, {1: VOTER, 2: VOTER, 4: VOTER, 3: LEAVING})
    cluster.run_until_listed(GROUP, [1, 2, 4])
    cluster.run(500)
    assert cluster.call(2) == ADMITTED
    assert_refused(cluster.call(3), "n1, n2, n4")


def test_a_node_that_was_admitted_before_the_seal_must_register_the_version_again(cluster):
    labels = ("machine:Fresh", "1"), ("machine:Orders", "1,2"), (JOINING_SEALS, "")
    cluster.log(admit_record("n4", "c4:1", "p4:1", b"4" * 16, NodeState.ACTIVE, labels=labels))
    cluster.upgrade()
    assert_refused(cluster.call(2), "start n4")
    assert_refused(cluster.create("Fresh"), "start n4")
    assert cluster.call(1) == ADMITTED


def test_a_node_that_was_admitted_after_the_seal_interrupts_no_call(cluster):
    cluster.upgrade()
    labels = ("machine:Fresh", "1"), ("machine:Orders", "1,2"), (JOINING_SEALS, "")
    cluster.log(admit_record("n4", "c4:1", "p4:1", b"4" * 16, NodeState.ACTIVE, labels=labels))
    cluster.stop(3)
    cluster.start(3)
    cluster.run(2000)
    assert cluster.call(2) == ADMITTED

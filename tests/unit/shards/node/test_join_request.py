"""What a new node tells the cluster before it is admitted."""

from __future__ import annotations

from pathlib import Path

from quorate.bench.verify.workloads.machine import Tally
from quorate.primitives.wire.ids import NodeId
from quorate.shards.node.classes import load_machines
from quorate.shards.node.identity import build_join_request
from quorate.shards.replica.system.node_labels import common_machine_versions, user_labels
from quorate.shards.replica.system.state import Member
from quorate.shards.runtime.peers.membership import LABELS_MAX
from quorate.shards.runtime.process.config import NodeConfig


def labels_sent(labels, machines=(Tally.__module__,)):
    address = ("127.0.0.1", 7400)
    config = NodeConfig(
        "n4", Path("n4"), address, address, address, {"n4": address}, labels=labels, machines=machines
    )
    load_machines(machines)
    return build_join_request(config).labels


def test_state_machines_stay_usable_from_the_admission_of_a_node_that_has_them():
    labels = labels_sent((("zone", "a"),))
    assert common_machine_versions([Member(NodeId(4), labels=labels)])["Tally"] == {1}
    assert user_labels(dict(labels)) == (("zone", "a"),)


def test_a_node_without_state_machines_names_none():
    assert labels_sent(None, machines=()) == ()


def test_a_node_with_the_most_labels_can_still_join():
    most = tuple((f"label{number:02}", "a") for number in range(LABELS_MAX))
    assert labels_sent(most) == most

"""The rules of founding: at most one set of stores forms a cluster, and refuses all other stores."""

from __future__ import annotations

import random
from collections.abc import Mapping
from typing import Any

import pytest

from quorate.primitives.errors import InvariantViolation, ProtocolError
from quorate.router.wire.frames import HEADER_BYTES
from quorate.shards.replica.interfaces.store import StoreDamaged
from quorate.shards.runtime.peers.bootstrap import (
    Bootstrapper,
    BootstrapStatement,
    ListMismatch,
    StartOptions,
    check_compatibility,
    decode_statement,
    encode_statement,
)


class Record:
    """The founding record of a store, durable at once."""

    def __init__(self, store_id: bytes) -> None:
        self.store_id = store_id
        self.founding: dict[str, bytes] | None = None

    def record_founding(self, stores: Mapping[str, bytes]) -> None:
        if self.founding is not None and self.founding != dict(stores):
            raise InvariantViolation("recorded twice")
        self.founding = dict(stores)


class Crash(Exception):
    """The process ends here."""


class CrashingRecord(Record):
    """Ends the process before or after the founding set is durable."""

    after = False

    def record_founding(self, stores: Mapping[str, bytes]) -> None:
        if self.after:
            super().record_founding(stores)
        raise Crash


class Node:
    """A node during the founding. Its store outlives its process."""

    def __init__(
        self,
        name: str,
        names: str = "abc",
        *,
        groups: int = 4,
        together: bool = False,
        record: Record | None = None,
        age_ms: int = 0,
    ) -> None:
        cluster = tuple((each, f"{each}:1") for each in names)
        self.started = StartOptions(
            name, f"{name}:2", f"{name}:1", cluster, groups, len(names), together, f"/data/{name}"
        )
        self.record = record or Record(store(name))
        self.formed = False
        self.age_ms = age_ms
        self.start()

    def start(self) -> None:
        self.founder = Bootstrapper(self.started, self.record, formed=self.formed)
        self.settle()

    def settle(self) -> None:
        self.formed = self.formed or self.founder.formed

    @property
    def statement(self) -> BootstrapStatement:
        return self.founder.statement(self.age_ms)

    def hear(self, other: Node) -> str:
        """Why this node refuses the other one's statement; empty if it accepts."""
        result = self.founder.receive(other.statement, self.age_ms)
        self.settle()
        return result.reason


def store(name: str, life: int = 0) -> bytes:
    return f"{name}{life}".encode().ljust(16, b".")


def a_cluster(names: str = "abc") -> list[Node]:
    return [Node(name, names) for name in names]


def talk(*nodes: Node) -> None:
    """Exchanges statements among all nodes until nothing changes."""
    while True:
        before = [node.founder.changes for node in nodes]
        for one in nodes:
            for other in nodes:
                if one is not other:
                    assert one.hear(other) == ""
        if before == [node.founder.changes for node in nodes]:
            return


def wiped(node: Node, life: int = 1) -> Node:
    return Node(
        node.started.name,
        "".join(name for name, _ in node.started.cluster),
        record=Record(store(node.started.name, life)),
    )


def test_three_nodes_form_of_the_set_of_their_stores() -> None:
    nodes = a_cluster()
    talk(*nodes)
    for node in nodes:
        assert node.formed
        founding = node.founder.build_initial_cluster()
        assert [(info.id, info.name, info.store_id) for info in founding.nodes] == [
            (1, "a", store("a")),
            (2, "b", store("b")),
            (3, "c", store("c")),
        ]
        assert [info.client_address for info in founding.nodes] == ["a:2", "b:2", "c:2"]
        assert [info.peer_address for info in founding.nodes] == ["a:1", "b:1", "c:1"]
        assert (founding.groups, founding.replicas) == (4, 3)


def test_a_single_node_forms_alone() -> None:
    node = Node("a", "a")
    assert node.formed
    assert node.record.founding == {"a": store("a")}


def test_no_founding_set_is_recorded_before_every_listed_node_is_known() -> None:
    a, b, _ = a_cluster()
    talk(a, b)
    assert a.record.founding is None
    assert not a.formed


def test_the_cluster_forms_when_all_nodes_have_announced_the_same_set() -> None:
    a, b, c = a_cluster()
    a.hear(b)
    a.hear(c)
    assert a.record.founding is not None
    assert not a.formed
    b.hear(a)
    c.hear(a)
    a.hear(b)
    assert not a.formed
    a.hear(c)
    assert a.formed


def test_a_founding_set_is_durable_before_it_is_announced() -> None:
    record = CrashingRecord(store("a"))
    a, (_, b, c) = Node("a", record=record), a_cluster()
    a.hear(b)
    with pytest.raises(Crash):
        a.hear(c)
    assert a.statement.founding_set == ()
    assert a.founder.changes == 0


@pytest.mark.parametrize("after", [False, True])
@pytest.mark.parametrize("crashing", [0, 1, 2])
def test_a_crash_while_recording_only_delays_the_founding(crashing: int, after: bool) -> None:
    nodes = a_cluster()
    record = CrashingRecord(store("abc"[crashing]))
    record.after = after
    nodes[crashing] = Node("abc"[crashing], record=record)
    with pytest.raises(Crash):
        talk(*nodes)
    kept = Record(record.store_id)
    kept.founding = record.founding
    nodes[crashing] = Node("abc"[crashing], record=kept)
    talk(*nodes)
    assert all(node.formed for node in nodes)
    assert len({tuple(sorted(node.record.founding or {})) for node in nodes}) == 1


def test_a_founder_that_missed_the_forming_joins_after_a_restart() -> None:
    a, b, c = a_cluster()
    a.hear(b), a.hear(c), b.hear(a), b.hear(c), c.hear(a)
    a.hear(b), a.hear(c)
    assert a.formed
    assert not c.formed
    c.start()  # c restarts before it has learned this. Only a knows that the cluster has formed.
    assert not c.formed
    assert c.hear(a) == ""
    assert c.formed
    assert [info.client_address for info in c.founder.build_initial_cluster().nodes] == ["a:2", "b:2", "c:2"]


def test_a_formed_cluster_refuses_a_node_with_an_emptied_directory() -> None:
    a, b, c = a_cluster()
    talk(a, b, c)
    again = wiped(c)
    refused = a.founder.compare(again.statement, 0)
    leaves = again.founder.compare(a.statement, 0)
    assert (refused.they_stop, refused.i_stop) == (True, False)
    assert (leaves.they_stop, leaves.i_stop) == (False, True)
    assert "emptied or replaced" in leaves.reason
    assert "docs/run/change.md#replace-a-node" in leaves.reason
    assert "\n" not in leaves.reason + refused.reason


def test_a_node_wiped_during_the_founding_is_refused_after_its_old_store_was_recorded() -> None:
    a, b, c = a_cluster()
    a.hear(b), a.hear(c)
    again = wiped(c)
    assert "emptied" in a.hear(again)
    result = again.founder.compare(a.statement, 0)
    assert result.i_stop
    # This set can never form without the old store, and no other one can, since a has announced this one.
    b.hear(a)
    assert not a.formed
    assert not b.formed


def test_a_node_wiped_before_the_founding_set_was_recorded_takes_part_with_its_new_store() -> None:
    a, b, c = a_cluster()
    a.hear(c), b.hear(c)
    a.founder.disconnected("c")
    b.founder.disconnected("c")
    again = wiped(c)
    talk(a, b, again)
    assert again.formed
    assert (a.record.founding or {})["c"] == store("c", 1)


def test_the_store_of_a_disconnected_peer_is_not_recorded() -> None:
    a, b, c = a_cluster()
    a.hear(c)
    a.founder.disconnected("c")
    a.hear(b)
    assert a.record.founding is None


def test_a_node_adopts_the_founding_set_of_a_peer() -> None:
    a, b, c = a_cluster()
    a.hear(b), a.hear(c)
    b.hear(a)  # b has never been connected to c.
    assert b.record.founding == a.record.founding


def test_two_different_founding_sets_stop_both_nodes() -> None:
    a, b, c = a_cluster()
    a.hear(b), a.hear(c)
    b.hear(wiped(c)), b.hear(Node("a"))  # The state of a before it recorded its set.
    result = a.founder.compare(b.statement, 0)
    assert result.i_stop
    assert result.they_stop
    assert "start again" in result.reason
    assert result == b.founder.compare(a.statement, 0)


@pytest.mark.parametrize(
    "other",
    [
        Node("b", "ab"),
        Node("b", groups=5),
        Node("b", groups=8, together=True),
        Node("b", record=Record(store("b")), age_ms=1),
    ],
)
def test_nodes_with_different_options_do_not_found_a_cluster(other: Node) -> None:
    a = Node("a", groups=8)
    text = a.hear(other)
    assert "must agree" in text
    assert other.hear(a) == text
    assert a.record.founding is None


def test_if_options_differ_the_younger_node_stops() -> None:
    old, young = Node("a", age_ms=5000), Node("b", groups=5, age_ms=20)
    assert old.founder.compare(young.statement, 5000).they_stop
    result = young.founder.compare(old.statement, 20)
    assert result.i_stop
    assert result.reason == "the founding nodes must agree: a has --groups 4, b has --groups 5"


def test_a_node_with_a_founding_set_stays_even_if_it_is_younger() -> None:
    a, b, c = a_cluster()
    a.hear(b), a.hear(c)
    older = Node("b", groups=5, age_ms=9999)
    assert a.founder.compare(older.statement, 0).they_stop
    assert older.founder.compare(a.statement, 9999).i_stop


def test_a_formed_node_never_stops_for_another_one() -> None:
    nodes = a_cluster()
    talk(*nodes)
    for other in (Node("c", "abcd", age_ms=10**9), Node("b", groups=5), Node("d", "abd"), wiped(nodes[1])):
        result = nodes[0].founder.compare(other.statement, 0)
        assert result.they_stop
        assert not result.i_stop
        assert other.founder.compare(nodes[0].statement, other.age_ms).i_stop


def test_an_unlisted_node_learns_which_nodes_founded_the_cluster() -> None:
    nodes = a_cluster()
    talk(*nodes)
    assert "d is not one of the nodes that founded the cluster (a, b, c)" in nodes[0].hear(Node("d", "abcd"))


def test_nodes_of_two_clusters_refuse_each_other_and_go_on() -> None:
    one, two = a_cluster(), [wiped(node, 7) for node in a_cluster()]
    talk(*one)
    talk(*two)
    result = one[0].founder.compare(two[1].statement, 0)
    assert result.reason
    assert not result.i_stop
    assert not result.they_stop


def test_a_formed_node_restarted_with_another_list_says_so() -> None:
    nodes = a_cluster()
    talk(*nodes)
    with pytest.raises(ListMismatch, match="was founded with nodes a, b, c; --cluster lists a, b"):
        Bootstrapper(Node("a", "ab").started, nodes[0].record, formed=True)


def test_a_replica_of_group_0_without_a_founding_record_is_damage() -> None:
    with pytest.raises(StoreDamaged):
        Bootstrapper(Node("a").started, Record(store("a")), formed=True)


def test_a_statement_is_decoded_as_it_was_encoded() -> None:
    nodes = a_cluster()
    assert round_trip(nodes[0].statement) == nodes[0].statement
    talk(*nodes)
    assert round_trip(nodes[0].statement) == nodes[0].statement
    together = Node("a", together=True).statement
    assert together.together
    assert round_trip(together) == together


def round_trip(statement: BootstrapStatement) -> BootstrapStatement:
    return decode_statement(encode_statement(statement)[HEADER_BYTES:])


@pytest.mark.interpreted
def test_a_malformed_statement_is_a_protocol_error() -> None:
    good = Node("a").statement
    changes: list[dict[str, Any]] = [
        {"age_ms": "x"},
        {"founding_set": (("a", b"short"),)},
        {"store_id": b""},
        {"clients": (("a", 1),)},
        {"cluster": (("b", "b:1"), ("a", "a:1"))},
        {"founding_set": (("a", store("a")),)},
        {"formed": 1},
        {"together": 1},
    ]
    for change in changes:
        with pytest.raises(ProtocolError):
            round_trip(good._replace(**change))
    with pytest.raises(ProtocolError):
        decode_statement(b"\xff")


@pytest.mark.parametrize("seed", range(150))
def test_at_most_one_cluster_forms_despite_crashes_and_wiped_stores(seed: int) -> None:
    """Nodes exchange statements, including old ones, crash, and lose their stores."""
    dice = random.Random(seed)
    names = "abc" if seed % 2 else "ab"
    nodes = {name: Node(name, names) for name in names}
    lives = dict.fromkeys(names, 0)
    formed: set[tuple[tuple[str, bytes], ...]] = set()
    said: list[BootstrapStatement] = []
    wipes = dice.randrange(3)
    for step in range(200):
        one, other = dice.sample(list(names), 2)
        happens = dice.random()
        if happens < 0.04 and step < 100 and wipes:
            wipes -= 1
            lives[one] += 1
            nodes[one] = wiped(nodes[one], lives[one])
        elif happens < 0.1:
            nodes[one].start()
        elif happens < 0.2:
            nodes[one].founder.disconnected(other)
        elif happens < 0.3 and said:
            late = dice.choice(said)
            if late.name != one:
                nodes[one].founder.receive(late, 0)
                nodes[one].settle()
        else:
            said.append(nodes[other].statement)
            mine, theirs = nodes[one].statement, nodes[other].statement
            there = check_compatibility(theirs, mine)
            here = check_compatibility(mine, theirs)
            assert (here.i_stop, here.they_stop) == (there.they_stop, there.i_stop)
            assert (here.is_compatible, bool(here.reason)) == (there.is_compatible, bool(there.reason))
            nodes[one].hear(nodes[other])
        formed |= {node.founder.founding_set for node in nodes.values() if node.formed}
    for first in formed:
        for second in formed:
            assert first == second or not set(first) & set(second)
    if not any(lives.values()):
        talk(*nodes.values())
        assert all(node.formed for node in nodes.values())

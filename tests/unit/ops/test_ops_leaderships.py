"""``member ls``, ``member drain`` and ``rebalance`` on a cluster that answers only some of their requests."""

from __future__ import annotations

from collections.abc import Collection
from types import SimpleNamespace
from typing import Any, cast

import pytest
import trio
from trio.testing import MockClock

from quorate.ops.commands.cluster import balancing
from quorate.ops.commands.cluster.leaderships import count_leaderships, wait_until_drained
from quorate.primitives.errors import OutcomeUnknown
from quorate.router.client.client import Client

NODES = [{"node": node, "name": f"n{node}", "connected": node < 4} for node in (1, 2, 3, 4)]
CLUSTER: Any = {
    "nodes": NODES,
    "groups": 2,
    "paused": True,
    "balancing": False,
    "moves": [],
    "slots_left": 0,
    "evening_out_slots": False,
    "changing_groups": 0,
}
REPLICAS = {1: [1], 2: [1, 2], 3: [2]}
"""The groups of each node that is up. Node 1 leads group 1, and node 2 leads group 2."""


class Nodes:
    """A client. Only the nodes ``answering`` describe themselves, and ``cluster`` fails after two answers."""

    def __init__(self, answering: Collection[int]) -> None:
        self.answering = answering
        self.asked: list[str] = []

    async def admin(self, operation: str, node: int = 0, *_: object) -> Any:
        self.asked.append(operation)
        if operation == "cluster":
            if self.asked.count("cluster") > 2:
                raise OutcomeUnknown("the connection was lost")
            return CLUSTER
        if node not in self.answering:
            await trio.sleep_forever()
        groups = [{"group": group, "leader": group, "term": 1} for group in REPLICAS[node]]
        return {"status": {"groups": groups}, "waiting": [], "journal": {"boot": "", "last": 0}}

    async def status(self) -> Any:
        return {"nodes": NODES}

    async def shard_map(self) -> Any:
        return SimpleNamespace(groups={})


@pytest.mark.parametrize(
    ("answering", "counts"),
    [
        ((1, 2, 3), [1, 1, 0, 0]),
        ((1, 3), [1, 1, 0, 0]),
        ((1,), [1, None, None, 0]),
        ((), [None, None, None, 0]),
    ],
)
async def test_leaderships_that_no_answer_tells_are_unknown(
    answering: tuple[int, ...], counts: list[int | None], autojump_clock: MockClock
) -> None:
    nodes = Nodes(answering)
    assert list((await count_leaderships(cast(Client, nodes), CLUSTER)).values()) == counts
    assert set(nodes.asked) == {"observe"}


async def test_a_rebalance_asks_nothing_more_once_it_has_seen_its_end(autojump_clock: MockClock) -> None:
    nodes = Nodes((1, 2, 3))
    await balancing._wait_until_balanced(cast(Client, nodes))
    assert nodes.asked.count("cluster") == 2  # One shows that the slots rest, and one that the leaders do.


class Sequenced(Nodes):
    """Node 1 leads group 1, and node 2 is drained. Each look at node 1 finds the next of ``sequencers``:
    a node, 0 if the status names none, or None if node 1 does not answer."""

    def __init__(self, ordering: str, sequencers: list[int | None]) -> None:
        self.ordering, self.sequencers = ordering, sequencers

    async def admin(self, operation: str, node: int = 0, *_: object) -> Any:
        if operation == "cluster":
            return {**CLUSTER, "nodes": [{**one, "drained": one["node"] == 2} for one in NODES]}
        sequencer = self.sequencers.pop(0) if node == 1 else 0
        if sequencer is None:
            await trio.sleep_forever()
        replica = {"group": 1, "leader": 1, "role": "leader" if node == 1 else "follower"}
        status = {
            "ordering": self.ordering,
            "groups": [replica | ({"sequencer": sequencer} if sequencer else {})],
        }
        return {"status": status, "waiting": [], "journal": {"boot": "", "last": 0}}

    async def shard_map(self) -> Any:
        return SimpleNamespace(groups={1: SimpleNamespace(replicas=[(1, 1), (2, 2), (3, 3)])})


@pytest.mark.parametrize(
    ("ordering", "sequencers"), [("nopaxos", [2, None, 2, 3]), ("nopaxos", [0]), ("raft", [None])]
)
async def test_a_drain_waits_until_the_leaders_name_other_sequencers(
    ordering: str, sequencers: list[int | None], autojump_clock: MockClock
) -> None:
    nodes = Sequenced(ordering, list(sequencers))
    assert await wait_until_drained(cast(Client, nodes), "n2") == []
    assert not nodes.sequencers

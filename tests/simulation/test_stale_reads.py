"""Stale reads at a lagging replica: they are as fresh as their bound requires, or refused."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import pytest

from quorate.bench.verify.workloads.histories import HistoryViolation
from quorate.bench.verify.world.clock import Heap, Seed, Trace
from quorate.bench.verify.world.cluster import Cluster
from quorate.bench.verify.world.network import Endpoint, Network
from quorate.bench.verify.world.run import Setting, run_seed
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.wire.ids import CATALOG_ID, GroupId, NodeId, SlotId
from quorate.primitives.wire.records import Query, Read, Type
from quorate.raftgroup.types import Index
from quorate.shards.replica.group.follower_reads import ROUND_MS
from quorate.shards.replica.interfaces.requests import Origin
from tests.helpers.chance import TIMES
from tests.mutations.bugs import plant

FAR: NodeId = NodeId(3)
LATE_MS = 120
READS = Setting(workloads=("reads",), callers=4, clients=5, groups=1, faults=())


@pytest.fixture(autouse=True)
def _far_node(monkeypatch: pytest.MonkeyPatch) -> None:
    """Delays everything that is sent to one node."""
    send = Network.send

    def slow(self: Network[Any], sender: Endpoint[Any], to: NodeId, sections: Sequence[Any]) -> bool:
        weather = self.weather
        if to == FAR:
            self.weather = replace(weather, delay_ms=(LATE_MS, LATE_MS))
        try:
            return send(self, sender, to, sections)
        finally:
            self.weather = weather

    monkeypatch.setattr(Network, "send", slow)


def test_stale_reads_respect_their_bound_at_a_lagging_replica() -> None:
    for seed in range(TIMES):
        run_seed(seed, READS)


def test_read_requests_of_different_boots_have_different_numbers() -> None:
    """The answer to a former boot may reach the next one, and must not confirm its reads."""
    heap = Heap()
    cluster = Cluster(heap, Trace(heap), Seed(1), nodes=3, groups=1, replicas=3)
    for node in cluster.nodes:
        cluster.restart(node)
    asked: list[int] = []
    for _ in range(3):
        assert heap.run_until(heap.now_ms + 60_000, cluster.has_formed)
        local = cluster.up[FAR].engine.groups[GroupId(1)].reads.follower
        query = Query(SlotId(1), 1, CATALOG_ID, 0, Type.CATALOG, CatalogOp.LOOKUP, Read.STALE, 0, [], b"")
        local.add(Origin(FAR, 5, 1), query)
        assert not list(local.pop_due(1000, Index(0), 0, leads=False))
        asked += [local.begin(at_ms) or 0 for at_ms in (1000, 1000 + ROUND_MS, 1000 + 2 * ROUND_MS)]
        cluster.crash(FAR)
        cluster.restart(FAR)
    assert all(asked)
    assert len(set(asked)) == len(asked)


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
def test_planted_ages_that_count_from_the_arrival_of_the_proof_are_noticed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    plant(monkeypatch, "age-from-the-proofs-arrival")
    with pytest.raises(HistoryViolation, match="but must have at least"):
        for seed in range(10):
            run_seed(seed, READS)

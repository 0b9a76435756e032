"""A reservation whose deciding group has lost its quorum is reported, and the runbook's advice ends it."""

from __future__ import annotations

import json
import re
from functools import partial
from itertools import permutations

import pytest
import trio

import quorate
from quorate import step
from quorate.bench.harness.launcher import CODE
from tests.compat.former import VERSIONS, take_former_release
from tests.helpers.admin_requests import ask
from tests.helpers.devprocess import free_port
from tests.helpers.devprocess import quorate as run_quorate
from tests.helpers.nodeprocess import Cluster
from tests.helpers.waiting import GUARD_S

pytestmark = [pytest.mark.cluster, pytest.mark.long("faults")]


class Watched(Cluster):
    """Nodes with metrics."""

    def admin_port(self, name):
        return self.port + 200 + self.names.index(name)

    async def serve(self, *names):
        for name in names:
            self.start(name, more=["--admin", f"127.0.0.1:{self.admin_port(name)}"])
        await trio.to_thread.run_sync(self.wait_until_ready, *names)

    async def until_measured(self, *wanted):
        with trio.fail_after(GUARD_S):
            while True:
                pages = "".join([(await ask(self.admin_port(name), "/metrics"))[1] for name in self.nodes])
                if tuple(re.findall(r"^quorate_stuck_reservations(.*)", pages, re.MULTILINE)) == wanted:
                    return
                await trio.sleep(0.3)

    async def findings(self, name, code=CODE):
        """The lines about reservations in the status that a node gives."""
        status = partial(run_quorate, "status", "-w", "json", url=self.url(name), code=code)
        health = json.loads((await trio.to_thread.run_sync(status)).stdout)["health"]
        return [one["text"] for one in health if "reservation" in one["text"]]


@pytest.fixture
def cluster(tmp_path):
    """With four nodes, one group can lose its quorum while another keeps it."""
    found = Watched(tmp_path, free_port(4), groups=4, count=4)
    yield found
    found.stop()


async def accounts_apart(client):
    """Two maps on different sets of nodes, each with its group and nodes. The second one decides."""
    shard_map, places = await client.shard_map(), {}
    for name in map(str, range(24)):
        await client.map(name, pinned=True).put_many({"balance": 0, "other": 0})
        [partition] = (await client.admin("primitive-info", name))["partitions"]
        group = shard_map.group(partition["slot"])
        nodes = {shard_map.nodes[node].name for _, node in shard_map.groups[group].replicas}
        places[partition["slot"]] = client.map(name, pinned=True), group, nodes
    return next(
        (places[a], places[b]) for a, b in permutations(places, 2) if a < b and places[a][2] != places[b][2]
    )


async def test_a_stuck_reservation_names_its_deciding_group_and_ends_with_the_outage(cluster, tmp_path):
    former = take_former_release(tmp_path / "former", VERSIONS["1.3"])
    await cluster.serve(*cluster.names)
    async with (
        quorate.connect(cluster.url(), session_timeout=300) as client,
        quorate.connect(cluster.url()) as bystander,
    ):
        (payer, group, holding), (payee, decider, deciding) = await accounts_apart(client)
        seen = bystander.map(payer.name, pinned=True)

        async def transfer(had):
            await client.transact(
                step(payer.compare_and_set, "balance", -had, -had - 1),
                step(payee.compare_and_set, "balance", had, had + 1),
                across_groups=True,
            )

        await transfer(0)
        assert await seen.get("balance") == -1
        cluster.kill(*(deciding - holding), min(deciding & holding))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(transfer, 1)
            await cluster.until_measured(f'{{group="{group}",waits_for="{decider}"}} 1.0')
            for name in cluster.nodes:
                for code in (CODE, former):
                    [finding] = await cluster.findings(name, code)
                    assert f"blocks data in group {group}, and waits for group {decider} on " in finding
            with trio.fail_after(GUARD_S):
                await seen.put("other", 1)
                assert await seen.get("balance", read=quorate.SEQUENTIAL) == -1

            named = set(re.findall(r"\bn\d\b", finding.partition("waits for")[2]))
            assert named == deciding
            await cluster.serve(*(named - cluster.nodes.keys()))
            await cluster.until_measured()
            nursery.cancel_scope.relative_deadline = GUARD_S
        assert not nursery.cancel_scope.cancelled_caught
        assert [await seen.get("balance"), await payee.get("balance")] == [-2, 2]
        assert await cluster.findings("n1") == []

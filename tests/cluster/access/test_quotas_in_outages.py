"""Quotas are enforced and lifted while a group is down, and a stale count shows."""

import json
from contextlib import suppress

import pytest

import quorate
from tests.helpers.devprocess import quorate as command
from tests.helpers.steady import steady_cluster
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.long("faults")]


def list_hosts(shard_map):
    names = {id: node.name for id, node in shard_map.nodes.items()}
    return {id: {names[node] for _, node in group.replicas} for id, group in shard_map.groups.items()}


def test_a_group_that_is_down_keeps_its_last_count():
    with steady_cluster(5, groups=5) as cluster, cluster.blocking_client(namespace="shop") as client:

        def run(*words):
            return command(*words, url=cluster.url).stdout

        def count():
            return json.loads(run("quota", "ls", "-w", "jsonl") or "{}")

        def is_refused():
            with suppress(quorate.QuotaExceeded):
                healthy.put(len(added), bytes(10_000))
                added.append(1)
                return False
            return True

        shard_map = client.shard_map()
        hosts, spare = list_hosts(shard_map), client.admin("group", 0)["leader"]
        down = set(sorted(hosts[1] - {shard_map.nodes[spare].name})[:2])
        client.map("spread").put_many(dict.fromkeys(range(1000), bytes(100)))
        for number in range(100):
            healthy, added = client.map(f"pinned {number}", pinned=True), []
            healthy.put("first", 1)
            if not down <= hosts[client.admin("primitive-info", healthy.name)["partitions"][0]["group"]]:
                break
        run("quota", "set", "shop", "--keys", "5000", "--bytes", "1000000")
        wait_until(lambda: count().get("keys") == 1001 + number and count()["age_s"] < 10)
        before = count()
        for node in cluster.nodes:
            if node.name in down:
                node.kill()

        wait_until(lambda: count().get("stale"), 2 * GUARD_S)
        assert (count()["keys"], count()["bytes"]) == (before["keys"], before["bytes"])
        assert "is stale" in run("status")
        wait_until(is_refused, 2 * GUARD_S)
        assert count()["keys"] > before["keys"]
        healthy.clear()
        wait_until(lambda: not count()["reached"])

        cluster.heal()
        wait_until(lambda: count().get("stale") is False)

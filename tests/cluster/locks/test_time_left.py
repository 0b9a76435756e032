"""How long an entry or a lease still has goes down while nobody writes, whichever replica answers."""

from __future__ import annotations

from itertools import count

import pytest
import trio

import quorate
from quorate.testing import Cluster
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


async def terms(cluster: Cluster) -> dict[int, int]:
    """The latest term of each group that any node knows."""
    found: dict[int, int] = {}
    for node in cluster.nodes:
        async with quorate.connect(node.url) as client:
            for one in (await client.status())["groups"]:
                found[one["group"]] = max(one["term"], found.get(one["group"], 0))
    return found


async def check_time_left(client: quorate.Client, name: str) -> None:
    entries, lease = client.map(name, pinned=True), await client.kv(f"leases of {name}").grant(600)
    await entries.put("k", 1, ttl=600)
    put = trio.current_time()
    for pause in (0.5, 3.0):  # After a while, the groups rest.
        await trio.sleep(pause)
        most = 600.01 - (trio.current_time() - put)
        left, info = await entries.ttl("k"), await lease.info()
        assert left is not None
        assert info is not None
        assert 0 < left <= most
        assert 0 < info.left <= most
        with trio.fail_after(GUARD_S):  # Followers hear the time from their leader.
            while (await entries.ttl("k", read=quorate.Stale(max_age=GUARD_S))) > most:
                await trio.sleep(0.01)


async def test_time_goes_on_without_commands(quorate_cluster: Cluster, quorate_namespace: str) -> None:
    """Log time may run late after a change of leaders, so only an attempt without one can fail."""
    async with quorate_cluster.client(namespace=quorate_namespace) as client:
        with trio.fail_after(2 * GUARD_S):
            for attempt in count():
                before = await terms(quorate_cluster)
                try:
                    await check_time_left(client, f"entries-{attempt}")
                    return
                except AssertionError:
                    if await terms(quorate_cluster) == before:
                        raise

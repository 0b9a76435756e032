"""Names on real processes: created, listed, deleted and created again, through kills too."""

from __future__ import annotations

import threading

import pytest
import trio

import quorate
from quorate.testing import Cluster
from tests.helpers.waiting import GUARD_S, guard_each_wait

pytestmark = pytest.mark.cluster


async def listed(
    client: quorate.Client, prefix: str = "", type: str | None = None
) -> list[tuple[str, str, int]]:
    return [(one.name, one.type, one.partitions) async for one in client.primitives(prefix, type)]


async def test_what_was_created_is_listed_and_what_was_deleted_is_gone(
    quorate_cluster: Cluster, quorate_namespace: str
) -> None:
    first, second, _ = quorate_cluster.nodes
    with guard_each_wait():
        async with (
            quorate.connect(first.url, namespace=quorate_namespace) as client,
            quorate.connect(second.url, namespace=quorate_namespace) as other,
        ):
            for number in range(40):
                await client.counter(f"visits/{number:02}").increment()
            wide, late = client.map("wide"), other.map("wide")
            for number in range(200):
                await wide.put(f"key{number}", number)
            await client.lock("guard").acquire()
            assert await listed(other, "visits/", "counter") == [
                (f"visits/{number:02}", "counter", 0) for number in range(40)
            ]
            assert [name for name, _, _ in await listed(other)] == sorted(
                ["guard", "wide", *(f"visits/{number:02}" for number in range(40))]
            )
            assert await listed(other, "w") == [("wide", "map", 16)]
            assert await late.get("key7") == 7
            assert await client.exists("wide")
            with pytest.raises(quorate.TypeMismatch, match=r"'wide' exists as a map, not as a counter"):
                await client.counter("wide").delete()
            with pytest.raises(quorate.TypeMismatch, match=r"'wide' exists as a map, not as a counter"):
                await client.counter("wide").increment()

            assert await wide.delete()
            assert not await wide.delete()
            assert not await client.exists("wide")
            assert await late.get("key7") is None, "an old handle does not see what was deleted"
            assert await late.size() == 0
            await late.put("key8", 8)
            assert await wide.get("key7") is None
            assert await wide.get("key8") == 8

            assert await client.lock("guard").delete()
            assert await other.lock("guard").try_acquire() is not None


@pytest.mark.long("faults")
async def test_a_deletion_goes_on_when_nodes_are_killed(
    quorate_cluster: Cluster, quorate_client: quorate.Client
) -> None:
    with guard_each_wait(2 * GUARD_S):
        for round_, node in enumerate(quorate_cluster.nodes):
            wide = quorate_client.map("wide", partitions=64)
            for number in range(64):
                await wide.put(f"key{number}", round_)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(wide.delete)
                await trio.sleep(0.01 * round_)
                node.kill()
                again = quorate_client.map("wide", partitions=64)
                await again.put("fresh", round_)
                # Either it was put before the deletion, or into the map that came after it.
                assert await again.get("fresh") in (round_, None)
            await node.start()
            values = [value async for _, value in quorate_client.map("wide").items()]
            assert values in ([], [round_])


async def test_a_thread_is_told_of_a_deletion_and_keeps_others_out_until_it_leaves(
    quorate_cluster: Cluster, quorate_client: quorate.Client, quorate_namespace: str
) -> None:
    lock, election, call = quorate_client.lock("it"), quorate_client.election("chief"), trio.from_thread.run

    def hold() -> None:
        url, told = quorate_cluster.url, threading.Semaphore(0)
        with quorate.blocking.connect(url, namespace=quorate_namespace, session_timeout=GUARD_S) as client:
            with client.lock("own"):
                assert client.lock("own").delete()
            with pytest.raises(quorate.SessionLost, match="was deleted"), client.lock("it") as grant:
                grant.on_lost(told.release)
                assert call(lock.delete)
                assert told.acquire(timeout=GUARD_S) and grant.lost
                assert client.lock("it").try_acquire() is None
            assert call(lock.try_acquire) is not None
            with pytest.raises(quorate.Deposed), client.election("chief").campaign() as term:
                term.on_lost(told.release)
                assert call(election.delete)
                assert told.acquire(timeout=GUARD_S) and term.lost
                with pytest.raises(TimeoutError):
                    client.election("chief").stand(timeout=0.2)
            assert call(election.stand).term > term.token

    with trio.fail_after(GUARD_S):
        await trio.to_thread.run_sync(hold)

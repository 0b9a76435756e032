"""``quorate quota`` on a cluster of three nodes, whose leaders all refuse by one count."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import trio

import quorate
import quorate.testing
from quorate.blocking import Replica, connect
from quorate.ops.cli import app
from quorate.shards.node.quotas import QuotaMeter
from tests.helpers.devprocess import free_port
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster


@pytest.fixture
def url(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """Three nodes in this process, so that a test decides when they count."""
    monkeypatch.setattr("quorate.shards.node.quotas.COUNT_S", 0.2)
    port = free_port(3)
    peers = {f"n{at + 1}": f"127.0.0.1:{port + 100 + at}" for at in range(3)}
    addresses = [f"127.0.0.1:{port + at}" for at in range(3)]
    configs = [
        quorate.ReplicaConfig(name=name, data=tmp_path / name, listen=address, cluster=peers, groups=4)
        for name, address in zip(peers, addresses, strict=True)
    ]
    with ExitStack() as stack:
        for replica in [stack.enter_context(Replica(config)) for config in configs]:
            replica.ready(timeout=GUARD_S)
        yield f"quorate://{','.join(addresses)}"


def stop_counting(monkeypatch: pytest.MonkeyPatch) -> None:
    """Waits until no node counts, and keeps it so."""
    stopped: set[QuotaMeter] = set()

    async def count_nothing(meter: QuotaMeter) -> None:
        stopped.add(meter)

    monkeypatch.setattr(QuotaMeter, "count_all", count_nothing)
    wait_until(lambda: len(stopped) == 3)


@pytest.mark.long("scenarios")
def test_a_slow_or_failing_count_holds_up_no_other_namespace(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    count, may_end = QuotaMeter._count, []

    async def count_badly(meter: QuotaMeter, client: quorate.Client, namespace: str, quota: dict) -> None:
        if namespace == "a-failing":
            raise quorate.Unavailable("no leader")
        while namespace == "b-slow" and "counted" not in may_end:
            await trio.sleep(0.05)
        await count(meter, client, namespace, quota)
        if namespace == "c-shop":
            may_end.append("counted")

    monkeypatch.setattr(QuotaMeter, "_count", count_badly)
    for namespace in ("a-failing", "b-slow", "c-shop"):
        assert app.run(["--url", url, "quota", "set", namespace, "--keys", "5"]) == 0
    wait_until(lambda: may_end)


@pytest.mark.long("scenarios")
def test_empty_primitives_count_toward_a_quota_of_keys(url: str, capsys: pytest.CaptureFixture[str]) -> None:
    with connect(url, namespace="shop", session_timeout=GUARD_S) as client:
        for name in ("a", "b", "c"):
            client.map(name).put("key", 1, timeout=GUARD_S)
            client.map(name).clear(timeout=GUARD_S)
    assert app.run(["--url", url, "quota", "set", "shop", "--keys", "2"]) == 0

    def is_reached() -> bool:
        assert app.run(["--url", url, "quota", "ls", "-w", "json"]) == 0
        return '"reached": true' in capsys.readouterr().out

    wait_until(is_reached)


@pytest.mark.long("scenarios")
def test_a_quota_holds_on_all_nodes(url: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert app.run(["--url", url, "quota", "set", "shop", "--keys", "50"]) == 0
    with connect(url, namespace="shop", session_timeout=GUARD_S) as client:
        orders = client.map("orders")
        with pytest.raises(quorate.QuotaExceeded, match="'shop' has reached its quota of 50 keys"):
            for number in range(1_000_000):
                orders.put(number, "x", timeout=GUARD_S)
        refused, deadline = 0, time.monotonic() + GUARD_S
        while refused < 100:  # In a row: all nodes lead some of the keys, and learn it in turn.
            assert time.monotonic() < deadline
            number += 1
            try:
                orders.put(number, "x", timeout=GUARD_S)
                refused = 0
            except quorate.QuotaExceeded:
                refused += 1
    capsys.readouterr()
    assert app.run(["--url", url, "quota", "ls", "-w", "json"]) == 0
    assert '"reached": true' in capsys.readouterr().out
    assert app.run(["--url", url, "quota", "remove", "shop"]) == 0
    assert app.run(["--url", url, "quota", "remove", "shop"]) == 3
    assert app.run(["--url", url, "quota", "set", "shop", "--keys", "9", "--watches", "8"]) == 0
    for code in (0, 3):
        assert app.run(["--url", url, "quota", "remove", "shop", "--only", "keys"]) == code
    capsys.readouterr()
    assert app.run(["--url", url, "quota", "ls"]) == 0
    table = capsys.readouterr().out
    assert "8" in table
    assert "watches_quota" in table.lower().replace(" ", "_")
    assert "bytes" not in table.lower()
    assert app.run(["--url", url, "quota", "ls", "-w", "simple"]) == 0
    assert capsys.readouterr().out.count("\t") == 9


@pytest.mark.long("scenarios")
def test_a_quota_of_bytes_counts_what_all_nodes_lead(
    url: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    assert app.run(["--url", url, "quota", "set", "shop"]) == 2
    assert app.run(["--url", url, "quota", "set", "shop", "--bytes", "0"]) == 2
    assert "name a limit: --keys, --bytes" in (errors := capsys.readouterr().err)
    assert "--bytes 0: expected 1 or more" in errors
    with connect(url, namespace="shop", session_timeout=GUARD_S) as client:
        orders = client.map("orders")
        for number in range(300):
            orders.put(number, "x" * 1000, timeout=GUARD_S)
        assert app.run(["--url", url, "quota", "set", "shop", "--bytes", "200000"]) == 0
        with pytest.raises(quorate.QuotaExceeded, match=r"it has 3[0-9]{5}; remove something"):
            for size in range(1001, 2000):  # A value that is no larger needs no room.
                orders.put(1, "x" * size, timeout=GUARD_S)
                time.sleep(0.1)
        capsys.readouterr()
        assert app.run(["--url", url, "quota", "ls", "-w", "json"]) == 0
        (listed,) = json.loads(capsys.readouterr().out)
        assert listed["reached"]
        assert 300_000 < listed["bytes"] < 330_000
        assert (listed["quota"], listed["bytes_quota"]) == (None, 200_000)
        stop_counting(monkeypatch)  # A higher limit takes effect without a count.
        assert app.run(["--url", url, "quota", "set", "shop", "--bytes", "400000"]) == 0
        deadline = time.monotonic() + GUARD_S
        while True:
            try:
                orders.put("new", "is taken", timeout=GUARD_S)
                break
            except quorate.QuotaExceeded:
                assert time.monotonic() < deadline
                time.sleep(0.05)
    assert app.run(["--url", url, "quota", "remove", "shop"]) == 0
    assert app.run(["--url", url, "quota", "remove", "shop"]) == 3


@pytest.mark.long("faults")
async def test_waiting_calls_and_watches_at_their_quota_outlive_a_node() -> None:
    with quorate.testing.cluster(nodes=3) as cluster:
        async with (
            cluster.client(namespace="shop", session_timeout=GUARD_S) as client,
            cluster.client(namespace="shop", session_timeout=GUARD_S) as other,
        ):
            users, lock = client.map("users"), client.lock("lock")
            await users.put("alice", 1)
            async with users.watch() as events, trio.open_nursery() as nursery:
                granted = trio.Event()

                async def wait() -> None:
                    async with lock:
                        granted.set()

                async def watch() -> None:
                    async with other.map("users").watch() as events:
                        await anext(events)

                async with other.lock("lock"):
                    nursery.start_soon(wait)
                    while not await lock.waiting():
                        await trio.sleep(0.01)
                    await other.admin("limits-set", "shop", "watches", 10, "waiting_calls", 1)
                    for call in (other.lock("lock").acquire, watch):
                        with pytest.raises(quorate.QuotaExceeded):
                            while True:
                                with trio.move_on_after(1):
                                    await call()
                    cluster.nodes[0].kill()
                    await other.map("users").put("alice", 2)
                    assert (await anext(events)).value == 2
                with trio.fail_after(GUARD_S):
                    await granted.wait()

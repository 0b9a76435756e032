"""Nobody else gets a lock before the last time that ``remaining()`` promised, whatever an operator does."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
import trio

import quorate
from quorate.testing import cluster
from tests.helpers.devprocess import quorate as command
from tests.helpers.waiting import GUARD_S, guard_each_wait

pytestmark = [pytest.mark.cluster, pytest.mark.long("scenarios")]


class Operator:
    """The administrator of a cluster with access control."""

    def __init__(self, url: str, folder: Path) -> None:
        self.url, self.token = url, folder / "root"
        for words in (
            ("user", "set", "root", "admin"),
            ("token", "create", "root", "--file", str(self.token)),
        ):
            assert command(*words, url=url).returncode == 0
        self.run("role", "set", "locks", "write", "--prefix", "lock-")
        self.run("role", "set", "counters", "write", "--prefix", "counter-")
        self.run("access", "on")

    def run(self, *words: str) -> str:
        done = command(*words, "--token-file", str(self.token), url=self.url)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()


@pytest.fixture(scope="module")
def operator(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Operator]:
    with cluster(1, groups=1) as running:
        yield Operator(running.url, tmp_path_factory.mktemp("tokens"))


@pytest.mark.parametrize("way", ["right", "token", "user"])
async def test_a_holder_that_loses_its_access_keeps_its_time(
    operator: Operator, tmp_path: Path, way: str
) -> None:
    operator.run("user", "set", way, "locks", "counters")
    id = operator.run("token", "create", way, "--file", str(tmp_path / "token"))
    words = {
        "right": ("user", "set", way, "counters"),
        "token": ("token", "revoke", id),
        "user": ("user", "remove", way),
    }[way]
    promised = 0.0

    async def note_promises() -> None:
        nonlocal promised
        while True:
            now = time.monotonic()
            if left := grant.remaining():
                promised = max(promised, now + left)
            await trio.sleep(0.01)

    async def write_on() -> None:
        """A client that writes after its session has ended registers again."""
        while True:
            with suppress(quorate.QuorateError):
                await holder.counter("counter-1").increment()
            await trio.sleep(0.05)

    with trio.fail_after(GUARD_S):
        async with (
            quorate.connect(operator.url, token=tmp_path / "token", session_timeout=5) as holder,
            quorate.connect(operator.url, token=operator.token) as other,
            trio.open_nursery() as nursery,
        ):
            grant = await holder.lock(f"lock-{way}").acquire()
            nursery.start_soon(note_promises)
            nursery.start_soon(write_on)
            nursery.start_soon(trio.to_thread.run_sync, operator.run, *words)
            await other.lock(f"lock-{way}").acquire()
            assert grant.lost
            assert 0 < promised <= time.monotonic()
            nursery.cancel_scope.cancel()


async def test_a_quota_a_cleared_map_and_fewer_permits_take_nothing_away(operator: Operator) -> None:
    with guard_each_wait():
        async with quorate.connect(operator.url, token=operator.token, namespace="full") as client:
            keys, permits = client.map("keys"), client.semaphore("permits", permits=2)
            await keys.put("key", 1)
            grants = [await keys.lock("key").acquire(), await permits.acquire(), await permits.acquire()]
            await permits.configure(permits=1)
            await keys.clear()
            await trio.to_thread.run_sync(operator.run, "quota", "set", "full", "--keys", "1")
            with pytest.raises(quorate.QuotaExceeded):
                for number in range(1_000_000):
                    await keys.put(number, 1)
                    await trio.sleep(0.1)
            holder = await keys.lock("key").holder()
            assert holder is not None and holder.token == grants[0].token
            assert [await grant.release() for grant in grants] == [True] * 3

"""What ``docs/use/coming-from.md`` says to behave unlike other systems does behave like that."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from concurrent.futures import Future, wait

import pytest

import quorate
import quorate.blocking
from quorate.testing import Node
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster
SHORT_S = 0.2
"""How long a call may wait that waits for ever."""


@pytest.fixture(scope="module")
def client(node: Node) -> Iterator[quorate.blocking.Client]:
    with quorate.blocking.connect(node.url) as client:
        yield client


def _waits(future: Future[object]) -> bool:
    """Whether a call goes on waiting. Withdraws it."""
    is_waiting = bool(wait([future], SHORT_S).not_done)
    future.cancel()
    return is_waiting


def test_what_a_call_returns_to_hold_is_awaited_and_entered(node: Node) -> None:
    async def main() -> None:
        async with quorate.connect(node.url) as client:
            async with await client.group("held group").join("a"):
                pass
            async with await client.kv("held keys").grant():
                pass
            async with await client.barrier("held barrier", parties=1).enter():
                pass
            async with await client.semaphore("held permits", permits=2).acquire(2):
                pass

    asyncio.run(main())


def test_a_tree_answers_where_kazoo_raises(client: quorate.blocking.Client) -> None:
    tree = client.tree("kazoo tree")
    assert tree.create("/a/b", 1, recursive=True) == "/a/b"
    assert tree.create("/a/b", recursive=True) is None
    assert tree.get("/a/b") == 1, "ensure_path leaves the value as it is"
    assert tree.contains("/a/b")
    assert tree.set("/none", 1) is None
    assert tree.get("/none") is None
    assert list(tree.children("/none")) == []
    assert not tree.remove("/none")


def test_the_highest_priority_comes_first(client: quorate.blocking.Client) -> None:
    tasks = client.work_queue("kazoo queue")
    for priority in (1, 9):
        tasks.submit(priority, priority=priority)
    with tasks.take() as task:
        assert task.value == 9


def test_a_latch_that_no_client_has_set_is_closed(client: quorate.blocking.Client) -> None:
    latch = client.latch("kazoo barrier")
    assert _waits(client.submit(latch.wait))
    latch.count_down()
    latch.wait()
    latch.reset()
    assert _waits(client.submit(latch.wait))


def test_a_writer_that_asks_to_read_waits_for_itself_until_it_downgrades(
    client: quorate.blocking.Client,
) -> None:
    lock = client.read_write_lock("curator lock")
    with lock.write() as grant:
        assert _waits(client.submit(lock.read().acquire))
        assert grant.downgrade()
        with lock.read():
            pass


@pytest.mark.parametrize(("entries", "kinds"), [(8, {"removed"}), (9, {"range_removed"})])
def test_a_watch_reports_the_removal_of_more_than_eight_entries_as_one_event(
    client: quorate.blocking.Client, entries: int, kinds: set[str]
) -> None:
    keys = client.kv(f"etcd range of {entries}")
    for at in range(entries):
        keys.put(f"a{at}", at)
    with keys.watch() as events:
        keys.remove_range(prefix="a")
        keys.put("end", 1)
        seen = set()
        for event in events:
            if event.key == "end":
                break
            seen.add(event.kind)
    assert seen == kinds


def test_a_key_that_must_not_exist_is_put_if_absent_and_not_at_revision_0(
    client: quorate.blocking.Client,
) -> None:
    keys = client.sorted_map("consul keys")
    assert not keys.replace("a", 1, revision=0)
    assert keys.put_if_absent("a", 1)


def test_the_tail_of_a_log_begins_at_the_call(node: Node) -> None:
    with quorate.blocking.connect(node.url) as threads:
        threads.log("redis channel").append("old")
        replies = threads.log("redis channel").tail()
        threads.log("redis channel").append("question")
        assert next(replies).value == "question"

    async def main() -> None:
        async with quorate.connect(node.url) as client:
            log = client.log("redis channel")
            await log.info()
            entries = log.tail()
            await log.append("answer")
            assert (await anext(entries)).value == "answer"

    asyncio.run(main())


def test_the_lock_of_a_key_does_not_stop_writes(client: quorate.blocking.Client) -> None:
    entries = client.map("hazelcast map")
    with entries.lock("a"):
        assert client.submit(entries.put, "a", 1).result(timeout=GUARD_S)


def test_a_full_queue_raises_an_error_and_does_not_wait(client: quorate.blocking.Client) -> None:
    queue = client.queue("hazelcast queue", capacity=1)
    queue.offer(1)
    with pytest.raises(quorate.QueueFull):
        queue.offer(2)


def test_a_latch_and_a_semaphore_without_a_number_begin_with_1(client: quorate.blocking.Client) -> None:
    assert client.latch("hazelcast latch").count_down() == 0
    semaphore = client.semaphore("hazelcast semaphore")
    with semaphore:
        assert semaphore.counts().limit == 1

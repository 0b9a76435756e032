"""``call_timeout`` ends waits for the cluster, and no wait for another client."""

from __future__ import annotations

import json
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from itertools import count

import pytest

import quorate.blocking
from tests.blocking.direct_reads import run
from tests.helpers.devprocess import free_port
from tests.helpers.steady import steady_cluster
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster

SECONDS = 2.0
TOO_LATE = "no answer within the call_timeout"


def connect(url, seconds=SECONDS, **options):
    return quorate.blocking.connect(url, call_timeout=seconds, session_timeout=10 * GUARD_S, **options)


def enter(block):
    with block:
        return True


PLAIN = {
    "get": lambda client: client.map("m").get("k"),
    "put": lambda client: client.map("m").put("k", 1),
    "get_many": lambda client: client.map("m").get_many(range(20)),
    "listing": lambda client: list(client.map("m").keys()),
    "compute": lambda client: client.map("m").compute("k", lambda _: 1),
    "atomically": lambda client: client.atomically(lambda tx: tx.get(client.map("m"), "k")),
    "transact": lambda client: client.transact((client.map("m").put, "k", 1), across_groups=True),
    "try_acquire": lambda client: client.lock("free").try_acquire(),
    "begin a watch": lambda client: client.map("m").watch(),
    "cached": lambda client: enter(client.map("m").cached()),
    "submitted": lambda client: client.submit(client.counter("c").increment).result(),
}
WAITS = {
    "acquire": lambda client: client.lock("a").acquire(),
    "with lock": lambda client: enter(client.lock("b")),
    "key lock": lambda client: client.map("m").lock("k").acquire(),
    "take": lambda client: client.queue("q").take(),
    "work": lambda client: next(client.work_queue("w").work()),
    "latch": lambda client: client.latch("l").wait() or True,
    "campaign": lambda client: enter(client.election("e").campaign()),
    "watch": lambda client: next(client.map("m").watch()),
    "watch of a missing name": lambda client: next(client.value("missing").watch()),
    "submitted take": lambda client: client.submit(client.queue("s").take).result(),
}


def begin_waits(pool, client, other):
    """Returns the futures of all waits once the timeout has passed twice, and what ``other`` holds."""
    other.map("m").put("k", 1)
    other.latch("l", count=2).count_down()
    held = [lock.acquire() for lock in (other.lock("a"), other.lock("b"), other.map("m").lock("k"))]
    held.append(other.election("e").campaign().__enter__())
    futures = {name: pool.submit(wait, client) for name, wait in WAITS.items()}
    time.sleep(2.5 * SECONDS)
    assert {name: future.exception() for name, future in futures.items() if future.done()} == {}
    return futures, held


def not_timed_out(futures):
    errors = {name: future.exception(GUARD_S) for name, future in futures.items()}
    return {name: error for name, error in errors.items() if TOO_LATE not in str(error)}


def test_waits_for_other_clients_outlast_it_on_a_healthy_cluster(node):
    url = f"{node.url}/healthy"
    with ThreadPoolExecutor(len(WAITS)) as pool, connect(url) as client, connect(url, None) as other:
        futures, held = begin_waits(pool, client, other)
        for grant in held:
            grant.release()
        other.queue("q").offer(1)
        other.queue("s").offer(1)
        other.work_queue("w").submit(1)
        other.latch("l").count_down()
        other.map("m").put("k", 2)
        other.value("missing").set(1)
        assert all(future.result(GUARD_S) for future in futures.values())


def test_every_call_ends_if_no_node_was_ever_reached():
    calls = PLAIN | WAITS
    with (
        ThreadPoolExecutor(len(calls)) as pool,
        connect(f"quorate://127.0.0.1:{free_port(1)}", 0.1) as client,
    ):
        futures = {name: pool.submit(call, client) for name, call in calls.items()}
        assert not_timed_out(futures) == {}
        assert all(type(future.exception()) is TimeoutError for future in futures.values())
        with pytest.raises(TimeoutError, match=r"took longer than 0\.5 s"):
            client.map("m").get("k", timeout=0.5)


@pytest.mark.parametrize(
    "outage", ["frozen", pytest.param("no quorum, with access control", marks=pytest.mark.long("faults"))]
)
def test_every_call_ends_in_an_outage_and_leaves_nothing_behind(outage, tmp_path):
    with steady_cluster(1 if outage == "frozen" else 3, groups=2) as cluster:
        options = {}
        if outage != "frozen":
            root, options["token"] = tmp_path / "root", tmp_path / "own"
            run(cluster, "user", "set", "root", "admin")
            run(cluster, "role", "set", "writer", "write", "--namespace", "shop")
            run(cluster, "user", "set", "shop", "writer")
            run(cluster, "token", "create", "root", "--file", root)
            run(cluster, "token", "create", "shop", "--file", options["token"])
            run(cluster, "access", "on", "--token-file", root)
        with (
            ThreadPoolExecutor(len(WAITS) + len(PLAIN)) as pool,
            connect(f"{cluster.url}/shop", **options) as client,
            connect(f"{cluster.url}/shop", None, **options) as other,
        ):
            futures, held = begin_waits(pool, client, other)
            events, heard = client.value("v").watch(), threading.Event()
            listener = client.submit(client.value("v").watch().each, lambda _: heard.set())
            for one in cluster.nodes[-2:]:
                one.freeze()
            futures |= {name: pool.submit(call, client) for name, call in PLAIN.items()}
            futures["open watch"] = pool.submit(next, events)
            assert not_timed_out(futures) == {}
            cluster.heal().wait()
            other.value("v").set(1)
            assert wait_until(lambda: outcome(events.next)).value == 1
            assert heard.wait(GUARD_S) and not listener.done()
            held[0].release()
            assert other.lock("a").acquire(timeout=GUARD_S)


def outcome(call):
    try:
        return call()
    except TimeoutError:  # The groups are still electing their leaders.
        return None


@pytest.mark.long("faults")
def test_a_wait_ends_only_if_its_own_group_is_down():
    with steady_cluster(5, groups=8) as cluster, connect(cluster.url) as client:
        shard_map = client.shard_map()
        hosts = {id: {node for _, node in group.replicas} for id, group in shard_map.groups.items()}
        down = set(sorted(hosts[shard_map.owners[0]])[:2])
        queues = {}
        for name in map(str, count()):
            client.queue(name).offer(0), client.queue(name).take()
            (place,) = json.loads(run(cluster, "locate", name, "-w", "json"))
            queues[len(down & hosts[place["group"]])] = client.queue(name)
            if 2 in queues and len(queues) > 1:
                break
        for number in down:
            cluster.nodes[number - 1].kill()
        alive = queues[min(queues)]
        wait_until(lambda: outcome(lambda: alive.size() == 0))
        waiting = client.submit(alive.take)
        for _ in range(2):
            with pytest.raises(TimeoutError, match=f"{TOO_LATE}.* group"):
                queues[2].take()
        alive.offer(1)
        assert waiting.result(GUARD_S) == 1


@pytest.mark.parametrize("seconds", [0, -1, float("nan"), float("inf"), "5", True, timedelta()])
def test_an_invalid_timeout_is_refused_at_once(seconds):
    with pytest.raises(ValueError, match=r"call_timeout is .*; give a number of seconds above 0"):
        connect("quorate://127.0.0.1:1", seconds)

"""A hundred watchers under load, one of them cut off, while a leader is killed and nodes start again: each
of them receives each change once and in order, so all agree entry by entry, with the writers too.

``QUORATE_CUT_SECONDS`` says for how long the one is cut off: 4 unless it does; 60 for the full length.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest
import trio

import quorate
from quorate.testing import Cluster
from tests.cluster.leaders import busiest
from tests.cluster.watcher import Change, watch
from tests.helpers.devprocess import environment
from tests.helpers.waiting import GUARD_S

pytestmark = [pytest.mark.cluster, pytest.mark.long("faults")]
CUT_SECONDS = float(os.environ.get("QUORATE_CUT_SECONDS", "4"))
CLIENTS = 9
WATCHERS = 11
"""Of each client; the hundredth has a process of its own."""
WRITERS = 4
KEYS = 10
"""Of each writer."""
PAUSE_SECONDS = 0.04
"""Between two changes of a writer."""
MAP = "watched"


class Load:
    """Writers, each with keys of its own, and what they wrote."""

    def __init__(self) -> None:
        self.written: list[tuple[int, str, object]] = []
        """Revision, key and value of each change."""
        self.is_over = False

    async def go_on(self) -> None:
        """Waits until the writers have made as many more changes as they have keys."""
        wanted = len(self.written) + WRITERS * KEYS
        while len(self.written) < wanted:
            await trio.sleep(PAUSE_SECONDS)

    async def write(self, client: quorate.Client, writer: int) -> None:
        """Changes entries until it is over, then sets each to ``end``."""
        entries = client.map(MAP)
        keys = [f"{writer}-{number}" for number in range(KEYS)]
        number = 0
        while not self.is_over:
            key = keys[number % KEYS]
            self.written.append((await entries.put(key, number), key, number))
            number += 1
            await trio.sleep(PAUSE_SECONDS)
        for key in keys:
            self.written.append((await entries.put(key, "end"), key, "end"))


def by_partition(received: Iterable[Change]) -> dict[int, list[Change]]:
    """Events in the order in which they came, for each partition."""
    found: defaultdict[int, list[Change]] = defaultdict(list)
    for one in received:
        found[one[0]].append(one)
    return dict(found)


@contextmanager
def a_watcher(url: str, journal: Path) -> Iterator[subprocess.Popen[str]]:
    """The hundredth, in a process of its own."""
    command = [sys.executable, "-m", "tests.cluster.watcher", url, MAP, str(WRITERS * KEYS), str(journal)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment()) as process:
        try:
            yield process
        finally:
            process.send_signal(signal.SIGCONT)
            process.kill()


async def watch_and_disturb(
    cluster: Cluster, namespace: str, process: subprocess.Popen[str]
) -> tuple[list[list[Change]], Load]:
    load = Load()
    logs: list[list[Change]] = []

    async def follow(client: quorate.Client, started: trio.Event) -> None:
        logs.append(await watch(client, MAP, WRITERS * KEYS, started))

    async def use(number: int, all_started: list[trio.Event]) -> None:
        node = cluster.nodes[number % 3]
        async with (
            quorate.connect(node.url, namespace=namespace, session_timeout=GUARD_S) as client,
            trio.open_nursery() as nursery,
        ):
            for started in all_started:
                nursery.start_soon(follow, client, started)

    async with (
        trio.open_nursery() as nursery,
        cluster.client(namespace=namespace, session_timeout=GUARD_S) as client,
    ):
        started = [[trio.Event() for _ in range(WATCHERS)] for _ in range(CLIENTS)]
        for number in range(CLIENTS):
            nursery.start_soon(use, number, started[number])
        for one in started:
            for other in one:
                await other.wait()
        async with trio.open_nursery() as writers:
            for writer in range(WRITERS):
                writers.start_soon(load.write, client, writer)
            await load.go_on()
            process.send_signal(signal.SIGSTOP)
            await trio.sleep(CUT_SECONDS)
            process.send_signal(signal.SIGCONT)
            await load.go_on()
            leader = await busiest(cluster, client)
            follower = next(node for node in cluster.nodes if node is not leader)
            leader.kill()
            await leader.start()
            await load.go_on()
            follower.kill()
            await follower.start()
            await load.go_on()
            load.is_over = True
    return logs, load


async def test_a_hundred_watchers_agree_entry_by_entry_whatever_is_cut_off_or_killed(
    quorate_cluster: Cluster, quorate_namespace: str, quorate_url: str, tmp_path: Path
) -> None:
    journal = tmp_path / "journal"
    with trio.fail_after(180 + 4 * CUT_SECONDS):
        async with quorate.connect(quorate_url) as client:
            await client.map(MAP, partitions=4).put("made", 0)
        with a_watcher(quorate_url, journal) as process:
            assert process.stdout is not None
            assert await trio.to_thread.run_sync(process.stdout.readline) == "watching\n"
            logs, load = await watch_and_disturb(quorate_cluster, quorate_namespace, process)
            assert await trio.to_thread.run_sync(partial(process.wait, GUARD_S)) == 0
    assert len(logs) == CLIENTS * WATCHERS
    first = by_partition(logs[0])
    assert all(kind == "put" for _, _, kind, _, _ in logs[0])
    received = [(revision, key, value) for _, revision, _, key, value in logs[0]]
    assert sorted(received, key=repr) == sorted(load.written, key=repr)
    for events in first.values():
        revisions = [one[1] for one in events]
        assert revisions == sorted(set(revisions)), "in order, and once"
    for log in logs[1:]:
        assert by_partition(log) == first
    cut_off: list[Change] = [tuple(json.loads(line)) for line in journal.read_text().splitlines()]
    assert by_partition(cut_off) == first

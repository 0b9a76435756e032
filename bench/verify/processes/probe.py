"""Runs clients that write to every group continuously. Prints when each write was acknowledged, and which
node leads each group.

Each line of standard output is a JSON array: ``["ack", group, time]`` or ``["leaders", {group: node},
time]``. Runs until killed.
"""

from __future__ import annotations

import json
import sys
import time
from itertools import count, islice
from typing import Final

import trio

from quorate.primitives.errors import QuorateError
from quorate.router.client.client import Client, connect

WRITERS: Final = 3
"""The number of clients that write to each group."""
PAUSE: Final = 0.004
POLL_SECONDS: Final = 0.02


async def names_by_group(client: Client) -> dict[int, str]:
    """The name of one counter in each data group."""
    group_names: dict[int, str] = {}
    shard_map = await client.shard_map()
    groups = {group["group"] for group in (await client.status())["groups"]} - {0}

    async def locate_counter(name: str) -> None:
        await client.counter(name).add(1)
        answer = await client.admin("primitive-info", name)
        group_names.setdefault(shard_map.group(answer["partitions"][0]["slot"]), name)

    names = (f"probe {number}" for number in count(1))
    while group_names.keys() < groups:
        async with trio.open_nursery() as nursery:
            for name in islice(names, 4 * len(groups)):
                nursery.start_soon(locate_counter, name)
    return group_names


async def _write(client: Client, group: int, name: str) -> None:
    counter = client.counter(name)
    while True:
        await counter.add(1)
        _print_json(["ack", group, time.monotonic()])
        await trio.sleep(PAUSE)


async def _poll_leaders(client: Client) -> None:
    """Polls the cluster for its leaders, forever. If the client's node is killed, the client reconnects to
    another node automatically."""
    while True:
        with trio.move_on_after(0.5):
            try:
                answer = await client.status()
                leaders = {str(group["group"]): group["leader"] for group in answer["groups"]}
                _print_json(["leaders", leaders, time.monotonic()])
            except QuorateError:
                pass  # No node is reachable at the moment.
        await trio.sleep(POLL_SECONDS)


def _print_json(line: list[object]) -> None:
    print(json.dumps(line), flush=True)


async def serve(urls: list[str]) -> None:
    """Writes and polls the leaders until killed. ``urls`` has the URL of the whole cluster, followed by the
    URL of each node."""
    async with trio.open_nursery() as nursery:
        async with connect(urls[0]) as first:
            names = await names_by_group(first)
        for _ in range(WRITERS):
            nursery.start_soon(_run_writer, urls[0], names)
        for url in urls[1:]:
            nursery.start_soon(_run_observer, url)


async def _run_writer(url: str, names: dict[int, str]) -> None:
    async with connect(url) as client, trio.open_nursery() as nursery:
        for group, name in names.items():
            nursery.start_soon(_write, client, group, name)


async def _run_observer(url: str) -> None:
    async with connect(url) as client:
        await _poll_leaders(client)


if __name__ == "__main__":
    trio.run(serve, sys.argv[1:])

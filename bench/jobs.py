"""Measures how long each background job can block a node's main loop when values have the maximum size:
``python -m quorate.bench.jobs``.

It fills three nodes, and runs one job after the other. For each job, it prints the longest round of the main
loop and the number of elections. A round's length is the CPU time that the node's main thread has used since
the previous round. One node leads all groups, so all jobs run on that node, and only an election can move a
leadership. Exits with code 1 if a round takes over 100 ms, or if there is an election.

The times come from the nodes' logs: with ``--log-level debug``, a node logs each round of 10 ms or more.
"""

from __future__ import annotations

import argparse
import re
import sys
import time
from collections.abc import Awaitable, Callable, Iterable
from random import Random
from typing import Final

import trio

from quorate.bench.harness.arguments import count, directory, option, show
from quorate.bench.harness.launcher import COMMAND, child_environment, describe_version
from quorate.bench.harness.program import Program
from quorate.bench.load.scenario.nodes import (
    ABSENT_NODE,
    REMAINING_NODES,
    Nodes,
    compare_hashes,
    start_nodes,
    wait_for_catch_up,
)
from quorate.primitives.wire.limits import VALUE_BYTES_MAX
from quorate.router.client.client import Client, connect
from quorate.shards.node.long_rounds import EVENT, THRESHOLD_MS

GOAL_MS: Final = 100
NAMESPACE: Final = "bench"
CLEARED_SHARE: Final = 4
"""The map that is later expired and cleared gets 1/``CLEARED_SHARE`` of the values. The map that is later
deleted gets the rest."""
MISSED_BYTES: Final = 48 << 20
"""How many bytes of a group's log a node must miss before it needs a snapshot."""
QUIET_SECONDS: Final = 3.0
POLL_SECONDS: Final = 0.1
_ROUND_CPU_MS: Final = re.compile(re.escape(EVENT) + r".*cpu_ms\W+(\d+)|cpu_ms\W+(\d+).*" + re.escape(EVENT))


class Jobs:
    """Triggers each background job, and waits until it ends."""

    def __init__(self, cluster: Nodes, client: Client, options: argparse.Namespace) -> None:
        self._cluster: Final = cluster
        self._client: Final = client
        self._groups: Final[int] = options.groups
        self._value_bytes: Final[int] = options.value_bytes
        values = options.megabytes * 1_000_000 // self._value_bytes
        self._cleared_keys: Final = range(values // CLEARED_SHARE)
        self._deleted_keys: Final = range(values - len(self._cleared_keys))
        self._random: Final = Random(1)

    def by_name(self) -> dict[str, Callable[[], Awaitable[object]]]:
        """The jobs by name, in the order in which they must run."""
        return {
            "writes, trimming": self._fill,
            "hashes": self._hash,
            "backup": lambda: self._run_command("snapshot", "save", str(self._cluster.data / "backup")),
            "snapshots": self._snapshot,
            "moves": lambda: self._run_command("group", "add", str(self._groups)),
            "quota": self._reach_quota,
            "expiry": self._expire,
            "clear": self._client.map("cleared").clear,
            "deletion": self._client.map("deleted").delete,
        }

    async def _put(self, name: str, keys: Iterable[int]) -> None:
        for key in keys:
            await self._client.map(name).put(key, self._random.randbytes(self._value_bytes))

    async def _run_command(self, *arguments: str) -> None:
        command = [*COMMAND, *arguments, "--url", self._cluster.url(*REMAINING_NODES)]
        result = await trio.run_process(
            command, capture_stdout=True, capture_stderr=True, check=False, env=child_environment()
        )
        if result.returncode:
            raise RuntimeError(f"quorate {' '.join(arguments)} failed: {result.stderr.decode().strip()}")

    async def _fill(self) -> None:
        await self._put("cleared", self._cleared_keys)
        await self._put("deleted", self._deleted_keys)

    async def _hash(self) -> None:
        if missing := await compare_hashes(self._cluster.url()):
            raise RuntimeError(f"{missing} replicas did not send their hashes")

    async def _snapshot(self) -> None:
        await trio.to_thread.run_sync(self._cluster.end, ABSENT_NODE)
        missed = range(self._groups * MISSED_BYTES // self._value_bytes)
        await self._put("deleted", [key % len(self._deleted_keys) for key in missed])
        await trio.sleep(QUIET_SECONDS)  # Gives the leader time to flush and to truncate its logs.
        await trio.to_thread.run_sync(self._cluster.serve, ABSENT_NODE)
        if not await wait_for_catch_up(self._cluster):
            raise RuntimeError(f"{ABSENT_NODE} caught up without a snapshot")

    async def _reach_quota(self) -> None:
        await self._run_command("quota", "set", NAMESPACE, "--bytes", "1")
        logs = LogReader(self._cluster)
        while "quota reached" not in logs.take():  # noqa: ASYNC110  # polls the log of another process
            await trio.sleep(POLL_SECONDS)
        # Remove the quota, because counting its usage would keep the groups from going quiet.
        await self._run_command("quota", "remove", NAMESPACE)

    async def _expire(self) -> None:
        entries, expiring = self._client.map("cleared"), self._cleared_keys[::2]
        end = trio.current_time() + QUIET_SECONDS
        for key in expiring:
            await entries.set_ttl(key, max(POLL_SECONDS, end - trio.current_time()))
        while await entries.size() > len(self._cleared_keys) - len(expiring):  # noqa: ASYNC110  # polls the nodes
            await trio.sleep(POLL_SECONDS)


class LogReader:
    """Reads what the nodes have logged."""

    def __init__(self, cluster: Nodes) -> None:
        self._offsets: Final = {cluster.data / f"{name}.log": 0 for name in cluster.names}

    def take(self) -> str:
        """Returns the complete lines that the nodes have logged since the previous call."""
        lines = b""
        for path, start in self._offsets.items():
            data = path.read_bytes()
            self._offsets[path] = data.rfind(b"\n") + 1
            lines += data[start : self._offsets[path]]
        return lines.decode(errors="replace")


async def _fetch_progress(client: Client) -> dict[int, tuple[int, int]]:
    """The term and the applied index of each group."""
    return {one["group"]: (one["term"], one["applied"]) for one in (await client.status())["groups"]}


async def _wait_until_quiet(client: Client) -> dict[int, tuple[int, int]]:
    """Waits until the groups have stopped applying entries, and returns their progress."""
    before, current = None, await _fetch_progress(client)
    while current != before:
        await trio.sleep(QUIET_SECONDS)
        before, current = current, await _fetch_progress(client)
    return current


async def _keep_rounds_going(client: Client) -> None:
    """Sends requests steadily, so that the node runs rounds frequently. A round's measured time includes all
    work since the previous round. After a long gap, it would include work that delayed no client."""
    while True:
        await client.counter("probe").get()
        await trio.sleep(POLL_SECONDS)


async def measure(cluster: Nodes, options: argparse.Namespace) -> bool:
    """Runs all jobs, and prints a line for each. Returns whether they met the goal. Raises RuntimeError."""
    is_met, logs = True, LogReader(cluster)
    async with (
        connect(cluster.url(REMAINING_NODES[0]), namespace=NAMESPACE) as client,
        trio.open_nursery() as nursery,
    ):
        await client.counter("probe").increment()
        nursery.start_soon(_keep_rounds_going, client)
        after = await _wait_until_quiet(client)
        logs.take()
        show(f"{'job':<18}{'seconds':>8}{'longest round':>16}{'elections':>11}")
        for name, job in Jobs(cluster, client, options).by_name().items():
            before, began = after, time.monotonic()
            await job()
            after = await _wait_until_quiet(client)
            longest_ms = max(
                [
                    int(first_match or second_match)
                    for first_match, second_match in _ROUND_CPU_MS.findall(logs.take())
                ],
                default=0,
            )
            elections = sum([after[group][0] - term for group, (term, _) in before.items()])
            longest = f"{longest_ms} ms" if longest_ms else f"< {THRESHOLD_MS} ms"
            show(f"{name:<18}{time.monotonic() - began:>8.0f}{longest:>16}{elections:>11}")
            is_met = is_met and longest_ms <= GOAL_MS and not elections
        nursery.cancel_scope.cancel()
    return is_met


def main() -> None:
    """Runs the command line."""
    program = Program("jobs", __doc__)
    option(
        program, "--megabytes", "size of all values; the disk needs 8 times that", type=count, default=2000
    )
    option(program, "--value-bytes", "size of each value", type=count, default=VALUE_BYTES_MAX - 16)
    option(program, "--groups", "data groups, which the moves double", type=count, default=3)
    option(program, "--data", "directory for the nodes' temporary data", type=directory, metavar="DIR")
    with program.running() as options:
        if options.megabytes * 1_000_000 < options.value_bytes:
            program.error(f"--megabytes {options.megabytes} is less than one value")
        show(
            f"Quorate {describe_version()}: {options.megabytes:,} MB "
            f"in values of {options.value_bytes:,} bytes"
        )
        with start_nodes(
            None, options.groups, parent=options.data, leaders="together", log_level="debug"
        ) as cluster:
            is_met = cluster.run(measure, cluster, options)
    sys.exit(0 if is_met else 1)


if __name__ == "__main__":
    main()

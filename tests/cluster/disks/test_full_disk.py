"""A node with a full disk stops with one line, and has all acknowledged writes when it starts again."""

from __future__ import annotations

import resource
from pathlib import Path

import pytest
import trio

import quorate
from quorate.bench.harness.nodes.process import NodeProcess
from tests.helpers.devprocess import free_port
from tests.helpers.waiting import GUARD_S, guard_each_wait

pytestmark = pytest.mark.cluster
ROOM_BYTES = 2_000_000
"""Beyond what the log has when the disk begins to refuse: more than the 700 kB or so that founding a cluster
writes, which a node that has just become ready may still hold in memory."""


def test_a_node_with_a_full_disk_stops_with_one_line_and_loses_nothing(tmp_path: Path) -> None:
    port = free_port(1)
    arguments = [
        "--name",
        "n1",
        "--data",
        str(tmp_path / "n1"),
        "--listen",
        f"127.0.0.1:{port}",
        "--cluster",
        f"n1=127.0.0.1:{port + 100}",
        "--groups",
        "2",
    ]
    written: list[int] = []

    async def write_until_it_ends(node: NodeProcess) -> None:
        async with quorate.connect(f"quorate://127.0.0.1:{port}") as client, trio.open_nursery() as nursery:
            nursery.start_soon(write, client)
            with trio.fail_after(GUARD_S):
                while node.process.poll() is None:
                    await trio.sleep(0.02)
            nursery.cancel_scope.cancel()

    async def write(client: quorate.Client) -> None:
        for number in range(10_000):
            await client.map("entries").put(number, bytes(4096))
            written.append(number)

    async def check() -> None:
        async with quorate.connect(f"quorate://127.0.0.1:{port}") as client:
            with guard_each_wait():
                found = {key async for key, _ in client.map("entries").items()}
        assert set(written) <= found <= {*written, len(written)}

    node = NodeProcess(arguments, tmp_path / "1.err")
    try:
        node.wait_until_ready()
        log = max((tmp_path / "n1" / "rocks").glob("*.log"))
        limit = log.stat().st_size + ROOM_BYTES
        resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE, (limit, limit))
        trio.run(write_until_it_ends, node)
        code = node.process.wait(timeout=GUARD_S)
    finally:
        node.end()
    assert (code, len(node.said().splitlines())) == (1, 1), node.said()
    assert node.said().startswith("quorate: the store failed, so this node cannot serve safely")
    assert written
    again = NodeProcess(arguments, tmp_path / "2.err")
    try:
        again.wait_until_ready()
        trio.run(check)
    finally:
        again.end()

"""A running client learns of a new node without waiting for its periodic request."""

from dataclasses import replace

import pytest
import trio

import quorate
from quorate.router.session.network import connections
from tests.helpers.devprocess import free_port
from tests.helpers.replicas import configs, members
from tests.helpers.waiting import GUARD_S

pytestmark = [pytest.mark.cluster, pytest.mark.interpreted]


async def test_an_idle_client_learns_of_a_node_that_joins(tmp_path, monkeypatch):
    monkeypatch.setattr(connections, "REFRESH_MS", int(GUARD_S * 10_000))
    first, port = configs(tmp_path, "n1", groups=1)["n1"], free_port(1)
    second = replace(
        first,
        name="n2",
        data=tmp_path / "n2",
        listen=f"127.0.0.1:{port}",
        peer=f"127.0.0.1:{port + 100}",
        cluster=None,
        join=first.cluster["n1"],
    )
    async with members({"n1": first}), quorate.connect(f"quorate://{first.listen}") as client:
        assert await client.map("m").get("k") is None
        async with members({"n2": second}):
            with trio.fail_after(GUARD_S):
                while len(client.driver.core.shard_map.nodes) < 2:
                    await trio.sleep(0.01)

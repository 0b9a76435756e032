"""A restored or recovered node is a whole cluster, whatever nodes its settings name."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
from structlog.testing import capture_logs

import quorate
from quorate.ops.backups import restoring, saving
from quorate.ops.commands.cluster.recover import recover
from quorate.shards.node.offline.restoring import RestoreOptions
from tests.helpers.replicas import NAMES, configs, members, refusal, running

pytestmark = [pytest.mark.cluster, pytest.mark.long("scenarios")]


def alone(config: quorate.ReplicaConfig, data: Path) -> quorate.ReplicaConfig:
    return replace(config, data=data, cluster={config.name: config.cluster[config.name]})


async def test_a_restored_node_refuses_other_nodes_in_its_settings_until_it_has_run(tmp_path: Path) -> None:
    listed = configs(tmp_path, *NAMES, groups=1)["n1"]
    data = Path(listed.data)
    async with running(alone(listed, tmp_path / "old")) as client:
        await client.map("m").put("k", 1)
        await saving.save(client, tmp_path / "backup")
    restoring.restore(tmp_path / "backup", data, "n1", RestoreOptions(), lock_wait_s=0)
    joining = quorate.ReplicaConfig(
        name="n1", data=data, listen=listed.listen, peer=listed.cluster["n1"], join=listed.cluster["n2"]
    )
    for config, reason in ((listed, "table names n2, n3"), (joining, "it has --join")) * 2:
        assert f"{reason}. Restore on one node only" in await refusal(config)
    for config in (alone(listed, data), listed, joining):
        async with running(config) as client:
            assert await client.map("m").get("k") == 1


async def test_a_recovered_node_starts_as_before_and_warns_of_the_other_nodes(tmp_path: Path) -> None:
    chosen = configs(tmp_path, "n1", "n2", groups=1)
    async with members(chosen):
        pass
    recover(Path(chosen["n1"].data), yes=True, lock_wait=0)
    with capture_logs() as logs:
        async with running(chosen["n1"]) as client:
            await client.map("m").put("k", 1)
    assert [line["others"] for line in logs if "separate cluster" in line["event"]] == [["n2"]]

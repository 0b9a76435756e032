"""Which existing volumes a pod may serve."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from quorate.ops.cli.exits import Failure
from quorate.ops.kubernetes.lineage import may_serve, read_lineage
from quorate.ops.kubernetes.pods import PodIdentity
from quorate.ops.kubernetes.restored import choose_backup
from quorate.ops.kubernetes.starting import NodeStartup, read_volume
from quorate.ops.nodes.options import Options
from quorate.shards.runtime.process.siblings import record_recovered_cluster
from quorate.shards.storage.store.small_file import write_small_file

pytestmark = pytest.mark.long("kubernetes")


def test_a_recovered_volume_serves_and_shuts_out_the_former_members(tmp_path: Path) -> None:
    write_small_file(tmp_path / "founding", {"stores": {"q-0": "00"}})
    founder, joined = read_lineage(tmp_path), {"cluster": bytes(16).hex()}
    record_recovered_cluster(tmp_path, bytes(15) + b"\x01")
    recovered = read_lineage(tmp_path)
    for recorded in ({}, founder, joined, founder | joined):
        assert all(may_serve(volume, recorded) for volume in (founder, joined, recovered))
    assert [may_serve(volume, recovered) for volume in (founder, joined, recovered)] == [False, False, True]


def test_a_restore_takes_the_newest_backup_and_lists_all_if_its_file_is_missing(tmp_path: Path) -> None:
    first, second = (tmp_path / f"2020-01-0{day}T030000.000Z.backup" for day in (1, 2))
    first.touch()
    with pytest.raises(Failure, match=f"one of these: {first.name}"):
        choose_backup(tmp_path / "data", second, "")
    assert choose_backup(tmp_path / "data", tmp_path, "") == first


def test_an_interrupted_restore_leaves_no_member(tmp_path: Path) -> None:
    write_small_file(tmp_path / "admission", {})
    assert read_volume(tmp_path).is_member
    write_small_file(tmp_path / "unfinished", {"restores": True})
    assert not read_volume(tmp_path).is_member


async def test_a_serving_pod_refills_an_emptied_config_map(tmp_path: Path, autojump_clock) -> None:
    written = []

    class Forgetful:
        async def request(self, method, path):
            return {"metadata": {"resourceVersion": "1"}}

        async def merge(self, path, changes):
            written.append(changes["data"])
            if len(written) == 2:
                scope.cancel()

    write_small_file(tmp_path / "founding", {"stores": {"q-0": "00"}, "cluster": bytes(16).hex()})
    options = Options(data=str(tmp_path), listen="127.0.0.1:7400", peer="127.0.0.1:7500")
    with trio.CancelScope() as scope:
        await NodeStartup(
            Forgetful(), "prod", PodIdentity("q-0", "{pod}"), options, 1
        ).wait_until_superseded()
    assert written == [{**read_lineage(tmp_path), "founded": "true"}] * 2

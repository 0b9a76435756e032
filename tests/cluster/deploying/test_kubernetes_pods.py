"""Nodes in the pods of a stateful set found a cluster, join it, leave it, and return after a lost volume."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import trio

from quorate.ops.cli.common import administer
from quorate.ops.kubernetes.cluster_client import connect_to_cluster
from tests.helpers.devprocess import quorate
from tests.helpers.fake_kubernetes import FakeKubernetes
from tests.helpers.fake_pods import Pods, path
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.long("kubernetes")]


@pytest.fixture
def api() -> Iterator[FakeKubernetes]:
    with FakeKubernetes().serving() as api:
        yield api


def members(pods: Pods) -> list[tuple[str, str]]:
    done = quorate("member", "ls", "-w", "json", url=pods.url)
    assert done.returncode == 0, done.stderr
    return [(node["name"], node["state"]) for node in json.loads(done.stdout)]


async def described(pods: Pods) -> Any:
    async with connect_to_cluster([f"{pods.host(0)}:7400"], None) as client:
        return await administer(client, "cluster")


def scale(pods: Pods, count: int) -> None:
    record = f"{pods.name}-founding"
    pods.api.put(path("configmaps", record, "api/v1"), {"metadata": {"name": record}})
    wanted = {"metadata": {"name": pods.name}, "spec": {"replicas": count}}
    pods.api.put(path("statefulsets", pods.name), wanted)


@pytest.mark.parametrize("host", ["worker", "worker" * 40], ids=["short", "long"])
def test_status_names_pods_that_share_a_host_until_one_moves(
    api: FakeKubernetes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, host: str
) -> None:
    monkeypatch.setenv("KUBERNETES_NODE_NAME", f"{host}-a")
    pods = Pods(api, "q", tmp_path)

    def says(text: str) -> bool:
        done = quorate("status", url=pods.url)
        return done.returncode == 0 and text in done.stdout + done.stderr

    with pods.followed():
        scale(pods, 3)
        pods.wait_until_ready(3)
        wait_until(lambda: says("q-0, q-1 and q-2 share the Kubernetes host worker"))
        monkeypatch.setenv("KUBERNETES_NODE_NAME", f"{host}-b")
        pods.running[2].terminate()
        wait_until(lambda: says("q-0 and q-1 share"))


def test_a_pod_keeps_its_zone_on_a_host_without_one(
    api: FakeKubernetes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def labels() -> dict[str, str]:
        return trio.run(described, pods)["nodes"][0]["labels"]

    for host, zone in (("a", "west"), ("b", "")):
        monkeypatch.setenv("KUBERNETES_NODE_NAME", host)
        with Pods(api, "q", tmp_path, 1, f"--zone={zone}").followed() as pods:
            scale(pods, 1)
            pods.wait_until_ready(1)
            wait_until(lambda host=host: labels() == {"kubernetes-host": host, "zone": "west"}, state=labels)


def test_the_processes_of_a_pod_join_return_and_leave_together(api: FakeKubernetes, tmp_path: Path) -> None:
    def wait_for(count: int) -> None:
        pods.wait_until_ready(count)
        wanted = [(f"q-{ordinal}{more}", "active") for ordinal in range(count) for more in ("", "+2")]
        wait_until(lambda: sorted(members(pods)) == wanted, state=lambda: members(pods))

    pods = Pods(api, "q", tmp_path)
    pods.processes = 2
    with pods.followed():
        scale(pods, 3)
        wait_for(3)
        assert quorate("map", "put", "users", "alice", "1", url=pods.url).returncode == 0
        scale(pods, 4)
        wait_for(4)
        pods.lose_volume(3)
        wait_for(4)
        scale(pods, 3)
        pods.wait_until_ready(3)
        assert [name for name, _ in members(pods) if name.startswith("q-3")] == []
        assert quorate("map", "get", "users", "alice", url=pods.url).stdout == "1\n"


def test_a_cluster_begins_with_the_backup_of_another_one(api: FakeKubernetes, tmp_path: Path) -> None:
    former, new, backups = (tmp_path / name for name in ("former", "new", "backups"))
    for folder in (former, new, backups):
        folder.mkdir()
    with Pods(api, "former", former, 1).followed() as pods:
        scale(pods, 1)
        pods.wait_until_ready(1)
        assert quorate("map", "put", "users", "alice", "1", url=pods.url).returncode == 0
        assert quorate("snapshot", "save", str(backups), url=pods.url).returncode == 0
    pods = Pods(api, "new", new, 1, "--restore", str(backups))
    pods.settings = ["groups = 3", "replicas = 5"]
    with pods.followed():
        scale(pods, 1)
        pods.wait_until_ready(1)
        assert quorate("map", "get", "users", "alice", url=pods.url).stdout == "1\n"
        scale(pods, 2)
        pods.wait_until_ready(2)
        assert members(pods) == [("new-0", "active"), ("new-1", "active")]
        cluster = trio.run(described, pods)
        assert (cluster["groups"], cluster["replicas"]) == (3, 5)


def test_an_initial_member_restarts_after_the_setting_for_replicas_was_raised(
    api: FakeKubernetes, tmp_path: Path
) -> None:
    for replicas in (1, 3):
        pods = Pods(api, "q", tmp_path, 1)
        pods.settings.append(f"replicas = {replicas}")
        with pods.followed():
            scale(pods, 1)
            pods.wait_until_ready(1)
    assert "replicas = 3 changes nothing" in pods.said(0)


@pytest.mark.parametrize("processes", [1, 2])
def test_a_pod_with_a_new_volume_is_ready_only_when_the_next_pod_may_go(
    api: FakeKubernetes, tmp_path: Path, processes: int
) -> None:
    pods = Pods(api, "q", tmp_path)
    pods.processes = processes
    with pods.followed():
        scale(pods, 3)
        pods.wait_until_ready(3)
        assert quorate("map", "put", "users", "alice", "1", url=pods.url).returncode == 0
        wait_until(lambda: len(members(pods)) == 3 * processes)
        pods.lose_volume(1)
        pods.wait_until_ready(3)
        pods.lose_volume(2)
        pods.wait_until_ready(3)
        assert quorate("map", "get", "users", "alice", url=pods.url).stdout == "1\n"


def test_a_pod_that_lost_its_volume_while_uninstalled_joins_its_cluster(
    api: FakeKubernetes, tmp_path: Path
) -> None:
    with Pods(api, "q", tmp_path).followed() as pods:
        scale(pods, 3)
        pods.wait_until_ready(3)
        assert quorate("map", "put", "users", "alice", "1", url=pods.url).returncode == 0
    shutil.rmtree(pods.volume(0))
    with FakeKubernetes().serving() as empty, Pods(empty, "q", tmp_path).followed() as pods:
        scale(pods, 3)
        pods.wait_until_ready(3, GUARD_S)
        assert quorate("map", "get", "users", "alice", url=pods.url).stdout == "1\n"


def test_old_volumes_neither_replace_a_restore_nor_serve_beside_it(
    api: FakeKubernetes, tmp_path: Path
) -> None:
    backups, record = tmp_path / "backups", path("configmaps", "q-founding", "api/v1")
    backups.mkdir()
    with Pods(api, "q", tmp_path).followed() as pods:
        scale(pods, 3)
        pods.wait_until_ready(3)
        wait_until(lambda: "cluster" in api.get(record).get("data", {}))
        for value in "12":
            assert quorate("map", "put", "users", "alice", value, url=pods.url).returncode == 0
            assert quorate("snapshot", "save", str(backups), url=pods.url).returncode == 0
    api.remove(record)
    scale(pods, 1)
    restore = "--restore", str(min(backups.glob("*.backup")))
    with Pods(api, "q", tmp_path, 1, *restore).followed() as pods:
        wait_until(lambda: "already has data" in pods.said(0))
    shutil.rmtree(pods.volume(0))
    with Pods(api, "q", tmp_path, 1, *restore).followed() as pods:
        pods.wait_until_ready(1)
        assert quorate("map", "get", "users", "alice", url=pods.url).stdout == "1\n"
        wait_until(lambda: "cluster" in api.get(record).get("data", {}))
        scale(pods, 3)
        wait_until(lambda: all("is left from another cluster." in pods.said(pod) for pod in (1, 2)))
    api.remove(record)
    scale(pods, 3)
    with Pods(api, "q", tmp_path).followed() as pods:  # Both clusters start at once.
        wait_until(lambda: any("stopping: the volume is left" in pods.said(pod) for pod in range(3)))

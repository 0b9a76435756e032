"""No step that copies data fills a disk, and an operator sees how far each copy is."""

from __future__ import annotations

import json
import re

import pytest
import trio

from quorate.router.slots import slot_of_name
from quorate.shards.replica.system.state import GROUPS_AUTO
from tests.scenarios.operators.hosts import Hosts
from tests.scenarios.operators.promises import describe
from tests.scenarios.operators.scenes import play
from tests.scenarios.operators.simulated import MIB

LOG_BYTES = 2_000_000
TIGHT = 3 * MIB // 2
"""Enough for an empty replica, but less than the log."""
PLENTY = 20 * MIB
WAIT_S = 45


async def write_log(hosts: Hosts) -> None:
    async with hosts.client() as client:
        for _ in range(50):
            await client.log("events").append(bytes(LOG_BYTES // 50))
    await trio.sleep(3)  # The state is written, and the Raft log is cut.


async def health(hosts: Hosts) -> str:
    ran = await hosts.run("status", is_quiet=True)
    return " ".join(f"{one['text']} {one['more']}" for one in json.loads(ran.out or "{}").get("health", ()))


async def until_said(hosts: Hosts, pattern: str) -> re.Match[str]:
    with trio.fail_after(WAIT_S):
        while not (found := re.search(pattern, said := await health(hosts))):
            hosts.say(said)
            assert "not catching up" not in said
            await trio.sleep(0.5)
    return found


async def until_calm(hosts: Hosts) -> None:
    with trio.fail_after(WAIT_S):
        while True:
            cluster = await describe(hosts)
            if not (cluster["balancing"] or cluster["slots_left"] or cluster["replicas_left"]):
                break
            await trio.sleep(1)
    assert "disk space" not in await health(hosts)
    async with hosts.client() as client:
        assert await client.log("events").size() == 50


async def copied(hosts: Hosts, name: str) -> int:
    async with hosts.client([name]) as client:
        return sum(copy["copied"] for copy in (await client.status())["copies"])


def free_bytes(hosts: Hosts, name: str) -> int:
    return hosts.site.disk_of(name).free_bytes


async def move_slot(hosts: Hosts) -> None:
    async with hosts.client() as client:
        shard_map = await client.shard_map()
    slot = slot_of_name(shard_map.salt, "", "events")
    other = shard_map.group(slot) % 2 + 1
    assert not (await hosts.run("slot", "move", str(slot), str(other), "--background")).code


async def add_replica(hosts: Hosts) -> None:
    await hosts.add()
    assert not (await hosts.run("cluster", "replicas", "4", "--background")).code


async def remove(hosts: Hosts) -> None:
    await hosts.add()
    assert not (await hosts.run("member", "remove", "n3", "--background")).code


async def repair(hosts: Hosts) -> None:
    await hosts.add()
    assert not (await hosts.run("member", "copy-after", "5s")).code
    await hosts.site.stop("n3", is_kill=True)


async def replace(hosts: Hosts) -> None:
    await hosts.site.stop("n3", is_kill=True)
    await trio.sleep(4)
    assert await hosts.replace("n3")


async def catch_up(hosts: Hosts) -> None:
    await hosts.site.stop("n3", is_kill=False)
    async with hosts.client() as client:
        for number in range(3):  # The log is cut only where the state was written.
            await client.value("more").set(bytes(80_000) + bytes([number]))
            await trio.sleep(2)
    await hosts.restart(hosts.all["n3"])


STEPS = {
    "slot move": (move_slot, "n1"),
    "cluster replicas": (add_replica, "n4"),
    "member remove": (remove, "n4"),
    "member replace": (replace, "n3"),
    "repair": (repair, "n4"),
    "catching up": (catch_up, "n3"),
}
"""By name: the step, and the host that gets the copy."""


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("name", STEPS)
def test_a_copy_waits_until_the_disk_has_what_status_says_it_lacks(name, tmp_path):
    step, target = STEPS[name]

    async def scene(hosts: Hosts) -> None:
        await write_log(hosts)
        hosts.site.spare_of_new = TIGHT
        hosts.site.fill(target, TIGHT)
        await step(hosts)
        await until_said(hosts, f"waits for disk space on {target}")
        await trio.sleep(3)
        lacks = await until_said(hosts, rf"{target} lacks (\d+) MiB")
        assert "not catching up" not in lacks.string
        assert hosts.make_room(lacks[0])
        await until_said(hosts, "Copied: [012] of [23] MiB")
        await until_calm(hosts)

    log = play(tmp_path, 3, scene, groups=2 if step is move_slot else 1, has_small_disks=True)
    assert not [line for line in log if "the disk is full" in line or "abandoned" in line]


@pytest.mark.long("seeds")
def test_a_doubling_waits_for_room(tmp_path):
    async def scene(hosts: Hosts) -> None:
        async with hosts.client() as client:
            for number in range(64):  # Half of the names move.
                await client.value(f"value {number}").set(bytes(2000))
            await client.log("audit").append(bytes(400_000))
            await client.log("orders").append(bytes(400_000))
            await client.log("visits").append(bytes(400_000))
        await write_log(hosts)
        hosts.site.fill("n1", TIGHT)
        await hosts.add()
        await until_said(hosts, "waits for disk space on n1")
        assert (await describe(hosts))["groups"] == 2
        hosts.site.free("n1", PLENTY)
        await until_calm(hosts)

    log = play(tmp_path, 1, scene, groups=GROUPS_AUTO, has_small_disks=True)
    assert not [line for line in log if "the disk is full" in line]


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("name", ["cluster replicas", "slot move"])
def test_a_copy_is_abandoned_and_frees_its_bytes_if_room_runs_out(name, tmp_path):
    step, target = STEPS[name]

    async def scene(hosts: Hosts) -> None:
        await write_log(hosts)
        await step(hosts)
        while await copied(hosts, target) < LOG_BYTES // 2:  # noqa: ASYNC110 - only a status tells it
            await trio.sleep(0.1)
        hosts.site.fill(target, MIB)
        before = free_bytes(hosts, target)
        await until_said(hosts, f"{target} lacks")
        await trio.sleep(5)
        assert free_bytes(hosts, target) > before + 300_000
        hosts.site.free(target, PLENTY)
        await until_calm(hosts)

    log = play(tmp_path, 3, scene, groups=2 if step is move_slot else 1, has_small_disks=True)
    assert len([line for line in log if "it is abandoned" in line]) == 1
    assert not [line for line in log if "the disk is full" in line]


@pytest.mark.long("seeds")
def test_data_that_came_in_one_burst_do_not_reach_a_new_replica_by_the_log(tmp_path):
    async def scene(hosts: Hosts) -> None:
        async with hosts.client() as client:
            await client.value("burst").set(bytes(900_000))
        await trio.sleep(3)
        hosts.site.spare_of_new = TIGHT
        await add_replica(hosts)
        await until_said(hosts, "n4 lacks")

    log = play(tmp_path, 3, scene, groups=1, has_small_disks=True)
    assert not [line for line in log if "the disk is full" in line]


@pytest.mark.long("seeds")
def test_a_replica_goes_to_the_node_that_has_room(tmp_path):
    async def scene(hosts: Hosts) -> None:
        await write_log(hosts)
        hosts.site.spare_of_new = TIGHT
        await hosts.add()
        hosts.site.spare_of_new = PLENTY
        await hosts.add()
        assert not (await hosts.run("member", "remove", "n3", "--background")).code
        await until_calm(hosts)
        replicas = {node["name"]: node["replicas"] for node in (await describe(hosts))["nodes"]}
        assert replicas == {"n1": 1, "n2": 1, "n4": 0, "n5": 1}

    play(tmp_path, 3, scene, groups=1, has_small_disks=True)


@pytest.mark.long("seeds")
def test_rebalancing_that_does_not_fit_leaves_the_cluster_healthy(tmp_path):
    async def scene(hosts: Hosts) -> None:
        async with hosts.client() as client:
            for number in range(200):
                await client.map("users").put(number, bytes(10_000))
        await write_log(hosts)
        hosts.site.spare_of_new = 2 * MIB
        await hosts.add()
        await until_said(hosts, "n4 gets fewer replicas than its share")
        ran = await hosts.run("rebalance")
        assert not ran.code and "n4 lacks" in ran.errors
        assert not (await hosts.run("status", "--replicas")).code
        hosts.site.free("n4", PLENTY)
        await trio.sleep(10)
        await until_calm(hosts)
        assert {node["replicas"] for node in (await describe(hosts))["nodes"]} == {2, 3}

    log = play(tmp_path, 3, scene, has_small_disks=True)
    assert not [line for line in log if "the disk is full" in line]


def test_member_ls_counts_the_groups_that_a_node_really_leads(tmp_path):
    async def scene(hosts: Hosts) -> None:
        await hosts.site.stop("n3", is_kill=True)
        await trio.sleep(4)
        nodes = json.loads((await hosts.run("member", "ls")).out)
        assert [node["leaderships"] for node in nodes] == [1, 1, 1]
        assert nodes[2]["leads"] == 0 and sum(node["leads"] for node in nodes) == 3

    play(tmp_path, 3, scene)

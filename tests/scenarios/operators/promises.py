"""What a cluster promises its operator. The checks ask the groups themselves, never ``status``.

1. No acknowledged write is lost, unless the operator has restored a backup or recovered the cluster.
2. If ``status --replicas`` succeeds without a warning, every group serves with any one host killed.
3. The advice of ``status`` leads to a healthy cluster within 12 actions.
4. A healthy cluster keeps the rules for voters.
5. A drained host leads no group that another host could lead.
6. The replicas of a host that stays down are copied, if enough hosts remain.
7. With ``groups = "auto"``, a healthy cluster ends with at least as many groups as nodes.
8. No copy fills a disk.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, NoReturn

import trio

from quorate.primitives.errors import QuorateError
from quorate.router.client.admin import retry_refused
from quorate.router.wire.answers import Cluster
from quorate.shards.replica.system.hosts import host_of_node
from tests.scenarios.operators.hosts import Hosts
from tests.scenarios.operators.site import Broken

MAP: Final = "entries"
WRITE_S: Final = 3.0
PAUSE_S: Final = 1.0
ANSWER_S: Final = 30.0
DEPOSED_S: Final = 2.0
"""By then, a leader without a majority has stepped down."""
SYSTEM_VOTERS_MIN: Final = 3
CHORE_S: Final = 240.0


class Writes:
    """Writes entries all the time, and remembers those that the cluster has acknowledged."""

    def __init__(self, hosts: Hosts) -> None:
        self._hosts: Final = hosts
        self.acknowledged: set[int] = set()
        self._next = self._first_counted = 0

    async def burst(self, count: int) -> None:
        """Writes some entries at once. Some may fail."""

        async def put(number: int) -> None:
            with suppress(QuorateError):
                await entries.put(number, number)
                if number >= self._first_counted:
                    self.acknowledged.add(number)

        first, self._next = self._next, self._next + count
        with trio.move_on_after(WRITE_S + count / 2):
            async with self._hosts.client() as client, trio.open_nursery() as nursery:
                entries = client.map(MAP)
                for number in range(first, first + count):
                    nursery.start_soon(put, number)

    async def add_bulk(self) -> None:
        """Writes two logs, each of which takes a good part of a small disk."""
        async with self._hosts.client() as client:
            for name in ("events", "audit"):
                for _ in range(25):
                    await client.log(name).append(bytes(40_000))

    async def run(self) -> NoReturn:
        """Goes on until cancelled."""
        while True:
            await self.burst(2)
            await trio.sleep(PAUSE_S)

    def go_back(self, kept: set[int]) -> None:
        """The operator has given up all other entries, also those that are on their way."""
        self.acknowledged, self._first_counted = kept, self._next

    async def check(self) -> None:
        """Promise 1: every acknowledged entry is there."""
        wanted = set(self.acknowledged)
        with trio.move_on_after(ANSWER_S) as limit:
            async with self._hosts.client() as client:
                wanted -= {key async for key, _ in client.map(MAP).items()}
        if limit.cancelled_caught:
            raise Broken("the entries of a healthy cluster cannot be read")
        if wanted:
            raise Broken(f"{len(wanted)} of {len(self.acknowledged)} acknowledged entries are lost")


async def check_stop(hosts: Hosts, name: str) -> None:
    """Promise 2: with a host killed, every group still serves. Starts the host again."""
    hosts.say(f"kills {name}, since status --replicas has succeeded")
    await hosts.site.stop(name, is_kill=True)
    await trio.sleep(DEPOSED_S)
    silent: Sequence[int] | None = None
    with trio.move_on_after(ANSWER_S):
        while silent is None or silent:
            async with hosts.client() as client:
                silent = [one["group"] for one in await client.admin("groups") if "error" in one]
            await trio.sleep(PAUSE_S * bool(silent))
    if silent is None or silent:
        raise Broken(f"status --replicas succeeded, but without {name}, groups {silent or ''} do not serve")
    await hosts.restart(hosts.all[name])


async def check_placement(hosts: Hosts, version: int) -> None:
    """Promise 4: the voters keep every rule, if the shard map is still that of a healthy status."""
    with trio.move_on_after(ANSWER_S):
        async with hosts.client() as client:
            cluster = await retry_refused(lambda: client.admin("cluster"), PAUSE_S)
            shard_map = await client.shard_map()
            if shard_map.version != version or cluster["changing_groups"]:
                return
            nodes = {node["node"]: node for node in cluster["nodes"]}
            for group, info in shard_map.groups.items():
                voters = [nodes[node] for _, node in info.replicas if group or nodes[node]["votes"]]
                wanted = cluster["replicas"] if group else SYSTEM_VOTERS_MIN
                if fault := _misplacement(voters, cluster, wanted):
                    names = ", ".join(node["name"] for node in voters)
                    raise Broken(f"status says healthy, but group {group} on {names} has {fault}")


def _misplacement(voters: Sequence[Mapping[str, Any]], cluster: Cluster, wanted: int) -> str:
    nodes = cluster["nodes"]
    zones = {node["name"]: node["labels"].get("zone", "") for node in nodes}
    active = {host_of_node(node["name"]) for node in nodes if node["state"] == "active"}
    used = [host_of_node(node["name"]) for node in voters if node["state"] != "lost"]
    if len(set(used)) < len(used):
        return "two voters on one host"
    if len(used) < min(wanted, len(active)):
        return "too few voters"
    taken = Counter(zones.get(host, "") for host in used)
    free = active.difference(used, map(host_of_node, cluster.get("absent", ())))
    if any(taken[zones.get(host, "")] + 1 < max(taken.values()) for host in free):
        return "too many voters in one zone"
    return ""


async def describe(hosts: Hosts) -> Cluster:
    """Asks the leader of group 0, which must exist."""
    with trio.move_on_after(ANSWER_S):
        async with hosts.client() as client:
            return await retry_refused(lambda: client.admin("cluster"), PAUSE_S)
    raise Broken("group 0 does not answer")


async def _eventually(hosts: Hosts, holds: Callable[[Cluster], bool], failure: str) -> None:
    deadline = trio.current_time() + CHORE_S
    while not holds(await describe(hosts)):
        if trio.current_time() > deadline:
            raise Broken(f"after {CHORE_S:g} s, {failure}")
        if hosts.has_small_disks:
            hosts.make_room((await hosts.run("status", is_quiet=True)).out)
        await trio.sleep(PAUSE_S)


async def check_drained(hosts: Hosts, name: str) -> None:
    """Promise 5, after ``member drain`` has succeeded in a healthy cluster."""
    nodes = (await describe(hosts))["nodes"]
    own = {node["node"] for node in nodes if host_of_node(node["name"]) == name}
    free = {node["node"] for node in nodes if not node["drained"]}
    with trio.move_on_after(ANSWER_S):
        async with hosts.client() as client:
            while True:
                led = [one["group"] for one in await client.admin("groups") if one.get("leader") in own]
                groups = (await client.shard_map()).groups
                if not any(node in free for group in led if group for _, node in groups[group].replicas):
                    return
                await trio.sleep(PAUSE_S)
    raise Broken(f"{name} is drained, but keeps leading")


async def check_copied(hosts: Hosts, name: str) -> None:
    """Promise 6, for the only host that is down."""

    def is_done(cluster: Cluster) -> bool:
        active = [node for node in cluster["nodes"] if node["state"] == "active"]
        others = {host_of_node(node["name"]) for node in active} - {name}
        kept = sum(node["replicas"] for node in active if host_of_node(node["name"]) == name)
        return not kept or len(others) < cluster["replicas"]

    await _eventually(hosts, is_done, f"{name} is down and still has replicas")


async def check_grown(hosts: Hosts) -> None:
    """Promise 7."""

    def is_done(cluster: Cluster) -> bool:
        active = sum(node["state"] == "active" for node in cluster["nodes"])
        return not cluster.get("auto_groups") or (cluster["groups"] >= active and not cluster["slots_left"])

    await _eventually(hosts, is_done, "the nodes still outnumber the groups")

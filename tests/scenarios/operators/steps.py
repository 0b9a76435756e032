"""What an operator does to a cluster, or what happens to it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Final, NamedTuple

from tests.scenarios.operators.hosts import ZONES, Hosts
from tests.scenarios.operators.promises import Writes, check_copied, check_drained, describe
from tests.scenarios.operators.real import RealSite
from tests.scenarios.operators.simulated import MIB, PROCESSES_MAX, SimulatedSite
from tests.scenarios.operators.site import Broken, Host

HOSTS_MAX: Final = 5
GROUPS_MAX: Final = 6


class Moment(NamedTuple):
    """The circumstances of a step."""

    hosts: Hosts
    host: Host
    """The host that the seed has drawn."""
    writes: Writes
    is_safe: bool
    """Whether ``status --replicas`` has just said that any host may stop."""


class Unfit(Exception):
    """A step does not fit the moment, and has changed nothing."""


def _need(holds: object) -> None:
    if not holds:
        raise Unfit


async def _flags(now: Moment) -> None:
    """Restarts a host with other flags."""
    host, random = now.host, now.hosts.random
    _need(not host.away)  # With other flags and an empty directory, it would found another cluster.
    host.groups = random.randint(1, GROUPS_MAX)
    host.zone = random.choice(ZONES) if now.hosts.has_zones else ""
    if random.random() < 0.5:
        host.founders = host.join = ()
    await now.hosts.restart(host)


async def _stop(now: Moment) -> None:
    await now.hosts.site.stop(now.host.name, is_kill=False)


async def _kill(now: Moment) -> None:
    await now.hosts.site.stop(now.host.name, is_kill=True)


async def _freeze(now: Moment) -> None:
    assert isinstance(now.hosts.site, RealSite)
    now.hosts.site.freeze(now.host.name)


async def _lose_disk(now: Moment) -> None:
    hosts, host = now.hosts, now.host
    number = hosts.random.randint(1, host.processes)
    _need(not host.away)
    await hosts.unmount(host, number, is_for_good=now.is_safe and hosts.random.random() < 0.5)
    # Nothing can tell a lone founder with an empty directory from a new cluster.
    others_know = len(host.founders) > 1 and sum(1 in one.away for one in hosts.all.values()) == 1
    if number > 1 or host.join or others_know:
        await hosts.restart(host)  # As its service manager does.


async def _old_disk(now: Moment) -> None:
    """The disk of a node that was replaced comes back."""
    _need(now.host.replaced and not now.host.away and now.is_safe)
    await now.hosts.mount_replaced(now.host, min(now.host.replaced))


async def _cut(now: Moment) -> None:
    hosts = now.hosts
    assert isinstance(hosts.site, SimulatedSite)
    pair = frozenset((now.host.name, hosts.random.choice(list(hosts.all))))
    _need(len(pair) == 2 and not hosts.cuts)
    hosts.say(f"the link between {' and '.join(sorted(pair))} fails")
    hosts.cuts.add(pair)
    hosts.site.set_cut(*sorted(pair), is_cut=True)


def fill_disks(hosts: Hosts) -> None:
    """Other programs leave too little for the largest copies on some disks, and on those of new hosts.

    Group 0 and the tables of slots always fit: they are tiny beside a real reserve, but not beside this one.
    """
    assert isinstance(hosts.site, SimulatedSite)
    for name in hosts.all:
        if hosts.random.random() < 0.5:
            hosts.site.fill(name, hosts.random.randint(2 * MIB, 5 * MIB))
    hosts.site.spare_of_new = hosts.random.randint(2 * MIB, 5 * MIB)


async def _upgrade(now: Moment) -> None:
    _need(now.host.is_former and not now.host.away)
    now.host.is_former = False
    await now.hosts.restart(now.host)


async def _processes(now: Moment) -> None:
    """Restarts a host with another number of processes."""
    host = now.host
    _need(1 not in host.away)
    # A further process is a new node, which waits while another member runs the previous release.
    _need(host.is_former or not any(other.is_former for other in now.hosts.all.values()))
    host.processes = now.hosts.random.choice(sorted({*range(1, PROCESSES_MAX + 1)} - {host.processes}))
    await now.hosts.restart(host)


async def _add(now: Moment) -> None:
    _need(len(now.hosts.all) < HOSTS_MAX)
    await now.hosts.add()


async def _remove(now: Moment) -> None:
    hosts, name = now.hosts, now.host.name
    _need(len(hosts.staying) > 2)
    if not (await hosts.run("member", "remove", name, "--background")).code:
        hosts.leaving.add(name)


async def _replace(now: Moment) -> None:
    """A new host takes the place of one that may still run."""
    hosts, name = now.hosts, now.host.name
    _need(len(hosts.all) <= HOSTS_MAX)
    new = await hosts.add(is_spare=True)
    if new is not None and not (await hosts.run("member", "replace", name, new.name, "--background")).code:
        new.is_spare = False
        hosts.leaving.add(name)


async def _groups(now: Moment) -> None:
    """Adds a group, or removes one. The command refuses one that is gone, or the last."""
    random = now.hosts.random
    words = ("add",) if random.random() < 0.5 else ("remove", str(random.randint(1, GROUPS_MAX)))
    await now.hosts.run("group", *words, "--background")


async def _drain(now: Moment) -> None:
    hosts, name = now.hosts, now.host.name
    ran = await hosts.run("member", "drain", name)
    if now.is_safe and not ran.code:
        await check_drained(hosts, name)


async def _undrain(now: Moment) -> None:
    _need(now.is_safe)
    nodes = (await describe(now.hosts))["nodes"]
    _need(any(node["name"] == now.host.name and node.get("drained") for node in nodes))
    await now.hosts.run("member", "undrain", now.host.name)


async def _replicas(now: Moment) -> None:
    """Changes the number of copies, often after adding hosts. The command refuses more copies than hosts."""
    hosts = now.hosts
    count = hosts.random.randint(2, HOSTS_MAX)
    if hosts.random.random() < 0.7:
        for _ in range(count - len(hosts.all)):
            await hosts.add()
    await hosts.run("cluster", "replicas", str(count), "--background")


async def _absent(now: Moment) -> None:
    """A host stays down until the others have its replicas. The short setting remains for later steps."""
    hosts = now.hosts
    _need(now.is_safe)
    _need(not (await hosts.run("member", "copy-after", "5s")).code)
    await hosts.site.stop(now.host.name, is_kill=True)
    if len(hosts.staying) <= 3:
        await hosts.add()
    await check_copied(hosts, now.host.name)


async def _pause(now: Moment) -> None:
    await now.hosts.run("pause")


async def _restore(now: Moment) -> None:
    """Saves a backup, gives all hosts up, and restores it on a new one."""
    hosts, site = now.hosts, now.hosts.site
    assert isinstance(site, RealSite)
    kept, file = set(now.writes.acknowledged), str(site.folder / f"backup-{len(now.writes.acknowledged)}")
    _need(now.is_safe and not (await hosts.run("snapshot", "save", file)).code)
    host = hosts.new()
    for name in [name for name in hosts.all if name != host.name]:
        await hosts.drop(name)
    now.writes.go_back(kept)
    await _offline(
        hosts, "snapshot", "restore", "--lock-wait=0", file, str(site.folder / host.name), "--name", host.name
    )
    await _grow_from(hosts, host)


async def _recover(now: Moment) -> None:
    """All hosts but one are lost for good, and that one becomes the whole cluster."""
    hosts, host, site = now.hosts, now.host, now.hosts.site
    assert isinstance(site, RealSite)
    kept = set(now.writes.acknowledged)
    # With equal hashes, each of three hosts has all that was acknowledged before.
    _need(now.is_safe and len(hosts.all) == 3 and not (await hosts.run("status", "--hashes")).code)
    for name in [name for name in hosts.all if name != host.name]:
        await hosts.drop(name)
    await site.stop(host.name, is_kill=False)
    now.writes.go_back(kept)
    await _offline(hosts, "recover", str(site.folder / host.name), "--lock-wait=0", "--yes")
    host.is_former = False
    host.replaced.clear()
    await _grow_from(hosts, host)


async def _offline(hosts: Hosts, *words: str) -> None:
    ran = await hosts.site.run(*words)
    hosts.say(f"$ quorate {' '.join(words)}: {ran.code} {ran.errors.strip()}")
    if ran.code:
        raise Broken(f"quorate {words[0]} fails: {ran.errors.strip()}")


async def _grow_from(hosts: Hosts, host: Host) -> None:
    await hosts.restart(host)
    for _ in range(2):
        await hosts.add()


Step = Callable[[Moment], Awaitable[None]]
_ANYWHERE: Final[Mapping[str, Step]] = {
    "flags": _flags,
    "stop": _stop,
    "kill": _kill,
    "lose-disk": _lose_disk,
    "old-disk": _old_disk,
    "processes": _processes,
    "add": _add,
    "remove": _remove,
    "replace": _replace,
    "groups": _groups,
    "pause": _pause,
    "drain": _drain,
    "undrain": _undrain,
    "replicas": _replicas,
    "absent": _absent,
}
SIMULATED: Final[Mapping[str, Step]] = {**_ANYWHERE, "cut": _cut}
REAL: Final[Mapping[str, Step]] = {
    **_ANYWHERE,
    "freeze": _freeze,
    "upgrade": _upgrade,
    "restore": _restore,
    "recover": _recover,
}

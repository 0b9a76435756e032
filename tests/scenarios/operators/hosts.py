"""The operator's hosts: what runs on them, and where their disks are."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable
from contextlib import AbstractAsyncContextManager
from itertools import pairwise
from random import Random
from typing import Final

import trio

from quorate.router.client.client import Client, attach
from quorate.shards.replica.system.hosts import host_of_node, process_name, suffix_of
from tests.scenarios.operators.simulated import MIB, SimulatedSite
from tests.scenarios.operators.site import CLIENT_PORT, Host, Ran, Site

START_S: Final = 20.0
LOOK_S: Final = 0.5
ZONES: Final = ("a", "b", "c")


class Hosts:
    """Does what an operator does with hands and commands."""

    def __init__(self, site: Site, random: Random, say: Callable[[str], object]) -> None:
        self.site: Final = site
        self.random: Final = random
        self.say: Final = say
        self.all: Final[dict[str, Host]] = {}
        self.leaving: Final[set[str]] = set()
        """The hosts that a command removes."""
        self.cuts: Final[set[frozenset[str]]] = set()
        self.has_zones: Final = random.random() < 0.4
        self._made = 0

    def new(self) -> Host:
        """A host with an empty disk. It does not run yet."""
        self._made += 1
        host = Host(f"n{self._made}", zone=self.random.choice(ZONES) if self.has_zones else "")
        self.all[host.name] = host
        return host

    @property
    def staying(self) -> list[Host]:
        return [host for host in self.all.values() if host.name not in self.leaving and not host.is_spare]

    def find(self, node: str) -> tuple[Host, int]:
        """The host of a node, and the number of its process."""
        return self.all[host_of_node(node)], int(suffix_of(node) or 1)

    # --- Commands -------------------------------------------------------------------------------------

    def _addresses(self, names: Iterable[str] | None) -> list[str]:
        chosen = list(self.all if names is None else names)
        self.random.shuffle(chosen)
        return [f"{self.site.address(name)}:{CLIENT_PORT}" for name in chosen]

    def client(self, at: Iterable[str] | None = None) -> AbstractAsyncContextManager[Client]:
        return attach(self._addresses(at), **self.site.dialling())

    async def run(self, *words: str, at: Iterable[str] | None = None, is_quiet: bool = False) -> Ran:
        """Runs a command that talks to the cluster."""
        url = f"quorate://{','.join(self._addresses(at))}"
        ran = await self.site.run(*words, "--url", url, "--timeout", "20s", "-w", "json")
        if not is_quiet:
            self.say(f"$ quorate {' '.join(words)}: {ran.code} {ran.errors.strip()[-300:]}")
        return ran

    # --- Processes ------------------------------------------------------------------------------------

    async def restart(self, host: Host) -> None:
        """Starts a host anew, and waits until it answers or has ended."""
        await self.site.stop(host.name, is_kill=False)
        self.say(f"starts {host.name} with {host.processes} processes")
        await self.site.start(host)
        with trio.move_on_after(START_S):
            async with self.client([host.name]) as client, trio.open_nursery() as nursery:
                nursery.start_soon(self._until_ended, host, nursery.cancel_scope)
                await client.status()
                nursery.cancel_scope.cancel()

    async def _until_ended(self, host: Host, scope: trio.CancelScope) -> None:
        while self.site.is_running(host.name):  # noqa: ASYNC110 - a site has no event for it
            await trio.sleep(LOOK_S)
        scope.cancel()

    async def add(self, *, is_spare: bool = False) -> Host | None:
        """Starts a new host as ``member add`` says. None if that refuses."""
        ran = await self.run("member", "add", f"n{self._made + 1}", "--host", self.site.address("n99"))
        if ran.code:
            return None
        host = self.new()
        host.is_spare = is_spare
        await self._start_as_printed(host, ran)
        return host

    async def _start_as_printed(self, host: Host, ran: Ran) -> None:
        words = json.loads(ran.out)["command"].split()
        flags = dict(pairwise(words))
        host.founders, host.join = (), flags["--join"].split(",")
        host.processes = int(flags.get("--processes", 1))
        # A node of this release joins only once all members run it.
        host.is_former = any(other.is_former for other in self.all.values() if other is not host)
        await self.restart(host)

    async def drop(self, name: str) -> None:
        """Gives a host up, with its disks."""
        await self.site.stop(name, is_kill=True)
        del self.all[name]
        self.leaving.discard(name)

    # --- Disks ----------------------------------------------------------------------------------------

    @property
    def has_small_disks(self) -> bool:
        return isinstance(self.site, SimulatedSite) and self.site.has_small_disks

    def make_room(self, said: str) -> bool:
        """Frees as much space as a status says that hosts lack. Returns whether it could free any."""
        assert isinstance(self.site, SimulatedSite)
        has_freed = False
        for name, mib in re.findall(r"(n\d+) lacks (\d+) MiB", said):
            if self.site.free(name, int(mib) * MIB):
                self.say(f"frees {mib} MiB on {name}")
                has_freed = True
        return has_freed

    async def unmount(self, host: Host, number: int, *, is_for_good: bool) -> None:
        """A host fails, and one of its disks is missing afterwards."""
        await self.site.stop(host.name, is_kill=True)
        disk = self.site.take_disk(host.name, number)
        if disk is not None:
            self.say(f"{process_name(host.name, number)} loses its disk{' for good' * is_for_good}")
            host.away[number] = None if is_for_good else disk

    def can_mount(self, host: Host) -> bool:
        """Whether the operator can get one of a host's missing disks back."""
        return host.away.get(1, True) is not None and any(disk is not None for disk in host.away.values())

    async def mount(self, host: Host) -> None:
        """Gets a host's disks back, and restarts it. They hide what it has written to their mount points."""
        await self.site.stop(host.name, is_kill=False)
        for number, disk in sorted(host.away.items()):
            if disk is not None:
                self.say(f"{process_name(host.name, number)} gets its disk back")
                self.site.take_disk(host.name, number)
                self.site.put_disk(host.name, number, host.away.pop(number))
        await self.restart(host)

    async def mount_replaced(self, host: Host, number: int) -> None:
        """The disk of a node that was given up returns, and hides that of the new one."""
        await self.unmount(host, number, is_for_good=False)
        self.say(f"{process_name(host.name, number)} gets the disk of its former node")
        self.site.take_disk(host.name, number)
        self.site.put_disk(host.name, number, host.replaced.pop(number))
        await self.restart(host)

    async def replace(self, node: str) -> bool:
        """Runs ``member replace``, and does what it prints. False if it refuses."""
        ran = await self.run("member", "replace", node)
        if ran.code:
            return False
        host, number = self.find(node)
        await self.site.stop(host.name, is_kill=False)
        in_place = self.site.take_disk(host.name, number)
        old = host.away.pop(number, in_place)
        if number == 1:
            host.away.clear()
            host.replaced.clear()
            host.is_spare = False
            self.leaving.discard(host.name)
        if old is not None:
            host.replaced[number] = old
        await (self._start_as_printed(host, ran) if number == 1 else self.restart(host))
        return True

"""Hosts in the simulator of ``quorate.bench.streams``: real nodes and commands, on simulated time.

``serve --processes`` starts programs and deletes directories, so a few lines here stand in for it. Real hosts
test the original.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Sequence
from dataclasses import dataclass, fields, replace
from itertools import product
from pathlib import Path
from typing import Any, Final, cast

import trio

from quorate.bench.verify.streams.boots import Boot, Record, SimPlatform
from quorate.bench.verify.streams.internet import Internet
from quorate.bench.verify.streams.schedule import TrioHeap
from quorate.bench.verify.world.clock import Clock, Seed, Trace
from quorate.bench.verify.world.disk import Disk
from quorate.bench.verify.world.target import QUICK_SYNC_MS
from quorate.ops.cli.common import CommonOptions, Identity
from quorate.ops.nodes.host_processes import directory_of
from quorate.router.addresses import split_address
from quorate.router.links.link import ByteLink, SocketLink
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.replica.system.hosts import NAME_TAKEN, process_name
from quorate.shards.replica.system.orderings import RAFT
from quorate.shards.runtime.process.config import NodeConfig, StartError
from tests.scenarios.operators.site import CLIENT_PORT, PEER_PORT, Host, Ran, run_here

PROCESSES_MAX: Final = 3
LOOK_S: Final = 0.5
MIB: Final = 1 << 20
SMALL_DISK_BYTES: Final = 20 * MIB
_RESERVE_BYTES: Final = SMALL_DISK_BYTES // 4
_ON_SMALL_DISKS: Final = EngineSettings(
    log_tail_bytes=32 << 10,
    unclaimed_bytes=16 << 10,
    snapshot_bytes_a_second=MIB // 2,
    move_bytes_a_second=MIB // 4,
)
"""Sizes and rates shrink with the disks."""


class _Directory(Record):
    """A node's directory."""

    def __init__(self, store_id: bytes, ordering: str) -> None:
        super().__init__(store_id)
        self.disk: Final = Disk(checks_votes=ordering == RAFT)
        self.removed = ""

    def mark_removed(self, reason: str) -> None:
        self.removed = reason

    @property
    def is_member(self) -> bool:
        return self.admission is not None and not self.removed


@dataclass(frozen=True, slots=True, kw_only=True)
class _CommonOptions(CommonOptions):
    """The options of a command that dials through the simulator."""

    dialling: Callable[[], dict[str, Any]]

    def identity(self) -> Identity:
        return cast(Identity, self.dialling())


class SimulatedSite:
    """See :class:`~tests.scenarios.operators.site.Site`."""

    def __init__(
        self,
        seed: Seed,
        heap: TrioHeap,
        trace: Trace,
        nursery: trio.Nursery,
        *,
        ordering: str,
        folder: Path,
        has_small_disks: bool = False,
    ) -> None:
        """``folder`` gets a directory without data for each host."""
        self.ordering: Final = ordering
        self.has_small_disks: Final = has_small_disks
        self.spare_of_new = SMALL_DISK_BYTES
        """How much of a new small disk is free, beyond the reserve."""
        self._seed: Final = seed
        self._heap: Final = heap
        self._trace: Final = trace
        self._nursery: Final = nursery
        self._folder: Final = folder
        self._random: Final = seed.stream("site")
        self._internet: Final = Internet(heap, seed.stream("network"), Trace(heap, None))
        self._desk: Final = self._internet.host("desk")
        self._directories: Final[dict[str, dict[int, _Directory]]] = {}
        self._boots: Final[dict[str, dict[int, Boot]]] = {}
        self._serving: Final[dict[str, trio.CancelScope]] = {}

    def address(self, name: str) -> str:
        return name

    def dialling(self) -> dict[str, Any]:
        heap = self._heap
        return {"dial": self._dial, "clock": lambda: heap.now_ms, "random": self._random, "name": "desk"}

    async def _dial(self, address: str) -> ByteLink:
        return SocketLink(await self._desk.dial(*split_address(address)), self._desk)

    async def run(self, *words: str) -> Ran:
        def adapt(common: CommonOptions) -> CommonOptions:
            given = {one.name: getattr(common, one.name) for one in fields(CommonOptions)}
            return _CommonOptions(**given, dialling=self.dialling)

        return await run_here(words, adapt)

    # --- Links and disks ------------------------------------------------------------------------------

    def set_cut(self, one: str, other: str, *, is_cut: bool) -> None:
        """Cuts the link between two hosts, or repairs it."""
        near, far = ([_address(name, at + 1) for at in range(PROCESSES_MAX)] for name in (one, other))
        pairs = [*product(near, far), *product(far, near)]
        (self._internet.cut if is_cut else self._internet.open)(pairs)

    def disk_of(self, name: str) -> Disk:
        """The disk of a host's first process."""
        return self._directories[name][1].disk

    def fill(self, name: str, spare: int) -> None:
        """Another program takes space on a host's small disks, until ``spare`` bytes are left beyond the
        reserve."""
        for directory in self._directories.get(name, {}).values():
            _fill(directory.disk, spare)

    def free(self, name: str, size: int) -> bool:
        """Deletes that much of other programs' files on a host. Returns whether there were any."""
        disks = [one.disk for one in self._directories.get(name, {}).values() if one.disk.foreign_bytes]
        for disk in disks:
            disk.foreign_bytes = max(0, disk.foreign_bytes - size)
        return bool(disks)

    def take_disk(self, name: str, number: int) -> Any:
        if number == 1:
            return self._directories.pop(name, None)
        return self._directories.get(name, {}).pop(number, None)

    def put_disk(self, name: str, number: int, disk: Any) -> None:
        if number == 1:
            self._directories[name] = disk
        else:
            self._directories.setdefault(name, {})[number] = disk

    # --- Processes ------------------------------------------------------------------------------------

    def is_running(self, name: str) -> bool:
        return name in self._serving

    async def start(self, host: Host) -> None:
        self._serving[host.name] = scope = trio.CancelScope()
        self._nursery.start_soon(self._serve, replace(host), scope)

    async def stop(self, name: str, *, is_kill: bool) -> None:
        if is_kill:
            is_silent = self._random.random() < 0.5
            for number, boot in self._boots.get(name, {}).items():
                boot.die()
                self._internet.kill(boot.platform.network, silently=is_silent)
                self._directories[name][number].disk.crash(self._random)
        while name in self._serving:
            self._serving[name].cancel()
            await trio.sleep(LOOK_S / 10)

    async def _serve(self, host: Host, scope: trio.CancelScope) -> None:
        directories = self._directories.setdefault(host.name, {})
        numbers = sorted({*range(1, host.processes + 1), *directories})
        siblings = frozenset(process_name(host.name, number) for number in numbers[1:])
        self._mark_members(host, numbers[1:])
        with scope:
            async with trio.open_nursery() as nursery:
                for number in numbers[1:]:
                    nursery.start_soon(self._run_further, host, number)
                await self._run_node(host, 1, siblings)
                if directories[1].removed and not directories[1].removed.endswith(NAME_TAKEN):
                    await _until(lambda: not any(one.is_member for one in directories.values()))
                scope.cancel()
        del self._serving[host.name]

    def _mark_members(self, host: Host, numbers: Sequence[int]) -> None:
        """The first node looks at real files to learn which further directories are there."""
        data = self._folder / host.name
        shutil.rmtree(data, ignore_errors=True)
        data.mkdir()
        for number in numbers:
            if number not in host.away:
                directory_of(data, number).mkdir()
                (directory_of(data, number) / "admission").touch()

    async def _run_further(self, host: Host, number: int) -> None:
        directories, boots = self._directories[host.name], self._boots.setdefault(host.name, {})

        def is_first_ready() -> bool:
            running = boots[1].running if 1 in boots else None
            return running is not None and running.ready.is_set()

        while True:
            own = directories.get(number)
            if own is None or not own.is_member:
                await _until(is_first_ready)
                if own is not None and own.removed.endswith(NAME_TAKEN):
                    return
                if own is not None and (own.removed or number > host.processes):
                    del directories[number]
                if number > host.processes:
                    return
            await self._run_node(host, number, frozenset())
            await trio.sleep(2 * LOOK_S)

    async def _run_node(self, host: Host, number: int, siblings: frozenset[str]) -> None:
        """Runs one process until it ends."""
        name, directories = process_name(host.name, number), self._directories[host.name]
        own = directories.setdefault(number, _Directory(self._random.randbytes(16), self.ordering))
        if own.removed:
            return
        if self.has_small_disks and not own.disk.size_bytes:
            own.disk.size_bytes = SMALL_DISK_BYTES
            _fill(own.disk, self.spare_of_new)
        network = self._internet.host(_address(host.name, number))
        platform = SimPlatform(
            self._heap,
            network,
            own.disk,
            own,
            Clock(self._heap, start_ms=0),
            self._seed.stream(f"boot/{self._random.random()}"),
            lambda batch: None,
            QUICK_SYNC_MS,
        )
        boots = self._boots.setdefault(host.name, {})
        boots[number] = boot = Boot(name, platform, self._config(host, number, siblings), self._trace)
        try:
            await boot.run(lambda boot: None)
        except StartError as error:
            self._trace(name, f"ends: {error}")
        finally:
            del boots[number]
            if not network.is_dead:
                self._internet.kill(network, silently=False)

    def _config(self, host: Host, number: int, siblings: frozenset[str]) -> NodeConfig:
        name, address = process_name(host.name, number), _address(host.name, number)
        cluster = {one: (one, PEER_PORT) for one in (*host.founders, host.name)}
        join = [split_address(one) for one in host.join]
        if number > 1:
            join = [cluster[host.name], *cluster.values(), *join]
        return NodeConfig(
            name=name,
            data=self._folder / host.name,
            listen=(address, CLIENT_PORT),
            peer=(address, PEER_PORT),
            advertise=(address, CLIENT_PORT),
            cluster={**cluster, name: (address, PEER_PORT)},
            join=tuple(dict.fromkeys(join)),
            groups=host.groups,
            spare=host.is_spare and number == 1,
            ordering=self.ordering,
            labels=(("zone", host.zone),) if host.zone else None,
            clients_max=1000,
            owns_process=False,
            engine=replace(
                _ON_SMALL_DISKS if self.has_small_disks else EngineSettings(),
                leaves=number > host.processes,
                grow_after_s=float(host.grow_after_s or EngineSettings().grow_after_s),
            ),
            siblings=siblings,
        )


def _fill(disk: Disk, spare: int) -> None:
    disk.foreign_bytes += max(0, disk.free_bytes - _RESERVE_BYTES - spare)


def _address(name: str, number: int) -> str:
    """Each process has an address of its own, since a simulated address dies with its process."""
    return name if number == 1 else f"{name}-{number}"


async def _until(holds: Callable[[], bool]) -> None:
    while not holds():  # noqa: ASYNC110 - like `serve`, it looks at what other processes change
        await trio.sleep(LOOK_S)

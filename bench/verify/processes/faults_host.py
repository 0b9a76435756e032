"""Faults of a node's host: its disk, its files, its clock, and its network's delay."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import ClassVar, Final

import trio

from quorate.bench.harness.launcher import bench_command
from quorate.bench.harness.launcher_async import running
from quorate.bench.verify.processes.faults import Fault, Surroundings, fault
from quorate.bench.verify.processes.network import Network, Rule
from quorate.bench.verify.processes.nodes import STORE_FAILED, ClusterFailed
from quorate.bench.verify.processes.stores import SLOW, SMALL

QUEUE: Final = 1
END_SECONDS: Final = 10.0
"""The time within which a node must exit after a fatal fault."""
DAY: Final = 86_400


@asynccontextmanager
async def delayer(network: Network, name: str, least_s: float, most_s: float) -> AsyncIterator[None]:
    """Runs ``delaying.py`` in a node's network namespace during a ``with`` block. It delays the packets in
    the netfilter queue ``QUEUE``. Raises :class:`ClusterFailed`."""
    options = "--queue", str(QUEUE), "--least", f"{least_s}", "--most", f"{most_s}"
    async with running(
        network.command(name, *bench_command("verify.processes.delaying", *options))
    ) as process:
        if process.stdout is None or not await process.stdout.receive_some():
            raise ClusterFailed("this host cannot delay packets: it has no netfilter queues")
        yield


@fault
class Delay(Fault):
    """Delays all packets sent to one node, or to every node, by 50 to 500 ms."""

    NAME = "delay"
    SECONDS = (4.0, 12.0)

    def __init__(self, surroundings: Surroundings) -> None:
        super().__init__(surroundings)
        self._rules: list[Rule] = []
        self._delayers: Final = AsyncExitStack()

    async def begin(self) -> str:
        least = self.random.uniform(0.05, 0.25)
        most = least * self.random.choice((1.0, 1.2, 2.0))
        names = self.cluster.names if self.random.randrange(3) == 0 else [await self.surroundings.pick_node()]
        for name in names:
            await self._delayers.enter_async_context(delayer(self.network, name, least, most))
            self._rules.append(self.network.queue(name, QUEUE))
        return f"{', '.join(names)}: {least * 1000:.0f} to {most * 1000:.0f} ms"

    async def end(self) -> None:
        for rule in self._rules:
            rule.lift()
        # Let the delayed packets drain first, because a delayer drops them when it exits.
        await trio.sleep(0.6 if self._rules else 0.0)
        await self._delayers.aclose()


@fault
class Clocks(Fault):
    """Kills each node in turn, and restarts it with a clock that is days ahead."""

    NAME = "clocks"
    TOUCHES = "nodes"
    SECONDS = (0.5, 2.0)
    OVERHEAD_SECONDS = 6.0

    async def begin(self) -> str:
        offsets = []
        for name in self.cluster.names:
            days = self.random.randrange(1, 3000)
            offset = str(days * DAY)
            await self.cluster.kill([name])
            self.cluster.nodes[name].prefix = (
                "unshare",
                "--time",
                "--monotonic",
                offset,
                "--boottime",
                offset,
            )
            await self.cluster.start_all([name])
            offsets.append(f"{name} +{days} days")
        return ", ".join(offsets)

    async def end(self) -> None:
        """Does nothing: the clocks stay ahead."""


class _FatalDiskFault(Fault):
    """The base class of disk faults that must make a node exit."""

    TOUCHES = "nodes"

    async def choose(self) -> list[str]:
        """Chooses one node, a minority, or sometimes all nodes, and marks them as allowed to exit."""
        surroundings = self.surroundings
        chosen = self.random.choice(
            ([await surroundings.pick_node()], surroundings.minority(), self.cluster.names)
        )
        for name in chosen:
            self.cluster.nodes[name].may_end = True
        self.chosen = chosen
        return chosen

    async def recover(self) -> int:
        """Restarts the chosen nodes that have exited, and adds their last log lines to the report. Returns
        how many nodes had exited."""
        ended = []
        for name in self.chosen:
            exit_note = await self.cluster.reap_if_exited(name)
            if exit_note is not None:
                ended.append(name)
                self.surroundings.notes.append(f"{self.NAME}: {exit_note}")
                if STORE_FAILED not in exit_note:
                    raise ClusterFailed(f"{self.NAME}: not said clearly: {exit_note}")
        await self.cluster.start_all(ended)
        return len(ended)


@fault
class DiskFull(_FatalDiskFault):
    """Fills the disks of nodes for a while."""

    NAME = "disk-full"
    STORE = SMALL
    SECONDS = (3.0, 8.0)

    async def begin(self) -> str:
        chosen = await self.choose()
        for name in chosen:
            await trio.to_thread.run_sync(self.surroundings.disks[name].fill)
        return ", ".join(chosen)

    async def end(self) -> None:
        for name in self.chosen:
            self.surroundings.disks[name].free()
        # Give a node whose write failed at the last moment time to exit.
        await trio.sleep(1.0)
        if not await self.recover():
            self.surroundings.notes.append(f"{self.NAME}: {', '.join(self.chosen)} went on")


@fault
class SlowSync(Fault):
    """Makes syncs of one node, or of all, take up to half a second."""

    NAME = "slow-sync"
    TOUCHES = "nodes"
    STORE = SLOW
    SECONDS = (4.0, 10.0)
    SYNC_SECONDS: ClassVar = (0.1, 0.25, 0.5)

    async def begin(self) -> str:
        self._names = (
            self.cluster.names if self.random.randrange(2) else [await self.surroundings.pick_node()]
        )
        seconds = self.random.choice(self.SYNC_SECONDS)
        for name in self._names:
            await self.surroundings.disks[name].send_command(f"slow {seconds}")
        return f"{', '.join(self._names)}: {seconds} s"

    async def end(self) -> None:
        for name in self._names:
            await self.surroundings.disks[name].send_command("well")


@fault
class FailingSync(_FatalDiskFault):
    """Makes syncs of nodes fail. Such a node must exit, since its later acknowledgements would not be
    safe."""

    NAME = "failing-sync"
    STORE = SLOW
    SECONDS = (1.0, 5.0)

    async def begin(self) -> str:
        chosen = await self.choose()
        self._before = {name: self.surroundings.disks[name].failed for name in chosen}
        for name in chosen:
            await self.surroundings.disks[name].send_command("fail")
        return ", ".join(chosen)

    async def end(self) -> None:
        failed = [name for name in self.chosen if self.surroundings.disks[name].failed > self._before[name]]
        for name in failed:
            await self._require_exit(name)
        for name in self.chosen:
            await self.surroundings.disks[name].send_command("well")
        await self.recover()

    async def _require_exit(self, name: str) -> None:
        process = self.cluster.nodes[name].process
        if process is None:
            return
        with trio.move_on_after(END_SECONDS) as scope:
            await process.wait()
        if scope.cancelled_caught:
            raise ClusterFailed(f"{name} goes on although a sync failed")


@fault
class Damage(Fault):
    """Flips a bit in the log or a table of a stopped node. The node must refuse to serve, or serve correct
    data. This must be the last fault of an episode, since a node that refuses to serve is lost for good."""

    NAME = "damage"
    TOUCHES = "nodes"
    IS_LAST = True
    SECONDS = (4.0, 6.0)

    async def begin(self) -> str:
        self._name = await self.surroundings.pick_node()
        await self.cluster.kill([self._name])
        path = self._choose_file()
        offset = _flip_bit(path, self.random.random(), 1 << self.random.randrange(8))
        self.cluster.nodes[self._name].may_end = True
        await self.cluster.start(self._name)
        return f"{self._name}: bit of byte {offset} in {path.name}"

    async def end(self) -> None:
        """Waits for the restarted node, which must either serve or exit and report the damage. It may also
        notice the damage only later."""
        try:
            await self.cluster.wait_until_ready(self._name)
        except ClusterFailed:
            exit_note = await self.cluster.reap_if_exited(self._name)
            if exit_note is None:
                raise
            self.cluster.lost.add(self._name)
            if "damaged" not in exit_note:
                raise ClusterFailed(f"a damaged node does not say so: {exit_note}") from None
            self.surroundings.notes.append(f"damage: {exit_note}")
        else:
            self.surroundings.notes.append(f"damage: {self._name} serves")

    def _choose_file(self) -> Path:
        """Chooses the file to damage: a random non-empty RocksDB log or table file."""
        directory = self.cluster.nodes[self._name].data / "rocks"
        kinds = [
            sorted(path for path in directory.glob(f"*{suffix}") if path.stat().st_size)
            for suffix in (".log", ".sst")
        ]
        return self.random.choice(self.random.choice([paths for paths in kinds if paths]))


def _flip_bit(path: Path, fraction: float, bit: int) -> int:
    data = bytearray(path.read_bytes())
    offset = int(fraction * len(data.rstrip(b"\0")))
    data[offset] ^= bit
    path.write_bytes(data)
    return offset

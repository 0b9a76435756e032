"""Provides the disks of nodes. A node uses the host's disk, a small disk that can be filled, or a disk with
slow syncs."""

from __future__ import annotations

import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from importlib.util import find_spec
from pathlib import Path
from typing import Final

import trio

from quorate.bench.harness.launcher import bench_command, run
from quorate.bench.harness.launcher_async import lines, spawn
from quorate.bench.verify.processes.nodes import Cluster, ClusterFailed

SMALL: Final = "small"
SLOW: Final = "slow"
SMALL_MEBIBYTES: Final = 192
FILLER_FILE: Final = ".filler"


def has_fuse() -> bool:
    """Whether this host supports file systems with slow syncs."""
    return find_spec("pyfuse3") is not None and Path("/dev/fuse").exists()


class Disk:
    """The disk of one node."""

    def __init__(self, mount: Path, process: trio.Process | None = None) -> None:
        self._mount: Final = mount
        self._process: Final = process
        self.failed = 0
        """The number of failed syncs."""

    def fill(self) -> None:
        """Fills the disk."""
        block = bytes(1 << 20)
        with (self._mount / FILLER_FILE).open("wb", buffering=0) as file:
            try:
                while len(block) > 1:
                    if file.write(block) < len(block):
                        block = block[: len(block) // 2]
            except OSError:
                return

    def free(self) -> None:
        """Frees the space that ``fill`` took."""
        (self._mount / FILLER_FILE).unlink()

    async def send_command(self, line: str) -> None:
        """Sends a command to the file system, see ``slowfs``."""
        if self._process is None or self._process.stdin is None:
            raise ClusterFailed("this disk has no syncs that can be set")
        await self._process.stdin.send_all(line.encode() + b"\n")

    async def read(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Reads the file system's output and counts its failed syncs. Reports the task as started once the
        file system is mounted."""
        assert self._process is not None
        async for line in lines(self._process.stdout):
            if line == b"ready":
                task_status.started()
            self.failed += line == b"failed"


@asynccontextmanager
async def disks(kind: str | None, cluster: Cluster) -> AsyncIterator[dict[str, Disk]]:
    """Mounts a disk for each node's data. On exit, stops the nodes and unmounts the disks."""
    if kind is None:
        yield {}
        return
    mounts: list[Path] = []
    try:
        async with trio.open_nursery() as nursery:
            disks_by_node: dict[str, Disk] = {}
            for name, node in cluster.nodes.items():
                # The node makes its own directory on that disk.
                mount = cluster.directory / f"disk-{name}"
                mount.mkdir()
                if kind == SMALL:
                    run(["mount", "-t", "tmpfs", "-o", f"size={SMALL_MEBIBYTES}m", "tmpfs", str(mount)])
                    disks_by_node[name] = Disk(mount)
                else:
                    disks_by_node[name] = await _mount_slow_disk(cluster, name, mount, nursery)
                mounts.append(mount)
                node.data = mount / "data"
            try:
                yield disks_by_node
            finally:
                await cluster.end()
                if kind == SMALL:
                    await trio.to_thread.run_sync(_save_node_data, cluster)
                _unmount(mounts)
                nursery.cancel_scope.cancel()
    finally:
        _unmount(mounts)


async def _mount_slow_disk(cluster: Cluster, name: str, mount: Path, nursery: trio.Nursery) -> Disk:
    directory = cluster.directory / f"disk-of-{name}"
    directory.mkdir()
    log = cluster.directory / f"disk-{name}.log"
    disk = Disk(mount, await spawn(bench_command("verify.processes.slowfs", str(directory), str(mount)), log))
    with trio.move_on_after(10):
        await nursery.start(disk.read)
        return disk
    raise ClusterFailed(f"no file system with slow syncs: {log.read_text()}")


def _save_node_data(cluster: Cluster) -> None:
    """Copies each node's data to the cluster's directory, before its disk is unmounted."""
    for name, node in cluster.nodes.items():
        if node.data.exists():
            shutil.copytree(node.data, cluster.directory / "data" / name)


def _unmount(mounts: list[Path]) -> None:
    for mount in mounts:
        if mount.is_mount():
            run(["umount", "-l", str(mount)])
    mounts.clear()

"""Hosts that run ``quorate serve``, each at a loopback address of its own."""

from __future__ import annotations

import os
import signal
import sys
from contextlib import suppress
from itertools import count
from pathlib import Path
from subprocess import DEVNULL, PIPE
from typing import Any, Final

import trio

from quorate.bench.harness.launcher import CODE, child_environment
from quorate.ops.nodes.host_processes import directory_of
from quorate.shards.runtime.peers.bootstrap import format_groups_option
from tests.scenarios.operators.site import CLIENT_PORT, PEER_PORT, Broken, Host, Ran, run_here

STOP_S: Final = 30.0
"""What the systemd unit allows."""
_COMMAND: Final = (sys.executable, "-P", "-m", "quorate")


class RealSite:
    """See :class:`~tests.scenarios.operators.site.Site`."""

    def __init__(self, folder: Path, *, ordering: str, former: Path | None) -> None:
        """``former``: a directory with the packages of the previous release."""
        self.folder: Final = folder
        self.ordering: Final = ordering
        self._former: Final = former
        self._processes: Final[dict[str, trio.Process]] = {}
        self._frozen: Final[set[str]] = set()
        self._disks: Final = count(1)

    def address(self, name: str) -> str:
        pid = os.getpid()  # So that several operators can run side by side.
        return f"127.{1 + (pid >> 8) % 250}.{pid % 256}.{name.removeprefix('n')}"

    def dialling(self) -> dict[str, Any]:
        return {}

    async def run(self, *words: str) -> Ran:
        if "--url" in words:
            return await run_here(words)
        done = await trio.run_process(
            [*_COMMAND, *words],
            check=False,
            capture_stdout=True,
            capture_stderr=True,
            env=child_environment(),
        )
        return Ran(done.returncode, done.stdout.decode(), done.stderr.decode())

    # --- Disks ----------------------------------------------------------------------------------------

    def take_disk(self, name: str, number: int) -> Any:
        directory = directory_of(self.folder / name, number)
        return directory.rename(self.folder / f"disk-{next(self._disks)}") if directory.exists() else None

    def put_disk(self, name: str, number: int, disk: Any) -> None:
        directory = directory_of(self.folder / name, number)
        directory.parent.mkdir(exist_ok=True)
        disk.rename(directory)

    # --- Processes ------------------------------------------------------------------------------------

    def is_running(self, name: str) -> bool:
        return name in self._processes and self._processes[name].poll() is None

    def pid(self, name: str) -> int:
        return self._processes[name].pid

    async def start(self, host: Host) -> None:
        await self.stop(host.name, is_kill=True)  # It has ended, but its pipe is open.
        code = self._former if host.is_former and self._former is not None else CODE
        with (self.folder / f"{'former ' * host.is_former}{host.name}.log").open("ab") as log:
            self._processes[host.name] = await trio.lowlevel.open_process(
                [*_COMMAND, "serve", *self._flags(host)],
                stdin=PIPE,
                stdout=DEVNULL,
                stderr=log,
                env=child_environment(code),
            )

    def _flags(self, host: Host) -> list[str]:
        address = self.address(host.name)
        optional = {
            "--cluster": ",".join(f"{one}={self.address(one)}:{PEER_PORT}" for one in host.founders),
            "--join": ",".join(host.join),
            "--label": host.zone and f"zone={host.zone}",
            "--processes": str(host.processes),
            "--grow-after": str(host.grow_after_s or ""),
            "--ordering": self.ordering,
        }
        return [
            "--name",
            host.name,
            "--data",
            str(self.folder / host.name),
            "--groups",
            format_groups_option(host.groups),
            "--listen",
            f"{address}:{CLIENT_PORT}",
            "--peer",
            f"{address}:{PEER_PORT}",
            "--until-eof",
            *(word for flag, value in optional.items() if value for word in (flag, value)),
            *["--spare"] * host.is_spare,
        ]

    def freeze(self, name: str) -> None:
        """Stops all processes of a host, until it is killed."""
        self._frozen.add(name)
        self._signal(name, signal.SIGSTOP)

    async def stop(self, name: str, *, is_kill: bool) -> None:
        process = self._processes.get(name)
        if process is None:
            return
        if is_kill or name in self._frozen:
            self._signal(name, signal.SIGKILL)
        else:
            process.terminate()
        with trio.move_on_after(STOP_S) as limit:
            await process.wait()
        if limit.cancelled_caught:
            raise Broken(f"{name} did not stop within {STOP_S:g} s of TERM")
        assert process.stdin is not None
        await process.stdin.aclose()
        del self._processes[name]
        self._frozen.discard(name)

    def _signal(self, name: str, number: signal.Signals) -> None:
        if self.is_running(name):
            pid = self._processes[name].pid
            children = [
                int(child)
                for task in Path(f"/proc/{pid}/task").glob("*/children")
                for child in task.read_text().split()
            ]
            for one in (pid, *children):
                with suppress(ProcessLookupError):  # It has just ended by itself.
                    os.kill(one, number)

    async def aclose(self) -> None:
        """Kills all hosts."""
        with trio.CancelScope(shield=True):
            for name in list(self._processes):
                await self.stop(name, is_kill=True)

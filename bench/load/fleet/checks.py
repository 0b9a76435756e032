"""Starts processes of lock holders, and has them check their locks.

A holder process takes the options ``--target``, ``--clients`` and ``--holders``. ``--holders`` is the prefix
of the lock names. Each of its clients acquires a lock. For each line on standard input, every client then
reads its lock linearizably, and the process prints a :class:`Checked`. The process exits at the end of its
input, so it never outlives the load.
"""

from __future__ import annotations

import argparse
import sys
import traceback
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Final

import msgspec
import trio

from quorate.bench.harness.arguments import show
from quorate.bench.harness.launcher import last_words, temporary_directory
from quorate.bench.harness.launcher_async import running
from quorate.bench.load.runs.recording import LoadFailed, tune_process
from quorate.primitives.exception_groups import first_leaf_error

SESSION_SECONDS: Final = 10
"""The session timeout of every holder: the default of Quorate's client."""
CLIENTS_PER_PROCESS: Final = 1000
"""The maximum number of clients in one process."""


class Checked(msgspec.Struct, frozen=True):
    """The result of having every client check its lock once."""

    seconds: list[float]
    """How long each client waited for its answer."""
    lost: int
    """The number of locks lost so far, according to either their client or the cluster."""
    errors: int = 0
    """The number of calls that failed and were retried."""


def print_checked(checked: Checked) -> None:
    """Prints the result of a check. A holder process calls this to answer the load generator."""
    show(msgspec.json.encode(checked).decode())


def run_holders(module: str, hold: Callable[[str, int, str], object]) -> None:
    """Runs the command line of a holder process. Calls ``hold`` with the values of ``--target``,
    ``--clients`` and ``--holders``."""
    parser = argparse.ArgumentParser(prog=f"python -m {module}", description="Hold a lock in each client.")
    parser.add_argument("--target", required=True, help="URL of the cluster")
    parser.add_argument("--clients", required=True, type=int)
    parser.add_argument("--holders", required=True, help="prefix of the locks' names")
    arguments = parser.parse_args()
    tune_process()
    try:
        hold(arguments.target, arguments.clients, arguments.holders)
    except Exception as error:
        # The load generator reports only the last line of this output. The last line of an exception group's
        # traceback is just a separator, so print the cause after the traceback.
        traceback.print_exception(error)
        cause = first_leaf_error(error)
        frame = traceback.extract_tb(cause.__traceback__)[-1]
        sys.exit(f"{cause!r} at {frame.filename}:{frame.lineno}")


class Holders:
    """The processes of all holders."""

    def __init__(self, processes: Sequence[tuple[trio.Process, Path]]) -> None:
        """``processes``: pairs of a process and the file that holds its standard error."""
        self._processes: Final = processes

    async def check(self) -> Checked:
        """Waits until every client has acquired its lock and has then checked it. Raises LoadFailed, in an
        exception group, if a process has exited."""
        results: list[Checked] = []

        async def check_process(process: trio.Process, stderr_log: Path) -> None:
            line = await _request_check(process)
            if line is None:
                code = await process.wait()
                raise LoadFailed(f"a process of holders exited with code {code}: {last_words(stderr_log)}")
            results.append(msgspec.json.decode(line, type=Checked))

        async with trio.open_nursery() as nursery:
            for process, stderr_log in self._processes:
                nursery.start_soon(check_process, process, stderr_log)
        seconds = [waited for one in results for waited in one.seconds]
        return Checked(seconds, sum(one.lost for one in results), sum(one.errors for one in results))


async def _request_check(process: trio.Process) -> bytes | None:
    """Asks a holder process to check its locks. Returns the line with its answer, or None if the process has
    exited."""
    assert process.stdin is not None
    assert process.stdout is not None
    try:
        await process.stdin.send_all(b"check\n")
    except trio.BrokenResourceError:
        return None
    line = b""
    async for data in process.stdout:
        line += data
        if line.endswith(b"\n"):
            return line
    return None


@asynccontextmanager
async def start_holders(
    program: Sequence[str],
    target: str,
    clients: int,
    clients_each: int = CLIENTS_PER_PROCESS,
    prefix: str = "",
) -> AsyncIterator[Holders]:
    """Runs processes of ``program``, with ``clients`` holders in total, for the duration of a ``with`` block.
    The processes are killed when the block exits, so their locks expire with their sessions. Raises
    OSError."""
    async with AsyncExitStack() as stack:
        directory, processes = stack.enter_context(temporary_directory()), []
        for first in range(0, clients, clients_each):
            count = min(clients_each, clients - first)
            name_prefix = f"{prefix}bench-held-{first}-"
            options = ["--target", target, "--clients", f"{count}", "--holders", name_prefix]
            log = directory / f"{first}.log"
            processes.append((await stack.enter_async_context(running([*program, *options], log)), log))
        yield Holders(processes)

"""Starts child processes from trio tasks, without blocking the tasks that inject faults and run clients.

This is separate from ``launcher.py`` because the load generators of other systems import ``launcher.py``. If
it imported trio, their measured memory use would grow.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, nullcontext
from pathlib import Path
from subprocess import PIPE
from typing import Any

import trio

from quorate.bench.harness.launcher import child_environment


async def spawn(command: Sequence[str], log: Path | None = None, stdout: Any = PIPE) -> trio.Process:
    """Starts a program with a pipe as its input. Its standard error is appended to ``log``, or inherited if
    ``log`` is None."""
    with log.open("ab") if log else nullcontext() as errors:
        return await trio.lowlevel.open_process(
            command, stdin=PIPE, stdout=stdout, stderr=errors, env=child_environment()
        )


async def reap(process: trio.Process) -> int:
    """Waits for a process, closes its pipes, and returns its exit code."""
    code = await process.wait()
    for pipe in filter(None, (process.stdin, process.stdout)):
        await pipe.aclose()
    return code


@asynccontextmanager
async def running(
    command: Sequence[str], log: Path | None = None, stdout: Any = PIPE
) -> AsyncIterator[trio.Process]:
    """Runs a program for the duration of a ``with`` block, and kills it when the block exits."""
    process = await spawn(command, log, stdout)
    try:
        yield process
    finally:
        process.kill()
        with trio.CancelScope(shield=True):
            await reap(process)


async def lines(pipe: trio.abc.ReceiveStream | None) -> AsyncIterator[bytes]:
    """Yields the complete lines that arrive on a pipe."""
    assert pipe is not None
    partial_line = b""
    async for data in pipe:
        *complete, partial_line = (partial_line + data).split(b"\n")
        for line in complete:
            yield line

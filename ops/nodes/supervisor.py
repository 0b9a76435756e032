"""Starts child processes, restarts them when they end, and stops them at the end.

A child reports that it serves with a line that begins with ``ready:`` on standard output. Its standard input
is an empty pipe that closes when this process ends, even by KILL, so that ``serve --until-eof`` never
outlives it.
"""

from __future__ import annotations

import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

import trio

PAUSE_S: Final = 2.0
"""Time from the end of a process to its restart."""
PAUSE_MAX_S: Final = 4.0
"""The pause doubles up to this while a process never becomes ready. It is short, so that a node with a full
disk serves soon after there is space again."""
GRACE_S: Final = 5.0
"""Time from TERM to KILL."""


@dataclass(frozen=True, slots=True)
class Service:
    """A command to run, and its name for messages."""

    name: str
    command: Sequence[str]
    finished: Path | None = None
    """If this file exists when the process ends, it is not restarted."""
    grace_s: float = GRACE_S


class Started(NamedTuple):
    """A process has started, but does not serve yet."""

    name: str
    pid: int


class Ready(NamedTuple):
    """A process serves."""

    name: str
    pid: int


class Ended(NamedTuple):
    """A process ended by itself. It is restarted after ``pause_s``, unless that is None."""

    name: str
    pid: int
    code: int
    """Exit code, or the negative number of the signal that killed it."""
    was_ready: bool
    pause_s: float | None


Event = Started | Ready | Ended


async def supervise(
    service: Service, events: trio.MemorySendChannel[Event], *, restart: bool, pause_s: float = PAUSE_S
) -> None:
    """Runs ``service`` until cancelled, and with ``restart`` restarts it whenever it ends. Sends ``events``.

    When cancelled, it stops the process and waits for its end.
    """
    pause = pause_s
    while True:
        # Its own process group, so that Ctrl-C at the terminal does not reach it. Not its own session: the
        # kernel may divide processor time by session first.
        process = await trio.lowlevel.open_process(
            service.command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, process_group=0
        )
        was_ready = False
        try:
            await events.send(Started(service.name, process.pid))
            was_ready = await _until_silent(process, service.name, events)
            code = await process.wait()
        finally:
            await stop(process, grace_s=service.grace_s)
            await _close(process)
        pause = pause_s if was_ready else min(2 * pause, PAUSE_MAX_S)
        again = restart and not (service.finished is not None and service.finished.exists())
        await events.send(Ended(service.name, process.pid, code, was_ready, pause if again else None))
        if not again:
            return
        await trio.sleep(pause)


async def _until_silent(process: trio.Process, name: str, events: trio.MemorySendChannel[Event]) -> bool:
    """Reads standard output to its end. Returns whether there was a ``ready:`` line."""
    if process.stdout is None:
        return False
    ready, line = False, b""
    async for chunk in process.stdout:
        if ready:
            continue
        *lines, line = (line + chunk)[-65536:].split(b"\n")
        if any(one.startswith(b"ready:") for one in lines):
            ready = True
            await events.send(Ready(name, process.pid))
    return ready


async def stop(process: trio.Process, *, grace_s: float = GRACE_S) -> None:
    """Sends TERM, and KILL after ``grace_s``. Waits for the end of the process even if cancelled."""
    with trio.CancelScope(shield=True):
        if process.poll() is not None:
            return
        process.terminate()
        with trio.move_on_after(grace_s):
            await process.wait()
        if process.poll() is None:
            process.kill()
        await process.wait()


async def _close(process: trio.Process) -> None:
    with trio.CancelScope(shield=True):
        for stream in (process.stdin, process.stdout):
            if stream is not None:
                await stream.aclose()

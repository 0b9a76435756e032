"""Starts child processes, restarts them if they exit, and stops them on shutdown.

A child reports that it serves with a line that begins with ``ready:`` on standard output. The child's
standard input is an empty pipe, which closes when the supervisor exits or is killed. So a child that runs
``serve --until-eof`` never outlives the supervisor.

A child may also print heartbeats. A heartbeat is a line with ``waits:`` and the condition that the child
still waits for. If a child stops sending heartbeats, the supervisor considers it hung and kills it.
"""

from __future__ import annotations

import signal
import subprocess
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

import trio

from quorate.primitives.backoff import RetryDelays
from quorate.shards.logs import log

PAUSE_S: Final = 2.0
"""Time from the end of a process to its restart."""
PAUSE_MAX_S: Final = 4.0
"""The longest pause before a restart. The pause doubles each time a process exits without having become
ready. The limit is low, so that a node with a full disk resumes soon after space is freed."""
GRACE_S: Final = 5.0
"""Seconds between SIGTERM and SIGKILL when a child is stopped."""
HEARTBEAT_S: Final = 0.5
"""Seconds between a child's heartbeats, the ``waits:`` lines on its standard output."""
SILENT_BEATS: Final = 4
"""A child that misses this many heartbeats counts as not serving."""
HANGING_BEATS: Final = 120
"""A child that misses this many heartbeats is killed."""
STALLED_LOOP_CONDITION: Final = "its event loop, which stands still"


@dataclass(frozen=True, slots=True)
class Service:
    """A command to run, and its name for messages."""

    name: str
    command: Sequence[str]
    finished: Path | None = None
    """If this file exists when the process ends, it is not restarted."""
    grace_s: float = GRACE_S
    waits: Callable[[str], object] | None = None
    """A callback for the child's heartbeats. It receives the condition that the child waits for, or an empty
    string if the child serves clients. If this is None, heartbeats are not monitored."""
    hanging_beats: int = HANGING_BEATS


class Started(NamedTuple):
    """Event: a process has started, but does not serve yet."""

    name: str
    pid: int


class Ready(NamedTuple):
    """Event: a process has begun to serve."""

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
    """Runs ``service`` until cancelled. With ``restart``, starts it again whenever it exits. Reports each
    start, readiness and exit to ``events``.

    When cancelled, it stops the process and waits for its end.
    """
    backoff = RetryDelays(min(2 * pause_s, PAUSE_MAX_S), PAUSE_MAX_S)
    while True:
        # Give the child its own process group, so that Ctrl-C at the terminal does not reach it. Do not give
        # it its own session, because the kernel may then schedule it as a separate group, which changes its
        # CPU share.
        process = await trio.lowlevel.open_process(
            service.command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, process_group=0
        )
        was_ready = False
        try:
            await events.send(Started(service.name, process.pid))
            was_ready = await _OutputReader(process, service, events).read()
            code = await process.wait()
        finally:
            if await stop(process, grace_s=service.grace_s):
                log.warning("a process did not stop in time, and was killed", node=service.name)
            await _close(process)
        if was_ready:
            backoff.reset()
        pause = pause_s if was_ready else backoff.next_s()
        will_restart = restart and not (service.finished is not None and service.finished.exists())
        await events.send(Ended(service.name, process.pid, code, was_ready, pause if will_restart else None))
        if not will_restart:
            return
        await trio.sleep(pause)


class _OutputReader:
    """Reads a child's standard output, and watches it for ``ready:`` lines and heartbeats."""

    def __init__(
        self, process: trio.Process, service: Service, events: trio.MemorySendChannel[Event]
    ) -> None:
        self._process: Final = process
        self._service: Final = service
        self._events: Final = events
        self._missed_beats = 0
        """The number of heartbeat intervals since the child's last heartbeat. A count is used instead of
        elapsed time, because it does not grow while the whole host is paused."""

    async def read(self) -> bool:
        """Reads to the end. Returns whether there was a ``ready:`` line."""
        ready, is_watched, partial_line, on_status = False, False, b"", self._service.waits
        assert self._process.stdout is not None
        async with trio.open_nursery() as nursery:
            async for chunk in self._process.stdout:
                *lines, partial_line = (partial_line + chunk)[-65536:].split(b"\n")
                for line in lines:
                    if line.startswith(b"ready:") and not ready:
                        ready = True
                        await self._events.send(Ready(self._service.name, self._process.pid))
                    elif line.startswith(b"waits:") and on_status is not None:
                        self._missed_beats = 0
                        on_status(line.removeprefix(b"waits:").decode(errors="replace").strip())
                        if not is_watched:
                            is_watched = True
                            nursery.start_soon(self._kill_if_hanging, on_status)
            nursery.cancel_scope.cancel()
        return ready

    async def _kill_if_hanging(self, on_status: Callable[[str], object]) -> None:
        while self._missed_beats < self._service.hanging_beats:
            await trio.sleep(HEARTBEAT_S)
            self._missed_beats += 1
            if self._missed_beats == SILENT_BEATS:
                on_status(STALLED_LOOP_CONDITION)
        log.warning("a process hangs, and is ended", node=self._service.name, pid=self._process.pid)
        self._process.send_signal(signal.SIGABRT)  # Python then writes its call stacks to the log.
        await trio.sleep(HEARTBEAT_S)
        self._process.kill()


async def stop(process: trio.Process, *, grace_s: float = GRACE_S) -> bool:
    """Sends TERM, and KILL after ``grace_s``. Waits for the end of the process even if cancelled. Returns
    whether KILL was needed."""
    if process.poll() is not None:
        return False
    with trio.CancelScope(shield=True):
        process.terminate()
        with trio.move_on_after(grace_s):
            await process.wait()
        is_stuck = process.poll() is None
        if is_stuck:
            process.kill()
        await process.wait()
    return is_stuck


async def _close(process: trio.Process) -> None:
    with trio.CancelScope(shield=True):
        for stream in (process.stdin, process.stdout):
            if stream is not None:
                await stream.aclose()

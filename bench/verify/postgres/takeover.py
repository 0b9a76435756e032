"""Measures how long a lock holder's calls are delayed when the active process exits and a standby takes
over."""

from __future__ import annotations

import signal
import time
from contextlib import ExitStack, closing
from pathlib import Path
from random import Random
from statistics import median
from typing import Final

import trio

from quorate.bench.harness.arguments import show
from quorate.bench.harness.launcher import WAIT_SECONDS
from quorate.bench.harness.ports import reserve_ports
from quorate.bench.verify.postgres.processes import Processes
from quorate.bench.verify.postgres.server import Postgres
from quorate.router.client.client import connect

TARGETS_S: Final = {signal.SIGKILL: 3.0, signal.SIGTERM: 1.0}
CALM_S: Final = (1.0, 2.0)
"""The range of seconds to wait before each signal."""
PAUSE_S: Final = 0.005
"""Seconds between the lock holder's calls."""


def measure(trials: int, callers: int, folder: Path) -> None:
    """Measures and prints the delays, first without load and then while ``callers`` other callers write
    continuously. Raises RuntimeError if the holder loses its lock or an increment."""
    # Imported late: it needs the ``bench`` extra.
    from quorate.bench.harness.background import BackgroundWriters

    with ExitStack() as stack:
        port = stack.enter_context(reserve_ports())
        server = stack.enter_context(closing(Postgres(port + 2)))
        processes = Processes(server.url, folder, port, count=2)
        stack.callback(processes.stop)
        for number in range(2):
            processes.start(number, *processes.cache(number))
        for load in ("idle", f"{callers} callers"):
            if load != "idle":
                stack.enter_context(BackgroundWriters(processes.url, callers, 0.0))
            for stop_signal, target_s in TARGETS_S.items():
                waits = trio.run(_waits, processes, stop_signal, trials)
                show(
                    f"{stop_signal.name.removeprefix('SIG')}, {load}: median {median(waits):.2f} s, longest "
                    f"{max(waits):.2f} s of {trials} (target {target_s:g} s); the lock was kept"
                )


async def _waits(processes: Processes, stop_signal: signal.Signals, trials: int) -> list[float]:
    """Stops the active process ``trials`` times. For each trial, returns the duration of the slowest call
    between the signal and the takeover."""
    random, waits = Random(stop_signal), list[float]()
    async with connect(processes.url) as client:
        lock, counter = client.lock("held"), client.counter("calls")
        async with lock as grant:
            count = await counter.get()
            for _ in range(trials):
                await trio.sleep(random.uniform(*CALM_S))
                active, longest = await trio.to_thread.run_sync(processes.active), 0.0
                process = processes.running[active].process
                process.send_signal(stop_signal)
                has_ended = False
                while not has_ended:  # The loop's last call begins after the process has exited.
                    has_ended, began = process.poll() is not None, time.monotonic()
                    count += 1
                    value = None
                    with trio.move_on_after(WAIT_SECONDS):
                        value = await counter.add(1)
                    if value != count:
                        raise RuntimeError(f"addition {count} returned {value} after {stop_signal.name}")
                    longest = max(longest, time.monotonic() - began)
                    await trio.sleep(PAUSE_S)
                waits.append(longest)
                holder = await lock.holder()
                if holder is None or holder.token != grant.token:
                    raise RuntimeError(f"the lock was lost after {stop_signal.name}")
                processes.end(active)
                await trio.to_thread.run_sync(processes.start, active, *processes.cache(active))
    return waits

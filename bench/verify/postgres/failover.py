"""Measures how much longer than the database's own outage a client has to wait when the database fails
over."""

from __future__ import annotations

import signal
import time
from contextlib import ExitStack, closing
from itertools import product
from pathlib import Path
from typing import Final

from quorate.bench.harness.arguments import show
from quorate.bench.harness.launcher import WAIT_SECONDS
from quorate.bench.harness.ports import reserve_ports
from quorate.bench.verify.postgres.processes import Processes
from quorate.bench.verify.postgres.relay import Relay
from quorate.bench.verify.postgres.server import Postgres, url_of
from quorate.bench.verify.postgres.site import FAST_SETTINGS, start_replica
from quorate.router.blocking.client import connect

OUTAGES_S: Final = (0.0, 4.0)
"""The simulated outages of the database. The longer outage makes the node stop, so its clients must
reconnect."""


def measure(trials: int, folder: Path) -> None:
    """Measures and prints how long a client waits after the primary's host stops responding. Raises
    RuntimeError."""
    for outage_s, dies in product(OUTAGES_S, (False, True)):
        waits = sorted(_trial(outage_s, dies, folder) for _ in range(trials))
        scenario = "the active process dies, too" if dies else "the active process lives"
        show(f"outage of {outage_s:g} s, {scenario}: {waits[0]:.1f} to {waits[-1]:.1f} s more")


def _trial(outage_s: float, dies: bool, folder: Path) -> float:
    with ExitStack() as stack:
        port = stack.enter_context(reserve_ports())
        primary = stack.enter_context(closing(Postgres(port + 2, FAST_SETTINGS)))
        link, front = (stack.enter_context(closing(Relay(primary.port))) for _ in range(2))
        replica = stack.enter_context(closing(start_replica(primary, port + 3, link, is_synchronous=True)))
        options = "--groups", "2", "--database-failover", "lossless" if dies else "checked"
        processes = Processes(url_of(front.port, replica.port), folder, port, *options, count=2)
        stack.callback(processes.stop)
        for number in range(2):
            processes.start(number)
        with connect(processes.url, session_timeout=WAIT_SECONDS) as client:
            counter = client.counter("visits")
            counter.add(1)
            if dies:
                processes.end(0, signal.SIGKILL)
            front.hold()
            primary.stop(signal.SIGQUIT)
            time.sleep(outage_s)  # The database's own outage.
            replica.promote()
            began = time.monotonic()
            counter.add(1, timeout=WAIT_SECONDS)
            return time.monotonic() - began

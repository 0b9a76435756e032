"""Counts what a program's client uses. Linux tells of its children and descriptors."""

from __future__ import annotations

import os
from collections import Counter
from contextlib import suppress
from pathlib import Path

from tests.helpers.waiting import wait_until

SHARED = {"threads: cleaner", "pooled: process reaper"}
"""Java has one cleaner for all clients, and the JDK keeps its idle reapers for a minute."""


def _of_the_process(pid):
    counts, root = Counter(), Path(f"/proc/{pid}")
    tables = [line for table in (root / "net").glob("tcp*") for line in table.read_text().splitlines()]
    connections = {f"socket:[{line.split()[9]}]" for line in tables}
    for descriptor in (root / "fd").iterdir():
        with suppress(FileNotFoundError):  # It was closed meanwhile.
            target = os.readlink(descriptor)
            counts["connections"] += target in connections
            counts["pipes"] += target.startswith("pipe:") and int(descriptor.name) > 2
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with suppress(FileNotFoundError, ProcessLookupError):
            counts["children"] += int(stat.read_text().rpartition(")")[2].split()[1]) == pid
    return counts


def census(program):
    told = program.client("census")
    named = {f"{kind}: {name}": n for kind in ("threads", "pooled") for name, n in told[kind].items()}
    return _of_the_process(program.process.pid) + Counter(named, streams=told["streams"])


def wait_for_base(program, base):
    """Pools may keep more idle threads for a while, but not once the client is closed, and has no base."""

    def leaked():
        more = census(program) - base
        return {
            name: count
            for name, count in more.items()
            if not (name in SHARED and (count == 1 or name.startswith("pooled")))
            and not (base and name.startswith("pooled"))
        }

    wait_until(lambda: not leaked(), state=lambda: f"leaked: {leaked()}")

"""Where the CPU time of one write goes, as it is kept in a file."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import msgspec

from quorate.bench.load.budget.profile import REST, STEPS
from quorate.bench.load.runs.results import MachineInfo
from quorate.bench.load.runs.sampling import ThreadTimes, threads

CLIENT: Final = "client"
LEADER: Final = "leading node"
OTHER: Final = "other node"
KERNEL: Final = "kernel"
SYNC: Final = "sync thread"
ROCKSDB: Final = "RocksDB background"
ALL_STEPS: Final = (KERNEL, *(step for step in STEPS if step != REST), SYNC, ROCKSDB, REST)


class Account(msgspec.Struct, frozen=True, kw_only=True):
    """CPU time of one process, as the kernel counts it for each thread."""

    user: float = 0.0
    """First thread, in the program."""
    system: float = 0.0
    """First thread, in the kernel."""
    sync: float = 0.0
    """The thread that syncs the log, and any others but RocksDB's."""
    rocksdb: float = 0.0

    @property
    def total(self) -> float:
        """Of all threads."""
        return self.user + self.system + self.sync + self.rocksdb


def add(accounts: Iterable[Account], factor: float = 1.0) -> Account:
    """The sum of some accounts, times a factor."""
    known = list(accounts)
    return Account(
        **{name: factor * sum(getattr(one, name) for one in known) for name in Account.__struct_fields__}
    )


def between(pid: int, before: Mapping[int, ThreadTimes], after: Mapping[int, ThreadTimes]) -> Account:
    """The CPU seconds of a process between two samples of its threads."""
    spent = dict.fromkeys(Account.__struct_fields__, 0.0)
    for thread, now in after.items():
        then = before.get(thread, ThreadTimes(now.name, 0.0, 0.0))
        user, system = now.user - then.user, now.system - then.system
        if thread == pid:
            spent["user"], spent["system"] = user, system
        else:
            spent["rocksdb" if now.name.startswith("rocksdb:") else "sync"] += user + system
    return Account(**spent)


class Accounting:
    """Takes the accounts of the servers and of their client; see
    :class:`quorate.bench.load.runs.runner.Observer`."""

    def __init__(self, servers: Sequence[int]) -> None:
        self._servers: Final = servers
        self._before: dict[int, dict[int, ThreadTimes]] = {}
        self.found: list[Account] = []
        """Of each server in order, then of the client."""

    def begin(self, loader: int) -> None:
        """Counts from here on."""
        self._before = {pid: threads(pid) for pid in (*self._servers, loader)}

    def end(self) -> None:
        """Counts until here."""
        self.found = [between(pid, before, threads(pid)) for pid, before in self._before.items()]


class Part(msgspec.Struct, frozen=True, kw_only=True):
    """One process under one load."""

    process: str
    """``client``, ``leading node`` or ``other node``, which is the mean of the others."""
    account: Account
    """Microseconds for each write."""
    samples: dict[str, int] = {}
    """How often the profiler saw the first thread in each step. Empty without a profiler."""

    def steps(self) -> dict[str, float]:
        """Microseconds for each write, by step. Samples divide only the time that the first thread spends
        in the program; the rest is as the kernel counts it."""
        found = dict.fromkeys(ALL_STEPS, 0.0)
        total = sum(self.samples.values())
        for step, count in (self.samples or {REST: 1}).items():
            found[step] = self.account.user * count / (total or 1)
        return {**found, KERNEL: self.account.system, SYNC: self.account.sync, ROCKSDB: self.account.rocksdb}


class Loaded(msgspec.Struct, frozen=True, kw_only=True):
    """One load."""

    callers: int
    operations_per_second: float
    p50_ms: float
    parts: list[Part]
    nodes: int

    @property
    def whole(self) -> float:
        """Microseconds for each write, of all processes together."""
        return sum(
            part.account.total * (self.nodes - 1 if part.process == OTHER else 1) for part in self.parts
        )


class Budget(msgspec.Struct, kw_only=True):
    """All loads."""

    began: str
    command: str
    machine: MachineInfo
    product: str
    profiler: str
    """Empty if there was none."""
    loads: list[Loaded] = []

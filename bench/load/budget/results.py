"""The records in the result file of the budget benchmark, which shows where the CPU time of one write
goes."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import msgspec

from quorate.bench.load.budget.profile import OTHER_STEP, STEPS
from quorate.bench.load.runs.results import MachineInfo
from quorate.bench.load.runs.sampling import ThreadTimes, read_thread_times

CLIENT: Final = "client"
LEADER: Final = "leading node"
OTHER: Final = "other node"
KERNEL: Final = "kernel"
SYNC: Final = "sync thread"
ROCKSDB: Final = "RocksDB background"
ALL_STEPS: Final = (KERNEL, *(step for step in STEPS if step != OTHER_STEP), SYNC, ROCKSDB, OTHER_STEP)


class Account(msgspec.Struct, frozen=True, kw_only=True):
    """CPU time of one process, as the kernel counts it for each thread."""

    user: float = 0.0
    """The main thread's user time."""
    system: float = 0.0
    """The main thread's system time."""
    sync: float = 0.0
    """The time of the thread that syncs the log, and of all other background threads except RocksDB's."""
    rocksdb: float = 0.0

    @property
    def total(self) -> float:
        """The CPU time of all threads together."""
        return self.user + self.system + self.sync + self.rocksdb


def sum_accounts(accounts: Iterable[Account], factor: float = 1.0) -> Account:
    """The sum of some accounts, times a factor."""
    account_list = list(accounts)
    return Account(
        **{
            name: factor * sum(getattr(one, name) for one in account_list)
            for name in Account.__struct_fields__
        }
    )


def cpu_time_between(
    pid: int, before: Mapping[int, ThreadTimes], after: Mapping[int, ThreadTimes]
) -> Account:
    """The CPU seconds of a process between two samples of its threads."""
    spent = dict.fromkeys(Account.__struct_fields__, 0.0)
    for thread, current in after.items():
        earlier = before.get(thread, ThreadTimes(current.name, 0.0, 0.0))
        user, system = current.user - earlier.user, current.system - earlier.system
        if thread == pid:
            spent["user"], spent["system"] = user, system
        else:
            spent["rocksdb" if current.name.startswith("rocksdb:") else "sync"] += user + system
    return Account(**spent)


class CpuAccountant:
    """Measures the CPU time of the servers and of their client. See
    :class:`quorate.bench.load.runs.runner.Observer`."""

    def __init__(self, servers: Sequence[int]) -> None:
        self._servers: Final = servers
        self._before: dict[int, dict[int, ThreadTimes]] = {}
        self.accounts: list[Account] = []
        """The CPU time of each server in order, followed by that of the client."""

    def begin(self, loader_pid: int) -> None:
        """Starts the measurement by recording each thread's CPU time so far."""
        self._before = {pid: read_thread_times(pid) for pid in (*self._servers, loader_pid)}

    def end(self) -> None:
        """Ends the measurement, and stores each process's CPU time since :meth:`begin`."""
        self.accounts = [
            cpu_time_between(pid, before, read_thread_times(pid)) for pid, before in self._before.items()
        ]


class Part(msgspec.Struct, frozen=True, kw_only=True):
    """The CPU time of one process under one load."""

    process: str
    """``client``, ``leading node`` or ``other node``. ``other node`` is the mean of all nodes except the
    leading one."""
    account: Account
    """The CPU time per write, in microseconds."""
    samples: dict[str, int] = {}
    """How often the profiler saw the main thread in each step. Empty without a profiler."""

    def steps(self) -> dict[str, float]:
        """Returns the microseconds per write for each step. Only the main thread's user time is split
        according to the profiler's samples; the other times come from the kernel's counters."""
        step_times = dict.fromkeys(ALL_STEPS, 0.0)
        total = sum(self.samples.values())
        for step, count in (self.samples or {OTHER_STEP: 1}).items():
            step_times[step] = self.account.user * count / (total or 1)
        return {
            **step_times,
            KERNEL: self.account.system,
            SYNC: self.account.sync,
            ROCKSDB: self.account.rocksdb,
        }


class Loaded(msgspec.Struct, frozen=True, kw_only=True):
    """The results of one load with a given number of callers."""

    callers: int
    operations_per_second: float
    p50_ms: float
    parts: list[Part]
    nodes: int

    @property
    def total_microseconds(self) -> float:
        """The CPU time per write of all processes together, in microseconds."""
        return sum(
            part.account.total * (self.nodes - 1 if part.process == OTHER else 1) for part in self.parts
        )


class Budget(msgspec.Struct, kw_only=True):
    """The results of all loads, with a description of the run."""

    began: str
    command: str
    machine: MachineInfo
    product: str
    profiler: str
    """The name of the profiler, or empty if none was used."""
    loads: list[Loaded] = []

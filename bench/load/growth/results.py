"""The results of ``python -m quorate.bench.growth``, and the JSON files that keep them: one
:class:`Growth` each."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from quorate.bench.load.runs.results import MachineInfo, Measurement, keep_json

VERSION: Final = 1
"""Of the file format. Other versions are refused."""
FORMAT: Final = "quorate-growth"


class Restart(msgspec.Struct, frozen=True, kw_only=True):
    """A restart of a node with its state."""

    signal: str
    """How the node was stopped: KILL or TERM."""
    ready_s: float
    """From the start of the process until it serves."""
    resident_mb: float
    """When it serves."""
    read_mb: float
    """After reads all over the state."""


class State(msgspec.Struct, frozen=True, kw_only=True):
    """One node with a state of some size."""

    entries: int
    value_bytes: int
    written_s: float
    disk_mb: float
    """The node's directory after all writes."""
    resident_mb: float
    peak_mb: float
    """The largest resident memory during the writes."""
    restarts: list[Restart]

    @property
    def state_mb(self) -> float:
        """Size of the values alone."""
        return self.entries * self.value_bytes / 1e6


class Written(msgspec.Struct, frozen=True, kw_only=True):
    """The bytes that all nodes wrote during a load."""

    value_bytes: int
    puts: int
    seconds: float
    nodes: int
    wal_bytes: int
    """To write-ahead logs."""
    flushed_bytes: int
    """To tables, by flushes of write buffers."""
    compacted_bytes: int
    """To tables, by compactions."""
    kernel_bytes: int | None
    """To files, as the kernel counts dirty pages; None if it does not tell."""

    def times(self, amount: float) -> float:
        """An amount for each put and node, in multiples of the value."""
        return amount / self.puts / self.nodes / self.value_bytes


class CaughtUp(msgspec.Struct, frozen=True, kw_only=True):
    """A node that was away during writes."""

    value_bytes: int
    puts: int
    keys: int
    groups: int
    snapshots: int
    """Snapshots that the node installed."""
    seconds: float
    """From its start until it had caught up."""
    received_bytes: int | None
    """By its connections; None if ``ss`` is missing."""
    kernel_bytes: int | None
    """Written to files meanwhile."""


class Second(msgspec.Struct, frozen=True, kw_only=True):
    """One second of writes."""

    operations: int
    p99_ms: float
    """0 if no call was answered."""
    compacting: int
    """Nodes on which a compaction ran."""
    flushing: int


class Compactions(msgspec.Struct, frozen=True, kw_only=True):
    """A load, second by second."""

    callers: int
    value_bytes: int
    keys: int
    nodes: int
    seconds: list[Second]
    jobs: int
    """Compactions on all nodes."""
    compacted_bytes: int


class AtRate(msgspec.Struct, frozen=True, kw_only=True):
    """A load relative to the peak."""

    part: float
    """1 is the peak itself, in a closed loop."""
    measurement: Measurement


class Idle(msgspec.Struct, frozen=True, kw_only=True):
    """Idle nodes."""

    groups: int
    seconds: float
    resident_mb: list[float]
    """Of each node."""
    cpu_percent: list[float]
    """Percent of a core, of each node."""
    founded_seconds: float = 0.0
    """From the start of a new cluster until all its nodes served."""
    restart_seconds: float = 0.0
    """From the start of one node with these groups until it served."""


class Sized(msgspec.Struct, frozen=True, kw_only=True):
    """A measurement of the section ``size``."""

    scale: float
    """1 is ten times the usual size."""
    name: str
    unit: str
    value: float


class Growth(msgspec.Struct, kw_only=True):
    """The results of all sections. Sections that were not measured are empty."""

    format: str = FORMAT
    version: int = VERSION
    began: str
    """In UTC, ISO 8601."""
    command: str
    machine: MachineInfo
    product: str
    state: list[State] = []
    bytes: list[Written] = []
    snapshot: list[CaughtUp] = []
    compaction: list[Compactions] = []
    load: list[AtRate] = []
    idle: list[Idle] = []
    size: list[Sized] = []


def write(growth: Growth, path: Path) -> None:
    """Writes a file. Raises OSError."""
    keep_json(path, growth)


def read(path: Path) -> Growth:
    """Reads a file. Raises ValueError with what is wrong, or OSError."""
    try:
        found = msgspec.json.decode(path.read_bytes(), type=Growth)
    except msgspec.DecodeError as error:
        raise ValueError(f"{path} is not a result of python -m quorate.bench.growth: {error}") from error
    if found.format != FORMAT:
        raise ValueError(f"{path} is not a result of python -m quorate.bench.growth")
    if found.version != VERSION:
        raise ValueError(f"{path} has version {found.version}; this program reads {VERSION}")
    return found

"""The results of ``quorate bench run``, and their JSON files. Each file holds one :class:`Run`."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec
from msgspec import structs

from quorate.shards.storage.store.atomic_files import PUBLIC, write_atomically

VERSION: Final = 1
"""The version of the file format. Files of other versions are rejected."""

Duration = Annotated[float, msgspec.Meta(ge=0)]


class Shape(msgspec.Struct, frozen=True, kw_only=True):
    """The parameters of a load. Measurements with equal shapes can be compared."""

    workload: str
    """A name in ``quorate.bench.load.runs.workloads.WORKLOADS``."""
    callers: int
    """The number of concurrent calls. In a fixed-rate load, this is the maximum."""
    clients: int = 1
    """The callers are spread over this many clients, each with its own connections and session."""
    groups: int = 16
    """The number of data groups, for systems that have groups."""
    nodes: int = 3
    value_bytes: int = 128
    keys: int = 1000
    rate: float | None = None
    """The number of calls scheduled per second. At such a fixed rate, latencies count from when a call was
    due. None means a closed loop, in which each caller makes its next call as soon as it is answered."""
    distribution: str = "uniform"
    """How callers choose among the keys: ``uniform`` or ``zipfian``."""
    read_share: float = 0.9
    """The share of reads among the calls of ``mixed``, from 0 to 1."""
    incompressible: bool = False
    """Whether values are random bytes. Otherwise they repeat one letter."""
    processes: int = 1
    """The number of load generator processes, which divide the callers, the clients and the rate among
    them."""
    leases: bool = False
    """Whether each client of etcd keeps a lease alive. Quorate's clients always keep their sessions alive."""
    watchers: int = 1000
    """The number of connections that receive each event in the ``fanout`` workload."""
    idle_watchers: int = 0
    """The number of additional clients, in another process, that watch a key which never changes."""
    delay_ms: float = 0.0
    """The round-trip time between the nodes' zones; 0 without zones. See ``zones.py``."""
    beside: str = ""
    """With zones, the node in the load's zone: ``leader`` or ``follower``."""


class Interval(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The calls that ended in one part of a measurement, usually a second."""

    end_s: Duration
    """The end of the interval, in seconds since the start of the measurement."""
    seconds: Annotated[float, msgspec.Meta(gt=0)]
    operations: Annotated[int, msgspec.Meta(ge=0)]
    errors: Annotated[int, msgspec.Meta(ge=0)] = 0
    p50_ms: Duration | None = None
    """The median latency. This and ``p99_ms`` are None if no call was answered."""
    p99_ms: Duration | None = None
    latencies: str | None = None
    """An encoded HdrHistogram of microseconds, for merging the intervals of several processes."""


class Calls(msgspec.Struct, frozen=True, kw_only=True):
    """The answered calls of one kind, such as the reads of a mixed load."""

    operations: Annotated[int, msgspec.Meta(ge=0)]
    p50_ms: Duration
    p99_ms: Duration
    latencies: str | None = None
    """An encoded HdrHistogram of microseconds."""


class Load(msgspec.Struct, frozen=True, kw_only=True):
    """The result that a load generator prints."""

    operations: Annotated[int, msgspec.Meta(ge=0)]
    seconds: Annotated[float, msgspec.Meta(gt=0)]
    errors: Annotated[int, msgspec.Meta(ge=0)] = 0
    """The number of failed calls. They do not count in ``operations``."""
    latencies: str | None = None
    """An encoded HdrHistogram of microseconds; None if the load generator has only percentiles."""
    p50_ms: Duration
    p90_ms: Duration
    p99_ms: Duration
    p999_ms: float | None = None
    longest_ms: Duration
    late_p50_ms: Duration | None = None
    """The median time by which the load generator was late in noticing that a call was due. It applies only
    to fixed-rate loads. Such delays arise when the generator's process pauses or waits for a CPU, and they
    are included in the latencies. This field and ``late_p99_ms`` are None if the delay is not measured."""
    late_p99_ms: Duration | None = None
    cpu_seconds: float | None = None
    """CPU time of the process during the measurement."""
    peak_mb: float | None = None
    """The largest resident memory of the process."""
    extra: dict[str, float] = {}
    """Additional metrics, whose names end with their unit, such as ``gap_s``. ``given_up_calls`` counts the
    calls that were due but never begun."""
    reasons: dict[str, int] = {}
    """The number of failed calls for each reason. They may add up to less than ``errors``."""
    series: list[Interval] = []
    """The measurement over time; empty if the load generator does not record it."""
    kinds: dict[str, Calls] = {}
    """Separate results under the keys ``read`` and ``write``, if the load makes both kinds of
    calls."""
    warnings: list[str] = []
    """Reasons to distrust the results, for example that the load generator was the bottleneck, or was
    interrupted."""
    began_at: float | None = None
    """The Unix time at which the measurement began."""

    def with_pause_warnings(self) -> Load:
        """Returns a copy with a warning for each of p50 and p99 that is at least half due to the load
        generator's own delay."""
        pause_warnings = [
            f"the load's own pauses explain half or more of {name}; give it more CPUs or --processes"
            for name, late, latency in (
                ("p50", self.late_p50_ms, self.p50_ms),
                ("p99", self.late_p99_ms, self.p99_ms),
            )
            if late and late >= latency / 2
        ]
        return structs.replace(self, warnings=list(dict.fromkeys(self.warnings + pause_warnings)))


class Cost(msgspec.Struct, frozen=True, kw_only=True):
    """The resources that all servers used during a measurement."""

    cpu_seconds: float
    resident_mb: list[float]
    """The resident memory of each node at the end of the measurement."""
    written_bytes: int | None = None
    """The bytes written to files, as the kernel counts them."""
    syncs: int | None = None
    """How often the servers synced their logs; None if they do not count that."""


class Measurement(msgspec.Struct, frozen=True, kw_only=True):
    """One load on one system."""

    subject: str
    """A name in ``quorate.bench.load.runs.registry.SUBJECTS``."""
    shape: Shape
    repeat: int
    """The index of the repeat, counted from 0."""
    load: Load
    cost: Cost | None = None

    @property
    def rate(self) -> float:
        """Operations a second."""
        return self.load.operations / self.load.seconds


class SubjectInfo(msgspec.Struct, frozen=True, kw_only=True):
    """Describes a system that was measured, or that was skipped because it is not installed."""

    name: str
    title: str
    version: str = ""
    note: str = ""
    """A caveat for readers of a comparison."""
    missing: str | None = None
    """Why the system was not measured, and what to install. None if it was available."""


class Failed(msgspec.Struct, frozen=True, kw_only=True):
    """A measurement that failed."""

    subject: str
    shape: Shape
    repeat: int
    reason: str


class StoredRatio(msgspec.Struct, frozen=True, kw_only=True):
    """The ratio of a system's metric to the base system's metric. It is stored for programs that read the
    result file; see ``ratios.py``."""

    subject: str
    base: str
    shape: Shape
    figure: str
    times: float
    interval: tuple[float, float] | None
    """The 95 % confidence interval, or None if there are too few repeats."""
    verdict: str
    """The verdict on ``subject``: ``better``, ``worse``, ``no clear difference`` or ``too few repeats``."""


class MachineInfo(msgspec.Struct, frozen=True, kw_only=True):
    """The host that a measurement ran on. Result files store it under the key ``machine``."""

    cpu: str
    cores: int
    memory_gb: float
    system: str
    python: str
    disk: str
    """The file system and device, followed by a comma and the latency of a sync."""

    def differences(self, other: MachineInfo) -> list[tuple[str, Any, Any]]:
        """Fields in which two hosts differ, with both values. The measured sync latency is ignored."""
        this_host, other_host = (
            structs.replace(host, disk=host.disk.rpartition(", ")[0]) for host in (self, other)
        )
        pairs = (
            (name, getattr(this_host, name), getattr(other_host, name)) for name in self.__struct_fields__
        )
        return [pair for pair in pairs if pair[1] != pair[2]]


class Run(msgspec.Struct, frozen=True, kw_only=True):
    """The results of one invocation of ``quorate bench run``."""

    format: str = "quorate-bench"
    version: int = VERSION
    began: str
    """When the run began, in UTC and ISO 8601 format."""
    command: str
    """The command line that repeats the run."""
    machine: MachineInfo
    subjects: list[SubjectInfo]
    measurements: list[Measurement]
    failed: list[Failed] = []
    max_p99_ms: float | None = None
    """If the run searches for the highest sustainable rate, this is the p99 latency that a rate must stay
    below. Otherwise it is None."""
    ratios: list[StoredRatio] = []


def write_run(run: Run, path: Path) -> None:
    """Writes a run to a JSON file. Raises OSError."""
    save_json(path, run)


def save_json(path: Path, value: Any) -> None:
    """Writes a value as indented JSON. Raises OSError."""
    save_atomically(path, msgspec.json.format(msgspec.json.encode(value), indent=1) + b"\n")


def save_atomically(path: Path, data: bytes) -> None:
    """Replaces a file atomically, so that it is never half written. Symbolic links are followed. A device, or
    a file in a read-only directory, is overwritten in place instead. Raises an OSError that names
    ``path``."""
    target = path.resolve()
    try:
        if target.exists() and not (target.is_file() and os.access(target.parent, os.W_OK)):
            target.write_bytes(data)
        else:
            write_atomically(target, data, PUBLIC)
    except OSError as error:
        raise OSError(error.errno, error.strerror, str(path)) from error


def read_run(path: Path) -> Run:
    """Reads a run from a JSON file. Raises ValueError if its content is invalid, or OSError."""
    data = path.read_bytes()
    try:
        head = msgspec.json.decode(data)
    except (msgspec.DecodeError, RecursionError) as error:
        raise ValueError(f"{path} is not a result of quorate bench run: {error}") from error
    try:
        if not isinstance(head, dict) or head.get("format") != "quorate-bench":
            raise ValueError(f"{path} is not a result of quorate bench run")
        if head.get("version") != VERSION:
            raise ValueError(f"{path} has version {head.get('version')!r}; this program reads {VERSION}")
        return msgspec.json.decode(data, type=Run)
    except msgspec.DecodeError as error:
        raise ValueError(f"{path}: {error}") from error

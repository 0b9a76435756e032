"""Runs a plan: starts, loads and stops clusters, and saves each result as soon as it is available."""

from __future__ import annotations

import os
import select
import signal
import subprocess
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Final, Protocol

import msgspec

from quorate.bench.harness.launcher import Child, temporary_directory
from quorate.bench.load.runs.idle import WATCHING
from quorate.bench.load.runs.medians import with_ratios
from quorate.bench.load.runs.plan import START_S, ClusterPlan, Plan, Step
from quorate.bench.load.runs.progress import PROGRESS_PREFIX
from quorate.bench.load.runs.recording import BEGUN_LINE, ENDED_LINE
from quorate.bench.load.runs.results import (
    Cost,
    Failed,
    Load,
    Measurement,
    Run,
    Shape,
    SubjectInfo,
    write_run,
)
from quorate.bench.load.runs.sampling import Meter, read_usage
from quorate.bench.load.runs.subjects import Cluster, CountsSyncs, HasDatabase, Subject
from quorate.bench.load.runs.workloads import WORKLOADS
from quorate.bench.load.targets.capacity import next_rate
from quorate.bench.load.targets.running import RunningCluster

OVERTIME_SECONDS: Final = 180.0
"""A load that takes this much longer than expected is killed."""
_INTERRUPT_SECONDS: Final = 60.0
"""How long to wait for an interrupted load to print its result. A second interrupt ends the wait."""
_POLL_SECONDS: Final = 1.0
"""How often to check that all servers are still running. Without the check, a client would keep waiting for a
dead server."""
_RECEIVE_BYTES: Final = 1 << 16
_REASON_CHARACTERS: Final = 300
_LOG_TAIL_CHARACTERS: Final = 200


class ProgressListener(Protocol):
    """Shows the progress of a run."""

    def on_begin(self, description: str, left_s: float) -> None:
        """Called when a step begins. ``left_s`` is the estimated time for the rest of the run."""

    def on_progress(self, line: str) -> None:
        """Called each second with the load generator's progress line."""

    def on_result(self, result: Measurement | Failed) -> None:
        """Called when a measurement has finished or failed."""


class StepFailed(RuntimeError):
    """A measurement failed. The message gives the reason."""


class ServerEnded(StepFailed):
    """A server exited unexpectedly during a load."""

    def __init__(self) -> None:
        super().__init__("a server ended by itself")


class LoadInterrupted(KeyboardInterrupt):
    """A KeyboardInterrupt that carries the partial result of the interrupted load."""

    def __init__(self, load: Load) -> None:
        super().__init__()
        self.load: Final = load


class Observer(Protocol):
    """Observes processes while a load runs."""

    def begin(self, loader_pid: int) -> None:
        """Called with the load generator's process id when it starts, and again when its warm-up is over."""

    def end(self) -> None:
        """Called when the measurement may have ended. It can be called several times, and only the last call
        counts."""


class CostObserver:
    """Measures the CPU time, memory, disk writes and syncs of a cluster during a load."""

    def __init__(self, cluster: Cluster, *, counts_syncs: bool = True) -> None:
        self._cluster: Final = cluster
        self._counts_syncs: Final = counts_syncs
        self._meter = _start_meter(cluster, counts_syncs)
        self.cost: Cost | None = None

    def begin(self, loader_pid: int) -> None:
        """Starts a new measurement, and discards the counts so far."""
        self._meter = _start_meter(self._cluster, self._counts_syncs)

    def end(self) -> None:
        """Stores the cost since :meth:`begin`."""
        self.cost = self._meter.read(self._cluster.pids)


@dataclass(slots=True)
class TimeLeft:
    """Estimates the time left in a run. The planned time is scaled by how fast the run has been so far."""

    total_s: float
    expected_s: float = 0.0
    """The planned duration of the measurements that have finished so far."""
    began: float = 0.0

    def left_s(self) -> float:
        """Returns the estimated seconds until the run ends."""
        elapsed = time.monotonic() - self.began
        factor = elapsed / self.expected_s if self.expected_s > START_S else 1.0
        return max(self.total_s - self.expected_s, 0.0) * factor


class Runner:
    """One run of a plan."""

    def __init__(
        self, plan: Plan, run: Run, path: Path, data: Path | None, listener: ProgressListener
    ) -> None:
        """``run`` receives the results, and is written to ``path``. ``data`` is the parent of the clusters'
        directories; None means the system's temporary directory."""
        self._plan: Final = plan
        self._path: Final = path
        self._data: Final = data
        self._listener: Final = listener
        self._time_left: Final = TimeLeft(plan.total_s)
        self._broken: Final[dict[tuple[str, int, int], str]] = {}
        """The reason why a cluster could not be started, by server name, node count and group count."""
        self.run: Final = run

    def execute(self) -> None:
        """Makes all measurements. A failed measurement is recorded, and the run continues. Raises OSError if
        results or data cannot be written."""
        self._time_left.began = time.monotonic()
        for batch in self._plan.batches():
            self._run_batch(batch)

    def _run_batch(self, batch: ClusterPlan) -> None:
        key = (batch.server.server, batch.nodes, batch.groups)
        remaining_steps = deque(batch.steps)
        while remaining_steps and key not in self._broken:
            self._listener.on_begin(f"{batch.server.server} starts", self._time_left.left_s())
            with temporary_directory(self._data) as directory:
                try:
                    cluster = batch.server.start(directory, batch.nodes, batch.groups)
                except (RuntimeError, OSError) as error:
                    self._broken[key] = f"it did not start: {error}"
                else:
                    try:
                        self._run_steps(cluster, remaining_steps)
                    except RuntimeError as error:
                        self._broken[key] = str(error)
        self._time_left.expected_s += START_S
        for step in remaining_steps:
            self._save_result(step, _make_failure(step, step.shape, self._broken[key]))

    def _run_steps(self, cluster: Cluster, remaining_steps: deque[Step]) -> None:
        """Runs the remaining steps, and then stops the cluster. Returns early after a failed step, which may
        leave the cluster in a bad state."""
        try:
            while remaining_steps:
                step = remaining_steps.popleft()
                result = self._measure(step, cluster)
                self._save_result(step, result)
                if isinstance(result, Failed):
                    return
                if (rate := next_rate(self.run, result)) is not None:
                    shape = msgspec.structs.replace(step.shape, rate=rate)
                    remaining_steps.appendleft(Step(step.subject, shape, step.repeat))
        finally:
            cluster.stop()

    def _save_result(self, step: Step, result: Measurement | Failed) -> None:
        self._time_left.expected_s += self._plan.expected_s(step)
        if isinstance(result, Failed):
            self.run.failed.append(result)
        else:
            self.run.measurements.append(result)
        write_run(with_ratios(self.run), self._path)
        self._listener.on_result(result)

    def _measure(self, step: Step, cluster: Cluster) -> Measurement | Failed:
        self._listener.on_begin(describe_step(step), self._time_left.left_s())
        # Some systems always have one node, regardless of the requested number.
        nodes = 1 if isinstance(cluster, HasDatabase) else len(cluster.pids) or 1
        if isinstance(cluster, RunningCluster):
            nodes = cluster.nodes
        shape = msgspec.structs.replace(step.shape, nodes=nodes)
        plan, servers = self._plan, cluster.pids
        try:
            load_shape = msgspec.structs.replace(shape, idle_watchers=0)
            limit_s = plan.expected_s(step) + OVERTIME_SECONDS
            workload = WORKLOADS[shape.workload]
            # Querying the sync counts would noticeably add to the CPU time of idle servers.
            costs, ends_servers = (
                CostObserver(cluster, counts_syncs=not workload.holds),
                workload.ends_servers,
            )
            with run_idle_watchers(step.subject, cluster, shape, limit_s):
                load = run_load(
                    step.subject.load(cluster, load_shape, plan.seconds, plan.warm_up),
                    limit_s,
                    costs,
                    [] if ends_servers else servers,
                    lambda line: self._listener.on_progress(f"{step.subject.name}, {shape.workload}, {line}"),
                )
            if ends_servers and shape.workload != "hold-restart" and _count_exited(servers) > 1:
                raise ServerEnded  # The load killed only one server, so another one crashed.
            cost = costs.cost
            if cost is None and cluster.pids and not ends_servers:
                raise ServerEnded
        except LoadInterrupted as interrupt:
            self._save_result(
                step,
                Measurement(
                    subject=step.subject.name,
                    shape=shape,
                    repeat=step.repeat,
                    load=interrupt.load,
                    cost=costs.cost,
                ),
            )
            raise
        except ProcessLookupError, ServerEnded:
            log_tail = " ".join(cluster.last_words().split())[-_LOG_TAIL_CHARACTERS:]
            return _make_failure(step, shape, f"{ServerEnded()}; the last output: {log_tail}")
        except (RuntimeError, OSError) as error:
            return _make_failure(step, shape, str(error))
        return Measurement(subject=step.subject.name, shape=shape, repeat=step.repeat, load=load, cost=cost)


def describe_step(step: Step) -> str:
    """Describes a measurement."""
    shape = step.shape
    parts = [f"{step.subject.name}: {shape.workload}, {shape.callers} callers"]
    if shape.clients > 1:
        parts.append(f"{shape.clients} clients")
    if shape.rate is not None:
        parts.append(f"{shape.rate:g} a second")
    if shape.beside:
        parts.append(f"beside the {shape.beside}")
    parts.append(f"{shape.value_bytes} bytes, {shape.groups} groups, repeat {step.repeat + 1}")
    return ", ".join(parts)


def build_subject_info(subject: Subject) -> SubjectInfo:
    """A system's name, version and notes."""
    missing = subject.why_unavailable()
    version = "" if missing else subject.version()
    return SubjectInfo(
        name=subject.name, title=subject.title, version=version, note=subject.note, missing=missing
    )


def _make_failure(step: Step, shape: Shape, reason: str) -> Failed:
    one_line = " ".join(reason.split())
    return Failed(
        subject=step.subject.name, shape=shape, repeat=step.repeat, reason=one_line[:_REASON_CHARACTERS]
    )


# --- One load -----------------------------------------------------------------------------------------


@contextmanager
def run_idle_watchers(subject: Subject, cluster: Cluster, shape: Shape, limit_s: float) -> Iterator[None]:
    """Runs the shape's idle watchers, if it has any, for the duration of a ``with`` block. Raises StepFailed
    if they do not start or exit early, or ServerEnded."""
    if not shape.idle_watchers:
        yield
        return
    # Every load generator accepts the workload ``write``. With idle watchers, it ignores the workload and
    # the durations.
    idle = Shape(workload="write", callers=1, idle_watchers=shape.idle_watchers)
    command = subject.load(cluster, idle, 1.0, 0.0)
    with NamedTemporaryFile() as errors:
        child = Child(
            command, Path(errors.name), stdin=subprocess.PIPE, stdout=subprocess.PIPE, process_group=0
        )
        with child.process as process:
            try:
                if WATCHING.encode() not in _read_lines(process, limit_s, cluster.pids):
                    raise StepFailed(f"the idle watchers did not start: {child.last_words()}")
                yield
                if process.poll() is not None:
                    raise StepFailed(f"the idle watchers ended early: {child.last_words()}")
            finally:
                process.kill()


def run_load(
    command: list[str],
    limit_s: float,
    observer: Observer,
    servers: Sequence[int],
    on_progress: Callable[[str], None] = lambda line: None,
) -> Load:
    """Runs a load generator until it exits, and returns its result. Raises ServerEnded if one of ``servers``
    exits, StepFailed if the load fails, or LoadInterrupted. Errors of the observer propagate."""
    with NamedTemporaryFile() as errors:
        child = Child(command, Path(errors.name), stdout=subprocess.PIPE, process_group=0)
        process = child.process
        output = _OutputParser(process.pid, observer, on_progress)
        try:
            observer.begin(process.pid)
            output.read(_read_lines(process, limit_s, servers))
            code = process.wait()
        except KeyboardInterrupt:
            if output.has_begun:
                if not output.has_ended:
                    process.send_signal(signal.SIGINT)
                # If the load prints no result, the original KeyboardInterrupt is raised again.
                with suppress(RuntimeError, OSError, msgspec.DecodeError):
                    output.read(_read_lines(process, _INTERRUPT_SECONDS, ()))
                    raise LoadInterrupted(msgspec.json.decode(output.last, type=Load)) from None
            raise
        finally:
            if process.stdout is not None:
                process.stdout.close()
            # Kill the whole process group, so that no worker continues to write after the clean-up.
            if process.returncode is None:
                os.killpg(process.pid, signal.SIGKILL)
            child.end(signal.SIGKILL)
        # Check the servers first. The calls may have succeeded even though a server crashed. And if they
        # failed, a crash is the more useful reason to report.
        _check_servers_alive(servers)
        if code != 0:
            exit_message = f"the load exited with code {code}"
            raise StepFailed(child.last_words() if child.said().strip() else exit_message)
    try:
        return msgspec.json.decode(output.last, type=Load).with_pause_warnings()
    except msgspec.DecodeError:
        raise StepFailed("the load printed no result") from None


@dataclass(slots=True)
class _OutputParser:
    """Interprets the lines that a load prints."""

    pid: int
    observer: Observer
    progressed: Callable[[str], None]
    has_begun: bool = False
    has_ended: bool = False
    last: str = ""

    def read(self, lines: Iterator[bytes]) -> None:
        for line in (raw.decode(errors="replace").strip() for raw in lines):
            if line == BEGUN_LINE:
                self.has_begun = True
                self.observer.begin(self.pid)
            elif line.startswith(PROGRESS_PREFIX):
                self.progressed(line.removeprefix(PROGRESS_PREFIX))
            elif line:
                self.last = line
                # Some load generators do not print the line `measured`, so any line may mark the end of the
                # measurement.
                if not self.has_ended:
                    self.has_ended = line == ENDED_LINE
                    self.observer.end()


def _read_lines(process: subprocess.Popen[bytes], limit_s: float, servers: Sequence[int]) -> Iterator[bytes]:
    """Yields the lines that a process prints, as they arrive. Raises StepFailed after ``limit_s`` seconds,
    and ServerEnded if one of ``servers`` exits."""
    if process.stdout is None:
        return
    deadline, partial_line = time.monotonic() + limit_s, b""
    while True:
        seconds_left = deadline - time.monotonic()
        if seconds_left <= 0:
            raise StepFailed(f"the load did not end within {limit_s:.0f} s")
        _check_servers_alive(servers)
        if not select.select([process.stdout], [], [], min(seconds_left, _POLL_SECONDS))[0]:
            continue
        data = os.read(process.stdout.fileno(), _RECEIVE_BYTES)
        *lines, partial_line = (partial_line + data).split(b"\n")
        yield from lines
        if not data:
            yield partial_line
            return


def _check_servers_alive(servers: Sequence[int]) -> None:
    if _count_exited(servers):
        raise ServerEnded


def _count_exited(servers: Sequence[int]) -> int:
    ended = 0
    for pid in servers:
        try:
            read_usage(pid)
        except ProcessLookupError:
            ended += 1
    return ended


def _start_meter(cluster: Cluster, counts_syncs: bool) -> Meter:
    syncs = cluster.syncs if counts_syncs and isinstance(cluster, CountsSyncs) else None
    return Meter(cluster.pids, syncs, cluster.database_pid if isinstance(cluster, HasDatabase) else None)

"""``quorate bench run``: starts systems one after the other, puts load on them, and saves the results."""

from __future__ import annotations

import shlex
import signal
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from datetime import UTC, datetime
from importlib.util import find_spec
from pathlib import Path
from typing import Annotated, Any, Final, Literal

import msgspec

from quorate.bench.load.runs.machine import describe_host
from quorate.bench.load.runs.options import (
    DEFAULTS,
    find_unsupported_flags,
    non_default_options,
    with_options,
)
from quorate.bench.load.runs.plan import Plan, build_shapes
from quorate.bench.load.runs.quorate_subject import LOSSY, QUORATE, QUORATE_NOPAXOS, QUORATE_TLS
from quorate.bench.load.runs.registry import DEFAULT_SUBJECTS, SUBJECTS
from quorate.bench.load.runs.results import Failed, MachineInfo, Measurement, Run, Shape
from quorate.bench.load.runs.runner import Runner, build_subject_info
from quorate.bench.load.runs.subjects import Subject
from quorate.bench.load.runs.workloads import WORKLOADS
from quorate.bench.load.runs.zones import ZONED_SUBJECTS, ZonedSubject, in_both_places
from quorate.bench.load.targets.capacity import FIRST_RATE, USUAL_STEPS
from quorate.bench.load.targets.preparation import prepared_keys
from quorate.bench.load.targets.running import RunningCluster
from quorate.ops.cli.arguments import (
    ContextName,
    Counts,
    CountsOrAuto,
    Directory,
    Flag,
    GivenCluster,
    GivenFile,
    GivenFileName,
    OutputFile,
    Positive,
    Rate,
    Seconds,
    Whole,
    Words,
)
from quorate.ops.cli.common import CommonOptions
from quorate.ops.cli.exits import DONE, FAILED, Failure, UsageError, notice, one_line, reported_as
from quorate.ops.cli.output import check_writable
from quorate.ops.cli.program import Parameter, read_by
from quorate.ops.cli.progress import Progress
from quorate.ops.cli.signals import handle_signals
from quorate.ops.cli.tables import printable
from quorate.ops.cli.values import show_seconds
from quorate.ops.commands.tools.bench_target import clean_up_after, reached
from quorate.router.extras import format_install_hint
from quorate.shards.requirements import require_linux

OPTION_MAXIMUMS: Final = {
    "callers": 10_000,
    "contenders": 10_000,
    "clients": 10_000,
    "groups": 1024,
    "value_bytes": 1 << 20,
    "keys": 1_000_000,
    "nodes": 9,
    "processes": 256,
}
"""The largest value of each numeric option that the load generators and servers support."""
_DEFAULT_NODES: Final = 3
_DEFAULT_GROUPS: Final = (16,)
_DEFAULT_IN_ZONES: Final = (QUORATE, SUBJECTS["etcd"])
_HISTOGRAM_MODULE: Final = "hdrh"
_MEMORY_FILE_SYSTEMS: Final = ("tmpfs", "ramfs")
"""File system types that keep their data in memory."""


def _join_with_commas(words: Any) -> str:
    return ",".join(map(str, words))


def _parse_share(text: str) -> float:
    try:
        return float(text.removesuffix("%")) / (100 if text.endswith("%") else 1)
    except ValueError:
        raise ValueError(f"{text}: expected a share, like 0.95 or 95%") from None


Share = Annotated[float, read_by(_parse_share, "SHARE")]
Workloads = Annotated[Words, Parameter(show_default=_join_with_commas)]
Groups = Annotated[CountsOrAuto, Parameter(show_default=_join_with_commas)]


def run(
    *,
    url: Annotated[str | None, Parameter(metavar="URL"), GivenCluster] = None,
    subjects: Words | None = None,
    workloads: Workloads = ("write", "read"),
    callers: Counts | None = None,
    clients: Counts | None = None,
    rate: Rate | None = None,
    max_p99: Seconds | None = None,
    seconds: Seconds = 2.0,
    warm_up: Seconds = 1.0,
    repeats: Positive = 1,
    groups: Groups = _DEFAULT_GROUPS,
    value_bytes: Counts | None = None,
    keys: Positive = 1000,
    distribution: Literal["uniform", "zipfian"] = "uniform",
    read_share: Share = DEFAULTS.read_share,
    incompressible: Flag = False,
    leases: Flag = False,
    contenders: Counts | None = None,
    watchers: Positive = DEFAULTS.watchers,
    idle_watchers: Whole = 0,
    processes: Positive = 1,
    nodes: Positive = _DEFAULT_NODES,
    delay: Seconds | None = None,
    tls: bool = False,
    data: Directory | None = None,
    output: OutputFile = None,
    context: Annotated[ContextName | None, GivenCluster] = None,
    tls_ca: GivenFileName | None = None,
    tls_cert: GivenFileName | None = None,
    tls_key: GivenFileName | None = None,
    token_file: GivenFile | None = None,
) -> int:
    """Measure systems one after the other, and save the results.

    Options that take a list are measured in all combinations. Without --url, a new cluster is started for
    each combination of system, number of groups and repeat. Only one cluster runs at a time. The results are
    saved after every measurement. Exit code 1: a measurement gave no result. Failed calls are part of a
    result, and do not change the exit code.

    A server's crash fails the repeat, even if every call succeeded. The run notices only crashes of servers
    that it started, and not of one that the workload itself restarts. If the cluster stops answering, open
    calls count as failed after another 10 s without an answer, or 60 s in Go.

    Each second, a line shows the percentiles of up to 2,000 calls of each process. The results file has the
    same series from all calls, and under `ratios` the ratios of all figures to the first system. Ctrl-C waits
    up to 2 s for open calls, saves the results so far, and exits with code 130. ZooKeeper, PySyncObj,
    election, fanout, recovery and the lock holders have no series, so there Ctrl-C keeps only the earlier
    measurements.

    A load in Python warns if it runs or waits for a CPU over 90 % of the time. With --rate, it also warns if
    over 1 % of the calls wait for a free caller. At a rate, each load but ZooKeeper's in Java measures its
    own delay: how late it notices that a call is due. Latencies include that delay, so the load warns if it
    is at least half of p50 or p99.

    On a running cluster, --rate limits the preparation of the keys after the first 256 KiB. The measurement
    fails if one of those calls gets no answer for 15 s.

    On a running etcd, a single client connects to the URL's first address, and --clients are spread over all
    addresses. Watches do not renew etcd's login token (a JWT), so keep a measurement of lock-contended
    shorter than the token's lifetime. At its end, the run waits only 10 s for each address to delete its
    keys.

    Only Quorate's Python load and both loads of etcd have --distribution, --read-share, --incompressible and
    --idle-watchers.

    Parameters
    ----------
    url
        Measure this running cluster: quorate[s]://HOST:PORT[/NAMESPACE], or http[s]://HOST:PORT for etcd.
        The run writes under names of its own, and removes them. Default: start new clusters, whatever
        $QUORATE_URL says.
    subjects
        Systems to measure. Default: quorate, quorate-one, quorate-embedded, floor, and whichever of etcd,
        ZooKeeper, NATS and PySyncObj are installed. quorate and quorate-nopaxos together are also measured
        with 1 % of their messages lost.
    workloads
        The workloads: write, read, read-sequential, mixed, counter, lock, lock-contended, semaphore,
        read-write-lock, latch, barrier, id-generator, group, election, queue, work-queue, drain,
        drain-transact, submit, submit-bulk, serve, serve-calm, serve-lanes, serve-blocked, counter-map,
        multimap, sorted-map, sorted-set, tree, log, kv, transaction, transfer, transfer-pinned, atomically,
        atomically-read, cached, fanout, sessions, sessions-write, recovery, values, hold, hold-kill or
        hold-restart.
    callers
        Number of concurrent calls. Default: depends on the workload.
    clients
        Spread the callers over this many clients, each with its own connections and session. Without
        --callers, each client has one caller. Default: all callers share one client. In hold, hold-kill
        and hold-restart, the number of lock holders (default 1,000).
    rate
        Start this many calls per second, even if earlier ones are still waiting. Latency then counts from
        when a call was due, and --callers limits the concurrent calls (default 1,024; in fanout, 1). Without
        --rate, each caller makes its next call when the last one is answered.
    max_p99
        Search for the highest rate that keeps p99 below this latency, such as 20ms. The search begins at
        --rate, or at 500.
    seconds
        Duration of each measurement.
    warm_up
        Duration of the same load before each measurement. Before that, a new cluster spreads its leaders, and
        the clients connect and register with the groups.
    repeats
        How many times to repeat all measurements. With 3 or more, the ratio of two systems gets a confidence
        interval.
    groups
        Number of data groups, for systems that have them. auto: one for each node.
    value_bytes
        Sizes of the values.
    keys
        Number of keys to write and read. Each measurement first writes all keys. On a running cluster, it
        writes --rate keys a second.
    distribution
        How write, read, read-sequential, mixed and values choose their keys. zipfian: a few keys get most
        calls, as in YCSB (exponent 0.99).
    read_share
        Share of reads in the workload mixed, like 0.95 or 95%. Reads and writes also get their own latencies.
    incompressible
        Write random bytes in the workloads that --distribution lists, instead of one repeated letter.
    leases
        Give each client of etcd a lease of 10 s to keep alive, as each client of Quorate does with its
        session.
    contenders
        Number of callers in the workload lock-contended, which ignores --callers. Default: 16.
    watchers
        Number of watchers in the workload fanout, each with its own connection.
    idle_watchers
        Number of extra clients that watch a key that never changes, during each load. Each has its own
        connection, and they run in a separate process from the load. The measurement fails if one stops. The
        watches of etcd's Python client end with their server, so it cannot run recovery beside them.
    processes
        Divide the callers, the clients and the rate among this many load processes, which start together.
        They share their keys, and have at least one client each. Only the Python loads of Quorate and etcd
        have this option; those in Go use all CPUs anyway.
    nodes
        Number of nodes in each cluster.
    delay
        Put each node into its own zone, with this round-trip time between zones, such as 30ms. Each load then
        runs beside the leader and beside a follower. Only for quorate, quorate-asyncio and etcd's subjects;
        the default is quorate and etcd. The workloads recovery and hold* are left out.
    tls
        Also measure Quorate with TLS, as the system quorate-tls, which takes turns with the others.
    data
        Directory for the clusters' data. Default: the directory for temporary files.
    output
        File for the results. Default: bench-DATE-TIME.json.
    context
        Name of a running cluster, instead of --url; see `quorate context`.
    tls_ca
        Certificate of the running cluster's CA. This option and the next two connect with TLS.
    tls_cert
        Your certificate.
    tls_key
        The key of your certificate.
    token_file
        File with your token for the running cluster. Default: $QUORATE_TOKEN, or the file that
        $QUORATE_TOKEN_FILE names. For etcd, set $ETCDCTL_USER to NAME:PASSWORD.
    """
    require_linux("bench run")
    if find_spec(_HISTOGRAM_MODULE) is None:
        raise Failure(f"quorate bench run needs the package hdrhistogram; {format_install_hint('bench')}")
    group_counts = tuple(dict.fromkeys(nodes if isinstance(count, str) else count for count in groups))
    _check_maximums(
        callers=callers or (),
        contenders=contenders or (),
        groups=group_counts,
        value_bytes=value_bytes or (),
        keys=(keys,),
        nodes=(nodes,),
        processes=(processes,),
        clients=clients or (),
    )
    _check_names("workload", workloads, WORKLOADS)
    _check_names("subject", subjects or (), SUBJECTS)
    files: dict[str, Any] = {
        "tls_ca": tls_ca,
        "tls_cert": tls_cert,
        "tls_key": tls_key,
        "token_file": token_file,
    }
    if url or context:
        _refuse_options(
            "is for clusters that the run starts; leave it out",
            subjects=subjects,
            tls=tls,
            data=data,
            delay=delay,
            nodes=nodes != _DEFAULT_NODES,
        )
        _check_no_node_kills(workloads)
    else:
        _refuse_options("is for a running cluster; name it with --url", **files)
    with reached(CommonOptions(url=url, context=context, **files)) as running_cluster:
        if running_cluster is not None:
            _check_supported(running_cluster, workloads)
            _refuse_options(
                "cannot change a running cluster; leave it out",
                groups=running_cluster.groups and groups != _DEFAULT_GROUPS,
            )
            _refuse_options(
                f"cannot run on this {running_cluster.name} cluster; leave it out",
                idle_watchers=idle_watchers and "idle_watchers" not in running_cluster.options,
            )
            nodes, group_counts = (
                running_cluster.nodes,
                (running_cluster.groups,) if running_cluster.groups else group_counts,
            )
        with reported_as(UsageError, ValueError):
            load_shapes = build_shapes(
                workloads,
                callers=callers,
                groups=group_counts,
                value_bytes=value_bytes,
                rate=rate if max_p99 is None else rate or FIRST_RATE,
                nodes=nodes,
                keys=keys,
                clients=clients,
                contenders=contenders,
            )
            options = msgspec.structs.replace(
                DEFAULTS,
                distribution=distribution,
                read_share=read_share,
                incompressible=incompressible,
                leases=leases,
                watchers=watchers,
                idle_watchers=idle_watchers,
                processes=processes,
            )
            load_shapes = with_options(load_shapes, options, default_callers=not callers and not clients)
        if running_cluster is not None:
            # Do not rate-limit the preparation for a --max-p99 search. That search overloads the cluster on
            # purpose, and prepares data for every rate.
            running_cluster = replace(running_cluster, paces_preparation=max_p99 is None)
            _announce_preparation(running_cluster, load_shapes)
        systems: list[Subject] = (
            [running_cluster] if running_cluster else _select_subjects(subjects or DEFAULT_SUBJECTS, tls=tls)
        )
        if delay:
            systems = _put_into_zones(systems if subjects or tls else _DEFAULT_IN_ZONES, nodes, delay)
            load_shapes = in_both_places(load_shapes, delay)
        usable_systems = _filter_capable(systems, load_shapes, are_named=subjects is not None)
        began = datetime.now(UTC)
        path = output or Path(f"bench-{began:%Y%m%d-%H%M%S}.json")
        check_writable(path, "the results file")
        results = Run(
            began=began.isoformat(timespec="seconds"),
            machine=describe_host(Path(tempfile.gettempdir())) if running_cluster else _describe_host(data),
            max_p99_ms=None if max_p99 is None else max_p99 * 1000,
            subjects=[build_subject_info(subject) for subject in usable_systems],
            measurements=[],
            command=_format_command(
                url=url,
                context=context,
                **files,
                subjects=None if running_cluster else [subject.name for subject in usable_systems],
                workloads=workloads,
                callers=callers,
                rate=rate,
                seconds=seconds,
                warm_up=warm_up,
                repeats=repeats,
                groups=None if running_cluster and running_cluster.groups else groups,
                value_bytes=value_bytes,
                keys=keys,
                nodes=None if running_cluster else nodes,
                delay=delay,
                clients=clients,
                contenders=contenders,
                max_p99=max_p99,
                **non_default_options(options),
                data=data,
            ),
        )
        rates = 1 if max_p99 is None else USUAL_STEPS
        plan = _build_plan(
            usable_systems,
            results,
            load_shapes,
            Plan(repeats=repeats, seconds=seconds, warm_up=warm_up, rates=rates),
        )
        with _interrupt_on_signals(), clean_up_after(running_cluster):
            return _measure(plan, results, path, data)


def _measure(plan: Plan, results: Run, path: Path, data: Path | None) -> int:
    """Runs the plan, shows the results, and returns the exit code."""
    try:
        _execute(plan, results, path, data)
    except KeyboardInterrupt:
        _print_results(results)
        raise
    except BrokenPipeError:
        raise
    except OSError as error:
        _print_results(results)
        raise Failure(f"stopped measuring: {one_line(error)}") from None
    _print_results(results)
    notice(printable(f"the results are in {path}"))
    return FAILED if results.failed else DONE


def _announce_preparation(cluster: RunningCluster, load_shapes: Sequence[Shape]) -> None:
    if keys := max(map(prepared_keys, load_shapes), default=0):
        notice(f"each measurement first writes up to {keys:,} keys")
    if (seconds := max(map(cluster.preparation_s, load_shapes), default=0.0)) >= 1:
        remedy = "fewer --keys or --clients shorten that"
        notice(f"at this --rate, preparing a measurement takes up to {show_seconds(seconds)}; {remedy}")


def _refuse_options(reason: str, **options: object) -> None:
    """Raises UsageError for the first of the options that is set."""
    for name, value in options.items():
        if value:
            raise UsageError(f"--{name.replace('_', '-')} {reason}")


def _check_no_node_kills(workloads: Sequence[str]) -> None:
    for name in workloads:
        if WORKLOADS[name].ends_servers:
            raise UsageError(
                f"{name} kills nodes, so it needs a cluster of its own; leave out --url and --context"
            )


def _check_supported(cluster: Subject, workloads: Sequence[str]) -> None:
    for name in workloads:
        if (WORKLOADS[name].load or name) not in cluster.workloads:
            supported = ", ".join(sorted(cluster.workloads))
            raise UsageError(f"{name} cannot run on this {cluster.name} cluster; choose from {supported}")


def _check_maximums(**numbers: Sequence[int]) -> None:
    for name, values in numbers.items():
        for number in values:
            if number > OPTION_MAXIMUMS[name]:
                raise UsageError(f"--{name.replace('_', '-')} {number}: at most {OPTION_MAXIMUMS[name]:,}")


def _check_names(kind: str, names: Sequence[str], known: Mapping[str, object]) -> None:
    for name in names:
        if name not in known:
            raise UsageError(printable(f"unknown {kind} {name!r}; choose from {', '.join(known)}"))


def _select_subjects(names: Sequence[str], *, tls: bool) -> list[Subject]:
    selected = dict.fromkeys(names)
    if tls:
        if QUORATE.name not in selected:
            raise UsageError(f"--tls measures {QUORATE.name} with TLS, too; add it to --subjects")
        selected[QUORATE_TLS.name] = None
    if QUORATE.name in selected and QUORATE_NOPAXOS.name in selected:
        selected.update(dict.fromkeys(subject.name for subject in LOSSY))
    return [SUBJECTS[name] for name in selected]


def _put_into_zones(subjects: Sequence[Subject], nodes: int, round_trip_s: float) -> list[Subject]:
    if nodes < 2:
        raise UsageError("--delay needs a follower; choose at least 2 --nodes")
    for subject in subjects:
        if subject.name not in ZONED_SUBJECTS:
            supported = ", ".join(ZONED_SUBJECTS)
            raise UsageError(f"{subject.name} does not support --delay; choose --subjects from {supported}")
    return [ZonedSubject(subject, round_trip_s) for subject in subjects]


def _filter_capable(
    subjects: Sequence[Subject], load_shapes: Sequence[Shape], *, are_named: bool
) -> list[Subject]:
    """Returns the systems that support the loads' options and client counts. Any other system is skipped with
    a notice. If the user named that system explicitly, raises UsageError instead."""
    capable = []
    for subject in subjects:
        max_clients = max(
            (shape.clients for shape in load_shapes if shape.workload in subject.workloads), default=1
        )
        loads = (
            shape
            for shape in load_shapes
            if shape.workload in subject.workloads and non_default_options(shape)
        )
        if missing_flag := next(
            (flag for shape in loads for flag in find_unsupported_flags(shape, subject.options)), None
        ):
            if are_named:
                remedy = f"remove it from --subjects, or leave out {missing_flag}"
                raise UsageError(f"{subject.name} does not support {missing_flag}; {remedy}")
            notice(f"{subject.name} is left out: it does not support {missing_flag}")
        elif max_clients == 1 or subject.spreads:
            capable.append(subject)
        elif are_named:
            remedy = "remove it from --subjects, or leave out --clients"
            raise UsageError(f"--clients {max_clients}: {subject.name} has only one client; {remedy}")
        else:
            notice(f"{subject.name} is left out: it has only one client, not {max_clients}")
    return capable


def _describe_host(data: Path | None) -> MachineInfo:
    """Describes this host, with the disk that holds the clusters' data."""
    if data is not None and not data.is_dir():
        raise UsageError(printable(f"--data {data}: there is no such directory"))
    directory = data or Path(tempfile.gettempdir())
    try:
        host_info = describe_host(directory)
    except OSError as error:
        raise UsageError(printable(f"cannot keep the data in {directory}: {one_line(error)}")) from None
    if host_info.disk.startswith(_MEMORY_FILE_SYSTEMS):
        hint = "the results will not include a disk; choose a directory on a disk with --data"
        notice(printable(f"{directory} is in memory: {hint}"))
    return host_info


def _format_command(**options: Any) -> str:
    """The command line that repeats this run."""
    words = ["quorate", "bench", "run"]
    for name, value in options.items():
        flag = f"--{name.replace('_', '-')}"
        if isinstance(value, bool):
            words += [flag] if value else []
        elif value is not None:
            values = value if isinstance(value, list | tuple) else [value]
            texts = [f"{one:.15g}" if isinstance(one, float) else f"{one}" for one in values]
            words += [flag, ",".join(texts)]
    return shlex.join(words)


def _build_plan(
    subjects: Sequence[Subject], results: Run, load_shapes: Sequence[Shape], base_plan: Plan
) -> Plan:
    """Builds the plan for the installed systems, and prints a notice for each system that is not
    installed."""
    missing = {subject.name: subject.missing for subject in results.subjects if subject.missing}
    for name, reason in missing.items():
        notice(printable(f"{name} is left out: {reason}"))
    installed = [subject for subject in subjects if subject.name not in missing]
    if not installed:
        raise Failure("none of the systems is installed here")
    plan = replace(base_plan, subjects=installed, shapes=load_shapes)
    if not plan.count:
        raise UsageError("none of the systems supports these workloads and options")
    return plan


# --- The run -------------------------------------------------------------------------------------------


def _execute(plan: Plan, results: Run, path: Path, data: Path | None) -> None:
    """Runs the plan. Stores the measurements in ``results`` and in the file at ``path``, even if the run is
    interrupted."""
    subjects = ", ".join(subject.name for subject in plan.subjects)
    duration = show_seconds(plan.total_s)
    notice(f"{'about ' if plan.rates > 1 else ''}{plan.count} measurements of {subjects}: about {duration}")
    with Progress("measurements", plan.count, guesses=False) as progress:
        try:
            Runner(plan, results, path, data, _ProgressReporter(progress)).execute()
        except KeyboardInterrupt:
            if results.measurements or results.failed:
                saved_note = f"{len(results.measurements)} of {plan.count} measurements are in {path}"
            else:
                saved_note = f"there are no results yet, and {path} is unchanged"
            progress.say(printable(f"quorate: interrupted; {saved_note}"))
            raise


class _ProgressReporter:
    """Reports the progress of a run."""

    def __init__(self, progress: Progress) -> None:
        self._progress: Final = progress

    def on_begin(self, step: str, left_s: float) -> None:
        """Shows that a slow step has begun, with the estimated time left."""
        self._progress.show_status(f"{step}; about {show_seconds(max(left_s, 1.0))} left")

    def on_progress(self, line: str) -> None:
        self._progress.say(printable(line))

    def on_result(self, result: Measurement | Failed) -> None:
        if isinstance(result, Failed):
            description = f"{result.subject}, {result.shape.workload}, {result.shape.callers} callers"
            if result.shape.clients > 1:
                description += f", {result.shape.clients} clients"
            self._progress.say(printable(f"quorate: {description}: {result.reason}"))
        self._progress.advance()


def _interrupt_on_signals() -> AbstractContextManager[None]:
    """Turns TERM and HUP into KeyboardInterrupt, so that the running cluster is stopped."""
    return handle_signals(signal.default_int_handler, signal.SIGTERM, signal.SIGHUP)


def _print_results(results: Run) -> None:
    if results.measurements or results.failed:
        from quorate.bench.load.runs.summary import print_summary  # Imported late: it needs hdrhistogram.

        print_summary([results], (results.measurements or results.failed)[0].subject)

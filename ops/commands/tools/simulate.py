"""``quorate simulate``: whole clusters under a simulated clock, network and disk.

[Testing](docs/develop/testing.md#faults) says where the faults and the workloads are described.

```console
$ quorate simulate --seed 5 --workloads counter --faults crash --fault-ms 2000 --record run.json | tail -n 1
seed 5: ... calls, ... steps, ... faults, parts of the history: ... valid, trace ...
$ quorate simulate --replay run.json | tail -n 1
seed 5: ... calls, ... steps, ... faults, parts of the history: ... valid, trace ...
$ quorate simulate --seeds 2 --workloads lock --faults none --fault-ms 2000 -w simple | head -n 2
run	seeds	2
run	failures	0
$ quorate simulate --seed 5 --faults rain --workloads counter; echo "exit code $?"
quorate: unknown fault 'rain': one of ...
exit code 2
```
"""

from __future__ import annotations

import re
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Final, Literal

import trio

from quorate.bench.verify.world.outcomes import Outcome, play, play_many
from quorate.bench.verify.world.seedfile import SeedFile, SeedFileError, decode
from quorate.bench.verify.world.setting import POSTGRES, Setting, filter_tolerated_faults, repeat_command
from quorate.bench.verify.world.shrinking import shrink
from quorate.ops.cli.arguments import Flag, FormatOption, Numbers, Positive
from quorate.ops.cli.exits import DONE, FAILED, INTERRUPTED, Failure, UsageError, notice, reported_as
from quorate.ops.cli.output import Format, Row, Rows, write_result
from quorate.ops.cli.program import read_by
from quorate.ops.cli.progress import Progress
from quorate.ops.cli.values import parse_whole
from quorate.primitives.version import VERSION
from quorate.router.small_files import NotText, decode_text
from quorate.shards.replica.system.orderings import RAFT

FAILURES_MAX: Final = 10
"""A run of many seeds stops after this many failures."""
TAIL_LINES: Final = 40
"""The number of trace lines to print after a failure."""
_FRAME_LINE: Final = re.compile(r" hears (n\d|on )")
"""Matches the trace lines that record a received network frame. Only ``--verbose`` prints them."""


def _parse_names(text: str) -> tuple[str, ...]:
    return () if text == "none" else tuple(text.split(","))


def _parse_count(text: str) -> int:
    number = parse_whole(text)
    if number < 0:
        raise ValueError(f"{text}: expected a number from 0")
    return number


def _parse_seed_range(text: str) -> range:
    first, dash, last = text.partition("-")
    try:
        numbers = range(int(first), int(last) + 1) if dash else range(int(first))
    except ValueError:
        numbers = range(0)
    if not numbers:
        raise ValueError(f"{text}: expected a number of seeds, or FIRST-LAST")
    return numbers


Count = Annotated[int, read_by(_parse_count, "N")]
Names = Annotated[tuple[str, ...], read_by(_parse_names, "NAME,…")]
Seeds = Annotated[range, read_by(_parse_seed_range, "COUNT|FIRST-LAST")]


def simulate(
    *,
    seed: Count | None = None,
    seeds: Seeds | None = None,
    replay: Path | None = None,
    backend: Literal["raft", "nopaxos", "postgres"] | None = None,
    nodes: Positive | None = None,
    groups: Positive | None = None,
    replicas: Positive | None = None,
    clients: Count | None = None,
    callers: Count | None = None,
    names: Count | None = None,
    workloads: Names | None = None,
    faults: Names | None = None,
    fault_ms: Count | None = None,
    heal_ms: Positive | None = None,
    sessions_ms: Numbers | None = None,
    jobs: Positive = 1,
    twice: Flag = False,
    verbose: Flag = False,
    record: Path | None = None,
    history: Path | None = None,
    shrink: Flag = False,
    write: FormatOption | None = None,
) -> int:
    """Run whole clusters in one process, with simulated clocks, networks, disks and faults.

    The seed decides everything, so a run can be repeated exactly. It also chooses the options that you leave
    out. After the faults the cluster is healed, and all calls must finish.

    Give one of --seed, --seeds and --replay. Exit code 1: a check failed.

    Parameters
    ----------
    seed
        Run this seed, and print its trace.
    seeds
        Run the first COUNT seeds, or those from FIRST to LAST, and print a summary. It stops after ten
        failures, and prints the command that repeats each.
    replay
        Repeat a run that --record saved. If that run passed, also check that the trace is the same. Exit
        code 2: another version of Quorate saved it.
    backend
        Where the data is kept: Raft, NOPaxos, or a simulated PostgreSQL. Default: raft.
    nodes
        Number of nodes, or of processes on PostgreSQL.
    groups
        Number of data groups.
    replicas
        Replicas of each data group.
    clients
        Number of clients, each with its own session.
    callers
        Number of concurrent callers for each client.
    names
        Number of additional counters for each client. The client also holds one lock per twenty counters.
    workloads
        The workloads that the callers run.
    faults
        Kinds of faults to choose from, or none.
    fault_ms
        Duration of the faults, in simulated milliseconds.
    heal_ms
        Time after the faults in which all calls must end, in simulated milliseconds.
    sessions_ms
        Session timeouts to choose from, in milliseconds.
    jobs
        Number of processes for many seeds.
    twice
        Run each seed twice and compare the traces.
    verbose
        Also print the frames in the trace.
    record
        Save the run of one seed to this file, for --replay.
    history
        Save the calls and answers of one seed to this file, for `quorate check history`.
    shrink
        Find the faults that a failing seed needs, print them, and save the smaller run to the file of
        --record, or to seed-N.json.
    write
        Output format for the summary of many seeds.
    """
    setting_options = {
        "nodes": nodes,
        "groups": groups,
        "replicas": replicas,
        "clients": clients,
        "callers": callers,
        "workloads": workloads,
        "faults": faults,
        "fault_ms": fault_ms,
        "heal_ms": heal_ms,
        "sessions_ms": sessions_ms,
        "names": names,
        "backend": backend,
    }
    overrides = {name: value for name, value in setting_options.items() if value is not None}
    if sum(one is not None for one in (seed, seeds, replay)) != 1:
        raise UsageError("give one of --seed, --seeds and --replay")
    if seeds is not None:
        if record is not None or history is not None or shrink or verbose:
            raise UsageError("--record, --history, --shrink and --verbose need --seed or --replay")
        _draw_setting(seeds[0], overrides)
        return _run_many_seeds(seeds, overrides, jobs, twice, write or "table")
    if jobs != 1 or write is not None:
        raise UsageError("--jobs and --write need --seeds")
    for file_or_none in (record, history):
        if file_or_none is not None and not file_or_none.absolute().parent.is_dir():
            raise UsageError(f"{file_or_none}: there is no directory {file_or_none.parent}")
    if replay is not None:
        if overrides:
            raise UsageError("--replay takes its cluster and faults from the seed file, not from options")
        seed_file = _read_seed_file(replay)
    else:
        seed_number = seed or 0
        seed_file = SeedFile(VERSION, seed_number, _draw_setting(seed_number, overrides), None, "")
    return _run_one_seed(
        seed_file, replay, twice=twice, verbose=verbose, record=record, history=history, shrinks=shrink
    )


def _draw_setting(seed: int, given: dict[str, Any]) -> Setting:
    """Draws the simulation's setting from the seed, and overrides it with the command-line options in
    ``given``."""
    drawn = Setting.draw(seed, given.get("backend", RAFT))
    if drawn.backend == POSTGRES and "replicas" in given:
        raise UsageError("--replicas does not apply to --backend postgres; --nodes counts its processes")
    if "nodes" in given and "replicas" not in given:
        drawn = replace(drawn, replicas=min(drawn.replicas, given["nodes"]))
    if "replicas" in given and "nodes" not in given:
        drawn = replace(drawn, nodes=max(drawn.nodes, given["replicas"]))
    if "workloads" in given:
        drawn = replace(drawn, faults=filter_tolerated_faults(drawn.faults, given["workloads"]))
    setting = replace(drawn, **given)
    with reported_as(UsageError, ValueError):
        setting.check()
    return setting


# --- One seed -----------------------------------------------------------------------------------------


def _run_one_seed(
    seed_file: SeedFile,
    replay_path: Path | None,
    *,
    twice: bool,
    verbose: bool,
    record: Path | None,
    history: Path | None,
    shrinks: bool,
) -> int:
    history_lines: list[str] = []
    outcome = play(
        seed_file.number,
        seed_file.setting,
        plan=seed_file.plan,
        twice=twice,
        echo=partial(_echo, verbose),
        history=history_lines,
    )
    _print_summary(outcome)
    sys.stdout.write(f"{outcome.violation}\n" if outcome.violation else "")
    if history is not None:
        _write_text(history, "".join(history_lines))
    # The code that fixed a recorded failure also changed the trace, so do not compare the digests in that
    # case.
    if outcome.violation is None and seed_file.violation:
        notice("the recorded failure no longer occurs")
    elif outcome.violation is None and seed_file.digest and outcome.digest != seed_file.digest:
        raise Failure(
            f"the trace is not {seed_file.digest} as recorded: something outside the seed has changed"
        )
    if outcome.violation is None and shrinks:
        raise Failure("there is nothing to shrink: the seed does not fail")
    if shrinks:
        outcome = _shrink_failure(outcome)
        record = record or Path(f"seed-{outcome.number}.json")
    if record is not None:
        _save_seed_file(record, outcome)
    if outcome.violation is None:
        return DONE
    saved_path = record or replay_path
    rerun_command = (
        f"quorate simulate --replay {saved_path}"
        if saved_path
        else repeat_command(seed_file.number, seed_file.setting)
    )
    raise Failure(f"seed {seed_file.number} failed: {_first_line(outcome)}; repeat it with: {rerun_command}")


def _echo(verbose: bool, line: str) -> None:
    if verbose or not _FRAME_LINE.search(line):
        sys.stdout.write(f"{line}\n")


def _print_summary(outcome: Outcome) -> None:
    judged = ", ".join(f"{count} {verdict}" for verdict, count in sorted(outcome.judged.items()))
    sys.stdout.write(
        f"seed {outcome.number}: {outcome.calls.total()} calls, {outcome.steps} steps, {len(outcome.plan)}"
        f" faults, parts of the history: {judged or 'none judged'}, trace {outcome.digest}\n"
    )


def _first_line(outcome: Outcome) -> str:
    return (outcome.violation or "").partition("\n")[0]


def _shrink_failure(outcome: Outcome) -> Outcome:
    """Removes as many faults as possible from a failed run while it still fails in the same way. Prints the
    remaining faults, and returns the outcome of the smaller run."""
    failing = outcome
    with Progress("smaller plans tried") as progress:

        def fails(plan: Sequence[Any]) -> bool:
            nonlocal failing
            attempt = play(outcome.number, outcome.setting, plan=tuple(plan))
            is_same_failure = attempt.violation is not None and attempt.signature == outcome.signature
            if is_same_failure:
                failing = attempt
            progress.advance(f"{len(failing.plan)} faults")
            return is_same_failure

        shrink(outcome.plan, fails)
    sys.stdout.write(f"{len(failing.plan)} of {len(outcome.plan)} faults are needed:\n")
    sys.stdout.writelines(f"{fault}\n" for fault in failing.plan)
    return failing


def _read_seed_file(path: Path) -> SeedFile:
    try:
        file = decode(decode_text(path.read_bytes()))
    except OSError as error:
        raise UsageError(f"{path}: {error.strerror}") from None
    except (SeedFileError, NotText) as error:
        raise UsageError(f"{path}: {error}") from None
    if file.product != VERSION:
        raise UsageError(
            f"{path} was recorded by quorate {file.product}; this is {VERSION}, whose runs differ"
        )
    return file


def _save_seed_file(path: Path, outcome: Outcome) -> None:
    file = SeedFile(
        VERSION,
        outcome.number,
        outcome.setting,
        plan=outcome.plan,
        digest=outcome.digest,
        violation=outcome.violation,
    )
    _write_text(path, file.encode())


def _write_text(path: Path, text: str) -> None:
    try:
        path.write_text(text, encoding="utf-8")
    except OSError as error:
        raise Failure(f"{path}: {error.strerror}") from None


# --- Many seeds ---------------------------------------------------------------------------------------


def _run_many_seeds(seeds: range, overrides: dict[str, Any], jobs: int, twice: bool, write: Format) -> int:
    # Unlike a lambda, a partial can be pickled for the worker processes.
    totals, setting_of = Totals(), partial(_draw_setting, given=overrides)
    code = DONE
    with Progress("seeds", len(seeds)) as progress:
        try:
            with closing(play_many(seeds, setting_of, jobs=jobs, twice=twice)) as outcomes:
                for outcome in outcomes:
                    totals.add(outcome)
                    if outcome.violation is not None:
                        code = FAILED
                        progress.say(_format_failure(outcome))
                    progress.advance(f"{progress.per_hour(totals.seeds)} an hour, {totals.failures} failed")
                    if totals.failures >= FAILURES_MAX:
                        progress.say(f"quorate: stopped after {FAILURES_MAX} failures")
                        break
        except KeyboardInterrupt:
            code = code or INTERRUPTED
            progress.say(f"quorate: interrupted after {totals.seeds} of {len(seeds)} seeds")
        seconds = progress.seconds
    # Start trio only after the simulations, or the simulated clients would mistake it for their own event
    # loop.
    rows = Rows(("what", "name", "count"), list(totals.rows(seconds)), code)
    return trio.run(write_result, write, rows)


def _format_failure(outcome: Outcome) -> str:
    tail = [line for line in outcome.tail if not _FRAME_LINE.search(line)][-TAIL_LINES:]
    return "\n".join(
        [
            *tail,
            f"quorate: seed {outcome.number} failed: {_first_line(outcome)}",
            f"repeat it with: {repeat_command(outcome.number, outcome.setting)}",
        ]
    )


class Totals:
    """Sums over many seeds."""

    def __init__(self) -> None:
        self.seeds = 0
        self.failures = 0
        self._sums: Counter[str] = Counter()
        self._counts_by_category: dict[str, Counter[str]] = {
            category: Counter() for category in ("workload", "history", "fault", "point", "journal")
        }

    def add(self, outcome: Outcome) -> None:
        self.seeds += 1
        self.failures += outcome.violation is not None
        self._sums["calls"] += outcome.calls.total()
        self._sums["steps"] += outcome.steps
        self._sums["simulated seconds"] += outcome.simulated_ms // 1000
        self._counts_by_category["workload"] += outcome.calls
        self._counts_by_category["history"] += outcome.judged
        self._counts_by_category["fault"] += outcome.faults
        self._counts_by_category["point"] += outcome.points
        self._counts_by_category["journal"] += outcome.events

    def rows(self, seconds: float) -> Iterator[Row]:
        sums = {
            "seeds": self.seeds,
            "failures": self.failures,
            **self._sums,
            "seconds": round(seconds, 1),
            "seeds an hour": round(self.seeds * 3600 / seconds),
        }
        for name, count in sums.items():
            yield {"what": "run", "name": name, "count": count}
        for category, counts in self._counts_by_category.items():
            for name, count in sorted(counts.items()):
                yield {"what": category, "name": name, "count": count}

"""``quorate simulate``: whole clusters under a simulated clock, network and disk.

[Testing](docs/develop/testing.md#faults) lists the faults, and says where the workloads are.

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
from quorate.bench.verify.world.setting import POSTGRES, Setting, repeat_command, tolerated
from quorate.bench.verify.world.shrinking import shrink
from quorate.ops.cli.arguments import Flag, FormatOption, Numbers, Positive, read_by
from quorate.ops.cli.exits import DONE, FAILED, INTERRUPTED, Failure, UsageError, notice, reported_as
from quorate.ops.cli.output import Format, Row, Rows, write_result
from quorate.ops.cli.progress import Progress
from quorate.ops.cli.values import parse_whole
from quorate.primitives.version import VERSION
from quorate.shards.replica.system.orderings import RAFT

FAILURES_MAX: Final = 10
"""A run of many seeds stops after this many failures."""
TAIL_SHOWN: Final = 40
"""Lines of the trace to print after a failure."""
_FRAME: Final = re.compile(r" hears (n\d|on )")
"""Matches the trace lines that record a received network frame. Only ``--verbose`` prints them."""


def _names(text: str) -> tuple[str, ...]:
    return () if text == "none" else tuple(text.split(","))


def _count(text: str) -> int:
    number = parse_whole(text)
    if number < 0:
        raise ValueError(f"{text}: expected a number from 0")
    return number


def _range(text: str) -> range:
    first, dash, last = text.partition("-")
    try:
        numbers = range(int(first), int(last) + 1) if dash else range(int(first))
    except ValueError:
        numbers = range(0)
    if not numbers:
        raise ValueError(f"{text}: expected a number of seeds, or FIRST-LAST")
    return numbers


Count = Annotated[int, read_by(_count, "N")]
Names = Annotated[tuple[str, ...], read_by(_names, "NAME,…")]
Seeds = Annotated[range, read_by(_range, "COUNT|FIRST-LAST")]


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
    named = {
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
    given = {name: value for name, value in named.items() if value is not None}
    if sum(one is not None for one in (seed, seeds, replay)) != 1:
        raise UsageError("give one of --seed, --seeds and --replay")
    if seeds is not None:
        if record is not None or history is not None or shrink or verbose:
            raise UsageError("--record, --history, --shrink and --verbose need --seed or --replay")
        _setting(seeds[0], given)
        return _many(seeds, given, jobs, twice, write or "table")
    if jobs != 1 or write is not None:
        raise UsageError("--jobs and --write need --seeds")
    for file_or_none in (record, history):
        if file_or_none is not None and not file_or_none.absolute().parent.is_dir():
            raise UsageError(f"{file_or_none}: there is no directory {file_or_none.parent}")
    if replay is not None:
        if given:
            raise UsageError("--replay takes its cluster and faults from the seed file, not from options")
        file = _read(replay)
    else:
        number = seed or 0
        file = SeedFile(VERSION, number, _setting(number, given), None, "")
    return _one(file, replay, twice=twice, verbose=verbose, record=record, history=history, shrinks=shrink)


def _setting(number: int, given: dict[str, Any]) -> Setting:
    """Draws the simulation's setting from the seed, and overrides it with the command-line options in
    ``given``."""
    drawn = Setting.draw(number, given.get("backend", RAFT))
    if drawn.backend == POSTGRES and "replicas" in given:
        raise UsageError("--replicas does not apply to --backend postgres; --nodes counts its processes")
    if "nodes" in given and "replicas" not in given:
        drawn = replace(drawn, replicas=min(drawn.replicas, given["nodes"]))
    if "replicas" in given and "nodes" not in given:
        drawn = replace(drawn, nodes=max(drawn.nodes, given["replicas"]))
    if "workloads" in given:
        drawn = replace(drawn, faults=tolerated(drawn.faults, given["workloads"]))
    setting = replace(drawn, **given)
    with reported_as(UsageError, ValueError):
        setting.check()
    return setting


# --- One seed -----------------------------------------------------------------------------------------


def _one(
    file: SeedFile,
    replayed: Path | None,
    *,
    twice: bool,
    verbose: bool,
    record: Path | None,
    history: Path | None,
    shrinks: bool,
) -> int:
    lines: list[str] = []
    outcome = play(
        file.number, file.setting, plan=file.plan, twice=twice, echo=partial(_echo, verbose), history=lines
    )
    _tell(outcome)
    sys.stdout.write(f"{outcome.violation}\n" if outcome.violation else "")
    if history is not None:
        _write(history, "".join(lines))
    # A fix also changes the trace, so skip the digest check.
    if outcome.violation is None and file.violation:
        notice("the recorded failure no longer occurs")
    elif outcome.violation is None and file.digest and outcome.digest != file.digest:
        raise Failure(f"the trace is not {file.digest} as recorded: something outside the seed has changed")
    if outcome.violation is None and shrinks:
        raise Failure("there is nothing to shrink: the seed does not fail")
    if shrinks:
        outcome = _shrunk(outcome)
        record = record or Path(f"seed-{outcome.number}.json")
    if record is not None:
        _record(record, outcome)
    if outcome.violation is None:
        return DONE
    kept = record or replayed
    again = f"quorate simulate --replay {kept}" if kept else repeat_command(file.number, file.setting)
    raise Failure(f"seed {file.number} failed: {_first_line(outcome)}; repeat it with: {again}")


def _echo(verbose: bool, line: str) -> None:
    if verbose or not _FRAME.search(line):
        sys.stdout.write(f"{line}\n")


def _tell(outcome: Outcome) -> None:
    judged = ", ".join(f"{count} {verdict}" for verdict, count in sorted(outcome.judged.items()))
    sys.stdout.write(
        f"seed {outcome.number}: {outcome.calls.total()} calls, {outcome.steps} steps, {len(outcome.plan)}"
        f" faults, parts of the history: {judged or 'none judged'}, trace {outcome.digest}\n"
    )


def _first_line(outcome: Outcome) -> str:
    return (outcome.violation or "").partition("\n")[0]


def _shrunk(outcome: Outcome) -> Outcome:
    """Returns an outcome that has the same failure with as few faults as possible, and prints those
    faults."""
    failing = outcome
    with Progress("smaller plans tried") as progress:

        def fails(plan: Sequence[Any]) -> bool:
            nonlocal failing
            found = play(outcome.number, outcome.setting, plan=tuple(plan))
            same = found.violation is not None and found.sort == outcome.sort
            if same:
                failing = found
            progress.advance(f"{len(failing.plan)} faults")
            return same

        shrink(outcome.plan, fails)
    sys.stdout.write(f"{len(failing.plan)} of {len(outcome.plan)} faults are needed:\n")
    sys.stdout.writelines(f"{fault}\n" for fault in failing.plan)
    return failing


def _read(path: Path) -> SeedFile:
    try:
        file = decode(path.read_text(encoding="utf-8"))
    except OSError as error:
        raise UsageError(f"{path}: {error.strerror}") from None
    except (SeedFileError, UnicodeDecodeError) as error:
        raise UsageError(f"{path}: {error}") from None
    if file.product != VERSION:
        raise UsageError(
            f"{path} was recorded by quorate {file.product}; this is {VERSION}, whose runs differ"
        )
    return file


def _record(path: Path, outcome: Outcome) -> None:
    file = SeedFile(
        VERSION,
        outcome.number,
        outcome.setting,
        plan=outcome.plan,
        digest=outcome.digest,
        violation=outcome.violation,
    )
    _write(path, file.encode())


def _write(path: Path, text: str) -> None:
    try:
        path.write_text(text, encoding="utf-8")
    except OSError as error:
        raise Failure(f"{path}: {error.strerror}") from None


# --- Many seeds ---------------------------------------------------------------------------------------


def _many(seeds: range, given: dict[str, Any], jobs: int, twice: bool, write: Format) -> int:
    # Unlike a lambda, a partial can be pickled for the worker processes.
    totals, setting_of = Totals(), partial(_setting, given=given)
    code = DONE
    with Progress("seeds", len(seeds)) as progress:
        try:
            with closing(play_many(seeds, setting_of, jobs=jobs, twice=twice)) as outcomes:
                for outcome in outcomes:
                    totals.add(outcome)
                    if outcome.violation is not None:
                        code = FAILED
                        progress.say(_failure(outcome))
                    progress.advance(f"{progress.an_hour(totals.seeds)} an hour, {totals.failures} failed")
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


def _failure(outcome: Outcome) -> str:
    tail = [line for line in outcome.tail if not _FRAME.search(line)][-TAIL_SHOWN:]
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
        self._named: dict[str, Counter[str]] = {
            what: Counter() for what in ("workload", "history", "fault", "point", "journal")
        }

    def add(self, outcome: Outcome) -> None:
        self.seeds += 1
        self.failures += outcome.violation is not None
        self._sums["calls"] += outcome.calls.total()
        self._sums["steps"] += outcome.steps
        self._sums["simulated seconds"] += outcome.simulated_ms // 1000
        self._named["workload"] += outcome.calls
        self._named["history"] += outcome.judged
        self._named["fault"] += outcome.faults
        self._named["point"] += outcome.points
        self._named["journal"] += outcome.events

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
        for what, counts in self._named.items():
            for name, count in sorted(counts.items()):
                yield {"what": what, "name": name, "count": count}

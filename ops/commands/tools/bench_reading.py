"""``quorate bench compare``, ``merge`` and ``report``: read saved runs."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec

from quorate.bench.load.runs.adding import add_runs
from quorate.bench.load.runs.compare import (
    THRESHOLD,
    Compared,
    Comparison,
    Unmatched,
    Verdict,
    compare_runs,
    compare_subjects,
    counts,
)
from quorate.bench.load.runs.medians import FAILED_REPEATS, FAILURE_FIGURES, THROUGHPUT, Spread
from quorate.bench.load.runs.merging import BASE, merge
from quorate.bench.load.runs.ratios import REPEATS_MIN
from quorate.bench.load.runs.results import Run, Shape, keep_json, read
from quorate.bench.load.runs.shapes import describe_loads
from quorate.bench.load.runs.summary import format_figure, show_here
from quorate.bench.load.targets.capacity import conclusions
from quorate.ops.cli.arguments import Flag, GlobalFormat, OutputFile, read_by
from quorate.ops.cli.exits import DONE, FAILED, USAGE, Failure, UsageError, notice, one_line
from quorate.ops.cli.output import (
    Column,
    Columns,
    Format,
    check_writable,
    write_answer,
    write_line,
    write_rows,
)
from quorate.ops.cli.program import Parameter
from quorate.ops.cli.progress import Progress
from quorate.ops.cli.tables import printable
from quorate.router.extras import how_to_add

NAMED: Final = 3
"""The most worsened measurements that the final error message lists."""
_CHANGED: Final = (Verdict.BETTER, Verdict.WORSE)


def _part(text: str) -> float:
    """Parses a percentage such as ``5%`` into a fraction such as 0.05. Raises ValueError."""
    try:
        number = float(text.removesuffix("%")) / 100
    except ValueError:
        number = math.nan
    if not (text.endswith("%") and 0 <= number < math.inf):
        raise ValueError(f"{text}: expected a percentage, like 5%")
    return number


def _percent(part: float) -> str:
    return f"{100 * part:g}%"


Percentage = Annotated[float, read_by(_part, "N%"), Parameter(show_default=_percent)]


def compare(
    old: Path,
    new: Path | None = None,
    /,
    *,
    threshold: Percentage = THRESHOLD,
    base: str | None = None,
    changed: Flag = False,
    write: GlobalFormat = "table",
) -> int:
    """Compare two runs, or the systems of one run.

    Exit code 1: a measurement is worse.

    Parameters
    ----------
    old
        A results file of `quorate bench run`.
    new
        A later results file.
    threshold
        Ignore changes that are smaller than this.
    base
        With one run: compare this system with each other system of the run.
    changed
        Show only measurements that are better or worse.
    write
        Output format.
    """
    if new is not None and base is None:
        runs = {old: _read(old), new: _read(new)}
        found = compare_runs(runs[old], runs[new], threshold)
    elif base is not None and new is None:
        runs = {old: _read(old)}
        _check_base([runs[old]], base)
        found = compare_subjects(runs[old], base, threshold)
    else:
        raise UsageError("give two runs, or one run and --base SUBJECT")
    loads = describe_loads([*(line.shape for line in found.lines), *(one.shape for one in found.alone)])
    _show(write, found, loads, changed, base)
    for file, run in runs.items():
        for conclusion in conclusions(run):
            notice(printable(f"{file}: {conclusion}"))
    return _judged(found, loads, base)


def report(*runs: Path, output: OutputFile = None, base: str | None = None) -> int:
    """Show runs as tables, or as an HTML page with plots.

    Parameters
    ----------
    runs
        Results files of `quorate bench run`.
    output
        Write the HTML page to this file.
    base
        The system with which to compare the others. Default: quorate.
    """
    if not runs:
        raise UsageError("give a results file of quorate bench run")
    kept = [_read(file) for file in runs]
    if not any(run.measurements or run.failed for run in kept):
        raise Failure(printable(f"{runs[0]}: it has no results"), USAGE)
    if base is not None:
        _check_base(kept, base)
    if output is None:
        show_here(kept, base or BASE)
    elif output.exists() and any(output.samefile(file) for file in runs):
        raise UsageError(printable(f"--output {output} is one of the runs; choose another file for the page"))
    else:
        _write_page(kept, output, base or BASE)
    return DONE


def merge_hosts(*runs: Path, output: OutputFile = None) -> int:
    """Add up simultaneous runs from several hosts.

    Each host must have loaded the same cluster with the same options, at the same time. Calls and failures
    are summed, and percentiles come from the merged histograms. The hosts' clocks must agree.

    Parameters
    ----------
    runs
        One results file of `quorate bench run` from each host.
    output
        Also save the sum to this file, for `quorate bench report` and `compare`.
    """
    if len(runs) < 2:
        raise UsageError("give at least two results files, one from each host")
    try:
        total = add_runs([_read(file) for file in runs])
    except ValueError as error:
        raise Failure(printable(str(error)), USAGE) from None
    except ModuleNotFoundError:
        raise Failure(f"merging needs the package hdrhistogram; {how_to_add('bench')}") from None
    if output is not None:
        if output.exists() and any(output.samefile(file) for file in runs):
            raise UsageError(printable(f"--output {output} is one of the runs; choose another file"))
        check_writable(output, "the results file")
        keep_json(output, total)
    show_here([total], total.measurements[0].subject)
    return DONE


def _read(file: Path) -> Run:
    try:
        return read(file)
    except ValueError as error:
        raise Failure(printable(str(error)), USAGE) from None
    except OSError as error:
        raise Failure(one_line(error), USAGE) from None


def _check_base(runs: list[Run], base: str) -> None:
    known = dict.fromkeys(one.subject for run in runs for one in run.measurements)
    known |= dict.fromkeys(one.subject for run in runs for one in run.failed)
    if base not in known:
        having = ", ".join(known) or "no system"
        raise UsageError(printable(f"--base {base}: there are only results for {having}"))


def _judged(found: Comparison, loads: Mapping[Shape, str], base: str | None) -> int:
    """Returns the exit code of a comparison. Raises Failure if there is nothing to compare, or if a
    measurement is worse."""
    worse = found.of(Verdict.WORSE)
    if not worse and all(line.figure == FAILED_REPEATS for line in found.lines):
        raise Failure("there is nothing to compare: the two sides have no figure in common", FAILED)
    if worse:
        worse.sort(key=lambda line: line.figure not in FAILURE_FIGURES)
        names = [_named(line, loads[line.shape], base) for line in worse[:NAMED]]
        names += [f"and {len(worse) - NAMED} more"] if len(worse) > NAMED else []
        message = f"{len(worse)} of {len(found.lines)} figures are worse: {'; '.join(names)}"
        raise Failure(printable(message), FAILED)
    if few := len(found.of(Verdict.TOO_FEW)):
        need = f"no verdict with fewer than {REPEATS_MIN} repeats on each side"
        notice(f"{few} of {len(found.lines)} figures: {need}")
    return DONE


def _named(line: Compared, load: str, base: str | None) -> str:
    who = line.subject if base is None else f"{base} beside {line.subject}"
    return f"{who}, {line.shape.workload}, {load}: {line.figure} {_change(line.change)}"


def _change(part: float | None) -> str:
    return "from 0" if part is None else f"{100 * part:+.1f} %"


def _write_page(runs: list[Run], output: Path, base: str) -> None:
    """Renders the HTML report, which takes a few seconds, and saves it to ``output``."""
    check_writable(output)
    try:
        from quorate.bench.load.runs.page import page
    except ModuleNotFoundError as error:
        raise Failure(f"plots need {error.name}: install quorate with its extra 'bench'") from None
    merged = merge(runs, base)
    with Progress("workloads drawn", len(merged.workloads)) as progress:
        try:
            text = page(merged, progress.advance)
        except ValueError as error:
            raise Failure(printable(str(error)), USAGE) from None
    output.write_text(text, encoding="utf-8", errors="backslashreplace")
    write_line(str(output))


# --- Output of compare --------------------------------------------------------------------------------


def _show(
    format: Format, found: Comparison, loads: Mapping[Shape, str], changed: bool, base: str | None
) -> None:
    rows = [_row(line, loads[line.shape]) for line in found.lines]
    if format in ("json", "jsonl"):
        verdicts = {str(verdict): len(found.of(verdict)) for verdict in Verdict}
        alone = [msgspec.to_builtins(one) for one in found.alone]
        whole = {"verdicts": verdicts, "notes": found.notes, "figures": rows, "alone": alone}
        write_answer(format, {**whole, "confidence": found.confidence})
        return
    write_rows(
        format,
        _columns(base, found.confidence),
        [row for row in rows if not changed or row["verdict"] in _CHANGED],
    )
    if format == "table":
        for text in (*_alone(found.alone, loads), *found.notes, counts(found)):
            write_line(printable(text))


def _row(line: Compared, load: str) -> dict[str, Any]:
    return {
        "subject": line.subject,
        "workload": line.shape.workload,
        "load": load,
        "shape": msgspec.to_builtins(line.shape),
        "figure": line.figure,
        "old": _side(line.figure, line.old),
        "new": _side(line.figure, line.new),
        "change": line.change,
        "ratio": line.ratio and {"times": line.ratio.times, "interval": line.ratio.interval},
        "verdict": str(line.verdict),
    }


def _side(figure: str, spread: Spread) -> dict[str, Any]:
    ends = {"median": spread.median, "low": spread.low, "high": spread.high}
    if figure in FAILURE_FIGURES:
        ends["mean"] = spread.mean
    return {**ends, "repeats": len(spread.values)}


def _alone(alone: Iterable[Unmatched], loads: Mapping[Shape, str]) -> Iterator[str]:
    """Yields a line for each load that only one side measured. Loads with the same measurements share a
    line."""
    lines: dict[tuple[str, str, str, tuple[str, ...]], list[str]] = {}
    for one in alone:
        key = (one.side, one.subject, one.shape.workload, one.figures)
        lines.setdefault(key, []).append(loads[one.shape])
    for (side, subject, workload, figures), where in lines.items():
        what = "all figures" if THROUGHPUT.name in figures else ", ".join(figures)
        yield f"only {side}: {subject}, {workload}: {'; '.join(where)}: {what}"


def _columns(base: str | None, confidence: float) -> Columns:
    peer, theirs, ours = (None, None, None) if base is None else ("peer", "the peer's", f"{base}'s")
    return (
        "workload",
        "load",
        Column("subject", title=peer),
        "figure",
        Column("old", _with_noise, theirs),
        Column("new", _with_noise, ours),
        Column("change", _change),
        "verdict",
        Column("ratio", _with_interval, f"ratio, with its {100 * confidence:.0f} % interval"),
    )


def _with_interval(ratio: dict[str, Any] | None) -> str:
    if ratio is None:
        return ""
    ends = "–".join(map(format_figure, ratio["interval"] or ()))
    return format_figure(ratio["times"]) + (f" ({ends})" if ends else "")


def _with_noise(side: dict[str, Any]) -> str:
    """Formats the median of the repeats, with their spread in percent. For failure counts, formats the mean
    instead."""
    if "mean" in side:
        return format_figure(side["mean"])
    median = side["median"]
    apart = f" ±{50 * (side['high'] - side['low']) / median:.1f} %" if median and side["repeats"] > 1 else ""
    return f"{format_figure(median)}{apart}"

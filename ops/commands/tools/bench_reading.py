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
    Comparison,
    FigureComparison,
    Unmatched,
    Verdict,
    compare_runs,
    compare_subjects,
    format_verdict_counts,
)
from quorate.bench.load.runs.medians import FAILED_REPEATS, FAILURE_FIGURES, THROUGHPUT, Spread
from quorate.bench.load.runs.merging import BASE, merge
from quorate.bench.load.runs.ratios import REPEATS_MIN
from quorate.bench.load.runs.results import Run, Shape, read_run, save_json
from quorate.bench.load.runs.shapes import describe_loads
from quorate.bench.load.runs.summary import format_figure, print_summary
from quorate.bench.load.targets.capacity import describe_searches
from quorate.ops.cli.arguments import Flag, GlobalFormat, OutputFile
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
from quorate.ops.cli.program import Parameter, read_by
from quorate.ops.cli.progress import Progress
from quorate.ops.cli.tables import printable
from quorate.router.extras import format_install_hint

WORSE_LISTED_MAX: Final = 3
"""The final error message lists at most this many of the measurements that got worse."""
_CHANGED_VERDICTS: Final = (Verdict.BETTER, Verdict.WORSE)


def _parse_percent(text: str) -> float:
    """Parses a percentage such as ``5%`` into a fraction such as 0.05. Raises ValueError."""
    try:
        number = float(text.removesuffix("%")) / 100
    except ValueError:
        number = math.nan
    if not (text.endswith("%") and 0 <= number < math.inf):
        raise ValueError(f"{text}: expected a percentage, like 5%")
    return number


def _format_percent(fraction: float) -> str:
    return f"{100 * fraction:g}%"


Percentage = Annotated[float, read_by(_parse_percent, "N%"), Parameter(show_default=_format_percent)]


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

    Between two runs, the 99 % interval of a ratio decides. So at most about 1 in 100 noisy results passes as
    changed, unless the host's speed has drifted. With --base, the 95 % intervals of the report decide.

    More failed repeats, failed calls or lost locks count as worse, whatever the threshold. But if a workload
    kills servers and both sides have failed calls, those are judged like any other figure. In a rate search,
    failed calls count only at rates that both runs tried. The highest rate of each search is printed, but the
    exit code depends only on the single measurements.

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
        runs = {old: _read_run(old), new: _read_run(new)}
        comparison = compare_runs(runs[old], runs[new], threshold)
    elif base is not None and new is None:
        runs = {old: _read_run(old)}
        _check_base([runs[old]], base)
        comparison = compare_subjects(runs[old], base, threshold)
    else:
        raise UsageError("give two runs, or one run and --base SUBJECT")
    loads = describe_loads(
        [*(line.shape for line in comparison.lines), *(one.shape for one in comparison.alone)]
    )
    _print_comparison(write, comparison, loads, changed, base)
    for file, run in runs.items():
        for conclusion in describe_searches(run):
            notice(printable(f"{file}: {conclusion}"))
    return _check_comparison(comparison, loads, base)


def report(*runs: Path, output: OutputFile = None, base: str | None = None) -> int:
    """Show runs as tables, or as an HTML page with plots.

    Each failure is listed with its count, repeats and reason. The page plots throughput, p50 and p99 over
    time, with a line for each repeat, if the load generator records them. Seconds in which calls failed are
    shaded.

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
    saved_runs = [_read_run(file) for file in runs]
    if not any(run.measurements or run.failed for run in saved_runs):
        raise Failure(printable(f"{runs[0]}: it has no results"), USAGE)
    if base is not None:
        _check_base(saved_runs, base)
    if output is None:
        print_summary(saved_runs, base or BASE)
    elif output.exists() and any(output.samefile(file) for file in runs):
        raise UsageError(printable(f"--output {output} is one of the runs; choose another file for the page"))
    else:
        _write_page(saved_runs, output, base or BASE)
    return DONE


def merge_hosts(*runs: Path, output: OutputFile = None) -> int:
    """Add up simultaneous runs from several hosts.

    Each host must have loaded the same cluster with the same options, at the same time. Calls and failures
    are summed, and percentiles come from the merged histograms. The hosts' clocks must agree. The command
    warns if the loads overlap for under 90 % of the whole time, and refuses loads that do not overlap.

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
        total = add_runs([_read_run(file) for file in runs])
    except ValueError as error:
        raise Failure(printable(str(error)), USAGE) from None
    except ModuleNotFoundError:
        raise Failure(f"merging needs the package hdrhistogram; {format_install_hint('bench')}") from None
    if output is not None:
        if output.exists() and any(output.samefile(file) for file in runs):
            raise UsageError(printable(f"--output {output} is one of the runs; choose another file"))
        check_writable(output, "the results file")
        save_json(output, total)
    print_summary([total], total.measurements[0].subject)
    return DONE


def _read_run(file: Path) -> Run:
    try:
        return read_run(file)
    except ValueError as error:
        raise Failure(printable(str(error)), USAGE) from None
    except OSError as error:
        raise Failure(one_line(error), USAGE) from None


def _check_base(runs: list[Run], base: str) -> None:
    known_subjects = dict.fromkeys(one.subject for run in runs for one in run.measurements)
    known_subjects |= dict.fromkeys(one.subject for run in runs for one in run.failed)
    if base not in known_subjects:
        subject_names = ", ".join(known_subjects) or "no system"
        raise UsageError(printable(f"--base {base}: there are only results for {subject_names}"))


def _check_comparison(comparison: Comparison, loads: Mapping[Shape, str], base: str | None) -> int:
    """Returns the exit code of a comparison. Raises Failure if there is nothing to compare, or if a
    measurement is worse."""
    worse = comparison.with_verdict(Verdict.WORSE)
    if not worse and all(line.figure == FAILED_REPEATS for line in comparison.lines):
        raise Failure("there is nothing to compare: the two sides have no figure in common", FAILED)
    if worse:
        worse.sort(key=lambda line: line.figure not in FAILURE_FIGURES)
        names = [_describe_change(line, loads[line.shape], base) for line in worse[:WORSE_LISTED_MAX]]
        names += [f"and {len(worse) - WORSE_LISTED_MAX} more"] if len(worse) > WORSE_LISTED_MAX else []
        message = f"{len(worse)} of {len(comparison.lines)} figures are worse: {'; '.join(names)}"
        raise Failure(printable(message), FAILED)
    if too_few_count := len(comparison.with_verdict(Verdict.TOO_FEW)):
        reason = f"no verdict with fewer than {REPEATS_MIN} repeats on each side"
        notice(f"{too_few_count} of {len(comparison.lines)} figures: {reason}")
    return DONE


def _describe_change(line: FigureComparison, load: str, base: str | None) -> str:
    subjects = line.subject if base is None else f"{base} beside {line.subject}"
    return f"{subjects}, {line.shape.workload}, {load}: {line.figure} {_format_change(line.change)}"


def _format_change(fraction: float | None) -> str:
    return "from 0" if fraction is None else f"{100 * fraction:+.1f} %"


def _write_page(runs: list[Run], output: Path, base: str) -> None:
    """Renders the HTML report, which takes a few seconds, and saves it to ``output``."""
    check_writable(output)
    try:
        from quorate.bench.load.runs.page import render_page
    except ModuleNotFoundError as error:
        raise Failure(f"plots need {error.name}: install quorate with its extra 'bench'") from None
    merged = merge(runs, base)
    with Progress("workloads drawn", len(merged.workloads)) as progress:
        try:
            text = render_page(merged, progress.advance)
        except ValueError as error:
            raise Failure(printable(str(error)), USAGE) from None
    output.write_text(text, encoding="utf-8", errors="backslashreplace")
    write_line(str(output))


# --- Output of compare --------------------------------------------------------------------------------


def _print_comparison(
    format: Format, comparison: Comparison, loads: Mapping[Shape, str], only_changed: bool, base: str | None
) -> None:
    rows = [_comparison_row(line, loads[line.shape]) for line in comparison.lines]
    if format in ("json", "jsonl"):
        verdicts = {str(verdict): len(comparison.with_verdict(verdict)) for verdict in Verdict}
        unmatched = [msgspec.to_builtins(one) for one in comparison.alone]
        record = {"verdicts": verdicts, "notes": comparison.notes, "figures": rows, "alone": unmatched}
        write_answer(format, {**record, "confidence": comparison.confidence})
        return
    write_rows(
        format,
        _columns(base, comparison.confidence),
        [row for row in rows if not only_changed or row["verdict"] in _CHANGED_VERDICTS],
    )
    if format == "table":
        for text in (
            *_describe_unmatched(comparison.alone, loads),
            *comparison.notes,
            format_verdict_counts(comparison),
        ):
            write_line(printable(text))


def _comparison_row(line: FigureComparison, load: str) -> dict[str, Any]:
    return {
        "subject": line.subject,
        "workload": line.shape.workload,
        "load": load,
        "shape": msgspec.to_builtins(line.shape),
        "figure": line.figure,
        "old": _summarize_spread(line.figure, line.old),
        "new": _summarize_spread(line.figure, line.new),
        "change": line.change,
        "ratio": line.ratio and {"times": line.ratio.times, "interval": line.ratio.interval},
        "verdict": str(line.verdict),
    }


def _summarize_spread(figure: str, spread: Spread) -> dict[str, Any]:
    summary = {"median": spread.median, "low": spread.low, "high": spread.high}
    if figure in FAILURE_FIGURES:
        summary["mean"] = spread.mean
    return {**summary, "repeats": len(spread.values)}


def _describe_unmatched(unmatched_loads: Iterable[Unmatched], loads: Mapping[Shape, str]) -> Iterator[str]:
    """Yields a line for each load that only one side of the comparison measured. Loads that have the same set
    of measurements share a line."""
    lines: dict[tuple[str, str, str, tuple[str, ...]], list[str]] = {}
    for unmatched in unmatched_loads:
        key = (unmatched.side, unmatched.subject, unmatched.shape.workload, unmatched.figures)
        lines.setdefault(key, []).append(loads[unmatched.shape])
    for (side, subject, workload, figures), load_names in lines.items():
        figure_names = "all figures" if THROUGHPUT.name in figures else ", ".join(figures)
        yield f"only {side}: {subject}, {workload}: {'; '.join(load_names)}: {figure_names}"


def _columns(base: str | None, confidence: float) -> Columns:
    subject_title, old_title, new_title = (
        (None, None, None) if base is None else ("peer", "the peer's", f"{base}'s")
    )
    return (
        "workload",
        "load",
        Column("subject", title=subject_title),
        "figure",
        Column("old", _format_with_spread, old_title),
        Column("new", _format_with_spread, new_title),
        Column("change", _format_change),
        "verdict",
        Column("ratio", _format_ratio, f"ratio, with its {100 * confidence:.0f} % interval"),
    )


def _format_ratio(ratio: dict[str, Any] | None) -> str:
    if ratio is None:
        return ""
    interval = "–".join(map(format_figure, ratio["interval"] or ()))
    return format_figure(ratio["times"]) + (f" ({interval})" if interval else "")


def _format_with_spread(side: dict[str, Any]) -> str:
    """Formats the median of the repeats, with their spread in percent. For failure counts, formats the mean
    instead."""
    if "mean" in side:
        return format_figure(side["mean"])
    median = side["median"]
    spread_text = (
        f" ±{50 * (side['high'] - side['low']) / median:.1f} %" if median and side["repeats"] > 1 else ""
    )
    return f"{format_figure(median)}{spread_text}"

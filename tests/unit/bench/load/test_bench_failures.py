"""No median hides a bad repeat: not in the table, the page or a comparison."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from quorate.bench.load.runs.compare import Verdict, compare_runs
from quorate.bench.load.runs.merging import merge
from quorate.bench.load.runs.page import render_page
from quorate.bench.load.runs.panels import split_into_segments
from quorate.bench.load.runs.results import Calls, Failed, Interval, Load, Run, Shape, write_run
from quorate.bench.load.runs.summary import print_summary
from quorate.ops.cli import app
from tests.unit.bench.load.bench_runs import measurement, run

pytestmark = pytest.mark.long("laboratory")
WRITE = Shape(workload="write", callers=64)


def a_run(repeats: int, shape: Shape = WRITE, *, crashes: bool = False, **load: Any) -> Run:
    """A run whose last repeat crashed, or has the given fields."""
    *taken, last = (measurement("quorate", shape, at, 1000.0 + at) for at in range(repeats))
    if crashes:
        crash = Failed(subject="quorate", shape=shape, repeat=last.repeat, reason="a server ended")
        return replace(run(repeats=0), measurements=taken, failed=[crash])
    taken.append(replace(last, load=replace(last.load, **load)))
    return replace(run(repeats=0), measurements=taken, failed=[])


@pytest.mark.parametrize("repeats", [1, 5])
@pytest.mark.parametrize(
    ("fault", "count", "reason"),
    [
        ({"crashes": True}, "1 failed repeat", "a server ended"),
        ({"errors": 2, "reasons": {"no leader": 2}}, "2 failed calls", "no leader"),
        ({"errors": 1}, "1 failed call", "the load generator recorded no reason"),
        ({"extra": {"given_up_calls": 3.0}}, "3 failed calls", "due but never begun"),
        ({"extra": {"locks_lost": 1.0}}, "1 lost lock", "no longer held"),
    ],
)
def test_a_failure_in_one_repeat_shows_everywhere_and_is_worse(
    *,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    repeats: int,
    fault: dict[str, Any],
    count: str,
    reason: str,
) -> None:
    old, new, bad = tmp_path / "old", tmp_path / "new", a_run(repeats, **fault)
    write_run(a_run(repeats), old)
    write_run(bad, new)
    line = f"{count} (repeat {repeats}): {reason}"
    assert app.run(["bench", "report", str(new)]) == 0
    table, _, notes = capsys.readouterr().out.partition("Each cell")
    assert count in table
    assert line in notes
    assert line in render_page(merge([bad], "quorate"))
    assert app.run(["bench", "compare", str(old), str(new), "--threshold", "5000%"]) == 1
    printed = capsys.readouterr()
    assert line in printed.out
    assert "worse" in printed.err
    assert not compare_runs(bad, a_run(repeats)).with_verdict(Verdict.WORSE)


@pytest.mark.parametrize(("workload", "is_worse"), [("write", True), ("recovery", False)])
def test_failed_calls_may_vary_only_where_servers_are_killed(workload: str, is_worse: bool) -> None:
    old, new = (a_run(3, replace(WRITE, workload=workload), errors=errors) for errors in (1, 2))
    assert bool(compare_runs(old, new).with_verdict(Verdict.WORSE)) is is_worse


def test_a_search_may_overload_a_system_at_a_new_rate_but_not_crash_it() -> None:
    faster = replace(WRITE, rate=9000.0)
    for new in (a_run(1, faster, errors=5), a_run(1, faster, crashes=True)):
        assert len(compare_runs(a_run(1), replace(new, max_p99_ms=10.0)).with_verdict(Verdict.WORSE)) == len(
            new.failed
        )


def test_a_crash_is_not_blamed_on_an_earlier_run() -> None:
    merged = merge([a_run(1), a_run(1, crashes=True)], "quorate")
    assert [failures.subject for failures in merged.failures] == ["quorate (run 2)"]


def test_the_table_has_ranges_warnings_and_each_kind_of_call(capsys: pytest.CaptureFixture[str]) -> None:
    kinds = {"read": Calls(operations=1, p50_ms=1.0, p99_ms=7.0)}
    print_summary([a_run(3, kinds=kinds, warnings=["the load was busy"])], "quorate")
    shown = capsys.readouterr().out
    for text in ("1,001/s (1,000–1,002)", "read_p99_ms 7.00", "(repeat 3): the load was busy"):
        assert text in shown


def test_a_ratio_of_latencies_is_not_inverted(capsys: pytest.CaptureFixture[str]) -> None:
    ours, theirs = (a_run(1, replace(WRITE, rate=9.0), p99_ms=p99) for p99 in (1.0, 3.0))
    ours.measurements.append(replace(theirs.measurements[0], subject="etcd"))
    print_summary([ours], "quorate")
    assert "3.00× quorate's p99" in capsys.readouterr().out


def test_a_second_without_answers_is_a_gap_in_the_latencies() -> None:
    first = Interval(end_s=1.0, seconds=1.0, operations=9, p50_ms=1.0, p99_ms=2.0)
    series = [first, Interval(end_s=2.0, seconds=1.0, operations=0, errors=1), replace(first, end_s=3.0)]
    parts = split_into_segments(series, lambda interval: interval.p99_ms)
    assert [[point.x for point in part] for part in parts] == [[0.5], [2.5]]
    shown = render_page(merge([a_run(1, series=series)], "quorate"))
    for text in ("Throughput over time", "Latency, p99, over time", "shaded where calls failed"):
        assert text in shown


def test_a_result_of_an_older_release_is_readable() -> None:
    older = '{"operations":1,"seconds":1,"errors":2,"p50_ms":1,"p90_ms":1,"p99_ms":1,"longest_ms":1}'
    assert msgspec.json.decode(older, type=Load).errors == 2

"""The sum of loads that ran at the same time."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from quorate.bench.load.runs.adding import add_runs
from quorate.bench.load.runs.recording import CallTally
from quorate.bench.load.runs.results import Measurement, Run, Shape
from tests.unit.bench.load.bench_runs import MACHINE

pytestmark = pytest.mark.long("laboratory")


def host(began_at: float, rate: int = 100, latency: float = 0.001) -> Run:
    """A run of two seconds, with a failed call in each."""
    seen = CallTally(seconds=2.0, began_at=began_at)
    for second in (1.0, 2.0):
        seen.latencies.seconds.extend([latency] * rate)
        seen.record_failure(OSError("full"))
        seen.tick(second)
    measured = Measurement(
        subject="quorate", shape=Shape(workload="write", callers=4), repeat=0, load=seen.to_load()
    )
    return Run(began="", command="", machine=MACHINE, subjects=[], measurements=[measured])


def test_counts_add_up_and_percentiles_are_those_of_all_calls() -> None:
    (total,) = add_runs([host(50.0), host(50.0, 10, 0.5)]).measurements
    assert (total.rate, total.shape.callers, total.load.reasons) == (110, 8, {"OSError: full": 4})
    assert (total.load.p90_ms, total.load.p99_ms) == pytest.approx((1, 500), rel=0.01)
    assert total.load.warnings == []


def test_a_late_host_does_not_inflate_the_rate() -> None:
    (total,) = add_runs([host(51.0), host(50.0)]).measurements
    assert [second.operations for second in total.load.series] == [100, 200, 100]
    assert total.rate == 400 / 3
    assert "overlap for only 33%" in total.load.warnings[0]


@pytest.mark.parametrize(("began_at", "reason"), [(50.0, "given twice"), (60.0, "never all ran at once")])
def test_only_distinct_simultaneous_runs_are_added(began_at: float, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        add_runs([host(50.0), host(began_at)])


def test_a_measurement_that_one_host_lacks_is_a_failure() -> None:
    longer = host(50.0)
    longer.measurements.append(replace(longer.measurements[0], repeat=1))
    assert [step.reason for step in add_runs([longer, host(50.1)]).failed] == [
        "only 1 of 2 hosts measured it"
    ]

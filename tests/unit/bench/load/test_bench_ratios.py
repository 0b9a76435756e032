"""A ratio's interval says what the repeats prove, on the terminal, in JSON and on the page."""

from __future__ import annotations

import json
import math
from random import Random

import pytest
from msgspec.structs import replace

from quorate.bench.load.runs.compare import Verdict, compare_subjects
from quorate.bench.load.runs.medians import with_ratios
from quorate.bench.load.runs.merging import merge
from quorate.bench.load.runs.page import render_page
from quorate.bench.load.runs.ratios import STRICT_CONFIDENCE, USUAL_CONFIDENCE, paired_ratio, unpaired_ratio
from quorate.bench.load.runs.results import Shape, write_run
from quorate.bench.load.runs.summary import print_summary
from quorate.ops.cli import app
from tests.unit.bench.load.bench_runs import measurement, run

WRITE = Shape(workload="write", callers=64)
TRIALS = 2000
NOISES = {
    "normal": lambda draw: draw.gauss(1, 0.1),
    "skewed": lambda draw: draw.lognormvariate(0, 0.3),
    "rare outliers": lambda draw: draw.gauss(1, 0.05) * (0.4 if draw.random() < 0.1 else 1),
    "two speeds": lambda draw: draw.gauss(1, 0.05) * draw.choice((1, 1.5)),
}


def turns(draw, repeats, noise, factor=1.0):
    """Two systems on a host whose speed drifts by a factor of 2.6 between the repeats."""
    speeds = [2.6 ** draw.random() for _ in range(repeats)]
    return [(factor * speed * noise(draw), speed * noise(draw)) for speed in speeds]


@pytest.mark.parametrize("noise", NOISES)
@pytest.mark.parametrize("repeats", [3, 5, 11, 25])
def test_equal_systems_differ_in_at_most_about_one_comparison_of_twenty(noise, repeats):
    draw = Random(repeats)
    assert (
        sum(paired_ratio(turns(draw, repeats, NOISES[noise])).is_clear for _ in range(TRIALS)) < 0.07 * TRIALS
    )


@pytest.mark.parametrize(("noise", "repeats"), [("normal", 5), ("skewed", 20)])
def test_a_slowdown_of_30_percent_is_found(noise, repeats):
    draw = Random(1)
    ratios = [paired_ratio(turns(draw, repeats, NOISES[noise], 0.7)) for _ in range(TRIALS)]
    assert sum(ratio.is_clear and ratio.times < 1 for ratio in ratios) > 0.9 * TRIALS
    assert sum(ratio.interval[0] <= 0.7 <= ratio.interval[1] for ratio in ratios) > 0.93 * TRIALS


def test_intervals_agree_with_a_calculation_by_hand():
    logs = [math.exp(value) for value in (1, 2, 3)]
    assert list(map(math.log, paired_ratio([(value, 1) for value in logs]).interval)) == pytest.approx(
        [-0.484, 4.484], abs=0.001
    )
    assert math.log(unpaired_ratio(logs, logs, USUAL_CONFIDENCE).interval[1]) == pytest.approx(
        2.267, abs=0.001
    )
    assert unpaired_ratio([2, 2, 2], [1, 1, 1], STRICT_CONFIDENCE).interval == pytest.approx((2, 2))
    assert paired_ratio([(1, 0)] * 3) is unpaired_ratio([1, 1, 1], [0, 1, 2], USUAL_CONFIDENCE) is None


def a_run(**rates):
    """None stands for a repeat that has failed."""
    taken = [
        measurement(subject, WRITE, repeat, rate)
        for subject, found in rates.items()
        for repeat, rate in enumerate(found)
        if rate is not None
    ]
    return replace(run(repeats=1), measurements=taken, failed=[])


@pytest.mark.parametrize(
    ("etcd", "verdict", "compared"),
    [
        ((700, 1410, 2790), "worse", Verdict.BETTER),  # The ranges overlap, but each turn agrees.
        ((1300, 2610, 5190), "better", Verdict.WORSE),
        ((900, 2500, 6000), "no clear difference", Verdict.SAME),
        ((100, None, 400), "too few repeats", Verdict.TOO_FEW),
    ],
)
def test_every_output_gives_the_same_verdict(etcd, verdict, compared, capsys, tmp_path):
    kept = with_ratios(a_run(quorate=(1000, 2000, 4000), etcd=etcd))
    write_run(kept, file := tmp_path / "run.json")
    (stored,) = (one for one in json.loads(file.read_text())["ratios"] if one["figure"] == "ops/s")
    assert (stored["subject"], stored["base"], stored["verdict"]) == ("etcd", "quorate", verdict)
    said = "{:.2f}–{:.2f}: {}".format(*stored["interval"], verdict) if stored["interval"] else verdict
    print_summary([kept], "quorate")
    assert said in capsys.readouterr().out
    assert f"<small>{said}</small>" in render_page(merge([kept], "quorate"))
    (line,) = (one for one in compare_subjects(kept, "quorate").lines if one.figure == "ops/s")
    assert line.verdict is compared
    app.run(["bench", "compare", str(file), "--base", "quorate", "-w", "json"])
    (row,) = (one for one in json.loads(capsys.readouterr().out)["figures"] if one["figure"] == "ops/s")
    assert row["ratio"]["times"] == pytest.approx(1 / stored["times"])


def test_systems_of_different_runs_get_no_verdict():
    merged = merge([a_run(quorate=(1000, 1001, 1002)), a_run(etcd=(500, 501, 502))], "quorate")
    ratio, verdict = merged.ratio("etcd", WRITE)
    assert (ratio.interval, verdict) == (None, "they did not take turns")

"""``quorate bench report``: the tables of a run, and the page with its plots."""

from __future__ import annotations

import re
import sys
import xml.etree.ElementTree as ElementTree
from collections.abc import Callable
from html.parser import HTMLParser
from pathlib import Path

import msgspec
import pytest

from quorate.bench.load.runs.merging import merge
from quorate.bench.load.runs.page import render_page
from quorate.bench.load.runs.panels import find_sweeps, latency_by_nines, merge_latencies
from quorate.bench.load.runs.plots import Axis, Bar, Point, Series, plot_bars, plot_curves
from quorate.bench.load.runs.results import Run, Shape, write_run
from quorate.ops.cli import app
from tests.unit.bench.load.bench_runs import MACHINE, latencies, measurement, run, svg

pytestmark = pytest.mark.long("laboratory")
Ran = Callable[..., tuple[int, str, str]]
WRITE = Shape(workload="write", callers=64)
VOID = {"meta", "br", "img"}


@pytest.fixture
def ran(capsys: pytest.CaptureFixture[str]) -> Ran:
    def call(*tokens: str) -> tuple[int, str, str]:
        code = app.run(["bench", "report", *tokens])
        printed = capsys.readouterr()
        return code, printed.out, printed.err

    return call


@pytest.fixture(scope="module")
def whole() -> str:
    """The page of a run of everything."""
    return render_page(merge([run()], "quorate"))


@pytest.fixture
def kept(tmp_path: Path) -> str:
    write_run(run(repeats=1), tmp_path / "run.json")
    return str(tmp_path / "run.json")


class Balance(HTMLParser):
    """Which elements are open."""

    def __init__(self) -> None:
        super().__init__()
        self.open: list[str] = []

    def handle_starttag(self, tag: str, attrs: object) -> None:
        if tag not in VOID:
            self.open.append(tag)

    def handle_endtag(self, tag: str) -> None:
        assert self.open.pop() == tag


def few(*measurements: tuple[str, float], machine: object = MACHINE) -> Run:
    """A run of writes of 64 callers."""
    kept = run(repeats=0)
    taken = [measurement(subject, WRITE, 0, rate) for subject, rate in measurements]
    return msgspec.structs.replace(kept, measurements=taken, machine=machine, failed=[])


# --- The page -----------------------------------------------------------------------------------------


def test_the_page_loads_nothing_else(whole: str) -> None:
    assert not re.search(r"<(script|link|iframe)|@import|@font-face|src=\"(?!data:)|url\(", whole)
    assert set(re.findall(r'href="([^"#][^"]*)"', whole)) == set()
    assert set(re.findall(r"https?://[^\s\"]+", whole)) == set()


def test_the_pages_elements_are_closed_and_their_names_unique(whole: str) -> None:
    balance = Balance()
    balance.feed(whole)
    assert balance.open == []
    assert set(re.findall(r'href="#([^"]+)"', whole)) <= set(re.findall(r' id="([^"]+)"', whole))
    sections = re.findall(r'<section id="([^"]+)"', whole)
    assert sections == ["write", "read", "recovery", "lock"]


def test_the_page_has_the_plots_of_each_sweep(whole: str) -> None:
    plots = re.findall(r"<figcaption><b>([^<]+)</b>([^<]+)</figcaption><img", whole)
    titles = [title for title, _ in plots]
    for over in ("callers", "groups", "size of values"):
        for figure in ("Throughput", "Latency, p50,", "Latency, p99,"):
            assert f"{figure} over {over}" in titles
    assert {"Throughput over calls due a second", "Latency, p99, over calls due a second"} <= set(titles)
    assert {"Distribution of latencies", "CPU time", "Memory", "gap_s"} <= set(titles)
    assert ("Throughput over size of values", "3 nodes, 1,000 keys, 16 groups, 64 callers") in plots
    for image in re.findall(r"<img[^>]*>", whole):
        ElementTree.fromstring(svg(image))


def test_the_page_shows_notes_missing_systems_failures_machine_and_command(whole: str) -> None:
    for text in (
        "ZooKeeper (Python, kazoo)",
        "3.4.23, grpcio 1.76",
        "does not sync &lt;each&gt; write",
        "it is not installed: pip install pysyncobj",
        "Made-up 3000 at 2.4 GHz",
        "280 µs a sync",
        "quorate bench run --workloads write,read -o run.json",
        "it has &lt;none&gt;",
    ):
        assert text in whole


def test_a_page_divides_each_system_by_the_base_and_judges_nothing() -> None:
    text = render_page(merge([few(("quorate", 100.0), ("etcd-native", 40.0))], "quorate"))
    assert "0.40×" in text[text.index("beside each other system") :].partition("</table>")[0]
    assert "Targets" not in text


def test_a_page_can_be_made_of_one_measurement() -> None:
    text = render_page(merge([few(("quorate", 1000.0))], "quorate"))
    titles = re.findall(r"<figcaption><b>([^<]+)", text)
    assert titles == ["ops/s", "p50 ms", "p99 ms", "Distribution of latencies", "CPU time", "Memory"]
    assert "beside each other system" not in text


def test_the_same_run_gives_the_same_page() -> None:
    once, again = (
        render_page(merge([few(("quorate", 1000.0), ("etcd", 500.0))], "quorate")) for _ in range(2)
    )
    assert once == again


def test_names_from_a_file_are_escaped() -> None:
    evil = '<b>$x^{&"$</b>'
    kept = few((evil, 1000.0))
    text = render_page(merge([kept], evil))
    assert evil not in text
    assert "&lt;b&gt;$x^{&amp;" in text


# --- Plots --------------------------------------------------------------------------------------------


def test_scales_begin_at_zero_unless_values_differ_widely() -> None:
    def ticks(*values: float) -> list[str]:
        points = [Point(at + 1.0, value, value, value) for at, value in enumerate(values)]
        drawn = svg(plot_curves("t", Axis("x"), Axis("y"), [Series(0, points)]))
        return re.findall(r"text-anchor: end[^>]*>([\d.,]+)<", drawn)

    assert ticks(10, 12)[0] == "0"
    assert "0" not in ticks(10, 1000)
    assert ticks(0, 0)


def test_bars_are_labelled_by_their_sum() -> None:
    rows = [Bar("quorate", 0, (100, 40)), Bar("etcd", 1, (7,), 6, 8)]
    drawn = svg(plot_bars("t", Axis("µs", format="{:.0f}".format), rows))
    assert ">140<" in drawn
    assert ">quorate<" in drawn


def test_loads_that_differ_in_one_dimension_are_a_sweep() -> None:
    shapes = [Shape(workload="w", callers=callers) for callers in (1, 16)]
    shapes += [Shape(workload="w", callers=16, groups=64), Shape(workload="w", callers=16, rate=10.0)]
    found = {(one.over.name, len(one.shapes)) for one in find_sweeps(shapes)}
    assert found == {("callers", 2), ("groups", 2)}


def test_distributions_of_repeats_are_merged() -> None:
    taken = [measurement("quorate", WRITE, at, 1000.0, p50_ms=p50) for at, p50 in enumerate((1.0, 100.0))]
    histogram = merge_latencies(taken)
    assert histogram is not None
    assert histogram.get_total_count() == 2 * latencies(1000)[1].get_total_count()
    points = latency_by_nines(histogram)
    assert points[0][0] == 0
    at_90 = min(points, key=lambda pair: abs(pair[0] - 1))
    assert at_90[1] == pytest.approx(histogram.get_value_at_percentile(100 - 100 / 10 ** at_90[0]) / 1e3)
    assert [value for _, value in points] == sorted(value for _, value in points)


def test_there_is_no_distribution_where_one_repeat_has_none() -> None:
    taken = [measurement(subject, WRITE, 0, 1000.0) for subject in ("quorate", "zookeeper")]
    assert merge_latencies(taken) is None


# --- Several runs -------------------------------------------------------------------------------------


def test_runs_with_the_same_load_are_shown_side_by_side() -> None:
    first, other = few(("quorate", 100.0)), few(("quorate", 200.0), ("etcd", 50.0))
    merged = merge([first, other], "quorate")
    assert [one.name for one in merged.subjects] == ["quorate", "etcd", "quorate (run 2)"]
    assert merged.subjects[2].title == "Quorate (Python), run 2"
    apart = merge([first, few(("etcd", 50.0))], "quorate")
    assert [one.name for one in apart.subjects] == ["quorate", "etcd"]


def test_a_system_missing_in_only_one_run_is_shown() -> None:
    second = run(repeats=0)
    subjects = [msgspec.structs.replace(one, missing=None, version="0.3") for one in second.subjects]
    taken = [measurement("pysyncobj", WRITE, 0, 10.0)]
    second = msgspec.structs.replace(second, subjects=subjects, measurements=taken)
    merged = merge([few(("quorate", 100.0)), second], "quorate")
    assert {one.name: one.version for one in merged.subjects}["pysyncobj"] == "0.3"
    assert "pysyncobj" not in {one.name for one in merged.missing}


def test_a_page_does_not_overwrite_a_run(ran: Ran, kept: str) -> None:
    before = Path(kept).read_bytes()
    code, out, err = ran(kept, "-o", kept)
    assert (code, out) == (2, "")
    assert "is one of the runs; choose another file" in err
    assert Path(kept).read_bytes() == before


def test_runs_of_several_machines_are_shown_with_a_warning() -> None:
    other = few(("etcd", 50.0), machine=msgspec.structs.replace(MACHINE, cores=8))
    text = render_page(merge([few(("quorate", 100.0)), other], "quorate"))
    assert "These runs are from different hosts" in text


def test_the_time_of_a_sync_does_not_make_another_machine() -> None:
    slower = msgspec.structs.replace(MACHINE, disk=MACHINE.disk.rpartition(", ")[0] + ", 999 µs a sync")
    assert slower != MACHINE and not slower.differences(MACHINE)
    text = render_page(merge([few(("quorate", 100.0)), few(("etcd", 50.0), machine=slower)], "quorate"))
    assert "These runs are from different hosts" not in text
    other = msgspec.structs.replace(MACHINE, disk="xfs on another, 1 µs a sync")
    assert other.differences(MACHINE) == [("disk", "xfs on another", MACHINE.disk.rpartition(", ")[0])]


# --- The command --------------------------------------------------------------------------------------


def test_without_an_output_file_tables_are_printed(ran: Ran, kept: str) -> None:
    code, out, err = ran(kept)
    assert (code, err) == (0, "")
    titles = [line for line in out.splitlines() if re.match(r"\w+: 3 nodes", line)]
    assert titles == [
        "write: 3 nodes, 1,000 keys",
        "read: 3 nodes, 1,000 keys, 128 B, 16 groups",
        "recovery: 3 nodes, 1,000 keys, 128 B, 16 groups, 1 caller",
        "lock: 3 nodes, 1,000 keys, 128 B, 16 groups, 1 caller",
    ]
    for text in (
        "pysyncobj: not measured: it is not installed",
        "gap_s 0.21",
        "failed: nats, lock,",
        "nats: NATS JetStream (Python) · 2.9.10 · does not sync",
    ):
        assert text in out
    cells = next(line for line in out.splitlines() if line.strip().startswith("256 callers") and out)
    assert len(re.findall(r"[\d,]+/s", cells)) >= 1


def test_the_base_comes_first_and_the_others_have_its_ratio(ran: Ran, tmp_path: Path) -> None:
    write_run(few(("quorate", 300.0), ("etcd", 100.0)), tmp_path / "run.json")
    _, out, _ = ran(str(tmp_path / "run.json"))
    assert "0.33× quorate's ops/s" in out
    _, out, _ = ran(str(tmp_path / "run.json"), "--base", "etcd")
    assert "3.00× etcd's ops/s" in out
    assert re.search(r"callers +etcd +quorate", out)


def test_the_page_is_written_to_the_output_file(ran: Ran, tmp_path: Path) -> None:
    file = tmp_path / "run.json"
    write_run(few(("quorate", 300.0)), file)
    output = tmp_path / "report.html"
    assert ran(str(file), "-o", str(output)) == (0, f"{output}\n", "")
    assert output.read_text(encoding="utf-8").startswith("<!doctype html>")


def test_errors_are_one_line(ran: Ran, kept: str, tmp_path: Path) -> None:
    write_run(few(), tmp_path / "empty.json")
    cases = {
        (): "give a results file of quorate bench run",
        (str(tmp_path / "empty.json"),): "it has no results",
        (kept, "-o", "/nowhere/report.html"): "cannot be written: /nowhere/report.html: no such file",
        (kept, "-o", str(tmp_path)): "is a directory",
        (kept, "--base", "consul"): "--base consul: there are only results for quorate, etcd",
    }
    for tokens, reason in cases.items():
        code, out, err = ran(*tokens)
        assert (code, out) == (2, "")
        assert reason in err
        assert err.count("\n") == 1


@pytest.mark.parametrize("encoded", ["", "AAAA", "not base64!", "é", latencies(1000)[0][:60]])
def test_broken_latencies_are_refused_in_one_line(ran: Ran, tmp_path: Path, encoded: str) -> None:
    kept = few(("quorate", 300.0))
    one = kept.measurements[0]
    broken = msgspec.structs.replace(one, load=msgspec.structs.replace(one.load, latencies=encoded))
    write_run(msgspec.structs.replace(kept, measurements=[broken]), tmp_path / "run.json")
    code, _, err = ran(str(tmp_path / "run.json"), "-o", str(tmp_path / "report.html"))
    assert code == 2
    assert err.startswith("quorate: the latencies of quorate, write cannot be decoded: ")
    assert err.count("\n") == 1


def test_without_matplotlib_the_error_says_what_to_install(
    ran: Ran, kept: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in [
        name for name in sys.modules if name.startswith(("matplotlib", "quorate.bench.load.runs.p"))
    ]:
        monkeypatch.delitem(sys.modules, name)
    monkeypatch.setitem(sys.modules, "matplotlib", None)
    code, _, err = ran(kept, "-o", str(tmp_path / "report.html"))
    assert code == 1
    assert "plots need matplotlib" in err
    assert err.count("\n") == 1

"""Draws the plot of ``docs/performance.md``: ``python -m docs.tools.plots FOLDER``.

FOLDER has the JSON files that the page's commands write. Failures in them are printed to standard error.
"""

from __future__ import annotations

import sys
from pathlib import Path
from statistics import median
from typing import Final

from matplotlib import rcParams
from matplotlib.axes import Axes
from matplotlib.figure import Figure

from quorate.bench.load.runs.medians import count_failures
from quorate.bench.load.runs.results import Measurement, read_run
from quorate.bench.load.runs.summary import describe_failures

IMAGES: Final = Path(__file__).resolve().parents[1] / "images"
SYSTEMS: Final = {
    ("quorate", 16): ("16 groups", "#2b6cb0"),
    ("quorate", 3): ("auto", "#1f8a5b"),
    ("etcd36-native", 16): ("etcd", "#b7791f"),
}
"""The label and colour, by subject and groups. On three nodes, ``auto`` is saved as 3. etcd has no groups,
but is measured beside each number of them; one set of its repeats is drawn."""
LOADS: Final = {
    ("write", 256): "256 clients write",
    ("read", 256): "256 clients read",
    ("write", 1): "one client writes",
}
"""The title of each panel, by workload and clients."""


def draw(axes: Axes, measurements: list[Measurement]) -> None:
    """Draws each system's median throughput, with a line from its lowest to its highest repeat."""
    for system, (label, colour) in SYSTEMS.items():
        if rates := [run.rate for run in measurements if (run.subject, run.shape.groups) == system]:
            middle = median(rates)
            axes.bar(
                label, middle, yerr=[[middle - min(rates)], [max(rates) - middle]], color=colour, capsize=3
            )
    axes.yaxis.set_major_formatter("{x:,g}")
    axes.spines[["top", "right"]].set_visible(False)


def measurements_in(path: Path) -> list[Measurement]:
    """Reads a run, and prints its failures, which the plots do not show."""
    run = read_run(path)
    for failures in count_failures(run.measurements, run.failed):
        sys.stderr.write(f"{path}: {describe_failures(failures)}\n")
    return run.measurements


def main(folder: Path) -> None:
    # With these, the same results give the same file.
    rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "quorate"})
    runs = [run for path in folder.glob("*.json") for run in measurements_in(path) if run.shape.rate is None]
    figure = Figure(figsize=(9, 2.9), layout="constrained")
    for place, (load, title) in enumerate(LOADS.items(), 1):
        axes = figure.add_subplot(1, len(LOADS), place, title=title)
        draw(axes, [run for run in runs if (run.shape.workload, run.shape.clients) == load])
    figure.axes[0].set_ylabel("calls a second")
    figure.savefig(IMAGES / "throughput.svg", metadata={"Date": None, "Creator": None})


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: python -m docs.tools.plots FOLDER")
    main(Path(sys.argv[1]))

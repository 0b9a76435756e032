"""``quorate bench``: the benchmark harness."""

from __future__ import annotations

from typing import Final

from quorate.ops.cli.program import App

app: Final = App("bench", help="Measure Quorate and other systems, and compare the results.")
app.command(
    ".tools.bench_run:run", name="run", help="Measure systems one after the other, and save the results."
)
app.command(
    ".tools.bench_reading:compare", name="compare", help="Compare two runs, or the systems of one run."
)
app.command(".tools.bench_reading:report", name="report", help="Show runs as tables or as an HTML page.")

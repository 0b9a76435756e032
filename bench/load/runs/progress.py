"""The line that a load generator prints each second."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from quorate.bench.harness.arguments import show

PROGRESS_PREFIX: Final = "progress: "
"""The prefix of a progress line. The harness shows the rest of the line to the user."""
SAMPLE_MAX: Final = 2000
"""The maximum size of the latency sample for the percentiles in a progress line. Sorting all latencies would
delay the calls."""


class Tick(msgspec.Struct, frozen=True, kw_only=True):
    """A summary of the calls that one process has finished since its previous progress report."""

    end_s: float
    rate: float
    errors: int
    sample: list[float]
    """A sample of the calls' latencies, in seconds."""


def print_progress(ticks: Sequence[Tick]) -> None:
    """Prints one progress line that combines the current tick of every process."""
    parts = [f"{sum(tick.rate for tick in ticks):,.0f}/s"]
    if sample := sorted(latency for tick in ticks for latency in tick.sample):
        parts += [
            f"p{percentile} {sample[len(sample) * percentile // 100] * 1e3:,.2f} ms"
            for percentile in (50, 99)
        ]
    if errors := sum(tick.errors for tick in ticks):
        parts.append(f"{errors:,} failed")
    show(f"{PROGRESS_PREFIX}{int(ticks[0].end_s)} s: {', '.join(parts)}")

"""HdrHistograms of latencies in microseconds. The ``hdrh`` package is imported lazily, because planning a run
does not need it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import Any, Final

LATENCY_US_MAX: Final = 3_600_000_000
INTERVAL_DIGITS: Final = 2
"""The significant digits of the histogram for one second of a load. The low precision keeps the results of
long runs small."""


def histogram_of(seconds: Iterable[float], digits: int = 3) -> Any:
    """Returns a histogram of the latencies, in microseconds, with ``digits`` significant digits."""
    from hdrh.histogram import HdrHistogram

    histogram = HdrHistogram(1, LATENCY_US_MAX, digits)
    for latency_us, calls in Counter(round(latency * 1e6) for latency in seconds).items():
        histogram.record_value(min(max(latency_us, 1), LATENCY_US_MAX), calls)
    return histogram


def merge_histograms(encoded: Iterable[str | None], digits: int = 3) -> Any:
    """Decodes histograms and returns their sum. None counts as an empty histogram. Raises ValueError if a
    histogram cannot be decoded."""
    total = histogram_of((), digits)
    for text in filter(None, encoded):
        try:
            total.add(total.decode(text))
        except Exception as error:  # The library's errors have no common base class.
            raise ValueError(f"latencies cannot be decoded: {str(error) or type(error).__name__}") from error
    return total


def latency_fields(histogram: Any, *extra_percentiles: float) -> dict[str, Any]:
    """Returns the result fields ``latencies``, ``p50_ms`` and ``p99_ms``, plus a field for each percentile in
    ``extra_percentiles``. Returns an empty dict for an empty histogram."""
    if not histogram.get_total_count():
        return {}
    values = histogram.get_percentile_to_value_dict([50, 99, *extra_percentiles])
    fields = {f"p{percentile:g}_ms".replace(".", ""): value / 1e3 for percentile, value in values.items()}
    return {"latencies": histogram.encode().decode(), **fields}

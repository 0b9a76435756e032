"""The ratio between two systems or runs, with a confidence interval computed from their repeats.

Noise on a shared host is multiplicative, so the calculations use logarithms, with Student's t. Systems that
took turns are compared repeat by repeat, which cancels a drift in the host's speed. Systems that did not take
turns are compared with Welch's test.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from statistics import fmean, variance
from typing import Final, NamedTuple

REPEATS_MIN: Final = 3
"""The minimum number of repeats for a confidence interval."""
USUAL_CONFIDENCE: Final = 0.95
STRICT_CONFIDENCE: Final = 0.99
_DEGREES: Final = (2, 3, 4, 5, 6, 7, 8, 9, 10, 12, 15, 20, 30, 60)
_T_QUANTILES: Final = {
    USUAL_CONFIDENCE: (
        4.303,
        3.182,
        2.776,
        2.571,
        2.447,
        2.365,
        2.306,
        2.262,
        2.228,
        2.179,
        2.131,
        2.086,
        2.042,
        2.000,
    ),
    STRICT_CONFIDENCE: (
        9.925,
        5.841,
        4.604,
        4.032,
        3.707,
        3.499,
        3.355,
        3.250,
        3.169,
        3.055,
        2.947,
        2.845,
        2.750,
        2.660,
    ),
}
"""For each confidence level, the two-sided quantiles of Student's t at the degrees of freedom in
``_DEGREES``."""


class Ratio(NamedTuple):
    """The ratio of one side's metric to the other side's, as a geometric mean over the repeats. The ratio is
    never inverted, even if a lower value of the metric is better."""

    times: float
    interval: tuple[float, float] | None = None
    """The confidence interval, or None if there are too few repeats."""

    @property
    def is_clear(self) -> bool:
        """Whether there is an interval, and it does not contain 1."""
        return self.interval is not None and not self.interval[0] <= 1 <= self.interval[1]


def paired_ratio(pairs: Sequence[tuple[float, float]]) -> Ratio | None:
    """Returns the ratio of the pairs' first values to their second values, with a paired t interval. Returns
    None without pairs, or if a value is not above 0."""
    if not pairs or min(map(min, pairs)) <= 0:
        return None
    logs = [math.log(numerator / denominator) for numerator, denominator in pairs]
    if len(logs) < REPEATS_MIN:
        return Ratio(math.exp(fmean(logs)))
    return _ratio_with_interval(fmean(logs), variance(logs) / len(logs), len(logs) - 1, USUAL_CONFIDENCE)


def unpaired_ratio(
    numerators: Sequence[float], denominators: Sequence[float], confidence: float
) -> Ratio | None:
    """Returns the ratio of two sides whose repeats did not alternate, with Welch's confidence interval.
    Returns None if any value is 0 or less. Unlike a paired ratio, this one does not cancel out a drift in the
    host's speed."""
    if min(*numerators, *denominators) <= 0:
        return None
    sides = [[math.log(value) for value in side] for side in (numerators, denominators)]
    centre = fmean(sides[0]) - fmean(sides[1])
    if min(map(len, sides)) < REPEATS_MIN:
        return Ratio(math.exp(centre))
    errors = [variance(side) / len(side) for side in sides]
    weights = sum(error**2 / (len(side) - 1) for error, side in zip(errors, sides, strict=True))
    return _ratio_with_interval(
        centre, sum(errors), round(sum(errors) ** 2 / weights) if weights else 2, confidence
    )


def _ratio_with_interval(centre: float, squared_error: float, degrees: int, confidence: float) -> Ratio:
    t = min(
        t
        for table_degrees, t in zip(_DEGREES, _T_QUANTILES[confidence], strict=True)
        if table_degrees <= degrees
    )
    # The cap prevents an overflow. An even wider interval would add no information.
    margin = min(t * math.sqrt(squared_error), 100)
    return Ratio(math.exp(centre), (math.exp(centre - margin), math.exp(centre + margin)))

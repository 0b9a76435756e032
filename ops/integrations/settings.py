"""Checks of the settings that users give to the result backend, the schedulers and Django."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from typing import Any, Final

from quorate.ops.integrations.clients import CLIENT_OPTIONS
from quorate.primitives.wire.limits import TTL_MS_MAX

SECONDS_MAX: Final = TTL_MS_MAX // 1000 - 3600
"""The longest delay or time to live, with room for margins."""


def check_options(place: str, options: Mapping[str, Any], own: Iterable[str] = ()) -> None:
    """Raises ValueError for an option that is neither one of the client nor among ``own``."""
    known = (*own, *CLIENT_OPTIONS)
    for name in options:
        if name not in known:
            raise ValueError(f"{place} has no option {name!r}; choose from {', '.join(known)}")


def check_seconds(place: str, seconds: object) -> float:
    """Returns a length of time. Raises ValueError unless it is a finite number above 0."""
    if isinstance(seconds, bool) or not isinstance(seconds, int | float) or not 0 < seconds < math.inf:
        raise ValueError(f"{place} is {seconds!r}; give a number of seconds above 0")
    return float(seconds)


def time_to_live(seconds: float | None) -> float | None:
    """Returns None, which means for ever, for a time that is longer than the cluster can count."""
    return None if seconds is None or seconds > SECONDS_MAX else float(seconds)

"""Checks durations that users give, and converts them to milliseconds, the unit of the wire protocol."""

from __future__ import annotations

import math
from datetime import timedelta
from typing import Any, TypeAlias, overload

from quorate.primitives.wire.limits import TTL_MS_MAX

Duration: TypeAlias = float | timedelta
"""A duration: a number of seconds, or a ``timedelta``."""


@overload
def to_seconds(duration: Duration) -> float: ...
@overload
def to_seconds(duration: Duration | None) -> float | None: ...
def to_seconds(duration: Any) -> Any:
    """Converts a ``timedelta`` to seconds. Returns any other value unchanged, for the caller to validate."""
    return duration.total_seconds() if isinstance(duration, timedelta) else duration


def to_ttl_ms(ttl: Duration | None, argument_name: str = "ttl") -> int:
    """Converts a time to live from seconds to milliseconds, rounding up. Returns 0 for None.

    Raises TypeError or ValueError unless ``ttl`` is a number above 0 and the result is at most
    ``TTL_MS_MAX``. ``argument_name`` is the argument's name in the error message.
    """
    if ttl is None:
        return 0
    ttl = to_seconds(ttl)
    if type(ttl) is not int and type(ttl) is not float:
        raise TypeError(f"{argument_name} is a number of seconds, not {type(ttl).__name__}")
    if not 0 < ttl <= TTL_MS_MAX // 1000:
        raise ValueError(f"{argument_name} is above 0 and at most {TTL_MS_MAX // 1000} seconds, not {ttl}")
    return math.ceil(ttl * 1000)


def to_ms(seconds: Duration, argument_name: str) -> int:
    """Converts a duration from seconds to milliseconds, rounding up.

    Raises TypeError or ValueError unless ``seconds`` is a number and the result is 0 to ``TTL_MS_MAX``.
    ``argument_name`` is the argument's name in the error message.
    """
    seconds = to_seconds(seconds)
    if type(seconds) is not int and type(seconds) is not float:
        raise TypeError(f"{argument_name} is a number of seconds, not {type(seconds).__name__}")
    if not 0 <= seconds <= TTL_MS_MAX // 1000:
        raise ValueError(f"{argument_name} is 0 to {TTL_MS_MAX // 1000} seconds, not {seconds}")
    return math.ceil(seconds * 1000)

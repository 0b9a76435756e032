"""Detects that a CronJob has missed a run. The CronJob's status does not show jobs that were never created.

Only whole days count, because the API does not expose the time zone in which Kubernetes reads a schedule.
"""

from __future__ import annotations

from datetime import date, datetime, timedelta
from typing import Final

_MACROS: Final = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
_MONTHS: Final = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_WEEKDAYS: Final = ("sun", "mon", "tue", "wed", "thu", "fri", "sat")
_WILDCARDS: Final = frozenset(("*", "?", "*/1", "?/1"))
_AHEAD_OF_UTC_MAX: Final = timedelta(hours=14)
_BEHIND_UTC_MAX: Final = timedelta(hours=12)


def has_missed_a_day(schedule: str, last: datetime, now: datetime) -> bool:
    """Whether the schedule was due on some day that lies entirely between ``last`` and ``now``, whatever the
    time zone. Both times are in UTC. The schedule must be one that the API server has accepted."""
    after, before = (last + _AHEAD_OF_UTC_MAX).toordinal(), (now - _BEHIND_UTC_MAX).toordinal()
    return any(_runs_on(schedule, date.fromordinal(day)) for day in range(after + 1, before))


def _runs_on(schedule: str, day: date) -> bool:
    days, months, weekdays = _MACROS.get(schedule, schedule).lower().split()[-3:]
    matches = (
        day.day in _parse_field(days, 1, 31),
        day.isoweekday() % 7 in _parse_field(weekdays, 0, 6, _WEEKDAYS),
    )
    # If a schedule restricts both the day of the month and the day of the week, only one of them has to
    # match.
    restricts_both = _WILDCARDS.isdisjoint(f"{days},{weekdays}".split(","))
    return day.month in _parse_field(months, 1, 12, _MONTHS) and (
        any(matches) if restricts_both else all(matches)
    )


def _parse_field(field: str, lowest: int, highest: int, names: tuple[str, ...] = ()) -> set[int]:
    """The numbers in a field such as ``1,10-20/2`` or ``mon-fri``."""
    values: set[int] = set()
    for part in filter(None, field.split(",")):
        span, _, step = part.partition("/")
        words = [str(lowest), str(highest)] if span[0] in _WILDCARDS else span.split("-")
        ends = [names.index(word) + lowest if word in names else int(word) for word in words]
        last = highest if step and len(ends) == 1 else ends[-1]
        values.update(range(ends[0], last + 1, int(step or 1)))
    return values

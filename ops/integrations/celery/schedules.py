"""When beat's entries are due, by Celery's own schedules, and which runs an outage has skipped."""

from __future__ import annotations

from copy import copy
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from celery import schedules

from quorate.ops.integrations.celery.timetable import LastRun, MissedRun

MAX_COUNTED: Final = 10_000
_MINUTE: Final = timedelta(minutes=1)
_SHIFT: Final = timedelta(hours=2)
"""No zone changes its clocks by more."""


def utc(at: datetime) -> datetime:
    """Celery takes a time without a zone for UTC."""
    return at.replace(tzinfo=UTC) if at.tzinfo is None else at.astimezone(UTC)


def _in_zone_of(entry: Any, at: datetime) -> datetime:
    """Some versions of Celery match a crontab against the last run in the zone that this time has."""
    zone = entry.default_now().tzinfo
    return at.astimezone(UTC).replace(tzinfo=None) if zone is None else at.astimezone(zone)


def changed(entry: Any, **fields: Any) -> Any:
    """Returns a copy of an entry with other fields. ``copy`` would take the app from their schedule."""
    return type(entry)(**dict(entry, **fields))


def resumed(source: Any, last: LastRun) -> Any:
    """Returns a copy of an entry that goes on after ``last``. An interval gets that time in UTC: before 5.7,
    Celery would count it by the local clock, and pause for an hour when that is put back."""
    is_interval = type(source.schedule) is schedules.schedule and not source.schedule.relative
    at = utc(last.at) if is_interval else _in_zone_of(source, last.at)
    return changed(source, last_run_at=at, total_run_count=last.count)


def skipped_runs(entry: Any, before: LastRun, last: LastRun) -> MissedRun | None:
    """Returns the runs that were due between two runs, of an interval or a crontab that has not changed."""
    if before.schedule != last.schedule:
        return None
    if type(entry.schedule) is schedules.schedule and entry.schedule.seconds > 0:
        first = before.at + entry.schedule.run_every
        due = (last.at - before.at) // entry.schedule.run_every
    elif type(entry.schedule) is schedules.crontab:
        first = at = _next_after(entry, before.at)
        due = 0
        while at <= last.at and due <= MAX_COUNTED:
            at, due = _next_after(entry, at), due + 1
    else:
        return None
    return MissedRun(entry.name, str(entry.task), first, "skipped", runs=due - 1) if due > 1 else None


def _next_after(entry: Any, at: datetime) -> datetime:
    """Returns when a beat that runs would send a crontab again after a run."""
    table, last_run_at = copy(entry.schedule), _in_zone_of(entry, at)
    table.app, table.tz = entry.app, entry.schedule.tz

    def remaining(now: datetime) -> timedelta:
        table.nowfun = lambda: _in_zone_of(entry, now)
        left: timedelta = table.remaining_estimate(last_run_at)
        return left

    estimate = at + remaining(at)
    if _in_zone_of(entry, at - _SHIFT).utcoffset() == _in_zone_of(entry, estimate + _SHIFT).utcoffset():
        return estimate
    # Celery's estimate may be off by the change of clocks. Beat asks again and again, and so does this.
    now = max(at, estimate - _SHIFT).replace(second=0, microsecond=0) + _MINUTE
    while remaining(now) > timedelta() and now < estimate + _SHIFT:
        now += _MINUTE
    return now

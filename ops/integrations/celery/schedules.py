"""Computes when beat's entries are due, using Celery's own schedules, and which runs an outage has
skipped."""

from __future__ import annotations

from copy import copy
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from celery import schedules

from quorate.ops.integrations.celery.timetable import LastRun, MissedRun

MAX_COUNTED: Final = 10_000
_MINUTE: Final = timedelta(minutes=1)
_SHIFT: Final = timedelta(hours=2)
"""The largest amount by which any time zone changes its clocks."""


def utc(at: datetime) -> datetime:
    """Converts a time to UTC. Like Celery, this treats a time without a zone as UTC."""
    return at.replace(tzinfo=UTC) if at.tzinfo is None else at.astimezone(UTC)


def _in_zone_of(entry: Any, at: datetime) -> datetime:
    """Converts a time to the entry's time zone. Some Celery versions evaluate a crontab in whatever zone the
    last run's time has."""
    zone = entry.default_now().tzinfo
    return at.astimezone(UTC).replace(tzinfo=None) if zone is None else at.astimezone(zone)


def changed(entry: Any, **fields: Any) -> Any:
    """Returns a copy of an entry with some fields replaced. ``copy.copy`` would strip the app from the
    schedule that both entries share."""
    return type(entry)(**dict(entry, **fields))


def resumed(source: Any, last: LastRun) -> Any:
    """Returns a copy of an entry that continues after the run ``last``. For an interval schedule, the last
    run's time is in UTC: Celery before 5.7 would measure by the local clock, and pause for an hour when the
    clocks go back."""
    is_interval = type(source.schedule) is schedules.schedule and not source.schedule.relative
    at = utc(last.at) if is_interval else _in_zone_of(source, last.at)
    return changed(source, last_run_at=at, total_run_count=last.count)


def skipped_runs(entry: Any, before: LastRun, last: LastRun) -> MissedRun | None:
    """Returns the runs that were due between the runs ``before`` and ``last``. Returns None if there were
    none, if the schedule has changed, or if it is neither an interval nor a crontab."""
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
    """Returns when a running beat would next send a crontab entry after the given run."""
    table, last_run_at = copy(entry.schedule), _in_zone_of(entry, at)
    table.app, table.tz = entry.app, entry.schedule.tz

    def remaining(now: datetime) -> timedelta:
        table.nowfun = lambda: _in_zone_of(entry, now)
        left: timedelta = table.remaining_estimate(last_run_at)
        return left

    estimate = at + remaining(at)
    if _in_zone_of(entry, at - _SHIFT).utcoffset() == _in_zone_of(entry, estimate + _SHIFT).utcoffset():
        return estimate
    # Celery's estimate may be off by a daylight saving change. So poll minute by minute, as beat would.
    now = max(at, estimate - _SHIFT).replace(second=0, microsecond=0) + _MINUTE
    while remaining(now) > timedelta() and now < estimate + _SHIFT:
        now += _MINUTE
    return now

"""Schedule arithmetic for Celery beat. Computes when an entry is due, and which runs were skipped during an
outage."""

from __future__ import annotations

from copy import copy
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from celery import schedules

from quorate.ops.integrations.celery.timetable import LastRun, MissedRun

MAX_COUNTED: Final = 10_000
_MINUTE: Final = timedelta(minutes=1)
_MAX_CLOCK_SHIFT: Final = timedelta(hours=2)
"""The largest amount by which any time zone changes its clocks."""


def to_utc(moment: datetime) -> datetime:
    """Converts a time to UTC. Like Celery, this treats a time without a zone as UTC."""
    return moment.replace(tzinfo=UTC) if moment.tzinfo is None else moment.astimezone(UTC)


def _to_entry_zone(entry: Any, moment: datetime) -> datetime:
    """Converts a time to the entry's time zone. Some Celery versions evaluate a crontab in whatever zone the
    last run's time has."""
    zone = entry.default_now().tzinfo
    return moment.astimezone(UTC).replace(tzinfo=None) if zone is None else moment.astimezone(zone)


def copy_entry(entry: Any, **fields: Any) -> Any:
    """Returns a copy of an entry with some fields replaced. Do not use ``copy.copy`` for this: it would
    remove the app from the schedule object, which the two entries share."""
    return type(entry)(**dict(entry, **fields))


def resume_entry(source: Any, last: LastRun) -> Any:
    """Returns a copy of the entry ``source`` with ``last`` as its last run. For an interval schedule, the
    time of that run is set in UTC. With local time, Celery before 5.7 would pause for an hour when the clocks
    go back."""
    is_interval = type(source.schedule) is schedules.schedule and not source.schedule.relative
    last_run_at = to_utc(last.at) if is_interval else _to_entry_zone(source, last.at)
    return copy_entry(source, last_run_at=last_run_at, total_run_count=last.count)


def find_skipped_runs(entry: Any, before: LastRun, last: LastRun) -> MissedRun | None:
    """Returns a record of the runs that were due, but not sent, between the runs ``before`` and ``last``.
    Returns None if there were no such runs. Also returns None if the schedule has changed, or is neither an
    interval nor a crontab."""
    if before.schedule != last.schedule:
        return None
    if type(entry.schedule) is schedules.schedule and entry.schedule.seconds > 0:
        first_due_at = before.at + entry.schedule.run_every
        due_count = (last.at - before.at) // entry.schedule.run_every
    elif type(entry.schedule) is schedules.crontab:
        first_due_at = due_at = _next_run_after(entry, before.at)
        due_count = 0
        while due_at <= last.at and due_count <= MAX_COUNTED:
            due_at, due_count = _next_run_after(entry, due_at), due_count + 1
    else:
        return None
    return (
        MissedRun(entry.name, str(entry.task), first_due_at, "skipped", runs=due_count - 1)
        if due_count > 1
        else None
    )


def _next_run_after(entry: Any, run_at: datetime) -> datetime:
    """Returns when a crontab entry is next due after a run at ``run_at``."""
    crontab, last_run_at = copy(entry.schedule), _to_entry_zone(entry, run_at)
    crontab.app, crontab.tz = entry.app, entry.schedule.tz

    def time_until_due(now: datetime) -> timedelta:
        crontab.nowfun = lambda: _to_entry_zone(entry, now)
        time_left: timedelta = crontab.remaining_estimate(last_run_at)
        return time_left

    estimate = run_at + time_until_due(run_at)
    if (
        _to_entry_zone(entry, run_at - _MAX_CLOCK_SHIFT).utcoffset()
        == _to_entry_zone(entry, estimate + _MAX_CLOCK_SHIFT).utcoffset()
    ):
        return estimate
    # Celery's estimate may be off by a daylight saving change. So poll minute by minute, as beat would.
    now = max(run_at, estimate - _MAX_CLOCK_SHIFT).replace(second=0, microsecond=0) + _MINUTE
    while time_until_due(now) > timedelta() and now < estimate + _MAX_CLOCK_SHIFT:
        now += _MINUTE
    return now

"""Celery beat's data in the cluster, and the API through which applications read and change it.

The map ``NAME entries`` has the schedule entries that applications have added. The key space ``NAME runs``
has these keys:

    app               the name of the Celery app whose beats use this schedule
    sender            put by each beat that begins to send; its revision fences the beats before it
    last/ENTRY        the last run of an entry
    sending/RUN       a run that is recorded, and not yet known to be sent
    missed/RUN        a run that may not have been sent
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, fields
from datetime import datetime, timedelta
from functools import partial
from typing import Any, Final, Literal, cast
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from celery import schedules

from quorate.ops.integrations.clients import check_options, check_seconds, is_cluster_url, shared_client
from quorate.primitives.wire.codec import as_builtins
from quorate.router.blocking.handles_generated import Client, Kv, Lock, Map

APP: Final = "app"
SENDER: Final = "sender"
LAST: Final = "last/"
SENDING: Final = "sending/"
MISSED: Final = "missed/"
EVERY_MAX: Final = 5000 * 365 * 86_400
"""The longest interval in seconds, 5,000 years. Python's dates end with the year 9999."""
MAX_NAME_BYTES: Final = 1000
"""The longest name of an entry that fits in a key, in bytes."""


@dataclass(frozen=True)
class Periodic:
    """A schedule entry that an application has added; see :meth:`Timetable.put`."""

    task: str
    every: float | None = None
    cron: str | None = None
    timezone: str | None = None
    args: list[Any] = field(default_factory=list)
    kwargs: dict[str, Any] = field(default_factory=dict)
    options: dict[str, Any] = field(default_factory=dict)

    def schedule(self, app: Any) -> Any:
        """Returns Celery's schedule for the entry. Raises ValueError if a field is invalid."""
        for name, kind in (("task", str), ("args", list), ("kwargs", dict), ("options", dict)):
            if not isinstance(getattr(self, name), kind):
                raise ValueError(f"{name} is {getattr(self, name)!r}; give a {kind.__name__}")  # noqa: TRY004
        if (self.every is None) == (self.cron is None):
            raise ValueError(f"every is {self.every!r} and cron is {self.cron!r}; give one of them")
        if self.cron is None:
            if self.timezone is not None:
                raise ValueError(f"timezone {self.timezone!r} has no effect on every; leave it out")
            if (seconds := check_seconds("every", self.every)) > EVERY_MAX:
                raise ValueError(f"every is {self.every!r}; give at most {EVERY_MAX} seconds, or 5,000 years")
            return schedules.schedule(timedelta(seconds=seconds), app=app)
        try:
            minute, hour, day, month, weekday = self.cron.split()
            crontab = schedules.crontab(minute, hour, weekday, day, month, app=app)
        except (AttributeError, ValueError, schedules.ParseException) as error:
            remedy = "give minute, hour, day, month and weekday (0 to 6), as in '0 4 * * *'"
            raise ValueError(f"cron is {self.cron!r} ({error}); {remedy}") from None
        if self.timezone is not None:
            try:
                crontab.tz = ZoneInfo(self.timezone)
            except OSError, TypeError, ValueError, ZoneInfoNotFoundError:
                raise ValueError(f"timezone is {self.timezone!r}; give a name like 'Europe/Paris'") from None
            crontab.nowfun = partial(datetime.now, crontab.tz)
        return crontab


@dataclass(frozen=True)
class LastRun:
    """Beat's record of the most recent run of an entry."""

    at: datetime
    """When beat recorded the last run. Before the first run: when beat first saw the entry."""
    count: int
    """How many runs beat has recorded. Each message carries its run's number in the header ``beat_run``."""
    schedule: str
    """The entry's schedule when this record was written, as Celery prints it."""


@dataclass(frozen=True)
class MissedRun:
    """A run that was not sent, or may not have been. Beat never sends it again."""

    entry: str
    task: str
    at: datetime
    """When beat recorded the run. If ``reason`` is ``skipped``, this is when the first skipped run was
    due."""
    reason: Literal["interrupted", "failed", "skipped"]
    """Why the run was missed. ``interrupted``: beat died or lost its lock while sending. ``failed``: sending
    raised an error. In both cases the broker may still have received the message. ``skipped``: no beat could
    send the run before the following run became due."""
    runs: int = 1
    """How many consecutive runs were skipped. For a crontab, counting stops at 10,000."""
    number: int | None = None
    """The header ``beat_run`` of the message. None for ``skipped``."""
    task_id: str | None = None
    """The id of the task; look it up in the result backend to learn whether it ran. None for ``skipped``."""
    error: str | None = None
    """The error's text if ``reason`` is ``failed``, otherwise None."""


class BeatHandles:
    """The handles of beat's lock and data."""

    def __init__(self, client: Client, name: str) -> None:
        self.client: Final = client
        self.lock: Final = client.lock(name)
        self.entries: Final = client.map(f"{name} entries", pinned=True)
        self.runs: Final = client.kv(f"{name} runs")
        self._is_claimed = False

    def claim(self, app_name: str | None, timeout: float) -> None:
        """Records that the schedule belongs to this app. Raises ValueError if it belongs to another, because
        the beats of two apps would share one lock, and only one app's tasks would be sent."""
        # Celery(__name__) has the name __main__ only if it runs as a script, so that name identifies no app.
        while not self._is_claimed and app_name != "__main__":
            if (owner := self.runs.entry(APP, timeout=timeout)) is None:
                self._is_claimed = self.runs.put_if_absent(APP, app_name, timeout=timeout)
            elif owner.value == app_name:
                self._is_claimed = True
            else:
                namespace = ["--namespace", self.runs.namespace] if self.runs.namespace else []
                command = shlex.join(["quorate", "kv", "remove", self.runs.name, APP, *namespace])
                raise ValueError(
                    f"the schedule {self.lock.name!r} belongs to the app {owner.value!r}, not {app_name!r}; "
                    f"give this app a beat_quorate_name of its own, or run `{command}` if you have renamed it"
                )


class Timetable:
    """Reads and changes the schedule entries and run records of a Celery app. Any program that has the app's
    settings can use it.

        timetable = quorate.celery.Scheduler.timetable(app)
        timetable.put("report", "shop.report", cron="0 4 * * *", timezone="Europe/Paris")
        for run in timetable.missed():
            print(run.entry, run.at, run.reason)

    Each call raises TimeoutError if the cluster does not answer within ``timeout`` seconds.
    """

    def __init__(self, app: Any, timeout: float | None = 30.0) -> None:
        self._app: Final = app
        self._timeout: Final = timeout
        name = app.conf.get("beat_quorate_name", "celery beat")
        if not isinstance(name, str) or not name:
            raise ValueError(f"beat_quorate_name is {name!r}; give a text such as 'shop beat'")
        self.stored: Final = BeatHandles(shared_client(*_connection_settings(app.conf)), name)
        """The handles of beat's lock and data.

        :meta private:
        """

    @property
    def client(self) -> Client:
        """The Quorate client. It is shared with the other integrations in this process."""
        return self.stored.client

    @property
    def lock(self) -> Lock:
        """The lock that the active (sending) beat holds."""
        return self.stored.lock

    @property
    def stored_entries(self) -> Map:
        """The map of the entries."""
        return self.stored.entries

    @property
    def stored_runs(self) -> Kv:
        """The key space of the runs."""
        return self.stored.runs

    def put(
        self,
        name: str,
        task: str,
        *,
        every: float | timedelta | None = None,
        cron: str | None = None,
        timezone: str | None = None,
        args: Sequence[Any] = (),
        kwargs: Mapping[str, Any] | None = None,
        options: Mapping[str, Any] | None = None,
    ) -> None:
        """Adds or replaces an entry. It takes the place of an entry of that name in ``beat_schedule``.

        Give either ``every``, in seconds, or ``cron``: minute, hour, day, month and weekday, as Celery's
        ``crontab`` reads them. Unlike in a crontab file, Sunday is only 0 or ``sun``, and day and weekday
        must both match: ``0 4 1-7 * mon`` is the first Monday. ``timezone`` applies to ``cron``, and defaults
        to the app's time zone. ``options`` are those of ``apply_async``. Raises ValueError for an invalid
        field, and TypeError for a value that a map cannot store.

        A replaced entry keeps the time of its last run. So it runs at once if, by the new schedule, a run was
        due after that time. To make the entry wait for its next scheduled time, :meth:`remove` it first.

        Beat counts a new schedule from the entry's last run, so a replaced entry may run at once. Make its
        task safe to run early.
        """
        check_name(name)
        if isinstance(args, str | bytes):
            raise ValueError(f"args is {args!r}; give a list, such as [{args!r}]")  # noqa: TRY004
        seconds = every.total_seconds() if isinstance(every, timedelta) else every
        entry = Periodic(
            task,
            every=seconds,
            cron=cron,
            timezone=timezone,
            args=list(args),
            kwargs=dict(kwargs or {}),
            options=dict(options or {}),
        )
        entry.schedule(self._app)
        # Convert the value here. If the map rejected it, the error would suggest declaring a value type,
        # which is not possible for this map.
        value = as_builtins(asdict(entry))
        self.stored.entries.put(name, value, timeout=self._timeout)

    def remove(self, name: str) -> bool:
        """Removes an entry that was added with :meth:`put`, and the record of its last run. Returns whether
        the entry existed."""
        if not self.stored.entries.remove(name, timeout=self._timeout):
            return False
        if name not in self._app.conf.beat_schedule:
            self.stored.runs.remove(LAST + name, timeout=self._timeout)
        return True

    def entries(self) -> dict[str, Periodic]:
        """Returns the entries that were added with :meth:`put`. Skips invalid values; beat reports those in
        its log."""
        items = list(self.stored.entries.items(timeout=self._timeout))
        return {str(name): parse_periodic(value) for name, value in items if _is_entry(value)}

    def last_runs(self) -> dict[str, LastRun]:
        """Returns the last run of each entry that a beat has seen, including the entries in
        ``beat_schedule``."""
        return {name: LastRun(**value) for name, value in self.records(LAST).items()}

    def missed(self) -> list[MissedRun]:
        """Returns the missed runs, oldest first. The cluster keeps the newest 1,000."""
        return [MissedRun(**value) for value in self.records(MISSED).values()]

    def clear_missed(self) -> None:
        """Forgets all missed runs."""
        self.stored.runs.remove_range(prefix=MISSED, timeout=self._timeout)

    def records(self, prefix: str) -> dict[str, dict[str, Any]]:
        """Returns the values stored under a key prefix, keyed by the rest of their keys."""
        items = list(self.stored.runs.prefix(prefix, timeout=self._timeout))
        return {str(key).removeprefix(prefix): cast("dict[str, Any]", value) for key, value in items}


def check_name(name: object) -> None:
    """Raises ValueError unless an entry can have this name."""
    if not isinstance(name, str) or not 0 < len(name.encode()) <= MAX_NAME_BYTES:
        raise ValueError(f"the name of an entry is {name!r}; give a text of 1 to {MAX_NAME_BYTES} bytes")


def parse_periodic(value: Any) -> Periodic:
    """Converts a stored map value to an entry. Raises ValueError if its fields are not those of an entry."""
    if not _is_entry(value):
        raise ValueError(f"{value!r} is not an entry; put it again with Scheduler.timetable(app).put")
    return Periodic(**value)


def _is_entry(value: object) -> bool:
    return isinstance(value, dict) and {"task"} <= value.keys() <= {part.name for part in fields(Periodic)}


def _connection_settings(conf: Any) -> tuple[str | None, Mapping[str, Any]]:
    """Returns beat's own URL and options, or else those of the broker or of the result backend."""
    options = conf.get("beat_quorate_options") or {}
    check_options("beat_quorate_options", options)
    if (url := conf.get("beat_quorate_url")) is not None:
        if not is_cluster_url(url):
            raise ValueError(f"beat_quorate_url is {url!r}; give a URL like 'quorate://HOST:PORT/NAMESPACE'")
        return url, options
    for url, inherited_options in (
        (conf.broker_write_url, conf.broker_transport_options),
        (conf.result_backend, conf.result_backend_transport_options),
    ):
        if is_cluster_url(url):
            return url, {**(inherited_options or {}), **options}
    if not os.environ.get("QUORATE_URL"):
        raise ValueError(
            "neither the broker nor the result backend is a Quorate cluster; "
            "set beat_quorate_url = 'quorate://HOST:PORT/NAMESPACE', or QUORATE_URL"
        )
    return None, options

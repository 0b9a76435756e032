"""The scheduler for ``celery beat -S quorate``. Any number of beat processes may run, but only one of them
sends tasks.

A lock elects the sender, but safety comes from fencing. After a beat gets the lock, it writes the key
``sender`` and then reads the last runs. Before it sends a run, it records the run in a transaction that
checks the revision of ``sender``. So a previous sender that resumes after a freeze cannot record a run, and
no run is recorded twice.
"""

from __future__ import annotations

import threading
import time
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from datetime import datetime
from typing import Any, Final
from uuid import uuid4

from celery.utils.log import get_logger

from quorate.ops.integrations.celery.schedules import copy_entry, find_skipped_runs, resume_entry, to_utc
from quorate.ops.integrations.celery.sending import AtMostOnceScheduler
from quorate.ops.integrations.celery.timetable import (
    LAST,
    MISSED,
    SENDER,
    SENDING,
    LastRun,
    MissedRun,
    Timetable,
    check_name,
    parse_periodic,
)
from quorate.ops.integrations.mirror import Mirror
from quorate.primitives.errors import ClientClosed, Compacted, Deleted, QuorateError, Retry
from quorate.primitives.types.kv.handle_steps import Check, Put, Remove
from quorate.router.blocking.handles_generated import Grant

logger: Final = get_logger("celery.beat.quorate")

CALL_TIMEOUT_S: Final = 30.0
TICK_S: Final = 1.0
"""The longest wait in a tick. It is short because Celery checks for a stop request only between ticks."""
HISTORY_S: Final = 60.0
MISSED_RUNS_MAX: Final = 1000
STEPS_MAX: Final = 100
"""The most steps that beat puts into one transaction. The cluster allows 128."""


class _Fenced(Exception):
    """Another beat may be the sender now."""


@dataclass
class _Plan:
    """The scheduling state of one entry. Only the beat process that holds the lock keeps this state."""

    source: Any
    """The entry as it was configured. If that entry is replaced, the plan is rebuilt."""
    entry: Any
    """A copy of the entry, updated with its last run."""
    check_at: float = 0.0
    """When to ask the entry whether it is due, on the monotonic clock."""


class Scheduler(AtMostOnceScheduler):
    """Sends the entries of ``beat_schedule`` and of the :class:`Timetable` while it holds beat's lock.

    No run is sent twice. If beat recorded a run but is unsure whether it was sent, beat logs the run and
    lists it as missed. After an outage, beat sends only one run of each due entry. It lists the other runs
    that fell in the outage as missed.

    Settings of the app:

    - ``beat_quorate_url``: the cluster. Default: the broker or the result backend if it is a Quorate URL,
      else the environment variable ``QUORATE_URL``.
    - ``beat_quorate_options``: arguments of ``quorate.blocking.connect``. Default: the transport options of
      the broker or backend whose URL is used. Another beat takes over ``session_timeout`` seconds after the
      sender died.
    - ``beat_quorate_name``: default ``celery beat``. Apps that share a namespace need different names. A beat
      raises ValueError if the name belongs to an app with another ``main`` name.
    """

    def __init__(self, app: Any, *args: Any, **kwargs: Any) -> None:
        self._timetable: Final = Timetable(app, CALL_TIMEOUT_S)
        self._stored: Final = self._timetable.stored
        self._woken: Final = threading.Event()
        self._mirror: Final = Mirror(self._stored.client, self._stored.entries, self._woken.set)
        self._asking: Future[Grant] | None = None
        self._grant: Grant | None = None
        self._fence = 0
        self._added: Final[dict[str, Any]] = {}
        self._plans: Final[dict[str, _Plan]] = {}
        self._last_runs: dict[str, LastRun] = {}
        self._unconfirmed: str | None = None
        """The key of a run that was sent, but whose "sending" record has not been removed yet."""
        self._error: Exception | None = None
        self._is_ticking = False
        super().__init__(app, *args, **kwargs)

    @staticmethod
    def timetable(app: Any, timeout: float | None = CALL_TIMEOUT_S) -> Timetable:
        """Returns the entries and runs of the app's beats, which any program may read and change."""
        return Timetable(app, timeout)

    @property
    def info(self) -> str:
        """A line for beat's banner."""
        return f"    . lock -> {self._stored.lock.name}"

    def setup_schedule(self) -> None:
        """Reads ``beat_schedule``. Raises ValueError for an invalid entry. Does not wait for the cluster."""
        for name, fields in self.app.conf.beat_schedule.items():
            try:
                check_name(name)
                self.add(**{**fields, "name": name})
            except (AttributeError, TypeError, ValueError) as error:
                problem = f"the entry {name!r} of beat_schedule is invalid ({error})"
                raise ValueError(f"{problem}; correct or remove it") from error
        self.install_default_entries(self.data)

    def tick(self, *_: Any, **__: Any) -> float:
        """Sends the runs that are due, and then sleeps. It does not return a delay for Celery to sleep,
        because a schedule change or a lock grant must be able to end the sleep early."""
        self._is_ticking = True
        try:
            self._woken.clear()
            self._woken.wait(max(0.0, min(self._lead_and_send_due(), TICK_S, self.max_interval)))
        finally:
            self._is_ticking = False
        return 0

    def close(self) -> None:
        """Releases the lock, so that the next beat can take over."""
        if self._is_ticking:
            return  # Celery's signal handler has interrupted a tick. Celery closes again after the tick.
        try:
            self._confirm(TICK_S)
            if self._grant is not None:
                self._grant.release(timeout=TICK_S)  # Inside a worker, beat exits without closing the client.
        except (QuorateError, TimeoutError) as error:
            logger.warning("beat: cannot hand over, so the next beat waits for the session's end: %r", error)
        self._resign()
        super().close()

    def _lead_and_send_due(self) -> float:
        """Acquires the lock if needed, and sends the runs that are due. Returns the seconds until there is
        more to do."""
        try:
            self._confirm(CALL_TIMEOUT_S)
            if self._grant is None and not self._take_over():
                return TICK_S
            self._check_lock()
            return self._send_due()
        except _Fenced:
            logger.warning("beat: lost the lock %r, and waits for it again", self._stored.lock.name)
        except (QuorateError, TimeoutError) as error:
            is_final = isinstance(error, QuorateError) and error.retry is Retry.NEVER
            if is_final and not isinstance(error, Compacted | Deleted):
                raise
            logger.warning("beat: a call to the cluster failed, so it asks for the lock again: %r", error)
        self._resign()
        return TICK_S

    # --- Being the sender -----------------------------------------------------------------------------

    def _take_over(self) -> bool:
        """Requests the lock, and returns whether it has been granted. After the grant, this method fences off
        the other beat processes and loads the last run of each entry."""
        if self._asking is None:
            self._stored.claim(self.app.main, CALL_TIMEOUT_S)
            logger.info("beat: waits for the lock %r", self._stored.lock.name)
            self._asking = self._stored.client.submit(self._stored.lock.acquire)
            self._asking.add_done_callback(lambda _: self._woken.set())
        if not self._asking.done():
            return False
        request, self._asking = self._asking, None
        self._grant = request.result()
        self._check_lock()
        self._fence = self._stored.runs.put(SENDER, self._grant.token, timeout=CALL_TIMEOUT_S)
        self._stored.runs.keep_history(HISTORY_S, timeout=CALL_TIMEOUT_S)
        self._last_runs = self._timetable.last_runs()
        for key, run_fields in self._timetable.records(SENDING).items():
            self._miss(key, MissedRun(**run_fields))
        logger.info("beat: has the lock %r, and sends from now on", self._stored.lock.name)
        return True

    def _resign(self) -> None:
        """Gives up the lock, and discards the cached entries and plans. Does not wait for the cluster."""
        if self._asking is not None and not self._asking.cancel() and self._asking.exception() is None:
            self._grant = self._asking.result()
        if self._grant is not None and not self._grant.lost:
            # If the client is closed, the end of its session has released the lock.
            with suppress(ClientClosed):
                self._stored.client.submit(self._grant.release)
        self._asking = self._grant = None
        self._mirror.close()
        self._plans.clear()

    def _check_lock(self) -> None:
        if self._grant is None or self._grant.lost:
            raise _Fenced

    def _write(self, *steps: Put | Remove) -> None:
        """Applies the steps to the key space. Raises _Fenced instead if another beat has taken over."""
        fence = Check(SENDER, revision=self._fence)
        if not self._stored.runs.transact([fence], steps, timeout=CALL_TIMEOUT_S):
            raise _Fenced

    # --- Entries --------------------------------------------------------------------------------------

    def _read_changes(self) -> None:
        for name in self._mirror.update():
            is_known = self._added.pop(name, None) is not None
            if is_known and self._stored.runs.get(LAST + name, timeout=CALL_TIMEOUT_S) is None:
                # The entry was removed, though it may have been added again within this tick.
                self._last_runs.pop(name, None)
            if (stored := self._mirror.entries.get(name)) is None:
                continue
            try:
                check_name(name)
                entry = parse_periodic(stored.value)
                self._added[name] = self.Entry(
                    name,
                    entry.task,
                    schedule=entry.schedule(self.app),
                    args=entry.args,
                    kwargs=entry.kwargs,
                    options=entry.options,
                    app=self.app,
                )
            except OverflowError, ValueError:
                logger.exception("beat: leaves out the entry %r; put it again", name)

    def _plan(self) -> None:
        """Updates the plans to match the schedule entries. For a new entry, stores its start time in the
        cluster, so that its interval does not restart when another beat takes over. For a removed entry,
        deletes the last run, so that the entry waits a full interval if it is added again."""
        sources = {**self.data, **self._added}
        for name in self._plans.keys() - sources.keys():
            del self._plans[name]
        removed_names = self._last_runs.keys() - sources.keys()
        steps: list[Put | Remove] = [Remove(LAST + name) for name in removed_names]
        for name in removed_names:
            del self._last_runs[name]
        for name, source in sources.items():
            if name in self._plans and self._plans[name].source is source:
                continue
            if name not in self._last_runs:
                last = LastRun(to_utc(source.last_run_at), source.total_run_count, repr(source.schedule))
                self._last_runs[name] = last
                steps.append(Put(LAST + name, asdict(last)))
            self._plans[name] = _Plan(source, resume_entry(source, self._last_runs[name]))
        for start in range(0, len(steps), STEPS_MAX):
            self._write(*steps[start : start + STEPS_MAX])

    def _send_due(self) -> float:
        self._read_changes()
        if not self._mirror.is_listed:
            return TICK_S
        self._plan()
        for name, plan in self._plans.items():
            if plan.check_at > time.monotonic():
                continue
            try:
                is_due, seconds = self.is_due(plan.entry)
                seconds = self.max_interval if seconds is None else min(seconds, self.max_interval)
            except Exception:
                logger.exception("beat: cannot tell when the entry %r is due; correct its schedule", name)
                is_due, seconds = False, self.max_interval
            plan.check_at = time.monotonic() + seconds
            if is_due:
                self._run(name, plan)
        return min((plan.check_at - time.monotonic() for plan in self._plans.values()), default=TICK_S)

    # --- Runs -----------------------------------------------------------------------------------------

    def _run(self, name: str, plan: _Plan) -> None:
        """Writes a "sending" record for a run to the cluster, sends the run, and then removes the record."""
        producer = self._connect()
        self._check_lock()
        entry, previous_run = plan.entry, self._last_runs[name]
        last = LastRun(to_utc(entry.default_now()), previous_run.count + 1, repr(entry.schedule))
        task_id = str(entry.options.get("task_id") or uuid4())
        run_record = MissedRun(
            name, str(entry.task), last.at, "interrupted", number=last.count, task_id=task_id
        )
        key = _new_run_key(last.at)
        steps = [Put(LAST + name, asdict(last)), Put(SENDING + key, asdict(run_record))]
        skipped = find_skipped_runs(entry, previous_run, last)
        if skipped is not None:
            steps.append(Put(MISSED + _new_run_key(skipped.at), asdict(skipped)))
        self._write(*steps)
        self._last_runs[name], plan.entry = last, resume_entry(plan.source, last)
        if skipped is not None:
            logger.warning("beat: skipped %d runs of %r from %s on", skipped.runs, name, skipped.at)
        self._check_lock()
        if (error := self._send(plan.entry, run_record, producer)) is None:
            self._unconfirmed = key
            self._confirm(CALL_TIMEOUT_S)
        else:
            self._miss(key, replace(run_record, reason="failed", error=error))
        if skipped is not None:
            self._trim_missed()

    def _send(self, entry: Any, run_record: MissedRun, producer: Any) -> str | None:
        """Sends a run. Returns the error's text if that fails, otherwise None."""
        self._error = None
        try:
            headers = {**(entry.options.get("headers") or {}), "beat_run": run_record.number}
            options = {**entry.options, "task_id": run_record.task_id, "headers": headers}
            # Monitoring tools patch apply_entry.
            self.apply_entry(copy_entry(entry, options=options), producer=producer)
        except Exception as error:
            logger.exception("beat: cannot send run %d of %r", run_record.number, entry.name)
            self._error = error
        return None if self._error is None else str(self._error)[:500]

    def apply_async(self, *args: Any, **kwargs: Any) -> Any:
        """Sends an entry, and saves any error for the caller, because ``apply_entry`` only logs it."""
        try:
            return super().apply_async(*args, **kwargs)
        except Exception as error:
            self._error = error
            raise

    def _confirm(self, timeout: float) -> None:
        """Removes the "sending" record of the run that was just sent. This write needs no fencing check. If
        another beat has taken over and wrongly listed the run as missed, the write removes that listing
        too."""
        if (key := self._unconfirmed) is not None:
            self._stored.runs.transact([], [Remove(SENDING + key), Remove(MISSED + key)], timeout=timeout)
            self._unconfirmed = None

    def _miss(self, key: str, run: MissedRun) -> None:
        """Replaces a run's "sending" record with a "missed" record. Does nothing if the sender has already
        confirmed the run and removed the "sending" record."""
        steps: list[Put | Remove] = [Remove(SENDING + key), Put(MISSED + key, asdict(run))]
        if self._stored.runs.transact([Check(SENDING + key, exists=True)], steps, timeout=CALL_TIMEOUT_S):
            logger.warning(
                "beat: missed run %d of %r at %s (%s): the task %s may not have been sent",
                run.number,
                run.entry,
                run.at,
                run.reason,
                run.task_id,
            )
            self._trim_missed()

    def _trim_missed(self) -> None:
        excess = self._stored.runs.size(prefix=MISSED, timeout=CALL_TIMEOUT_S) - MISSED_RUNS_MAX
        if excess > 0:
            oldest = self._stored.runs.prefix(MISSED, limit=min(excess, STEPS_MAX), timeout=CALL_TIMEOUT_S)
            self._write(*(Remove(key) for key, _ in oldest))


def _new_run_key(run_time: datetime) -> str:
    """Returns a new, unique key for a run. The keys sort by run time."""
    return f"{run_time.isoformat(timespec='microseconds')} {uuid4().hex}"

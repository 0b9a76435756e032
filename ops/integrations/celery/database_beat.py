"""A django-celery-beat scheduler that can run in any number of beat processes, of which only one sends
tasks."""

from __future__ import annotations

from concurrent.futures import Future, wait
from typing import Any, Final

from celery.schedules import schedstate
from celery.utils.log import get_logger
from django.db import Error as DatabaseError
from django_celery_beat import schedulers
from kombu.exceptions import OperationalError

from quorate.ops.integrations.celery.sending import AtMostOnceScheduler
from quorate.ops.integrations.celery.timetable import Timetable
from quorate.ops.integrations.outages import is_outage
from quorate.primitives.errors import QuorateError
from quorate.router.blocking.handles_generated import Grant

TICK_S: Final = 1.0
CALL_TIMEOUT_S: Final = 5.0

logger: Final = get_logger("celery.beat.quorate")


class DatabaseScheduler(AtMostOnceScheduler, schedulers.DatabaseScheduler):
    """``celery beat -S quorate.celery:DatabaseScheduler``. It uses the same lock and settings as
    ``Scheduler``.

    The lock elects the sender, but safety comes from Django's database. Before it sends a run, the sender
    increments the task's run count there by compare-and-set. So no run is sent twice.

    A run is lost if its beat dies between counting and sending it, or if the broker fails at that moment.
    While the cluster is down, runs stay due. If an application saves a stale ``PeriodicTask``, read minutes
    before the last run, that overwrites the record of the run, and the run repeats. django-celery-beat's own
    scheduler has the same problem.
    """

    def __init__(self, app: Any, *args: Any, **kwargs: Any) -> None:
        self._timetable: Final = Timetable(app)
        self._stored: Final = self._timetable.stored
        self._asking: Future[Grant] | None = None
        self._grant: Grant | None = None
        self._sent: Final[dict[Any, Any]] = {}
        super().__init__(app, *args, **kwargs)

    def tick(self, *args: Any, **kwargs: Any) -> Any:
        """Sends the due entries if this beat holds the lock. Otherwise waits briefly for the lock."""
        if self._grant is not None and not self._grant.lost:
            return super().tick(*args, **kwargs)
        lock = self._stored.lock
        try:
            if self._asking is None:
                self._stored.claim(self.app.main, CALL_TIMEOUT_S)
                logger.info("beat: waits for the lock %r", lock.name)
                self._asking = self._stored.client.submit(lock.acquire)
            if wait([self._asking], TICK_S).done:
                lock_request, self._asking = self._asking, None
                self._grant = lock_request.result()
                self._read_anew()
                logger.info("beat: has the lock %r, and sends from now on", lock.name)
        except (QuorateError, TimeoutError) as error:
            if not is_outage(error):
                raise
            logger.warning("beat: asks for the lock again: %r", error)
            return TICK_S
        return 0

    def _read_anew(self) -> None:
        """Makes the base class reload the schedule from the database at the next tick."""
        self._initial_read, self._heap = True, None

    def is_due(self, entry: Any) -> Any:
        """Returns whether an entry is due. If it is, first increments the entry's run count in the database.
        While the cluster, the broker or the database is down, the run is postponed."""
        model = entry.model
        entry.last_run_at = model.last_run_at  # Another entry with the same model may have run.
        if not (state := super().is_due(entry))[0]:
            return state
        unchanged_row = self.Model.objects.filter(pk=model.pk, total_run_count=model.total_run_count)
        try:
            # Probe the cluster, which may also be the broker.
            self._stored.lock.holder(timeout=CALL_TIMEOUT_S)
            self._connect()
            if unchanged_row.update(
                last_run_at=entry._default_now(), total_run_count=model.total_run_count + 1
            ):
                return state
            self._read_anew()
        except (QuorateError, TimeoutError, DatabaseError, OperationalError) as error:
            if isinstance(error, QuorateError) and not is_outage(error):
                raise
            logger.warning("beat: sends %r later: %r", entry.name, error)
        return schedstate(is_due=False, next=TICK_S)

    def reserve(self, entry: Any) -> Any:
        """Remembers that the entry was sent, and returns a new entry with an updated last run."""
        self._sent[entry.model.pk] = entry.model
        return next(entry)

    def sync(self) -> None:
        """Rewrites the run count and the last run time of recently sent entries, if an application has
        overwritten them by saving a stale row."""
        try:
            for key, model in list(self._sent.items()):
                stale_row = self.Model.objects.filter(pk=key, total_run_count__lt=model.total_run_count)
                stale_row.update(last_run_at=model.last_run_at, total_run_count=model.total_run_count)
                del self._sent[key]
        except DatabaseError as error:
            logger.warning("beat: checks the last runs later: %r", error)
        super().sync()

    def close(self) -> None:
        """Releases the lock, so that the next beat takes over."""
        super().close()
        grant, self._grant = self._grant, None
        if grant is not None:
            try:
                grant.release(timeout=TICK_S)
            except (QuorateError, TimeoutError) as error:
                logger.warning("beat: cannot hand over, so the next waits for the session's end: %r", error)

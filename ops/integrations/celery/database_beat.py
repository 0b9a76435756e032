"""django-celery-beat's scheduler for any number of beats, of which one sends."""

from __future__ import annotations

from concurrent.futures import Future, wait
from typing import Any, Final

from celery.beat import SchedulingError
from celery.utils.log import get_logger
from django_celery_beat import schedulers

from quorate.ops.integrations.celery.timetable import Timetable
from quorate.ops.integrations.outages import TRANSIENT
from quorate.router.blocking.handles import Grant

TICK_S: Final = 1.0

logger: Final = get_logger("celery.beat.quorate")


class DatabaseScheduler(schedulers.DatabaseScheduler):
    """``celery beat -S quorate.celery:DatabaseScheduler``. It has the lock and the settings of ``Scheduler``.

    The sender saves each run in Django's database before it sends it, and the next sender reads that anew. So
    no run is sent twice. One is lost if its beat dies in between."""

    def __init__(self, app: Any, *args: Any, **kwargs: Any) -> None:
        self._timetable: Final = Timetable(app)
        self._asking: Future[Grant] | None = None
        self._grant: Grant | None = None
        super().__init__(app, *args, **kwargs)

    def _is_sender(self) -> bool:
        return self._grant is not None and not self._grant.lost

    def _take_over(self) -> None:
        """Waits a moment for the lock. With it, forgets what it has read of the schedules."""
        self._dirty.clear()
        lock = self._timetable.lock
        if self._asking is None:
            logger.info("beat: waits for the lock %r", lock.name)
            self._asking = self._timetable.client.submit(lock.acquire)
        if wait([self._asking], TICK_S).done:
            asked, self._asking = self._asking, None
            self._grant = asked.result()
            self._initial_read, self._heap = True, None
            logger.info("beat: has the lock %r, and sends from now on", lock.name)

    def tick(self, *args: Any, **kwargs: Any) -> Any:
        """Sends what is due, or asks for the lock."""
        if self._is_sender():
            return super().tick(*args, **kwargs)
        try:
            self._take_over()
        except TRANSIENT as error:
            logger.warning("beat: asks for the lock again: %r", error)
            return TICK_S
        return 0

    def apply_async(self, entry: Any, *args: Any, **kwargs: Any) -> Any:
        """Saves the run, and then sends it unless another beat may have sent it."""
        if self._is_sender():
            entry.save()
        if not self._is_sender():
            raise SchedulingError(f"lost the lock, so {entry.name!r} is left to the next beat")
        return super().apply_async(entry, *args, **kwargs)

    def sync(self) -> None:
        """Saves the last runs, unless another beat may have later ones."""
        if self._is_sender():
            super().sync()

    def close(self) -> None:
        """Hands over to the next beat."""
        super().close()
        grant, self._grant = self._grant, None
        if grant is not None:
            try:
                grant.release(timeout=TICK_S)
            except TRANSIENT as error:
                logger.warning("beat: cannot hand over, so the next waits for the session's end: %r", error)

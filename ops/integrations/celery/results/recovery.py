"""Counts a task of a chord whose process died after it had stored its result.

Celery does not run such a task again in two cases: if the worker outlives its pool process, and with
``worker_deduplicate_successful_tasks``. The chord would never end, so the worker's main process counts it.
"""

from __future__ import annotations

from typing import Any

from celery.app.task import Context

from quorate.ops.integrations.celery.results.retries import logger
from quorate.primitives.errors import QuorateError


def guard_chord_task(request: Any, **_: Any) -> None:
    """Receives Celery's signal ``task_received``, with the worker's ``Request``."""
    if not request.chord or not hasattr(request.task.backend, "count_if_succeeded"):
        return
    if request.delivery_info.get("redelivered") and request.app.conf.worker_deduplicate_successful_tasks:
        _count(request)
    report = request.on_failure

    def on_failure(exc_info: Any, send_failed_event: bool = True, return_ok: bool = False) -> Any:
        if not return_ok:  # Otherwise the pool process lives, and has counted the task.
            _count(request)
        return report(exc_info, send_failed_event, return_ok)

    request.on_failure = on_failure


def _count(request: Any) -> None:
    context = Context(id=request.id, group=request.group, chord=request.chord)
    try:
        request.task.backend.count_if_succeeded(context)
    except (QuorateError, TimeoutError):  # They would end the worker's main loop.
        logger.exception("cannot count task %s, so chord %s may not finish", request.id, request.group)

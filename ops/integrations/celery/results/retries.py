"""Retries the result backend's calls after transient errors, such as a lost session or a full disk."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from typing import Any, Final, TypeVar

from celery.exceptions import TimeoutError as WaitTimeout

from quorate.ops.integrations.outages import ClusterDown
from quorate.primitives.backoff import RetryDelays
from quorate.primitives.errors import QuorateError, Retry, UpgradeNeeded

T = TypeVar("T")

FIRST_PAUSE_SECONDS: Final = 0.05
LONGEST_PAUSE_SECONDS: Final = 2.0

logger: Final = logging.getLogger("quorate.celery.results")


class BackendDown(ClusterDown, WaitTimeout):
    """The cluster is down. This error also derives from Celery's TimeoutError, since ``get`` on a chain may
    raise it."""


def is_transient(error: BaseException) -> bool:
    """Whether a later attempt may succeed without an operator's help."""
    if not isinstance(error, QuorateError) or isinstance(error, UpgradeNeeded):
        return False
    return error.retry != Retry.NEVER


def call_with_retries(
    seconds: float | None, method: Callable[..., T], /, *arguments: Any, **options: Any
) -> T:
    """Calls a method of the blocking client until it succeeds, for at most ``seconds``. The call must be
    idempotent: a failed attempt may have taken effect."""
    deadline = None if seconds is None else time.monotonic() + seconds
    pauses = RetryDelays(FIRST_PAUSE_SECONDS, LONGEST_PAUSE_SECONDS)
    while True:
        seconds_left = None if deadline is None else max(0.0, round(deadline - time.monotonic(), 3))
        try:
            return method(*arguments, **options, timeout=seconds_left)
        except QuorateError as error:
            pause = pauses.next_s()
            if not is_transient(error) or (deadline is not None and time.monotonic() + pause >= deadline):
                raise
            logger.warning("the result backend repeats a call in %.2f s: %s", pause, error)
        time.sleep(pause)

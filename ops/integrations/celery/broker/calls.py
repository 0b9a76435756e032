"""The broker's calls to the cluster: how their errors reach kombu, and calls that no thread waits for."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from typing import Any, Final

from quorate.primitives.errors import (
    ClientClosed,
    OutcomeUnknown,
    Overloaded,
    SessionClosing,
    SessionLost,
    Unavailable,
)
from quorate.router.blocking.handles import Client

logger: Final = logging.getLogger("quorate.celery.broker")

TRANSIENT: Final = (OutcomeUnknown, Overloaded, SessionClosing, SessionLost, TimeoutError, Unavailable)
"""Errors after which the same call may succeed."""
RETRY_SECONDS: Final = 0.5


class BrokerUnavailable(ConnectionError):
    """The cluster did not serve a call, or the consumer lost its messages. kombu and Celery connect again. A
    publish that raises it may have taken effect."""


@contextmanager
def connection_errors() -> Iterator[None]:
    """Raises transient errors as BrokerUnavailable. kombu would take a TimeoutError for an idle queue."""
    try:
        yield
    except TRANSIENT as error:
        raise BrokerUnavailable(str(error)) from error


def persist(
    client: Client, then: Callable[[Any], object], method: Callable[..., Any], /, *arguments: Any,
    **options: Any,
) -> None:  # fmt: skip
    """Starts a call that does no harm twice, and repeats it after transient errors. Then calls ``then`` with
    the result, or with None if the call cannot succeed."""

    def start() -> None:
        try:
            client.submit(method, *arguments, **options).add_done_callback(finish)
        except ClientClosed:  # The process exits, and the end of its session releases everything.
            then(None)

    def finish(call: Future[Any]) -> None:
        error = call.exception()
        if error is None:
            then(call.result())
        elif isinstance(error, TRANSIENT):
            logger.warning("%s() failed and is repeated: %s", method.__name__, error)
            pause = threading.Timer(RETRY_SECONDS, start)
            pause.daemon = True
            pause.start()
        else:
            logger.error("%s() failed: %s", method.__name__, error)
            then(None)

    start()

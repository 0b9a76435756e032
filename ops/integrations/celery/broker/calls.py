"""The broker's calls to the cluster: how their errors reach kombu, and calls that no thread waits for."""

from __future__ import annotations

import logging
import os
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from typing import Any, Final

from quorate.ops.integrations.outages import TRANSIENT, is_in_task
from quorate.primitives.errors import ClientClosed
from quorate.router.blocking.handles_generated import Client

logger: Final = logging.getLogger("quorate.celery.broker")

RETRY_SECONDS: Final = 0.5


class BrokerUnavailable(ConnectionError):
    """The cluster did not serve a call, or the consumer lost its messages. kombu and Celery connect again. A
    publish that raises it may have taken effect."""


class BrokerGone(Exception):
    """The same in a worker's event loop. kombu does not repeat the call, as it would without a limit for
    heartbeats and replies. Celery connects again in its own loop, where it sees signals."""


_loops: Final[set[tuple[int, int]]] = set()
"""The process and the thread of a worker's event loop."""


def note_event_loop() -> None:
    """Says that the calling thread runs a worker's event loop."""
    _loops.add((os.getpid(), threading.get_ident()))


@contextmanager
def connection_errors() -> Iterator[None]:
    """Raises transient errors as connection errors. kombu would take a TimeoutError for an idle queue."""
    try:
        yield
    except (*TRANSIENT, BrokerUnavailable) as error:
        is_in_loop = (os.getpid(), threading.get_ident()) in _loops and not is_in_task()
        raise (BrokerGone if is_in_loop else BrokerUnavailable)(str(error)) from error


def persist(
    client: Client, then: Callable[[Any], object], method: Callable[..., Any], /, *arguments: Any,
    **options: Any,
) -> None:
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

"""The broker's calls to the cluster: how their errors reach kombu."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from kombu.exceptions import OperationalError

from quorate.ops.integrations.outages import TRANSIENT, is_in_task
from quorate.primitives.process_local import ProcessLocal

logger: Final = logging.getLogger("quorate.celery.broker")


class BrokerUnavailable(ConnectionError, OperationalError):
    """The cluster did not serve a call, or the consumer lost its messages. kombu and Celery connect again. A
    publish that raises it may have taken effect."""


class BrokerGone(OperationalError):
    """The same for calls that kombu would repeat without a limit: commands, heartbeats and replies. A worker
    connects again in its own loop, where it sees signals."""


_loops: Final[ProcessLocal[set[int]]] = ProcessLocal()
"""The threads that run a worker's event loop."""


def note_event_loop() -> None:
    """Says that the calling thread runs a worker's event loop."""
    _loops.setdefault(set()).add(threading.get_ident())


@contextmanager
def connection_errors(is_final: Callable[[], bool] = lambda: False) -> Iterator[None]:
    """Raises transient errors as connection errors. kombu would take a TimeoutError for an idle queue. If
    ``is_final()``, it does not repeat the call."""
    try:
        yield
    except (*TRANSIENT, BrokerUnavailable) as error:
        is_in_loop = threading.get_ident() in (_loops.get() or ()) and not is_in_task()
        raise (BrokerGone if is_in_loop or is_final() else BrokerUnavailable)(str(error)) from error

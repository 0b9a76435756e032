"""Translates errors of the broker's calls to the cluster into the exceptions that kombu expects."""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from kombu.exceptions import OperationalError

from quorate.ops.integrations.outages import is_in_task, is_outage
from quorate.primitives.errors import QuorateError
from quorate.primitives.process_local import ProcessLocal

logger: Final = logging.getLogger("quorate.celery.broker")


class BrokerUnavailable(ConnectionError, OperationalError):
    """The cluster did not serve a call, or the consumer lost its messages. kombu and Celery then reconnect. A
    publish that raises it may have taken effect."""


class BrokerGone(OperationalError):
    """A connection error that kombu does not retry. It replaces ``BrokerUnavailable`` for commands,
    heartbeats and replies, which kombu would retry forever. The worker then reconnects in its own loop, where
    it can handle signals."""


_event_loop_threads: Final[ProcessLocal[set[int]]] = ProcessLocal()
"""The ids of the threads that run a worker's event loop."""


def register_event_loop_thread() -> None:
    """Records that the calling thread runs a worker's event loop."""
    _event_loop_threads.setdefault(set()).add(threading.get_ident())


@contextmanager
def as_connection_errors(*, is_final: bool = False) -> Iterator[None]:
    """Re-raises the block's transient errors as connection errors, because kombu would mistake a TimeoutError
    for an idle queue. If ``is_final`` is true, raises ``BrokerGone``, which kombu does not retry."""
    try:
        yield
    except (QuorateError, TimeoutError, BrokerUnavailable) as error:
        if not (is_outage(error) or isinstance(error, BrokerUnavailable)):
            raise
        is_in_loop = threading.get_ident() in (_event_loop_threads.get() or ()) and not is_in_task()
        raise (BrokerGone if is_in_loop or is_final else BrokerUnavailable)(str(error)) from error

"""Tells an outage from an election or a slow call, so that a web request fails before it is killed.

Once a call has waited for a moment, the process asks the cluster one cheap question. The cluster is *down*
while that question stays open for too long. Later calls then fail at once, so a tool's retries do not
multiply the wait.
"""

from __future__ import annotations

import logging
import math
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any, Final

from quorate.ops.integrations.clients import is_replaced
from quorate.primitives.errors import (
    ClientClosed,
    OutcomeUnknown,
    Overloaded,
    SessionClosing,
    SessionLost,
    Unavailable,
)
from quorate.primitives.process_local import ProcessLocal
from quorate.router.blocking.client import is_refused
from quorate.router.blocking.handles_generated import Client
from quorate.router.blocking.waits import this_thread
from quorate.router.session.network.node_requests import unreachable

TRANSIENT: Final = (OutcomeUnknown, Overloaded, SessionClosing, SessionLost, TimeoutError, Unavailable)
"""Errors after which the same call may succeed."""
CONNECT_S: Final = 4.0
"""The default of Celery's ``broker_connection_timeout``."""
REFUSED: Final = 0.5
SILENT: Final = 2.5
"""After how many connection timeouts the cluster is down: if every node refuses, and otherwise."""
RETRY_SECONDS: Final = 0.5

logger: Final = logging.getLogger("quorate.outages")


class ClusterDown(TimeoutError):
    """The cluster is down. A write that raises it may have taken effect."""


@dataclass(frozen=True, slots=True)
class _Question:
    call: Future[bool]
    asked_at: float


class Outage:
    """Detects an outage of one client's cluster. Any thread may call the methods."""

    def __init__(self, client: Client, name: str) -> None:
        self._client: Final = client
        self._name: Final = name
        self._question: Final[ProcessLocal[_Question]] = ProcessLocal()

    def _open(self) -> _Question | None:
        question = self._question.get()
        return None if question is None or question.call.done() else question

    def ask(self) -> None:
        """Begins to find out whether the cluster is down. Does not wait."""
        if self._open() is None:
            with suppress(ClientClosed):  # Calls then fail by themselves.
                call = self._client.submit(self._client.exists, self._name)
                self._question.put(_Question(call, time.monotonic()))

    def reason(self, connect_s: float | None) -> str:
        """Why the cluster counts as down; empty if it does not."""
        if (question := self._open()) is None:
            return ""
        waited_s = time.monotonic() - question.asked_at
        if waited_s < (connect_s or CONNECT_S) * (REFUSED if is_refused(self._client) else SILENT):
            return ""
        failures = self._client.failures
        cause = unreachable(failures) if failures else "it may lack a majority, see `quorate status`"
        return f"the cluster has not answered for {waited_s:.0f} s: {cause}"

    @contextmanager
    def heeded(self, connect_s: float | None, error: type[ClusterDown] = ClusterDown) -> Iterator[None]:
        """A block whose calls raise ``error`` while the cluster is down. A Celery task waits on instead: no
        web server kills it, and a chain ends if its task cannot send the next one."""

        def check(*, is_slow: bool = True) -> None:
            if is_slow:
                self.ask()
            if text := self.reason(connect_s):
                raise error(text)

        outer = this_thread.check
        if not is_in_task():
            check(is_slow=False)
            this_thread.check = check
        try:
            yield
        finally:
            this_thread.check = outer


_outages: Final[dict[Client, Outage]] = {}


def outage_of(client: Client, name: str) -> Outage:
    """Returns the client's :class:`Outage`. ``name`` is a primitive that the client may read."""
    return _outages.get(client) or _outages.setdefault(client, Outage(client, name))


def persist(
    client: Client,
    then: Callable[[Any], object],
    method: Callable[..., Any],
    /,
    *arguments: Any,
    **options: Any,
) -> None:
    """Starts a call that does no harm twice, and repeats it after transient errors. Then calls ``then`` with
    the result, or with None if the call cannot succeed."""

    def start() -> None:
        try:
            client.submit(method, *arguments, **options).add_done_callback(finish)
        except ClientClosed:  # The process exits, or the client is replaced. Its session has ended.
            then(None)

    def finish(call: Future[Any]) -> None:
        error = call.exception()
        if error is None:
            then(call.result())
        elif is_replaced(client):  # What the call was to change has gone with its cluster.
            then(None)
        elif isinstance(error, TRANSIENT):
            logger.warning("%s() failed and is repeated: %s", method.__name__, error)
            call_later(RETRY_SECONDS, start)
        else:
            logger.error("%s() failed: %s", method.__name__, error)
            then(None)

    start()


def call_later(seconds: float, function: Callable[[], object]) -> None:
    """Calls ``function`` in a thread that does not keep the process alive."""
    timer = threading.Timer(seconds, function)
    timer.daemon = True
    timer.start()


def default_timeout(seconds: float) -> float:
    """The timeout of a call for which the user has set none. A task outwaits any outage, as its worker does
    with its result. If it gave up, Celery would acknowledge it, and drop its retry or the rest of its chain.
    """
    return math.inf if is_in_task() else seconds


def is_in_task() -> bool:
    """Whether the calling thread runs a task of a Celery worker."""
    current = sys.modules["celery"].current_task if "celery.app.task" in sys.modules else None
    task = current.app.current_worker_task if current else None  # `celery.current_app` would create an app.
    return task is not None and not task.request.is_eager

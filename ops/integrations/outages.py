"""Detects a cluster outage, as opposed to an election or a slow call. A web request can then fail with an
error before the web server kills it.

Once a call has waited for a moment, the process sends the cluster one cheap probe. If that probe stays
unanswered for too long, the cluster counts as *down* until it answers. Meanwhile calls fail at once, so that
retries by Celery or Django do not multiply the wait.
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

from quorate.primitives.errors import (
    ClientClosed,
    ClusterMismatch,
    OutcomeUnknown,
    Overloaded,
    SessionClosing,
    SessionLost,
    Unavailable,
)
from quorate.primitives.process_local import ProcessLocal
from quorate.router.blocking.client import get_cluster_mismatch, is_refused
from quorate.router.blocking.handles_generated import Client
from quorate.router.blocking.waits import this_thread
from quorate.router.session.network.node_requests import format_unreachable

CONNECT_S: Final = 4.0
"""The default of Celery's ``broker_connection_timeout``."""
TIMEOUTS_IF_REFUSED: Final = 0.5
TIMEOUTS_IF_SILENT: Final = 2.5
"""The cluster counts as down if it has not answered for this multiple of the connection timeout. If every
node refuses connections, ``TIMEOUTS_IF_REFUSED`` applies instead."""
RETRY_SECONDS: Final = 0.5

logger: Final = logging.getLogger("quorate.outages")


class ClusterDown(TimeoutError):
    """The cluster is down. A write that raises it may have taken effect."""


def is_outage(error: BaseException) -> bool:
    """Whether an integration may retry after ``error``, or ignore it. ``ClusterMismatch`` derives from
    ``Unavailable``, but it never ends, so the user must see it."""
    kinds = (OutcomeUnknown, Overloaded, SessionClosing, SessionLost, TimeoutError, Unavailable)
    return isinstance(error, kinds) and not isinstance(error, ClusterMismatch)


@dataclass(frozen=True, slots=True)
class _Probe:
    call: Future[bool]
    asked_at: float


class OutageDetector:
    """Detects an outage of one client's cluster. Any thread may call the methods."""

    def __init__(self, client: Client, name: str) -> None:
        self._client: Final = client
        self._name: Final = name
        self._probe: Final[ProcessLocal[_Probe]] = ProcessLocal()

    def _pending_probe(self) -> _Probe | None:
        probe = self._probe.get()
        return None if probe is None or probe.call.done() else probe

    def ask(self) -> None:
        """Sends a probe to find out whether the cluster is down, unless one is pending. Does not wait."""
        if self._pending_probe() is None:
            with suppress(ClientClosed):  # Calls on a closed client fail anyway.
                call = self._client.submit(self._client.exists, self._name)
                self._probe.put(_Probe(call, time.monotonic()))

    def down_reason(self, connect_s: float | None) -> str:
        """Returns why the cluster counts as down, or an empty string if it does not."""
        if (probe := self._pending_probe()) is None:
            return ""
        waited_s = time.monotonic() - probe.asked_at
        if waited_s < (connect_s or CONNECT_S) * (
            TIMEOUTS_IF_REFUSED if is_refused(self._client) else TIMEOUTS_IF_SILENT
        ):
            return ""
        failures = self._client.failures
        cause = format_unreachable(failures) if failures else "it may lack a majority, see `quorate status`"
        return f"the cluster has not answered for {waited_s:.0f} s: {cause}"

    @contextmanager
    def fail_fast(self, connect_s: float | None, error: type[ClusterDown] = ClusterDown) -> Iterator[None]:
        """Makes the cluster calls in the block raise ``error`` while the cluster is down. This has no effect
        inside a Celery task, where calls keep waiting. No web server kills a task, and a chain would break if
        one of its tasks failed to send the next task."""

        def check(*, is_slow: bool = True) -> None:
            if is_slow:
                self.ask()
            if (mismatch := get_cluster_mismatch(self._client)) is not None:
                self.ask()  # The client's own cluster may come back.
                raise mismatch  # The probe waits for the next connection, which would look like an outage.
            if down_reason := self.down_reason(connect_s):
                raise error(down_reason)

        outer_check = this_thread.check
        if not is_in_task():
            check(is_slow=False)
            this_thread.check = check
        try:
            yield
        finally:
            this_thread.check = outer_check


_outages: Final[dict[Client, OutageDetector]] = {}


def outage_of(client: Client, name: str) -> OutageDetector:
    """Returns the client's shared :class:`OutageDetector`. ``name`` is the primitive that it reads to probe
    the cluster, so the client needs permission to read it."""
    return _outages.get(client) or _outages.setdefault(client, OutageDetector(client, name))


def retry_in_background(
    client: Client,
    on_done: Callable[[Any], object],
    method: Callable[..., Any],
    /,
    *arguments: Any,
    **options: Any,
) -> None:
    """Starts an idempotent call in the background, and retries it after transient errors. Then calls
    ``on_done`` with the result, or with None if the call cannot succeed."""

    def start() -> None:
        try:
            client.submit(method, *arguments, **options).add_done_callback(finish)
        except ClientClosed:  # The process exits. Its session has ended.
            on_done(None)

    def finish(call: Future[Any]) -> None:
        error = call.exception()
        if error is None:
            on_done(call.result())
        elif is_outage(error):
            logger.warning("%s() failed and is repeated: %s", method.__name__, error)
            call_later(RETRY_SECONDS, start)
        else:
            logger.error("%s() failed: %s", method.__name__, error)
            on_done(None)

    start()


def call_later(seconds: float, function: Callable[[], object]) -> None:
    """Calls ``function`` after ``seconds``, in a daemon thread."""
    timer = threading.Timer(seconds, function)
    timer.daemon = True
    timer.start()


def default_timeout(seconds: float) -> float:
    """Returns the timeout for a call if the user has configured none. That is ``seconds``, or infinity inside
    a Celery task. A task must wait until an outage ends. If the task failed instead, Celery would still
    acknowledge it, and its retry or the rest of its chain would be lost.
    """
    return math.inf if is_in_task() else seconds


def is_in_task() -> bool:
    """Whether the calling thread runs a task of a Celery worker."""
    current = sys.modules["celery"].current_task if "celery.app.task" in sys.modules else None
    task = current.app.current_worker_task if current else None  # `celery.current_app` would create an app.
    return task is not None and not task.request.is_eager

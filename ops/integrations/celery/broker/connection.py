"""The state that the channels of one kombu connection share."""

from __future__ import annotations

import atexit
import time
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from typing import Any, Final, Protocol
from weakref import WeakKeyDictionary, WeakSet, WeakValueDictionary

from quorate.ops.integrations.celery.broker.calls import (
    BrokerGone,
    BrokerUnavailable,
    as_connection_errors,
    logger,
)
from quorate.ops.integrations.celery.broker.delayed import DelayedTaskIndex
from quorate.ops.integrations.celery.broker.deliveries import Deliveries
from quorate.ops.integrations.celery.broker.inbox import Inbox
from quorate.ops.integrations.celery.broker.local_queues import LocalQueues
from quorate.ops.integrations.celery.broker.options import Options
from quorate.ops.integrations.celery.broker.publishing import Publisher
from quorate.ops.integrations.celery.broker.shared_queues import OutcomeReporter, Prefetcher, SharedDelivery
from quorate.ops.integrations.celery.broker.topology import (
    Topology,
    is_for_commands,
    is_reply_queue,
    keeper_of,
)
from quorate.ops.integrations.chores import Chore
from quorate.ops.integrations.outages import OutageDetector, call_later
from quorate.ops.integrations.parts import parts_of
from quorate.primitives.errors import ClientClosed, ClusterMismatch
from quorate.primitives.handles.handle import LeaseState
from quorate.primitives.process_local import ProcessLocal
from quorate.router.blocking.handles_generated import Client

CHECK_SECONDS: Final = 0.25
"""While the session is disconnected, a connection checks at this interval (in seconds) for lost messages and
for an outage."""
WAKE_SECONDS: Final = 5.0
"""A connection with consumers checks at this interval (in seconds) for delayed messages that are overdue. If
``eta_lead`` is short, it checks more often."""

_connections: Final[WeakSet[ConnectionState]] = WeakSet()
_reply_readers: Final[WeakValueDictionary[str, ConnectionState]] = WeakValueDictionary()
"""Maps each ``rpc://`` result queue to the connection that most recently started a consumer on it."""


class OpenChannel(Protocol):
    """The part of a channel's interface that its connection uses."""

    @property
    def deliveries(self) -> Deliveries:
        """The channel's consumers and unacknowledged messages."""

    def end(self) -> None:
        """Closes the channel without waiting for the cluster."""


class ConnectionState:
    """The state that the channels of one kombu connection share. A connection has no socket of its own: it
    uses the process's Quorate client."""

    def __init__(self, client: Any, cluster: Client, options: Options, outage: OutageDetector) -> None:
        self.client: Final = client
        """The ``kombu.Connection``. kombu looks for it under this name."""
        self.cluster: Final = cluster
        self.options: Final = options
        self.inbox: Final = Inbox()
        self.topology: Final = Topology(cluster, options)
        self.parts: Final = parts_of(cluster, f"{options.prefix}parts")
        self.delayed: Final = DelayedTaskIndex(cluster, self.topology, options.prefix)
        self.publisher: Final = Publisher(cluster, self.topology, self.parts, self.delayed, options)
        has_dead_letters = options.attempts is not None
        self.outcomes: Final = OutcomeReporter(
            cluster, self.inbox, self.parts, has_dead_letters=has_dead_letters
        )
        self.local_queues: Final = LocalQueues(cluster, self.inbox, self.topology, options.call_timeout)
        self.auto_deleted: Final[set[str]] = set()
        """The shared queues that were declared with ``auto_delete``."""
        self.channels: Final[list[OpenChannel]] = []
        self._task_prefetchers: Final[WeakKeyDictionary[Prefetcher, str]] = WeakKeyDictionary()
        self._reply_prefetchers: Final[WeakKeyDictionary[Prefetcher, str]] = WeakKeyDictionary()
        self._draining_threads = 0
        """How many threads are in :meth:`drain_events`."""
        self._waker: Final = Chore(
            self._wake_delayed_messages, min(max(1.0, options.eta_lead / 2), WAKE_SECONDS)
        )
        self._process: Final[ProcessLocal[None]] = ProcessLocal()
        self._session_watch: Future[None] | None = None
        self._session_state: str = LeaseState.CONNECTED
        self._outage: Final = outage
        self.belongs_to_worker = False
        """Whether a worker's event loop receives messages through this connection."""
        self.is_closed = False
        _connections.add(self)

    @property
    def is_forked(self) -> bool:
        """Whether this process inherited the connection through a fork. If so, the connection's messages
        belong to the parent process, and its inbox lock may never be released here."""
        return self._process.is_inherited

    def require_own_process(self) -> None:
        """Raises BrokerUnavailable in a forked process, where the connection can only publish."""
        if self.is_forked:
            raise BrokerUnavailable(
                f"this connection belongs to process {self._process.creator_pid},"
                " from which this one was forked; open another one to receive messages here"
            )

    @contextmanager
    def guard_calls(self, exchange: str = "") -> Iterator[None]:
        """Wraps a block that calls the cluster on behalf of ``exchange``. Raises a connection error while the
        cluster is down."""
        with (
            as_connection_errors(is_final=is_for_commands(exchange)),
            self._outage.fail_fast(self.client.connect_timeout),
        ):
            yield

    def read_parts(self, reference: bytes) -> Any:
        """Returns the content of a large message, which is stored in parts, or None if the parts are gone."""
        with self.guard_calls():
            return self.parts.read(reference, timeout=self.options.call_timeout)

    def move_to_end(self, delivery: SharedDelivery) -> bool:
        """Puts a Celery task at the end of its queue; see ``Publisher.move_to_end``."""
        with self.guard_calls():
            return self.publisher.move_to_end(delivery, self.options.call_timeout)

    def flush(self) -> None:
        """Waits until the cluster has this connection's acknowledgements and rejections."""
        if not self.is_forked and self.outcomes.open:
            with self.guard_calls():
                self.outcomes.flush(self.options.call_timeout)

    def watch_session(self) -> None:
        """Starts watching the session's state, and starts the background cleanup jobs. Call this before the
        connection takes a message or anything else that depends on the session."""
        self.require_own_process()
        if self._session_watch is None:
            self.parts.sweeper.start()
            keeper_of(self.cluster, self.options).sweeper.start()
            with as_connection_errors():
                self._session_watch = self.cluster.submit(self.cluster.session.states().each, self._on_state)
            self._session_watch.add_done_callback(lambda _: self._check_for_lost_messages())

    def create_prefetcher(self, queue: str) -> Prefetcher:
        """Creates the prefetcher that supplies a new consumer of a shared queue with messages."""
        supply = Prefetcher(self.cluster, self.inbox, self.outcomes, self.topology.work_queue(queue))
        if is_reply_queue(queue):
            with self.inbox.changed:
                self._reply_prefetchers[supply] = queue
            _reply_readers[queue] = self
        if self.belongs_to_worker or not is_reply_queue(
            queue
        ):  # A task queue's name may look like a reply queue's UUID.
            with self.inbox.changed:
                self._task_prefetchers[supply] = queue
            self._waker.start()
        return supply

    @staticmethod
    def release_prefetched_replies(queue: str) -> None:
        """Returns prefetched ``rpc://`` results to their queue, so that ``basic_get`` can find them. Celery's
        ``get()`` leaves a consumer running on another connection, and ``ready()`` cannot see the results that
        this consumer has prefetched. This method pauses the consumer until its connection next calls
        ``drain_events``."""
        reader = _reply_readers.get(queue)
        if reader is None or reader.is_forked:
            return
        with reader.inbox.changed:
            if reader._draining_threads or reader.inbox.is_attached:
                return
            for supply, name in list(reader._reply_prefetchers.items()):
                if name == queue:
                    supply.pause()
        reader.flush()

    def _wake_delayed_messages(self) -> None:
        with self.inbox.changed:
            if self.is_closed:
                raise ClientClosed("the connection is closed")
            queues = set(self._task_prefetchers.values())
        for queue in queues:
            self.delayed.wake(queue, self.options.eta_lead, self.options.call_timeout)

    def _on_state(self, state: str) -> None:
        self._session_state = state
        if state == LeaseState.LOST:
            self.topology.renew_registrations()
        self._check_for_lost_messages()

    def _check_for_lost_messages(self) -> None:
        """Fails the connection if any of its unacknowledged messages were lost with the session. The check
        repeats until the session is connected again. That is necessary because the session has one lease in
        each Raft group, but reports only the first lost lease."""
        if self._session_watch is not None and self._session_watch.done():
            return
        if lost_count := sum(channel.deliveries.count_lost() for channel in list(self.channels)):
            # Only a connection error makes Celery forget the tasks that it has reserved.
            text = (
                f"the session was lost, and its unacknowledged messages ({lost_count}) return to their queues"
            )
            self.inbox.fail(BrokerUnavailable(text))
        elif self._session_state != LeaseState.CONNECTED:
            self._check_for_outage()
            call_later(CHECK_SECONDS, self._check_for_lost_messages)

    def _check_for_outage(self) -> None:
        """Fails a worker's connection if the cluster is down and the worker holds no messages. A worker with
        messages keeps them until its session is lost. Connections of other consumers are not failed, because
        some of those would never reconnect."""
        if self.belongs_to_worker and not any(len(channel.deliveries) for channel in list(self.channels)):
            self._outage.ask()
            if reason := self._outage.down_reason(self.client.connect_timeout):
                self.inbox.fail(BrokerUnavailable(reason))

    def drain_events(self, timeout: float | None = None) -> None:
        """Delivers at least one message. Raises TimeoutError after ``timeout`` seconds."""
        self.require_own_process()
        deadline = None if timeout is None else time.monotonic() + timeout
        try:
            with self.inbox.changed:
                self._draining_threads += 1
                for supply in list(self._reply_prefetchers):
                    supply.resume()
            while not self.inbox.drain(None if deadline is None else max(0.0, deadline - time.monotonic())):
                if deadline is not None and time.monotonic() >= deadline:
                    raise TimeoutError("timed out")
        except Exception as error:
            if error is self.inbox.failure:
                # Close the connection only now, when the caller sees the error. If it were closed earlier,
                # kombu would silently replace it and not restore its consumers.
                self._close_nowait()
            raise
        finally:
            with self.inbox.changed:
                self._draining_threads -= 1

    def close(self) -> None:
        """Closes the channels, and waits until the cluster has their acknowledgements."""
        if self.is_forked:
            self.inbox.detach(is_forked=True)
        else:
            self._close_nowait()
            self.flush()

    def _close_nowait(self) -> None:
        with self.inbox.changed:
            self.is_closed = True
            for channel in list(self.channels):
                channel.end()
            if self._session_watch is not None:
                self._session_watch.cancel()
            self.local_queues.close()
            self.topology.close()
            self.inbox.detach()
            self.inbox.fail(BrokerUnavailable("the connection is closed"))


@atexit.register  # Registered after the client's exit hook, so it runs before sessions end.
def _flush_at_exit() -> None:
    """Sends the last acknowledgements of a program that does not close its connections."""
    for connection in list(_connections):
        try:
            connection.flush()
        except (BrokerGone, BrokerUnavailable, ClusterMismatch) as error:
            logger.warning("acknowledged messages may be delivered again: %s", error)

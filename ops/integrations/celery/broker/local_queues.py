"""Local queues, which live in the memory of one connection. Celery uses them for remote control commands, for
the replies to those commands, and for events.

Each exchange has a log in the cluster. A connection fills its local queues by watching that log. So a
broadcast takes one write, however many workers there are, and a killed program leaves no queue behind.
"""

from __future__ import annotations

import math
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final

from quorate.ops.integrations.celery.broker.calls import BrokerUnavailable, logger
from quorate.ops.integrations.celery.broker.envelopes import Envelope, min_ttl
from quorate.ops.integrations.celery.broker.inbox import Inbox
from quorate.ops.integrations.celery.broker.topology import Topology, binding_matches
from quorate.primitives.handles.watch import Event
from quorate.router.blocking.handles_generated import Client, Log
from quorate.router.blocking.remote import Watch

LENGTH_MAX: Final = 10_000
"""A local queue without ``x-max-length`` drops its oldest messages beyond this number."""
LOG_BYTES: Final = 16 << 20
LOG_SECONDS: Final = 60.0
"""How long an exchange's log keeps an entry, in seconds. This can be short, because watches read from the
log's change history and not from its entries."""


def limit_log(log: Log, timeout: float) -> None:
    """Creates a log and bounds its size."""
    if log.info(timeout=timeout).max_age is None:
        log.retain(size=LOG_BYTES, age=LOG_SECONDS, timeout=timeout)


def log_entry(envelope: Envelope, value: dict[str, Any]) -> dict[str, Any]:
    """Returns the entry that a publisher appends to an exchange's log. It is ``value`` plus the message's
    priority and time to live."""
    return {**value, "priority": envelope.priority, "ttl": envelope.ttl}


def _is_log_entry(value: object) -> bool:
    match value:
        case {"key": str(), "priority": int(), "ttl": float() | None}:
            return True
    return False


@dataclass(frozen=True, slots=True)
class LocalDelivery:
    """A message of a local queue. It exists only in this process's memory, so acknowledging or rejecting it
    needs no work; only requeuing does."""

    queue: LocalQueue
    value: Any
    expires: float
    """When the message expires, in ``time.monotonic()`` seconds."""
    is_redelivered: bool = False
    is_lost: bool = False
    is_repetition: bool = False

    def acknowledge(self, then: Callable[[], object] | None = None) -> None:
        if then is not None:
            then()

    reject = set_aside = acknowledge

    def requeue(self) -> None:
        """Returns the message to the front of its queue."""
        self.queue.put_back(replace(self, is_redelivered=True))

    abandon = requeue


class LocalQueue:
    """An in-memory queue of messages, ordered by priority and then by arrival. Callers hold the inbox's
    lock."""

    is_urgent = True

    def __init__(
        self, name: str, inbox: Inbox, *, ttl: float | None, length: int | None, auto_delete: bool
    ) -> None:
        self.name: Final = name
        self.auto_delete: Final = auto_delete
        self.bindings: Final[set[tuple[str, str]]] = set()
        """The queue's bindings, as (exchange, routing key) pairs."""
        self._inbox: Final = inbox
        self._ttl: Final = ttl
        self._max_length: Final = LENGTH_MAX if length is None else length
        self._skips_overflow_warning = length is not None
        """Whether to skip the warning that a full queue drops messages. True if the user has set
        ``x-max-length``, or if the warning was already logged."""
        self._by_priority: Final[dict[int, deque[LocalDelivery]]] = {}
        """The messages of each priority. A priority is removed when its deque becomes empty."""

    def __len__(self) -> int:
        for priority, messages in list(self._by_priority.items()):
            while messages and messages[0].expires < time.monotonic():
                self._pop(priority)
        return sum(map(len, self._by_priority.values()))

    def _pop(self, priority: int) -> LocalDelivery:
        messages = self._by_priority[priority]
        if len(messages) == 1:
            del self._by_priority[priority]
        return messages.popleft()

    def put(self, entry: dict[str, Any]) -> None:
        """Adds a message, given as an entry of an exchange's log. Drops the oldest message of the lowest
        priority if the queue is full."""
        ttl = min_ttl(self._ttl, entry["ttl"])
        delivery = LocalDelivery(self, entry, math.inf if ttl is None else time.monotonic() + ttl)
        self._by_priority.setdefault(entry["priority"], deque()).append(delivery)
        if len(self) > self._max_length:
            self._pop(min(self._by_priority))
            if not self._skips_overflow_warning:
                self._skips_overflow_warning = True
                logger.warning(
                    "the queue %r has %d messages and drops its oldest", self.name, self._max_length
                )
        self._inbox.wake()

    def put_back(self, delivery: LocalDelivery) -> None:
        """Makes a message the next one of its priority."""
        self._by_priority.setdefault(delivery.value["priority"], deque()).appendleft(delivery)
        self._inbox.wake()

    def pop(self) -> LocalDelivery:
        return self._pop(max(self._by_priority))

    def clear(self) -> int:
        """Removes all messages and returns their number."""
        count = len(self)
        self._by_priority.clear()
        return count

    def allow(self, room: int | None, share: int | None = None) -> None:
        """Wakes the inbox, and ignores the limits. A local queue does not prefetch, because its messages are
        already in memory."""
        self._inbox.wake()

    def close(self) -> None:
        """Called when a consumer stops. Does nothing: the messages stay for the next consumer."""


class LocalQueues:
    """The local queues of a connection, and the watches that feed them."""

    def __init__(self, client: Client, inbox: Inbox, topology: Topology, timeout: float) -> None:
        self._client: Final = client
        self._inbox: Final = inbox
        self._topology: Final = topology
        self._timeout: Final = timeout
        self.by_name: Final[dict[str, LocalQueue]] = {}
        self._watches: Final[dict[str, tuple[Watch, Future[None]]]] = {}

    def add(self, queue: LocalQueue) -> None:
        """Adds a queue. It also gets the messages that are sent to its name without an exchange."""
        self._watch_exchange("", "direct")
        self._topology.register_user(queue.name, is_local=True)
        with self._inbox.changed:
            queue.bindings.add(("", queue.name))
            self.by_name[queue.name] = queue

    def bind(self, queue: LocalQueue, exchange: str, key: str) -> None:
        """Binds a queue to an exchange. The queue gets all matching messages that are published after this
        call."""
        if (exchange, key) not in queue.bindings:
            self._watch_exchange(exchange, self._topology.type_of(exchange))
            self._topology.enable_log(exchange)
            with self._inbox.changed:
                queue.bindings.add((exchange, key))

    def _watch_exchange(self, exchange: str, kind: str) -> None:
        if exchange not in self._watches:
            log = self._topology.log(exchange)
            limit_log(log, self._timeout)
            watch = log.watch(timeout=self._timeout)
            feed_future = self._client.submit(watch.each, partial(self._distribute, exchange, kind))
            self._watches[exchange] = watch, feed_future
            feed_future.add_done_callback(partial(self._on_watch_ended, exchange))

    def _distribute(self, exchange: str, kind: str, event: Event) -> None:
        entry: Any = event.value
        if event.kind != "put":
            return
        if not _is_log_entry(entry):
            logger.error("entry %s of the exchange %r is not a kombu message", event.key, exchange)
            return
        with self._inbox.changed:
            for queue in self.by_name.values():
                if any(
                    bound_exchange == exchange and binding_matches(kind, key, entry["key"])
                    for bound_exchange, key in queue.bindings
                ):
                    queue.put(entry)

    def _on_watch_ended(self, exchange: str, feed_future: Future[None]) -> None:
        if not feed_future.cancelled():
            reason = feed_future.exception() or "the client is closed"
            self._inbox.fail(BrokerUnavailable(f"the watch of the exchange {exchange!r} has ended: {reason}"))

    def unbind(self, queue: LocalQueue, exchange: str, key: str) -> None:
        with self._inbox.changed:
            queue.bindings.discard((exchange, key))
            self._close_unused_watches()

    def delete(self, name: str) -> int:
        """Removes a queue, and returns the number of its messages."""
        with self._inbox.changed:
            queue = self.by_name.pop(name)
            self._topology.stop_using(name)
            self._close_unused_watches()
            return queue.clear()

    def _close_unused_watches(self) -> None:
        bound_exchanges = {exchange for queue in self.by_name.values() for exchange, _ in queue.bindings}
        for exchange in self._watches.keys() - bound_exchanges:
            watch, feed_future = self._watches.pop(exchange)
            feed_future.cancel()
            watch.close()

    def close(self) -> None:
        with self._inbox.changed:
            self.by_name.clear()
            self._close_unused_watches()

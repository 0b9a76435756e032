"""Puts a message into the queues and the log that its route names."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from amqp.exceptions import ChannelError

from quorate.ops.integrations.celery.broker.calls import logger
from quorate.ops.integrations.celery.broker.delayed import Delayed, revoked_copy, revoked_ids
from quorate.ops.integrations.celery.broker.envelopes import (
    Envelope,
    reference_in,
    restored,
    seal,
    task_fields,
    unseal,
)
from quorate.ops.integrations.celery.broker.local_queues import log_entry
from quorate.ops.integrations.celery.broker.options import Options
from quorate.ops.integrations.celery.broker.shared_queues import REDELIVERED, SharedDelivery
from quorate.ops.integrations.celery.broker.topology import Topology
from quorate.ops.integrations.outages import TRANSIENT
from quorate.ops.integrations.parts import Owner, Parts
from quorate.primitives.errors import Overloaded, QuorateError, TooLarge
from quorate.primitives.handles.steps import step
from quorate.primitives.types.work_queue.handle_failures import backoff_ms
from quorate.router.blocking.handles_generated import Client

LOCAL_SECONDS: Final = 300.0
"""How long the parts of a message for local queues stay. Celery's commands and replies expire then, too."""

Submission = tuple[str, dict[str, Any], dict[str, Any]]
"""The name of a work queue, a value, and the options of ``submit``."""


class _Thread(threading.local):
    withheld: list[Submission] | None = None


_thread: Final = _Thread()


@contextmanager
def withheld() -> Iterator[list[Submission]]:
    """Collects the messages that the block publishes to shared queues, instead of submitting them."""
    submissions: list[Submission] = []
    _thread.withheld = submissions
    try:
        yield submissions
    finally:
        _thread.withheld = None


class Publisher:
    """The sending side of a connection. ``timeout`` is for each call to the cluster."""

    def __init__(
        self, client: Client, topology: Topology, parts: Parts, delayed: Delayed, options: Options
    ) -> None:
        self._client: Final = client
        self._topology: Final = topology
        self._parts: Final = parts
        self._delayed: Final = delayed
        self._options: Final = options

    def publish(
        self, message: dict[str, Any], exchange: str, key: str, *, mandatory: bool, timeout: float
    ) -> None:
        """Returns when a majority of each queue's replicas has the message on disk."""
        envelope = seal(message, exchange, key, self._options.eta_lead)
        if ids := revoked_ids(message, exchange):
            self._revoke(ids, timeout)
        route = self._topology.route(exchange, key)
        if mandatory and not route.queues and not route.to_log:
            raise ChannelError(f"no queue is bound to {exchange!r} for the key {key!r}; bind one first")
        if _thread.withheld is not None and route.queues:
            _thread.withheld += [self._withhold(queue, envelope, ttl) for queue, ttl in route.queues.items()]
            self._delayed.note(envelope, dict.fromkeys(route.queues), timeout)
            return
        numbers = {queue: self._submit(queue, envelope, ttl, timeout) for queue, ttl in route.queues.items()}
        self._delayed.note(envelope, numbers, timeout)
        if route.to_log:
            value = envelope.value
            if envelope.is_large:
                reference = self._parts.put_briefly(envelope.joined(), LOCAL_SECONDS, timeout=timeout)
                value = envelope.stub(reference)
            self._topology.log(exchange).append(log_entry(envelope, value), timeout=timeout)

    def move_to_end(self, delivery: SharedDelivery, timeout: float) -> bool:
        """Puts a Celery task behind the others of its priority, in one transaction. After ten deliveries
        it also waits, so that lower priorities get their turn. The task must not be in parts. Returns False
        if the consumer still has the message. After an error, it may have moved."""
        message, queue = unseal(delivery.value), self._topology.queue_of(delivery.queue)
        if not task_fields(message):
            return False
        envelope = seal(message, "", queue, self._options.eta_lead)  # Only for its options.
        try:
            options = envelope.options(self._topology.route("", queue).queues.get(queue))
            if options["ttl"] is not None:  # Its time to live would begin again.
                return False
            found = self._client.admin("primitive-info", self._topology.name_of(queue), timeout=timeout)
            if found is None or found["settings"]["attempts"]:  # Its attempts would count from 1 again.
                return False
            deliveries = delivery.earlier_deliveries
            options["delay"] = max(options["delay"], backoff_ms(deliveries) / 1000)
            submit = step(delivery.queue.submit, {**delivery.value, REDELIVERED: deliveries}, **options)
            _, number = self._client.transact(step(delivery.task.complete), submit, timeout=timeout)
        except QuorateError as error:
            if isinstance(error, TRANSIENT) and not isinstance(error, Overloaded):
                raise
            logger.warning("a task that keeps returning stays at the head of %r: %s", queue, error)
            return False
        self._delayed.note(envelope, {queue: number}, timeout)
        return True

    def _withhold(self, queue: str, envelope: Envelope, queue_ttl: float | None) -> Submission:
        if envelope.is_large:
            raise TooLarge("a message in a transaction can have 1 MiB; store the data, and send its name")
        return self._topology.name_of(queue), envelope.value, envelope.options(queue_ttl)

    def _submit(self, queue: str, envelope: Envelope, queue_ttl: float | None, timeout: float) -> int:
        tasks, options = self._topology.work_queue(queue), envelope.options(queue_ttl)
        if not envelope.is_large:
            return tasks.submit(envelope.value, **options, timeout=timeout)
        owner: Owner = {"queue": self._topology.name_of(queue)}
        ttl = options["ttl"] if self._options.attempts is None else None  # A dead letter does not expire.
        with self._parts.stored(envelope.joined(), owner, ttl, timeout=timeout) as reference:
            number = owner["task"] = tasks.submit(envelope.stub(reference), **options, timeout=timeout)
        return number

    def _revoke(self, ids: list[Any], timeout: float) -> None:
        """Replaces each of these tasks that waits by a copy that any worker discards at once. So a worker
        stores its state and tells its chord, as for a task that it knows to be revoked."""
        for queue, values in self._delayed.remove(ids, timeout):
            small = []
            for value in values:
                if reference := reference_in(value):
                    value = restored(value, self._parts.read(reference, timeout=timeout))
                    self._parts.discard(reference, timeout=timeout)
                if value is not None and (copy := revoked_copy(value)).is_large:
                    self._submit(queue, copy, None, timeout)
                elif value is not None:
                    small.append(copy.value)
            self._topology.work_queue(queue).submit_many(small, timeout=timeout)

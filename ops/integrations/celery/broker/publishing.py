"""Publishes messages. Each message goes to the matching shared queues, and to the exchange's log if local
queues need it."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from amqp.exceptions import ChannelError

from quorate.ops.integrations.celery.broker.calls import logger
from quorate.ops.integrations.celery.broker.delayed import (
    DelayedTaskIndex,
    make_revoked_copy,
    parse_revoked_ids,
)
from quorate.ops.integrations.celery.broker.envelopes import (
    Envelope,
    build_envelope,
    decode_message,
    reference_in,
    restore_value,
    task_fields,
)
from quorate.ops.integrations.celery.broker.local_queues import log_entry
from quorate.ops.integrations.celery.broker.options import Options
from quorate.ops.integrations.celery.broker.shared_queues import REDELIVERED, SharedDelivery
from quorate.ops.integrations.celery.broker.topology import Topology
from quorate.ops.integrations.outages import is_outage
from quorate.ops.integrations.parts import Owner, Parts
from quorate.primitives.errors import ClusterMismatch, Overloaded, QuorateError, TooLarge
from quorate.primitives.handles.steps import step
from quorate.primitives.types.work_queue.handle_failures import backoff_ms
from quorate.router.blocking.handles_generated import Client

LOCAL_PARTS_TTL_SECONDS: Final = 300.0
"""A large message is stored in parts. If the message is for local queues, its parts expire after this many
seconds, as Celery's commands and replies do."""

Submission = tuple[str, dict[str, Any], dict[str, Any]]
"""The name of a work queue, a value, and the options of ``submit``."""


class _ThreadState(threading.local):
    withheld: list[Submission] | None = None


_thread: Final = _ThreadState()


@contextmanager
def withhold_messages() -> Iterator[list[Submission]]:
    """Collects the messages that the block publishes to shared queues, instead of submitting them."""
    submissions: list[Submission] = []
    _thread.withheld = submissions
    try:
        yield submissions
    finally:
        _thread.withheld = None


class Publisher:
    """Publishes the messages of one connection. A method's ``timeout`` applies to each of its cluster calls
    separately."""

    def __init__(
        self, client: Client, topology: Topology, parts: Parts, delayed: DelayedTaskIndex, options: Options
    ) -> None:
        self._client: Final = client
        self._topology: Final = topology
        self._parts: Final = parts
        self._delayed: Final = delayed
        self._options: Final = options

    def publish(
        self, message: dict[str, Any], exchange: str, key: str, *, mandatory: bool, timeout: float
    ) -> None:
        """Publishes a message, and returns when a majority of each queue's replicas has it on disk."""
        envelope = build_envelope(message, exchange, key, self._options.eta_lead)
        if ids := parse_revoked_ids(message, exchange):
            self._revoke(ids, timeout)
        route = self._topology.route(exchange, key)
        if mandatory and not route.queues and not route.to_log:
            raise ChannelError(f"no queue is bound to {exchange!r} for the key {key!r}; bind one first")
        if _thread.withheld is not None and route.queues:
            _thread.withheld += [
                self._build_submission(queue, envelope, ttl) for queue, ttl in route.queues.items()
            ]
            self._delayed.note(envelope, dict.fromkeys(route.queues), timeout)
            return
        numbers = {queue: self._submit(queue, envelope, ttl, timeout) for queue, ttl in route.queues.items()}
        self._delayed.note(envelope, numbers, timeout)
        if route.to_log:
            value = envelope.value
            if envelope.is_large:
                reference = self._parts.put_expiring(
                    envelope.join_head_and_body(), LOCAL_PARTS_TTL_SECONDS, timeout=timeout
                )
                value = envelope.make_stub(reference)
            self._topology.log(exchange).append(log_entry(envelope, value), timeout=timeout)

    def move_to_end(self, delivery: SharedDelivery, timeout: float) -> bool:
        """Moves a Celery task behind the other tasks of its priority, in one transaction. After ten
        deliveries, the task is also delayed, so that tasks of lower priority can run. The task must not be a
        large message. Returns False if the task was not moved and the consumer still holds it. If this method
        raises, the task may have moved anyway."""
        message, queue = decode_message(delivery.value), self._topology.queue_of(delivery.queue)
        if not task_fields(message):
            return False
        # Built only to compute the submit options.
        envelope = build_envelope(message, "", queue, self._options.eta_lead)
        try:
            options = envelope.submit_options(self._topology.route("", queue).queues.get(queue))
            if options["ttl"] is not None:  # Moving the task would restart its time to live.
                return False
            queue_info = self._client.admin("primitive-info", self._topology.name_of(queue), timeout=timeout)
            if (
                queue_info is None or queue_info["settings"]["attempts"]
            ):  # Moving would reset the attempt count.
                return False
            deliveries = delivery.earlier_deliveries
            options["delay"] = max(options["delay"], backoff_ms(deliveries) / 1000)
            submit = step(delivery.queue.submit, {**delivery.value, REDELIVERED: deliveries}, **options)
            _, number = self._client.transact(step(delivery.task.complete), submit, timeout=timeout)
        except QuorateError as error:
            if isinstance(error, ClusterMismatch) or (is_outage(error) and not isinstance(error, Overloaded)):
                raise
            logger.warning("a task that keeps returning stays at the head of %r: %s", queue, error)
            return False
        self._delayed.note(envelope, {queue: number}, timeout)
        return True

    def _build_submission(self, queue: str, envelope: Envelope, queue_ttl: float | None) -> Submission:
        if envelope.is_large:
            raise TooLarge("a message in a transaction can have 1 MiB; store the data, and send its name")
        return self._topology.name_of(queue), envelope.value, envelope.submit_options(queue_ttl)

    def _submit(self, queue: str, envelope: Envelope, queue_ttl: float | None, timeout: float) -> int:
        tasks, options = self._topology.work_queue(queue), envelope.submit_options(queue_ttl)
        if not envelope.is_large:
            return tasks.submit(envelope.value, **options, timeout=timeout)
        owner: Owner = {"queue": self._topology.name_of(queue)}
        ttl = options["ttl"] if self._options.attempts is None else None  # A dead letter does not expire.
        with self._parts.store_for_owner(
            envelope.join_head_and_body(), owner, ttl, timeout=timeout
        ) as reference:
            number = owner["task"] = tasks.submit(envelope.make_stub(reference), **options, timeout=timeout)
        return number

    def _revoke(self, ids: list[Any], timeout: float) -> None:
        """Revokes the tasks with these ids that still wait for their ETA. Replaces each task's message with a
        copy that is due now and marked as revoked. The worker that receives the copy discards it, stores the
        state REVOKED, and notifies the task's chord."""
        for queue, values in self._delayed.remove(ids, timeout):
            small_values = []
            for value in values:
                if reference := reference_in(value):
                    value = restore_value(value, self._parts.read(reference, timeout=timeout))
                    self._parts.discard(reference, timeout=timeout)
                if value is not None and (copy := make_revoked_copy(value)).is_large:
                    self._submit(queue, copy, None, timeout)
                elif value is not None:
                    small_values.append(copy.value)
            self._topology.work_queue(queue).submit_many(small_values, timeout=timeout)

"""The consumers of a channel, and the messages that they have not acknowledged.

The prefetch count applies to all consumers together. While the channel is below that limit, it has a request
for messages pending at each of its queues. So more messages may arrive than the limit allows. The channel
returns each surplus message to its queue at once. Such a queue is "passed over", and gets the next free
prefetch slot. That way the queue with the fastest leader cannot starve the others.

A message that is requeued, or whose consumer dies, returns to the head of its queue. A Celery task that keeps
returning would block the tasks behind it. So the next consumer that receives such a task moves it to the end
of the queue.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from itertools import count
from math import ceil
from operator import methodcaller
from typing import Any, Final

from amqp.exceptions import PreconditionFailed
from kombu.message import Message

from quorate.ops.integrations.celery.broker.calls import BrokerUnavailable, logger
from quorate.ops.integrations.celery.broker.delayed import record_if_revoked
from quorate.ops.integrations.celery.broker.envelopes import decode_message, reference_in, restore_value
from quorate.ops.integrations.celery.broker.inbox import Inbox
from quorate.ops.integrations.celery.broker.local_queues import LocalDelivery, LocalQueue
from quorate.ops.integrations.celery.broker.shared_queues import Prefetcher, SharedDelivery

Delivery = LocalDelivery | SharedDelivery

ACKNOWLEDGE: Final = methodcaller("acknowledge")
ABANDON: Final = methodcaller("abandon")


class Consumer:
    """Passes the messages of one queue to a callback, within the channel's prefetch count."""

    def __init__(
        self,
        deliveries: Deliveries,
        tag: str,
        supply: LocalQueue | Prefetcher,
        callback: Callable[[Any], object],
        *,
        no_ack: bool,
    ) -> None:
        self._deliveries: Final = deliveries
        self._callback: Final = callback
        self.tag: Final = tag
        self.supply: Final = supply
        self.no_ack: Final = no_ack
        self.is_urgent = supply.is_urgent

    def backlog(self) -> int:
        """Returns how many messages this consumer can deliver now."""
        room, ready = None if self.no_ack else self._deliveries.free_capacity(), len(self.supply)
        return ready if room is None else min(room, ready)

    def pop(self) -> Callable[[], bool]:
        """Takes the next message from the queue, and returns a function that delivers it. That function calls
        the consumer's callback, and returns False if there was nothing to deliver."""
        # The last message may have expired since ``backlog``.
        tag = self._deliveries.admit(self.supply.pop(), self) if len(self.supply) else None
        self._deliveries.on_consumer_served(self)
        return partial(self._deliver, tag)

    def _deliver(self, tag: int | None) -> bool:
        try:
            message = self._deliveries.open(tag, no_ack=self.no_ack)
        except BrokerUnavailable as error:
            if isinstance(self.supply, LocalQueue):
                raise
            # Consumers wait out an outage instead of raising: the consumer of rpc:// results would not
            # recover from an error.
            logger.warning("a message comes again after the outage: %s", error)
            return False
        if message is not None:
            self._callback(message)
        return message is not None


class Deliveries:
    """A channel's consumers and messages. Any thread may call the methods."""

    def __init__(
        self,
        channel: Any,
        inbox: Inbox,
        read_parts: Callable[[bytes], Any],
        move_to_end: Callable[[SharedDelivery], bool],
    ) -> None:
        self._read_parts: Final = read_parts
        self._move_to_end: Final = move_to_end
        self._channel: Final = channel
        self._inbox: Final = inbox
        self._tags: Final = count(1)
        self._unacknowledged: Final[dict[int, tuple[Delivery, Consumer | None]]] = {}
        self._abandoned: Final[dict[int, Delivery]] = {}
        """The messages that were unacknowledged when the channel closed."""
        self.consumers: Final[dict[str, Consumer]] = {}
        self._turn_order: Final[list[Consumer]] = []
        """The consumers; the one that has waited longest for a message comes first."""
        self.prefetch_count = 0
        """The maximum number of unacknowledged messages of all consumers together; 0 means no limit."""
        self._prefetched_count = 0
        """The number of unacknowledged messages that count against ``prefetch_count``."""

    def free_capacity(self) -> int | None:
        """Returns how many more messages the consumers may receive, or None if there is no limit."""
        return max(0, self.prefetch_count - self._prefetched_count) if self.prefetch_count else None

    def on_consumer_served(self, consumer: Consumer) -> None:
        """Moves a consumer that received a message to the end of the turn order. The caller holds the inbox's
        lock."""
        self._turn_order.remove(consumer)
        self._turn_order.append(consumer)
        self._distribute_capacity()

    def _distribute_capacity(self) -> None:
        """Divides the free prefetch capacity among the consumers' queues."""
        room = self.free_capacity()
        spare = room or 0
        others = []
        for consumer in self._turn_order:
            supply = consumer.supply
            if consumer.no_ack or room is None:
                supply.allow(None)
            elif isinstance(supply, Prefetcher) and supply.is_passed_over:
                share = min(spare, 1)
                spare -= share
                supply.allow(room, share)
                # The prefetcher has already found its queue empty, so take its share back.
                if not supply.is_passed_over:
                    spare += share
            else:
                others.append(supply)
        for supply in others:
            supply.allow(room, ceil(spare / len(others)))

    def set_prefetch_count(self, limit: int) -> None:
        """Changes the prefetch limit, also for consumers that are already running."""
        with self._inbox.changed:
            self.prefetch_count = limit
            self._distribute_capacity()

    def add(self, consumer: Consumer) -> None:
        """Starts a consumer, replacing any consumer with the same tag."""
        with self._inbox.changed:
            self.cancel(consumer.tag)
            self.consumers[consumer.tag] = consumer
            self._inbox.sources.append(consumer)
            self._turn_order.append(consumer)
            if isinstance(consumer.supply, Prefetcher):
                consumer.supply.refill = self._distribute_capacity
            self._distribute_capacity()

    def cancel(self, tag: str) -> Consumer | None:
        """Stops a consumer and returns it. Its unacknowledged messages stay with the channel."""
        with self._inbox.changed:
            consumer = self.consumers.pop(tag, None)
            if consumer is not None:
                self._inbox.sources.remove(consumer)
                self._turn_order.remove(consumer)
                consumer.supply.close()
                self._distribute_capacity()
            return consumer

    def admit(self, delivery: Delivery, consumer: Consumer | None) -> int | None:
        """Registers a message as unacknowledged and returns its delivery tag. Returns None if the message was
        lost with the session, or was already acknowledged. The application must not receive such a
        message."""
        with self._inbox.changed:
            if delivery.is_lost:
                delivery.abandon()
            elif delivery.is_repetition:
                delivery.acknowledge()
            else:
                tag = next(self._tags)
                self._unacknowledged[tag] = delivery, consumer
                if consumer is not None and not consumer.no_ack:
                    self._prefetched_count += 1
                return tag
        return None

    def open(self, tag: int | None, *, no_ack: bool) -> Any:
        """Returns the ``kombu.Message`` for a delivery tag, or None if it must not be delivered. This may
        wait for the cluster, so the caller must not hold the inbox's lock."""
        if tag is None or (entry := self._unacknowledged.get(tag)) is None:
            return None
        value = entry[0].value
        if reference := reference_in(value):
            try:
                value = restore_value(value, self._read_parts(reference))
            except BaseException:
                self.finish(tag, ABANDON)
                raise
            if value is None:
                logger.warning("a large message is dropped: it has expired, or its publish has failed")
                self.finish(tag, ACKNOWLEDGE)
                return None
        try:
            fields = decode_message(value)
        except ValueError as error:
            logger.error("a message is set aside: %s", error)
            self.finish(tag, methodcaller("set_aside"))
            return None
        if not reference and self._move_to_end_if_stuck(tag, entry[0]):
            return None
        fields["delivery_info"]["redelivered"] = entry[0].is_redelivered
        record_if_revoked(fields["headers"])
        if no_ack:
            self.finish(tag, ACKNOWLEDGE)
        return Message(channel=self._channel, delivery_tag=tag, **fields)

    def _move_to_end_if_stuck(self, tag: int, delivery: Delivery) -> bool:
        """Moves a task that has been redelivered too often to the end of its queue. Returns whether it was
        moved."""
        if not isinstance(delivery, SharedDelivery) or not delivery.is_stuck_at_head:
            return False
        try:
            is_moved = self._move_to_end(delivery)
        except BaseException:
            self.finish(tag, ABANDON)
            raise
        if is_moved:
            self.finish(tag, lambda _: None)  # The move's transaction has already completed the task.
        return is_moved

    def holds(self, tag: int) -> bool:
        """Whether a message is unacknowledged and still held exclusively by this channel."""
        entry = self._unacknowledged.get(tag)
        return entry is not None and not entry[0].is_lost

    def acknowledge(self, tag: int, then: Callable[[], object] | None = None) -> None:
        """Acknowledges a message, even after :meth:`abandon_all`. Calls ``then`` when the cluster has
        answered."""
        with self._inbox.changed:
            if tag in self._unacknowledged:
                self.finish(tag, methodcaller("acknowledge", then))
            elif tag in self._abandoned:
                self._abandoned.pop(tag).acknowledge(then)
            elif then is not None:
                then()

    def abandon_all(self) -> None:
        """Returns all unacknowledged messages to their queues, because the channel is closing."""
        with self._inbox.changed:
            self._abandoned.update({tag: delivery for tag, (delivery, _) in self._unacknowledged.items()})
            self.finish_all(ABANDON)

    def finish(self, tag: int, outcome: Callable[[Delivery], None], *, multiple: bool = False) -> None:
        """Settles the message with this tag by calling ``outcome`` on it. With ``multiple``, settles all
        messages up to this tag. Skips messages that are already settled, such as those delivered with
        ``no_ack``."""
        if type(tag) is not int:
            raise PreconditionFailed(f"{tag!r} is not a delivery tag; pass message.delivery_tag")
        with self._inbox.changed:
            tags = [each for each in self._unacknowledged if each <= tag or not tag] if multiple else [tag]
            for settled_tag in tags:
                if settled_tag in self._unacknowledged:
                    delivery, consumer = self._unacknowledged.pop(settled_tag)
                    outcome(delivery)
                    if consumer is not None and not consumer.no_ack:
                        self._prefetched_count -= 1
            self._distribute_capacity()

    def finish_all(self, outcome: Callable[[Delivery], None]) -> None:
        """Settles all messages with ``outcome``, newest first. That keeps their order, since a local queue
        puts each requeued message at its front."""
        with self._inbox.changed:
            for tag in reversed(list(self._unacknowledged)):
                self.finish(tag, outcome)

    def __len__(self) -> int:
        return len(self._unacknowledged)

    def count_lost(self) -> int:
        """Returns how many unacknowledged messages were lost with the session. Other consumers may have
        received those messages by now."""
        with self._inbox.changed:
            # A ``no_ack`` message is held only while its parts are being read.
            held = self._unacknowledged.values()
            return sum(delivery.is_lost for delivery, consumer in held if not (consumer and consumer.no_ack))

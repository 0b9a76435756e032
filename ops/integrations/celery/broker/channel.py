"""The AMQP methods that kombu calls on a channel."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import wraps
from itertools import count
from operator import methodcaller
from typing import Any, Final, TypeVar
from uuid import uuid4

from amqp.exceptions import ChannelError, PreconditionFailed
from amqp.protocol import queue_declare_ok_t
from kombu.transport.base import StdChannel, to_rabbitmq_queue_arguments

from quorate.ops.integrations.celery.broker.calls import BrokerUnavailable
from quorate.ops.integrations.celery.broker.connection import ConnectionState
from quorate.ops.integrations.celery.broker.deliveries import ACKNOWLEDGE, Consumer, Deliveries, Delivery
from quorate.ops.integrations.celery.broker.local_queues import LocalQueue
from quorate.ops.integrations.celery.broker.shared_queues import Prefetcher, SharedDelivery
from quorate.ops.integrations.celery.broker.topology import is_reply_queue

T = TypeVar("T")

AUTO_DELETE_SECONDS: Final = 60.0
"""A shared queue with ``auto_delete`` outlives its consumers by at least this many seconds, so that they can
reconnect."""
DIRECT_QUEUE_IDLE_SECONDS: Final = 300.0
"""Seconds after which an empty, unused ``worker_direct`` queue (one for each worker) is deleted."""
_IMPLEMENTED_ARGUMENTS: Final = frozenset({"x-expires", "x-message-ttl"})
_NEEDLESS_ARGUMENTS: Final = frozenset(
    {
        "x-ha-policy",
        "x-max-priority",
        "x-queue-leader-locator",
        "x-queue-master-locator",
        "x-queue-mode",
        "x-queue-type",
        "x-queue-version",
        "x-quorum-initial-group-size",
    }
)
"""Queue arguments that turn on priorities, or choose where and how RabbitMQ stores a queue. Quorate needs
none of them, because every queue has priorities, and the cluster places and replicates its data."""

_REQUEUE: Final = methodcaller("requeue")
_channel_ids: Final = count(1)


def _check_arguments(queue: str, arguments: Mapping[str, Any], *, is_local: bool) -> None:
    """Raises ValueError for a queue argument that the broker would not obey."""
    for name, value in arguments.items():
        is_implemented = name in _IMPLEMENTED_ARGUMENTS or (is_local and name == "x-max-length")
        if value is not None and not is_implemented and name not in _NEEDLESS_ARGUMENTS:
            remedy = "remove it"
            if name.startswith(("x-dead-letter-", "x-delivery-limit")):
                remedy += ", and set the transport option 'attempts' to keep dead letters"
            raise ValueError(f"Quorate does not support {name!r}, which the queue {queue!r} has; {remedy}")


def _read_int_argument(arguments: Mapping[str, Any], name: str) -> int | None:
    value = arguments.get(name)
    if value is not None and (type(value) is not int or value < 0):
        raise ValueError(f"the queue argument {name!r} is {value!r}; set it to a whole number from 0")
    return value


def _read_seconds_argument(arguments: Mapping[str, Any], name: str) -> float | None:
    milliseconds = _read_int_argument(arguments, name)
    return None if milliseconds is None else milliseconds / 1000


def _calls_cluster(method: Callable[..., T]) -> Callable[..., T]:
    """Decorates a method that calls the cluster, so that it raises connection errors during an outage; see
    ``ConnectionState.guard_calls``."""

    @wraps(method)
    def call(channel: Channel, /, *arguments: Any, **options: Any) -> T:
        with channel._open_connection.guard_calls(options.get("exchange") or ""):
            return method(channel, *arguments, **options)

    return call


class Channel(StdChannel):
    """A kombu channel. Any thread may acknowledge and reject its messages."""

    def __init__(self, connection: ConnectionState) -> None:
        self.connection: ConnectionState | None = connection
        """None once the channel is closed. kombu checks this attribute to detect a closed channel."""
        self.channel_id: Final = next(_channel_ids)
        self.deliveries: Final = Deliveries(
            self, connection.inbox, connection.read_parts, connection.move_to_end
        )
        self.accepts_late_acks = False
        """Whether an acknowledgement still removes a message after the channel has closed."""
        self._options: Final = connection.options
        connection.channels.append(self)

    @property
    def is_open(self) -> bool:
        return self.connection is not None

    @property
    def _open_connection(self) -> ConnectionState:
        if self.connection is None:
            raise BrokerUnavailable("the channel is closed, and its unacknowledged messages were requeued")
        return self.connection

    @property
    def _receiving_connection(self) -> ConnectionState:
        connection = self._open_connection
        connection.require_own_process()
        return connection

    def _find_local_queue(self, queue: str) -> LocalQueue | None:
        local = self._open_connection.local_queues.by_name.get(queue)
        if local is not None:
            self._open_connection.require_own_process()
        return local

    # --- Exchanges and queues -------------------------------------------------------------------------

    @_calls_cluster
    def exchange_declare(
        self, exchange: str = "", type: str | None = "direct", passive: bool = False, **_: Any
    ) -> None:
        """Creates an exchange. It stays until it is deleted."""
        if exchange and passive:
            self._open_connection.topology.type_of(exchange)
        elif exchange:
            self._open_connection.topology.declare_exchange(exchange, type or "direct")

    @_calls_cluster
    def exchange_delete(self, exchange: str, if_unused: bool = False, **_: Any) -> None:
        """Removes an exchange and its bindings."""
        topology = self._open_connection.topology
        if if_unused and any(bound == exchange for bound, _, _ in topology.bindings()):
            raise PreconditionFailed(f"the exchange {exchange!r} has bindings; remove them first")
        topology.delete_exchange(exchange)

    def exchange_bind(self, destination: str = "", source: str = "", **_: Any) -> None:
        raise ChannelError(f"Quorate cannot bind the exchange {destination!r}; bind its queues to {source!r}")

    exchange_unbind = exchange_bind

    def prepare_queue_arguments(self, arguments: dict[str, Any], **options: Any) -> Any:
        """Adds the settings of a ``kombu.Queue`` to its arguments, under RabbitMQ's names."""
        return to_rabbitmq_queue_arguments(arguments, **options)

    @_calls_cluster
    def queue_declare(
        self,
        queue: str = "",
        passive: bool = False,
        durable: bool = False,
        exclusive: bool = False,
        auto_delete: bool = False,
        arguments: Mapping[str, Any] | None = None,
        **_: Any,
    ) -> Any:
        """Creates a queue. Returns its name, and the numbers of ready messages and of waiting consumers."""
        connection, arguments, queue = (
            self._open_connection,
            arguments or {},
            queue or f"amq.gen-{uuid4().hex}",
        )
        ttl, expires = (
            _read_seconds_argument(arguments, "x-message-ttl"),
            _read_seconds_argument(arguments, "x-expires"),
        )
        if self._find_local_queue(queue) is None:
            if passive:
                connection.topology.require_queue(queue)
            elif auto_delete and not exclusive and is_reply_queue(queue):
                _check_arguments(queue, arguments, is_local=False)
                connection.topology.declare_replies(queue, ttl, expires)
            # The second condition matches how Celery before 5.7 declares its queues for remote control and
            # events.
            elif exclusive or (auto_delete and not durable and expires is not None):
                _check_arguments(queue, arguments, is_local=True)
                length = _read_int_argument(arguments, "x-max-length")
                connection.watch_session()
                connection.local_queues.add(
                    LocalQueue(queue, connection.inbox, ttl=ttl, length=length, auto_delete=auto_delete)
                )
            else:
                _check_arguments(queue, arguments, is_local=False)
                connection.topology.declare_queue(queue, ttl, is_temporary=auto_delete or expires is not None)
                if auto_delete:
                    connection.auto_deleted.add(queue)
                if expires is not None:
                    connection.watch_session()
                    connection.topology.make_temporary(queue, expires)
                elif not auto_delete and queue.endswith(".dq2"):  # Celery's worker_direct, named for a host
                    connection.watch_session()
                    connection.topology.make_temporary(queue, DIRECT_QUEUE_IDLE_SECONDS, if_empty=True)
        return queue_declare_ok_t(queue, *self._count_ready_and_waiting(queue))

    def _count_ready_and_waiting(self, queue: str) -> tuple[int, int]:
        connection = self._open_connection
        if (local := self._find_local_queue(queue)) is not None:
            with connection.inbox.changed:
                return len(local), 0
        connection.flush()
        stats = connection.topology.work_queue(queue).stats(timeout=self._options.timeout)
        return stats.ready, stats.waiting

    @_calls_cluster
    def queue_bind(self, queue: str, exchange: str = "", routing_key: str = "", **_: Any) -> None:
        """Binds a queue to an exchange. The default (unnamed) exchange needs no bindings."""
        if not exchange:
            return
        if (local := self._find_local_queue(queue)) is not None:
            self._open_connection.local_queues.bind(local, exchange, routing_key or "")
        else:
            self._open_connection.topology.bind(exchange, routing_key or "", queue)

    @_calls_cluster
    def queue_unbind(self, queue: str, exchange: str = "", routing_key: str = "", **_: Any) -> None:
        if (local := self._find_local_queue(queue)) is not None:
            self._open_connection.local_queues.unbind(local, exchange, routing_key or "")
        else:
            self._open_connection.topology.unbind(exchange, routing_key or "", queue)

    @_calls_cluster
    def get_bindings(self) -> list[dict[str, str]]:
        """Returns the bindings of shared queues, in the format of RabbitMQ's management API."""
        names = ("source", "routing_key", "destination")
        return [
            dict(zip(names, binding, strict=True)) for binding in self._open_connection.topology.bindings()
        ]

    @_calls_cluster
    def queue_purge(self, queue: str, **_: Any) -> int:
        """Removes the messages that no consumer holds, including those with an ETA, and returns their
        number."""
        connection = self._open_connection
        if (local := self._find_local_queue(queue)) is not None:
            with connection.inbox.changed:
                return local.clear()
        connection.flush()
        count = connection.topology.work_queue(queue).clear(waiting_only=True, timeout=self._options.timeout)
        self._remove_orphans(queue)
        return count or 0

    def _remove_orphans(self, queue: str) -> None:
        """Cleans up after messages that were removed from a queue: deletes the stored parts of large messages
        and the index entries of delayed tasks."""
        connection = self._open_connection
        name = connection.topology.name_of(queue)
        connection.parts.discard_unused(lambda owner: owner["queue"] == name, timeout=self._options.timeout)
        connection.delayed.forget_queue(queue, self._options.timeout)

    @_calls_cluster
    def queue_delete(self, queue: str, if_unused: bool = False, if_empty: bool = False, **_: Any) -> int:
        """Removes a queue, and returns the number of its ready messages."""
        connection = self._open_connection
        if self._find_local_queue(queue) is not None:
            if if_empty and self._count_ready_and_waiting(queue)[0]:
                raise PreconditionFailed(f"the queue {queue!r} has messages; purge it first")
            return connection.local_queues.delete(queue)
        connection.flush()
        stats = connection.topology.work_queue(queue).stats(timeout=self._options.timeout)
        if if_empty and stats.ready + stats.delayed + stats.assigned:
            raise PreconditionFailed(f"the queue {queue!r} has messages; purge it first")
        if if_unused and stats.waiting + stats.assigned:
            raise PreconditionFailed(f"the queue {queue!r} has consumers; cancel them first")
        connection.topology.delete_queue(queue)
        self._remove_orphans(queue)
        return stats.ready

    # --- Publishing -----------------------------------------------------------------------------------

    def prepare_message(
        self,
        body: Any,
        priority: int | None = None,
        content_type: str | None = None,
        content_encoding: str | None = None,
        headers: dict[str, Any] | None = None,
        properties: dict[str, Any] | None = None,
    ) -> dict[str, Any]:
        """Returns the argument for :meth:`basic_publish`."""
        return {
            "body": body,
            "content_type": content_type,
            "content_encoding": content_encoding,
            "headers": headers or {},
            "properties": {"priority": priority, **(properties or {})},
        }

    @_calls_cluster
    def basic_publish(
        self,
        message: dict[str, Any],
        exchange: str = "",
        routing_key: str = "",
        mandatory: bool = False,
        timeout: float | None = None,
        confirm_timeout: float | None = None,
        **_: Any,
    ) -> None:
        """Publishes a message, and returns when a majority of each queue's replicas has it on disk."""
        publisher, call_timeout = (
            self._open_connection.publisher,
            confirm_timeout or timeout or self._options.timeout,
        )
        publisher.publish(
            message, exchange or "", routing_key or "", mandatory=mandatory, timeout=call_timeout
        )

    # --- Receiving ------------------------------------------------------------------------------------

    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, a_global: bool = False) -> None:
        """Limits the total number of unacknowledged messages of all the channel's consumers, with immediate
        effect. 0 means no limit."""
        if type(prefetch_count) is not int or prefetch_count < 0:
            raise ValueError(f"the prefetch count is {prefetch_count!r}; set it to a whole number from 0")
        self._receiving_connection.watch_session()
        self.deliveries.set_prefetch_count(prefetch_count)

    @_calls_cluster
    def basic_consume(
        self, queue: str, no_ack: bool, callback: Callable[[Any], object], consumer_tag: str = "", **_: Any
    ) -> str:
        """Starts a consumer and returns its tag."""
        connection, tag = self._receiving_connection, consumer_tag or uuid4().hex
        connection.watch_session()
        supply: LocalQueue | Prefetcher | None = self._find_local_queue(queue)
        if supply is None:
            connection.topology.adopt_queue(queue)
            if queue in connection.auto_deleted:
                connection.topology.make_temporary(queue, AUTO_DELETE_SECONDS, needs_user=True)
            supply = connection.create_prefetcher(queue)
        self.deliveries.add(Consumer(self.deliveries, tag, supply, callback, no_ack=bool(no_ack)))
        return tag

    def basic_cancel(self, consumer_tag: str, **_: Any) -> None:
        """Stops a consumer. Its unacknowledged messages stay with the channel."""
        connection = self.connection
        if connection is None or connection.is_forked:
            return
        with connection.inbox.changed:
            consumer = self.deliveries.cancel(consumer_tag)
            queue = None if consumer is None else consumer.supply
            if (
                isinstance(queue, LocalQueue)
                and queue.auto_delete
                and self._find_local_queue(queue.name) is queue
            ):
                others = (other.deliveries.consumers.values() for other in connection.channels)
                if not any(
                    other_consumer.supply is queue for consumers in others for other_consumer in consumers
                ):
                    connection.local_queues.delete(queue.name)

    @_calls_cluster
    def basic_get(self, queue: str, no_ack: bool = False, **_: Any) -> Any:
        """Returns the next message, or None if no message is ready."""
        while (delivery := self._take_next(queue)) is not None:
            tag = self.deliveries.admit(delivery, None)
            if (message := self.deliveries.open(tag, no_ack=bool(no_ack))) is not None:
                return message
        return None

    def _take_next(self, queue: str) -> Delivery | None:
        connection = self._receiving_connection
        if (local := self._find_local_queue(queue)) is not None:
            with connection.inbox.changed:
                return local.pop() if len(local) else None
        connection.release_prefetched_replies(queue)
        connection.flush()
        tasks = connection.topology.work_queue(queue)
        task = tasks.try_take(timeout=self._options.timeout)
        return None if task is None else SharedDelivery(connection.outcomes, tasks, task)

    def basic_ack(self, delivery_tag: int, multiple: bool = False) -> None:
        """Removes a message from its queue, without waiting for the cluster."""
        if self.connection is None and self.accepts_late_acks:
            self.deliveries.acknowledge(delivery_tag)
        else:
            self._open_connection.require_own_process()
            self.deliveries.finish(delivery_tag, ACKNOWLEDGE, multiple=multiple)

    def basic_reject(self, delivery_tag: int, requeue: bool = False) -> None:
        """Returns a message to its place in the queue, or removes it."""
        self._open_connection.require_own_process()
        self.deliveries.finish(delivery_tag, _REQUEUE if requeue else methodcaller("reject"))

    def basic_recover(self, requeue: bool = False) -> None:
        """Requeues all unacknowledged messages."""
        self._open_connection.require_own_process()
        self.deliveries.finish_all(_REQUEUE)

    # --- The end --------------------------------------------------------------------------------------

    def end(self) -> None:
        """Closes the channel without waiting for the cluster."""
        connection = self.connection
        if connection is None:
            return
        if not connection.is_forked:
            with connection.inbox.changed:
                for tag in list(self.deliveries.consumers):
                    self.basic_cancel(tag)
                self.deliveries.abandon_all()
        self.connection = None
        connection.channels.remove(self)

    def close(self) -> None:
        """Closes the channel: requeues the unacknowledged messages, and waits until the cluster has confirmed
        all acknowledgements and rejections."""
        connection = self.connection
        self.end()
        if connection is not None:
            connection.flush()

"""The kombu transport for ``quorate://`` and ``quorates://``, which is Celery's broker.

A queue is a work queue in the cluster. A publish returns when the message is durable. A consumer holds its
messages under its process's session, so they return to the queue when the process dies. They never time out
while the process lives. Exclusive queues, which Celery uses for remote control and events, live in the
consumer's memory.

Nothing is polled: the client's thread puts messages into the connection's inbox, which wakes ``drain_events``
or the worker's event loop.

These are the modules in ``broker/``. The ones closest to kombu come first:

| module | job |
|---|---|
| ``worker`` | acknowledges a task before it begins |
| ``channel`` | the AMQP methods |
| ``connection`` | what the channels share; lost sessions, forks |
| ``publishing``, ``delayed`` | sending; revoking the tasks that wait for their ETA |
| ``deliveries``, ``inbox`` | consumers, prefetch counts and delivery tags; waiting and waking |
| ``shared_queues``, ``local_queues`` | the two kinds of queue |
| ``topology`` | exchanges, bindings, and the removal of unused queues |
| ``envelopes``, ``options``, ``calls`` | the stored form of a message; settings; errors and retries |
"""

from __future__ import annotations

import sys
from typing import Any, Final

from kombu.transport import base

from quorate.ops.integrations.celery.broker.calls import (
    BrokerGone,
    BrokerUnavailable,
    register_event_loop_thread,
)
from quorate.ops.integrations.celery.broker.channel import Channel
from quorate.ops.integrations.celery.broker.connection import ConnectionState
from quorate.ops.integrations.celery.broker.options import read_options, read_url
from quorate.ops.integrations.celery.broker.topology import EXCHANGE_TYPES, broker_outage
from quorate.ops.integrations.celery.patches import FLOWER_MODULE, patch_flower
from quorate.ops.integrations.clients import make_getter
from quorate.ops.integrations.outages import is_in_task, is_outage
from quorate.primitives.errors import QuorateError
from quorate.primitives.version import VERSION

DRIVER: Final = "quorate"


def _is_worker() -> bool:
    return "celery.worker.state" in sys.modules


class Management(base.Management):
    """Answers ``celery list bindings``."""

    def get_bindings(self) -> Any:
        """Returns the bindings of the queues in the cluster."""
        return self.transport.client.default_channel.get_bindings()


class Transport(base.Transport):
    """Connects kombu to a Quorate cluster. Raises ValueError for an invalid URL or option.

    Its options are the fields of ``broker.options.Options``, and the arguments of
    ``quorate.blocking.connect``.

    A message for an undeclared queue waits at least a day. An undeclared exchange raises NotFound. Exclusive
    queues, such as those for remote control and events, hold 10,000 messages in their consumer's memory.

    Consumers remove unused queues every 15 seconds, including those of killed programs:

    - A queue with ``auto_delete``, such as a ``Broadcast``, is removed a minute after its last consumer
      stops. It must have had a consumer. Exchanges skip it meanwhile.
    - A queue with ``expires`` is removed once all programs that declared it have been gone for that long.
    - A worker's own queue (``worker_direct``) is removed five minutes after that worker exits, if it is
      empty.
    - A queue of ``rpc://`` results is durable while its program runs, and is removed five minutes after that
      program's session ends. In an outage, reading such a result raises OperationalError or ConnectionError.

    If the program's user lacks the right ``admin``, such a queue is only emptied, and its work queue stays.

    Exchanges for remote control and events each have a log. The log is never removed, and keeps the last
    minute of messages.

    These cases are rare:

    - Without ``attempts``, a task that keeps failing cannot move behind the others if its message is above
      1 MiB or has a time to live, or while a quota is reached or a disk is full. It then delays later tasks.
      A task with such a message pauses only if it is requeued, so it blocks later tasks if it kills its
      whole worker.
    - A queue can run below the ``rate`` of its ``set_limits`` if its workers serve several queues, and have
      reached their prefetch count. Give it its own workers.
    - Queue arguments that only tune RabbitMQ's storage, such as ``x-queue-type`` and ``x-queue-mode``, are
      accepted.
    - If ``prefix`` does not end in ``celery/``, the label ``queue`` of the metrics has the work queue's whole
      name.
    - With ``task_protocol = 1``, a task's ``expires`` removes its message, unless that is uncompressed JSON.
    - As on Redis, a worker can exit with ``file descriptor is None`` when it reconnects after hard time
      limits have killed several prefork children.
    - A program that has waited for thousands of results at once may not exit, and must be killed.
    """

    Channel = Channel
    Management = Management
    can_parse_url = True  # kombu's parser refuses a URL with several hosts.
    driver_type = driver_name = DRIVER
    recoverable_connection_errors = (*base.Transport.connection_errors, BrokerUnavailable)
    connection_errors = (*recoverable_connection_errors, BrokerGone)
    recoverable_channel_errors = ()
    implements = base.Transport.implements.extend(
        asynchronous=True, exchange_type=frozenset(EXCHANGE_TYPES), heartbeats=False
    )

    def __init__(self, client: Any, **options: Any) -> None:
        super().__init__(client, **options)
        self._url: Final = read_url(client)
        self._options: Final = read_options(client.transport_options)
        self._get_cluster: Final = make_getter(self._url, client.transport_options, lambda cluster: cluster)
        if _is_worker():  # A worker creates a transport before it starts its pool and its bootsteps.
            from quorate.ops.integrations.celery.broker import worker  # kombu works without Celery.

            worker.prepare(DRIVER)
        if FLOWER_MODULE in sys.modules:  # Flower makes a transport before it asks for queues.
            from quorate.ops.integrations.celery import flower

            patch_flower(flower.Broker)

    def driver_version(self) -> str:
        return VERSION

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        """Returns the URL for banners and logs. It cannot contain a secret."""
        return self._url

    def establish_connection(self) -> ConnectionState:
        """Returns a connection once a node has answered. Inside a Celery task it skips that check, because
        calls there wait through an outage."""
        cluster = self._get_cluster()
        seconds, outage = self.client.connect_timeout, broker_outage(cluster, self._options)
        try:
            if not is_in_task():
                with outage.fail_fast(seconds):
                    cluster.reach(timeout=seconds or self._options.call_timeout)
        except (QuorateError, TimeoutError) as error:
            if not is_outage(error):
                raise
            raise BrokerUnavailable(str(error)) from error
        return ConnectionState(self.client, cluster, self._options, outage)

    def verify_connection(self, connection: ConnectionState) -> bool:
        """Returns whether the connection is still usable; if not, kombu opens a new one. It is unusable after
        a connection error or a fork."""
        return not (connection.is_closed or connection.is_forked)

    def close_connection(self, connection: ConnectionState) -> None:
        """Requeues the unacknowledged messages. The process's client stays open."""
        connection.close()

    def create_channel(self, connection: ConnectionState) -> Any:
        """Opens a channel, without a call to the cluster."""
        return Channel(connection)

    def close_channel(self, channel: Any) -> None:
        channel.close()

    def drain_events(self, connection: ConnectionState, timeout: float | None = None, **_: Any) -> None:
        """Waits for messages and runs their callbacks. Raises TimeoutError after ``timeout`` seconds."""
        connection.drain_events(timeout)

    def register_with_event_loop(self, connection: ConnectionState, loop: Any) -> None:
        """Lets the worker's event loop run the callbacks."""
        if _is_worker():
            connection.belongs_to_worker = True
            register_event_loop_thread()
        connection.inbox.attach(loop)

    def unregister_from_event_loop(self, connection: ConnectionState, loop: Any) -> None:
        """Undoes :meth:`register_with_event_loop`."""
        with connection.inbox.changed:
            connection.inbox.detach()

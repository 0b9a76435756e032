"""Functions that Celery itself lacks. ``step`` sends a task as part of a transaction, and ``waiting`` lists
the tasks that wait for their ETA."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import Any

from quorate.ops.integrations.celery.broker.envelopes import headers_of, parse_time
from quorate.ops.integrations.celery.broker.options import Options, read_options, read_url
from quorate.ops.integrations.celery.broker.publishing import withhold_messages
from quorate.ops.integrations.celery.broker.topology import Topology, broker_outage
from quorate.ops.integrations.celery.transport import Transport
from quorate.ops.integrations.clients import shared_client
from quorate.primitives.handles import steps
from quorate.primitives.wire.together import split_name
from quorate.router.blocking.handles_generated import Client


@dataclass(frozen=True)
class WaitingTask:
    """A task with an ``eta`` or a ``countdown`` that is not due yet."""

    id: str
    """The task id, which ``app.control.revoke`` takes."""
    name: str
    queue: str
    eta: datetime


def _broker(app: Any) -> tuple[Client, Options]:
    """Returns the client and the options of an app's broker."""
    with app.connection_for_write() as connection:
        if not isinstance(connection.transport, Transport):
            raise ValueError(f"the broker is {connection.as_uri()}; set broker_url to a quorate:// URL")  # noqa: TRY004
        settings = connection.transport_options
        return shared_client(read_url(connection), settings), read_options(settings)


def waiting(app: Any, queue: str | None = None) -> list[WaitingTask]:
    """Returns the tasks that wait for their ETA in ``queue``, or in all queues. This reads every message of
    those queues."""
    client, options = _broker(app)
    topology = Topology(client, options)
    with broker_outage(client, options).fail_fast(app.conf.broker_connection_timeout):
        waiting_tasks = []
        for name in topology.queues() if queue is None else [queue]:
            for task in topology.work_queue(name).tasks(timeout=options.call_timeout):
                headers = headers_of(task.value)
                eta = parse_time(headers.get("eta"))
                if task.state != "dead" and eta is not None and eta > app.now():
                    waiting_tasks.append(
                        WaitingTask(str(headers.get("id")), str(headers.get("task")), name, eta)
                    )
    return waiting_tasks


def step(together: Any, signature: Any) -> steps.Step[int]:
    """Returns a transaction step that sends a task or a chain.

    For a transaction with ``across_groups=True``, pass the client as ``together``. The task can then go to
    any queue. Otherwise pass ``client.together(key)``, and put the task's queue under that key with the
    broker's option ``together``. Raises ValueError if the keys differ, and TooLarge if the message exceeds 1
    MiB. For the task's result, call ``signature.freeze()`` first.

    Set the option in all programs and workers. ``{"together": {"shipping": "inventory"}}`` co-locates the
    queue ``shipping`` with ``client.together("inventory")``. That is a different work queue from the ordinary
    one of the same name, so choose a new name or drain the old queue first."""
    app = signature.app
    client, options = _broker(app)
    if app.conf.task_always_eager:
        raise ValueError("task_always_eager would run the task outside the transaction; switch it off")
    is_client = not hasattr(together, "key")
    if together.namespace != client.namespace:
        remedy = "connect the client to" if is_client else "open the key in"
        raise ValueError(f"the broker's namespace is {client.namespace!r}; {remedy} that namespace")
    with withhold_messages() as submissions:
        signature.apply_async()
    if len(submissions) != 1:
        raise ValueError(f"{signature!r} is {len(submissions)} messages; give a step for each task")
    full_name, value, settings = submissions[0]
    key, name = split_name(full_name)
    if is_client:
        name = full_name
    elif key != together.key:
        suggested_option = {name.removeprefix(f"{options.prefix}queue/"): together.key}
        raise ValueError(
            f"the task's queue is not co-located under the key {together.key!r}; in all programs, set"
            f" broker_transport_options = {{'together': {suggested_option}}}, or pass the client here and"
            " across_groups=True to transact"
        )
    return steps.step(together.work_queue(name, attempts=options.attempts).submit, value, **settings)

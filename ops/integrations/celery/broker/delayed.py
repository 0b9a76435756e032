"""Finds Celery's tasks that wait for their time, so that a revocation reaches them in the cluster.

The map ``celery/delayed`` has the id of each such task until it is due. The value has its number in
each of its queues, or None if a transaction submits it.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from typing import Any, Final

from kombu import serialization
from kombu.utils.json import dumps, loads

from quorate.ops.integrations.celery.broker.calls import logger
from quorate.ops.integrations.celery.broker.envelopes import Envelope, headers_of
from quorate.ops.integrations.celery.broker.topology import Topology
from quorate.ops.integrations.clients import call_each
from quorate.ops.integrations.outages import TRANSIENT
from quorate.ops.integrations.settings import time_to_live
from quorate.primitives.limits import KEY_BYTES_MAX
from quorate.router.blocking.handles import Client

SECONDS_MIN: Final = 1.0
"""A task that is due sooner is not noted."""
_REVOKED: Final = "quorate_revoked"
"""A header."""


def _is_id(id: object) -> bool:
    return isinstance(id, str) and len(id.encode(errors="replace")) <= KEY_BYTES_MAX


class Delayed:
    """The notes of one broker."""

    def __init__(self, client: Client, topology: Topology, prefix: str) -> None:
        self._client: Final = client
        self._topology: Final = topology
        self._map: Final = client.map(f"{prefix}delayed", pinned=True)

    def note(self, envelope: Envelope, numbers: Mapping[str, int | None], timeout: float) -> None:
        """Notes a message if it is such a task. It is sent already, so an outage raises no error."""
        if numbers and envelope.due_in >= SECONDS_MIN and _is_id(id := envelope.headers.get("id", 0)):
            try:
                self._map.put(id, dict(numbers), ttl=time_to_live(envelope.due_in), timeout=timeout)
            except TRANSIENT as error:
                logger.warning("a revocation of the task %r will reach only running workers: %s", id, error)

    def find(self, ids: list[str], timeout: float) -> Iterator[tuple[str, Any]]:
        """Yields the queue and the ``TaskInfo`` of each of these tasks that waits. Then forgets them."""
        found: dict[Any, Any] = self._map.get_many(filter(_is_id, ids), timeout=timeout)
        unnumbered = set()
        for id, numbers in found.items():
            for queue, number in numbers.items():
                if number is None:
                    unnumbered.add(queue)
                    continue
                task = self._topology.work_queue(queue).get(number, timeout=timeout)
                if task is not None and headers_of(task.value).get("id") == id:
                    yield queue, task
        for queue in unnumbered:
            tasks = self._topology.work_queue(queue).tasks(timeout=timeout)
            yield from [(queue, task) for task in tasks if _is_among(task.value, found)]
        self._forget(list(found), timeout)

    def forget_queue(self, queue: str, timeout: float) -> None:
        """Forgets the tasks that have left a queue by a purge."""
        notes: Iterator[tuple[Any, Any]] = self._map.items(timeout=timeout)
        own = [(id, numbers[queue]) for id, numbers in notes if numbers.keys() == {queue}]
        if own:
            kept = {task.id for task in self._topology.work_queue(queue).tasks(timeout=timeout)}
            self._forget([id for id, number in own if number not in kept], timeout)

    def _forget(self, ids: list[Any], timeout: float) -> None:
        call_each(self._client, 1000, self._map.remove, zip(ids), timeout=timeout)


def _is_among(value: Any, ids: Mapping[str, Any]) -> bool:
    headers = headers_of(value)
    return _is_id(headers.get("id")) and headers["id"] in ids and _REVOKED not in headers


def revoked_ids(message: Mapping[str, Any], exchange: str) -> list[str]:
    """Returns the ids in a message that is Celery's command ``revoke`` for all workers."""
    if not exchange.endswith(".pidbox") or "ticket" in message["headers"]:  # Replies have a ticket.
        return []
    kind, encoding = message["content_type"], message["content_encoding"]
    match serialization.loads(message["body"], kind, encoding, force=True):  # This process has encoded it.
        case {"method": "revoke", "arguments": {"task_id": ids}} as command:
            if not command.get("destination") and not command.get("pattern"):
                return list(ids) if isinstance(ids, list | tuple | set) else [ids]
    return []


def revoked_copy(value: Mapping[str, Any]) -> Envelope:
    """Returns a task that is due and revoked. For workers of former releases it has expired."""
    head = loads(value["head"])
    head["headers"].update({"eta": None, "expires": "2000-01-01T00:00:00+00:00", _REVOKED: True})
    return Envelope({**value, "head": dumps(head)}, head["headers"], priority=0, due_in=0, delay=0, ttl=None)


def note_if_revoked(headers: dict[str, Any]) -> None:
    """Tells this process's worker if a message that it gets is a :func:`revoked_copy`."""
    if _REVOKED in headers and (state := sys.modules.get("celery.worker.state")) is not None:
        state.revoked.add(headers["id"])
        headers["expires"] = None

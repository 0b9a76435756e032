"""Finds Celery's tasks that wait for their time, so that a revocation reaches them in the cluster.

The sorted map ``celery/delayed`` has the id of each such task until it is due. The value has its number in
each of its queues, or None if the queue must be searched: a transaction submits the task, or several messages
have its id. A user without the right to this map does without it.

The next worker discards a task that was revoked here, and marks it as REVOKED. Some revocations reach only
running workers: those of tasks that are due, those with a ``destination`` or by stamped headers, and those of
tasks sent with ``task_protocol = 1`` or by an older release of Quorate.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from functools import partial
from itertools import compress
from typing import Any, Final

from kombu import serialization
from kombu.utils.json import dumps, loads

from quorate.ops.integrations.celery.broker.calls import logger
from quorate.ops.integrations.celery.broker.envelopes import Envelope, headers_of
from quorate.ops.integrations.celery.broker.topology import Topology, is_for_commands
from quorate.ops.integrations.clients import call_each, time_to_live
from quorate.ops.integrations.outages import TRANSIENT
from quorate.primitives.errors import PermissionDenied
from quorate.primitives.wire.limits import KEY_BYTES_MAX
from quorate.router.blocking.handles_generated import Client

SECONDS_MIN: Final = 1.0
"""A task that is due sooner is not noted."""
WINDOW: Final = 200
"""Calls that are under way at a time."""
_REVOKED: Final = "quorate_revoked"
"""A header."""


def _key(id: object) -> str:
    """An id may also be a UUID or a number. A long one is cut, and shares its note with others."""
    return str(id).encode(errors="replace")[:KEY_BYTES_MAX].decode(errors="ignore")


class Delayed:
    """The notes of one broker."""

    def __init__(self, client: Client, topology: Topology, prefix: str) -> None:
        self._client: Final = client
        self._topology: Final = topology
        self._map: Final = client.sorted_map(f"{prefix}delayed", pinned=True)

    def note(self, envelope: Envelope, numbers: Mapping[str, int | None], timeout: float) -> None:
        """Notes a message if it is such a task. It is sent already, so a failure raises no error."""
        if numbers and envelope.due_in >= SECONDS_MIN and (id := envelope.headers.get("id")) is not None:
            try:
                self._put(_key(id), dict(numbers), envelope.due_in, timeout)
            except PermissionDenied as error:
                logger.debug("a revocation of the task %r will reach only running workers: %s", id, error)
            except TRANSIENT as error:
                logger.warning("a revocation of the task %r will reach only running workers: %s", id, error)

    def _put(self, key: str, numbers: dict[str, Any], seconds: float, timeout: float) -> None:
        while not self._map.put_if_absent(key, numbers, ttl=time_to_live(seconds), timeout=timeout):
            previous: Any = self._map.entry(key, timeout=timeout)
            if previous is not None:
                ttl = time_to_live(max(seconds, self._map.ttl(key, timeout=timeout) or 0))
                queues: Any = dict.fromkeys([*previous.value, *numbers])
                if self._map.replace(key, queues, revision=previous.revision, ttl=ttl, timeout=timeout):
                    return

    def remove(self, ids: list[Any], timeout: float) -> Iterator[tuple[str, list[Any]]]:
        """Removes the messages of these tasks. Yields each queue with the values that it has lost."""
        wanted = set(map(str, ids))
        try:
            found: dict[Any, Any] = self._map.get_many(map(_key, wanted), timeout=timeout)
        except PermissionDenied:
            return
        each: Any = partial(call_each, self._client, WINDOW, timeout=timeout)
        for queue in {queue for numbers in found.values() for queue in numbers}:
            tasks = self._topology.work_queue(queue)
            numbers = [one[queue] for one in found.values() if queue in one]
            searched = tasks.tasks(timeout=timeout) if None in numbers else each(tasks.get, zip(numbers))
            own = [task for task in searched if task and _is_among(task.value, wanted)]
            removed = each(tasks.remove, [(task.id,) for task in own])
            yield queue, [task.value for task in compress(own, removed)]
        self._forget(list(found), timeout)

    def forget_queue(self, queue: str, timeout: float) -> None:
        """Forgets the tasks that have left a queue by a purge."""
        try:
            notes: list[tuple[Any, Any]] = list(self._map.items(timeout=timeout))
        except PermissionDenied:
            return
        if own := {key for key, numbers in notes if numbers.keys() == {queue}}:
            tasks = self._topology.work_queue(queue).tasks(timeout=timeout)
            self._forget([*own - {_key(headers_of(task.value).get("id")) for task in tasks}], timeout)

    def _forget(self, ids: list[Any], timeout: float) -> None:
        call_each(self._client, WINDOW, self._map.remove, zip(ids), timeout=timeout)


def _is_among(value: Any, ids: set[str]) -> bool:
    headers = headers_of(value)
    return str(headers.get("id")) in ids and _REVOKED not in headers


def revoked_ids(message: Mapping[str, Any], exchange: str) -> list[Any]:
    """Returns the ids in a message that is Celery's command ``revoke`` for all workers."""
    if not is_for_commands(exchange) or message["headers"].keys() != {"clock", "expires"}:
        return []
    kind, encoding = message["content_type"], message["content_encoding"]
    match serialization.loads(message["body"], kind, encoding, force=True):  # This process has encoded it.
        case {"method": "revoke", "arguments": {"task_id": ids}} as command:
            if not command.get("destination") and not command.get("pattern"):
                return list(ids) if isinstance(ids, list | tuple | set) else [ids]
    return []


def revoked_copy(value: Mapping[str, Any]) -> Envelope:
    """Returns a task that is due and revoked. For workers of older releases it has expired."""
    head = loads(value["head"])
    head["headers"].update({"eta": None, "expires": "2000-01-01T00:00:00+00:00", _REVOKED: True})
    return Envelope({**value, "head": dumps(head)}, head["headers"], priority=0, due_in=0, delay=0, ttl=None)


def note_if_revoked(headers: dict[str, Any]) -> None:
    """Tells this process's worker if a message that it gets is a :func:`revoked_copy`."""
    if _REVOKED in headers and (state := sys.modules.get("celery.worker.state")) is not None:
        state.revoked.add(headers["id"])
        headers["expires"] = None

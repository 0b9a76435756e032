"""Keeps a local copy of all objects of one kind, by listing them and then watching for changes."""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import aclosing
from typing import Final

import trio

from quorate.ops.kubernetes.api import TOO_MANY_REQUESTS, Api, ApiError, Object, Unreachable
from quorate.primitives.backoff import RetryDelays
from quorate.shards.logs import log

PAUSE_S: Final = 1.0
PAUSE_MAX_S: Final = 30.0
STABLE_WATCH_S: Final = 10.0
"""A watch that lasts this many seconds counts as stable, and the next watch starts at once. After a shorter
watch, the informer backs off, because some proxies end every watch within moments."""


Key = tuple[str, str]
"""An object's namespace and name."""


def key_of(item: Object) -> Key:
    metadata = item["metadata"]
    return metadata["namespace"], metadata["name"]


class Informer:
    """A local cache of the objects at an API path, kept current by list and watch."""

    def __init__(
        self, api: Api, path: str, on_change: Callable[[Object], object], selector: str = ""
    ) -> None:
        """``on_change`` is called with each object that is new, has changed or is deleted. ``selector`` is a
        label selector for the objects."""
        self.objects: Final[dict[Key, Object]] = {}
        self._api: Final = api
        self._path: Final = path
        self._on_change: Final = on_change
        self._query: Final = {"labelSelector": selector} if selector else {}
        self._version = ""
        """The resource version after which the next watch begins; empty if the objects must be listed
        first."""

    async def run(self) -> None:
        """Keeps the cache up to date until cancelled. Retries after any failure of the API server or the
        connection."""
        pauses = RetryDelays(PAUSE_S, PAUSE_MAX_S)
        while True:
            started_at, retry_after_s = math.inf, 0.0
            try:
                if not self._version:
                    await self._list()
                started_at = trio.current_time()
                await self._apply_watch_events()
                if trio.current_time() - started_at < STABLE_WATCH_S:
                    raise Unreachable("the API server, or a proxy, ended it at once")
            except ApiError as error:
                # The resource version may be the cause: it is too old, or the server cannot send an event
                # after it. But a list would only add to the load of a busy server.
                if error.status != TOO_MANY_REQUESTS:
                    self._version = ""
                log.warning("the API server refuses a watch", path=self._path, reason=str(error))
                retry_after_s = error.retry_s or 0.0
            except Unreachable as error:
                log.warning("a watch ended", path=self._path, reason=str(error))
            except (AttributeError, KeyError, TypeError) as error:
                log.warning("a watch has sent what makes no sense", path=self._path, reason=repr(error))
                self._version = ""
            if trio.current_time() - started_at >= STABLE_WATCH_S:
                pauses.reset()
                await trio.sleep(retry_after_s)
            else:
                await trio.sleep(max(pauses.next_s(), retry_after_s))

    async def _list(self) -> None:
        query = "".join(f"?{name}={value}" for name, value in self._query.items())
        object_list = await self._api.request("GET", f"{self._path}{query}")
        current = {key_of(item): item for item in object_list["items"] or ()}
        previous = dict(self.objects)
        self.objects.clear()
        self.objects.update(current)
        self._version = object_list["metadata"]["resourceVersion"]
        for key, item in (previous | current).items():
            if previous.get(key) != current.get(key):
                self._on_change(item)

    async def _apply_watch_events(self) -> None:
        """Applies watch events until the server ends the stream. Raises :class:`ApiError` for an ERROR event,
        as when the server no longer has all changes since our resource version."""
        query = {**self._query, "resourceVersion": self._version}
        async with aclosing(self._api.watch(self._path, query)) as events:
            async for event in events:
                item = event["object"]
                if event["type"] == "ERROR":
                    raise ApiError(item.get("code", 0), item.get("reason", ""), item.get("message", ""))
                self._version = item["metadata"]["resourceVersion"]
                if event["type"] == "BOOKMARK":
                    continue
                if event["type"] == "DELETED":
                    self.objects.pop(key_of(item), None)
                else:
                    self.objects[key_of(item)] = item
                self._on_change(item)

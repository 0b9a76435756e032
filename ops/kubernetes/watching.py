"""Keeps a local copy of all objects of one kind, by listing them and then watching for changes."""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import aclosing
from typing import Final

import trio

from quorate.ops.kubernetes.api import Api, ApiError, Object, Unreachable
from quorate.primitives.backoff import Pauses
from quorate.shards.logs import log

PAUSE_S: Final = 1.0
PAUSE_MAX_S: Final = 30.0
LASTING_S: Final = 10.0
"""After a watch that lasted this many seconds, the next watch starts without a backoff. Some proxies end each
watch within moments."""
GONE: Final = 410
"""The HTTP status for a resource version that is too old for the API server to watch from."""


Key = tuple[str, str]
"""An object's namespace and name."""


def key_of(item: Object) -> Key:
    metadata = item["metadata"]
    return metadata["namespace"], metadata["name"]


class Watched:
    """A local cache of the objects at an API path, kept current by list and watch."""

    def __init__(self, api: Api, path: str, changed: Callable[[Object], object], selector: str = "") -> None:
        """``changed`` is called with each object that is new, has changed or is deleted. ``selector`` is a
        label selector for the objects."""
        self.objects: Final[dict[Key, Object]] = {}
        self._api: Final = api
        self._path: Final = path
        self._changed: Final = changed
        self._query: Final = {"labelSelector": selector} if selector else {}
        self._version = ""
        """The resource version after which the next watch begins; empty if the objects must be listed
        first."""

    async def run(self) -> None:
        """Follows the objects until cancelled, whatever happens to the API server and the connection."""
        pauses = Pauses(PAUSE_S, PAUSE_MAX_S)
        while True:
            begun, asked_s = math.inf, 0.0
            try:
                if not self._version:
                    await self._list()
                begun = trio.current_time()
                await self._follow()
                if trio.current_time() - begun < LASTING_S:
                    raise Unreachable("the API server, or a proxy, ended it at once")
            except ApiError as error:
                if error.status == GONE:
                    self._version = ""
                log.warning("the API server refuses a watch", path=self._path, reason=str(error))
                asked_s = error.retry_s or 0.0
            except Unreachable as error:
                log.warning("a watch ended", path=self._path, reason=str(error))
            except (AttributeError, KeyError, TypeError) as error:
                log.warning("a watch has sent what makes no sense", path=self._path, reason=repr(error))
                self._version = ""
            if trio.current_time() - begun >= LASTING_S:
                pauses.reset()
                await trio.sleep(asked_s)
            else:
                await trio.sleep(max(pauses.next_s(), asked_s))

    async def _list(self) -> None:
        query = "".join(f"?{name}={value}" for name, value in self._query.items())
        found = await self._api.request("GET", f"{self._path}{query}")
        present = {key_of(item): item for item in found.get("items") or ()}
        previous = dict(self.objects)
        self.objects.clear()
        self.objects.update(present)
        self._version = found["metadata"]["resourceVersion"]
        for key, item in (previous | present).items():
            if previous.get(key) != present.get(key):
                self._changed(item)

    async def _follow(self) -> None:
        """Applies watch events until the server ends the stream. Raises :class:`ApiError` with the status
        :data:`GONE` if the server no longer has all changes since our resource version."""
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
                self._changed(item)

"""Waits until keys of a map change, by watching only those keys."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final, Generic, Protocol, TypeVar

import anyio

from quorate.primitives.errors import Compacted, Deleted, WatchOverflow
from quorate.primitives.handles.handle import run_concurrently
from quorate.primitives.handles.lasting import Patience
from quorate.primitives.handles.watch import Event
from quorate.primitives.handles.watching import Watch
from quorate.primitives.wire.codec import Key, encode_key

KEYS_WATCHED_MAX: Final = 256
"""The limit on how many keys get a watch of their own. Above this limit, all keys share one watch on their
common prefix, because a node serves at most 4,096 watches per connection."""


class HasRevision(Protocol):
    """An entry that has a revision."""

    @property
    def revision(self) -> int:
        """The revision of the entry's value."""


E = TypeVar("E", bound=HasRevision)


class KeyWait(Generic[E]):
    """The state of one call that waits for keys to change. An event says which key to read again, so the call
    needs no history, and simply starts over whenever a watch ends."""

    def __init__(
        self,
        watch: Callable[..., Watch],
        read: Callable[[list[Key]], Awaitable[list[E | None]]],
        revisions: dict[Key, int],
        *,
        needs_all: bool,
    ) -> None:
        """``watch`` opens a watch for an encoded ``key`` or ``prefix``. ``revisions`` maps each key to the
        revision that the caller knows, or to 0 for no entry. The wait ends when any key's revision has
        changed. With ``needs_all``, it ends only when the revisions of all keys have changed."""
        self._watch: Final = watch
        self._read: Final = read
        self._unchanged: Final = dict(revisions)
        self._changed: Final[dict[Key, E | None]] = {}
        self._needs_all: Final = needs_all
        self.put_values: Final[dict[Key, Any]] = {}
        """With ``needs_all``, the value of each key's latest ``put`` event. Such a key counts as changed,
        even if its entry is gone when it is read."""

    async def wait(self) -> dict[Key, E | None]:
        """Waits for the changes, and returns the keys that have changed, with their entries."""
        await self._check_keys(list(self._unchanged))
        if not self._is_over:
            encoded = {key: encode_key(key) for key in self._unchanged}
            with anyio.CancelScope() as scope:
                if len(encoded) > KEYS_WATCHED_MAX:
                    await self._watch_keys(scope, set(encoded), prefix=_common_prefix(list(encoded.values())))
                else:
                    await run_concurrently(
                        [partial(self._watch_keys, scope, {key}, key=encoded[key]) for key in encoded]
                    )
        return self._changed

    @property
    def _is_over(self) -> bool:
        return not self._unchanged if self._needs_all else bool(self._changed)

    async def _check_keys(self, keys: list[Key]) -> None:
        for key, entry in zip(keys, await self._read(keys), strict=True):
            if (0 if entry is None else entry.revision) != self._unchanged[key] or key in self.put_values:
                self._changed[key] = entry
                del self._unchanged[key]

    async def _watch_keys(self, scope: anyio.CancelScope, keys: set[Key], **selection: bytes) -> None:
        """Watches until all ``keys`` have changed. Cancels ``scope`` when the whole call is over."""
        while keys:
            with suppress(Compacted, Deleted, WatchOverflow), Patience(False):
                async with self._watch(**selection) as events:
                    # Check all keys once, since they may have changed before the watch began.
                    keys_to_check = set(keys)
                    while True:
                        await self._check_keys(list(keys_to_check))
                        keys -= keys_to_check - self._unchanged.keys()
                        if self._is_over:
                            scope.cancel()
                        if self._is_over or not keys:
                            return
                        keys_to_check = await self._wait_for_affected_keys(events, keys)

    async def _wait_for_affected_keys(self, events: Watch, keys: set[Key]) -> set[Key]:
        """Waits for events that affect any of ``keys``, and returns the affected keys."""
        affected_keys: set[Key] = set()
        while not affected_keys:
            event: Event | None = await anext(events)
            while event is not None:
                if event.key is None:
                    return set(keys)
                if event.key in keys:
                    affected_keys.add(event.key)
                    if self._needs_all and event.kind == "put":
                        self.put_values[event.key] = event.value
                event = events.take()
        return affected_keys


def _common_prefix(keys: list[bytes]) -> bytes:
    first, last = min(keys), max(keys)
    return first[: next((at for at, byte in enumerate(first) if byte != last[at]), len(first))]

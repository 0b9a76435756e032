"""Values, as users call them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from quorate.primitives.errors import Code, TooLarge
from quorate.primitives.handles.gathering import not_in_transactions
from quorate.primitives.handles.handle import LINEARIZABLE, ClientPort, ReadLevel, check_revision
from quorate.primitives.handles.watch import BUFFER_BYTES, EventShape
from quorate.primitives.handles.watching import Watch, WatchedHandle
from quorate.primitives.public import publish
from quorate.primitives.replicated import entries
from quorate.primitives.types.map.handle import Entry, find_order
from quorate.primitives.types.value.machine import Flag, Op, QueryOp, ValueMachine
from quorate.primitives.wire import codec
from quorate.primitives.wire.codec import encode_value, has_order, read_value
from quorate.primitives.wire.durations import to_ttl_ms
from quorate.primitives.wire.limits import VALUE_BYTES_MAX
from quorate.primitives.wire.position import Position
from quorate.primitives.wire.records import Answer
from quorate.primitives.wire.unreadable import Unreadable


def _entry(shown_row: bytes) -> Entry:
    revision, created, expires = entries.HEADER.unpack_from(shown_row)
    return Entry(read_value(shown_row[entries.HEADER.size :]), revision, created, expires or None)


def _listed(key: bytes, row: bytes) -> tuple[codec.Value, int]:
    entry = _entry(row)
    return entry.value, entry.revision


class Value(WatchedHandle):
    """One value, shared by all clients. It is unset until first written.

    The value is None, bool, int (64-bit), float, str, bytes, list, dict with str keys, or datetime with a
    time zone, at most 1 MiB encoded and 16 deep. Anything else raises TypeError, or TooLarge, before it is
    sent. Dicts keep the order of their keys. Where values are compared, 1, 1.0 and True differ, and the order
    of keys does not matter. A value that is unset reads as None.

    Other clients may store bytes that are no value. :meth:`get` and :meth:`get_and_set` then raise
    ``quorate.Unreadable``. :meth:`entry` and watches give it in the place of the value. It can be set anew
    and unset like any other.

    ``ttl`` is a time to live in seconds, above 0. It counts by the cluster's replicated time: a value never
    expires early, but may be seen a little longer. Setting it again without ``ttl`` makes it permanent.

    Every call waits for the cluster and raises ``QuorateError`` if that fails. While the session lives, a
    write takes effect exactly once, however often the client has to send it. ``read`` sets how fresh an
    answer must be; the default is the handle's level.

    <!-- runnable -->
    ```python
    import asyncio, quorate

    async def main():
        async with quorate.connect("quorate://127.0.0.1:7400") as client:
            primary = client.value("documented primary")
            assert await primary.compare_and_set(None, "node-1")
            assert not await primary.compare_and_set(None, "node-2")
            entry = await primary.entry()
            assert await primary.replace("node-3", revision=entry.revision)
            assert await primary.get_and_set("node-4") == "node-3"
            assert await primary.unset()
            assert await primary.get() is None

    asyncio.run(main())  # or trio.run(main)
    ```
    """

    TYPE = ValueMachine.TYPE
    NAME = ValueMachine.NAME
    EVENTS = EventShape(value=read_value, page=QueryOp.PAGE, row=_listed)

    __slots__ = ()

    def __init__(
        self, port: ClientPort, namespace: str, name: str, *, read: ReadLevel = LINEARIZABLE
    ) -> None:
        super().__init__(port, namespace, name, partitions=0, read=read)

    async def get(self, default: Any = None, *, read: ReadLevel | None = None) -> codec.Value:
        """Returns the value, or ``default`` if it is unset. Raises Unreadable if the stored bytes are no
        value."""
        entry = await self.entry(read=read)
        return default if entry is None else self._readable(entry.value)

    def _readable(self, value: codec.Value) -> codec.Value:
        if isinstance(value, Unreadable):
            raise value.named(f"the content of the value {self.name!r}", "set it anew, or unset it")
        return value

    async def entry(self, *, read: ReadLevel | None = None) -> Entry | None:
        """Returns the value with its revisions and expiry, or None if it is unset."""
        answer = await self._port.query(self._ref, QueryOp.GET, [], read=read or self._read)
        return None if answer is None or answer.code != Code.OK else _entry(answer.result)

    async def set(self, value: codec.Value, *, ttl: float | None = None) -> int:
        """Sets the value and returns its new revision."""
        return (await self._set(value, ttl, 0)).revision

    async def get_and_set(
        self, value: codec.Value, default: Any = None, *, ttl: float | None = None
    ) -> codec.Value:
        """Sets the value and returns the one it replaced, or ``default`` if it was unset. If the replaced
        bytes were no value, the new one is set all the same, and Unreadable is raised."""
        answer = await self._set(value, ttl, Flag.PREVIOUS)
        if not answer.result:
            return default
        replaced = _entry(answer.result).value
        if isinstance(replaced, Unreadable):
            raise replaced.named(f"the former content of the value {self.name!r}", "the new one is set")
        return replaced

    async def replace(self, value: codec.Value, *, revision: int, ttl: float | None = None) -> bool:
        """Sets the value if it still has ``revision`` (0: unset). Returns whether it did."""
        answer = await self._set(value, ttl, Flag.IF_REVISION, check_revision(revision))
        return answer.code == Code.OK

    async def _set(self, value: codec.Value, ttl: float | None, flags: int, revision: int = 0) -> Answer:
        args = [] if ttl is None and not flags else [to_ttl_ms(ttl), flags, revision]
        return await self._port.command(self._ref, Op.SET, args, encode_value(value))

    async def compare_and_set(self, old: codec.Value, new: codec.Value, *, ttl: float | None = None) -> bool:
        """Sets the value to ``new`` if it is ``old``, where None also means unset. Returns whether it did.
        Both values together may have 1 MiB encoded. To compare by revision, see :meth:`replace`.

        The order of dicts' keys does not matter. If ``old`` holds a dict with several keys and the cluster
        finds another value, the client reads the value to be sure, which takes one more round trip."""
        was, body = encode_value(old), encode_value(new)
        size = len(was) + len(body)
        if size > VALUE_BYTES_MAX:
            raise TooLarge(f"two values of {size} bytes; at most {VALUE_BYTES_MAX} are allowed")
        args = [to_ttl_ms(ttl), len(was), old is None]
        expected: bytes | None = was
        while expected is not None:
            answer = await self._port.command(self._ref, Op.COMPARE_AND_SET, args, expected + body)
            if answer.code == Code.OK:
                return True
            if not has_order(old):
                return False
            found = await self._port.query(self._ref, QueryOp.GET, [], read=LINEARIZABLE)
            expected = find_order(found, was)
        return False

    async def compute(
        self, function: Callable[[Any], codec.Value], default: Any = None, *, ttl: float | None = None
    ) -> codec.Value:
        """Sets the value to ``function`` of it, or of ``default`` if it is unset, and returns the new value.
        If another client changes the value meanwhile, the function is called again; the value is set once. An
        error that the function raises is raised here, and nothing changes. Raises Unreadable as :meth:`get`
        does."""
        not_in_transactions(self._port, "it reads and then writes: read first, and use replace()")
        while True:
            entry = await self.entry(read=LINEARIZABLE)
            new = function(default if entry is None else self._readable(entry.value))
            if await self.replace(new, revision=0 if entry is None else entry.revision, ttl=ttl):
                return new

    async def unset(self, *, revision: int | None = None) -> bool:
        """Unsets the value; with ``revision``, only if the value still has it. Returns whether it did."""
        expected = 0 if revision is None else check_revision(revision)
        args = [0 if revision is None else Flag.IF_REVISION, expected]
        return (await self._port.command(self._ref, Op.UNSET, args)).code == Code.OK

    def watch(
        self, *, position: Position | None = None, initial: bool = False, previous: bool = False,
        progress: bool = False, buffer_bytes: int = BUFFER_BYTES,
    ) -> Watch:
        """Watches the changes from now on: ``async with value.watch() as events``. Their kinds are ``put``,
        ``removed`` and ``expired``. The options are
        those of :meth:`Map.watch`."""
        return self._watch(
            position=position, initial=initial, previous=previous, progress=progress,
            buffer_bytes=buffer_bytes,
        )


publish(Value)

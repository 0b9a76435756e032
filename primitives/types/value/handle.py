"""The client API of the ``value`` type, which holds a single shared value."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Never, overload

from quorate.primitives.errors import Code, TooLarge
from quorate.primitives.handles.forms import SoughtValue
from quorate.primitives.handles.gathering import refuse_in_transaction
from quorate.primitives.handles.handle import LINEARIZABLE, ReadLevel, check_revision
from quorate.primitives.handles.marks import READ, WRITE, single_request
from quorate.primitives.handles.updates import keep_fields, prepare_update
from quorate.primitives.handles.values import PLAIN, Codec, D, V
from quorate.primitives.handles.watch import BUFFER_BYTES, EventShape
from quorate.primitives.handles.watching import PinnedHandle, Watch
from quorate.primitives.public import publish
from quorate.primitives.replicated import entries
from quorate.primitives.types.map.handle import Entry, find_matching_bytes
from quorate.primitives.types.value.machine import Flag, Op, QueryOp, ValueMachine
from quorate.primitives.wire.durations import Duration, to_ttl_ms
from quorate.primitives.wire.limits import VALUE_BYTES_MAX
from quorate.primitives.wire.position import Position
from quorate.primitives.wire.records import Answer
from quorate.primitives.wire.unreadable import Unreadable


def _decode_entry(codec: Codec, row: bytes) -> Entry:
    revision, created, expires = entries.HEADER.unpack_from(row)
    return Entry(codec.read(row[entries.HEADER.size :]), revision, created, expires or None)


def _decode_row(codec: Codec, key: bytes, row: bytes) -> tuple[Any, int]:
    entry = _decode_entry(codec, row)
    return entry.value, entry.revision


def _make_event_shape(codec: Codec) -> EventShape:
    return EventShape(value=codec.read, page=QueryOp.PAGE, row=partial(_decode_row, codec))


class Value(PinnedHandle[V]):
    """One value, shared by all clients. It is unset until first written.

    The value is None, bool, int (64-bit), float, str, bytes, list, dict with str keys, or datetime with a
    time zone, at most 1 MiB encoded and 16 deep. Anything else raises TypeError, or TooLarge, before it is
    sent. Dicts keep the order of their keys. Where values are compared, 1, 1.0 and True differ, and the order
    of keys does not matter. A value that is unset reads as None.

    Other clients may store bytes that are not a valid value. :meth:`get` and :meth:`get_and_set` then raise
    ``quorate.Unreadable``. :meth:`entry` and watches return an ``Unreadable`` in place of the value. An
    unreadable value can be set again or unset like any other value.

    ``ttl`` is a time to live in seconds, above 0. It is measured on the cluster's replicated clock. A value
    never expires early, but may stay visible a little longer. That clock stands still while the cluster is
    down. Without ``ttl``, :meth:`set` and :meth:`get_and_set` make the value permanent, while
    :meth:`replace`, :meth:`compare_and_set` and :meth:`compute` keep its expiry. In Python, with ``type=``,
    these three also keep the stored fields that your class does not declare.

    Every call waits for the cluster and raises ``QuorateError`` if that fails. While the session lives, a
    write takes effect exactly once, however often the client has to send it. ``read`` sets the consistency
    level of a read; the default is the handle's.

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
    EVENTS = _make_event_shape(PLAIN)
    _shape = staticmethod(_make_event_shape)

    __slots__ = ()

    @overload
    async def get(self: Value[Never], default: Any = None, *, read: ReadLevel | None = None) -> Any: ...
    @overload
    async def get(self, default: None = None, *, read: ReadLevel | None = None) -> V | None: ...
    @overload
    async def get(self, default: D, *, read: ReadLevel | None = None) -> V | D: ...
    @single_request(READ, taskless=True)
    async def get(self, default: Any = None, *, read: ReadLevel | None = None) -> Any:
        """Returns the value, or ``default`` if it is unset. Raises Unreadable if the stored bytes are not a
        valid value."""
        entry = await self.entry(read=read)
        return default if entry is None else self._check_readable(entry.value)

    def _check_readable(self, value: V) -> V:
        if isinstance(value, Unreadable):
            raise value.named(f"the content of the value {self.name!r}", "set it anew, or unset it")
        return value

    @single_request(READ, taskless=True)
    async def entry(self, *, read: ReadLevel | None = None) -> Entry[V] | None:
        """Returns the value with its revisions and expiry, or None if it is unset."""
        answer = await self._port.query(self._ref, QueryOp.GET, [], read=read or self._read)
        return None if answer is None or answer.code != Code.OK else _decode_entry(self._codec, answer.result)

    async def check(self, *, revision: int) -> bool:
        """Returns whether the value has ``revision``, where 0 means that it is unset.

        As a step of a transaction, it fails the transaction if the revision differs. So the other steps can
        depend on a value that the transaction does not write. The check changes nothing, causes no event, and
        needs only the right to read.
        """
        answer = await self._port.query(self._ref, QueryOp.HAS_REVISION, [check_revision(revision)])
        return revision == 0 if answer is None else answer.code == Code.OK

    @single_request(WRITE, taskless=True)
    async def set(self, value: V, *, ttl: Duration | None = None) -> int:
        """Sets the value and returns its new revision."""
        return (await self._set(value, ttl, 0)).revision

    @overload
    async def get_and_set(
        self: Value[Never], value: Any, default: Any = None, *, ttl: Duration | None = None
    ) -> Any: ...
    @overload
    async def get_and_set(
        self, value: V, default: None = None, *, ttl: Duration | None = None
    ) -> V | None: ...
    @overload
    async def get_and_set(self, value: V, default: D, *, ttl: Duration | None = None) -> V | D: ...
    @single_request(WRITE)
    async def get_and_set(self, value: V, default: Any = None, *, ttl: Duration | None = None) -> Any:
        """Sets the value and returns the one it replaced, or ``default`` if it was unset. If the replaced
        bytes were not a valid value, the new one is still set, and Unreadable is raised."""
        answer = await self._set(value, ttl, Flag.PREVIOUS)
        if not answer.result:
            return default
        replaced = _decode_entry(self._codec, answer.result).value
        if isinstance(replaced, Unreadable):
            raise replaced._as_removed(f"the previous content of the value {self.name!r}")
        return replaced

    @single_request(WRITE, taskless=True)
    async def replace(self, value: V, *, revision: int, ttl: Duration | None = None) -> bool:
        """Sets the value if it still has ``revision``, where 0 means that it is unset. Returns whether it
        did."""
        value = await prepare_update(self, value, check_revision(revision), self._fetch_row)
        return (await self._set(value, ttl, Flag.IF_REVISION, revision)).code == Code.OK

    async def _fetch_row(self) -> Answer | None:
        return await self._port.query(self._ref, QueryOp.GET, [], read=LINEARIZABLE)

    async def _set(self, value: V, ttl: Duration | None, flags: int, revision: int = 0) -> Answer:
        args = [] if ttl is None and not flags else [to_ttl_ms(ttl), flags, revision]
        return await self._port.command(self._ref, Op.SET, args, self._codec.encode(value))

    async def compare_and_set(self, old: V | None, new: V, *, ttl: Duration | None = None) -> bool:
        """Sets the value to ``new`` if the current value is ``old``. Returns whether it did. If ``old`` is
        None, an unset value matches too. The two encoded values together may have at most 1 MiB. To compare
        by revision, see :meth:`replace`.

        An equal value matches even if it is stored in another form, such as a dict with its keys in another
        order. If the stored bytes differ from the encoding of ``old``, the call can take two more round
        trips."""
        sought, body = SoughtValue(PLAIN if old is None else self._codec, old), self._codec.encode(new)
        size = len(sought.encoded) + len(body)
        if size > VALUE_BYTES_MAX:
            raise TooLarge(f"two values of {size} bytes; at most {VALUE_BYTES_MAX} are allowed")
        ttl_ms = to_ttl_ms(ttl)
        return await sought.command(
            self._port,
            lambda form: ([ttl_ms, len(form), old is None], form + sought.update(form, body)),
            partial(self._port.command, self._ref, Op.COMPARE_AND_SET),
            partial(self._fetch_matching_bytes, sought),
        )

    async def _fetch_matching_bytes(self, sought: SoughtValue) -> bytes | None:
        return find_matching_bytes(sought, await self._fetch_row())

    @overload
    async def compute(
        self: Value[Never],
        function: Callable[[Any], Any],
        default: Any = None,
        *,
        ttl: Duration | None = None,
    ) -> Any: ...
    @overload
    async def compute(
        self, function: Callable[[V | None], V], default: None = None, *, ttl: Duration | None = None
    ) -> V: ...
    @overload
    async def compute(
        self, function: Callable[[V | D], V], default: D, *, ttl: Duration | None = None
    ) -> V: ...
    async def compute(
        self, function: Callable[[Any], V], default: Any = None, *, ttl: Duration | None = None
    ) -> Any:
        """Calls ``function`` with the current value, or with ``default`` if it is unset, and stores and
        returns the result. If another client changes the value meanwhile, the function is called again; the
        value is set once. An error that the function raises is raised here, and nothing changes. Raises
        Unreadable as :meth:`get` does."""
        refuse_in_transaction(self._port, "it reads and then writes: read first, and use replace()")
        while True:
            answer, revision = await self._fetch_row(), 0
            if answer is None or answer.code != Code.OK:
                new_value = written = function(default)
            else:
                entry = _decode_entry(self._codec, answer.result)
                new_value, revision = function(self._check_readable(entry.value)), entry.revision
                written = keep_fields(self._codec, answer.result[entries.HEADER.size :], new_value)
            if await self.replace(written, revision=revision, ttl=ttl):
                return new_value

    @single_request(WRITE)
    async def unset(self, *, revision: int | None = None) -> bool:
        """Unsets the value, and returns whether it did. If ``revision`` is given, the value is unset only if
        it still has that revision."""
        expected_revision = 0 if revision is None else check_revision(revision)
        args = [0 if revision is None else Flag.IF_REVISION, expected_revision]
        return (await self._port.command(self._ref, Op.UNSET, args)).code == Code.OK

    def watch(
        self,
        *,
        position: Position | None = None,
        initial: bool = False,
        previous: bool = False,
        progress: bool = False,
        buffer_bytes: int = BUFFER_BYTES,
    ) -> Watch[V]:
        """Watches the changes from now on: ``async with value.watch() as events``. Their kinds are ``put``,
        ``removed`` and ``expired``. The options are
        those of :meth:`Map.watch`."""
        return self._watch(
            position=position,
            initial=initial,
            previous=previous,
            progress=progress,
            buffer_bytes=buffer_bytes,
        )


publish(Value)

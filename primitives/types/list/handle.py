"""The client's handle for lists."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable

from quorate.primitives.errors import Code
from quorate.primitives.handles.forms import SoughtValue
from quorate.primitives.handles.gathering import call_outside_transaction
from quorate.primitives.handles.handle import LINEARIZABLE, ReadLevel, check_int64
from quorate.primitives.handles.many import (
    BulkWrite,
    QuerySource,
    check_collection,
    encode_all,
    retry_if_recreated,
    split_into_commands,
)
from quorate.primitives.handles.marks import READ, WRITE, single_request
from quorate.primitives.handles.values import PLAIN, Codec, V
from quorate.primitives.handles.watch import BUFFER_BYTES, EventShape
from quorate.primitives.handles.watching import PinnedHandle, Watch
from quorate.primitives.public import publish
from quorate.primitives.types.list.handle_reading import Elements, decode_index, find_encoded
from quorate.primitives.types.list.machine import INSERT_MANY_MAX, INSERTED, ListMachine, Op, QueryOp
from quorate.primitives.types.list.machine_sequence import ITEM_BYTES
from quorate.primitives.wire.position import Position
from quorate.primitives.wire.records import U64
from quorate.primitives.wire.unreadable import Unreadable


def _build_event_shape(codec: Codec) -> EventShape:
    return EventShape(
        value=codec.read,
        key=decode_index,
        kinds={INSERTED: "inserted"},
        page=QueryOp.PAGE,
        is_indexed=True,
        row=lambda _, row: (codec.read(row[ITEM_BYTES:]), int(U64.unpack_from(row)[0])),
    )


class List(PinnedHandle[V]):
    """Elements by index, shared by all clients.

    Elements can be the same values as in a map. Indexes work as in Python: they start at 0, and negative
    indexes count from the end. Each call is atomic. Access by index is fast even with millions of elements.
    Other clients may insert and remove elements at any time, so an index that you learned earlier may now
    refer to another element.

    Every call waits for the cluster and raises ``QuorateError`` if that fails. While the session lives, a
    write takes effect exactly once, however often the client has to send it. ``read`` sets the consistency
    level of a read; the default is the handle's.

    <!-- runnable -->
    ```python
    import asyncio, quorate

    async def main():
        async with quorate.connect("quorate://127.0.0.1:7400") as client:
            steps = client.list("documented steps")
            await steps.clear()
            await steps.extend(["wash", "rinse", "repeat"])
            await steps.insert(1, "soap")
            assert [step async for step in steps] == ["wash", "soap", "rinse", "repeat"]
            assert await steps.get(-1) == "repeat"
            assert await steps.index("rinse") == 2
            assert await steps.remove("soap")
            assert await steps.pop() == "repeat"
            assert await steps.size() == 2

    asyncio.run(main())  # or trio.run(main)
    ```
    """

    TYPE = ListMachine.TYPE
    NAME = ListMachine.NAME
    EVENTS = _build_event_shape(PLAIN)
    _shape = staticmethod(_build_event_shape)

    __slots__ = ()

    @single_request(WRITE)
    async def append(self, value: V) -> int:
        """Appends ``value`` and returns the revision of the change."""
        body = self._codec.encode(value)
        return (await self._port.command(self._ref, Op.APPEND, [len(body)], body)).revision

    @single_request(WRITE)
    async def insert(self, index: int, value: V) -> int:
        """Inserts ``value`` before the element at ``index``, like a Python list, and returns the revision of
        the change."""
        body = self._codec.encode(value)
        args = [check_int64(index, "index"), len(body)]
        return (await self._port.command(self._ref, Op.INSERT, args, body)).revision

    async def extend(self, values: Iterable[V]) -> None:
        """Appends the values in their order. The call is split into commands. Each command atomically appends
        up to 200 values and 1 MiB. If the call fails, the first commands may have taken effect."""
        encoded = await encode_all(
            self._port, self._codec.encode, check_collection(values, "extend", "values")
        )
        with BulkWrite(self._port) as bulk:
            for batch in split_into_commands(self._port, encoded, INSERT_MANY_MAX):
                await bulk.send(self._port.command(self._ref, Op.APPEND, [*map(len, batch)], b"".join(batch)))

    @single_request(READ)
    async def get(self, index: int, *, read: ReadLevel | None = None) -> V:
        """Returns the element at ``index``. Raises IndexError if there is none."""
        args = [check_int64(index, "index")]
        answer = await self._port.query(self._ref, QueryOp.GET, args, read=read or self._read)
        if answer is None or answer.code != Code.OK:
            raise self._index_error(index)
        value: V = self._codec.read(answer.result[ITEM_BYTES:])
        if isinstance(value, Unreadable):
            description = f"the element {index} of the list {self.name!r}"
            raise value.named(description, "set another value, or pop it")
        return value

    @single_request(WRITE)
    async def set(self, index: int, value: V) -> int:
        """Replaces the element at ``index`` and returns the revision of the change. Raises IndexError if
        there is none."""
        args = [check_int64(index, "index")]
        answer = await self._port.command(self._ref, Op.SET, args, self._codec.encode(value))
        if answer.code != Code.OK:
            raise self._index_error(index)
        return answer.revision

    @single_request(WRITE)
    async def pop(self, index: int = -1) -> V:
        """Removes the element at ``index`` and returns it. Raises IndexError if there is none. An element
        whose bytes are not a valid value is removed, too, but Unreadable is raised."""
        answer = await self._port.command(self._ref, Op.REMOVE, [check_int64(index, "index")])
        if answer.code != Code.OK:
            raise self._index_error(index)
        value: V = self._codec.read(answer.result)
        if isinstance(value, Unreadable):
            raise value._as_removed(f"the element {index} of the list {self.name!r}")
        return value

    def _index_error(self, index: int) -> IndexError:
        return IndexError(f"the list {self.name!r} has no element {index}")

    async def remove(self, value: V) -> bool:
        """Removes the first element that equals ``value``. Returns False if there is none. It searches as
        :meth:`index` does, and searches again if the element moved before it was removed."""
        while True:
            index_and_event_id = await call_outside_transaction(
                self._port, lambda: self._find(value, 0, LINEARIZABLE)
            )
            if index_and_event_id is None:
                return False
            if (await self._port.command(self._ref, Op.REMOVE, list(index_and_event_id))).code == Code.OK:
                return True

    async def index(self, value: V, start: int = 0, *, read: ReadLevel | None = None) -> int | None:
        """Returns the index of the first element from ``start`` on that equals ``value``, or None. The values
        1, 1.0 and True count as different; the order of dicts' keys does not matter.

        Each query searches 2,000 elements. The search misses no element that exists throughout, even if its
        index changes. For a value that contains a dict with several keys, the client reads the elements
        itself, like :meth:`slice`.
        """
        if check_int64(start, "start") < 0:
            raise ValueError(f"start is not negative, as {start} is")
        index_and_event_id = await self._find(value, start, read or self._read)
        return None if index_and_event_id is None else index_and_event_id[0]

    async def _find(self, value: V, start: int, read: ReadLevel) -> tuple[int, bytes] | None:
        """Finds the first element that equals ``value``, from the index ``start`` on. Returns its index, and
        the id of the event that set it. Returns None if there is no such element."""
        sought = SoughtValue(self._codec, value)

        async def search() -> tuple[int, bytes] | None:
            source = QuerySource(self._port, self._ref, read)
            if not sought.has_other_encodings:
                return await find_encoded(source, sought.encoded, start)
            # The value may be stored in another encoding, so the client must compare the elements.
            async for index, row in Elements(source, lambda key, row: (decode_index(key), row), start):
                if index >= start and sought.matches(row[ITEM_BYTES:]):
                    return index, row[:ITEM_BYTES]
            return None

        return await retry_if_recreated(self._ref, search)

    async def size(self, *, read: ReadLevel | None = None) -> int:
        """Returns the number of elements."""
        answer = await self._port.query(self._ref, QueryOp.SIZE, [], read=read or self._read)
        return 0 if answer is None else decode_index(answer.result)

    async def clear(self) -> None:
        """Removes all elements, at once."""
        await self._port.command(self._ref, Op.CLEAR, [])

    def slice(
        self, start: int = 0, stop: int | None = None, *, read: ReadLevel | None = None
    ) -> AsyncIterator[V]:
        """Iterates with ``async for`` over the elements from ``start`` up to but not including ``stop``
        (None: to the end). Neither index may be negative. Each page of up to 1,000 elements and 256 KiB is
        read atomically.

        If clients insert or remove elements meanwhile, the loop goes on after the last element that it has
        read, so no element comes twice or is skipped. It ends after ``stop - start`` elements. Raises
        Compacted if the loop is so slow that these changes leave the history between two pages."""
        for bound in (start, 0 if stop is None else stop):
            if check_int64(bound, "an end of a slice") < 0:
                raise ValueError(f"an end of a slice is not negative, as {bound} is")
        source = QuerySource(self._port, self._ref, read or self._read)
        most = None if stop is None else max(stop - start, 0)
        return Elements(source, lambda _, row: self._codec.read(row[ITEM_BYTES:]), start, most)

    def __aiter__(self) -> AsyncIterator[V]:
        """Iterates over all elements; see :meth:`slice`."""
        return self.slice()

    def watch(
        self,
        *,
        position: Position | None = None,
        initial: bool = False,
        previous: bool = False,
        progress: bool = False,
        buffer_bytes: int = BUFFER_BYTES,
    ) -> Watch[V]:
        """Watches the changes from now on: ``async with list.watch() as events``. Their kinds are
        ``inserted``, ``put`` (replaced), ``removed`` and ``cleared``; an event's key is the element's index
        at the time of the change. The options are those of :meth:`Map.watch`.

        With ``initial``, the elements come first, as ``listed`` events. Changes to elements that are already
        listed may come in between. So a local copy of the list stays correct if you apply each event at its
        index, and treat ``listed`` like ``inserted``."""
        return self._watch(
            position=position,
            initial=initial,
            previous=previous,
            progress=progress,
            buffer_bytes=buffer_bytes,
        )


publish(List)

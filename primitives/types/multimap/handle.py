"""The client API of multimaps."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from functools import partial
from typing import Any, Final, Generic

from typing_extensions import TypeForm

from quorate.primitives.errors import Code, TooLarge
from quorate.primitives.handles.forms import SoughtValue
from quorate.primitives.handles.gathering import call_outside_transaction
from quorate.primitives.handles.handle import (
    LINEARIZABLE,
    ClientPort,
    ReadLevel,
    choose_partitioning,
    run_concurrently,
)
from quorate.primitives.handles.items import PagedIterator
from quorate.primitives.handles.many import (
    PartitionScan,
    QuerySource,
    check_collection,
    clear_partitions,
    encode_all,
    query_all,
    send_many,
)
from quorate.primitives.handles.marks import READ, WRITE, single_request
from quorate.primitives.handles.reference import Reference
from quorate.primitives.handles.values import PLAIN, UNTYPED, Codec, V, codec_of
from quorate.primitives.handles.watch import BUFFER_BYTES, EventShape, StreamEvent
from quorate.primitives.handles.watching import Watch, WatchedHandle
from quorate.primitives.public import publish
from quorate.primitives.types.multimap.handle_order import hold_write_order, wait_for_turn
from quorate.primitives.types.multimap.machine import (
    EMPTIED,
    MultimapMachine,
    Op,
    QueryOp,
    encode_place,
    encode_place_prefix,
    key_of,
)
from quorate.primitives.wire.codec import Key, encode_key, read_key
from quorate.primitives.wire.limits import PAGE_ROWS_MAX, PUT_MANY_MAX, VALUE_BYTES_MAX
from quorate.primitives.wire.pages import decode_page
from quorate.primitives.wire.position import Position
from quorate.primitives.wire.records import U32, U64

COMPARED_MAX: Final = 100
"""The limit on how many stored values a put compares with its own value, to find a duplicate in another
encoding. The put compares only the key's oldest values. Without a limit, filling a key would take quadratic
time."""
_CONCURRENT_LOOKUPS_MAX: Final = 64


def _decode_key(row_key: bytes) -> Any:
    return read_key(key_of(row_key))


def _is_event_for_key(encoded_key: bytes, event: StreamEvent) -> bool:
    return key_of(event.key) == encoded_key


def _encode_pair(codec: Codec, item: tuple[Key, Any]) -> tuple[bytes, SoughtValue]:
    if isinstance(item, (str, bytes, int)):
        raise TypeError(f"put_many takes pairs of a key and a value, not {item!r}")
    key, value = item
    return encode_key(key), SoughtValue(codec, value, normal=True)


class _Values(PagedIterator[Any]):
    """Iterates over the values of one key."""

    __slots__ = ("_after", "_decode", "_encoded_key", "_has_more", "_source")

    def __init__(
        self,
        port: ClientPort,
        ref: Reference,
        encoded_key: bytes,
        read: ReadLevel,
        decode: Callable[[bytes], Any],
    ) -> None:
        super().__init__()
        self._decode: Final = decode
        self._source: Final = QuerySource(port, ref, read)
        self._encoded_key: Final = encoded_key
        self._after = b""
        self._has_more = True

    def _row_to_item(self, row: tuple[bytes, bytes]) -> Any:
        return self._decode(row[1])

    async def _fetch_page(self) -> None:
        if not self._has_more:
            raise StopAsyncIteration
        args = [self._encoded_key, self._after, PAGE_ROWS_MAX]
        answer = await self._source.query(QueryOp.VALUES, args, key=self._encoded_key)
        rows, self._has_more = ([], False) if answer is None else decode_page(answer.result)
        self._rows.extend(rows)
        self._after = rows[-1][0] if rows else b""


def _make_event_shape(codec: Codec) -> EventShape:
    return EventShape(
        value=codec.read,
        key=_decode_key,
        kinds={EMPTIED: "emptied"},
        page=QueryOp.PAGE,
        row=lambda key, row: (codec.read(row[U64.size :]), int(U64.unpack_from(row)[0])),
    )


class Multimap(WatchedHandle, Generic[V]):
    """Several values for each key, shared by all clients.

    A key cannot have the same value twice, and its values keep the order in which they were put. Keys and
    values are like those of a map. 1, 1.0 and True are different values; the order of dicts' keys does not
    matter. Putting, finding and removing a value takes the same time whether the key has a million values or
    only a few.

    A multimap has 16 partitions by default. When it is created, ``partitions`` can choose from 1 to 1,024,
    and ``pinned`` chooses a single partition. All values of a key live in the partition that the key's hash
    selects. Calls about one key are linearizable. A call about several keys is atomic within a partition at
    most.

    Other clients may store bytes that are not a valid value. Listings and watches return a
    ``quorate.Unreadable`` in their place.

    In Python, a multimap with ``type=`` normalizes equal values to one form: for example, ``Decimal("1.5")``
    for ``Decimal("1.50")``, 0.0 for -0.0, and UTC for other time zones. An older class or another language
    may have stored another form. So if ``contains`` or ``remove`` does not find the normalized form, it reads
    all values of the key. As a step of a transaction, ``contains`` always does. For the same reason, ``put``
    first reads the key's oldest 100 values.

    Every call waits for the cluster and raises ``QuorateError`` if that fails. While the session lives, a
    write takes effect exactly once, however often the client has to send it. ``read`` sets the consistency
    level of a read; the default is the handle's.

    A key can still get two equal values: if the one in another form is not among its oldest 100, or if
    both are put at once. Rewrite such a key with :meth:`replace_values`.

    <!-- runnable -->
    ```python
    import asyncio, quorate

    async def main():
        async with quorate.connect("quorate://127.0.0.1:7400") as client:
            mail = client.multimap("documented addresses")
            await mail.clear()
            assert await mail.put("ann", "ann@example.org")
            assert await mail.put("ann", "ann@example.com")
            assert not await mail.put("ann", "ann@example.org"), "she has it already"
            assert await mail.get("ann") == ["ann@example.org", "ann@example.com"]
            assert await mail.remove("ann", "ann@example.org")
            assert await mail.replace_values("ann", ["a@example.org"]) == 1
            assert [item async for item in mail.items()] == [("ann", "a@example.org")]
            assert await mail.remove_all("ann") == 1

    asyncio.run(main())  # or trio.run(main)
    ```
    """

    TYPE = MultimapMachine.TYPE
    NAME = MultimapMachine.NAME
    EVENTS = _make_event_shape(PLAIN)
    _shape = staticmethod(_make_event_shape)

    __slots__ = ()

    def __init__(
        self,
        port: ClientPort,
        namespace: str,
        name: str,
        *,
        type: TypeForm[V] = UNTYPED,
        partitions: int | None = None,
        pinned: bool = False,
        read: ReadLevel = LINEARIZABLE,
    ) -> None:
        partition_count, config = choose_partitioning(partitions, pinned, None)
        super().__init__(
            port, namespace, name, partitions=partition_count, config=config, read=read, codec=codec_of(type)
        )

    async def get(self, key: Key, *, read: ReadLevel | None = None) -> list[V]:
        """Returns the values of ``key`` in the order in which they were put, or an empty list. Up to 1,000
        values and 256 KiB are read atomically; for more, see :meth:`values`."""
        if (step := self._port.gathering.step) is not None:
            step.depend_on(partial(_is_event_for_key, encode_key(key)))
        return [value async for value in self.values(key, read=read)]

    def values(self, key: Key, *, read: ReadLevel | None = None) -> AsyncIterator[V]:
        """Iterates with ``async for`` over the values of ``key``, in the order in which they were put. Each
        page of up to 1,000 values and 256 KiB is read atomically. A value that exists during the whole
        iteration is yielded exactly once. A value that is put or removed meanwhile may be missing."""
        return _Values(self._port, self._ref, encode_key(key), read or self._read, self._codec.read)

    async def count(self, key: Key, *, read: ReadLevel | None = None) -> int:
        """Returns how many values ``key`` has."""
        encoded_key = encode_key(key)
        answer = await self._port.query(
            self._ref, QueryOp.COUNT, [encoded_key], key=encoded_key, read=read or self._read
        )
        return 0 if answer is None else int(U64.unpack(answer.result)[0])

    @single_request(READ)
    async def contains(self, key: Key, value: V, *, read: ReadLevel | None = None) -> bool:
        """Returns whether ``key`` has ``value``."""
        encoded_key, sought, level = (
            encode_key(key),
            SoughtValue(self._codec, value, normal=True),
            read or self._read,
        )
        if not self._has_other_encodings(sought):
            return await self._contains(encoded_key, sought.encoded, level)
        # A step has one moment to look at all forms, so it cannot try the usual one first.
        if (step := self._port.gathering.step) is not None:
            step.depend_on(partial(_is_event_for_key, encoded_key))
        elif await self._contains(encoded_key, sought.encoded, level):
            return True
        return await self._find_stored_encoding(encoded_key, sought, level) is not None

    def _has_other_encodings(self, sought: SoughtValue) -> bool:
        """Whether an equal value could be stored in another encoding. Never true without ``type=``: then only
        the order of dict keys can differ, and the state machine ignores that."""
        return self._codec is not PLAIN and sought.has_other_encodings

    async def _find_stored_encoding(
        self, encoded_key: bytes, sought: SoughtValue, level: ReadLevel
    ) -> bytes | None:
        if self._has_other_encodings(sought):
            async for stored in _Values(self._port, self._ref, encoded_key, level, bytes):
                if sought.matches(stored):
                    return bytes(stored)
        return None

    async def _choose_encodings(self, pairs: list[tuple[bytes, SoughtValue]]) -> list[bytes]:
        """Returns the bytes to put for each (key, value) pair. If the key already has an equal value, returns
        that value's stored bytes, so that the state machine recognizes the duplicate."""
        bodies = [sought.encoded for _, sought in pairs]
        by_key: dict[bytes, list[int]] = {}
        for index, (encoded_key, sought) in enumerate(pairs):
            if self._has_other_encodings(sought):
                by_key.setdefault(encoded_key, []).append(index)

        async def match_stored_forms(encoded_key: bytes) -> None:
            answer = await self._port.query(
                self._ref, QueryOp.VALUES, [encoded_key, b"", COMPARED_MAX], key=encoded_key
            )
            if answer is not None and (rows := decode_page(answer.result)[0]):
                forms = {self._codec.canonicalize(stored): stored for _, stored in rows}
                identities = await encode_all(
                    self._port, self._codec.canonicalize, [bodies[at] for at in by_key[encoded_key]]
                )
                for index, identity in zip(by_key[encoded_key], identities, strict=True):
                    bodies[index] = forms.get(identity, bodies[index])

        lookups = [partial(match_stored_forms, data) for data in by_key]

        async def run_lookups() -> None:
            for start in range(0, len(lookups), _CONCURRENT_LOOKUPS_MAX):
                await run_concurrently(lookups[start : start + _CONCURRENT_LOOKUPS_MAX])

        if lookups:
            await call_outside_transaction(self._port, run_lookups)
        return bodies

    async def _contains(self, encoded_key: bytes, body: bytes, level: ReadLevel) -> bool:
        answer = await self._port.query(
            self._ref, QueryOp.CONTAINS, [encoded_key], body, key=encoded_key, read=level
        )
        return answer is not None and answer.code == Code.OK

    @single_request(READ)
    async def contains_key(self, key: Key, *, read: ReadLevel | None = None) -> bool:
        """Returns whether ``key`` has any value."""
        return await self.count(key, read=read) > 0

    @single_request(WRITE)
    async def put(self, key: Key, value: V) -> bool:
        """Adds ``value`` after the other values of ``key``. Returns False if the key already had it; then
        nothing changes."""
        encoded_key, sought = encode_key(key), SoughtValue(self._codec, value, normal=True)
        if self._has_other_encodings(sought):
            async with hold_write_order(self._port, self._ref):
                (body,) = await self._choose_encodings([(encoded_key, sought)])
        else:
            body = sought.encoded
            await wait_for_turn(self._port, self._ref)
        answer = await self._port.command(self._ref, Op.PUT, [encoded_key, len(body)], body, key=encoded_key)
        return bool(U32.unpack(answer.result)[0])

    async def put_many(self, items: Iterable[tuple[Key, V]]) -> int:
        """Puts (key, value) pairs in order, like :meth:`put`, and returns how many were new. The pairs are
        sent in batches. Each batch is one atomic command, and holds up to 160 values and 1 MiB for one
        partition. If the call fails, some batches may have taken effect."""
        if isinstance(items, Mapping):
            raise TypeError("put_many takes pairs of a key and a value, not a dict: pass its items()")
        pairs = await encode_all(self._port, lambda item: _encode_pair(self._codec, item), items)
        keys, values = [key for key, _ in pairs], await self._choose_encodings(pairs)
        put = partial(self._port.command, self._ref, Op.PUT)
        answers = await send_many(self._port, self._ref, put, keys, values)
        return sum([int(U32.unpack(answer.result)[0]) for answer in answers])

    async def remove(self, key: Key, value: V) -> bool:
        """Removes ``value`` from ``key``. Returns False if the key did not have it."""
        encoded_key, sought = encode_key(key), SoughtValue(self._codec, value, normal=True)
        await wait_for_turn(self._port, self._ref)
        return await sought.command(
            self._port,
            lambda form: ([encoded_key], form),
            partial(self._port.command, self._ref, Op.REMOVE, key=encoded_key),
            partial(self._find_stored_encoding, encoded_key, sought, LINEARIZABLE),
        )

    async def remove_all(self, key: Key) -> int:
        """Removes all values of ``key`` at once, and returns how many it had."""
        return await self.replace_values(key, ())

    async def replace_values(self, key: Key, values: Iterable[V]) -> int:
        """Replaces all values of ``key`` with ``values``. Returns the number of values that the key had
        before.

        The replacement is atomic. Raises TooLarge for over 160 values or 1 MiB, and then changes nothing."""
        values = check_collection(values, "replace_values", "values")
        encoded_key, encoded = (
            encode_key(key),
            await encode_all(self._port, self._codec.encode_normal, values),
        )
        sizes = [len(value) for value in encoded]
        if len(sizes) > PUT_MANY_MAX or sum(sizes) > VALUE_BYTES_MAX:
            raise TooLarge(
                f"replace_values got {len(sizes):,} values of {sum(sizes):,} bytes; at most {PUT_MANY_MAX} "
                f"values and {VALUE_BYTES_MAX:,} bytes are allowed: add the others with put_many"
            )
        await wait_for_turn(self._port, self._ref)
        answer = await self._port.command(
            self._ref, Op.REPLACE, [encoded_key, *sizes], b"".join(encoded), key=encoded_key
        )
        return int(U64.unpack(answer.result)[0])

    async def size(self, *, read: ReadLevel | None = None) -> int:
        """Returns the number of all values. The partitions are counted separately, not atomically."""
        return (await self._count_values_and_keys(read))[0]

    async def key_count(self, *, read: ReadLevel | None = None) -> int:
        """Returns the number of keys that have values. The partitions are counted separately, not
        atomically."""
        return (await self._count_values_and_keys(read))[1]

    async def _count_values_and_keys(self, read: ReadLevel | None) -> tuple[int, int]:
        partition_sizes = await query_all(self._port, self._ref, QueryOp.SIZE, read or self._read)
        values, keys = (
            sum([int(U64.unpack_from(one, at)[0]) for one in partition_sizes]) for at in (0, U64.size)
        )
        return values, keys

    async def clear(self) -> None:
        """Removes all values of all keys. The partitions are cleared separately, not atomically."""
        await wait_for_turn(self._port, self._ref)
        await clear_partitions(self._port, self._ref, Op.CLEAR)

    def items(self, *, read: ReadLevel | None = None) -> AsyncIterator[tuple[Key, V]]:
        """Iterates with ``async for`` over (key, value) pairs. The values of one key are yielded
        consecutively, in their order. The keys come in no particular order. The pairs are read in pages, as
        by :meth:`values`."""
        return PartitionScan(
            self._port,
            self._ref,
            QueryOp.PAGE,
            lambda place, row: (_decode_key(place), self._codec.read(row[U64.size :])),
            values=True,
            read=read or self._read,
        )

    def keys(self, *, read: ReadLevel | None = None) -> AsyncIterator[Key]:
        """Iterates with ``async for`` over the keys that have values, each once, in no particular order."""
        return PartitionScan(
            self._port,
            self._ref,
            QueryOp.KEYS,
            lambda place, _: _decode_key(place),
            values=False,
            read=read or self._read,
        )

    def watch(
        self,
        key: Key | None = None,
        *,
        prefix: str | bytes | None = None,
        position: Position | None = None,
        initial: bool = False,
        previous: bool = True,
        progress: bool = False,
        buffer_bytes: int = BUFFER_BYTES,
    ) -> Watch[V]:
        """Watches the changes from now on: ``async with multimap.watch() as events``. Their kinds are:

        - ``put``: the key has one more value, ``event.value``.
        - ``removed``: the key has lost a value, ``event.previous``.
        - ``emptied``: all values of the key were removed at once.
        - ``cleared``: all values of the partition were removed at once.

        The options are those of :meth:`Map.watch`. Without ``previous``, events do not say which value was
        removed.
        """
        if key is not None and prefix is not None:
            raise ValueError("a watch takes a key or a prefix, not both")
        encoded_prefix = None if prefix is None else encode_place_prefix(encode_key(prefix))
        return self._watch(
            prefix=encoded_prefix if key is None else encode_place(encode_key(key)),
            position=position,
            initial=initial,
            previous=previous,
            progress=progress,
            buffer_bytes=buffer_bytes,
        )


publish(Multimap)

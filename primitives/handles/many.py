"""Client calls about many entries, split into pages and commands of limited size."""

from __future__ import annotations

from bisect import insort
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import islice
from typing import Any, Final, TypeVar

import anyio
import anyio.lowlevel

from quorate.primitives.errors import Unavailable
from quorate.primitives.handles.gathering import check_whole, in_several_queries
from quorate.primitives.handles.handle import ClientPort, ReadLevel, together
from quorate.primitives.handles.items import Paged, Turns
from quorate.primitives.handles.reference import Reference
from quorate.primitives.wire.limits import ARGUMENT_BYTES_MAX, PAGE_ROWS_MAX, PUT_MANY_MAX, VALUE_BYTES_MAX
from quorate.primitives.wire.pages import decode_page, decode_series
from quorate.primitives.wire.records import Answer

T = TypeVar("T")

PARTITIONS_AT_ONCE: Final = 16
_KEYS_BYTES_MAX: Final = ARGUMENT_BYTES_MAX - 64
_KEY_OVERHEAD_BYTES: Final = 8
"""The most that a key adds to the arguments besides its own bytes: its head, and a value's length."""
_VALUES_A_LOOK: Final = 16
_ENCODING_SECONDS: Final = 0.02


async def encode_all(port: ClientPort, encode: Callable[[Any], T], values: Iterable[Any]) -> list[T]:
    """Encodes many values. Typed ones take long, so it lets the client renew its leases in between."""
    encoded: list[T] = []
    due = 0.0
    for value in values if isinstance(values, Iterator) else list(values):
        encoded.append(encode(value))
        if not len(encoded) % _VALUES_A_LOOK and port.gathering.step is None:
            now = port.clock_seconds()
            if due and now >= due:
                await anyio.lowlevel.checkpoint()
            if now >= due:
                due = port.clock_seconds() + _ENCODING_SECONDS
    return encoded


class Walk(Paged[T]):
    """Iterates over the rows of all partitions, page by page, with the query ``op`` and its arguments
    ``[after, rows, values]``. ``made`` turns a row's key and content into an item. ``after`` is the start in
    the first partition, and ``most`` limits the number of items. ``given`` are arguments before these.
    """

    __slots__ = (
        "_after",
        "_are_small",
        "_given",
        "_left",
        "_made",
        "_op",
        "_partitions",
        "_port",
        "_read",
        "_ref",
        "_values",
    )

    def __init__(
        self,
        port: ClientPort,
        ref: Reference,
        op: int,
        made: Callable[[bytes, bytes], T],
        *,
        values: bool,
        read: ReadLevel,
        after: bytes = b"",
        most: int | None = None,
        given: tuple[Any, ...] = (),
    ) -> None:
        super().__init__()
        self._port: Final = port
        self._ref: Final = ref
        self._op: Final = op
        self._made: Final = made
        self._values: Final = values
        self._read: Final = read
        self._partitions: deque[int] | None = None
        """The partitions not read to their end yet, the current one first; None before the first step."""
        self._after = after
        self._are_small = False
        """Whether the last partition had a single page. Then the next ones are read together."""
        self._left: int | None = most
        self._given: Final = given

    def _item(self, row: tuple[bytes, bytes]) -> T:
        if self._left is not None:
            self._left -= 1
        return self._made(*row)

    async def _turn(self) -> None:
        if self._left == 0:
            raise StopAsyncIteration
        partitions = self._partitions
        if partitions is None:
            number = await self._port.partitions(self._ref)
            partitions = self._partitions = deque(range(0 if number is None else max(1, number)))
        if not partitions:
            raise StopAsyncIteration
        rows_max = PAGE_ROWS_MAX if self._left is None else min(PAGE_ROWS_MAX, self._left)
        args = [*self._given, self._after, rows_max, self._values]
        numbers = list(islice(partitions, PARTITIONS_AT_ONCE if self._are_small else 1))
        for answer in await together([partial(self._ask, number, args) for number in numbers]):
            rows, more = ([], False) if answer is None else decode_page(answer.result)
            self._rows.extend(rows if self._left is None else rows[: self._left - len(self._rows)])
            self._are_small = not more and not self._after
            if more:
                self._after = rows[-1][0]
                return  # The following partitions are read again in their turn.
            self._after = b""
            partitions.popleft()

    async def _ask(self, partition: int, args: list[Any]) -> Answer | None:
        return await self._port.query(self._ref, self._op, args, partition=partition, read=self._read)


class Merge(AsyncIterator[T]):
    """Iterates over the rows of all partitions in one order, that of their keys, or backwards.

    The query ``op`` answers a page of a partition in that order, for ``[after, rows, descending]``. The first
    pages are read concurrently, and each later one when the previous one is used up. Otherwise like
    :class:`Walk`.
    """

    __slots__ = (
        "_descending",
        "_heads",
        "_left",
        "_made",
        "_op",
        "_pages",
        "_port",
        "_read",
        "_ref",
        "_turning",
    )

    def __init__(
        self,
        port: ClientPort,
        ref: Reference,
        op: int,
        made: Callable[[bytes, bytes], T],
        *,
        descending: bool,
        read: ReadLevel,
        most: int | None = None,
    ) -> None:
        self._port: Final = port
        self._ref: Final = ref
        self._op: Final = op
        self._made: Final = made
        self._descending: Final = descending
        self._read: Final = read
        self._pages: dict[int, tuple[deque[tuple[bytes, bytes]], bool]] | None = None
        """By partition: the rows read and not yet returned, and whether more follow them. None before the
        first step."""
        self._heads: Final[list[tuple[bytes, int]]] = []
        """The next key of each partition that has one, with the partition; sorted."""
        self._left: int | None = most
        self._turning: Final = Turns()

    async def __anext__(self) -> T:
        while (found := self._next()) is None:
            async with self._turning:
                if self._next() is None:  # Else another task has read the page.
                    await self._turn()
        partition, rows = found
        del self._heads[-1 if self._descending else 0]
        row = rows.popleft()
        if rows:
            insort(self._heads, (rows[0][0], partition))
        if self._left is not None:
            self._left -= 1
        return self._made(*row)

    def _next(self) -> tuple[int, deque[tuple[bytes, bytes]]] | None:
        """The partition of the next row, and its rows; None if a page has to be read first."""
        if self._left == 0:
            raise StopAsyncIteration
        if self._pages is None:
            return None
        if not self._heads:
            raise StopAsyncIteration
        partition = self._heads[-1 if self._descending else 0][1]
        rows, more = self._pages[partition]
        return None if len(rows) == 1 and more and self._left != 1 else (partition, rows)

    async def _turn(self) -> None:
        """Reads the first pages, or the one after the last row of a partition. Changes nothing before, so
        that a call that fails can be repeated."""
        if self._pages is None:
            pages = await everywhere(self._port, self._ref, lambda partition: self._page(partition, b""))
            self._pages = dict(enumerate(pages))
            self._heads.extend(sorted((rows[0][0], at) for at, (rows, _) in self._pages.items() if rows))
            return
        key, partition = self._heads[-1 if self._descending else 0]
        rows, _ = self._pages[partition]
        following, more = await self._page(partition, key)
        rows.extend(following)
        self._pages[partition] = (rows, more)

    async def _page(self, partition: int, after: bytes) -> tuple[deque[tuple[bytes, bytes]], bool]:
        rows_max = PAGE_ROWS_MAX if self._left is None else min(PAGE_ROWS_MAX, self._left)
        args = [after, rows_max, self._descending]
        answer = await self._port.query(self._ref, self._op, args, partition=partition, read=self._read)
        rows, more = ([], False) if answer is None else decode_page(answer.result)
        return deque(rows), more


def several(given: Iterable[T], call: str, noun: str) -> Iterable[T]:
    """Returns ``given``, the argument of ``call``. Raises TypeError if it is a single value, such as a text,
    which Python would take apart. A dict is a single one among "values"; elsewhere it means its keys."""
    if isinstance(given, (str, bytes, bytearray)) or (noun == "values" and isinstance(given, Mapping)):
        raise TypeError(f"{call} takes several {noun}, such as a list, not a single {type(given).__name__}")
    return given


def fitting(sizes: Sequence[int], bytes_max: int) -> int:
    """Returns how many of the first ``sizes`` add up to at most ``bytes_max``; at least one."""
    total = 0
    for count, size in enumerate(sizes):
        total += size
        if count and total > bytes_max:
            return count
    return len(sizes)


def in_commands(port: ClientPort, values: list[bytes], count_max: int) -> Iterator[list[bytes]]:
    """Splits values into parts that fit into one command each. In a transaction there must be only one."""
    start = 0
    while start < len(values):
        part = values[start : start + count_max]
        part = part[: fitting([len(value) for value in part], VALUE_BYTES_MAX)]
        check_whole(port, len(part), len(values))
        yield part
        start += len(part)


def head(keys: Iterable[bytes]) -> int:
    """Returns how many of the first ``keys`` fit into the arguments of one request."""
    return fitting([len(key) + _KEY_OVERHEAD_BYTES for key in keys], _KEYS_BYTES_MAX)


async def partition_of(port: ClientPort, ref: Reference, key: bytes) -> int:
    """Returns the partition that holds a key. Creates the primitive if it does not exist."""
    spread = await port.spread(ref, [key], create=True)
    if not spread:
        raise Unavailable("where the key is kept is not known yet")
    return spread[0][0]


async def everywhere(port: ClientPort, ref: Reference, call: Callable[[int], Awaitable[T]]) -> list[T]:
    """Calls ``call`` for all partitions concurrently and returns the results; none if the primitive does not
    exist."""
    partitions = await port.partitions(ref)
    if partitions is None:
        return []
    return await together([partial(call, number) for number in range(max(1, partitions))])


async def query_all(port: ClientPort, ref: Reference, op: int, read: ReadLevel) -> list[bytes]:
    """Returns each partition's result of the query ``op``, which has no arguments."""
    answers = await everywhere(port, ref, lambda at: port.query(ref, op, [], partition=at, read=read))
    return [answer.result for answer in answers if answer is not None]


async def fetch_many(
    port: ClientPort, ref: Reference, op: int, keys: Sequence[bytes], read: ReadLevel
) -> list[bytes | None]:
    """Returns the content of each key, or None. Sends the query ``op``, which takes keys and answers a
    series, to all partitions concurrently."""
    contents: list[bytes | None] = [None] * len(keys)

    async def fetch(partition: int, positions: list[int]) -> None:
        start = 0
        while start < len(positions):
            page = positions[start : start + PAGE_ROWS_MAX]
            args = [keys[at] for at in page[: head(keys[at] for at in page)]]
            if not start and len(args) < len(positions):
                in_several_queries(port)
            answer = await port.query(ref, op, args, partition=partition, read=read)
            if answer is None:
                return
            series = decode_series(answer.result)
            for at, content in zip(page, series, strict=False):
                contents[at] = content
            start += len(series)

    spread = await port.spread(ref, keys) if keys else None
    await together([partial(fetch, *part) for part in spread or ()])
    return contents


async def send_many(
    port: ClientPort,
    ref: Reference,
    op: int,
    keys: Sequence[bytes],
    values: Sequence[bytes],
    *,
    first: int | None = None,
) -> list[Answer]:
    """Executes the command ``op`` with ``[first, key, length, ...]`` and the values as body, as often as
    needed: one command after the other in a partition, all partitions concurrently. With ``first`` None, the
    arguments begin with a key. Returns the answers."""
    answers: list[Answer] = []

    async def send(partition: int, positions: list[int]) -> None:
        start = 0
        while start < len(positions):
            page = positions[start : start + PUT_MANY_MAX]
            page = page[: head(keys[at] for at in page)]
            page = page[: fitting([len(values[at]) for at in page], VALUE_BYTES_MAX)]
            check_whole(port, len(page), len(positions))
            args: list[Any] = [] if first is None else [first]
            for at in page:
                args += (keys[at], len(values[at]))
            body = b"".join(values[at] for at in page)
            answers.append(await port.command(ref, op, args, body, partition=partition))
            start += len(page)

    spread = await port.spread(ref, keys, create=True) if keys else None
    await together([partial(send, *part) for part in spread or ()])
    return answers

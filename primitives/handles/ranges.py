"""Client calls that depend on the key order of a sorted map or set: finding neighbours, reading ranges in
pages, and generating keys.

Keys are spread over partitions by their hash. So every call that depends on the order asks all partitions,
and merges their answers. With one partition, as is the default, that is a single request.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from functools import partial
from math import isqrt
from operator import itemgetter
from typing import Any, Final, Generic, TypeVar

from quorate.primitives.errors import Code, Compacted, Deleted, TooLarge
from quorate.primitives.handles.gathering import GatheredStep
from quorate.primitives.handles.handle import LINEARIZABLE, ClientPort, ReadLevel
from quorate.primitives.handles.items import PagedIterator, TurnLock
from quorate.primitives.handles.many import QuerySource, call_all_partitions, partition_of, retry_if_recreated
from quorate.primitives.handles.reference import Reference
from quorate.primitives.handles.watch import StreamEvent
from quorate.primitives.public import publish
from quorate.primitives.replicated.sorted_entries import PREFIX_BYTES_MAX, Op, QueryOp, build_numbered_key
from quorate.primitives.wire.codec import Key, decode_key, encode_key
from quorate.primitives.wire.events import EventKind
from quorate.primitives.wire.limits import PAGE_ROWS_MAX
from quorate.primitives.wire.pages import decode_page
from quorate.primitives.wire.position import Position
from quorate.primitives.wire.records import U64, Answer
from quorate.primitives.wire.together import format_name

T = TypeVar("T")
Row = tuple[bytes, bytes]
"""An encoded key, and the entry's content."""


@dataclass(frozen=True, slots=True)
class Page(Generic[T]):
    """One page of a range's entries, in order, as they were at one position."""

    items: tuple[T, ...]
    """Keys with their values, or elements. There may be none."""
    position: Position
    """The position at which the page was read. The page includes all changes up to this position, and none
    after it. Pass the position to ``watch`` to follow later changes."""


_EMPTY: Final = ("", b"")


@dataclass(frozen=True, slots=True)
class Bounds:
    """A range of encoded keys, from ``start`` up to but excluding ``end``. An empty key means no bound."""

    start: bytes = b""
    end: bytes = b""

    @classmethod
    def between(cls, start: Key | None, end: Key | None) -> Bounds:
        """Returns the range from the key ``start`` up to but excluding the key ``end``. None means no
        bound."""
        return cls(*(b"" if key is None else encode_key(key) for key in (start, end)))

    @classmethod
    def from_options(cls, start: Key | None, end: Key | None, prefix: str | bytes | None) -> Bounds:
        """Returns the bounds of a range, or of a prefix. Raises ValueError if both are given."""
        if prefix is None:
            return cls.between(start, end)
        if start is not None or end is not None:
            raise ValueError("a range has a prefix or bounds, not both")
        return cls.with_prefix(prefix)

    @classmethod
    def for_removal(cls, start: Key | None, end: Key | None, prefix: str | bytes | None) -> Bounds:
        """Returns the bounds of a range or a prefix to remove. Raises ValueError if the arguments are missing
        or empty, because the call would then remove everything."""
        if start is None and end is None and prefix is None:
            raise ValueError("name a range or a prefix; clear() removes everything")
        if prefix in _EMPTY or (start in _EMPTY and end is None):
            what = "prefix" if start is None else "start"
            raise ValueError(f"the {what} is empty, which means all texts; clear() removes everything")
        return cls.from_options(start, end, prefix)

    @classmethod
    def with_prefix(cls, prefix: str | bytes) -> Bounds:
        """Returns the range of all keys that begin with ``prefix``. It contains only keys of the same type
        (``str`` or ``bytes``)."""
        data = _encode_prefix(prefix)
        stem = data.rstrip(b"\xff")
        return cls(data, stem[:-1] + bytes((stem[-1] + 1,)))

    @classmethod
    def beside(cls, key: Key, *, below: bool, inclusive: bool) -> Bounds:
        """Returns the range of keys below ``key``, or above it. With ``inclusive``, the range includes the
        key itself."""
        data = encode_key(key)
        if below:
            return cls(b"", _key_after(data) if inclusive else data)
        return cls(data if inclusive else _key_after(data), b"")

    def contains(self, key: bytes) -> bool:
        """Whether an encoded key is in the range."""
        return self.start <= key and (not self.end or key < self.end)

    def describe(self) -> str:
        """Describes the range by its first key, for messages. The end is left out, because the end of a
        prefix range is not a valid key."""
        return f"from {decode_key(self.start)!r}" if self.start else "from the first key"


def _key_after(key: bytes) -> bytes:
    """The first key after ``key``."""
    return key + b"\x00"


def _encode_prefix(prefix: str | bytes) -> bytes:
    if not isinstance(prefix, str | bytes):
        raise TypeError(f"a prefix is str or bytes, not {type(prefix).__name__}")
    return encode_key(prefix)


def check_missing_revision(ref: Reference, revision: int | None) -> None:
    """Call this if a key space does not exist. Raises Compacted if the read asked for a specific revision.
    Returning an empty result would wrongly claim that the key space had no entries at that revision."""
    if revision:
        raise Compacted(
            f"revision {revision} of {format_name(ref.name)} is gone: the key space does not exist, since it"
            " was deleted or is newer than the backup that was restored; read everything again"
        )


class Ranges(AsyncIterator[Page[T]]):
    """Iterates over the pages of a range. Each page merges the rows of all partitions. ``make_item`` converts
    a row to an item.

    Each page is a new read that starts where the previous page ended. If a partition has sent only some of
    its entries, the merged page ends at or before the last key from that partition.

    ``revision`` is for types that keep earlier revisions and have only one partition. All pages then show
    that revision. 0 means the revision that is current at the first read.
    """

    __slots__ = (
        "_bounds",
        "_has_begun",
        "_make_item",
        "_page_lock",
        "_remaining",
        "_reverse",
        "_revision",
        "_source",
        "_values",
    )

    def __init__(
        self,
        port: ClientPort,
        ref: Reference,
        make_item: Callable[[bytes, bytes], T],
        bounds: Bounds,
        *,
        values: bool,
        limit: int | None,
        reverse: bool,
        read: ReadLevel,
        revision: int | None = None,
    ) -> None:
        if limit is not None and type(limit) is not int:
            raise TypeError(f"limit is an int, not {type(limit).__name__}")
        if limit is not None and limit < 0:
            raise ValueError(f"limit is a number from 0, not {limit}")
        self._source: Final = QuerySource(port, ref, read)
        self._make_item: Final = make_item
        self._values: Final = values
        self._reverse: Final = reverse
        self._remaining = limit
        self._bounds: Bounds | None = bounds
        """The unread part of the range; None once everything is read."""
        self._revision = revision
        self._has_begun = False
        self._page_lock: Final = TurnLock()

    async def __anext__(self) -> Page[T]:
        """Reads the next page."""
        async with self._page_lock:
            page = await self._read_page()
            while not page.items and self._bounds is not None and self._remaining != 0:
                page = await self._read_page()
            return page

    async def _read_page(self) -> Page[T]:
        bounds = self._bounds
        if bounds is None or self._remaining == 0:
            raise StopAsyncIteration
        source = self._source
        # A stale partition count is harmless: it only changes the size of the page.
        partition_count = (
            source.partitions if self._has_begun else await source.port.partitions(source.ref) or 1
        )
        wanted = PAGE_ROWS_MAX if self._remaining is None else min(PAGE_ROWS_MAX, self._remaining)
        # Each partition holds about the same share of the page. Asking for a few extra rows often saves
        # another page.
        share = wanted // partition_count
        rows_max = min(wanted, share + isqrt(share) + 3)
        args = [bounds.start, bounds.end, rows_max, self._values, self._reverse]
        if self._revision is not None:
            args.append(self._revision)
        all_answers = await source.query_all(QueryOp.RANGE, args)
        answers = [answer for answer in all_answers if answer is not None]
        current_position = (
            await source.port.position(source.ref) if all_answers and all(all_answers) else None
        )
        if current_position is None:
            if self._has_begun:
                raise Deleted(f"{format_name(source.ref.name)} was deleted while a range of it was read")
            check_missing_revision(source.ref, self._revision)
            raise StopAsyncIteration
        self._has_begun = True
        if self._revision == 0:
            self._revision = answers[0].revision
        rows, self._bounds = _merge_pages(answers, bounds, wanted, reverse=self._reverse)
        if self._revision is not None and rows and not rows[-1][1]:
            rows.pop()  # This row is not an entry: it only marks where the next page begins.
        if self._remaining is not None:
            self._remaining -= len(rows)
        revisions = [answer.revision for answer in answers] if self._revision is None else [self._revision]
        position = Position.at(current_position.cluster, current_position.primitive, revisions)
        return Page(tuple([self._make_item(*row) for row in rows]), position)


def _merge_pages(
    answers: list[Answer], bounds: Bounds, rows_max: int, *, reverse: bool
) -> tuple[list[Row], Bounds | None]:
    """Merges the partitions' pages into one page. Returns the page's rows, and the part of the range that is
    still unread. That part is None if the range is exhausted."""
    rows: list[Row] = []
    ends: list[bytes] = []
    for answer in answers:
        page_rows, more = decode_page(answer.result)
        rows += page_rows
        if more:
            ends.append(page_rows[-1][0])
    if len(answers) > 1:
        rows.sort(key=itemgetter(0), reverse=reverse)
    if len(rows) > rows_max:
        ends.append(rows[rows_max - 1][0])
    if not ends:
        return rows, None
    if reverse:
        last = max(ends)
        return [row for row in rows if row[0] >= last], Bounds(bounds.start, last)
    last = min(ends)
    return [row for row in rows if row[0] <= last], Bounds(_key_after(last), bounds.end)


class Items(PagedIterator[T]):
    """Iterates over the items of :class:`Ranges`."""

    __slots__ = ("_pages",)

    def __init__(self, pages: Ranges[T]) -> None:
        super().__init__()
        self._pages: Final = pages

    async def _fetch_page(self) -> None:
        self._rows.extend((await anext(self._pages)).items)


async def count_as_step(port: ClientPort, ref: Reference, bounds: Bounds, step: GatheredStep) -> int:
    """Counts the entries of a range as a step of a transaction. Each partition is read separately."""

    def affects_count(event: StreamEvent) -> bool:
        return bounds.contains(event.key) and (event.kind != EventKind.PUT or event.previous is None)

    async def count(partition: int) -> int:
        total, start = 0, bounds.start
        while True:
            args = [start, bounds.end, PAGE_ROWS_MAX, False, False]
            answer = await port.query(ref, QueryOp.RANGE, args, partition=partition)
            rows, more = ([], False) if answer is None else decode_page(answer.result)
            total += len(rows)
            if not more:
                return total
            start = _key_after(rows[-1][0])

    step.depend_on(affects_count)
    return sum(await call_all_partitions(port, ref, count))


async def find_end(
    port: ClientPort, ref: Reference, bounds: Bounds, *, last: bool, values: bool, read: ReadLevel
) -> Row | None:
    """Returns the first or the last entry of a range, or None."""
    ends = await _find_partition_ends(port, ref, bounds, last=last, values=values, read=read)
    return ends[0][1] if ends else None


async def _find_partition_ends(
    port: ClientPort, ref: Reference, bounds: Bounds, *, last: bool, values: bool, read: ReadLevel
) -> list[tuple[int, Row]]:
    """Returns the first (or last) entry of each non-empty partition, with its partition. The list is sorted
    so that the overall first (or last) entry comes first."""
    args = [bounds.start, bounds.end, 1, values, last]
    answers = await call_all_partitions(
        port, ref, lambda partition: port.query(ref, QueryOp.RANGE, args, partition=partition, read=read)
    )
    pages = [(at, decode_page(answer.result)[0]) for at, answer in enumerate(answers) if answer is not None]
    return sorted([(at, rows[0]) for at, rows in pages if rows], key=lambda end: end[1][0], reverse=last)


async def pop_end(port: ClientPort, ref: Reference, *, last: bool) -> Row | None:
    """Removes the first or the last entry and returns it, or None.

    With several partitions, this first reads the first (or last) entry of each partition. It then pops from
    the partition with the best entry, but only an entry that beats those read from the other partitions. If
    other clients have removed all such entries in the meantime, it starts over.
    """
    return await retry_if_recreated(ref, partial(_pop_end, port, ref, last=last))


async def _pop_end(port: ClientPort, ref: Reference, *, last: bool) -> Row | None:
    while True:
        partitions = await port.partitions(ref)
        if partitions is None:
            return None
        partition, bounds = 0, Bounds()
        if partitions:
            ends = await _find_partition_ends(port, ref, bounds, last=last, values=False, read=LINEARIZABLE)
            if not ends:
                return None
            partition = ends[0][0]
            if len(ends) > 1:
                runner_up_key = ends[1][1][0]
                bounds = Bounds(runner_up_key, b"") if last else Bounds(b"", runner_up_key)
        answer = await port.command(ref, Op.POP, [bounds.start, bounds.end, last], partition=partition)
        if answer.code == Code.OK:
            return decode_page(answer.result)[0][0]
        if not partitions and not answer.result:
            return None


async def append(
    port: ClientPort,
    ref: Reference,
    prefix: str | bytes,
    more: list[Any],
    body: bytes = b"",
    *,
    deferred: bool = False,
) -> bytes:
    """Sets an entry with a generated key, and returns the key. ``more`` are the command's arguments after the
    prefix and the number.

    The key consists of the prefix and a sequence number. A pinned primitive assigns the number and sets the
    entry in one command. A partitioned primitive needs two: the prefix's partition assigns the number, and
    the new key's partition sets the entry."""
    data = _encode_prefix(prefix)
    if len(data) > PREFIX_BYTES_MAX + 1:
        raise TooLarge(f"a prefix of {len(data) - 1} bytes; at most {PREFIX_BYTES_MAX} are allowed")

    async def work() -> bytes:
        prefix_partition = await partition_of(port, ref, data)
        is_pinned = not await port.partitions(ref)
        while True:
            number, partition = 0, prefix_partition
            if not is_pinned:
                number_answer = await port.command(ref, Op.NUMBER, [], partition=prefix_partition)
                number = int(U64.unpack(number_answer.result)[0])
                partition = await partition_of(port, ref, build_numbered_key(data, number))
            answer = await port.command(
                ref, Op.APPEND, [data, number, *more], body, partition=partition, deferred=deferred
            )
            if answer.code == Code.OK:
                return answer.result

    return await retry_if_recreated(ref, work)


publish(Page)

"""Client calls that read the entries of an etcd key space."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Final, TypeVar

import anyio

from quorate.primitives.errors import CommandRefused, Compacted, TooLarge, Unavailable
from quorate.primitives.handles.handle import ClientPort, ReadLevel
from quorate.primitives.handles.items import PagedIterator
from quorate.primitives.handles.reference import Reference
from quorate.primitives.replicated.versions import decode_range
from quorate.primitives.types.etcd.handle_counts import RangeCountCache
from quorate.primitives.types.etcd.machine import Op, QueryOp
from quorate.primitives.types.etcd.machine_revisions import FIRST_REVISION
from quorate.primitives.types.etcd.wire import (
    HEAD,
    EtcdEntry,
    EtcdFlag,
    EtcdPage,
    EtcdRange,
    Refusal,
    decode_page,
    encode_keys,
    encode_range,
    next_page_request,
)
from quorate.primitives.wire.limits import PAGE_ROWS_MAX
from quorate.primitives.wire.pages import decode_page as decode_rows
from quorate.primitives.wire.records import U64, Answer

T = TypeVar("T")
Query = Callable[[int, list[Any], bytes], Awaitable[Answer | None]]
"""Sends a query to a key space, given operation, arguments and body. Returns None if the key space does not
exist."""
Command = Callable[[int, list[Any], bytes], Awaitable[Answer]]
"""Sends a command to a key space, given operation, arguments and body."""
EntriesCallback = Callable[[Sequence[EtcdEntry]], object]
"""A callback that receives the entries of a range, page by page."""

PAGE_ENTRIES: Final = 2000
"""The maximum number of entries in one answer, so that a query does not block the node for long."""
HOLD_S: Final = 1.0
"""The interval, in seconds, at which a long read sends HOLD. That command protects the read's revision from
compaction."""
ENTRY_BYTES: Final = 200
"""The estimated memory of an entry, without its key and value."""
ATTEMPTS_MAX: Final = 5
"""The maximum number of attempts for a read at the current revision. An attempt fails if a compaction removes
its revision during the read."""
_KEPT_QUERY_OPS: Final = {
    QueryOp.RANGE: QueryOp.RANGE_KEPT,
    QueryOp.COUNT: QueryOp.COUNT_KEPT,
    QueryOp.AT: QueryOp.AT_KEPT,
}
_EMPTY_PAGE: Final = EtcdPage((), 0, True, b"")


async def send_query(
    port: ClientPort,
    ref: Reference,
    op: int,
    args: list[Any],
    body: bytes = b"",
    *,
    read: ReadLevel | None = None,
) -> Answer | None:
    """Like ``ClientPort.query``, but raises Compacted for a revision that can no longer be read."""
    try:
        return await port.query(ref, op, args, body, read=read)
    except CommandRefused as refused:
        if str(refused) == Refusal.COMPACTED:
            raise Compacted(Refusal.COMPACTED) from refused
        raise


async def read_page(
    port: ClientPort, ref: Reference, request: EtcdRange, read: ReadLevel | None
) -> tuple[int, EtcdPage] | None:
    """Returns the current revision and the first page of a range, or None if the key space does not exist."""
    answer = await send_query(port, ref, QueryOp.RANGE, [], encode_range(request), read=read)
    if answer is None:
        return None
    return int(U64.unpack_from(answer.result)[0]), decode_page(answer.result, U64.size)


class RangeReader:
    """Performs one logical read, which may take many queries. If the read's revision is compacted meanwhile,
    the read can continue for as long as the cluster still keeps that revision; see ``machine_revisions.py``.
    After that, the methods raise Compacted and set :attr:`is_overtaken`."""

    __slots__ = (
        "_bytes",
        "_bytes_max",
        "_command",
        "_counts",
        "_is_compacted",
        "_last_hold_s",
        "_query",
        "is_overtaken",
    )

    def __init__(
        self,
        query: Query,
        command: Command | None = None,
        *,
        counts: RangeCountCache | None = None,
        bytes_max: int = 0,
    ) -> None:
        """``query`` sends a query, as :func:`send_query` does. If ``command`` is given, a long read uses it
        to protect its revision from compaction. ``counts`` is a cache that avoids counting the same entries
        again. The read raises TooLarge if its entries exceed ``bytes_max``; 0 means no limit."""
        self._query: Final = query
        self._command = command
        self._counts: Final = counts
        self._bytes_max: Final = bytes_max
        self._bytes = 0
        self._last_hold_s = 0.0 if command is None else anyio.current_time()
        self._is_compacted = False
        self.is_overtaken = False
        """Whether the read's revision was removed during the read, for example by a compaction."""

    async def ask(self, op: int, args: list[Any], body: bytes, kept_revision: int = 0) -> Answer | None:
        """Sends a RANGE, COUNT or AT query. If the query continues a read, ``kept_revision`` is that read's
        revision, which may have been compacted since. It is 0 for a new read."""
        if not kept_revision:
            return await self._query(op, args, body)
        try:
            await self._renew_hold(kept_revision)
            if not self._is_compacted:
                try:
                    return await self._query(op, args, body)
                except Compacted:
                    self._is_compacted = True
            return await self._query(_KEPT_QUERY_OPS[op], args, body)
        except Compacted as error:
            raise self.mark_overtaken() from error

    def mark_overtaken(self) -> Compacted:
        """Records that the read's revision no longer exists, and returns the Compacted error to raise."""
        self.is_overtaken = True
        return Compacted(Refusal.COMPACTED)

    async def _renew_hold(self, revision: int) -> None:
        if self._command is None or anyio.current_time() < self._last_hold_s + HOLD_S:
            return
        try:
            await self._command(Op.HOLD, [revision], b"")
        except CommandRefused:  # The next query says whether the revision is gone.
            self._command = None
        self._last_hold_s = anyio.current_time()

    def charge_entries(self, entries: Sequence[EtcdEntry]) -> None:
        """Charges ``entries`` to this read's memory limit. Use it for entries that stay in memory until the
        read ends."""
        if self._bytes_max:
            self.charge_bytes(sum([len(entry.key) + len(entry.value) + ENTRY_BYTES for entry in entries]))

    def charge_bytes(self, size: int) -> None:
        """Counts ``size`` bytes against this read's memory limit."""
        self.check_room(size)
        self._bytes += size

    def check_room(self, size: int) -> None:
        """Raises TooLarge if ``size`` more bytes would exceed this read's memory limit."""
        if 0 < self._bytes_max < self._bytes + size:
            raise TooLarge(f"an answer of more than {self._bytes_max} bytes: read it with a limit")

    async def scan(self, request: EtcdRange, on_entries: EntriesCallback) -> None:
        """Passes the entries of a range to ``on_entries``, page by page, without keeping them. The range's
        revision may already be compacted, as long as the cluster still keeps it."""
        pages = PageReader(self, request._replace(flags=request.flags | EtcdFlag.UNCOUNTED), is_kept=True)
        while not pages.is_done:
            on_entries((await pages.next()).entries)

    async def range(self, request: EtcdRange, *, is_kept: bool = False) -> tuple[int, EtcdPage]:
        """Reads a whole range, up to its limit. Returns the current revision, and all entries as one page.
        The page's ``after`` is set only if the limit has cut the range short. With ``is_kept``, even the
        first query accepts a compacted revision that the cluster still keeps."""
        limit, counts = request.limit, self._counts
        lists_all = not request.flags & EtcdFlag.COUNT_ONLY and not any(request[5:])
        counts_later = lists_all and (not limit or (counts is not None and counts.is_likely_cached(request)))
        flags = request.flags | (EtcdFlag.UNCOUNTED if counts_later else 0)
        # One extra entry shows whether the limit cuts the range short.
        pages = PageReader(self, request._replace(limit=limit and limit + 1, flags=flags), is_kept=is_kept)
        first_page = page = await pages.next()
        entries: list[EtcdEntry] = []
        while True:
            self.charge_entries(page.entries)
            entries += page.entries
            if pages.is_done:
                break
            page = await pages.next()
        after = b""
        if 0 < limit < len(entries):
            entries.pop()
            after = entries[-1].key
        if lists_all and not after:
            total = len(entries)
        elif request.flags & EtcdFlag.UNCOUNTED:
            return pages.current_revision, EtcdPage(
                tuple(entries), first_page.total, first_page.is_counted, after
            )
        elif first_page.is_counted and not counts_later:
            total = first_page.total
        else:
            total = await self._count_with_cache(request._replace(revision=pages.revision))
        if counts is not None and lists_all and after:
            counts.record_remainder(request._replace(revision=pages.revision), after, total - len(entries))
        return pages.current_revision, EtcdPage(tuple(entries), total, True, after)

    async def _count_with_cache(self, request: EtcdRange) -> int:
        """Returns the number of entries in a range. If a similar range is cached, it counts only the
        difference."""
        cached = None if self._counts is None else self._counts.find_nearest(request)
        if cached is None:
            return await self.count(request.key, request.range_end, request.revision)
        total, start, end, sign = cached
        return total if start == end else total + sign * await self.count(start, end, request.revision)

    async def count(self, key: bytes, range_end: bytes, revision: int) -> int:
        """Counts the entries of a range at a revision. The revision may be compacted, as long as the cluster
        still keeps it."""
        total = 0
        while key:
            answer = await self.ask(QueryOp.COUNT, [revision], encode_keys(key, range_end), revision)
            if answer is None:
                raise self.mark_overtaken()
            total += int(U64.unpack_from(answer.result)[0])
            key = answer.result[U64.size :]
        return total


class PageReader:
    """Reads a range page by page. All pages show the same revision."""

    __slots__ = ("_kept_revision", "_reading", "_remaining_range", "current_revision", "is_done", "revision")

    def __init__(self, reading: RangeReader, request: EtcdRange, *, is_kept: bool = False) -> None:
        """With ``is_kept``, even the first page may be read at a compacted revision that the cluster still
        keeps."""
        self._reading: Final = reading
        self._remaining_range = request
        """The part of the range that is left to read."""
        self._kept_revision = request.revision if is_kept else 0
        self.is_done = False
        """Whether no page is left."""
        self.current_revision = 0
        """The key space's revision when the first page was read."""
        self.revision = request.revision
        """The revision that the pages show, once the first one was read."""

    async def next(self) -> EtcdPage:
        """Reads the next page. A page may be empty even though more pages follow."""
        request = self._remaining_range
        body = encode_range(request._replace(limit=min(request.limit or PAGE_ENTRIES, PAGE_ENTRIES)))
        answer = await self._reading.ask(QueryOp.RANGE, [], body, self._kept_revision)
        if answer is None and self.current_revision:  # The key space was deleted meanwhile.
            raise self._reading.mark_overtaken()
        page = _EMPTY_PAGE if answer is None else decode_page(answer.result, U64.size)
        if not self.current_revision:
            self.current_revision = (
                FIRST_REVISION if answer is None else int(U64.unpack_from(answer.result)[0])
            )
            self._kept_revision = self.revision = request.revision or self.current_revision
        rest = next_page_request(request, page, self.revision)
        self._remaining_range, self.is_done = rest or request, rest is None
        return page


async def retry_if_compacted(
    new_reader: Callable[[int], RangeReader], read: Callable[[RangeReader], Awaitable[T]]
) -> T:
    """Runs ``read``, and retries it if a compaction removes its revision while it runs. ``new_reader`` gets
    the number of earlier attempts, and creates the :class:`RangeReader` for the next attempt. If the read
    names an explicit revision, the retry raises Compacted."""
    for attempt in range(ATTEMPTS_MAX):
        reading = new_reader(attempt)
        try:
            return await read(reading)
        except Compacted:
            if not reading.is_overtaken:
                raise
    raise Unavailable(f"compactions have overtaken the read {ATTEMPTS_MAX} times: compact less often")


def request_for_removed(event: bytes, flags: int = 0) -> EtcdRange:
    """Builds the request that lists the entries which a range deletion has removed. The request reads the
    range at the revision before the deletion. ``event`` is the value of the ``RANGE_REMOVED`` event."""
    start, end = decode_range(event[HEAD.size :])
    return EtcdRange(start, end or b"\x00", HEAD.unpack_from(event)[0] - 1, flags=flags)


async def read_leases(query: Query) -> list[int]:
    """Returns the ids of all leases."""
    lease_ids: list[int] = []
    last_key, has_more = b"", True
    while has_more:
        answer = await query(QueryOp.LEASES, [last_key, PAGE_ROWS_MAX], b"")
        rows, has_more = ([], False) if answer is None else decode_rows(answer.result)
        lease_ids += [int.from_bytes(lease, "big", signed=True) for lease, _ in rows]
        last_key = rows[-1][0] if rows else b""
    return lease_ids


async def read_lease_keys(query: Query, lease: int) -> list[bytes]:
    """Returns the keys of the entries that are attached to a lease, in order."""
    keys: list[bytes] = []
    has_more = True
    while has_more:
        after = encode_keys(keys[-1] if keys else b"")
        answer = await query(QueryOp.LEASE_KEYS, [lease, PAGE_ROWS_MAX], after)
        rows, has_more = ([], False) if answer is None else decode_rows(answer.result)
        keys += [key for key, _ in rows]
    return keys


class EtcdEntries(PagedIterator[EtcdEntry]):
    """Iterates over the entries of a range, page by page, all as they were at one revision."""

    __slots__ = ("_pages",)

    def __init__(
        self,
        port: ClientPort,
        ref: Reference,
        request: EtcdRange | None,
        read: ReadLevel | None = None,
        *,
        is_kept: bool = False,
    ) -> None:
        """Yields nothing if ``request`` is None. With ``is_kept``, even the first page may be read at a
        compacted revision that the cluster still keeps."""
        super().__init__()
        reading = RangeReader(partial(send_query, port, ref, read=read))
        self._pages: Final = None if request is None else PageReader(reading, request, is_kept=is_kept)

    async def _fetch_page(self) -> None:
        if self._pages is None or self._pages.is_done:
            raise StopAsyncIteration
        self._rows.extend((await self._pages.next()).entries)

"""Reads a list in several queries, while other clients insert and remove elements.

Such changes shift the indexes of later elements, but never reorder them. So a read shows each lasting element
exactly once if its cursor shifts along. The list's history tells by how much.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, TypeVar

from quorate.primitives.errors import Code
from quorate.primitives.handles.items import PagedIterator
from quorate.primitives.handles.many import QuerySource
from quorate.primitives.types.list.machine import INSERTED, QueryOp
from quorate.primitives.types.list.machine_sequence import ITEM_BYTES
from quorate.primitives.wire.events import EventKind
from quorate.primitives.wire.limits import PAGE_ROWS_MAX
from quorate.primitives.wire.pages import decode_page
from quorate.primitives.wire.records import U64, Answer

T = TypeVar("T")
Row = tuple[bytes, bytes]
"""An element's encoded index; and the id of the event that set it, followed by its value."""


def decode_index(data: bytes) -> int:
    """Decodes the index at the start of ``data``."""
    return int(U64.unpack_from(data)[0])


class _Cursor:
    """The boundary between the elements that a read has passed and the rest."""

    __slots__ = ("_overlap", "_source", "index", "revision")

    def __init__(self, source: QuerySource, start: int) -> None:
        self._source: Final = source
        self.index = start
        """The index of the first element that is not passed yet, as of ``revision``."""
        self.revision: int | None = None
        """The revision of the last answer. None before the first."""
        self._overlap = 0
        """How many passed elements the next query repeats, in case some are removed meanwhile."""

    async def query(
        self, op: int, make_args: Callable[[int], list[object]], body: bytes = b""
    ) -> Answer | None:
        """Sends a query that begins at the cursor or before it, and shifts the cursor to the indexes of the
        answer. ``make_args`` gets the index at which the query begins."""
        while True:
            start = max(0, self.index - self._overlap)
            answer = await self._source.query(op, make_args(start), body=body)
            if answer is None:
                return None
            await self._follow_changes(answer.revision)
            if start <= self.index:
                self._overlap = max(0, self._overlap - (self.index - start + 1) // 2)  # Halve what was spare.
                return answer
            self._overlap += start - self.index + 1

    async def _follow_changes(self, revision: int) -> None:
        # A transaction checks the pages of its steps itself.
        if self.revision is not None and self._source.port.gathering.step is None:
            for event in await self._source.fetch_changes(0, self.revision, revision):
                if event.kind == EventKind.CLEARED:
                    self.index = 0
                elif event.kind in (INSERTED, EventKind.REMOVED) and decode_index(event.key) < self.index:
                    self.index += 1 if event.kind == INSERTED else -1
        self.revision = revision


async def find_encoded(source: QuerySource, encoded: bytes, start: int) -> tuple[int, bytes] | None:
    """Lets the cluster find the first element with these bytes, from the index ``start`` on. Returns its
    index and the id of the event that set it, or None."""
    cursor = _Cursor(source, start)
    while True:
        answer = await cursor.query(QueryOp.FIND, lambda begin: [begin], encoded)
        if answer is None or answer.code != Code.OK:
            return None
        index, event_id = decode_index(answer.result), answer.result[U64.size :]
        if event_id and index >= max(cursor.index, start):
            return index, event_id
        cursor.index = max(cursor.index, index + 1 if event_id else index)


class Elements(PagedIterator[T]):
    """Iterates over up to ``most`` consecutive elements, from the index ``start`` on. ``make_item`` converts
    an element's row to an item."""

    __slots__ = ("_anchor", "_cursor", "_has_more", "_make_item", "_remaining", "_source")

    def __init__(
        self, source: QuerySource, make_item: Callable[[bytes, bytes], T], start: int, most: int | None = None
    ) -> None:
        super().__init__()
        self._source: Final = source
        self._make_item: Final = make_item
        self._cursor: Final = _Cursor(source, start)
        self._remaining = most
        self._has_more = True
        self._anchor: bytes | None = None
        """The event id of the last element read, if a page has room to repeat that element."""

    def _row_to_item(self, row: Row) -> T:
        return self._make_item(*row)

    async def _fetch_page(self) -> None:
        if self._remaining == 0 or not self._has_more:
            raise StopAsyncIteration
        cursor = self._cursor
        answer = await self._read_from_anchor() or await cursor.query(QueryOp.PAGE, self._make_page_args)
        page, self._has_more = ([], False) if answer is None else decode_page(answer.result)
        rows = [row for row in page if decode_index(row[0]) >= cursor.index][: self._remaining]
        self._rows.extend(rows)
        cursor.index += len(rows)
        if self._remaining is not None:
            self._remaining -= len(rows)
        self._anchor = rows[-1][1][:ITEM_BYTES] if len(rows) > 1 else None

    async def _read_from_anchor(self) -> Answer | None:
        """Reads a page that begins with the last element read. Returns None if that element has moved. This
        spares most loops the history, however long they pause."""
        anchor, self._anchor = self._anchor, None
        if anchor is None:
            return None
        answer = await self._source.query(QueryOp.PAGE, self._make_page_args(self._cursor.index - 1))
        if answer is None or not (rows := decode_page(answer.result)[0]) or rows[0][1][:ITEM_BYTES] != anchor:
            return None
        self._cursor.revision = answer.revision
        return answer

    def _make_page_args(self, start: int) -> list[object]:
        wanted = PAGE_ROWS_MAX if self._remaining is None else self._remaining + self._cursor.index - start
        return [U64.pack(start - 1) if start else b"", min(PAGE_ROWS_MAX, wanted), True]

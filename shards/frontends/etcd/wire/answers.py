"""Encodes the answers to etcd's requests about keys.

An answer may have hundreds of megabytes. So it is sorted, encoded and joined in slices, and the node does
other work between the slices.
"""

from __future__ import annotations

from collections.abc import Sequence
from heapq import merge
from io import BytesIO
from itertools import islice
from operator import attrgetter
from typing import Any, Final

import trio

from quorate.primitives.types.etcd.wire import EtcdDeleted, EtcdEntry, EtcdOutcome, EtcdPage, has_changed
from quorate.shards.frontends.etcd.wire.messages import Message
from quorate.shards.frontends.etcd.wire.translation import DESCENDING, encode_entries, needs_sorting
from quorate.shards.frontends.etcd.wire.varints import varint

SLICE_ENTRIES: Final = 2000
SLICE_BYTES: Final = 2 << 20
"""A slice of work ends, and other tasks run, after ``SLICE_ENTRIES`` entries or ``SLICE_BYTES`` bytes,
whichever comes first."""
_SORT_KEYS: Final = {
    1: attrgetter("version"),
    2: attrgetter("create_revision"),
    3: attrgetter("mod_revision"),
    4: attrgetter("value"),
}
# Protobuf tags by field number, first for length-delimited fields and then for varint fields.
_BYTES_TAG_1: Final = b"\x0a"
_BYTES_TAG_2: Final = b"\x12"
_BYTES_TAG_3: Final = b"\x1a"
_BYTES_TAG_4: Final = b"\x22"
_VARINT_TAG_2: Final = b"\x10"
_VARINT_TAG_3: Final = b"\x18"
_VARINT_TAG_4: Final = b"\x20"

Parts = list[bytes]
"""A message, in pieces that are not joined yet."""


def _bytes_field(tag: bytes, parts: Parts) -> Parts:
    return [tag + varint(sum(map(len, parts))), *parts]


def _varint_field(tag: bytes, number: int) -> bytes:
    return tag + varint(number) if number else b""


class ResponseEncoder:
    """Encodes one etcd response in slices, letting other tasks run in between."""

    __slots__ = ("_bytes", "_entries", "_final_revision", "_revision")

    def __init__(self) -> None:
        self._entries = self._bytes = 0
        """The entries and bytes processed since other tasks last got to run."""
        self._revision = self._final_revision = 0
        """Two revisions that are used while a transaction's response is encoded. ``_revision`` is the
        revision that the next step sees. ``_final_revision`` is the revision after the whole transaction."""

    async def _count_work(self, entries: int, size: int = 0) -> None:
        self._entries += entries
        self._bytes += size
        if self._entries >= SLICE_ENTRIES or self._bytes >= SLICE_BYTES:
            self._entries = self._bytes = 0
            await trio.lowlevel.checkpoint()

    async def join(self, parts: Parts) -> bytes:
        """Concatenates ``parts`` into the complete message, and empties the list."""
        buffer = BytesIO()  # Its ``getvalue`` returns the bytes without copying them.
        parts.reverse()
        while parts:
            await self._count_work(0, buffer.write(parts.pop()))
        return buffer.getvalue()

    async def _encode_list(self, tag: bytes, entries: Sequence[EtcdEntry], *, values: bool = True) -> Parts:
        parts, start = [], 0
        while start < len(entries):
            part, count = encode_entries(
                tag, entries[start : start + SLICE_ENTRIES], SLICE_BYTES, values=values
            )
            parts.append(part)
            start += count
            await self._count_work(count, len(part))
        return parts

    async def _sort_entries(
        self, request: Message, entries: Sequence[EtcdEntry], limit: int
    ) -> Sequence[EtcdEntry]:
        """Returns the first ``limit`` entries in the sort order of ``request``. Entries that compare equal
        stay in key order."""
        sort_key, reverse = _SORT_KEYS.get(request.sort_target), request.sort_order == DESCENDING
        if sort_key is None:
            return entries[:limit]
        runs = []
        for start in range(0, len(entries), SLICE_ENTRIES):
            runs.append(sorted(entries[start : start + SLICE_ENTRIES], key=sort_key, reverse=reverse))
            await self._count_work(len(runs[-1]))
        merged = islice(merge(*runs, key=sort_key, reverse=reverse), limit)
        result: list[EtcdEntry] = []
        while chunk := list(islice(merged, SLICE_ENTRIES)):
            result += chunk
            await self._count_work(len(chunk))
        return result

    async def encode_range(self, header: bytes, request: Message, page: EtcdPage) -> Parts:
        """Encodes a ``RangeResponse``."""
        entries: Sequence[EtcdEntry] = page.entries
        has_more = bool(page.after)
        if needs_sorting(request):
            is_cut = 0 < request.limit < len(entries)
            entries = await self._sort_entries(request, entries, request.limit if is_cut else len(entries))
            has_more = has_more or is_cut
        entry_parts = await self._encode_list(_BYTES_TAG_2, entries, values=not request.keys_only)
        numbers = _varint_field(_VARINT_TAG_3, has_more) + _varint_field(_VARINT_TAG_4, page.total)
        return [*_bytes_field(_BYTES_TAG_1, [header]), *entry_parts, numbers]

    async def put(self, header: bytes, previous: EtcdEntry | None) -> Parts:
        """Encodes a ``PutResponse``."""
        return _bytes_field(_BYTES_TAG_1, [header]) + await self._encode_list(
            _BYTES_TAG_2, [] if previous is None else [previous]
        )

    async def encode_delete(self, header: bytes, deleted: EtcdDeleted) -> Parts:
        """Encodes a ``DeleteRangeResponse``."""
        entry_parts = await self._encode_list(_BYTES_TAG_3, deleted.entries)
        return [
            *_bytes_field(_BYTES_TAG_1, [header]),
            _varint_field(_VARINT_TAG_2, deleted.deleted),
            *entry_parts,
        ]

    async def encode_txn(self, header: bytes, revision: int, request: Message, outcome: EtcdOutcome) -> Parts:
        """Encodes a ``TxnResponse``. ``revision`` is the key space's revision after the transaction."""
        self._revision, self._final_revision = revision - has_changed(outcome), revision
        return await self._encode_steps(header, request, outcome)

    async def _encode_steps(self, header: bytes, request: Message, outcome: EtcdOutcome) -> Parts:
        parts = [*_bytes_field(_BYTES_TAG_1, [header]), _varint_field(_VARINT_TAG_2, outcome.held)]
        operations = request.success if outcome.held else request.failure
        for operation, result in zip(operations, outcome.results, strict=True):
            parts += _bytes_field(_BYTES_TAG_3, await self._encode_step(operation, result))
            await self._count_work(2)
        return parts

    async def _encode_step(self, operation: Message, result: Any) -> Parts:
        """Encodes the ``ResponseOp`` for one step of a transaction. As in etcd, the step's header has only a
        revision. Steps before the first change report the revision before the transaction. All later steps
        report the final revision."""
        if isinstance(result, EtcdOutcome):
            return _bytes_field(_BYTES_TAG_4, await self._encode_steps(b"", operation.request_txn, result))
        if has_changed(result):
            self._revision = self._final_revision
        header = _varint_field(_VARINT_TAG_3, self._revision)
        if isinstance(result, EtcdPage):
            return _bytes_field(
                _BYTES_TAG_1, await self.encode_range(header, operation.request_range, result)
            )
        if isinstance(result, EtcdDeleted):
            return _bytes_field(_BYTES_TAG_3, await self.encode_delete(header, result))
        return _bytes_field(_BYTES_TAG_2, await self.put(header, result))

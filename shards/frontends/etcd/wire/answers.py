"""Encodes the answers to etcd's requests about keys.

An answer may have hundreds of megabytes, so it is sorted, encoded and joined in slices, between which the
node does other work.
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
from quorate.shards.frontends.etcd.wire.translation import DESCENDING, encode_entries, is_sorted
from quorate.shards.frontends.etcd.wire.varints import varint

SLICE_ENTRIES: Final = 2000
SLICE_BYTES: Final = 2 << 20
"""A slice of work ends, and other tasks run, after ``SLICE_ENTRIES`` entries or ``SLICE_BYTES`` bytes,
whichever comes first."""
_SORTED_BY: Final = {
    1: attrgetter("version"),
    2: attrgetter("create_revision"),
    3: attrgetter("mod_revision"),
    4: attrgetter("value"),
}
# Protobuf tags by field number, first for length-delimited fields and then for varint fields.
_FIRST: Final = b"\x0a"
_SECOND: Final = b"\x12"
_THIRD: Final = b"\x1a"
_FOURTH: Final = b"\x22"
_SECOND_NUMBER: Final = b"\x10"
_THIRD_NUMBER: Final = b"\x18"
_FOURTH_NUMBER: Final = b"\x20"

Parts = list[bytes]
"""A message, in pieces that are not joined yet."""


def _field(tag: bytes, parts: Parts) -> Parts:
    return [tag + varint(sum(map(len, parts))), *parts]


def _number(tag: bytes, number: int) -> bytes:
    return tag + varint(number) if number else b""


class Answer:
    """Encodes one etcd response in slices, letting other tasks run in between."""

    __slots__ = ("_bytes", "_entries", "_final", "_revision")

    def __init__(self) -> None:
        self._entries = self._bytes = 0
        """The entries and bytes processed since other tasks last got to run."""
        self._revision = self._final = 0
        """While a transaction is encoded: the revision that its next step sees, and the revision after all
        its steps."""

    async def _worked(self, entries: int, size: int = 0) -> None:
        self._entries += entries
        self._bytes += size
        if self._entries >= SLICE_ENTRIES or self._bytes >= SLICE_BYTES:
            self._entries = self._bytes = 0
            await trio.lowlevel.checkpoint()

    async def joined(self, parts: Parts) -> bytes:
        """Concatenates ``parts`` into the complete message, and empties the list."""
        whole = BytesIO()  # Its ``getvalue`` returns the bytes without copying them.
        parts.reverse()
        while parts:
            await self._worked(0, whole.write(parts.pop()))
        return whole.getvalue()

    async def _listed(self, tag: bytes, entries: Sequence[EtcdEntry], *, values: bool = True) -> Parts:
        parts, at = [], 0
        while at < len(entries):
            part, count = encode_entries(tag, entries[at : at + SLICE_ENTRIES], SLICE_BYTES, values=values)
            parts.append(part)
            at += count
            await self._worked(count, len(part))
        return parts

    async def _sorted(self, request: Message, entries: Sequence[EtcdEntry], most: int) -> Sequence[EtcdEntry]:
        """Returns the first ``most`` entries in the sort order of ``request``. Entries that compare equal
        stay in key order."""
        by, reverse = _SORTED_BY.get(request.sort_target), request.sort_order == DESCENDING
        if by is None:
            return entries[:most]
        runs = []
        for at in range(0, len(entries), SLICE_ENTRIES):
            runs.append(sorted(entries[at : at + SLICE_ENTRIES], key=by, reverse=reverse))
            await self._worked(len(runs[-1]))
        merged = islice(merge(*runs, key=by, reverse=reverse), most)
        found: list[EtcdEntry] = []
        while some := list(islice(merged, SLICE_ENTRIES)):
            found += some
            await self._worked(len(some))
        return found

    async def range(self, header: bytes, request: Message, page: EtcdPage) -> Parts:
        """Encodes a ``RangeResponse``."""
        entries: Sequence[EtcdEntry] = page.entries
        more = bool(page.after)
        if is_sorted(request):
            is_cut = 0 < request.limit < len(entries)
            entries = await self._sorted(request, entries, request.limit if is_cut else len(entries))
            more = more or is_cut
        listed = await self._listed(_SECOND, entries, values=not request.keys_only)
        numbers = _number(_THIRD_NUMBER, more) + _number(_FOURTH_NUMBER, page.total)
        return [*_field(_FIRST, [header]), *listed, numbers]

    async def put(self, header: bytes, previous: EtcdEntry | None) -> Parts:
        """Encodes a ``PutResponse``."""
        return _field(_FIRST, [header]) + await self._listed(_SECOND, [] if previous is None else [previous])

    async def delete(self, header: bytes, deleted: EtcdDeleted) -> Parts:
        """Encodes a ``DeleteRangeResponse``."""
        listed = await self._listed(_THIRD, deleted.entries)
        return [*_field(_FIRST, [header]), _number(_SECOND_NUMBER, deleted.deleted), *listed]

    async def transaction(
        self, header: bytes, revision: int, request: Message, outcome: EtcdOutcome
    ) -> Parts:
        """Encodes a ``TxnResponse``. ``revision`` is the key space's revision after the transaction."""
        self._revision, self._final = revision - has_changed(outcome), revision
        return await self._steps(header, request, outcome)

    async def _steps(self, header: bytes, request: Message, outcome: EtcdOutcome) -> Parts:
        parts = [*_field(_FIRST, [header]), _number(_SECOND_NUMBER, outcome.held)]
        operations = request.success if outcome.held else request.failure
        for operation, result in zip(operations, outcome.results, strict=True):
            parts += _field(_THIRD, await self._step(operation, result))
            await self._worked(2)
        return parts

    async def _step(self, operation: Message, result: Any) -> Parts:
        """Encodes the ``ResponseOp`` for one step of a transaction. As in etcd, its header has only a
        revision: that before the transaction until some step changes something, and the final revision from
        then on."""
        if isinstance(result, EtcdOutcome):
            return _field(_FOURTH, await self._steps(b"", operation.request_txn, result))
        if has_changed(result):
            self._revision = self._final
        header = _number(_THIRD_NUMBER, self._revision)
        if isinstance(result, EtcdPage):
            return _field(_FIRST, await self.range(header, operation.request_range, result))
        if isinstance(result, EtcdDeleted):
            return _field(_THIRD, await self.delete(header, result))
        return _field(_SECOND, await self.put(header, result))

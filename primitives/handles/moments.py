"""Reads many keys as they were at one moment, for a linearizable ``get_many``.

One page is atomic. After several pages, the client asks each partition whether the keys have changed since
their page was read. If none has, all pages were true when the last one arrived. That check writes nothing and
delays no writer. If the keys keep changing, a read-only transaction reserves and reads them.

A page is *old* if each entry has a revision that the client had seen before the call. It was then true when
the call began. So nothing is checked if all pages are old. If only one is not, it gives the moment, and only
the others are checked.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from quorate.primitives.errors import Code, Deleted, OutcomeUnknown, SessionLost, TooLarge, UpgradeNeeded
from quorate.primitives.handles.handle import LINEARIZABLE, Handle, ReadLevel, check_read
from quorate.primitives.handles.many import fetch_many, fetch_previous_values
from quorate.primitives.handles.moment_pages import Contents, MomentPages, Page
from quorate.primitives.handles.steps import NotApplied, ReadStep
from quorate.primitives.replicated.unchanged import UNCHANGED_OP
from quorate.primitives.wire.pages import decode_series
from quorate.primitives.wire.records import Answer, Read

CHECKED_READS: Final = 2
"""The number of reads with a check that precede a transaction."""
TRANSACTIONS_MAX: Final = 5


@dataclass(frozen=True, slots=True)
class _EachKey(ReadLevel):
    """The class of :data:`EACH_KEY`."""


EACH_KEY: Final = _EachKey()
"""Makes ``get_many`` read each key linearizably, but at a moment of its own. The integrations use it for keys
that do not depend on each other, because it saves the check."""


class ManyQuery(NamedTuple):
    """Describes how a type reads many keys."""

    op: int
    """The query that takes keys, and returns their contents in the same order."""
    content_of: Callable[[bytes], bytes]
    """Converts a value from the history to a content of that query."""
    has_revisions: bool
    """Whether a content includes the entry's revision."""


async def read_many(handle: Handle, query: ManyQuery, keys: list[bytes], read: ReadLevel) -> Contents:
    """Returns the content of each of the distinct ``keys``. A linearizable read shows one moment."""
    port = handle._port
    if port.gathering.step is not None:
        return await get_many(handle, query, keys)
    if read is EACH_KEY or check_read(read).level != Read.LINEARIZABLE or not keys:
        return await fetch_many(port, handle._ref, query.op, keys, read)
    cause: Exception | None = None
    for _ in range(TRANSACTIONS_MAX):
        for _ in range(CHECKED_READS):
            if (contents := await _read_and_check(handle, query, keys)) is not None:
                return contents
        try:
            return await port._read_in_transaction(ReadStep(handle, get_many, (handle, query, keys), {}))
        except (OutcomeUnknown, SessionLost, TooLarge) as error:  # It has only read, so a retry is safe.
            cause = error
        except NotApplied as error:
            if not isinstance(error.__cause__, TooLarge):
                raise (error.__cause__ or error) from None
            cause = error.__cause__
    raise TooLarge(
        f"get_many found no moment to read {len(keys):,} changing keys of {handle!r} ({cause}): read fewer "
        "keys at once, or pass read=SEQUENTIAL if they may show different moments"
    ) from cause


async def get_many(handle: Handle, query: ManyQuery, keys: Sequence[bytes]) -> Contents:
    """Reads the keys as a step of a transaction. Error messages show this function's name."""
    contents = await fetch_many(handle._port, handle._ref, query.op, keys, LINEARIZABLE)
    for index, value in (await fetch_previous_values(handle._port, keys)).items():
        contents[index] = None if value is None else query.content_of(value)
    return contents


async def _read_and_check(handle: Handle, query: ManyQuery, keys: list[bytes]) -> Contents | None:
    """Returns None if an entry has changed meanwhile, or if the primitive was deleted."""
    port, ref = handle._port, handle._ref
    if ref.primitive is None and await port.partitions(ref) is None:
        return [None] * len(keys)
    if (resolved := ref.last) is None:
        return None
    read = MomentPages(query.has_revisions)
    for key in keys:
        slot, partition = port._locate(resolved, key)
        read.add_key(key, partition, port._seen_in_slot(slot))
    try:
        while asked := read.choose_next_keys():
            answers = await port._query_each(ref, query.op, asked, LINEARIZABLE)
            if ref.last != resolved or not read.add_round(asked, answers):
                return None
        for pages in read.choose_checks():
            if not await _are_unchanged(handle, query, pages) or ref.last != resolved:
                return None
    except Deleted:
        if ref.only is not None:
            raise
        return None
    return read.list_contents(keys)


async def _are_unchanged(handle: Handle, query: ManyQuery, pages: list[Page]) -> bool:
    """Checks pages of different partitions."""
    port, ref = handle._port, handle._ref
    checks: dict[int, list[Any]] = {number: [answer.revision, *keys] for number, keys, answer in pages}
    try:
        answers = await port._query_each(ref, UNCHANGED_OP, checks, LINEARIZABLE)
    except UpgradeNeeded:  # A node of release 1.3 lacks the query.
        reads = {number: keys for number, keys, _ in pages}
        answers = await port._query_each(ref, query.op, reads, LINEARIZABLE)
        return all(
            _proves_unchanged(query, page[2], again) for page, again in zip(pages, answers, strict=True)
        )
    return all(answer is not None and answer.code == Code.OK for answer in answers)


def _proves_unchanged(query: ManyQuery, first: Answer, again: Answer | None) -> bool:
    """Returns whether a second read of a page rules out a change in between."""
    if again is None or again.result != first.result:
        return False
    return again.revision == first.revision or (
        query.has_revisions and None not in decode_series(again.result)
    )

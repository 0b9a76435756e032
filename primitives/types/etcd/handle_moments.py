"""Completes the outcome of a transaction of an etcd key space.

The cluster's answer may lack most of a long range, and the entries of a range that was removed at once. Each
step's result must show the state when that step ran, and no revision names that state. But it equals the
revision before the transaction plus the changes of the earlier steps. So the client reads that revision, and
replays these changes on each page.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable
from typing import Any, Final

from quorate.primitives.errors import Compacted, OutcomeUnknown, QuorateError
from quorate.primitives.types.etcd.handle_reading import Pages, Reading, Take
from quorate.primitives.types.etcd.handle_sending import Sent
from quorate.primitives.types.etcd.handle_sorting import SortedRange, read_sorted
from quorate.primitives.types.etcd.machine_entries import entry_passes, is_within
from quorate.primitives.types.etcd.wire import (
    MANY,
    EtcdDelete,
    EtcdDeleted,
    EtcdEntry,
    EtcdFlag,
    EtcdOutcome,
    EtcdPage,
    EtcdPut,
    EtcdRange,
    EtcdTransaction,
    has_changed,
)


async def completed(transaction: EtcdTransaction, sent: Sent, reading: Callable[[], Reading]) -> EtcdOutcome:
    """Reads the results that the cluster's answer left out, and returns the complete outcome. If that fails
    after the transaction has changed something, it raises OutcomeUnknown, so that the caller does not retry
    it."""
    if not sent.is_bare and _is_whole(transaction, sent.outcome):
        return sent.outcome
    is_changed = has_changed(sent.outcome)
    try:
        return await _Moments(reading(), sent, sent.revision - is_changed).outcome(transaction, sent.outcome)
    except QuorateError as error:
        if not is_changed:
            raise
        why = "a compaction has removed them" if isinstance(error, Compacted) else error
        text = f"the transaction took effect at revision {sent.revision}, but its results are lost: {why}"
        raise OutcomeUnknown(text) from error


async def read_whole(reading: Reading, wanted: SortedRange) -> tuple[int, EtcdPage]:
    """Reads a sorted range outside a transaction, and returns the current revision and the page. A range that
    fits into one page is returned in key order, for the caller to sort."""
    pages = Pages(reading, wanted.asked)
    page = await pages.next()
    if not _is_whole(wanted, page):
        moments = _Moments(reading, Sent(pages.revision, EtcdOutcome(True, ()), False), pages.revision)
        page = await moments.sorted(wanted)
    return pages.present, page


def _is_whole(step: Any, result: Any) -> bool:
    if isinstance(step, SortedRange):
        return _is_whole(step.asked, result)
    if isinstance(result, EtcdOutcome):
        return all(map(_is_whole, step.then if result.held else step.otherwise, result.results))
    if isinstance(result, EtcdPage):
        return result.is_counted and (not result.after or 0 < step.limit == len(result.entries))
    return not isinstance(result, EtcdDeleted) or result.deleted != MANY


class _Moments:
    """Reconstructs the result of each step that a transaction ran, by replaying the earlier steps on the
    state before the transaction."""

    __slots__ = ("_before", "_changes", "_is_bare", "_reading", "_revision")

    def __init__(self, reading: Reading, sent: Sent, before: int) -> None:
        self._reading: Final = reading
        self._revision: Final = sent.revision
        self._is_bare: Final = sent.is_bare
        self._before: Final = before
        """The revision before the transaction."""
        self._changes: Final[list[EtcdPut | EtcdDelete]] = []
        """The steps so far that have changed something."""

    async def outcome(self, transaction: EtcdTransaction, told: EtcdOutcome) -> EtcdOutcome:
        """Fills in the results that are missing from ``told``, the cluster's outcome for a transaction or for
        a nested transaction."""
        ran = zip(transaction.then if told.held else transaction.otherwise, told.results, strict=True)
        return EtcdOutcome(told.held, tuple([await self._result(*one) for one in ran]))

    async def _result(self, step: Any, result: Any) -> Any:
        if isinstance(step, EtcdTransaction):
            return await self.outcome(step, result)
        is_whole = not self._is_bare and _is_whole(step, result)
        if isinstance(step, EtcdRange):
            return result if is_whole else await self._read(step)
        if isinstance(step, SortedRange):
            return result if is_whole else await self.sorted(step)
        wants_previous = step.flags & EtcdFlag.PREVIOUS
        if isinstance(step, EtcdPut):
            if wants_previous and not is_whole:
                result = next(iter((await self._read(EtcdRange(step.key))).entries), None)
        elif not result.deleted:
            return result
        elif result.deleted == MANY or (wants_previous and not is_whole):
            flags = 0 if wants_previous else EtcdFlag.COUNT_ONLY
            page = await self._read(EtcdRange(step.key, step.range_end, flags=flags))
            result = EtcdDeleted(page.total, page.entries)
        self._changes.append(step)
        return result

    async def sorted(self, wanted: SortedRange) -> EtcdPage:
        """Reads a sorted range as it is after the steps so far."""
        return await read_sorted(wanted, self._reading, self._read, self._read)

    async def _read(self, asked: EtcdRange, take: Take | None = None) -> EtcdPage:
        """Reads a range as it is after the steps so far. With ``take``, it passes the entries to that
        function instead, and the returned page is meaningless."""
        changes = [] if asked.revision else [step for step in self._changes if _touches(step, asked)]
        if not changes:
            at = asked._replace(revision=asked.revision or self._before)
            if take is None:
                return (await self._reading.range(at, is_kept=True))[1]
            await self._reading.scan(at, take)
            return EtcdPage((), 0, False, b"")
        is_reversed, lists = bool(asked.flags & EtcdFlag.REVERSE), not asked.flags & EtcdFlag.COUNT_ONLY
        has_values = lists and not asked.flags & EtcdFlag.KEYS_ONLY
        flags = EtcdFlag.UNCOUNTED | is_reversed * EtcdFlag.REVERSE | (not has_values) * EtcdFlag.KEYS_ONLY
        before = EtcdRange(asked.key, asked.range_end, self._before, 0, flags)
        pages = Pages(self._reading, before, is_kept=True)
        new = sorted({step.key for step in changes if isinstance(step, EtcdPut)}, reverse=not is_reversed)
        entries: list[EtcdEntry] = []
        total, listed, has_more = 0, 0, False
        while not pages.is_done:
            page = await pages.next()
            found: dict[bytes, EtcdEntry | None] = {entry.key: entry for entry in page.entries}
            last = page.after
            while new and (pages.is_done or (new[-1] >= last if is_reversed else new[-1] <= last)):
                found.setdefault(new.pop(), None)
            there = self._changed(found, changes, has_values=has_values)
            total += len(there)
            if not lists or has_more:
                continue
            shown = [entry for entry in (there[::-1] if is_reversed else there) if entry_passes(asked, entry)]
            if 0 < asked.limit < listed + len(shown):
                shown, has_more = shown[: asked.limit - listed], True
            listed += len(shown)
            if take is None:
                self._reading.pile_up(shown)
                entries += shown
            else:
                take(shown)
        return EtcdPage(tuple(entries), total, True, entries[-1].key if has_more and entries else b"")

    def _changed(
        self, found: dict[bytes, EtcdEntry | None], changes: list[EtcdPut | EtcdDelete], *, has_values: bool
    ) -> list[EtcdEntry]:
        """Replays ``changes`` on the keys in ``found``. Returns the resulting entries in key order."""
        keys = sorted(found)
        for step in changes:
            if isinstance(step, EtcdPut):
                if step.key in found:
                    made = _put(step, found[step.key], self._revision)
                    found[step.key] = made if has_values else made._replace(value=b"")
                continue
            end = len(keys) if step.range_end == b"\x00" else bisect_left(keys, _end(step))
            found.update(dict.fromkeys(keys[bisect_left(keys, step.key) : end]))
        return [entry for key in keys if (entry := found[key]) is not None]


def _end(step: EtcdDelete) -> bytes:
    return step.range_end or step.key + b"\x00"


def _touches(step: EtcdPut | EtcdDelete, asked: EtcdRange) -> bool:
    """Returns whether a step may have changed a key of the range."""
    if is_within(step.key, asked.key, asked.range_end):
        return True
    return isinstance(step, EtcdDelete) and is_within(asked.key, step.key, step.range_end)


def _put(step: EtcdPut, previous: EtcdEntry | None, revision: int) -> EtcdEntry:
    """Returns the entry that results from a put."""
    if previous is None:
        return EtcdEntry(step.key, step.value, revision, revision, version=1, lease=step.lease)
    value = previous.value if step.flags & EtcdFlag.KEEP_VALUE else step.value
    lease = previous.lease if step.flags & EtcdFlag.KEEP_LEASE else step.lease
    return EtcdEntry(step.key, value, revision, previous.create_revision, previous.version + 1, lease=lease)

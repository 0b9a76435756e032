"""Completes the outcome of a transaction of an etcd key space.

The cluster's answer may be incomplete. It may omit most of a long range, or the entries that a large range
deletion removed. Each step's result must show the state at the time of that step, and this state has no
revision of its own. But it equals the state at the revision before the transaction, plus the changes of the
earlier steps. So the client reads that revision, and replays these changes on each page.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable
from typing import Any, Final

from quorate.primitives.errors import Compacted, OutcomeUnknown, QuorateError
from quorate.primitives.types.etcd.handle_reading import EntriesCallback, PageReader, RangeReader
from quorate.primitives.types.etcd.handle_sending import TransactionAnswer
from quorate.primitives.types.etcd.handle_sorting import SortedRange, read_sorted
from quorate.primitives.types.etcd.machine_entries import entry_passes_filters, is_within
from quorate.primitives.types.etcd.wire import (
    TOO_MANY_TO_COUNT,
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


async def complete_outcome(
    transaction: EtcdTransaction, sent: TransactionAnswer, reading: Callable[[], RangeReader]
) -> EtcdOutcome:
    """Reads the results that the cluster's answer left out, and returns the complete outcome. If these reads
    fail and the transaction has changed something, raises OutcomeUnknown, so that the caller does not retry
    the transaction."""
    if not sent.is_bare and _is_complete(transaction, sent.outcome):
        return sent.outcome
    is_changed = has_changed(sent.outcome)
    try:
        return await _StepReplayer(reading(), sent, sent.revision - is_changed).complete_outcome(
            transaction, sent.outcome
        )
    except QuorateError as error:
        if not is_changed:
            raise
        reason = "a compaction has removed them" if isinstance(error, Compacted) else error
        text = f"the transaction took effect at revision {sent.revision}, but its results are lost: {reason}"
        raise OutcomeUnknown(text) from error


async def read_sorted_range(reading: RangeReader, sorted_range: SortedRange) -> tuple[int, EtcdPage]:
    """Reads a sorted range outside a transaction, and returns the current revision and the page. A range that
    fits into one page is returned in key order, for the caller to sort."""
    pages = PageReader(reading, sorted_range.asked)
    page = await pages.next()
    if not _is_complete(sorted_range, page):
        replayer = _StepReplayer(
            reading, TransactionAnswer(pages.revision, EtcdOutcome(True, ()), False), pages.revision
        )
        page = await replayer.read_sorted_range(sorted_range)
    return pages.current_revision, page


def _is_complete(step: Any, result: Any) -> bool:
    if isinstance(step, SortedRange):
        return _is_complete(step.asked, result)
    if isinstance(result, EtcdOutcome):
        return all(map(_is_complete, step.then if result.held else step.otherwise, result.results))
    if isinstance(result, EtcdPage):
        return result.is_counted and (not result.after or 0 < step.limit == len(result.entries))
    return not isinstance(result, EtcdDeleted) or result.deleted != TOO_MANY_TO_COUNT


class _StepReplayer:
    """Reconstructs the result of each step of a transaction. It starts from the state before the transaction,
    and replays the earlier steps."""

    __slots__ = ("_changes", "_is_bare", "_reading", "_revision", "_revision_before")

    def __init__(self, reading: RangeReader, sent: TransactionAnswer, revision_before: int) -> None:
        self._reading: Final = reading
        self._revision: Final = sent.revision
        self._is_bare: Final = sent.is_bare
        self._revision_before: Final = revision_before
        """The revision before the transaction."""
        self._changes: Final[list[EtcdPut | EtcdDelete]] = []
        """The steps so far that have changed something."""

    async def complete_outcome(
        self, transaction: EtcdTransaction, partial_outcome: EtcdOutcome
    ) -> EtcdOutcome:
        """Fills in the results that are missing from ``partial_outcome``, the cluster's outcome for a
        transaction or for a nested transaction."""
        steps_and_results = zip(
            transaction.then if partial_outcome.held else transaction.otherwise,
            partial_outcome.results,
            strict=True,
        )
        return EtcdOutcome(
            partial_outcome.held,
            tuple([await self._complete_result(*step_and_result) for step_and_result in steps_and_results]),
        )

    async def _complete_result(self, step: Any, result: Any) -> Any:
        if isinstance(step, EtcdTransaction):
            return await self.complete_outcome(step, result)
        is_complete = not self._is_bare and _is_complete(step, result)
        if isinstance(step, EtcdRange):
            return result if is_complete else await self._read(step)
        if isinstance(step, SortedRange):
            return result if is_complete else await self.read_sorted_range(step)
        wants_previous = step.flags & EtcdFlag.PREVIOUS
        if isinstance(step, EtcdPut):
            if wants_previous and not is_complete:
                result = next(iter((await self._read(EtcdRange(step.key))).entries), None)
        elif not result.deleted:
            return result
        elif result.deleted == TOO_MANY_TO_COUNT or (wants_previous and not is_complete):
            flags = 0 if wants_previous else EtcdFlag.COUNT_ONLY
            page = await self._read(EtcdRange(step.key, step.range_end, flags=flags))
            result = EtcdDeleted(page.total, page.entries)
        self._changes.append(step)
        return result

    async def read_sorted_range(self, sorted_range: SortedRange) -> EtcdPage:
        """Reads a sorted range, including the changes of the transaction's steps that were replayed so
        far."""
        return await read_sorted(sorted_range, self._reading, self._read, self._read)

    async def _read(self, request: EtcdRange, take: EntriesCallback | None = None) -> EtcdPage:
        """Reads a range, including the changes of the transaction's steps that were replayed so far. If the
        callback ``take`` is given, the entries are passed to it instead, and the returned page is
        meaningless."""
        changes = [] if request.revision else [step for step in self._changes if _touches(step, request)]
        if not changes:
            request_at_revision = request._replace(revision=request.revision or self._revision_before)
            if take is None:
                return (await self._reading.range(request_at_revision, is_kept=True))[1]
            await self._reading.scan(request_at_revision, take)
            return EtcdPage((), 0, False, b"")
        is_reversed, lists_entries = (
            bool(request.flags & EtcdFlag.REVERSE),
            not request.flags & EtcdFlag.COUNT_ONLY,
        )
        has_values = lists_entries and not request.flags & EtcdFlag.KEYS_ONLY
        flags = EtcdFlag.UNCOUNTED | is_reversed * EtcdFlag.REVERSE | (not has_values) * EtcdFlag.KEYS_ONLY
        request_before = EtcdRange(request.key, request.range_end, self._revision_before, 0, flags)
        pages = PageReader(self._reading, request_before, is_kept=True)
        put_keys = sorted(
            {step.key for step in changes if isinstance(step, EtcdPut)}, reverse=not is_reversed
        )
        entries: list[EtcdEntry] = []
        total, listed_count, has_more = 0, 0, False
        while not pages.is_done:
            page = await pages.next()
            entry_by_key: dict[bytes, EtcdEntry | None] = {entry.key: entry for entry in page.entries}
            last_key = page.after
            while put_keys and (
                pages.is_done or (put_keys[-1] >= last_key if is_reversed else put_keys[-1] <= last_key)
            ):
                entry_by_key.setdefault(put_keys.pop(), None)
            current_entries = self._replay_changes(entry_by_key, changes, has_values=has_values)
            total += len(current_entries)
            if not lists_entries or has_more:
                continue
            matching_entries = [
                entry
                for entry in (current_entries[::-1] if is_reversed else current_entries)
                if entry_passes_filters(request, entry)
            ]
            if 0 < request.limit < listed_count + len(matching_entries):
                matching_entries, has_more = matching_entries[: request.limit - listed_count], True
            listed_count += len(matching_entries)
            if take is None:
                self._reading.charge_entries(matching_entries)
                entries += matching_entries
            else:
                take(matching_entries)
        return EtcdPage(tuple(entries), total, True, entries[-1].key if has_more and entries else b"")

    def _replay_changes(
        self,
        entry_by_key: dict[bytes, EtcdEntry | None],
        changes: list[EtcdPut | EtcdDelete],
        *,
        has_values: bool,
    ) -> list[EtcdEntry]:
        """Replays ``changes`` on the keys in ``entry_by_key``. Returns the resulting entries in key order."""
        keys = sorted(entry_by_key)
        for step in changes:
            if isinstance(step, EtcdPut):
                if step.key in entry_by_key:
                    new_entry = _apply_put(step, entry_by_key[step.key], self._revision)
                    entry_by_key[step.key] = new_entry if has_values else new_entry._replace(value=b"")
                continue
            end = len(keys) if step.range_end == b"\x00" else bisect_left(keys, _end_key_of(step))
            entry_by_key.update(dict.fromkeys(keys[bisect_left(keys, step.key) : end]))
        return [entry for key in keys if (entry := entry_by_key[key]) is not None]


def _end_key_of(step: EtcdDelete) -> bytes:
    return step.range_end or step.key + b"\x00"


def _touches(step: EtcdPut | EtcdDelete, request: EtcdRange) -> bool:
    """Returns whether a step may have changed a key of the range."""
    if is_within(step.key, request.key, request.range_end):
        return True
    return isinstance(step, EtcdDelete) and is_within(request.key, step.key, step.range_end)


def _apply_put(step: EtcdPut, previous: EtcdEntry | None, revision: int) -> EtcdEntry:
    """Returns the entry that results from a put."""
    if previous is None:
        return EtcdEntry(step.key, step.value, revision, revision, version=1, lease=step.lease)
    value = previous.value if step.flags & EtcdFlag.KEEP_VALUE else step.value
    lease = previous.lease if step.flags & EtcdFlag.KEEP_LEASE else step.lease
    return EtcdEntry(step.key, value, revision, previous.create_revision, previous.version + 1, lease=lease)

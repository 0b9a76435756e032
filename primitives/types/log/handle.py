"""The client API of logs."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, Generic

from quorate.primitives.errors import (
    Code,
    Compacted,
    Deleted,
    DiskFull,
    QuorateError,
    QuotaExceeded,
    Retry,
    SessionLost,
    UpgradeNeeded,
    WatchOverflow,
)
from quorate.primitives.handles.callers import current_caller
from quorate.primitives.handles.gathering import call_outside_transaction
from quorate.primitives.handles.handle import LINEARIZABLE, ReadLevel, check_int64, has_event_loop
from quorate.primitives.handles.items import TurnLock
from quorate.primitives.handles.lasting import retry_transient
from quorate.primitives.handles.many import (
    BulkWrite,
    PartitionScan,
    QuerySource,
    check_collection,
    encode_all,
    split_into_commands,
)
from quorate.primitives.handles.marks import READ, WRITE, single_request
from quorate.primitives.handles.values import PLAIN, Codec, V
from quorate.primitives.handles.watch import BUFFER_BYTES, EventShape, StreamEvent
from quorate.primitives.handles.watching import PinnedHandle, Watch
from quorate.primitives.levels import LEVEL_OF_KEPT_LIMITS, LEVEL_OF_LOG_STARTS
from quorate.primitives.public import publish
from quorate.primitives.runtime.frames import has_returned
from quorate.primitives.types.log.machine import (
    APPEND_MAX,
    INFO,
    TRIMMED,
    LogMachine,
    Op,
    QueryOp,
    merge_limits,
)
from quorate.primitives.wire.codec import check_name
from quorate.primitives.wire.durations import Duration, to_ms
from quorate.primitives.wire.events import EventKind
from quorate.primitives.wire.limits import INT_MAX, PAGE_ROWS_MAX
from quorate.primitives.wire.pages import decode_page
from quorate.primitives.wire.position import Position
from quorate.primitives.wire.records import U64, Answer
from quorate.primitives.wire.together import format_name

SAVE_EVERY: Final = 100
"""A busy consumer saves its position after this many entries."""
UNSAVED_LAG_WARNING: Final = 1000
"""A consumer logs a warning when it has read this many entries beyond an entry that is still being
processed."""
KEEP: Final[Any] = object()
"""The default of a limit that stays as it is."""
_CLOCK_RATIO_MAX: Final = 1.02
"""How much faster than the client's clock a leader's clock may run. Leases have the same margin."""


class EntriesMissed(QuorateError):
    """Entries were removed before they were read, by a trim or by the log's limits. Read again to continue
    with the first entry that is left."""

    retry = Retry.SAFE

    def __init__(self, text: str, missed: int = 0, first: int = 0) -> None:
        super().__init__(text)
        self.missed: Final = missed
        """The number of entries that were removed unread."""
        self.first: Final = first
        """The index of the first entry that is left."""


class _Restored(Compacted):
    """Raised when the cluster was restored from a backup, or recovered, since the last page was read."""


@dataclass(frozen=True, slots=True)
class LogEntry(Generic[V]):
    """An entry of a log."""

    index: int
    """The entry's position in the log. It never changes, and no other entry ever gets it."""
    value: V
    """The entry's value, or a ``quorate.Unreadable`` if the stored bytes cannot be decoded."""
    revision: int
    """The revision at which the entry was appended."""


@dataclass(frozen=True, slots=True)
class LogInfo:
    """The extent and the limits of a log."""

    first: int = 0
    """The index of the first entry that is left."""
    next: int = 0
    """The index that the next entry gets."""
    bytes: int = 0
    """The size of the encoded values, approximately."""
    max_entries: int | None = None
    max_bytes: int | None = None
    max_age: float | None = None
    """The retention limits, as set by :meth:`Log.retain`. None means no limit."""


def _decode_index(index: bytes) -> int:
    return int(U64.unpack(index)[0])


def _decode_row(codec: Codec, index: bytes, row: bytes) -> tuple[Any, int]:
    return codec.read(row[U64.size :]), int(U64.unpack_from(row)[0])


async def _count_entries(source: QuerySource, start: int, end: int) -> int:
    """Returns how many entries, also removed ones, have an index from ``start`` to before ``end``."""
    try:
        answer = await source.query(QueryOp.COUNT, [start, end])
    except UpgradeNeeded:  # Such a cluster has no gaps in its indexes.
        info = _decode_info(await source.query(QueryOp.INFO, []))
        return max(0, min(end, info.next) - start)
    return 0 if answer is None else _decode_index(answer.result)


class _Moment:
    """The moment of a call that cannot wait for the cluster. It finds the log's end at that moment later."""

    __slots__ = ("_revision", "_seconds")

    def __init__(self, log: Log) -> None:
        self._revision: Final = log._port._seen_revision(log._ref)
        self._seconds: Final = log._port.clock_seconds()

    async def find_end(self, source: QuerySource) -> int:
        """Returns an index that is not above that of any entry appended since this moment. It is above all
        entries that the client had seen by then, and above those that were older than a round trip, plus the
        margin for clock drift.

        Log time never runs ahead of true time. So the current log time, minus the time that has passed on the
        client's clock, is no later than the moment."""
        info = _decode_info(await source.query(QueryOp.INFO, []))
        if info.first == info.next or source.port._feature_level() < LEVEL_OF_LOG_STARTS:
            return info.next
        answer = await source.query(QueryOp.SINCE, [INT_MAX, INT_MAX])
        if answer is not None:
            passed_ms = (source.port.clock_seconds() - self._seconds) * 1000 * _CLOCK_RATIO_MAX
            # Both clocks round down to milliseconds.
            time_ms = max(0, _decode_index(answer.result[U64.size :]) - math.ceil(passed_ms) - 1)
            answer = await source.query(QueryOp.SINCE, [self._revision, time_ms])
        return info.next if answer is None else _decode_index(answer.result[: U64.size])


class _PagedReader(AsyncIterator[LogEntry]):
    """Iterates over the entries from the index ``next`` to the end of the log."""

    __slots__ = ("_cluster", "_follows", "_log", "_may_skip", "_page_lock", "_rows", "_source", "next")

    def __init__(
        self, log: Log, source: QuerySource, start: int, *, may_skip: bool, follows: bool = False
    ) -> None:
        """If ``follows`` is true, the reader detects a restore of the cluster from a backup. That matters
        because a restored log may lack entries that the reader has returned."""
        self._follows: Final = follows
        self._cluster = b""
        self._log: Final = log
        self._source: Final = source
        self._may_skip = may_skip
        """Whether to skip removed entries silently, instead of raising EntriesMissed. Applies only to the
        first page."""
        self._rows: deque[tuple[bytes, bytes]] = deque()
        self._page_lock: Final = TurnLock()
        self.next = start

    async def __anext__(self) -> LogEntry:
        """Returns the next entry. Raises EntriesMissed if it was removed."""
        entry = await self.step()
        if entry is None:
            raise StopAsyncIteration
        return entry

    async def step(self) -> LogEntry | None:
        """Returns the next entry, or None at the end of the log. It may be called again when the log has
        grown."""
        if not self._rows:
            async with self._page_lock:
                if not self._rows:  # Another task may have read the page while this one waited.
                    await self._read_page()
        if not self._rows:
            return None
        index, row = self._rows.popleft()
        value, revision = _decode_row(self._log._codec, index, row)
        self.next = _decode_index(index) + 1
        return LogEntry(self.next - 1, value, revision)

    async def _read_page(self) -> bool:
        """Reads the next page. Returns False if the log does not exist."""
        answer = await self._await_checking_cluster(
            self._source.query(QueryOp.READ, [self.next, PAGE_ROWS_MAX])
        )
        if answer is None:
            return False
        first = _decode_index(answer.result[: U64.size])
        is_behind = first > self.next and not self._may_skip
        missed = await _count_entries(self._source, self.next, first) if is_behind else 0
        self.next = max(first, self.next)
        if missed:
            name = format_name(self._log._ref.name)
            text = f"{missed} entries of the log {name} were removed before they were read"
            raise EntriesMissed(text, missed, first)
        self._may_skip = False
        self._rows.extend(decode_page(answer.result[2 * U64.size :])[0])
        return True

    async def save(self, consumer: bytes, index: int) -> None:
        """Saves a consumer's position in the log that this reader has read from. If that log was deleted, the
        position is never saved in a new log of the same name."""
        await self._await_checking_cluster(
            self._log._port.command(self._source.ref, Op.SAVE, [consumer, index, False])
        )

    async def _await_checking_cluster(self, call: Awaitable[Answer | None]) -> Answer | None:
        """Awaits ``call`` and returns its answer. Raises ``_Restored`` if the cluster was restored since the
        previous call."""
        try:
            answer = await call
        except Deleted:
            await self.check_cluster()  # The backup may not have had the log.
            raise
        if answer is not None:
            await self.check_cluster()
        return answer

    async def check_cluster(self) -> None:
        """Raises an error if the cluster was restored since the last check."""
        position = await self._log.position() if self._follows else None
        if position is not None:
            if self._cluster and position.cluster != self._cluster:
                raise _Restored(
                    "the cluster was restored from a backup, or recovered: entries of the log"
                    f" {format_name(self._log._ref.name)} that were read may be lost; read it anew"
                )
            self._cluster = position.cluster

    async def wait(self) -> None:
        """Waits until the log may have a new entry."""
        # Compacted and WatchOverflow mean that the watch missed entries. Return then, so that the caller
        # reads them with a query.
        with suppress(Compacted, WatchOverflow):
            async with self._log._port.watch(self._log._ref) as events:
                exists = (
                    await self._read_page()
                )  # Read the entries that were appended before the watch began.
                if self._rows:
                    return
                event: StreamEvent | None = await events.next()
                # The log did not exist above. This query binds the source to the newly created log, or raises
                # if the source is bound to a deleted log.
                if not exists:
                    await self._await_checking_cluster(self._source.query(QueryOp.INFO, []))
                expected_index = self.next
                while event is not None:
                    if event.kind == EventKind.PUT and _decode_index(event.key) == expected_index:
                        self._rows.append((event.key, U64.pack(event.revision) + event.value))
                        expected_index += 1
                    event = events.pop()


class _TailIterator(AsyncIterator[LogEntry]):
    """Iterates over the entries from an index on, and waits for new ones. It needs no closing. Tasks may
    share it: each entry goes to only one task.

    If ``consumer`` is given, the iterator starts at that consumer's saved position. An entry counts as done
    when the task or thread that received it asks for the next entry.
    """

    __slots__ = (
        "_consumer",
        "_has_warned",
        "_log",
        "_pages",
        "_read_lock",
        "_saved_index",
        "_start",
        "in_work",
    )

    MAY_WAIT: Final = False
    """Tells blocking clients not to prefetch, because asking for an entry marks the previous one as done."""

    def __init__(self, log: Log, start: int | _Moment, consumer: bytes | None = None) -> None:
        self._log: Final = log
        self._start = start
        """The index to start at, or the moment after which entries count."""
        self._consumer: Final = consumer
        self._pages: _PagedReader | None = None
        self._saved_index = 0
        self._read_lock: Final = TurnLock()
        self.in_work: Final[dict[Any, LogEntry] | None] = None if consumer is None else {}
        """The entry that each task or thread is processing, kept until it asks for the next one. Blocking
        clients also add entries here."""
        self._has_warned = False

    async def __anext__(self) -> LogEntry:
        """Waits for the next entry. Raises EntriesMissed if it was removed."""
        if self.in_work is None:
            return await retry_transient(self._take_entry)
        caller = current_caller() if has_event_loop() else None
        self.in_work.pop(caller, None)
        entry = self.in_work[caller] = await retry_transient(self._take_entry)
        return entry

    async def _take_entry(self) -> LogEntry:
        async with self._read_lock:
            while True:
                try:
                    if self._pages is None:
                        self._pages = await self._open_reader()
                    return await self._wait_for_entry(self._pages)
                # The session ended while a new consumer was saving its first position. Retry.
                except SessionLost:
                    continue
                except _Restored:
                    self._pages = None
                    if isinstance(self._start, _Moment):
                        self._start = _Moment(self._log)
                    if self._consumer is None:
                        raise
                except Deleted:
                    self._pages, self._start, self._saved_index = None, 0, 0
                    raise

    async def _wait_for_entry(self, pages: _PagedReader) -> LogEntry:
        try:
            await self._save_position(pages, SAVE_EVERY)
            while (entry := await pages.step()) is None:
                await self._save_position(pages)
                await pages.wait()
        except EntriesMissed:
            await self._save_position(pages)
            raise
        return entry

    async def _open_reader(self) -> _PagedReader:
        log, start, consumer = self._log, self._start, self._consumer
        source = QuerySource(log._port, log._ref, LINEARIZABLE)
        if isinstance(start, _Moment):
            start = await start.find_end(source)
        elif consumer is not None:
            saved_index = _decode_position(await source.query(QueryOp.POSITION, [consumer]))
            info = _decode_info(await source.query(QueryOp.INFO, []))
            start = self._saved_index = (
                max(start, info.first) if saved_index is None else min(saved_index, info.next)
            )
            # A saved position can be past the end of the log, if a client saved it before noticing that the
            # cluster was restored.
            if start != saved_index:
                try:
                    await log._port.command(source.ref, Op.SAVE, [consumer, start, saved_index is not None])
                except (DiskFull, QuotaExceeded) as error:
                    if saved_index is not None:
                        raise
                    log._port._warn(
                        f"a new consumer of the log {format_name(log._ref.name)} reads on, but saves no"
                        f" position until there is space: {error}"
                    )
        if self.in_work is not None:
            self.in_work.clear()  # The unfinished entries belong to a previous log or cluster.
        pages = _PagedReader(log, source, start, may_skip=consumer is None, follows=True)
        # The log exists, so ``start`` is an index in it. Record the current cluster ID, in order to detect a
        # later restore.
        if source.ref.only is not None:
            await pages.check_cluster()
        return pages

    async def _save_position(self, pages: _PagedReader, min_advance: int = 1) -> None:
        """Saves the consumer's position if it has advanced by at least ``min_advance`` entries."""
        if self._consumer is None or pages.next - self._saved_index < min_advance:
            return
        index = self._first_unfinished(pages.next)
        if index - self._saved_index >= min_advance:
            with suppress(SessionLost):  # The position may not have been saved, but the next save covers it.
                # Continue even if there is no space for the position: the program can only free space by
                # reading the log and then trimming it.
                with suppress(DiskFull, QuotaExceeded):
                    await pages.save(self._consumer, index)
                self._saved_index = index

    def _first_unfinished(self, index: int) -> int:
        """Returns the lowest index among the entries that tasks or threads are still processing, or ``index``
        if there are none."""
        first, in_work = index, self.in_work or {}
        # Iterate over a copy, because other threads change the dict.
        for caller, entry in in_work.copy().items():
            # The task has finished, for example after ``create_task(anext(entries))``.
            if has_returned(caller):
                del in_work[caller]
            else:
                first = min(first, entry.index)
        if index - first >= UNSAVED_LAG_WARNING and not self._has_warned:
            self._has_warned = True
            self._log._port._warn(
                f"a consumer of the log {format_name(self._log._ref.name)} cannot save a position past the"
                f" entry {first}: the task or thread that got it has not asked for another. If the entry is"
                " done, use save()"
            )
        return first


def _decode_position(answer: Answer | None) -> int | None:
    return None if answer is None or answer.code != Code.OK else _decode_index(answer.result)


def _decode_info(answer: Answer | None) -> LogInfo:
    if answer is None:
        return LogInfo()
    first, next, size, entries_max, bytes_max, age_ms = INFO.unpack(answer.result)
    return LogInfo(
        first,
        next,
        size,
        max_entries=entries_max or None,
        max_bytes=bytes_max or None,
        max_age=age_ms / 1000 or None,
    )


def _make_event_shape(codec: Codec) -> EventShape:
    return EventShape(
        value=codec.read,
        key=_decode_index,
        kinds={TRIMMED: "trimmed"},
        page=QueryOp.PAGE,
        row=partial(_decode_row, codec),
    )


class Log(PinnedHandle[V]):
    """An append-only sequence of entries, which all clients can read any number of times.

    An entry has an index, from 0, which never changes. Indexes are consecutive, but skip ahead after a
    restore, and continue after the log is deleted. :meth:`read` reads the existing entries, and
    :meth:`tail` also follows new entries. :meth:`consume` follows the log as a named consumer, whose position
    the cluster remembers. After a restart of the program, or of the whole cluster, the consumer resumes where
    it stopped.

    A log grows until it is trimmed: :meth:`retain` limits the number, the size or the age of the entries, and
    :meth:`trim` removes the oldest entries. Neither waits for slow consumers. A consumer that has missed
    entries raises :class:`EntriesMissed` with the number of missed entries. The consumer can then continue.

    A log accepts the same values as a map. Every call waits for the cluster and raises ``QuorateError`` if
    that fails. ``read`` sets the consistency level of a read; the default is the handle's.

    <!-- runnable -->
    ```python
    import asyncio, quorate

    async def main():
        async with quorate.connect("quorate://127.0.0.1:7400") as client:
            log = client.log("documented log")
            first = await log.append("door opened")
            await log.append_many(["light on", "light off"])
            assert [entry.value async for entry in log.read(first + 1)] == ["light on", "light off"]
            async for entry in log.consume("auditor"):
                print(entry.index, entry.value)
                if entry.value == "light off":
                    break
            await log.save("auditor", entry.index + 1)
            await log.retain(entries=1000, age=86_400)

    asyncio.run(main())  # or trio.run(main)
    ```
    """

    TYPE = LogMachine.TYPE
    NAME = LogMachine.NAME
    EVENTS = _make_event_shape(PLAIN)
    _shape = staticmethod(_make_event_shape)

    __slots__ = ()

    @single_request(WRITE, taskless=True)
    async def append(self, value: V) -> int:
        """Appends an entry and returns its index."""
        encoded = self._codec.encode(value)
        return _decode_index((await self._port.command(self._ref, Op.APPEND, [len(encoded)], encoded)).result)

    async def append_many(self, values: Iterable[V]) -> list[int]:
        """Appends the entries in order and returns their indexes. The entries are sent in commands of up to
        200 entries and 1 MiB. Each command is atomic, and its entries get consecutive indexes."""
        encoded = await encode_all(
            self._port, self._codec.encode, check_collection(values, "append_many", "values")
        )
        indexes: list[int] = []
        with BulkWrite(self._port) as bulk:
            for batch in split_into_commands(self._port, encoded, APPEND_MAX):
                command = self._port.command(self._ref, Op.APPEND, [*map(len, batch)], b"".join(batch))
                start = _decode_index((await bulk.send(command)).result)
                indexes += range(start, start + len(batch))
        return indexes

    @single_request(READ, taskless=True)
    async def get(self, index: int, *, read: ReadLevel | None = None) -> LogEntry[V] | None:
        """Returns the entry at ``index``, or None if it was removed or has not been appended yet."""
        args = [_check_index(index), 1]
        answer = await self._port.query(self._ref, QueryOp.READ, args, read=read or self._read)
        rows = [] if answer is None else decode_page(answer.result[2 * U64.size :])[0]
        if not rows or _decode_index(rows[0][0]) != index:
            return None
        return LogEntry(index, *_decode_row(self._codec, *rows[0]))

    def read(self, from_: int = 0, *, read: ReadLevel | None = None) -> AsyncIterator[LogEntry[V]]:
        """Iterates over the entries from the index ``from_`` to the end, with ``async for``. If the entry at
        ``from_`` was removed, iteration begins with the oldest remaining entry. Raises EntriesMissed if
        unread entries are removed during the iteration, and Deleted if the log is deleted and written
        again."""
        source = QuerySource(self._port, self._ref, read or self._read)
        return _PagedReader(self, source, _check_index(from_), may_skip=True)

    def tail(self, from_: int | None = None) -> AsyncIterator[LogEntry[V]]:
        """Iterates over the entries like :meth:`read`, and then waits for new entries as they are appended.
        Raises EntriesMissed if entries are removed before they are read, and Compacted if the cluster is
        restored from a backup. Raises Deleted if the log is deleted; that error may come only when the log is
        written again. In Python, iterating after Deleted reads the new log from its start.

        If ``from_`` is None, it yields the entries from this call on. In Python, that holds however late the
        loop begins. It may also yield an entry that another client appended shortly before the call.
        """
        return _TailIterator(self, _Moment(self) if from_ is None else _check_index(from_))

    def consume(self, consumer: str, from_: int = 0) -> AsyncIterator[LogEntry[V]]:
        """Follows the log like :meth:`tail`, starting at a consumer's saved position. A new consumer starts
        at ``from_``.

        Asking for the next entry marks the previous entry as done. The position is saved whenever the
        consumer has read everything, and after every 100 entries. So a restarted consumer may get up to 100
        entries again; :meth:`save` saves an exact position. Run only one consumer with a given name at a
        time, for example under a lock. Two consumers with the same name both get every entry.

        In Python, tasks or threads may share the iterator. The saved position does not move past an entry
        until the task or thread that received the entry asks for another.

        Raises EntriesMissed once if entries were removed unread. Iterate again to continue after them. If the
        cluster is restored from a backup, the consumer resumes at the position that was saved there.
        """
        return _TailIterator(self, _check_index(from_), _encode_consumer_name(consumer))

    @single_request(WRITE)
    async def save(self, consumer: str, next: int, *, back: bool = False) -> None:
        """Saves a consumer's position: the index of the next entry that it wants. An index below the saved
        position is ignored, unless ``back`` is true. With ``back``, the consumer gets entries again. Stop the
        consumer first, or it overwrites this position."""
        await self._port.command(
            self._ref, Op.SAVE, [_encode_consumer_name(consumer), _check_index(next), back]
        )

    @single_request(READ)
    async def saved(self, consumer: str, *, read: ReadLevel | None = None) -> int | None:
        """Returns the saved position of a consumer, or None if there is no such consumer."""
        args = [_encode_consumer_name(consumer)]
        return _decode_position(
            await self._port.query(self._ref, QueryOp.POSITION, args, read=read or self._read)
        )

    def consumers(self, *, read: ReadLevel | None = None) -> AsyncIterator[tuple[str, int]]:
        """Iterates over the names of all consumers and their saved positions, with ``async for``."""
        return PartitionScan(
            self._port,
            self._ref,
            QueryOp.CONSUMERS,
            lambda name, row: (name.decode(), _decode_index(row)),
            values=True,
            read=read or self._read,
        )

    @single_request(WRITE)
    async def forget(self, consumer: str) -> bool:
        """Removes a consumer. Returns False if there is none of this name."""
        return (
            await self._port.command(self._ref, Op.FORGET, [_encode_consumer_name(consumer)])
        ).code == Code.OK

    async def trim(self, before: int) -> None:
        """Removes all entries before an index."""
        await self._port.command(self._ref, Op.TRIM, [_check_index(before)])

    async def clear(self) -> None:
        """Removes all entries. Indexes keep growing, and consumers keep their positions."""
        await self._port.command(self._ref, Op.TRIM, [(1 << 63) - 1])

    async def retain(
        self, *, entries: int | None = KEEP, size: int | None = KEEP, age: Duration | None = KEEP
    ) -> None:
        """Changes the log's retention limits: the number of entries, the total size of their values in bytes,
        and their age in seconds. A limit that the call does not name stays as it is, and None removes one.
        The oldest entries are removed when any limit is exceeded. Size and age may be exceeded by 3 % for a
        while, and the size limit never removes the newest entry."""
        age_ms = age if age is KEEP or age is None else to_ms(age, "age")
        changes = [_encode_limit(limit) for limit in (entries, size, age_ms)]
        port, op = self._port, Op.RETAIN
        if changes == [None, None, None]:
            raise ValueError("retain names no limit; to remove all, pass entries=None, size=None, age=None")
        if None in changes:
            if not port._feature_level():  # Any call connects the client, which then knows the level.
                await call_outside_transaction(port, self.info)
            if port._feature_level() >= LEVEL_OF_KEPT_LIMITS:
                op = Op.LIMIT
            else:
                answer = await call_outside_transaction(port, lambda: port.query(self._ref, QueryOp.INFO, []))
                limits = [0, 0, 0] if answer is None else list(INFO.unpack(answer.result)[3:])
                changes = [*merge_limits(changes, limits)]
        await port.command(self._ref, op, changes)

    @single_request(READ)
    async def info(self, *, read: ReadLevel | None = None) -> LogInfo:
        """Returns where the log begins and ends, its size and its limits."""
        return _decode_info(await self._port.query(self._ref, QueryOp.INFO, [], read=read or self._read))

    async def size(self, *, read: ReadLevel | None = None) -> int:
        """Returns the number of entries."""
        source = QuerySource(self._port, self._ref, read or self._read)
        info = _decode_info(await source.query(QueryOp.INFO, []))
        span = info.next - info.first
        if span <= 1:
            return span
        count, step = partial(_count_entries, source, info.first, info.next), self._port.gathering.step
        # No write changes the count between these indexes, so it need not be part of a transaction.
        return await (count() if step is None else step.call_outside(count))

    async def distance(self, start: int, end: int) -> int:
        """Returns how many entries, also removed ones, have an index from ``start`` to before ``end``. Use it
        instead of subtracting indexes, which can have gaps."""
        source = QuerySource(self._port, self._ref, LINEARIZABLE)
        return await _count_entries(source, _check_index(start), _check_index(end))

    def watch(
        self,
        *,
        position: Position | None = None,
        initial: bool = False,
        progress: bool = False,
        buffer_bytes: int = BUFFER_BYTES,
    ) -> Watch[V]:
        """Watches the changes from now on: ``async with log.watch() as events``. Each appended entry is a
        ``put`` event, whose key is the entry's index. A ``trimmed`` event means that the entries before the
        event's key are removed. The options are those of :meth:`Map.watch`."""
        return self._watch(position=position, initial=initial, progress=progress, buffer_bytes=buffer_bytes)


def _check_index(index: int) -> int:
    if check_int64(index, "index") < 0:
        raise ValueError(f"an index is not negative, as {index} is")
    return index


def _encode_limit(limit: Any) -> int | None:
    """Converts an argument of ``retain`` to one of LIMIT."""
    if limit is KEEP:
        return None
    return 0 if limit is None else _check_limit(limit)


def _check_limit(limit: int) -> int:
    if check_int64(limit, "limit") < 1:
        raise ValueError(f"a limit is above 0, not {limit}; None removes it")
    return limit


def _encode_consumer_name(name: str) -> bytes:
    return check_name(name, "consumer's name").encode()


publish(EntriesMissed, Log, LogEntry, LogInfo)

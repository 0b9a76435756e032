"""Records the reads and writes of one run of an ``atomically`` function, and builds the steps that check and
commit them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final

from quorate.primitives.errors import Code, TooLarge
from quorate.primitives.handles.handle import LINEARIZABLE, run_concurrently
from quorate.primitives.handles.many import call_all_partitions, fetch_many
from quorate.primitives.handles.ranges import Bounds, Row
from quorate.primitives.handles.steps import ReadStep, Step
from quorate.primitives.replicated.sorted_entries import CHECKED_ENTRIES_MAX, QueryOp, digest_range
from quorate.primitives.types.counter import machine as counters
from quorate.primitives.types.counter.handle import Counter
from quorate.primitives.types.map import machine as maps
from quorate.primitives.types.map.handle import Map
from quorate.primitives.types.value import machine as values
from quorate.primitives.types.value.handle import Value
from quorate.primitives.wire.limits import PAGE_ROWS_MAX
from quorate.primitives.wire.operations import ENTRY_HEADER
from quorate.primitives.wire.pages import decode_page
from quorate.primitives.wire.records import Answer

Name = tuple[str, str]
"""A primitive's namespace and name. Two handles may refer to the same primitive."""
Place = tuple[str, str, Any]
"""Identifies the data of a read: a primitive's namespace and name, and an encoded key or the bounds of a
range."""

# --- Reads ------------------------------------------------------------------------------------------------
# Each is linearizable, and can be a step.


async def read_row(handle: Map | Value | Counter, key: bytes) -> bytes | None:
    """Reads one stored row. For a map or a value, returns the entry with its header. For a counter, returns
    the encoded number. Returns None if there is no such row."""
    if isinstance(handle, Map):
        answer = await handle._port.query(handle._ref, maps.QueryOp.GET, [key], key=key)
    else:
        op = values.QueryOp.GET if isinstance(handle, Value) else counters.QueryOp.GET
        answer = await handle._port.query(handle._ref, op, [])
    return answer.result if answer is not None and answer.code == Code.OK else None


async def read_rows(handle: Map | Value | Counter, keys: list[bytes]) -> list[bytes | None]:
    """Returns the row of each key, as :func:`read_row` does: an entry with its header, or None if it is
    absent."""
    if len(keys) == 1:
        return [await read_row(handle, keys[0])]
    return await fetch_many(handle._port, handle._ref, maps.QueryOp.GET_MANY, keys, LINEARIZABLE)


async def read_pages(query: Callable[[list[Any]], Awaitable[Answer | None]], bounds: Bounds) -> list[Row]:
    """Reads one partition's entries of a range, page by page. Stops early once it has more entries than a
    transaction can check."""
    rows: list[Row] = []
    start = bounds.start
    while True:
        answer = await query([start, bounds.end, PAGE_ROWS_MAX, True, False])
        page, has_more = ([], False) if answer is None else decode_page(answer.result)
        rows += page
        if not has_more or len(rows) > CHECKED_ENTRIES_MAX:
            return rows
        start = rows[-1][0] + b"\x00"


async def read_range(handle: Map, bounds: Bounds) -> list[Row]:
    """Returns the entries of a range in order, each with its header."""
    port, ref = handle._port, handle._ref
    if (step := port.gathering.step) is not None:
        step.depend_on(lambda event: bounds.contains(event.key))

    def read(partition: int) -> Awaitable[list[Row]]:
        return read_pages(lambda args: port.query(ref, QueryOp.RANGE, args, partition=partition), bounds)

    return sorted([row for rows in await call_all_partitions(port, ref, read) for row in rows])


async def check_range(handle: Map, bounds: Bounds, rows: list[Row]) -> bool:
    """Returns whether a range has exactly these entries, with these revisions."""
    port, ref = handle._port, handle._ref
    resolved, rows_by_partition = ref.last, dict[int, list[Row]]()
    for row in rows:
        rows_by_partition.setdefault(0 if resolved is None else port._locate(resolved, row[0])[1], []).append(
            row
        )

    async def check(partition: int) -> bool:
        args = [bounds.start, bounds.end, digest_range(rows_by_partition.get(partition, []))]
        answer = await port.query(ref, QueryOp.HAS_RANGE, args, partition=partition)
        return not rows if answer is None else answer.code == Code.OK

    return all(await call_all_partitions(port, ref, check))


async def check_number(handle: Counter, number: int) -> bool:
    """Returns whether a counter has this number."""
    answer = await handle._port.query(handle._ref, counters.QueryOp.HAS_NUMBER, [number])
    return not number if answer is None else answer.code == Code.OK


# --- What a run knows -------------------------------------------------------------------------------------


class Entry:
    """Tracks what one run of an ``atomically`` function has read from an entry and written to it. The entry
    is a key of a map, a value or a counter."""

    __slots__ = ("body", "handle", "has_step", "key", "place", "revision", "was_read", "write")

    def __init__(self, handle: Any, key: tuple[Any, ...], place: Place, has_step: bool) -> None:
        self.handle: Final = handle
        self.key: Final = key
        """The key, as the leading arguments for the handle's methods. The tuple is empty for a value or a
        counter."""
        self.place: Final = place
        self.revision: int | None = None
        """The revision that was read: None if the entry was not read, and 0 if it was absent. A counter has
        no revision, and gets 1 once it is read."""
        self.body: bytes | None = None
        """The encoded value that was read."""
        self.write: Write | None = None
        """The last pending write of this entry. None if the entry has no pending write, or if a later
        ``tx.step`` may have changed the entry."""
        self.was_read = False
        """Whether the function has seen the entry, or its own write of it."""
        self.has_step = has_step
        """Whether a step added with ``tx.step`` may have changed this entry."""

    def __str__(self) -> str:
        return f"{self.key[0]!r} of {self.handle!r}" if self.key else repr(self.handle)

    def note(self, row: bytes | None) -> None:
        """Records the entry's revision and value from the ``row`` that was read. ``row`` is None if the entry
        is absent. Only the first read counts."""
        if self.revision is not None:  # Another task of the function has read the entry in the meantime.
            return
        if isinstance(self.handle, Counter):
            self.revision, self.body = 1, row
        else:
            self.revision = 0 if row is None else ENTRY_HEADER.unpack_from(row)[0]
            self.body = None if row is None else row[ENTRY_HEADER.size :]

    @property
    def has_revision(self) -> bool:
        """Whether the entry was read with a revision, which never returns once the entry has changed. An
        absent entry or a counter may change, and then have its earlier value again."""
        return bool(self.revision) and not isinstance(self.handle, Counter)

    def read(self) -> Step[Any]:
        """Returns the transaction step that reads this entry."""
        return ReadStep(self.handle, read_row, (self.handle, self.place[2]), {})

    def check(self) -> Step[Any]:
        """Returns the transaction step that checks that this entry is unchanged since it was read."""
        if isinstance(self.handle, Counter):
            return Step(self.handle, check_number, (self.handle, decode_number(self.body)), {})
        return Step(self.handle, self.handle.check, self.key, {"revision": self.revision})


async def find_changed(entries: list[Entry]) -> Entry | None:
    """Checks entries that have a revision, all at once and without reserving them. Returns one that has
    changed. If none has, each was unchanged from its read to its check, so all were true between the last
    read and the first check."""
    checks = [partial(entry.handle.check, *entry.key, revision=entry.revision) for entry in entries]
    results = await run_concurrently(checks)
    return next((entry for entry, holds in zip(entries, results, strict=True) if not holds), None)


def decode_number(body: bytes | None) -> int:
    """Decodes a counter's number. An absent counter (None) has the number 0."""
    return 0 if body is None else int(counters.NUMBER.unpack(body)[0])


class Range:
    """A range of a sorted map, as one run of an ``atomically`` function has read it."""

    __slots__ = ("bounds", "handle", "place", "rows")

    def __init__(self, handle: Map, bounds: Bounds, rows: list[Row]) -> None:
        """Raises TooLarge if the range has more entries than a transaction can check."""
        self.handle: Final = handle
        self.bounds: Final = bounds
        self.place: Final[Place] = handle._ref.namespace, handle._ref.name, bounds
        self.rows: Final = rows
        if len(rows) > CHECKED_ENTRIES_MAX:
            raise TooLarge(f"{self} has over {CHECKED_ENTRIES_MAX:,} entries: give tx.range narrower bounds")

    def __str__(self) -> str:
        return f"the range {self.bounds.describe()} of {self.handle!r}"

    def read(self) -> Step[Any]:
        """Returns the transaction step that reads this range."""
        return ReadStep(self.handle, read_range, (self.handle, self.bounds), {})

    def check(self) -> Step[Any]:
        """Returns the transaction step that checks that this range is unchanged since it was read."""
        return Step(self.handle, check_range, (self.handle, self.bounds, self.rows), {})


Read = Entry | Range


class Write:
    """A pending write of an entry: the net effect of consecutive puts and removals."""

    __slots__ = ("body", "entry", "handle", "is_first", "options", "value")

    def __init__(self, entry: Entry) -> None:
        self.entry: Final = entry
        self.is_first: Final = not entry.has_step
        """Whether this write comes before any step that may change the entry. If so, the entry is still as it
        was read, and the write itself can check the entry's revision."""
        self.handle = entry.handle
        self.body: bytes | None = None
        """The encoded value to write, or None if the write removes the entry."""
        self.value: Any = None
        self.options: dict[str, Any] = {}

    @property
    def checks_entry(self) -> bool:
        """Whether the write's step can check the entry's revision. A conditional write keeps the lifetime
        unless it names another, so it cannot stand for a plain put without options."""
        return self.is_first and (self.body is None or not self.entry.revision or any(self.options.values()))

    def as_step(self) -> Step[Any]:
        revision = self.entry.revision if self.checks_entry else None
        handle, key, is_map = self.handle, self.entry.key, isinstance(self.handle, Map)
        if self.body is None:
            method = handle.check if not revision else handle.remove if is_map else handle.unset
            return Step(handle, method, key, {"revision": revision})
        options = self.options if is_map else {"ttl": self.options.get("ttl")}
        if revision is None:
            return Step(handle, handle.put if is_map else handle.set, (*key, self.value), options)
        if is_map and not revision:
            return Step(handle, handle.put_if_absent, (*key, self.value), options)
        return Step(handle, handle.replace, (*key, self.value), {"revision": revision, **options})

"""The client's handle for key spaces."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple, Never, TypeVar, overload

from quorate.primitives.errors import Code, Compacted
from quorate.primitives.handles.forms import SoughtValue
from quorate.primitives.handles.gathering import call_outside_transaction
from quorate.primitives.handles.handle import ReadLevel, check_revision
from quorate.primitives.handles.many import PartitionScan
from quorate.primitives.handles.marks import READ, WRITE, single_request
from quorate.primitives.handles.ranges import Bounds, Items, Page, Ranges, check_missing_revision
from quorate.primitives.handles.updates import keep_fields
from quorate.primitives.handles.values import PLAIN, D, V
from quorate.primitives.handles.watch import BUFFER_BYTES
from quorate.primitives.handles.watching import PinnedHandle, Watch
from quorate.primitives.public import publish
from quorate.primitives.types.kv.handle_lease import DetachedLease, LeaseLike
from quorate.primitives.types.kv.handle_lease import KvLease as KvLease
from quorate.primitives.types.kv.handle_lease import LeaseInfo as LeaseInfo
from quorate.primitives.types.kv.handle_moments import complete_results
from quorate.primitives.types.kv.handle_steps import AnyStep as AnyStep
from quorate.primitives.types.kv.handle_steps import Check as Check
from quorate.primitives.types.kv.handle_steps import Get as Get
from quorate.primitives.types.kv.handle_steps import KvEntry as KvEntry
from quorate.primitives.types.kv.handle_steps import KvPage as KvPage
from quorate.primitives.types.kv.handle_steps import Put as Put
from quorate.primitives.types.kv.handle_steps import Remove as Remove
from quorate.primitives.types.kv.handle_steps import TransactionResult as TransactionResult
from quorate.primitives.types.kv.handle_steps import (
    check_step_count,
    decode_entry,
    decode_result,
    encode,
    stored_value,
    value_of,
)
from quorate.primitives.types.kv.handle_watch import Changes, event_shape
from quorate.primitives.types.kv.handle_watch import KeyRange as KeyRange
from quorate.primitives.types.kv.machine import KvMachine, Op, QueryOp
from quorate.primitives.wire.codec import Key, encode_key, read_key
from quorate.primitives.wire.durations import Duration, to_ttl_ms
from quorate.primitives.wire.position import Position
from quorate.primitives.wire.records import U64
from quorate.primitives.wire.unreadable import Unreadable

T = TypeVar("T")
_ATTEMPTS_MAX: Final = 5


class KvHistory(NamedTuple):
    """The range of revisions of a key space that can be read."""

    oldest: int
    """The oldest revision that can be read, or 0 if nothing is compacted."""
    latest: int
    """The current revision."""
    seconds: float | None
    """For how many seconds revisions are kept, or None if they stay until :meth:`Kv.compact`."""


class Kv(PinnedHandle[V]):
    """A key-value store for programs that know etcd. It offers transactions that compare and then write,
    reads at earlier revisions, and leases.

    Keys and values are those of a map, and keys have the order of a sorted map. The whole key space is in one
    Raft group, so all calls take effect one after the other. Each change has a *revision*, a number that only
    grows. Revisions are not consecutive. The changes of a transaction have the same revision.

    Every earlier revision can be read until the history is compacted: with :meth:`compact`, or automatically
    with :meth:`keep_history`. Without either, the history grows with every change. Reading a compacted
    revision raises ``Compacted``, which names the oldest readable revision. The same error is raised for a
    revision from before the key space was created, for example from a deleted key space of the same name.

    Use a map where no transactions or earlier revisions are needed: it spreads its load over many groups.

    Every call waits for the cluster and raises ``QuorateError`` if that fails. While the session lives, a
    write takes effect exactly once, however often the client has to send it. ``read`` sets the consistency
    level of a read; the default is the handle's.

    <!-- runnable -->
    ```python
    import asyncio, quorate
    from quorate import Check, Get, Put

    async def main():
        async with quorate.connect("quorate://127.0.0.1:7400") as client:
            settings = client.kv("documented settings")
            seen = await settings.put("mode", "green")
            result = await settings.transact(
                [Check("mode", revision=seen)],
                [Put("mode", "blue"), Put("changed by", "ann")],
                [Get("mode")],
            )
            assert result.held
            assert await settings.get("mode") == "blue"
            assert await settings.get("mode", revision=seen) == "green"

    asyncio.run(main())  # or trio.run(main)
    ```
    """

    TYPE = KvMachine.TYPE
    NAME = KvMachine.NAME
    EVENTS = event_shape(PLAIN)
    _shape = staticmethod(event_shape)

    __slots__ = ()

    # --- One entry ------------------------------------------------------------------------------------

    @overload
    async def get(
        self: Kv[Never],
        key: Key,
        default: Any = None,
        *,
        revision: int | None = None,
        read: ReadLevel | None = None,
    ) -> Any: ...
    @overload
    async def get(
        self, key: Key, default: None = None, *, revision: int | None = None, read: ReadLevel | None = None
    ) -> V | None: ...
    @overload
    async def get(
        self, key: Key, default: D, *, revision: int | None = None, read: ReadLevel | None = None
    ) -> V | D: ...
    @single_request(READ)
    async def get(
        self, key: Key, default: Any = None, *, revision: int | None = None, read: ReadLevel | None = None
    ) -> Any:
        """Returns the value of ``key``, or ``default`` if there is no entry. With ``revision``, returns the
        value as it was at that revision. Raises Unreadable if the stored bytes are not a valid value."""
        entry = await self.entry(key, revision=revision, read=read)
        if entry is None:
            return default
        if isinstance(entry.value, Unreadable):
            description = f"the value of {key!r} in the key space {self.name!r}"
            raise entry.value.named(description, "put another value, or remove the entry")
        return entry.value

    @single_request(READ)
    async def entry(
        self, key: Key, *, revision: int | None = None, read: ReadLevel | None = None
    ) -> KvEntry[V] | None:
        """Returns the entry of ``key`` with its revisions and its lease, or None. With ``revision``, returns
        the entry as it was at that revision."""
        args = [encode_key(key), _revision_or_zero(revision)]
        answer = await self._port.query(self._ref, QueryOp.GET, args, read=read or self._read)
        if answer is None:
            check_missing_revision(self._ref, revision)
        return None if answer is None or answer.code != Code.OK else decode_entry(self._codec, answer.result)

    @single_request(READ)
    async def contains(self, key: Key, *, revision: int | None = None, read: ReadLevel | None = None) -> bool:
        """Returns whether ``key`` has an entry, or had one at ``revision``."""
        return await self.entry(key, revision=revision, read=read) is not None

    @single_request(WRITE)
    async def put(self, key: Key, value: V, *, lease: LeaseLike | int | None = None) -> int:
        """Sets the entry and returns its new revision. With ``lease``, a :class:`KvLease` or its number, the
        entry is removed when the lease ends; otherwise it stays. Raises CommandRefused if the lease has
        ended."""
        return (await self.transact([], [Put(key, value, lease)])).revision

    @single_request(WRITE)
    async def put_if_absent(self, key: Key, value: V, *, lease: LeaseLike | int | None = None) -> bool:
        """Sets the entry if there is none. Returns whether it did."""
        return (await self.transact([Check(key, exists=False)], [Put(key, value, lease)])).held

    async def replace(
        self, key: Key, value: V, *, revision: int, lease: LeaseLike | int | None = None
    ) -> bool:
        """Sets the entry if it still has ``revision``. Returns whether it did.

        The entry keeps its lease, unless ``lease`` names another, or is 0 for none. In Python, with
        ``type=``, it also keeps the stored fields that your class does not declare. To keep either, the call
        first reads the entry."""
        if check_revision(revision) and (lease is None or self._codec.may_drop_fields(value)):
            read = partial(self._port.query, self._ref, QueryOp.GET, [encode_key(key), 0])
            answer = await call_outside_transaction(self._port, read)
            if answer is not None and answer.code == Code.OK:
                entry = decode_entry(self._codec, answer.result)
                if entry.revision == revision:
                    value = keep_fields(self._codec, stored_value(answer.result), value)
                    lease = entry.lease if lease is None else lease
        return (await self.transact([Check(key, revision=revision)], [Put(key, value, lease)])).held

    @single_request(WRITE)
    async def remove(self, key: Key, *, revision: int | None = None) -> bool:
        """Removes the entry if there is one, and returns whether it did. With ``revision``, it does so only
        if the entry was last changed at that revision."""
        checks = [] if revision is None else [Check(key, revision=revision)]
        result = await self.transact(checks, [Remove(key)])
        return result.held and result.results[0] is True

    # --- Transactions ---------------------------------------------------------------------------------

    async def transact(
        self, checks: Iterable[Check], then: Iterable[AnyStep], otherwise: Iterable[AnyStep] = ()
    ) -> TransactionResult:
        """Atomically runs the steps of ``then`` if all ``checks`` hold, and the steps of ``otherwise`` if
        they do not. Without checks it runs ``then``.

        Steps are :class:`Put`, :class:`Remove` and :class:`Get`, and each sees what the earlier ones did. A
        transaction may have up to 128 checks and steps, 1 MiB of values and 8 ranges. It may read up to 1,000
        entries from its ranges. Raises TooLarge beyond these limits, and CommandRefused if a lease has ended.
        Raises Overloaded for a short time after thousands of entries of a range were removed. After any of
        these errors, nothing has changed.

            await kv.transact([Check("mode", revision=seen)], [Put("mode", "blue"), Put("by", "ann")])
        """
        for argument in (checks, then, otherwise):
            if isinstance(argument, (Check, AnyStep)):
                raise TypeError(f"checks and steps come in lists: [{argument!r}]")
        then_steps, otherwise_steps = tuple(then), tuple(otherwise)
        invalid_step = next(
            (step for step in (*then_steps, *otherwise_steps) if not isinstance(step, AnyStep)), None
        )
        if invalid_step is not None:
            raise TypeError(f"a step is a quorate.Put, Remove or Get, not {type(invalid_step).__name__}")
        check_list = list(checks)
        check_step_count(len(check_list) + len(then_steps) + len(otherwise_steps))
        checks_with_values = [(check, await self._encode_expected(check)) for check in check_list]
        args, body = encode(self._codec, checks_with_values, then_steps, otherwise_steps)
        answer = await self._port.command(self._ref, Op.TRANSACT, args, body)
        held, results = await complete_results(self._port, self._ref, args, body, answer)
        decoded = map(partial(decode_result, self._codec), then_steps if held else otherwise_steps, results)
        return TransactionResult(held, answer.revision, tuple(decoded))

    async def _encode_expected(self, check: Check) -> bytes:
        """Returns the encoded value that a check expects, or ``b""`` if it expects none. If the entry stores
        an equal value in another encoding, returns the stored bytes instead."""
        if not isinstance(check, Check):
            raise TypeError(f"a check is a quorate.Check, not {type(check).__name__}")
        if check.value is ...:
            return b""
        sought = SoughtValue(self._codec, check.value)
        # Read the stored encoding first. A retry is not possible, since a failed check runs the `otherwise`
        # steps.
        if sought.has_other_encodings:
            args = [encode_key(check.key), 0]
            answer = await call_outside_transaction(
                self._port, lambda: self._port.query(self._ref, QueryOp.GET, args)
            )
            if answer is not None and answer.code == Code.OK:
                stored = stored_value(answer.result)
                return stored if sought.matches(stored) else sought.encoded
        return sought.encoded

    # --- Ranges ---------------------------------------------------------------------------------------

    def range(
        self,
        start: Key | None = None,
        end: Key | None = None,
        *,
        revision: int | None = None,
        limit: int | None = None,
        reverse: bool = False,
        read: ReadLevel | None = None,
    ) -> AsyncIterator[tuple[Key, V]]:
        """Iterates over keys and values from ``start`` to before ``end``, in order, with ``async for``. A
        bound of None is open. ``limit`` is the maximum number of entries to return. ``reverse`` begins with
        the last entry.

        All entries are shown as they were at one revision: ``revision`` if given, and otherwise the revision
        of the first page. They are read in pages, so Compacted is raised if that revision is compacted
        meanwhile."""
        bounds = Bounds.between(start, end)
        return Items(
            self._range(self._decode_item, bounds, revision, limit=limit, reverse=reverse, read=read)
        )

    def prefix(
        self,
        prefix: str | bytes,
        *,
        revision: int | None = None,
        limit: int | None = None,
        reverse: bool = False,
        read: ReadLevel | None = None,
    ) -> AsyncIterator[tuple[Key, V]]:
        """Iterates over the entries whose keys begin with ``prefix`` and have the same type as ``prefix``,
        like :meth:`range`."""
        bounds = Bounds.with_prefix(prefix)
        return Items(
            self._range(self._decode_item, bounds, revision, limit=limit, reverse=reverse, read=read)
        )

    def pages(
        self,
        start: Key | None = None,
        end: Key | None = None,
        *,
        prefix: str | bytes | None = None,
        revision: int | None = None,
        limit: int | None = None,
        reverse: bool = False,
        read: ReadLevel | None = None,
    ) -> AsyncIterator[Page[tuple[Key, KvEntry[V]]]]:
        """Iterates over the pages of a range, or of a prefix. Each page has up to 1,000 pairs of key and
        entry, and up to 256 KiB. All pages show the same revision, ``page.position.revision(0)``. An empty
        range has one page."""
        bounds = Bounds.from_options(start, end, prefix)
        return self._range(
            lambda key, row: (read_key(key), decode_entry(self._codec, row)),
            bounds,
            revision,
            limit=limit,
            reverse=reverse,
            read=read,
        )

    def items(
        self, *, revision: int | None = None, read: ReadLevel | None = None
    ) -> AsyncIterator[tuple[Key, V]]:
        """Iterates over all keys and values in order; see :meth:`range`."""
        return self.range(revision=revision, read=read)

    def keys(self, *, revision: int | None = None, read: ReadLevel | None = None) -> AsyncIterator[Key]:
        """Iterates over the keys in order; see :meth:`range`."""
        return Items(self._range(lambda key, _: read_key(key), Bounds(), revision, read=read, values=False))

    def _decode_item(self, key: bytes, row: bytes) -> tuple[Key, V]:
        return read_key(key), value_of(self._codec, row)

    def _range(
        self,
        decode_row: Callable[[bytes, bytes], T],
        bounds: Bounds,
        revision: int | None,
        *,
        read: ReadLevel | None,
        limit: int | None = None,
        reverse: bool = False,
        values: bool = True,
    ) -> Ranges[T]:
        return Ranges(
            self._port,
            self._ref,
            decode_row,
            bounds,
            values=values,
            limit=limit,
            reverse=reverse,
            read=read or self._read,
            revision=_revision_or_zero(revision),
        )

    async def size(
        self,
        start: Key | None = None,
        end: Key | None = None,
        *,
        prefix: str | bytes | None = None,
        revision: int | None = None,
        read: ReadLevel | None = None,
    ) -> int:
        """Counts the entries: all of them, those in a range, or those with a prefix. With ``revision``,
        counts them as they were at that revision."""
        bounds, fixed_revision = Bounds.from_options(start, end, prefix), _revision_or_zero(revision)
        for _ in range(0 if fixed_revision else _ATTEMPTS_MAX - 1):
            # A compaction has removed the revision that was being counted, so start again at the current one.
            with suppress(Compacted):
                return await self._count(bounds, revision, read)
        return await self._count(bounds, revision, read)

    async def _count(self, bounds: Bounds, revision: int | None, read: ReadLevel | None) -> int:
        start_key, read_revision, total = bounds.start, revision or 0, 0
        while True:
            answer = await self._port.query(
                self._ref, QueryOp.SIZE, [start_key, bounds.end, read_revision], read=read or self._read
            )
            if answer is None:
                check_missing_revision(self._ref, revision)
                return 0
            total += int(U64.unpack_from(answer.result)[0])
            start_key, read_revision = answer.result[U64.size :], read_revision or answer.revision
            if not start_key:  # Nothing is left to count.
                return total

    async def remove_range(
        self, start: Key | None = None, end: Key | None = None, *, prefix: str | bytes | None = None
    ) -> bool:
        """Removes the entries from ``start`` to before ``end``, or those with a prefix, atomically, however
        many there are. Returns whether there were any. Raises ValueError without an argument: see
        :meth:`clear`.

        If at most eight entries are removed, watches get one event for each. Otherwise they get a single
        ``range_removed`` event."""
        Bounds.for_removal(start, end, prefix)
        result = await self.transact([], [Remove(start=start, end=end, prefix=prefix)])
        return result.results[0] is True

    async def clear(self) -> None:
        """Removes all entries atomically. Earlier revisions can still be read."""
        await self.transact([], [Remove()])

    # --- Leases ---------------------------------------------------------------------------------------

    async def grant(self, ttl: Duration | None = None) -> KvLease:
        """Returns a new lease. Entries that are put with the lease are removed when it ends. Without ``ttl``,
        the lease lasts as long as this client's session; otherwise it ends ``ttl`` seconds after the last
        :meth:`KvLease.renew`.

            async with await kv.grant() as lease:
                await kv.put("servers/a", "10.0.0.1:80", lease=lease)
                ...

        If a call without ``ttl`` is cancelled, its lease is removed. Raises SessionLost if the session is
        lost meanwhile."""
        ttl_ms = to_ttl_ms(ttl)
        answer = await self._port.command(self._ref, Op.GRANT, [ttl_ms], deferred=not ttl_ms)
        client_lease = DetachedLease() if ttl_ms else self._port.lease(self._ref)
        return KvLease(self._port, self._ref, int(U64.unpack(answer.result)[0]), client_lease)

    def lease(self, number: int) -> KvLease:
        """Returns a handle for the existing lease with that number. The lease may have been granted to any
        client. Does no I/O."""
        return KvLease(self._port, self._ref, check_revision(number, "lease"), DetachedLease())

    def leases(self, *, read: ReadLevel | None = None) -> AsyncIterator[int]:
        """Iterates over the numbers of all leases, oldest first."""
        return PartitionScan(
            self._port,
            self._ref,
            QueryOp.LEASES,
            lambda number, _: int(U64.unpack(number)[0]),
            values=False,
            read=read or self._read,
        )

    # --- History --------------------------------------------------------------------------------------

    async def compact(self, revision: int) -> None:
        """Discards the history before ``revision``. Earlier revisions can no longer be read, and no watch
        can begin there. Does nothing if that history is already discarded. Raises CommandRefused if
        ``revision`` is in the future."""
        await self._port.command(self._ref, Op.COMPACT, [check_revision(revision)])

    async def keep_history(self, seconds: Duration | None) -> None:
        """Sets for how many seconds earlier revisions are kept. The key space then compacts older revisions
        automatically, with a short delay. With None, only :meth:`compact` removes revisions."""
        await self._port.command(self._ref, Op.KEEP, [to_ttl_ms(seconds, "seconds")])

    @single_request(READ)
    async def history(self, *, read: ReadLevel | None = None) -> KvHistory:
        """Returns which revisions can be read."""
        answer = await self._port.query(self._ref, QueryOp.OLDEST, [], read=read or self._read)
        if answer is None:
            return KvHistory(0, 0, None)
        oldest, kept_ms = (int(U64.unpack_from(answer.result, offset)[0]) for offset in (0, U64.size))
        return KvHistory(oldest, answer.revision, kept_ms / 1000 if kept_ms else None)

    def watch(
        self,
        key: Key | None = None,
        *,
        prefix: str | bytes | None = None,
        revision: int | None = None,
        position: Position | None = None,
        initial: bool = False,
        previous: bool = False,
        progress: bool = False,
        buffer_bytes: int = BUFFER_BYTES,
    ) -> Watch[V]:
        """Watches the changes from now on; see :class:`~quorate.Watch`.

        With ``revision``, the watch begins after that revision, for example after the revision of your last
        read. 0 begins with the first change. Raises Compacted if the history begins later or the key space no
        longer exists, and BadPosition if it was deleted and created again since. The other options are those
        of a map's :meth:`~quorate.primitives.handles.watching.KeyedHandle.watch`.

        Besides a map's events there is ``range_removed``: many entries were removed at once. Its value is a
        :class:`KeyRange`, with which you can test whether a key is in the removed range: ``if key in
        event.value``. A watch of a key or a prefix gets this event only if the range overlaps the watched
        keys."""
        if revision is not None and (initial or position is not None):
            raise ValueError("a watch begins with a listing, at a position or at a revision")
        after = None if revision is None else check_revision(revision)
        return self._watch(
            key=None if key is None else encode_key(key),
            prefix=None if prefix is None else encode_key(prefix),
            position=position,
            initial=initial,
            previous=previous,
            progress=progress,
            buffer_bytes=buffer_bytes,
            stream=partial(Changes, self._port, after),
        )


def _revision_or_zero(revision: int | None) -> int:
    """Checks a revision for a query, and converts None to 0, which means the current state."""
    return 0 if revision is None else check_revision(revision)


publish(Kv, KvHistory)

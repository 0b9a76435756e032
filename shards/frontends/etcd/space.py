"""Reads and changes the etcd key space of a namespace, with the rights of one caller."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final, NamedTuple, TypeVar

import trio

from quorate.primitives.backoff import RetryDelays
from quorate.primitives.errors import Code, Overloaded, QuorateError
from quorate.primitives.handles.handle import LINEARIZABLE, SEQUENTIAL
from quorate.primitives.handles.reference import Reference
from quorate.primitives.handles.watch import WatchPort
from quorate.primitives.types.etcd.handle_counts import RangeCountCache
from quorate.primitives.types.etcd.handle_moments import complete_outcome, read_sorted_range
from quorate.primitives.types.etcd.handle_reading import (
    PageReader,
    RangeReader,
    retry_if_compacted,
    send_query,
)
from quorate.primitives.types.etcd.handle_sending import PAUSE_S, PAUSE_S_MAX, TRANSIENT_ERRORS, Sender
from quorate.primitives.types.etcd.handle_sorting import SortedRange, strip_sorting
from quorate.primitives.types.etcd.machine import EtcdMachine, QueryOp
from quorate.primitives.types.etcd.wire import (
    EtcdEntry,
    EtcdFlag,
    EtcdOutcome,
    EtcdPage,
    EtcdRange,
    EtcdTransaction,
)
from quorate.primitives.wire.position import Position
from quorate.primitives.wire.records import U64, Answer
from quorate.router.client.client import Client
from quorate.shards.frontends.etcd.wire.refusals import failure_of, is_overload

T = TypeVar("T")

NAME: Final = "etcd"
"""The name of the primitive that holds the etcd key space in each namespace."""
REQUEST_TIMEOUT_S: Final = 7.0
"""The seconds after which a request fails, as in etcd. The client may have a shorter timeout of its own."""
FEED_BYTES: Final = 32 << 20
"""The buffer size for a watch of the whole key space."""
ANSWER_BYTES_MAX: Final = 512 << 20
"""The maximum size of the entries in one response. Each entry counts as its key and value plus
``etcd_reading.ENTRY_BYTES``."""
FIRST_REVISION: Final = 1
"""The revision of a key space that has never been changed."""


class State(NamedTuple):
    """The range of revisions of a key space."""

    revision: int
    oldest: int
    """The oldest revision that can still be read; 0 if all revisions can be read."""


class RangeResult(NamedTuple):
    """The result of a range read."""

    revision: int
    """The key space's current revision."""
    page: EtcdPage
    """All the requested entries. The page says that more entries exist only if the request's limit cut the
    result short."""


class KeySpace:
    """One caller's access to the etcd key space of a namespace. Except where they say otherwise, the methods
    raise Failure."""

    def __init__(
        self, client: Client, namespace: str, header: Callable[[int], bytes] = lambda revision: b""
    ) -> None:
        self._client: Final = client
        self._counts: Final = RangeCountCache()
        self.keeper = self
        """The ``KeySpace`` through which long reads pin their revisions against compaction. Pinning needs the
        right to write, which this caller may lack."""
        self.ref: Final = Reference(namespace, NAME, EtcdMachine.TYPE, 0, None)
        self.header: Final = header
        """A function that encodes the ``ResponseHeader`` for a revision."""

    async def create(self) -> None:
        """Creates the key space, so that operators see it before it has keys. Raises QuorateError."""
        await self._client.spread(self.ref, [], create=True)

    async def raft_term(self, group: int) -> int:
        """Asks a group's leader for its Raft term. The caller must be the node itself."""
        return int((await _with_etcd_errors(self._client.admin("group", group)))["term"])

    async def command(self, op: int, arguments: list[Any], body: bytes = b"") -> Answer:
        """Runs a command."""
        return await _with_etcd_errors(self._command(op, arguments, body))

    async def query(
        self, op: int, arguments: list[Any], body: bytes = b"", *, is_local: bool = False
    ) -> Answer | None:
        """Runs a query, and returns its answer, or None if the key space does not exist. With ``is_local``,
        the answer may be slightly stale."""
        return await _with_etcd_errors(self._query(op, arguments, body, is_local=is_local))

    async def _command(self, op: int, arguments: list[Any], body: bytes) -> Answer:
        return await _call_with_retries(partial(self._client.command, self.ref, op, arguments, body))

    async def _query(
        self, op: int, arguments: list[Any], body: bytes, *, is_local: bool = False
    ) -> Answer | None:
        level = SEQUENTIAL if is_local else LINEARIZABLE
        return await _call_with_retries(
            partial(send_query, self._client, self.ref, op, arguments, body, read=level)
        )

    def _start_read(self, attempt: int = 0, *, is_local: bool = False) -> RangeReader:
        # Pinning a revision against compaction needs a leader, but a local read must work without a leader.
        # So a local read pins only when it is retried, after a compaction has removed its revision.
        command = None if is_local and not attempt else self.keeper._command
        query = partial(self._query, is_local=is_local)
        return RangeReader(query, command, counts=self._counts, bytes_max=ANSWER_BYTES_MAX)

    # --- Keys -----------------------------------------------------------------------------------------

    async def transact(
        self, transaction: EtcdTransaction, *, is_local: bool = False
    ) -> tuple[int, EtcdOutcome]:
        """Runs a transaction. Returns the revision after it, and the whole result of each step. ``is_local``
        lets a read-only transaction return stale data: see :meth:`query`."""
        begin = partial(self._start_read, is_local=is_local)
        sender = Sender(self._command, begin, query=partial(self._query, is_local=is_local), is_wide=True)

        async def run(reading: RangeReader) -> tuple[int, EtcdOutcome]:
            sent = await sender.send(strip_sorting(transaction))
            return sent.revision, await complete_outcome(transaction, sent, lambda: reading)

        # A transaction is only retried if it has changed nothing.
        return await _with_etcd_errors(retry_if_compacted(begin, run))

    async def range(
        self, key_range: EtcdRange, *, is_local: bool = False, is_kept: bool = False
    ) -> RangeResult:
        """Reads a range at one revision, in as many queries as it takes.

        A compaction refuses new reads of earlier revisions at once. But the cluster
        keeps these revisions for five more seconds, and a read that has begun pins its revision until it
        ends. If a read asked for the current revision, and a compaction still removes that revision, the read
        starts again.

        Set ``is_kept`` for a read that continues earlier work, for example to list a removed range for a
        watch. Such a read may begin at a compacted revision that is still stored, and its size has no limit.
        It fails as compacted only if the revision is gone. :meth:`scan` and :meth:`watch` have the same
        option."""
        if is_kept:
            reading = RangeReader(self._query, self.keeper._command)
            return RangeResult(*await _with_etcd_errors(reading.range(key_range, is_kept=True)))
        begin = partial(self._start_read, is_local=is_local)
        return RangeResult(
            *await _with_etcd_errors(retry_if_compacted(begin, lambda reading: reading.range(key_range)))
        )

    async def read_for_sorting(self, wanted: SortedRange, *, is_local: bool = False) -> RangeResult:
        """Reads a range that has a sort order. Apart from that, it works like :meth:`range`. The caller must
        still sort the entries and apply the limit, since a few extra entries may be returned."""
        begin = partial(self._start_read, is_local=is_local)
        return RangeResult(
            *await _with_etcd_errors(
                retry_if_compacted(begin, lambda reading: read_sorted_range(reading, wanted))
            )
        )

    async def scan(
        self,
        key_range: EtcdRange,
        take: Callable[[tuple[EtcdEntry, ...]], object],
        *,
        is_local: bool = False,
        is_kept: bool = False,
    ) -> None:
        """Passes the entries of a range to the callback ``take``, page by page, without accumulating them.
        Unlike :meth:`range`, it does not retry if a compaction removes the revision during the read."""
        uncounted = key_range._replace(flags=key_range.flags | EtcdFlag.UNCOUNTED)
        pages = PageReader(self._start_read(is_local=is_local), uncounted, is_kept=is_kept)
        while not pages.is_done:
            take((await _with_etcd_errors(pages.next())).entries)

    # --- For watches ----------------------------------------------------------------------------------

    async def state(self, *, is_local: bool = False) -> State:
        """Returns the key space's current and oldest revisions. With ``is_local``, they come from this node's
        replica, which needs no leader."""
        answer = await self.query(QueryOp.STATE, [], is_local=is_local)
        if answer is None:
            return State(FIRST_REVISION, 0)
        return State(*(number for (number,) in U64.iter_unpack(answer.result)))

    async def watch(self, after: int, *, is_kept: bool = False) -> WatchPort:
        """Opens a watch for the events after the revision ``after``. With ``is_kept``, it may start at a
        compacted revision that is still stored; see :meth:`range`."""
        answer = await _with_etcd_errors(
            RangeReader(self._query).ask(QueryOp.AT, [after], b"", after if is_kept else 0)
        )
        current_position = await self._client.position(self.ref)
        if answer is None or answer.code != Code.OK or current_position is None:
            return self._client.watch(self.ref, previous=True, buffer_bytes=FEED_BYTES)
        position = Position.at(
            current_position.cluster, current_position.primitive, [U64.unpack(answer.result)[0]]
        )
        return self._client.watch(self.ref, after=position, previous=True, buffer_bytes=FEED_BYTES)


async def _call_with_retries(call: Callable[[], Awaitable[T]]) -> T:
    """Calls the cluster, and retries while it is overloaded. Raises the call's own error, or TooSlowError
    after ``REQUEST_TIMEOUT_S``."""
    pauses = RetryDelays(PAUSE_S, PAUSE_S_MAX)
    with trio.fail_after(REQUEST_TIMEOUT_S):
        while True:
            try:
                return await call()
            except Overloaded as error:
                if not is_overload(error) or str(error) in TRANSIENT_ERRORS:
                    raise
            await trio.sleep(pauses.next_s())


async def _with_etcd_errors(outcome: Awaitable[T]) -> T:
    """Awaits ``outcome``, and converts its errors to the failures that etcd would report."""
    try:
        return await outcome
    except (QuorateError, trio.TooSlowError) as error:
        raise failure_of(error) from error

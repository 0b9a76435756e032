"""Reads the *late pages* of a step: result pages that did not fit into its transaction's answer, and are read
afterwards.

A transaction's reads show one moment, or fail. So a late page counts only if the partition's history shows no
change to the step's data between the transaction's revision and the page's.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Final

from quorate.primitives.errors import BadPosition, Compacted, Deleted, TooLarge
from quorate.primitives.handles.handle import ClientPort
from quorate.primitives.handles.reference import Reference
from quorate.primitives.handles.watch import PROGRESS, StreamEvent
from quorate.primitives.types.election import machine as election
from quorate.primitives.types.etcd import machine as etcd
from quorate.primitives.wire.events import EventKind
from quorate.primitives.wire.position import Position, make_watermark
from quorate.primitives.wire.records import Answer

_WITHOUT_EVENTS: Final = {
    (election.ElectionMachine.TYPE, election.QueryOp.LEADERSHIP),
    (etcd.EtcdMachine.TYPE, etcd.QueryOp.LEASES),
}
"""The queries whose data can change without a watch event. For these queries, any write in the group must
count as a change. So their callers use ``many.read_with_all_pages``, which avoids reading pages after the
transaction."""


class LateReads:
    """Reads the result pages of one step that did not fit into the transaction's answer. Also checks that the
    data did not change since the transaction. One object serves all partitions of the step."""

    __slots__ = ("_key", "_name", "_op", "_port", "_ref", "_unchecked_spans")

    def __init__(
        self, port: ClientPort, ref: Reference, op: int, name: str, *, key: bytes | None = None
    ) -> None:
        """``ref`` must be fixed to the primitive that the transaction has read, and ``op`` is the query that
        the step ran. If ``key`` is given, only the history of that key's partition is checked."""
        self._key: Final = key
        self._port: Final = port
        self._ref: Final = ref
        self._op: Final = op
        self._name: Final = name
        self._unchecked_spans: Final[dict[int, tuple[int, int]]] = {}
        """Maps each partition that still has to be checked to two revisions: the transaction's revision, and
        the revision of the last page read."""

    async def query(
        self, op: int, args: list[Any], body: bytes, partition: int, since: int, is_overtaken: bool
    ) -> Answer:
        """Reads a page. ``since`` is the transaction's revision in that partition. ``is_overtaken`` means
        that a later step of the transaction has changed the partition."""
        if is_overtaken:
            raise self._too_large_error("a later step changes what it reads")
        answer = await self._port.query(self._ref, op, args, body, partition=partition)
        if answer is None:
            raise self._too_large_error("its primitive was deleted meanwhile")
        if answer.revision > since:
            if (self._ref.type, self._op) in _WITHOUT_EVENTS:
                raise self._too_large_error("its data may have changed meanwhile")
            self._unchecked_spans[partition] = since, answer.revision
        return answer

    async def check(self, is_relevant: Callable[[StreamEvent], bool] | None) -> None:
        """Raises TooLarge if the pages may show a change that was made after the transaction. If given,
        ``is_relevant`` selects which changes of single keys count."""
        if any(
            is_relevant is None or not event.key or is_relevant(event) for event in await self._take_changes()
        ):
            raise self._too_large_error("its data changed meanwhile")

    async def read_previous_values(self, keys: Sequence[bytes]) -> dict[int, bytes | None]:
        """Looks up the old values of those ``keys`` that have changed since the transaction. The result maps
        a key's index in ``keys`` to the value that the key had in the transaction, or to None if it was
        absent. A read of single keys uses this method instead of :meth:`check`."""
        indexes = {key: index for index, key in enumerate(keys)}
        return {
            indexes[key]: value
            for key, value in (await self.list_previous_values(indexes.__contains__)).items()
        }

    async def list_previous_values(self, is_relevant: Callable[[bytes], bool]) -> dict[bytes, bytes | None]:
        """Looks up the old values of the keys that have changed since the transaction. Only keys for which
        ``is_relevant`` is true are included. The result maps each key to the value that it had in the
        transaction, or to None if it was absent."""
        previous_values: dict[bytes, bytes | None] = {}
        for event in await self._take_changes():
            if event.key and (not is_relevant(event.key) or event.key in previous_values):
                continue
            # An entry that is bound to a session disappears some time before its EXPIRED event, so its old
            # state is unknown.
            if not event.key or event.kind == EventKind.EXPIRED:
                raise self._too_large_error("its entries were cleared or expired meanwhile")
            previous_values[event.key] = event.previous
        return previous_values

    async def _take_changes(self) -> list[StreamEvent]:
        """Returns the events between the transaction and the pages that were read after it, and marks those
        revisions as checked."""
        spans = dict(self._unchecked_spans)
        self._unchecked_spans.clear()
        try:
            return await self._fetch_events(spans) if spans else []
        except (BadPosition, Compacted, Deleted) as error:
            raise self._too_large_error("the history no longer shows what changed meanwhile") from error

    async def _fetch_events(self, spans: dict[int, tuple[int, int]]) -> list[StreamEvent]:
        watch = partial(self._port.watch, self._ref, key=self._key)
        # Open a first watch only to get the current position. It is the start for the partitions that need no
        # check.
        async with watch() as events:
            current_position = events.position
        if current_position is None or current_position.primitive != self._ref.only:
            raise self._too_large_error("its primitive was deleted meanwhile")
        marks = [
            make_watermark(spans[partition][0]) if partition in spans else mark
            for partition, mark in enumerate(current_position.marks)
        ]
        start = Position(current_position.cluster, current_position.primitive, tuple(marks))
        ends = [
            spans[partition][1] if partition in spans else 0
            for partition in range(current_position.partitions)
        ]
        end = Position(
            current_position.cluster,
            current_position.primitive,
            tuple([revision and make_watermark(revision) for revision in ends]),
        )
        changes: list[StreamEvent] = []
        async with watch(after=start, previous=True, progress=True) as events:
            while not (events.position or start).covers(end):
                event = await events.next()
                if event.kind != PROGRESS and event.revision <= ends[event.partition]:
                    changes.append(event)
        return changes

    def _too_large_error(self, reason: str) -> TooLarge:
        return too_large_error(self._name, reason)


async def ready_answer(answer: Answer | None) -> Answer | None:
    """Wraps an answer that is already known in a coroutine. The answer is a page that came with the
    transaction, or None for a missing primitive."""
    return answer


async def confirm_absence(
    read: Awaitable[Any], require_absence: Callable[[], Awaitable[Any]], *, is_condition: bool
) -> Any:
    """Runs a read of a primitive that does not exist. Such a read sends no request. Its result or error is
    passed on only after ``require_absence`` has confirmed, in the transaction, that the primitive is still
    missing."""
    try:
        result = await read
    except Exception:
        await require_absence()
        raise
    if not is_condition or result is not False:
        await require_absence()
    return result


def too_large_error(step: str, reason: str) -> TooLarge:
    """Returns the error for a step whose read is too large to be consistent with its transaction."""
    return TooLarge(f"{step} reads more than fits into its transaction, and {reason}: read less at once")

"""Exports one moment of a running cluster.

The export first reads the selected primitives with ordinary queries, into a temporary file. That needs only
the right to read them, and costs nothing for the cluster's other data. The file shows one moment if nothing
has changed meanwhile, which three checks establish:

- A second read gives the same lines.
- No partition's history has an event between the two reads. That finds a change that was undone again.
- Counters have no history, so one transaction between the two reads finds the same numbers. If they are too
  many for that, their groups must have had no write at all.

Otherwise the export takes a backup, and reads that.
"""

from __future__ import annotations

import hashlib
import shutil
import sys
from collections.abc import Callable
from functools import partial
from itertools import batched
from tempfile import TemporaryFile, gettempdir
from typing import Any, Final

from quorate.ops.cli.exits import CONDITION, Failure
from quorate.ops.transfer.exporting import Export, Selection, write_export
from quorate.ops.transfer.lines import Line, encode_line
from quorate.ops.transfer.readers import SESSION_TYPES
from quorate.ops.transfer.sources import LiveSource, NeedsBackup
from quorate.primitives import registry
from quorate.primitives.errors import (
    BadPosition,
    Code,
    Compacted,
    Deleted,
    PermissionDenied,
    QuorateError,
    TooLarge,
)
from quorate.primitives.handles.handle import run_concurrently
from quorate.primitives.handles.reference import Reference
from quorate.primitives.handles.steps import step
from quorate.primitives.handles.watch import PROGRESS
from quorate.primitives.handles.watching import WatchedHandle
from quorate.primitives.types.counter.machine import NUMBER, CounterMachine
from quorate.primitives.wire.position import Position, make_watermark
from quorate.primitives.wire.records import Answer
from quorate.primitives.wire.together import format_name
from quorate.router.client.client import Client

_WATCHES_MAX: Final = 64
"""How many histories are checked at the same time."""
_CHANGED: Final = "the data changed during the export"


class _CheckedSource(LiveSource):
    """A source that remembers what it has read, and can check that this has not changed."""

    def __init__(self, client: Client, namespace: str, timeout_s: float) -> None:
        super().__init__(client, namespace, timeout_s)
        self._spans: Final[dict[str, tuple[Reference, dict[int, tuple[int, int]]]]] = {}
        """For each primitive, the revisions of each partition's first and last answer."""
        self._counters: Final[dict[str, int]] = {}

    async def query(self, ref: Reference, partition: int, op: int, args: list[Any], body: bytes) -> Answer:
        try:
            answer = await super().query(ref, partition, op, args, body)
        except Deleted:
            raise NeedsBackup(f"{format_name(ref.name)} was deleted during the export") from None
        spans = self._spans.setdefault(ref.name, (ref, {}))[1]
        spans[partition] = spans.get(partition, (answer.revision,))[0], answer.revision
        if ref.type == CounterMachine.TYPE and answer.code == Code.OK:
            self._counters[ref.name] = NUMBER.unpack(answer.result)[0]
        return answer

    async def check_counters(self) -> QuorateError | None:
        """Raises NeedsBackup if a counter has changed. Returns the error if no transaction reads them all."""
        if len(self._counters) < 2:  # The moment is that at which a single counter was read.
            return None
        handles: list[Any] = [self.client.open("counter", name) for name in self._counters]
        try:
            numbers = await self.call(
                partial(self.client.transact, *[step(one.get) for one in handles], across_groups=True)
            )
        except QuorateError as error:
            return error
        if list(numbers) != list(self._counters.values()):
            raise NeedsBackup(_CHANGED)
        return None

    def check_groups_of_counters(self, refusal: QuorateError) -> None:
        """Raises NeedsBackup if a counter's group has had a write between the counter's two reads.
        ``refusal`` is the result of :meth:`check_counters`."""
        if any(first < last for name in self._counters for first, last in self._spans[name][1].values()):
            reason = f"the cluster is in use, and one transaction cannot read {len(self._counters)} counters"
            if isinstance(refusal, TooLarge):
                raise NeedsBackup(reason, "Export them by name, 64 at a time")
            raise NeedsBackup(f"{reason} ({refusal})")

    async def check_histories(self) -> None:
        """Raises NeedsBackup if a partition has an event between its first and its last answer."""
        checks = [
            partial(self.call, partial(self._check_history, ref, spans))
            for ref, spans in self._spans.values()
            if _has_history(ref) and any(first < last for first, last in spans.values())
        ]
        for batch in batched(checks, _WATCHES_MAX, strict=False):
            await run_concurrently(batch)

    async def _check_history(self, ref: Reference, spans: dict[int, tuple[int, int]]) -> None:
        changed = NeedsBackup(f"{format_name(ref.name)} changed during the export")
        now = await self.client.position(ref)
        if now is None:
            raise changed
        start, end = (
            Position(
                now.cluster, now.primitive, tuple(make_watermark(spans[one][at]) for one in sorted(spans))
            )
            for at in (0, 1)
        )
        try:
            async with self.client.watch(ref, after=start, progress=True) as events:
                while not (events.position or start).covers(end):
                    event = await events.next()
                    if event.kind != PROGRESS and event.revision <= spans[event.partition][1]:
                        raise changed
        except BadPosition, Compacted, Deleted:
            raise changed from None


def _has_history(ref: Reference) -> bool:
    type_name = registry.names_by_number()[ref.type]
    return type_name not in SESSION_TYPES and issubclass(registry.load_handle_class(type_name), WatchedHandle)


async def _read(
    source: LiveSource, selection: Selection, write: Callable[[str], object]
) -> tuple[Export, bytes]:
    """Reads an export. Returns it with a hash of its lines, which ignores the passing of time."""
    digest = hashlib.sha256()

    def add(line: Line) -> None:
        text = encode_line(line)
        write(f"{text}\n")
        if "ttl_ms" in line or "delay_ms" in line:
            text = encode_line(line | {"ttl_ms": 0, "delay_ms": 0})
        digest.update(text.encode())

    export = Export(source, selection)
    await export.read(add, shows_progress=True)
    return export, digest.digest()


async def export_moment(client: Client, selection: Selection, timeout_s: float) -> None:
    """Writes one moment of the selected primitives to standard output. Raises Failure or QuorateError."""
    source = _CheckedSource(client, selection.namespace, timeout_s)
    with TemporaryFile("w+", encoding="ascii") as spool:

        def write(text: str) -> None:
            try:
                spool.write(text)
            except OSError as error:
                raise Failure(
                    f"cannot write to {gettempdir()}: {error}; set TMPDIR to a directory with space"
                ) from None

        try:
            export, digest = await _read(source, selection, write)
            refusal = await source.check_counters()
            if digest != (await _read(source, selection, lambda _: None))[1]:
                raise NeedsBackup(_CHANGED)
            if refusal is not None:
                source.check_groups_of_counters(refusal)
            await source.check_histories()
        except NeedsBackup as reason:
            spool.truncate(0)
            if obstacle := await _export_from_backup(client, selection):
                raise Failure(
                    f"{reason}, so the export must read a backup, but {obstacle}. "
                    f"{reason.remedy}, or export a backup with --snapshot",
                    CONDITION,
                ) from None
            return
        spool.seek(0)
        shutil.copyfileobj(spool, sys.stdout)
        sys.stdout.flush()
        await export.report()


async def _export_from_backup(client: Client, selection: Selection) -> str:
    """Takes a backup, and exports from it. If this user or host cannot take one, writes nothing and returns
    the reason."""
    try:
        # Imported late, as it loads node modules.
        from quorate.ops.transfer.backup_source import take_backup
    except ModuleNotFoundError as error:
        return f"this system cannot take one ({error})"
    try:
        async with take_backup(client, selection.namespace) as backup:
            await write_export(backup, selection)
    except PermissionDenied:
        return "that needs the right admin for the whole cluster"
    return ""

"""Commands that print events until they are interrupted."""

from __future__ import annotations

import math
import signal
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from dataclasses import asdict, is_dataclass
from inspect import signature
from typing import Annotated, Any, Final

import trio

from quorate.ops.cli.arguments import Flag, KeyArgument, Positive, Prefix, Revision
from quorate.ops.cli.common import DEFAULTS, CommonOptions, cancel_on_signal
from quorate.ops.cli.exits import CONDITION, DONE, INTERRUPTED, UsageError
from quorate.ops.cli.output import Live, LiveWriter, Row, print_position
from quorate.ops.cli.program import read_by
from quorate.ops.cli.tables import printable
from quorate.ops.cli.values import parse_position, show
from quorate.ops.commands.data.typed import Commands
from quorate.primitives.handles.watching import Watch
from quorate.primitives.registry import load_handle_class as handle_class
from quorate.primitives.wire.position import Position

PositionOption = Annotated[Position, read_by(parse_position, "POSITION")]

_EVENT_COLUMNS: Final = ("kind", "key", "value", "previous", "revision")
_KIND_WIDTH: Final = 8


async def consume_rows(
    common: CommonOptions,
    rows: AsyncGenerator[Row],
    take: Callable[[Row], Awaitable[None]],
    *,
    count: int | None,
) -> int:
    """Calls ``take`` with each row. Stops after ``count`` rows, on a signal, at the timeout, or at the end of
    ``rows``. Returns the exit code. The timeout counts as an error only if ``count`` is given and fewer rows
    arrived."""
    received_signals: list[int] = []
    rows_left = math.inf if count is None else count
    async with trio.open_nursery() as nursery:
        scope = nursery.cancel_scope
        if common.timeout is not None:
            scope.deadline = trio.current_time() + common.timeout
        await nursery.start(cancel_on_signal, scope, received_signals, signal.SIGINT)
        async with aclosing(rows):
            async for row in rows:
                await take(row)
                rows_left -= 1
                if rows_left <= 0:
                    break
        scope.cancel()
    if received_signals:
        return INTERRUPTED if received_signals[0] == signal.SIGINT else 128 + received_signals[0]
    return DONE if count is None or rows_left <= 0 else CONDITION


async def follow(
    common: CommonOptions, live: Live, rows: AsyncGenerator[Row], *, count: int | None = None
) -> int:
    """Prints ``rows`` as they arrive, until :func:`consume_rows` stops. Returns the exit code."""
    with LiveWriter(common.write, live) as writer:
        return await consume_rows(common, rows, writer.write, count=count)


_WATCH_HELP: Final = """Print changes as they happen, until interrupted.

On exit, it prints its position to standard error. Pass that to --position to continue.

Parameters
----------
key
    Only changes of this key.
prefix
    Only changes of keys with this prefix.
path
    Only changes of this node and the nodes below it.
revision
    Continue after this revision.
position
    Continue from the position at which another watch ended.
initial
    List the current contents first.
previous
    Also print the values that were replaced or removed.
count
    Stop after this many lines.
"""


def declare_watch(
    commands: Commands[Any],
    *,
    keyed: bool = False,
    listed: bool = True,
    always_previous: bool = False,
    has_paths: bool = False,
) -> None:
    """Adds the ``watch`` command to a primitive type's commands. ``keyed`` adds the options ``--key`` and
    ``--prefix``. ``listed`` adds ``--initial``. ``has_paths`` adds ``--path``. With ``always_previous``, the
    command always prints previous values, and has no ``--previous`` option."""
    handle_type: Any = handle_class(commands.type)
    has_previous = "previous" in signature(handle_type.watch).parameters
    has_revisions = "revision" in signature(handle_type.watch).parameters

    async def watch(
        handle: Any,
        /,
        *,
        key: KeyArgument | None = None,
        prefix: Prefix | None = None,
        path: str = "/",
        revision: Revision | None = None,
        position: PositionOption | None = None,
        initial: Flag = False,
        previous: Flag = False,
        count: Positive | None = None,
        common: CommonOptions = DEFAULTS,
    ) -> int:
        if type(prefix) is int:
            raise UsageError("--prefix does not work with integers; use --key")
        filter_options = {"key": key, "prefix": prefix} if keyed else {"path": path} if has_paths else {}
        initial_option = {"initial": initial} if listed else {}
        previous = previous or always_previous
        previous_option = {"previous": previous} if has_previous else {}
        revision_option = {"revision": revision} if has_revisions else {}
        event_watch = handle.watch(
            position=position, **revision_option, **previous_option, **filter_options, **initial_option
        )
        return await _print_events(event_watch, common, count, previous=previous)

    unsupported = [
        name
        for name, is_supported in (
            ("key", keyed),
            ("prefix", keyed),
            ("path", has_paths),
            ("initial", listed),
            ("previous", has_previous and not always_previous),
            ("revision", has_revisions),
        )
        if not is_supported
    ]
    full_signature = signature(watch)
    parameters = [one for name, one in full_signature.parameters.items() if name not in unsupported]
    watch.__signature__ = full_signature.replace(parameters=parameters)  # type: ignore[attr-defined]
    watch.__doc__ = _WATCH_HELP
    commands.follow(watch)


async def _print_events(watch: Watch, common: CommonOptions, count: int | None, *, previous: bool) -> int:
    columns = (
        _EVENT_COLUMNS if previous else tuple(column for column in _EVENT_COLUMNS if column != "previous")
    )
    async with watch as events:
        try:
            return await follow(
                common, Live(_format_event, columns), _event_rows(events, previous), count=count
            )
        finally:
            print_position(events.position)


async def _event_rows(events: Watch, with_previous: bool) -> AsyncGenerator[Row]:
    async for event in events:
        value: Any = event.value
        if is_dataclass(value) and not isinstance(value, type):
            value = asdict(value)
        row = {"kind": event.kind, "key": event.key, "value": value}
        if with_previous:
            row["previous"] = event.previous
        position = events.position
        yield {**row, "revision": event.revision, "position": None if position is None else str(position)}


def _format_event(row: Row) -> str:
    parts = [f"{row['kind']:{_KIND_WIDTH}}"]
    if row["key"] is not None:
        parts.append(show(row["key"]))
    if row["kind"] in ("put", "listed") or row["value"] is not None:
        parts.append(show(row["value"]))
    if row.get("previous") is not None:
        parts.append(f"(was {show(row['previous'])})")
    return printable("  ".join(parts).rstrip())

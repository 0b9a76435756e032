"""``quorate log``: entries in order, for any number of readers.

```console
$ quorate log append orders '{"id": 1}' '{"id": 2}' '{"id": 3}'
0
$ quorate log consume orders billing --count 2
0  {"id": 1}
1  {"id": 2}
$ quorate log consume orders billing --count 1
2  {"id": 3}
```

## log watch

The key of an event is an index. The kind `trimmed` means that the entries before that index were removed.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator
from dataclasses import asdict
from typing import Annotated, Any, Final

import trio

from quorate.ops.cli.arguments import Flag, Positive, Revision, ValueArgument, Whole
from quorate.ops.cli.common import DEFAULTS, CommonOptions
from quorate.ops.cli.exits import UsageError, notice
from quorate.ops.cli.output import Answer, Live, LiveWriter, Row, Rows, first
from quorate.ops.cli.program import read_by
from quorate.ops.cli.tables import printable
from quorate.ops.cli.values import parse_seconds, parse_whole, show
from quorate.ops.commands.data.following import consume_rows, declare_watch
from quorate.ops.commands.data.typed import Commands, declare_contents
from quorate.primitives.types.log.handle import EntriesMissed, Log

commands: Final = Commands(Log, helps={"consumer": "The consumer's name."})
app: Final = commands.app


def _parse_count(text: str) -> int:
    if text == "none":
        return 0
    if (count := parse_whole(text)) < 1:
        raise ValueError(f"{text}: expected a number above 0, or none")
    return count


_Count = Annotated[int, read_by(_parse_count, "N|none")]
_Age = Annotated[float, read_by(lambda text: 0.0 if text == "none" else parse_seconds(text), "DURATION|none")]


@commands.change
async def append(log: Log, value: ValueArgument, /, *more: ValueArgument) -> Answer:
    """Append entries, and print the index of the first new entry. The others get the following indexes.

    Parameters
    ----------
    more
        More entries.
    """
    indexes = await log.append_many([value, *more])
    return Answer({"name": log.name, "index": indexes[0], "appended": len(indexes)}, str(indexes[0]))


@commands.query
async def items(log: Log, /, *, start: Whole = 0, limit: Positive | None = None) -> Rows:
    """List the entries in order.

    Parameters
    ----------
    start
        Begin at this index.
    """
    rows = ({"index": entry.index, "value": entry.value} async for entry in first(log.read(start), limit))
    return Rows(("index", "value"), rows)


@commands.query
async def info(log: Log) -> Answer:
    """Print where a log begins and ends, its size and its limits."""
    return Answer({"name": log.name, **asdict(await log.info())}, parts=True)


@commands.change
async def retain(
    log: Log, *, entries: _Count | None = None, bytes: _Count | None = None, age: _Age | None = None
) -> Answer:
    """Set how much a log keeps. A limit that you leave out stays as it is, and `none` removes one.

    Parameters
    ----------
    entries
        Maximum number of entries.
    bytes
        Maximum size of all values together.
    age
        Maximum age of an entry.
    """
    given = {"entries": entries, "size": bytes, "age": age}
    changes: dict[str, Any] = {name: limit or None for name, limit in given.items() if limit is not None}
    if not changes:
        raise UsageError("name a limit; to remove all, pass --entries none --bytes none --age none")
    await log.retain(**changes)
    fields = {"bytes" if name == "size" else name: limit for name, limit in changes.items()}
    return Answer({"name": log.name, **fields})


@commands.change
async def trim(log: Log, before: Revision, /) -> Answer:
    """Remove the first entries.

    Parameters
    ----------
    before
        The index of the first entry that stays.
    """
    await log.trim(before)
    return Answer({"name": log.name, "before": before})


@commands.query
async def consumers(log: Log) -> Rows:
    """List the consumers, each with the index of the next entry that it will read."""
    return Rows(
        ("consumer", "next"),
        ({"consumer": name, "next": next_index} async for name, next_index in log.consumers()),
    )


_SAVE_TIMEOUT_S: Final = 1.0
"""On exit, ``consume`` waits at most this long for the consumer's position to be saved."""


@commands.follow
async def consume(
    log: Log, consumer: str, /, *, count: Positive | None = None, common: CommonOptions = DEFAULTS
) -> int:
    """Print entries as they come, from where this consumer stopped, until interrupted.

    The cluster remembers the position. After a crash, up to 100 entries are repeated. Run one instance
    of a consumer at a time, for example under `quorate lock run`.

    Parameters
    ----------
    consumer
        A name for the reader; a new consumer begins with the first entry.
    count
        Stop after this many entries.
    """
    next_index = 0

    async def take(row: Row) -> None:
        nonlocal next_index
        await writer.write(row)
        next_index = row["index"] + 1

    with LiveWriter(common.write, Live(_format_entry, ("index", "value"))) as writer:
        try:
            return await consume_rows(common, _consume_rows(log, consumer), take, count=count)
        finally:
            if next_index:
                with trio.move_on_after(_SAVE_TIMEOUT_S, shield=True):
                    await log.save(consumer, next_index)


async def _consume_rows(log: Log, consumer: str) -> AsyncGenerator[Row]:
    while True:
        try:
            async for entry in log.consume(consumer):
                yield {"index": entry.index, "value": entry.value}
        except EntriesMissed as missed:
            notice(str(missed))


def _format_entry(row: Row) -> str:
    return printable(f"{row['index']}  {show(row['value'])}")


@commands.change
async def save(log: Log, consumer: str, next: Whole, /, *, back: Flag = False) -> Answer:
    """Set the index of the next entry that a consumer will read.

    Parameters
    ----------
    next
        The index of the entry.
    back
        Allow moving back, so that the consumer gets entries again.
    """
    await log.save(consumer, next, back=back)
    return Answer({"name": log.name, "consumer": consumer, "next": next})


@commands.change
async def forget(log: Log, consumer: str, /) -> Answer | None:
    """Remove a consumer.

    Exit code 3: there is no consumer with this name.
    """
    if not await log.forget(consumer):
        return None
    return Answer({"name": log.name, "consumer": consumer, "forgotten": True})


declare_contents(commands, "entries")
declare_watch(commands)

"""``quorate map``: the entries of a map.

```console
$ quorate map put colours sky blue -w json
{
  "key": "sky",
  "revision": ...
}
$ quorate map put colours sky '"grey"' --if-value blue
$ quorate map get colours sky
grey
$ quorate map put colours sky 7 --if-absent; echo "exit code $?"
exit code 4
$ quorate map put colours grass '{"rgb": [0, 128, 0]}' > revision
$ quorate map check colours grass "$(cat revision)"; echo "exit code $?"
exit code 0
$ quorate map items colours -w simple | sort
grass	{"rgb": [0, 128, 0]}
sky	grey
$ quorate -w jsonl map get colours grass
{"key": "grass", "value": {"rgb": [0, 128, 0]}, "revision": ..., "created": ..., "expires": null}
$ quorate map add-once colours painters ann; quorate map add-once colours painters ann
1
1
$ quorate map wait-for colours sky
grey
$ quorate map set-ttl colours sky 1h
$ quorate map ttl colours grass
never
$ quorate map increment colours painters --ttl 1m --keep-lifetime; quorate map ttl colours painters
2
never
$ quorate map pop colours sky
grey
$ quorate map remove colours sky; echo "exit code $?"
exit code 3
$ quorate map put colours grass 99999999999999999999; echo "exit code $?"
quorate: 99999999999999999999 is beyond the range of a 64-bit int; to store it as text, add --text
exit code 2
```

## map get

In JSON, an entry has `key`, `value`, `revision`, `created` and `expires`. `expires` is a time in milliseconds
on the clock of the group's log, or null.

## map ttl

In JSON, `ttl` is a number of seconds, or null.

## map items

A map that does not exist has no entries.
"""

from __future__ import annotations

import math
from typing import Annotated, Final

from quorate.ops.cli.arguments import (
    ABSENT,
    Condition,
    Flag,
    KeyArgument,
    Positive,
    Revision,
    Seconds,
    ValueArgument,
    Whole,
)
from quorate.ops.cli.exits import CONDITION, NOT_FOUND, UsageError
from quorate.ops.cli.output import Answer, Row, Rows, answer_with, first, met
from quorate.ops.cli.program import read_by
from quorate.ops.cli.values import parse_seconds, show, show_seconds
from quorate.ops.commands.data.following import declare_watch
from quorate.ops.commands.data.typed import PARTITION_OPTIONS, Commands, declare_contents
from quorate.primitives.types.map.handle import Entry, Map

commands: Final = Commands(Map, opening=PARTITION_OPTIONS)
app: Final = commands.app


@commands.create
async def put(
    entries: Map,
    key: KeyArgument,
    value: ValueArgument,
    /,
    *,
    ttl: Seconds | None = None,
    keep_lifetime: Flag = False,
    prev: Flag = False,
    if_absent: Annotated[Flag, Condition] = False,
    if_revision: Annotated[Revision | None, Condition] = None,
    if_value: Annotated[ValueArgument, Condition] = ABSENT,
) -> Answer:
    """Set the value of a key, and print its revision.

    With a condition it prints nothing, and the entry keeps its expiry or session unless you give --ttl. Exit
    code 4: the condition is not met.

    Parameters
    ----------
    prev
        Print the previous value, if any, instead of the revision.
    """
    if if_absent or if_revision is not None or if_value is not ABSENT:
        if prev:
            raise UsageError("--prev does not work with a condition; give one of them")
        keep_lifetime = keep_lifetime or ttl is None
    if if_absent:
        return met({"key": key}, await entries.put_if_absent(key, value, ttl=ttl))
    if if_revision is not None:
        return met(
            {"key": key},
            await entries.replace(key, value, revision=if_revision, ttl=ttl, keep_lifetime=keep_lifetime),
        )
    if if_value is not ABSENT:
        return met(
            {"key": key},
            await entries.compare_and_set(key, if_value, value, ttl=ttl, keep_lifetime=keep_lifetime),
        )
    if prev:
        old = await entries.get_and_put(key, value, ttl=ttl, keep_lifetime=keep_lifetime)
        if old is None:
            return Answer({"key": key, "previous": None})
        return Answer({"key": key, "previous": _entry_fields(old)}, show(old.value))
    return answer_with(key=key, revision=await entries.put(key, value, ttl=ttl, keep_lifetime=keep_lifetime))


@commands.query
async def get(entries: Map, key: KeyArgument, /) -> Answer | None:
    """Print the value of a key.

    -w json also prints its revisions and when it expires. Exit code 3: the key does not exist.
    """
    entry = await entries.entry(key)
    return None if entry is None else Answer({"key": key, **_entry_fields(entry)}, show(entry.value))


@commands.check
async def check(entries: Map, key: KeyArgument, revision: Revision, /) -> Answer:
    """Check that a key has the given revision, without changing anything.

    As a step of `quorate transact`, it makes the other steps conditional on that revision. Exit code 4: the
    revision differs.

    Parameters
    ----------
    revision
        The revision that `put` or `get -w json` printed; 0 means that the key does not exist.
    """
    return met({"key": key}, await entries.check(key, revision=revision), as_="met")


@commands.change
async def remove(
    entries: Map,
    key: KeyArgument,
    /,
    *,
    if_revision: Annotated[Revision | None, Condition] = None,
    if_value: Annotated[ValueArgument, Condition] = ABSENT,
) -> Answer:
    """Remove a key.

    Exit code 3: the key does not exist. 4: a condition is not met.
    """
    if if_value is ABSENT:
        removed = await entries.remove(key, revision=if_revision)
    else:
        removed = await entries.remove(key, value=if_value)
    conditional = if_revision is not None or if_value is not ABSENT
    still_exists = not removed and conditional and await entries.contains(key)
    return met({"key": key}, removed, as_="removed", otherwise=CONDITION if still_exists else NOT_FOUND)


@commands.change
async def pop(entries: Map, key: KeyArgument, /) -> Answer | None:
    """Remove a key, and print its value.

    Exit code 3: the key does not exist.
    """
    value = await entries.pop(key, ABSENT)
    return None if value is ABSENT else answer_with(key=key, value=value)


@commands.query
async def ttl(entries: Map, key: KeyArgument, /) -> Answer | None:
    """Print how long it takes until a key expires, or "never".

    Exit code 3: the key does not exist.
    """
    remaining_s = await entries.ttl(key)
    if remaining_s is None:
        return None
    if remaining_s == math.inf:
        return Answer({"key": key, "ttl": None}, "never")
    return Answer({"key": key, "ttl": remaining_s}, show_seconds(remaining_s))


def _parse_ttl(text: str) -> float | None:
    return None if text == "never" else parse_seconds(text)


@commands.change
async def set_ttl(
    entries: Map, key: KeyArgument, ttl: Annotated[float | None, read_by(_parse_ttl, "DURATION")], /
) -> Answer:
    """Change when a key expires, and keep its value.

    Exit code 3: the key does not exist.

    Parameters
    ----------
    ttl
        Expire after this long from now, in seconds or with a unit: 250ms, 2m, 1h, 7d; or never.
    """
    return met({"key": key}, await entries.set_ttl(key, ttl), as_="set", otherwise=NOT_FOUND)


@commands.create
async def increment(
    entries: Map,
    key: KeyArgument,
    number: Whole = 1,
    /,
    *,
    ttl: Seconds | None = None,
    keep_lifetime: Flag = False,
) -> Answer:
    """Add a number to the integer of a key, and print the sum.

    A key that does not exist counts as 0.

    Parameters
    ----------
    number
        The number to add; it may be negative.
    """
    return answer_with(
        key=key, value=await entries.increment(key, number, ttl=ttl, keep_lifetime=keep_lifetime)
    )


@commands.create
async def add_once(
    entries: Map, key: KeyArgument, member: str, /, *, ttl: Seconds | None = None, keep_lifetime: Flag = False
) -> Answer:
    """Add 1 to a key's integer, unless MEMBER was already counted, and print the count.

    Parameters
    ----------
    member
        A text, such as the name of a part of a job.
    ttl
        If the member is new, the key expires after this long.
    """
    added = await entries.add_once(key, member, ttl=ttl, keep_lifetime=keep_lifetime)
    return Answer({"key": key, "count": added.count, "is_new": added.is_new}, str(added.count))


@commands.wait
async def wait_for(entries: Map, key: KeyArgument, /) -> Answer:
    """Wait until a key exists, and print its value.

    Without --timeout, it waits indefinitely.
    """
    return answer_with(key=key, value=(await entries.wait_for([key]))[key])


@commands.query
async def items(entries: Map, /, *, limit: Positive | None = None) -> Rows:
    """List all entries."""
    rows = ({"key": key, "value": value} async for key, value in first(entries.items(), limit))
    return Rows(("key", "value"), rows)


declare_contents(commands, "entries")
declare_watch(commands, keyed=True)


def _entry_fields(entry: Entry) -> Row:
    return {
        "value": entry.value,
        "revision": entry.revision,
        "created": entry.created,
        "expires": entry.expires,
    }

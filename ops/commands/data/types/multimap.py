"""``quorate multimap``: several values for each key.

The values of a key are distinct, and stay in insertion order.

```console
$ quorate multimap put mail ann ann@example.org ann@example.com
2
$ quorate multimap put mail ann ann@example.org
0
$ quorate multimap get mail ann -w simple
ann@example.org
ann@example.com
$ quorate multimap remove mail ann ann@example.org
$ quorate multimap remove-all mail ann
1
```

## multimap watch

An event of the kind `removed` always has the removed value in `previous`. `emptied` means that all values of
the key were removed.
"""

from __future__ import annotations

from typing import Final

from quorate.ops.cli.arguments import KeyArgument, Positive, ValueArgument
from quorate.ops.cli.exits import DONE, NOT_FOUND
from quorate.ops.cli.output import Answer, Rows, answer_with, first, met
from quorate.ops.commands.data.following import declare_watch
from quorate.ops.commands.data.typed import PARTITION_OPTIONS, Commands, declare_contents
from quorate.primitives.types.multimap.handle import Multimap

commands: Final = Commands(Multimap, opening=PARTITION_OPTIONS, helps={"more": "More values."})
app: Final = commands.app


@commands.create
async def put(of: Multimap, key: KeyArgument, value: ValueArgument, /, *more: ValueArgument) -> Answer:
    """Add values to a key, and print how many of them were new."""
    return answer_with(key=key, added=await of.put_many([(key, one) for one in (value, *more)]))


@commands.query
async def get(of: Multimap, key: KeyArgument, /, *, limit: Positive | None = None) -> Rows:
    """List the values of a key, in the order in which they were put."""
    return Rows(("value",), ({"value": value} async for value in first(of.values(key), limit)))


@commands.query
async def contains(of: Multimap, key: KeyArgument, value: ValueArgument, /) -> Answer:
    """Exit with code 0 if the key has the given value, or 3 if not.

    Parameters
    ----------
    value
        JSON if it parses as JSON, else text.
    """
    return met({"key": key}, await of.contains(key, value), as_="contains", otherwise=NOT_FOUND)


@commands.create
async def replace(of: Multimap, key: KeyArgument, value: ValueArgument, /, *more: ValueArgument) -> Answer:
    """Replace all values of a key, and print how many values the key had before."""
    return answer_with(key=key, replaced=await of.replace_values(key, (value, *more)))


@commands.change
async def remove(of: Multimap, key: KeyArgument, value: ValueArgument, /) -> Answer:
    """Remove a value from a key.

    Exit code 3: the key does not have that value.

    Parameters
    ----------
    value
        JSON if it parses as JSON, else text.
    """
    return met({"key": key}, await of.remove(key, value), as_="removed", otherwise=NOT_FOUND)


@commands.change
async def remove_all(of: Multimap, key: KeyArgument, /) -> Answer:
    """Remove all values of a key, and print how many it had.

    Exit code 3: the key had no values.
    """
    count = await of.remove_all(key)
    return Answer({"key": key, "removed": count}, str(count), DONE if count else NOT_FOUND)


@commands.query
async def items(of: Multimap, /, *, limit: Positive | None = None) -> Rows:
    """List all keys with their values, one line for each value."""
    rows = ({"key": key, "value": value} async for key, value in first(of.items(), limit))
    return Rows(("key", "value"), rows)


declare_contents(commands, "values")
declare_watch(commands, keyed=True, always_previous=True)

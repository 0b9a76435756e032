"""``quorate counter-map``: a number for each key.

Each key has a 64-bit number, which starts at 0.

```console
$ quorate counter-map add views home
1
$ quorate counter-map add views about 5
5
$ quorate counter-map items views --limit 1 -w simple
about	5
$ quorate counter-map total views
6
$ quorate counter-map discard views home 3
1
```
"""

from __future__ import annotations

from typing import Final

from quorate.ops.cli.arguments import Flag, KeyArgument, Positive, Whole
from quorate.ops.cli.exits import DONE, NOT_FOUND
from quorate.ops.cli.output import Answer, Rows, answer_with
from quorate.ops.commands.data.following import declare_watch
from quorate.ops.commands.data.typed import PARTITION_OPTIONS, Commands, declare_contents
from quorate.primitives.types.counter_map.handle import CounterMap

commands: Final = Commands(CounterMap, opening=PARTITION_OPTIONS)
app: Final = commands.app


@commands.query
async def get(numbers: CounterMap, key: KeyArgument, /) -> Answer:
    """Print the number stored for a key, or 0 if the key has no entry."""
    return answer_with(key=key, number=await numbers.get(key))


@commands.create
async def add(numbers: CounterMap, key: KeyArgument, number: Whole = 1, /) -> Answer:
    """Add to the number of a key, and print the sum.

    Parameters
    ----------
    number
        The number to add; it may be negative.
    """
    return answer_with(key=key, number=await numbers.add(key, number))


@commands.create
async def set_(numbers: CounterMap, key: KeyArgument, number: Whole, /) -> Answer:
    """Set the number of a key, and print it.

    Parameters
    ----------
    number
        The new number.
    """
    await numbers.set(key, number)
    return answer_with(key=key, number=number)


@commands.change
async def discard(numbers: CounterMap, key: KeyArgument, number: Positive = 1, /) -> Answer:
    """Subtract from the number of a key, but not below 0, and print how much was subtracted.

    The entry is removed when its number becomes 0. Exit code 3: the number was not above 0.

    Parameters
    ----------
    number
        The maximum amount to subtract.
    """
    subtracted = await numbers.discard(key, number)
    return Answer({"key": key, "discarded": subtracted}, str(subtracted), DONE if subtracted else NOT_FOUND)


@commands.change
async def remove(numbers: CounterMap, key: KeyArgument, /) -> Answer | None:
    """Remove a key, and print its number.

    Exit code 3: the key does not exist.
    """
    number = await numbers.remove(key)
    return None if number is None else answer_with(key=key, number=number)


@commands.change
async def remove_zeros(numbers: CounterMap, /) -> Answer:
    """Remove all keys whose number is 0, and print how many."""
    return answer_with(name=numbers.name, removed=await numbers.remove_zeros())


@commands.query
async def items(numbers: CounterMap, /, *, limit: Positive | None = None, ascending: Flag = False) -> Rows:
    """List the entries, the highest number first.

    Parameters
    ----------
    ascending
        The lowest number first.
    """
    entries = (numbers.least_common if ascending else numbers.most_common)(limit)
    return Rows(("key", "number"), ({"key": key, "number": number} async for key, number in entries))


@commands.query
async def total(numbers: CounterMap, /) -> Answer:
    """Print the sum of all numbers."""
    return answer_with(name=numbers.name, total=await numbers.total())


declare_contents(commands, "entries")
declare_watch(commands, keyed=True)

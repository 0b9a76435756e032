"""``quorate counter``: a replicated 64-bit number.

A counter starts at 0. A sum that exceeds 64 bits is an error, and changes nothing.

```console
$ quorate counter set stock 10
10
$ quorate counter add stock -3
7
$ quorate counter get stock -w jsonl
{"name": "stock", "value": 7}
```
"""

from __future__ import annotations

from typing import Final

from quorate.ops.cli.arguments import Whole
from quorate.ops.cli.output import Answer, answer_with
from quorate.ops.commands.data.typed import Commands
from quorate.primitives.types.counter.handle import Counter

commands: Final = Commands(Counter)
app: Final = commands.app


@commands.query
async def get(counter: Counter) -> Answer:
    """Print a counter's value, or 0 if the counter does not exist."""
    return answer_with(name=counter.name, value=await counter.get())


@commands.change
async def add(counter: Counter, number: Whole = 1, /) -> Answer:
    """Add a number to a counter, and print the sum.

    Parameters
    ----------
    number
        The number to add; it may be negative.
    """
    return answer_with(name=counter.name, value=await counter.add(number))


@commands.change
async def set_(counter: Counter, number: Whole, /) -> Answer:
    """Set a counter, and print it.

    Parameters
    ----------
    number
        The new number.
    """
    await counter.set(number)
    return answer_with(name=counter.name, value=number)

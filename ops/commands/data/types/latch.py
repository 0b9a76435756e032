"""``quorate latch``: wait until others have counted down.

```console
$ quorate latch count-down migrated --count 2
1
$ quorate latch count-down migrated && quorate latch wait migrated
0
```
"""

from __future__ import annotations

from typing import Final

from quorate.ops.cli.arguments import Positive, Whole
from quorate.ops.cli.output import Answer, answer_with
from quorate.ops.commands.data.typed import Commands, Option
from quorate.primitives.types.latch.handle import Latch

_COUNT: Final = Option(
    "count",
    Positive | None,
    None,
    "Initial count, 1 by default, if this command creates the latch; an existing one must have the same.",
)

commands: Final = Commands(Latch, opening=(_COUNT,))
app: Final = commands.app


@commands.create
async def count_down(latch: Latch, number: Positive = 1, /) -> Answer:
    """Lower the count, and print the remaining count. When the count reaches 0, all waiting commands return.

    Parameters
    ----------
    number
        The amount to subtract.
    """
    return answer_with(name=latch.name, count=await latch.count_down(number))


@commands.create_and_wait
async def wait(latch: Latch) -> Answer:
    """Wait until the count is 0.

    Without --timeout, it waits indefinitely. Exit code 4: the timeout expired.
    """
    await latch.wait()
    return Answer({"name": latch.name, "count": 0})


@commands.change
async def configure(latch: Latch, /, *, count: Positive) -> Answer:
    """Change the initial count. Programs that still open the latch with an earlier count keep working.

    Parameters
    ----------
    count
        The count that reset restores.
    """
    await latch.configure(count=count)
    return Answer({"name": latch.name, "count": count})


@commands.query
async def show(latch: Latch) -> Answer:
    """Print the count."""
    return answer_with(name=latch.name, count=await latch.count())


@commands.create
async def reset(latch: Latch, number: Whole | None = None, /) -> Answer:
    """Set the count, by default to the initial count.

    Parameters
    ----------
    number
        The new count.
    """
    await latch.reset(number)
    return Answer({"name": latch.name, "reset": True})

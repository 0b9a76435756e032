"""``quorate list``: elements by index.

Indexes start at 0. Negative indexes count from the end.

```console
$ quorate list append steps build test release
$ quorate list insert steps 1 lint
$ quorate list get steps -1
release
$ quorate list index steps test
2
$ quorate list remove steps lint
$ quorate list pop steps 0
build
$ quorate list items steps -w simple
test
release
$ quorate list get steps 7; echo "exit code $?"
quorate: the list 'steps' has no element 7
exit code 3
```

## list watch

The key of an event is an index. The kind `inserted` means that an element was inserted before that index.
"""

from __future__ import annotations

from typing import Final

from quorate.ops.cli.arguments import Positive, ValueArgument, Whole
from quorate.ops.cli.exits import NOT_FOUND
from quorate.ops.cli.output import Answer, Rows, answer_with, first, met
from quorate.ops.commands.data.following import declare_watch
from quorate.ops.commands.data.typed import Commands, declare_contents
from quorate.primitives.types.list.handle import List

commands: Final = Commands(List, helps={"index": "0 is the first element, -1 the last."})
app: Final = commands.app


@commands.create
async def append(elements: List, value: ValueArgument, /, *more: ValueArgument) -> Answer:
    """Add elements at the end.

    Parameters
    ----------
    more
        More elements.
    """
    await elements.extend([value, *more])
    return Answer({"name": elements.name, "appended": 1 + len(more)})


@commands.create
async def insert(elements: List, index: Whole, value: ValueArgument, /) -> Answer:
    """Insert an element at an index. The indexes of later elements grow by one.

    Parameters
    ----------
    index
        Index of the new element; beyond the end, the element is appended.
    value
        The new element: JSON if it parses as JSON, else text.
    """
    revision = await elements.insert(index, value)
    return Answer({"name": elements.name, "revision": revision})


@commands.query
async def get(elements: List, index: Whole, /) -> Answer:
    """Print the element at an index.

    Exit code 3: there is no such index.
    """
    return answer_with(index=index, value=await elements.get(index))


@commands.change
async def set_(elements: List, index: Whole, value: ValueArgument, /) -> Answer:
    """Replace the element at an index.

    Exit code 3: there is no such index.

    Parameters
    ----------
    value
        The new element: JSON if it parses as JSON, else text.
    """
    revision = await elements.set(index, value)
    return Answer({"index": index, "revision": revision})


@commands.change
async def remove(elements: List, value: ValueArgument, /) -> Answer:
    """Remove the first element that equals VALUE.

    Exit code 3: no element equals VALUE.

    Parameters
    ----------
    value
        JSON if it parses as JSON, else text.
    """
    return met({"name": elements.name}, await elements.remove(value), as_="removed", otherwise=NOT_FOUND)


@commands.change
async def pop(elements: List, index: Whole = -1, /) -> Answer:
    """Remove the last element, or the one at an index, and print it.

    Exit code 3: there is no such element.
    """
    return answer_with(name=elements.name, value=await elements.pop(index))


@commands.query
async def index(elements: List, value: ValueArgument, /) -> Answer | None:
    """Print the index of the first element that equals VALUE.

    Exit code 3: no element equals VALUE.

    Parameters
    ----------
    value
        JSON if it parses as JSON, else text.
    """
    position = await elements.index(value)
    return None if position is None else answer_with(name=elements.name, index=position)


@commands.query
async def items(elements: List, /, *, limit: Positive | None = None) -> Rows:
    """List all elements in order."""
    return Rows(("value",), ({"value": one} async for one in first(elements.slice(), limit)))


declare_contents(commands, "elements")
declare_watch(commands)

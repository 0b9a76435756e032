"""``quorate set``: distinct elements.

Elements have the same types as the keys of a map.

```console
$ quorate set add tags red green blue
3
$ quorate set add tags red grey
1
$ quorate set contains tags red && echo "it is there"
it is there
$ quorate set remove tags blue
1
$ quorate set items tags -w simple | sort
green
grey
red
$ quorate set size tags
3
```
"""

from __future__ import annotations

from typing import Final

from quorate.ops.cli.arguments import ElementArgument, Positive, Seconds
from quorate.ops.cli.exits import DONE, NOT_FOUND
from quorate.ops.cli.output import Answer, Rows, answer_with, first, met
from quorate.ops.commands.data.following import declare_watch
from quorate.ops.commands.data.typed import PARTITION_OPTIONS, Commands, declare_contents
from quorate.primitives.types.set.handle import Set

commands: Final = Commands(Set, opening=PARTITION_OPTIONS)
app: Final = commands.app


@commands.create
async def add(
    elements: Set, element: ElementArgument, /, *more: ElementArgument, ttl: Seconds | None = None
) -> Answer:
    """Add elements, and print how many are new to the set.

    Parameters
    ----------
    element
        Text, unless --key-as gives another type; - reads standard input, @FILE reads a file.
    more
        More elements.
    """
    return answer_with(name=elements.name, added=await elements.add_all([element, *more], ttl=ttl))


@commands.change
async def remove(elements: Set, element: ElementArgument, /, *more: ElementArgument) -> Answer:
    """Remove elements, and print how many of them were in the set.

    Exit code 3: none of them was in the set.

    Parameters
    ----------
    element
        Text, unless --key-as gives another type.
    more
        More elements.
    """
    count = await elements.discard_all([element, *more])
    return Answer({"name": elements.name, "removed": count}, str(count), DONE if count else NOT_FOUND)


@commands.query
async def contains(elements: Set, element: ElementArgument, /) -> Answer:
    """Exit with code 0 if the set contains the given element, or 3 if not.

    Parameters
    ----------
    element
        Text, unless --key-as gives another type.
    """
    is_member = await elements.contains(element)
    return met({"name": elements.name}, is_member, as_="contains", otherwise=NOT_FOUND)


@commands.query
async def items(elements: Set, /, *, limit: Positive | None = None) -> Rows:
    """List all elements."""
    return Rows(("element",), ({"element": one} async for one in first(elements.elements(), limit)))


declare_contents(commands, "elements")
declare_watch(commands, keyed=True)

"""``quorate sorted-set``: distinct elements in order.

```console
$ quorate sorted-set add ports 7402 7400 7401
3
$ quorate sorted-set items ports --reverse --limit 2 -w simple
7402
7401
$ quorate sorted-set pop-last ports
7402
```
"""

from __future__ import annotations

from typing import Any, Final

from quorate.ops.cli.arguments import KeyArgument, Seconds
from quorate.ops.cli.output import Answer, Row, answer_with
from quorate.ops.commands.data.following import declare_watch
from quorate.ops.commands.data.sorting import SORTED_CREATE_OPTIONS, declare_sorted_commands
from quorate.ops.commands.data.typed import Commands, declare_contents
from quorate.ops.commands.data.types.set import add, contains, remove
from quorate.primitives.types.sorted_set.handle import SortedSet

commands: Final = Commands(SortedSet, opening=SORTED_CREATE_OPTIONS)
app: Final = commands.app


def _element_row(element: Any) -> Row:
    return {"element": element}


commands.create(add)
commands.change(remove)
commands.query(contains)


@commands.create
async def append(elements: SortedSet, prefix: KeyArgument, /, *, ttl: Seconds | None = None) -> Answer:
    """Add a new element, and print it.

    Parameters
    ----------
    prefix
        The beginning of the element. An increasing sequence number is appended.
    """
    element = await elements.append(prefix, ttl=ttl)  # type: ignore[arg-type]  # raises TypeError for ints
    return answer_with(element=element)


declare_sorted_commands(commands, "elements", _element_row)
declare_contents(commands, "elements")
declare_watch(commands, keyed=True)

"""``quorate id-generator``: numbers that are unique among all clients.

```console
$ quorate id-generator take invoices 2 -w simple
1
2
$ quorate id-generator last invoices
2
```
"""

from __future__ import annotations

from typing import Final

from quorate.ops.cli.arguments import Positive
from quorate.ops.cli.output import Answer, Rows, answer_with
from quorate.ops.commands.data.typed import Commands
from quorate.primitives.types.id_generator.handle import IdGenerator

commands: Final = Commands(IdGenerator, noun="id generator")
app: Final = commands.app


@commands.change
async def take(ids: IdGenerator, count: Positive = 1, /) -> Rows:
    """Take new ids, and print them.

    Parameters
    ----------
    count
        Number of ids to take.
    """
    return Rows(("id",), [{"id": one} for one in await ids.take(count)])


@commands.query
async def last(ids: IdGenerator) -> Answer:
    """Print the highest id that any client has taken; 0 if there is none."""
    return answer_with(name=ids.name, last=await ids.last())

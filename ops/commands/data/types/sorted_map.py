"""``quorate sorted-map``: the entries of a map, in the order of their keys.

A sorted map has one partition, unless you create it with `--partitions`.

```console
$ quorate sorted-map put arrivals 2026-03-01 bob > revision
$ quorate sorted-map put arrivals 2026-02-27 eve > revision
$ quorate sorted-map append arrivals new- ann
new-0000000000000001
$ quorate sorted-map items arrivals --end new -w simple
2026-02-27	eve
2026-03-01	bob
$ quorate sorted-map items arrivals --start 2026-03 --limit 1 -w jsonl
{"key": "2026-03-01", "value": "bob"}
$ quorate sorted-map pop-first arrivals
2026-02-27	eve
$ quorate sorted-map remove-range arrivals --prefix 2026-03
1
```
"""

from __future__ import annotations

from typing import Any, Final

from quorate.ops.cli.arguments import KeyArgument, Seconds, ValueArgument
from quorate.ops.cli.output import Answer, Row, answer_with
from quorate.ops.commands.data.following import declare_watch
from quorate.ops.commands.data.sorting import SORTED_CREATE_OPTIONS, declare_sorted_commands
from quorate.ops.commands.data.typed import Commands, declare_contents
from quorate.ops.commands.data.types.map import (
    add_once,
    check,
    get,
    increment,
    pop,
    put,
    remove,
    set_ttl,
    ttl,
    wait_for,
)
from quorate.primitives.types.sorted_map.handle import SortedMap

commands: Final = Commands(SortedMap, opening=SORTED_CREATE_OPTIONS)
app: Final = commands.app


def _entry_row(item: tuple[Any, Any]) -> Row:
    return {"key": item[0], "value": item[1]}


commands.create(put)
commands.query(get)
commands.check(check)
commands.change(remove)
commands.create(increment)
commands.change(pop)
commands.change(set_ttl)
commands.query(ttl)
commands.create(add_once)
commands.wait(wait_for)


@commands.create
async def append(
    entries: SortedMap, prefix: KeyArgument, value: ValueArgument, /, *, ttl: Seconds | None = None
) -> Answer:
    """Add a value under a new key, and print the key.

    Parameters
    ----------
    prefix
        The beginning of the key. An increasing sequence number is appended.
    """
    # If the prefix is an int, append() raises TypeError.
    key = await entries.append(prefix, value, ttl=ttl)  # type: ignore[arg-type]
    return answer_with(key=key)


declare_sorted_commands(commands, "entries", _entry_row)
declare_contents(commands, "entries")
declare_watch(commands, keyed=True)

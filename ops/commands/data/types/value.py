"""``quorate value``: a single value.

```console
$ quorate value get primary; echo "exit code $?"
exit code 3
$ quorate value cas primary null node-1
$ quorate value cas primary null node-2; echo "exit code $?"
exit code 4
$ quorate value get primary
node-1
$ quorate value set primary node-3 --if-value node-1
$ quorate value unset primary
```
"""

from __future__ import annotations

from typing import Annotated, Final

from quorate.ops.cli.arguments import ABSENT, Condition, Revision, Seconds, ValueArgument
from quorate.ops.cli.exits import CONDITION, NOT_FOUND
from quorate.ops.cli.output import Answer, answer_with, met
from quorate.ops.cli.values import show
from quorate.ops.commands.data.following import declare_watch
from quorate.ops.commands.data.typed import Commands
from quorate.primitives.types.value.handle import Value

commands: Final = Commands(Value)
app: Final = commands.app


@commands.query
async def get(value: Value) -> Answer | None:
    """Print the value.

    -w json also prints its revisions and when it expires. Exit code 3: it is unset.
    """
    entry = await value.entry()
    if entry is None:
        return None
    record = {
        "name": value.name,
        "value": entry.value,
        "revision": entry.revision,
        "created": entry.created,
        "expires": entry.expires,
    }
    return Answer(record, show(entry.value))


@commands.check
async def check(value: Value, revision: Revision, /) -> Answer:
    """Check that the value has the given revision, without changing anything.

    As a step of `quorate transact`, it makes the other steps conditional on that revision. Exit code 4: the
    revision differs.

    Parameters
    ----------
    revision
        The revision that `set` or `get -w json` printed; 0 means unset.
    """
    return met({"name": value.name}, await value.check(revision=revision), as_="met")


@commands.change
async def set_(
    cell: Value,
    value: ValueArgument,
    /,
    *,
    ttl: Seconds | None = None,
    if_revision: Annotated[Revision | None, Condition] = None,
    if_value: Annotated[ValueArgument, Condition] = ABSENT,
) -> Answer:
    """Set the value, and print its revision.

    With a condition it prints nothing. Exit code 4: the condition is not met.

    Parameters
    ----------
    if_revision
        Only if the value has this revision; 0 means unset.
    if_value
        Only if the current value equals this; null also means unset.
    """
    if if_revision is not None:
        return met({"name": cell.name}, await cell.replace(value, revision=if_revision, ttl=ttl))
    if if_value is not ABSENT:
        return met({"name": cell.name}, await cell.compare_and_set(if_value, value, ttl=ttl))
    return answer_with(name=cell.name, revision=await cell.set(value, ttl=ttl))


@commands.change
async def cas(
    value: Value, old: ValueArgument, new: ValueArgument, /, *, ttl: Seconds | None = None
) -> Answer:
    """Compare and set: set the value to NEW if it equals OLD.

    Exit code 4: the value does not equal OLD.

    Parameters
    ----------
    old
        The expected value; null also means unset.
    new
        The new value.
    """
    return met({"name": value.name}, await value.compare_and_set(old, new, ttl=ttl))


@commands.change
async def unset(value: Value, /, *, if_revision: Revision | None = None) -> Answer:
    """Unset the value.

    Exit code 3: the value was already unset. 4: its revision differs from --if-revision.

    Parameters
    ----------
    if_revision
        Only if the value has this revision.
    """
    was_unset = await value.unset(revision=if_revision)
    is_still_set = not was_unset and if_revision is not None and await value.entry() is not None
    return met({"name": value.name}, was_unset, otherwise=CONDITION if is_still_set else NOT_FOUND)


declare_watch(commands)

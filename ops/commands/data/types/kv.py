"""``quorate kv``: key spaces with transactions, earlier revisions and leases.

In a [key space](docs/use/collections.md#key-space), `put` prints a revision, and `--revision` reads the state
at that revision. History is kept until you run `compact`, or for the time that `keep` sets.

```console
$ quorate kv put release mode green > revision
$ quorate kv transact release 'if mode value = green' 'put mode blue' 'put by ann' else 'get mode'
$ quorate kv transact release 'if mode value = green' 'put mode red' else 'get mode'; echo "exit code $?"
mode	blue
exit code 4
$ quorate kv get release mode --revision $(cat revision)
green
```
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from functools import partial
from typing import Annotated, Any, Final

from quorate.ops.cli.arguments import (
    Condition,
    Flag,
    KeyArgument,
    Positive,
    Prefix,
    Revision,
    Seconds,
    ValueArgument,
    ValueKind,
)
from quorate.ops.cli.exits import CONDITION, DONE, NOT_FOUND, UsageError
from quorate.ops.cli.output import Answer, Row, Rows, answer_in_columns, answer_with, met
from quorate.ops.cli.values import parse_value, parse_whole, show
from quorate.ops.commands.data.following import declare_watch
from quorate.ops.commands.data.sorting import check_removal, rows_of
from quorate.ops.commands.data.typed import Commands, declare_compact
from quorate.primitives.types.kv.handle import AnyStep, Check, Get, Kv, KvEntry, KvPage, Put, Remove

commands: Final = Commands(Kv, noun="key space", helps={"lease": "The lease's number."})
app: Final = commands.app

_COLUMNS: Final = ("key", "value", "revision")


def _entry_row(key: Any, entry: KvEntry) -> Row:
    return {
        "key": key,
        "value": entry.value,
        "revision": entry.revision,
        "created": entry.created,
        "changes": entry.changes,
        "lease": entry.lease,
    }


# --- Entries ----------------------------------------------------------------------------------------------


@commands.create
async def put(
    entries: Kv,
    key: KeyArgument,
    value: ValueArgument,
    /,
    *,
    lease: Positive | None = None,
    if_absent: Annotated[Flag, Condition] = False,
    if_revision: Annotated[Revision | None, Condition] = None,
) -> Answer:
    """Set the value of a key, and print its revision.

    With a condition it prints nothing. Exit code 4: the condition is not met.

    Parameters
    ----------
    lease
        Remove the entry when this lease ends; see `grant`.
    """
    if if_absent:
        return met({"key": key}, await entries.put_if_absent(key, value, lease=lease))
    if if_revision is not None:
        return met({"key": key}, await entries.replace(key, value, revision=if_revision, lease=lease))
    return answer_with(key=key, revision=await entries.put(key, value, lease=lease))


@commands.query
async def get(entries: Kv, key: KeyArgument, /, *, revision: Revision | None = None) -> Answer | None:
    """Print the value of a key.

    -w json also prints its revisions and its lease. Exit code 3: the key does not exist.
    """
    entry = await entries.entry(key, revision=revision)
    return None if entry is None else Answer(_entry_row(key, entry), show(entry.value))


@commands.query
async def items(
    entries: Kv,
    /,
    *,
    start: KeyArgument | None = None,
    end: KeyArgument | None = None,
    prefix: Prefix | None = None,
    revision: Revision | None = None,
    limit: Positive | None = None,
    reverse: Flag = False,
) -> Rows:
    """List entries in order, all as they were at one revision.

    Parameters
    ----------
    revision
        Read the entries at this revision.
    """
    pages = entries.pages(
        start, end, prefix=_check_prefix(prefix), revision=revision, limit=limit, reverse=reverse
    )
    return Rows(_COLUMNS, rows_of(pages, lambda item: _entry_row(*item)))


@commands.query
async def size(entries: Kv, /, *, prefix: Prefix | None = None, revision: Revision | None = None) -> Answer:
    """Print the number of entries."""
    return answer_with(
        name=entries.name, size=await entries.size(prefix=_check_prefix(prefix), revision=revision)
    )


@commands.change
async def remove(
    entries: Kv, key: KeyArgument, /, *, if_revision: Annotated[Revision | None, Condition] = None
) -> Answer:
    """Remove a key.

    Exit code 3: the key does not exist. 4: its revision differs from --if-revision.
    """
    removed = await entries.remove(key, revision=if_revision)
    still_exists = not removed and if_revision is not None and await entries.contains(key)
    return met({"key": key}, removed, as_="removed", otherwise=CONDITION if still_exists else NOT_FOUND)


@commands.change
async def remove_range(
    entries: Kv,
    /,
    *,
    start: KeyArgument | None = None,
    end: KeyArgument | None = None,
    prefix: KeyArgument | None = None,
) -> Answer:
    """Atomically remove all entries in a range or with a prefix.

    Exit code 3: no entry matched.
    """
    check_removal(start, end, prefix)
    removed = await entries.remove_range(start, end, prefix=_check_prefix(prefix))
    return Answer({"name": entries.name, "removed": removed}, code=DONE if removed else NOT_FOUND)


@commands.change
async def clear(entries: Kv) -> Answer:
    """Remove all entries. Earlier revisions can still be read."""
    await entries.clear()
    return Answer({"name": entries.name, "cleared": True})


def _check_prefix(prefix: Any) -> str | bytes | None:
    if type(prefix) is int:
        raise UsageError("--prefix does not work with integers; use --start and --end")
    return None if prefix is None else prefix


declare_watch(commands, keyed=True)


# --- Transactions -----------------------------------------------------------------------------------------

_RELATIONS: Final = ("=", "!=", "<", ">")
_SYNTAX_HINT: Final = (
    "expected 'if KEY exists', 'if KEY missing', 'if KEY value = VALUE', 'if KEY revision = N',"
    " 'put KEY VALUE', 'get KEY', 'remove KEY' or 'else'"
)


@commands.create
async def transact(entries: Kv, /, *steps: str, text: Flag = False, value_as: ValueKind = "auto") -> Answer:
    """Atomically check conditions on entries, and then change or read entries.

    Each check and each step is one quoted argument. Checks: 'if KEY exists', 'if KEY missing', 'if KEY value
    = VALUE' and 'if KEY revision = N'. Instead of revision you can check created, changes or lease. You can
    also compare values with `!=`, and numbers with `!=`, `<` and `>`. Steps: 'put KEY VALUE', 'get KEY' and
    'remove KEY'. A key is text without spaces, and KEY* means all keys with that prefix.

    If all checks hold, the steps before `else` run. Otherwise the steps after `else` run. The command prints
    the entries that it read. Exit code 4: a check does not hold.

    Parameters
    ----------
    steps
        Checks, then steps, as in 'if mode revision = 7' 'put mode blue' else 'get mode'.
    text
        Take values literally as text: no JSON, no @FILE, no - for standard input.
    value_as
        Type of the values. auto chooses JSON or text, and refuses if in doubt.
    """
    parse = partial(parse_value, as_text=text, value_as=value_as)
    checks: list[Check] = []
    branches: tuple[list[AnyStep], list[AnyStep]] = ([], [])
    branch = 0
    for step in steps:
        if step == "else" and branch == 0:
            branch = 1
        elif step.startswith("if ") and branch == 0:
            checks.append(_parse_check(step, parse))
        else:
            branches[branch].append(_parse_step(step, parse))
    result = await entries.transact(checks, *branches)
    read_rows: list[Row] = []
    for executed_step, step_result in zip(branches[0 if result.held else 1], result.results, strict=True):
        if isinstance(step_result, KvEntry) and isinstance(executed_step, Get):
            read_rows.append(_entry_row(executed_step.key, step_result))
        elif isinstance(step_result, KvPage):
            read_rows += [_entry_row(key, entry) for key, entry in step_result.items]
    record = {"held": result.held, "revision": result.revision, "read": read_rows}
    return answer_in_columns(record, ("key", "value"), read_rows, DONE if result.held else CONDITION)


def _parse_check(step: str, parse: Callable[[str], Any]) -> Check:
    match step.split(maxsplit=4):
        case [_, key, "exists" | "missing" as presence]:
            return Check(key, exists=presence == "exists")
        case [_, key, "value", "=" | "!=" as relation, value]:
            return Check(key, value=parse(value), relation=relation)
        case [_, key, "revision" | "created" | "changes" | "lease" as field, relation, number] if (
            relation in _RELATIONS
        ):
            return Check(key, relation=relation, **{field: parse_whole(number)})  # type: ignore[arg-type]  # checked
    raise UsageError(f"{step!r} is no check: {_SYNTAX_HINT}")


def _parse_step(step: str, parse: Callable[[str], Any]) -> AnyStep:
    match step.split(maxsplit=2):
        case ["put", key, value]:
            return Put(key, parse(value))
        case ["remove", key]:
            return Remove(prefix=key[:-1]) if key.endswith("*") else Remove(key)
        case ["get", key]:
            return Get(prefix=key[:-1]) if key.endswith("*") else Get(key)
    raise UsageError(f"{step!r} is no step: {_SYNTAX_HINT}")


# --- Leases -----------------------------------------------------------------------------------------------


@commands.create
async def grant(entries: Kv, ttl: Seconds, /) -> Answer:
    """Create a lease, and print its number.

    Entries that are put with this lease are removed when it ends.

    Parameters
    ----------
    ttl
        The lease expires this long after its last renewal, in seconds or with a unit: 250ms, 2m, 1h, 7d.
    """
    lease = await entries.grant(ttl)
    return Answer({"lease": lease.number, "ttl": ttl}, str(lease.number))


@commands.change
async def renew(entries: Kv, lease: Positive, /) -> Answer:
    """Renew a lease for its full time to live.

    Exit code 3: the lease has ended.
    """
    return met({"lease": lease}, await entries.lease(lease).renew(), as_="renewed", otherwise=NOT_FOUND)


@commands.change
async def revoke(entries: Kv, lease: Positive, /) -> Answer:
    """End a lease, and remove its entries.

    Exit code 3: the lease has ended.
    """
    return met({"lease": lease}, await entries.lease(lease).revoke(), as_="revoked", otherwise=NOT_FOUND)


@commands.query
async def leases(entries: Kv) -> Rows:
    """List the leases, with their time to live and the seconds left.

    A lease without a time to live ends with a client's session.
    """

    async def rows() -> AsyncIterator[Row]:
        async for number in entries.leases():
            info = await entries.lease(number).info()
            if info is not None:
                yield {"lease": number, "ttl": info.ttl, "left": info.left}

    return Rows(("lease", "ttl", "left"), rows())


@commands.query
async def lease_keys(entries: Kv, lease: Positive, /) -> Rows:
    """List the keys of the entries that a lease removes when it ends."""
    return Rows(("key",), ({"key": key} async for key in entries.lease(lease).keys()))  # noqa: SIM118  # no dict


# --- History ----------------------------------------------------------------------------------------------


declare_compact(commands)


@commands.query
async def history(entries: Kv) -> Answer:
    """Print the oldest and the latest readable revision, and for how many seconds revisions are kept."""
    bounds = await entries.history()
    return Answer({"oldest": bounds.oldest, "latest": bounds.latest, "seconds": bounds.seconds}, parts=True)


@commands.create
async def keep(entries: Kv, seconds: Seconds | None = None, /) -> Answer:
    """Compact revisions automatically once they are older than a duration.

    Parameters
    ----------
    seconds
        In seconds or with a unit: 2m, 1h, 7d. Without it, only `compact` discards history.
    """
    await entries.keep_history(seconds)
    return Answer({"name": entries.name, "seconds": seconds})

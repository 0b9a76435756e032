"""``quorate namespace``: the namespaces that have primitives.

A namespace exists while it has a primitive. The default namespace has an empty name, which tables show as
`(default)`.

```console
$ quorate --url "$QUORATE_URL/trial" counter add visits > count
$ quorate --url "$QUORATE_URL/trial" map put users bob 3 > revision
$ quorate namespace ls -w jsonl | grep trial
{"namespace": "trial", "primitives": 2}
$ quorate namespace delete trial --yes
2
```

## namespace delete

- Each primitive is deleted as by [`primitive delete`](#primitive-delete), including co-located ones. The
  command warns if a program has created a primitive again in the meantime.
- Lock holders are notified, and keep the lease time that they were [promised](docs/use/locks.md). Deleting a
  map or a client group waits for its holders, so a holder that hangs may require a longer `--timeout`.
- Without `--timeout`, the command gives up when it has deleted nothing for 10 s, with exit code 6.
- An empty name is refused, because it may come from an unset shell variable. Use `--default`.
- You need the right `admin` for the namespace. The command stops at the first primitive that you may read but
  not delete. It skips primitives that you may not read.
- Quotas and rights apply again when the namespace is reused. Remove them with [`quota remove`](#quota-remove)
  and [`role set`](#role-set).
"""

from __future__ import annotations

from typing import Final

import trio

from quorate.ops.cli.arguments import Flag, NamespaceName
from quorate.ops.cli.common import DEFAULTS, SEE_STATUS, CommonOptions, connect_to_follow, connect_to_read
from quorate.ops.cli.confirming import can_ask, confirm
from quorate.ops.cli.exits import (
    DONE,
    NOT_FOUND,
    UNAVAILABLE,
    UNKNOWN,
    Failure,
    UsageError,
    explain,
    notice,
    reported_as,
)
from quorate.ops.cli.output import Answer, Column, first, write_result, write_rows
from quorate.ops.cli.program import App
from quorate.ops.cli.progress import Progress
from quorate.primitives.errors import QuorateError
from quorate.primitives.wire.codec import check_namespace
from quorate.router.client.client import Client
from quorate.router.client.namespaces import Namespaces

app: Final = App("namespace", help="Namespaces: list them, or delete one with all its primitives.")

COUNTED_MAX: Final = 1000
"""`delete` counts at most this many primitives for its confirmation prompt."""
_COLUMNS: Final = (Column("namespace", lambda name: name or "(default)"), "primitives")


@app.command
async def ls(*, common: CommonOptions = DEFAULTS) -> int:
    """List the namespaces, each with its number of primitives.

    The numbers may be inexact while slots move. The command needs the right to read everything.
    """
    async with connect_to_read(common) as client:
        rows = [{"namespace": one.name, "primitives": one.primitives} async for one in client.namespaces()]
    write_rows(common.write, _COLUMNS, rows)
    return DONE


@app.command
async def delete(
    namespace: NamespaceName | None = None,
    /,
    *,
    default: Flag = False,
    yes: Flag = False,
    common: CommonOptions = DEFAULTS,
) -> int:
    """Delete all primitives of a namespace, and print how many.

    First stop the programs that use the namespace, because a write creates a primitive again. Its quotas and
    rights stay. The deletion is not atomic: if it is interrupted, run the command again.

    At a terminal it asks first. Exit code 3: the namespace has no primitives. 4: you answered no.

    Parameters
    ----------
    namespace
        The namespace to delete. The namespace in the cluster's URL is ignored.
    default
        Delete the primitives of the default namespace, which has no name.
    yes
        Do not ask for confirmation.
    """
    target = _choose_namespace(namespace, default)
    label = f"the namespace {target!r}" if target else "the default namespace"
    should_ask = not yes and can_ask()
    async with connect_to_read(common) as client:
        count = await _count_primitives(client, target, COUNTED_MAX + 1 if should_ask else 1)
    if not count:
        notice(f"{label} has no primitives; `quorate namespace ls` lists those that have")
        return await write_result(common.write, Answer({"namespace": target, "deleted": 0}, "0", NOT_FOUND))
    if should_ask:
        amount = f"more than {COUNTED_MAX:,} primitives" if count > COUNTED_MAX else _format_count(count)
        confirm(f"Delete {label} and everything in it ({amount})?")
    async with connect_to_follow(common) as client:
        deleted = await _delete_primitives(client, common, target)
        with trio.move_on_after(common.limit_s):
            if await _count_primitives(client, target, 1):
                notice(f"{label} has primitives again: stop the programs that use it, and delete it again")
    return await write_result(common.write, Answer({"namespace": target, "deleted": deleted}, str(deleted)))


def _choose_namespace(namespace: str | None, default: bool) -> str:
    """Returns the namespace to delete. An empty name, which may come from an unset shell variable, raises
    UsageError instead of selecting the default namespace."""
    if default:
        if namespace:
            raise UsageError(f"--default and the name {namespace!r} cannot be used together")
        return ""
    if not namespace:
        raise UsageError("name a namespace; for the default one, which has no name, write --default")
    with reported_as(UsageError, TypeError, ValueError, QuorateError):
        return check_namespace(namespace)


def _format_count(count: int) -> str:
    return f"{count:,} primitive{'' if count == 1 else 's'}"


async def _count_primitives(client: Client, namespace: str, limit: int) -> int:
    return len([one async for one in first(client.primitives(namespace=namespace), limit)])


async def _delete_primitives(client: Client, common: CommonOptions, namespace: str) -> int:
    """Deletes the namespace's primitives, and returns how many were deleted. If the deletion fails or is
    interrupted, reports how many were deleted so far."""
    deleted = 0
    scope = trio.move_on_after(common.limit_s)

    def advance(count: int) -> None:
        nonlocal deleted
        if count > deleted:
            progress.advance()
        deleted = count
        if common.timeout is None:
            scope.deadline = trio.current_time() + common.limit_s

    def unfinished() -> str:
        return f"at least {_format_count(deleted)} deleted; the same command deletes the rest"

    try:
        with Progress("primitives deleted", guesses=False) as progress, scope:
            return await Namespaces(client.driver).delete(namespace, advance)
    except QuorateError as error:
        code, text = explain(error)
        code = UNKNOWN if code == UNAVAILABLE else code  # UNAVAILABLE would imply that nothing was deleted.
        raise Failure(f"{text}; {unfinished()}" if deleted else text, code) from None
    except KeyboardInterrupt, trio.Cancelled:
        notice(unfinished())
        raise
    if common.timeout is None:
        raise Failure(f"no answer within {common.limit_s:g} s; {unfinished()}; {SEE_STATUS}", UNKNOWN)
    raise Failure(f"not done within {common.limit_s:g} s; {unfinished()}", UNKNOWN)

"""``quorate user``: users and their roles.

```console
$ quorate role set billing write --namespace billing
$ quorate role set billing read --type map --prefix rates-
$ quorate user set alice billing
alice: billing
$ quorate token create alice --file alice.token > id
$ quorate user ls -w simple
alice	billing	1
$ quorate token revoke $(cat id)
$ quorate user remove alice
$ quorate role ls -w simple
admin	admin	null	null	(all)
billing	write	billing	null	(all)
billing	read	null	map	rates-…
$ quorate role remove billing
```
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from quorate.ops.cli.access_lists import fetch_access_rows, fetch_access_summary
from quorate.ops.cli.arguments import RoleName, UserName
from quorate.ops.cli.common import DEFAULTS, CommonOptions, administer
from quorate.ops.cli.exits import DONE, done_if
from quorate.ops.cli.output import Answer, Column, Row, write_result, write_rows
from quorate.ops.cli.program import App
from quorate.ops.commands.cluster.waits import changing, reading
from quorate.primitives.errors import PermissionDenied
from quorate.router.wire.answers import AccessPage

app: Final = App("user", help="Users: create, list, remove, and give them roles.")

_USER_COLUMNS: Final = ("name", Column("roles"), Column("tokens"))


async def run_access_change(
    common: CommonOptions, own_answer: Callable[[AccessPage], Row | None], operation: str, *arguments: object
) -> Row:
    """Runs an operation that may take away the caller's own admin right, and returns the operation's answer.

    If the change affects the caller, the cluster's answer can be misleading in two ways. First, nodes reject
    the caller as soon as they apply the change, before they answer. That refusal proves that the change has
    worked. Second, the client may repeat the request at a lagging node, and be told that nothing is left to
    remove. ``own_answer`` returns the answer to report in both cases. It returns None if the change affects
    another user.
    """
    async with changing(common) as client:
        access = await fetch_access_summary(partial(administer, client))
        expected_answer = own_answer(access)
        try:
            answer: Row = await administer(client, operation, *arguments)
        except PermissionDenied:
            if expected_answer is None:
                raise
            return expected_answer
    return expected_answer if expected_answer is not None and access["on"] else answer


def _answer_if_caller(name: str, answer: Row, access: AccessPage) -> Row | None:
    return answer if access["you"] == name else None


@app.command
async def set_(name: UserName, /, *role: RoleName, common: CommonOptions = DEFAULTS) -> int:
    """Create a user, or replace the user's roles.

    A client authenticates with a token (`quorate token create`), or with a certificate in the user's name
    (`quorate cert client`).

    Parameters
    ----------
    name
        The user's name.
    role
        The user's roles; see `quorate role`. The role admin always exists, and permits everything. The role
        monitor needs no `role set` either, and permits only reading /metrics.
    """
    expected_answer = {"name": name, "roles": list(dict.fromkeys(role))}
    user = await run_access_change(
        common, partial(_answer_if_caller, name, expected_answer), "user-set", name, list(role)
    )
    roles = ", ".join(user["roles"]) or "no roles"
    return await write_result(common.write, Answer(user, f"{user['name']}: {roles}"))


@app.command
async def ls(*, common: CommonOptions = DEFAULTS) -> int:
    """List users with their roles, and how many tokens they have."""
    async with reading(common) as client:
        users = await fetch_access_rows(partial(administer, client), "users")
    write_rows(common.write, _USER_COLUMNS, users)
    return DONE


@app.command
async def remove(name: UserName, /, *, common: CommonOptions = DEFAULTS) -> int:
    """Remove a user and the user's tokens. Clients that use those tokens are disconnected within seconds.

    Exit code 3: there is no such user.

    Parameters
    ----------
    name
        The user's name.
    """
    expected_answer = {"name": name, "removed": True}
    answer = await run_access_change(
        common, partial(_answer_if_caller, name, expected_answer), "user-remove", name
    )
    code = done_if(answer["removed"], f"there is no user {name!r}; `quorate user ls` lists them")
    return await write_result(common.write, Answer(answer, code=code))

"""``quorate role``: what users may do.

See the example under [`user`](#user).

## role set

An empty `--type`, `--prefix`, `--name` or `--together` is refused, because it may come from an unset shell
variable.
"""

from __future__ import annotations

from functools import partial
from typing import Annotated, Final, Literal

from cyclopts import Group

from quorate.ops.cli.access_lists import fetch_access_rows
from quorate.ops.cli.arguments import NON_EMPTY, RoleName
from quorate.ops.cli.common import DEFAULTS, CommonOptions, administer
from quorate.ops.cli.exits import DONE, done_if, notice
from quorate.ops.cli.output import Answer, Column, write_result, write_rows
from quorate.ops.cli.program import App, Parameter, at_most_one
from quorate.ops.commands.cluster.waits import changing, reading
from quorate.primitives.wire.together import SEPARATOR, format_name
from quorate.router.wire.answers import RoleRight

app: Final = App("role", help="Roles: what users may read, write and administer.")

_NAME_OPTIONS: Final = Group("Names", help="at most one", validator=at_most_one, sort_key=10)


def _format_namespace(namespace: str | None) -> str:
    return "(all)" if namespace is None else namespace or "(default)"


def _format_type(value: str | None) -> str:
    return "(all)" if value is None else value


_RIGHT_COLUMNS: Final = (
    "role",
    "right",
    Column("namespace", _format_namespace),
    Column("type", _format_type),
    Column("names"),
)


@app.command
async def set_(
    role: RoleName,
    right: Literal["read", "write", "admin", "none"],
    /,
    *,
    namespace: str | None = None,
    type: Annotated[str | None, NON_EMPTY] = None,
    prefix: Annotated[str | None, NON_EMPTY, Parameter(group=_NAME_OPTIONS)] = None,
    name: Annotated[str | None, NON_EMPTY, Parameter(group=_NAME_OPTIONS)] = None,
    together: Annotated[str | None, NON_EMPTY, Parameter(metavar="KEY")] = None,
    common: CommonOptions = DEFAULTS,
) -> int:
    """Grant a right to a role. Without options, the right applies to everything. Each option narrows its
    scope.

    A role may have several rights, one for each combination of options. The highest right that matches a
    primitive applies.

    Parameters
    ----------
    role
        The role, which is created if it does not exist.
    right
        read: queries, watches and listings. write: all other calls as well. admin: deleting primitives as
        well and, without options, operating the cluster. none: remove the right that was set with these
        options; if there is none, the command says so, and still exits with code 0.
    namespace
        Only in this namespace. '' is the default one.
    type
        Only for this type, such as map.
    prefix
        Only for names that begin with this.
    name
        Only for the primitive of this name.
    together
        Only for primitives that are co-located under this key; --prefix and --name choose among them.
    """
    key = "" if together is None else together + SEPARATOR
    arguments = [namespace, type or "", key + (name or prefix or ""), name is None]
    async with changing(common) as client:
        answer = await administer(client, "role-set", role, right, *arguments)
    if answer.get("created"):
        notice(
            f"nothing was removed: there was no role {role!r}. It now exists without rights; "
            "`quorate role remove` removes it"
        )
    elif answer.get("removed") is False:
        notice(
            f"nothing was removed: the role {role!r} has no right with exactly these options; "
            "`quorate role ls` lists its rights"
        )
    return await write_result(common.write, Answer(answer))


@app.command
async def ls(*, common: CommonOptions = DEFAULTS) -> int:
    """List the rights of all roles. A role without rights is shown as one row, whose right is "none"."""
    async with reading(common) as client:
        rights = await fetch_access_rows(partial(administer, client), "roles")
    write_rows(common.write, _RIGHT_COLUMNS, [{**one, "names": _format_names(one)} for one in rights])
    return DONE


def _format_names(right: RoleRight) -> str:
    name = right["name"]
    if name is None:
        name = f"{right['prefix']}…" if right["prefix"] else "(all)"
    return format_name(name) if SEPARATOR in name else name


@app.command
async def remove(role: RoleName, /, *, common: CommonOptions = DEFAULTS) -> int:
    """Remove a role that no user has.

    Exit code 3: there is no such role.

    Parameters
    ----------
    role
        The role's name.
    """
    async with changing(common) as client:
        answer = await administer(client, "role-remove", role)
    code = done_if(answer["removed"], f"there is no role {role!r}; `quorate role ls` lists them")
    return await write_result(common.write, Answer(answer, code=code))

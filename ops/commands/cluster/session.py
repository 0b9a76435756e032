"""``quorate session``: the sessions of clients: list, inspect, end.

A client's session is registered in each group that it writes to. In JSON, `holdings` counts the locks and
leases that a session holds or waits for, and `waiting` only those that it waits for.

```console
$ quorate lock run held -- sh -c 'quorate session show $QUORATE_SESSION -w jsonl'
{"group": ..., "id": "...", ..., "timeout_ms": 19600, ..., "ending": false, "holdings": 1, "waiting": 0}
$ quorate session end 00000000000000000000000000000000; echo "exit code $?"
quorate: there is no session 00000000000000000000000000000000; `quorate session ls` lists them
exit code 3
```
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final

from quorate.ops.cli.arguments import SessionId, Whole
from quorate.ops.cli.common import DEFAULTS, CommonOptions, administer
from quorate.ops.cli.exits import DONE, NOT_FOUND, Failure, UsageError, done_if
from quorate.ops.cli.output import Answer, Column, Format, Row, write_result, write_rows
from quorate.ops.cli.program import App
from quorate.ops.commands.cluster.columns import milliseconds
from quorate.ops.commands.cluster.waits import changing, reading
from quorate.router.client.client import Client
from quorate.shards.frontends.monitoring.sessions import iter_registrations, merge_registrations

app: Final = App("session", help="Sessions of clients, and the locks and leases that they hold.")

_ID_LENGTH: Final = 32
_TIME_COLUMNS: Final = (
    Column("timeout_ms", milliseconds, "timeout"),
    Column("heard_ms_ago", milliseconds, "heard"),
    Column("ending"),
)
_HOLDING_COLUMNS: Final = (Column("held", title="holds"), Column("waiting", title="waits"))
_REGISTRATION_FIELDS: Final = (
    "group",
    "id",
    "number",
    "timeout_ms",
    "heard_ms_ago",
    "ending",
    "holdings",
    "waiting",
)


def _write_sessions(format: Format, sessions: Sequence[Row], leading_columns: Sequence[str | Column]) -> None:
    """Prints sessions as rows that start with ``leading_columns``. The field ``holdings`` counts both the
    locks and leases that a session holds, and those that it waits for."""
    if format == "table":
        rows = [{**one, "held": one["holdings"] - (one["waiting"] or 0)} for one in sessions]
        write_rows(format, (*leading_columns, *_HOLDING_COLUMNS, *_TIME_COLUMNS), rows)
    else:
        write_rows(format, (*leading_columns, "holdings", *_TIME_COLUMNS, "waiting"), sessions)


@app.command
async def ls(*, group: Whole | None = None, common: CommonOptions = DEFAULTS) -> int:
    """List sessions, with their groups, what they hold or wait for, and when they were last renewed.

    Parameters
    ----------
    group
        Only sessions that are registered in this group.
    """
    async with reading(common) as client:
        sessions = merge_registrations(
            [one async for one in iter_registrations(client, partial(administer, client), group)]
        )
    _write_sessions(common.write, sessions, ("id", Column("groups", lambda groups: str(len(groups)))))
    return DONE


@app.command
async def show(id: SessionId, /, *, common: CommonOptions = DEFAULTS) -> int:
    """Print a session's registrations, one for each group that it uses.

    Exit code 3: there is no such session.

    Parameters
    ----------
    id
        The session's id, or a unique prefix of it.
    """
    prefix = _parse_id_prefix(id)
    async with reading(common) as client:
        session_id = await _find_session_id(client, prefix)
        group_registrations = [] if session_id is None else await administer(client, "session", session_id)
    if not group_registrations:
        raise Failure(_no_session_message(id), NOT_FOUND)
    _write_sessions(
        common.write,
        [{name: one.get(name) for name in _REGISTRATION_FIELDS} for one in group_registrations],
        ("group", "number"),
    )
    return DONE


@app.command
async def end(id: SessionId, /, *, common: CommonOptions = DEFAULTS) -> int:
    """End a session: its client can no longer renew it, and its locks are released when it expires.

    The client is notified before the locks are released, in time to stop its work. Exit code 3: there is no
    such session.

    Parameters
    ----------
    id
        The session's id, or a unique prefix of it.
    """
    prefix = _parse_id_prefix(id)
    async with changing(common) as client:
        session_id = await _find_session_id(client, prefix)
        groups = [] if session_id is None else await administer(client, "session-end", session_id)
    code = done_if(groups, _no_session_message(id))
    return await write_result(common.write, Answer({"id": session_id or id, "groups": groups}, code=code))


def _no_session_message(id: str) -> str:
    return f"there is no session {id}; `quorate session ls` lists them"


def _parse_id_prefix(id: str) -> str:
    prefix = id.lower()
    if not 0 < len(prefix) <= _ID_LENGTH or set(prefix) - set("0123456789abcdef"):
        raise UsageError(f"{id!r} is not a session id: expected up to {_ID_LENGTH} hexadecimal digits")
    return prefix


async def _find_session_id(client: Client, prefix: str) -> str | None:
    """Returns the session id that has this prefix, or None if none has it. Raises Failure if several sessions
    match."""
    if len(prefix) == _ID_LENGTH:
        return prefix
    all_registrations = iter_registrations(client, partial(administer, client))
    matching_ids = {one["id"] async for one in all_registrations if one["id"].startswith(prefix)}
    if len(matching_ids) > 1:
        raise Failure(f"{len(matching_ids)} sessions have ids that begin with {prefix}; type more of the id")
    return matching_ids.pop() if matching_ids else None

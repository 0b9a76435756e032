r"""``quorate client-group``: groups of clients. ``quorate group`` is about Raft groups.

Use these [groups](docs/use/elections.md#group) for service discovery and messages. For Raft groups, see
[`quorate group`](#group). `join` handles signals and lost sessions like [`lock run`](#lock-run), and its
`--metadata` takes a [value](docs/reference/cli.md#values).

```console
$ quorate client-group join web web-1 --metadata '{"port": 80}' \
>   -- sh -c 'quorate client-group members web -w simple'
web-1	{"port": 80}	...	false
$ quorate client-group send web web-1 hello; echo "exit code $?"
exit code 3
```

## client-group watch

The key of an event is a member's id. The kinds are `joined`, `updated` (new metadata), `lost` and `left`.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from quorate.ops.cli.arguments import (
    CommandLine,
    Flag,
    KeyArgument,
    Positive,
    Seconds,
    ValueArgument,
    ValueKind,
)
from quorate.ops.cli.common import NAMING, Naming
from quorate.ops.cli.output import Answer, Column, Row, Rows, first
from quorate.ops.cli.values import parse_value
from quorate.ops.cli.values import show as shown
from quorate.ops.commands.data.following import declare_watch
from quorate.ops.commands.data.typed import Commands
from quorate.ops.jobs.holder import SESSION_TIMEOUT_S, run_holding
from quorate.primitives.handles.grace import GRACE_S
from quorate.primitives.handles.holding import Held
from quorate.primitives.types.group.handle import Group, Member, Reply
from quorate.router.client.client import Client

commands: Final = Commands(Group, noun="group", helps={"id": "The member's id."})
app: Final = commands.app

_COLUMNS: Final = ("id", "metadata", Column("session"), "lost")


@commands.job
def join(
    name: str,
    id: str,
    /,
    *command: CommandLine,
    metadata: str | None = None,
    text: Flag = False,
    value_as: ValueKind = "auto",
    session_timeout: Seconds = SESSION_TIMEOUT_S,
    stay: Seconds | None = None,
    grace: Seconds = GRACE_S,
    common: Naming = NAMING,
) -> int:
    """Join a group, run COMMAND, and leave.

    Example: quorate client-group join web web-1 --metadata '{"port": 8080}' -- ./server

    COMMAND has QUORATE_FENCING_TOKEN, QUORATE_NAME and QUORATE_SESSION in its environment, and receives the
    signals that are sent to quorate. If the membership is lost while COMMAND runs, COMMAND gets TERM, and
    KILL after the grace period.

    If another session has the member ID, the command waits until that session leaves, or until --timeout
    expires. The exit code is that of COMMAND, or 4 if the timeout expired, or 8 if the membership was lost.

    Parameters
    ----------
    metadata
        Text or JSON that all clients see. Default: null.
    text
        Store the metadata as text, even if it parses as JSON.
    value_as
        Type of the metadata. auto chooses JSON or text, and refuses if in doubt.
    session_timeout
        If this host fails, the others see the member leave after this long, plus the time to stop COMMAND.
    stay
        If the session ends, list the member as lost for this long, so that it can come back.
    grace
        Time from TERM to KILL if the membership is lost.
    """
    value = None if metadata is None else parse_value(metadata, as_text=text, value_as=value_as)

    @asynccontextmanager
    async def hold(client: Client) -> AsyncIterator[Held]:
        async with await client.group(name).join(id, value, grace=stay) as membership:
            yield membership

    return run_holding(
        "membership in", name, command, hold, common, session_timeout=session_timeout, grace=grace
    )


@commands.query
async def members(group: Group, /, *, limit: Positive | None = None) -> Rows:
    """List the members of a group."""
    return Rows(_COLUMNS, (_member_row(member) async for member in first(group.members(), limit)))


@commands.query
async def show(group: Group, id: KeyArgument, /) -> Answer | None:
    """Print a member.

    Exit code 3: there is no member with that id.
    """
    member = await group.member(id)
    return None if member is None else Answer({"name": group.name, **_member_row(member)}, parts=True)


@commands.change
async def forget(group: Group, id: KeyArgument, /) -> Answer | None:
    """Remove a lost member before its --stay time expires.

    Exit code 3: the member is not lost, or there is no member with that id.
    """
    return Answer({"name": group.name, "id": id, "forgotten": True}) if await group.forget(id) else None


@commands.wait
async def send(group: Group, id: KeyArgument, value: ValueArgument, /) -> Answer | None:
    """Send a message to a member, wait until it is acknowledged, and print the reply.

    Exit code 3: there is no such member, or it left before acknowledging. Exit code 4: the timeout expired.
    """
    reply = await group.send(id, value)
    return None if reply is None else Answer(_reply_row(reply), shown(reply.value))


@commands.wait
async def send_any(group: Group, value: ValueArgument, /) -> Answer:
    """Send a message to an arbitrary member, wait until it is acknowledged, and print the member and its
    reply.

    Exit code 4: the timeout expired.
    """
    reply = await group.send_any(value)
    return Answer(_reply_row(reply), f"{shown(reply.id)}  {shown(reply.value)}")


@commands.wait
async def send_all(group: Group, value: ValueArgument, /) -> Rows:
    """Send a message to all members, wait until each has acknowledged it or left, and print the replies.

    Exit code 4: the timeout expired.
    """
    return Rows(("id", "reply"), [_reply_row(reply) for reply in await group.send_all(value)])


declare_watch(commands)


def _member_row(member: Member) -> Row:
    return {"id": member.id, "metadata": member.metadata, "session": member.session, "lost": member.is_lost}


def _reply_row(reply: Reply) -> Row:
    return {"id": reply.id, "reply": reply.value}

"""``quorate election``: run a command while being the leader, and show the leader.

`run` handles signals and lost sessions like [`lock run`](#lock-run). It also exits with code 8 if another
session ends its leadership. `--data` takes a [value](docs/reference/cli.md#values).

```console
$ quorate election run scheduler --data node-1 -- sh -c 'quorate election leader scheduler -w simple'
name	scheduler
term	...
leader	node-1
session	...
candidate	...
$ quorate election leader scheduler; echo "exit code $?"
exit code 3
$ quorate election run scheduler --data node-2 -- sh -c 'quorate election observe scheduler --count 1'
term ...: node-2
```
"""

from __future__ import annotations

import socket
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, asynccontextmanager
from typing import Final

from quorate.ops.cli.arguments import CommandLine, Flag, Positive, Seconds, ValueKind
from quorate.ops.cli.common import DEFAULTS, NAMING, CommonOptions, Naming
from quorate.ops.cli.output import Answer, Live, Row
from quorate.ops.cli.tables import printable
from quorate.ops.cli.values import parse_value, show
from quorate.ops.commands.data.following import follow
from quorate.ops.commands.data.typed import Commands
from quorate.ops.jobs.holder import SESSION_TIMEOUT_S, run_holding
from quorate.primitives.handles.grace import GRACE_S
from quorate.primitives.handles.holding import Held
from quorate.primitives.types.election.handle import Deposed, Election, Leadership
from quorate.router.client.client import Client

commands: Final = Commands(Election)
app: Final = commands.app


@commands.job
def run(
    name: str,
    /,
    *command: CommandLine,
    data: str | None = None,
    text: Flag = False,
    value_as: ValueKind = "auto",
    session_timeout: Seconds = SESSION_TIMEOUT_S,
    grace: Seconds = GRACE_S,
    common: Naming = NAMING,
) -> int:
    """Wait to become the leader, run COMMAND, and resign.

    Example: quorate election run scheduler -- ./scheduler

    COMMAND has QUORATE_FENCING_TOKEN (the term), QUORATE_NAME and QUORATE_SESSION in its environment, and
    receives the signals that are sent to quorate. If the leadership is lost while COMMAND runs, COMMAND gets
    TERM, and KILL after the grace period.

    Without --timeout, it waits indefinitely. The exit code is that of COMMAND, or 4 if the timeout expired,
    or 8 if the leadership was lost.

    Parameters
    ----------
    data
        Text or JSON that others see while this candidate leads. Default: the host's name.
    text
        Store the data as text, even if it parses as JSON.
    value_as
        Type of the data. auto chooses JSON or text, and refuses if in doubt.
    session_timeout
        If this host fails, another candidate leads after this long, plus the time to stop COMMAND.
    grace
        Time from TERM to KILL if the leadership is lost.
    """
    candidate_data = (
        socket.gethostname() if data is None else parse_value(data, as_text=text, value_as=value_as)
    )

    @asynccontextmanager
    async def hold(client: Client) -> AsyncIterator[Held]:
        async with client.election(name).campaign(candidate_data) as term:
            yield term

    return run_holding(
        "leadership of",
        name,
        command,
        hold,
        common,
        session_timeout=session_timeout,
        grace=grace,
        lost_by=(Deposed,),
    )


@commands.query
async def leader(election: Election) -> Answer | None:
    """Print the leader, and its term, which is the fencing token.

    Exit code 3: there is no leader.
    """
    leadership = await election.leader()
    if leadership is None or leadership.leader is None:
        return None
    return Answer({"name": election.name, **_leader_row(leadership)}, parts=True)


@commands.follow
async def observe(
    election: Election, /, *, count: Positive | None = None, common: CommonOptions = DEFAULTS
) -> int:
    """Print the current leader, and then each new leader as it takes over, until interrupted.

    Parameters
    ----------
    count
        Stop after this many lines.
    """
    live = Live(_format_leader, ("term", "leader", "session", "candidate"))
    return await follow(common, live, _leader_rows(election), count=count)


async def _leader_rows(election: Election) -> AsyncGenerator[Row]:
    async with aclosing(election.observe()) as changes:
        async for leadership in changes:
            yield _leader_row(leadership)


def _leader_row(leadership: Leadership) -> Row:
    """Returns the leader as a row. All fields are null while there is no leader."""
    if (leader := leadership.leader) is None:
        return dict.fromkeys(("term", "leader", "session", "candidate"))
    return {"term": leadership.term, "leader": leader.data, "session": leader.session, "candidate": leader.id}


def _format_leader(row: Row) -> str:
    if row["candidate"] is None:
        return "no leader"
    return printable(f"term {row['term']}: {show(row['leader'])}")

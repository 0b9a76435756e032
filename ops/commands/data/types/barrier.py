"""``quorate barrier``: parties that wait for each other, and run commands in rounds.

`run` handles signals and lost sessions like [`lock run`](#lock-run).

```console
$ quorate barrier run step --parties 2 -- echo one & quorate barrier run step --parties 2 -- true; wait
one
$ quorate barrier show step -w simple
name	step
parties	2
waiting	0
broken	false
```
"""

from __future__ import annotations

from typing import Final

from quorate.ops.cli.arguments import CommandLine, Positive, Seconds
from quorate.ops.cli.common import NAMING, Naming
from quorate.ops.cli.exits import CONDITION, Failure, one_line
from quorate.ops.cli.output import Answer, answer_with
from quorate.ops.commands.data.typed import Commands, Option, usage_errors
from quorate.ops.jobs.holder import SESSION_TIMEOUT_S, make_hold, run_holding
from quorate.primitives.handles.grace import GRACE_S
from quorate.primitives.types.barrier.handle import Barrier, BrokenBarrier, Round
from quorate.router.client.client import Client

_PARTIES: Final = Option(
    "parties",
    Positive | None,
    None,
    "Number of parties, 2 by default, if this command creates the barrier; it must match an existing one.",
)

commands: Final = Commands(Barrier, opening=(_PARTIES,))
app: Final = commands.app


@commands.job
def run(
    name: str,
    /,
    *command: CommandLine,
    parties: Positive | None = None,
    session_timeout: Seconds = SESSION_TIMEOUT_S,
    grace: Seconds = GRACE_S,
    common: Naming = NAMING,
) -> int:
    """Wait for all parties, run COMMAND, and wait until the commands of all parties have ended.

    Example: quorate barrier run step-1 --parties 3 -- ./migrate

    COMMAND has QUORATE_FENCING_TOKEN, QUORATE_NAME and QUORATE_SESSION in its environment, and receives the
    signals that are sent to quorate. If this party's session is lost while COMMAND runs, COMMAND gets TERM,
    and KILL after the grace period.

    Without --timeout, it waits indefinitely. The exit code is that of COMMAND, or 4 if the timeout expired
    before it began, or 8 if the session was lost.

    Parameters
    ----------
    parties
        Number of parties, 2 by default, if this command creates the barrier; an existing barrier must have
        the same number.
    session_timeout
        If this host fails, the others continue after this long, plus the time to stop COMMAND.
    grace
        Time from TERM to KILL if the session is lost.
    """

    async def ask(client: Client) -> Round:
        with usage_errors():
            return await client.barrier(name, parties=parties).enter()

    return run_holding(
        "round at", name, command, make_hold(ask), common, session_timeout=session_timeout, grace=grace
    )


@commands.create_and_wait
async def wait(barrier: Barrier) -> Answer:
    """Wait until all parties have arrived, and print this party's arrival number, counted from 0.

    Without --timeout, it waits indefinitely. Exit code 4: the timeout expired, or the barrier
    is broken.
    """
    try:
        number = await barrier.wait()
    except BrokenBarrier as broken:
        raise Failure(one_line(broken), CONDITION) from None
    return answer_with(name=barrier.name, number=number)


@commands.change
async def configure(barrier: Barrier, /, *, parties: Positive) -> Answer:
    """Change the number of parties. Programs that still open the barrier with an earlier number keep working.

    Parameters
    ----------
    parties
        Number of parties.
    """
    await barrier.configure(parties=parties)
    return Answer({"name": barrier.name, "parties": parties})


@commands.query
async def show(barrier: Barrier) -> Answer | None:
    """Print the number of parties, how many of them wait, and whether the barrier is broken.

    Exit code 3: the barrier does not exist.
    """
    parties = await barrier.parties()
    if parties is None:
        return None
    record = {"parties": parties, "waiting": await barrier.waiting(), "broken": await barrier.broken()}
    return Answer({"name": barrier.name, **record}, parts=True)


@commands.create
async def abort(barrier: Barrier) -> Answer:
    """Break the barrier: waiting commands fail, and so do later commands until the barrier is reset."""
    await barrier.abort()
    return Answer({"name": barrier.name, "broken": True})


@commands.create
async def reset(barrier: Barrier) -> Answer:
    """Repair the barrier. Waiting commands fail."""
    await barrier.reset()
    return Answer({"name": barrier.name, "broken": False})

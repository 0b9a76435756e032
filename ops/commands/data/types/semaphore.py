"""``quorate semaphore``: run a command while holding permits, and show or change their number.

`run` handles signals and lost sessions like [`lock run`](#lock-run).

```console
$ quorate semaphore run downloads --permits 4 -- quorate semaphore show downloads -w simple
name	downloads
permits	4
available	3
waiting	0
```
"""

from __future__ import annotations

from typing import Final

from quorate.ops.cli.arguments import CommandLine, Flag, Positive, Seconds
from quorate.ops.cli.common import NAMING, Naming
from quorate.ops.cli.output import Answer, Rows, first
from quorate.ops.commands.data.typed import Commands, usage_errors
from quorate.ops.jobs.holder import SESSION_TIMEOUT_S, make_hold, run_holding
from quorate.primitives.handles.grace import GRACE_S
from quorate.primitives.types.semaphore.handle import Permit, Semaphore
from quorate.router.client.client import Client

commands: Final = Commands(Semaphore)
app: Final = commands.app


@commands.job
def run(
    name: str,
    /,
    *command: CommandLine,
    permits: Positive | None = None,
    count: Positive = 1,
    no_wait: Flag = False,
    session_timeout: Seconds = SESSION_TIMEOUT_S,
    grace: Seconds = GRACE_S,
    common: Naming = NAMING,
) -> int:
    """Take a permit, run COMMAND, and release the permit.

    Example: quorate semaphore run downloads --permits 4 -- wget https://example.org/file

    COMMAND has QUORATE_FENCING_TOKEN, QUORATE_NAME and QUORATE_SESSION in its environment, and receives the
    signals that are sent to quorate. If the permit is lost while COMMAND runs, COMMAND gets TERM, and KILL
    after the grace period.

    Without --timeout, it waits for a permit indefinitely. The exit code is that of COMMAND, or 4
    if no permit was obtained, or 8 if it was lost.

    Parameters
    ----------
    permits
        Total permits, 1 by default, if this command creates the semaphore; an existing semaphore must have
        been created with the same number.
    count
        How many permits to take.
    no_wait
        Give up at once if too few permits are free.
    session_timeout
        If this host fails, others get the permit after this long, plus the time to stop COMMAND.
    grace
        Time from TERM to KILL if the permit is lost.
    """

    async def ask(client: Client) -> Permit | None:
        with usage_errors():
            semaphore = client.semaphore(name, permits=permits)
            return await (semaphore.try_acquire(count) if no_wait else semaphore.acquire(count))

    return run_holding(
        "permit of", name, command, make_hold(ask), common, session_timeout=session_timeout, grace=grace
    )


@commands.change
async def configure(semaphore: Semaphore, /, *, permits: Positive) -> Answer:
    """Change the number of permits. Programs that still open the semaphore with an earlier number keep
    working.

    Parameters
    ----------
    permits
        Total permits.
    """
    await semaphore.configure(permits=permits)
    return Answer({"name": semaphore.name, "permits": permits})


@commands.query
async def show(semaphore: Semaphore) -> Answer:
    """Print the numbers of total permits, free permits and waiting calls."""
    counts = await semaphore.counts()
    record = {"permits": counts.limit, "available": counts.available, "waiting": counts.waiting}
    return Answer({"name": semaphore.name, **record}, parts=True)


@commands.query
async def holders(semaphore: Semaphore, /, *, limit: Positive | None = None) -> Rows:
    """List the holders: session, fencing token and number of permits."""
    rows = (
        {"session": holder.session, "token": holder.token, "permits": holder.count}
        async for holder in first(semaphore.holders(), limit)
    )
    return Rows(("session", "token", "permits"), rows)


@commands.change
async def resize(semaphore: Semaphore, permits: Positive, /) -> Answer:
    """Set the total number of permits. Current holders keep their permits.

    Parameters
    ----------
    permits
        The new total.
    """
    await semaphore.configure(permits=permits)
    return Answer({"name": semaphore.name, "permits": permits})

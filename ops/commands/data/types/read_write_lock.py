r"""``quorate read-write-lock``: run a command while holding a lock to read or write, and list its holders.

`read` and `write` work like [`lock run`](#lock-run).

```console
$ quorate read-write-lock read prices -- quorate read-write-lock read prices --no-wait -- echo "two readers"
two readers
$ quorate read-write-lock read prices \
>   -- quorate read-write-lock write prices --no-wait -- true; echo "exit code $?"
quorate: the lock prices was not obtained
exit code 4
```
"""

from __future__ import annotations

from typing import Final

from quorate.ops.cli.arguments import CommandLine, Flag, Positive, Seconds
from quorate.ops.cli.common import NAMING, Naming
from quorate.ops.cli.output import Rows, first
from quorate.ops.commands.data.typed import Commands
from quorate.ops.jobs.holder import SESSION_TIMEOUT_S, Hold, make_hold, run_holding
from quorate.primitives.handles.grace import GRACE_S
from quorate.primitives.types.read_write_lock.handle import ReadGrant, ReadWriteLock
from quorate.router.client.client import Client

_HELPS: Final = {
    "session_timeout": "If this host fails, the lock is free after this long, plus the time to stop COMMAND.",
    "grace": "Time from TERM to KILL if the lock is lost.",
}

commands: Final = Commands(ReadWriteLock, noun="lock", helps=_HELPS)
app: Final = commands.app


@commands.job
def read(
    name: str,
    /,
    *command: CommandLine,
    no_wait: Flag = False,
    session_timeout: Seconds = SESSION_TIMEOUT_S,
    grace: Seconds = GRACE_S,
    common: Naming = NAMING,
) -> int:
    """Acquire a shared lock for reading, run COMMAND, and release the lock.

    Example: quorate read-write-lock read prices -- ./report

    COMMAND runs as with `quorate lock run`, and the exit codes are the same.

    Parameters
    ----------
    no_wait
        Give up at once if another session writes or waits.
    """
    hold = _make_hold(name, writes=False, no_wait=no_wait)
    return run_holding("lock", name, command, hold, common, session_timeout=session_timeout, grace=grace)


@commands.job
def write(
    name: str,
    /,
    *command: CommandLine,
    no_wait: Flag = False,
    session_timeout: Seconds = SESSION_TIMEOUT_S,
    grace: Seconds = GRACE_S,
    common: Naming = NAMING,
) -> int:
    """Acquire a lock exclusively for writing, run COMMAND, and release the lock.

    Example: quorate read-write-lock write prices -- ./update

    COMMAND runs as with `quorate lock run`, and the exit codes are the same.

    Parameters
    ----------
    no_wait
        Give up at once if another session holds the lock.
    """
    hold = _make_hold(name, writes=True, no_wait=no_wait)
    return run_holding("lock", name, command, hold, common, session_timeout=session_timeout, grace=grace)


def _make_hold(name: str, *, writes: bool, no_wait: bool) -> Hold:
    async def ask(client: Client) -> ReadGrant | None:
        lock = client.read_write_lock(name)
        side = lock.write() if writes else lock.read()
        return await (side.try_acquire() if no_wait else side.acquire())

    return make_hold(ask)


@commands.query
async def holders(lock: ReadWriteLock, /, *, limit: Positive | None = None) -> Rows:
    """List the holders of a lock: session, fencing token, and whether they write."""
    rows = (
        {"session": holder.session, "token": holder.token, "writes": holder.writes}
        async for holder in first(lock.holders(), limit)
    )
    return Rows(("session", "token", "writes"), rows)

r"""``quorate lock``: run a command while holding a lock, and show its holder.

```console
$ quorate lock run backup -- sh -c 'quorate lock show backup -w simple'
name	backup
session	...
token	...
$ quorate lock run backup -- sh -c 'quorate lock run backup --no-wait -- true'; echo "exit code $?"
quorate: the lock backup was not obtained
exit code 4
$ quorate lock run backup --also restore \
>   -- sh -c 'quorate lock run restore --no-wait -- true'; echo "exit code $?"
quorate: the lock restore was not obtained
exit code 4
$ quorate lock show backup; echo "exit code $?"
exit code 3
$ quorate lock run backup -- sh -c 'exit 42'; echo "exit code $?"
exit code 42
```

## lock run

Locks are granted in request order. `--timeout` limits the wait for the lock, not COMMAND.

If its host is cut off, COMMAND is stopped before the next holder starts. That takes `--grace` and one
second. `quorate` adds 1.6 times this time to its lease, and sends TERM once only this time is left. So by
default, a dead host's lock is free after about 20 s.

COMMAND can briefly run without its lock. That can happen after its host or container was paused, if all
`quorate` processes are killed at once, or if COMMAND runs as another user and cannot be stopped. So the
resource that COMMAND writes to should [check the fencing token](docs/use/locks.md#fencing).

| Event | Result |
|---|---|
| no node is reached for `--session-timeout` | COMMAND is stopped; exit code 8 |
| the lock is deleted | COMMAND is stopped; exit code 8 |
| a signal during the wait | the request is withdrawn; exit code 128 + signal |
| a signal while COMMAND runs | COMMAND gets it; `quorate` exits when COMMAND does |
| Ctrl-C at a terminal | COMMAND gets it; if it exits, so does a shell loop around `quorate` |
| Ctrl-Z at a terminal | COMMAND is suspended and keeps the lock; `fg` resumes it |
| `quorate` gets KILL | COMMAND is stopped, then the lock is released |
| COMMAND leaves processes behind | they are stopped, then the lock is released |

To stop a process, `quorate` sends TERM, and KILL after `--grace`. It does not stop daemons, which run in
their own process session. If it cannot signal COMMAND, as in `lock run x -- sudo job`, it reports that and
keeps the lock until COMMAND exits.

With `--also`, the locks are acquired in the order of their names, so two commands cannot deadlock.
`QUORATE_NAME` then has all names, and `QUORATE_FENCING_TOKENS` their tokens, both in the order given and
separated by spaces. Send each resource the token of its own lock. `QUORATE_FENCING_TOKEN` is not set.

`quorate` runs as two processes. The one that you start forwards signals, and its child holds the lock and
runs COMMAND. If either process is killed, the other stops COMMAND.

- At a terminal, COMMAND keeps the terminal even if standard input is redirected, so `ssh` and `sudo` can ask
  for passwords.
- Without a terminal, COMMAND has its own process group, and the whole group gets the signals.
- Under `nohup`, ignored signals stay ignored.
- On macOS with a terminal, INT, QUIT and TSTP from `kill` are not passed on, since they look like keys such
  as Ctrl-C, which reach COMMAND directly. Send TERM.
- On macOS with a terminal, `quorate` cannot tell whose a process is once its parent has ended. It does not
  stop such a process, but keeps the lock until it exits, if it started at that terminal after COMMAND.
- As process 1 of a container, `quorate` also reaps orphans.
- Under systemd, set `KillMode=mixed`, or COMMAND gets every TERM twice.

## lock show

`session` is the number of the holder's session in the lock's group, not its id.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Final

from quorate.ops.cli.arguments import CommandLine, Flag, Seconds
from quorate.ops.cli.common import NAMING, Naming
from quorate.ops.cli.output import Answer, answer_with
from quorate.ops.cli.program import repeated
from quorate.ops.commands.data.typed import Commands
from quorate.ops.jobs.holder import SESSION_TIMEOUT_S, Job, make_hold, run_holding
from quorate.primitives.handles.grace import GRACE_S
from quorate.primitives.handles.holding import Held
from quorate.primitives.types.lock.handle import Lock
from quorate.primitives.wire.together import check_full_name
from quorate.router.client.client import Client

commands: Final = Commands(Lock)
app: Final = commands.app


@commands.job
def run(
    name: str,
    /,
    *command: CommandLine,
    also: Annotated[Sequence[str], repeated(str, "NAME")] = (),
    delay: Seconds | None = None,
    no_wait: Flag = False,
    session_timeout: Seconds = SESSION_TIMEOUT_S,
    grace: Seconds = GRACE_S,
    common: Naming = NAMING,
) -> int:
    """Acquire a lock, run COMMAND, and release the lock.

    Example: quorate lock run backup -- rsync -a /home nas:

    COMMAND has QUORATE_FENCING_TOKEN, QUORATE_NAME and QUORATE_SESSION in its environment, and receives the
    signals that are sent to quorate. If the lock is lost while COMMAND runs, COMMAND gets TERM, and KILL
    after the grace period.

    Without --timeout, it waits for the lock indefinitely. The exit code is that of COMMAND, or 4
    if the lock was not obtained, or 8 if it was lost.

    Parameters
    ----------
    also
        Another lock to hold at the same time; may be given several times. COMMAND runs when all are
        acquired, and has their tokens in QUORATE_FENCING_TOKENS, in the order given, instead of
        QUORATE_FENCING_TOKEN. If any lock is lost, all are released.
    delay
        If this session is lost while COMMAND runs, the lock stays unavailable for this long.
    no_wait
        Give up at once if another session holds the lock.
    session_timeout
        If this host fails, others get the lock after this long, plus the time to stop COMMAND.
    grace
        Time from TERM to KILL if the lock is lost.
    """
    names = (name, *map(common.full_name, also))
    job = Job()

    async def ask(client: Client) -> Held | None:
        if not also:
            lock = client.lock(name, delay=delay)
            return await (lock.try_acquire() if no_wait else lock.acquire())
        locks = client.locks(*names, delay=delay)
        held = await (locks.try_acquire() if no_wait else locks.acquire())
        if held is not None:
            tokens = [str(held.tokens[check_full_name(one)]) for one in names]
            job.environment["QUORATE_FENCING_TOKENS"] = " ".join(tokens)
        return held

    return run_holding(
        "locks" if also else "lock",
        ", ".join(names),
        command,
        make_hold(ask),
        common,
        session_timeout=session_timeout,
        grace=grace,
        job=job,
    )


@commands.query
async def show(lock: Lock) -> Answer | None:
    """Print the session that holds a lock, and its fencing token.

    `quorate primitive holders NAME` names the holder's client and the waiting clients. Exit code 3: the lock
    is free.
    """
    holder = await lock.holder()
    if holder is None:
        return None
    return Answer({"name": lock.name, "session": holder.session, "token": holder.token}, parts=True)


@commands.query
async def waiting(lock: Lock) -> Answer:
    """Print how many calls wait for a lock."""
    return answer_with(name=lock.name, waiting=await lock.waiting())

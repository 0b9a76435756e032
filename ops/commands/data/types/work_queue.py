"""``quorate work-queue``: tasks that workers complete.

`run` handles signals and lost sessions like [`lock run`](#lock-run). Workers with many short tasks are better
[written in Python](docs/use/queues.md#work-queue).

```console
$ quorate work-queue submit greetings ann bob --attempts 3
1
$ quorate work-queue run greetings -- sh -c 'echo "hello $QUORATE_TASK"'
hello ann
$ quorate work-queue run greetings --retry-in 10ms -- false; echo "exit code $?"
exit code 1
$ quorate work-queue run greetings -- sh -c 'echo "$QUORATE_TASK, attempt $QUORATE_ATTEMPT"'
bob, attempt 2
$ quorate work-queue set-limits greetings --running 5
$ quorate work-queue submit greetings cem dan --ttl 1h
3
$ quorate -w jsonl work-queue limits greetings
{"name": "greetings", "rate": null, "per": 1.0, "burst": null, "running": 5}
$ quorate work-queue clear greetings --waiting-only
2
```

## work-queue run

If a signal to `quorate` stops COMMAND, the task has not failed. It returns to the queue at once, and the
attempt does not count.

## work-queue items

The columns are `id`, `state`, `priority`, `attempts` and `value`. `--dead` adds `reason`: either all attempts
failed, or too many workers were lost while they held the task. With `--errors`, the last column is the
`error` of a dead letter's last attempt.

The table and JSON also name the `worker` of each assigned task, with its `host` and `session`, and the
seconds since it took the task. To see these, you need the right `admin` for everything. JSON has a task's
`lane` and `sequence`, too.

## work-queue set-limits

`--per` and `--burst` apply to `--rate`.

## work-queue lanes

The columns are `lane`, `ready`, `delayed`, `blocked` and `assigned`.

## work-queue watch

The key of an event is a task's id. The kind `returned` means that the task is waiting again, and `died` means
that the task has become a dead letter.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import asdict
from functools import partial
from typing import Annotated, Any, Final, cast

from quorate.ops.cli.arguments import CommandLine, Flag, Positive, Seconds, ValueArgument, Whole
from quorate.ops.cli.common import NAMING, Naming
from quorate.ops.cli.exits import Failure, UsageError, notice
from quorate.ops.cli.output import Answer, Column, Columns, Rows, answer_with, first
from quorate.ops.cli.program import read_by
from quorate.ops.cli.values import parse_whole, show
from quorate.ops.commands.data.following import declare_watch
from quorate.ops.commands.data.typed import Commands, Option, declare_size, usage_errors
from quorate.ops.jobs.holder import SESSION_TIMEOUT_S, Job, run_holding
from quorate.primitives.errors import PermissionDenied, ProtocolError, Unavailable
from quorate.primitives.handles.grace import GRACE_S
from quorate.primitives.handles.handle import run_concurrently
from quorate.primitives.handles.holding import Held
from quorate.primitives.handles.many import BulkWrite
from quorate.primitives.types.work_queue.handle import Task, WorkQueue
from quorate.primitives.types.work_queue.handle_failures import DEFAULT_BLOCK_PAUSE, make_retry_policy
from quorate.primitives.wire.together import format_name
from quorate.router.client.client import Client
from quorate.shards.frontends.monitoring.dashboard.session_ids import SessionIds
from quorate.shards.frontends.monitoring.observer import fetch_session_clients, list_running

_ATTEMPTS: Final = Option(
    "attempts",
    Positive | None,
    None,
    "Maximum attempts per task, if this command creates the queue; an existing one must have the same.",
)
_COLUMNS: Final = ("id", "state", "priority", "attempts", "value")
_DEAD_COLUMNS: Final = (*_COLUMNS, "reason")
_WORKER_COLUMNS: Final = ("worker", "host", "session", Column("running_s", title="seconds"))
_RETRY_BATCH_SIZE: Final = 200

commands: Final = Commands(WorkQueue, opening=(_ATTEMPTS,), helps={"id": "The task's id."})
app: Final = commands.app


@commands.create
async def submit(
    queue: WorkQueue,
    value: ValueArgument,
    /,
    *more: ValueArgument,
    priority: Whole = 0,
    delay: Seconds = 0.0,
    ttl: Seconds | None = None,
    key: str | None = None,
    lane: str | None = None,
    sequence: str | None = None,
    keep_result: Seconds | None = None,
) -> Answer:
    """Add tasks, and print the id of the first new task. The other tasks get the following ids.

    Parameters
    ----------
    more
        More tasks.
    priority
        Workers get tasks with a higher priority first.
    delay
        Workers get the tasks after this time.
    ttl
        Remove the tasks if they still wait for a worker after this time.
    key
        If a task with this key waits, add nothing, and print that task's id. If one runs, wait for it.
    lane
        Lanes take turns, so that one tenant cannot starve the others.
    sequence
        The tasks of a sequence run one at a time, in order.
    keep_result
        Keep each task's outcome for this time after its end, for `quorate work-queue result`.
    """
    options: dict[str, Any] = {"priority": priority, "delay": delay, "ttl": ttl}
    options |= {"lane": lane, "sequence": sequence, "keep_result": keep_result}
    if key is not None:
        if more:
            raise UsageError("--key belongs to one task: give one VALUE")
        id = await queue.submit(value, key=key, **options)
        return answer_with(name=queue.name, id=id)
    ids = await queue.submit_many([value, *more], **options)
    return Answer({"name": queue.name, "id": ids[0], "submitted": len(ids)}, str(ids[0]))


_VARIABLE_BYTES_MAX: Final = 100_000
"""The largest task that is passed in an environment variable. Linux limits a variable to 128 KiB."""


@commands.job
def run(
    name: str,
    /,
    *command: CommandLine,
    retry_in: Seconds = DEFAULT_BLOCK_PAUSE,
    retry_max: Seconds | None = None,
    session_timeout: Seconds = SESSION_TIMEOUT_S,
    grace: Seconds = GRACE_S,
    common: Naming = NAMING,
) -> int:
    """Take a task, and run COMMAND with it.

    Example: quorate work-queue run thumbnails -- sh -c 'convert "$QUORATE_TASK" -resize 200 small.png'

    If COMMAND exits with code 0, the task is completed, else it is tried again later. If this host fails,
    or a signal such as TERM ends COMMAND, another worker gets the task. For a long-running worker, call this
    command in a loop.

    COMMAND has the task in QUORATE_TASK, as text or JSON, and QUORATE_TASK_ID, QUORATE_ATTEMPT,
    QUORATE_FENCING_TOKEN, QUORATE_NAME and QUORATE_SESSION. It receives the signals that are sent to quorate.
    If the task is lost while COMMAND runs, COMMAND gets TERM, and KILL after the grace period.

    Without --timeout, it waits for a task indefinitely. The exit code is that of COMMAND, or 4
    if there was no task, or 8 if the task was lost.

    Parameters
    ----------
    retry_in
        Time until the task is tried again if COMMAND fails. Without this option, the delay doubles with each
        failure, up to a minute.
    retry_max
        Double the --retry-in time with each failure, up to this limit.
    session_timeout
        If this host fails, another worker gets the task after this long, plus the time to stop COMMAND.
    grace
        Time from TERM to KILL if the task is lost.
    """
    with usage_errors():
        make_retry_policy(retry_in, retry_max)
    job = Job()

    @asynccontextmanager
    async def hold(client: Client) -> AsyncIterator[Held]:
        async with await client.work_queue(name).take(retry_in=retry_in, retry_max=retry_max) as task:
            job.environment = _task_environment(task)
            yield task
            if job.code and job.is_stopped:
                await task.release()
            elif job.is_killed:  # The task itself may have caused an OOM kill, so the attempt counts.
                task.abandon()
            elif job.code:
                await task.fail((task._retry_ms or 0) / 1000, error=f"exit code {job.code}")

    return run_holding(
        "task of", name, command, hold, common, session_timeout=session_timeout, grace=grace, job=job
    )


def _task_environment(task: Task) -> dict[str, str]:
    """Returns the environment variables that pass a task to COMMAND. Raises Failure if the task does not fit
    into a variable."""
    text = show(task.value)
    if "\0" in text or len(text.encode()) > _VARIABLE_BYTES_MAX:
        raise Failure(f"task {task.id} does not fit into a variable: it has more than 100 kB, or a zero byte")
    return {"QUORATE_TASK": text, "QUORATE_TASK_ID": str(task.id), "QUORATE_ATTEMPT": str(task.attempt)}


@commands.change
async def configure(queue: WorkQueue, /, *, attempts: Whole) -> Answer:
    """Change how often a task may fail. Programs that still open the queue with an earlier limit keep
    working.

    Parameters
    ----------
    attempts
        Maximum attempts per task. 0 means no limit.
    """
    await queue.configure(attempts=attempts)
    return Answer({"name": queue.name, "attempts": attempts or None})


@commands.query
async def stats(queue: WorkQueue) -> Answer:
    """Print the number of tasks in each state, the number of waiting workers, and whether it is paused."""
    return Answer({"name": queue.name, **asdict(await queue.stats())}, parts=True)


@commands.query
async def items(
    queue: WorkQueue,
    /,
    *,
    dead: Flag = False,
    errors: Flag = False,
    limit: Positive | None = None,
    common: Naming = NAMING,
) -> Rows:
    """List the tasks by id, with their states and workers.

    Parameters
    ----------
    dead
        Only dead letters: tasks that are no longer retried, with the reason.
    errors
        Also show the last error of each dead letter.
    """
    tasks = queue.dead_letters() if dead else queue.tasks()
    error_column = ("error",) if errors else ()

    async def list_rows() -> AsyncIterator[dict[str, Any]]:
        workers: dict[int, dict[str, Any]] | None = None
        async for task in first(tasks, limit):
            row = {name: getattr(task, name) for name in _DEAD_COLUMNS + error_column}
            row |= {name: text for name in ("lane", "sequence") if (text := getattr(task, name))}
            if task.state == "assigned" and common.write != "simple":
                workers = await _find_workers(queue) if workers is None else workers
                row |= workers.get(task.id, {})
            yield row

    columns: Columns = (*_COLUMNS, *_WORKER_COLUMNS) if common.write == "table" else _COLUMNS
    return Rows((*(_DEAD_COLUMNS if dead else columns), *error_column), list_rows())


async def _find_workers(queue: WorkQueue) -> dict[int, dict[str, Any]]:
    """Returns the fields that describe each running task's worker, by the task's id."""
    client, ids = cast(Client, queue._port), SessionIds()
    try:
        description = await client.admin("primitive-info", queue.name)
        running = [] if description is None else await list_running(client.admin, ids, description)
    except (PermissionDenied, ProtocolError, Unavailable) as error:
        notice(f"the workers are not shown: {error}")
        return {}
    clients = await fetch_session_clients(client, ids, {task["session"] for task in running})
    workers: dict[int, dict[str, Any]] = {}
    for task in running:
        worker_client = clients.get(task["session"])
        worker_fields = (
            {}
            if worker_client is None
            else {"worker": worker_client["name"] or None, "host": worker_client["host"] or None}
        )
        workers[task["id"]] = {**worker_fields, "session": task["session"], "running_s": task["running_s"]}
    return workers


@commands.change
async def retry(queue: WorkQueue, id: Whole | None = None, /, *, all: Flag = False) -> Answer | None:
    """Retry a dead letter or a delayed task at once.

    Exit code 3: there is no such task, or it is neither dead nor delayed.

    Parameters
    ----------
    all
        Retry all dead letters instead, and print how many.
    """
    if all == (id is not None):
        raise UsageError("give either a task's ID, or --all for all dead letters")
    if not await _queue_exists(queue):
        return None
    if id is not None:
        return Answer({"name": queue.name, "id": id, "retried": True}) if await queue.retry(id) else None
    # List all ids before retrying any, so that a task which dies again is not retried forever.
    ids, retried = [task.id async for task in queue.dead_letters()], 0

    async def retry_one(id: int) -> bool:
        return await bulk.send(queue.retry(id))

    with BulkWrite() as bulk:
        for start in range(0, len(ids), _RETRY_BATCH_SIZE):
            batch = ids[start : start + _RETRY_BATCH_SIZE]
            retried += sum(await run_concurrently([partial(retry_one, id) for id in batch]))
    return answer_with(name=queue.name, retried=retried)


@commands.change
async def remove(queue: WorkQueue, id: Whole, /) -> Answer | None:
    """Remove a task in any state. A worker that runs it is interrupted.

    Exit code 3: there is no such task.
    """
    is_removed = await _queue_exists(queue) and await queue.remove(id)
    return Answer({"name": queue.name, "id": id, "removed": True}) if is_removed else None


async def _queue_exists(queue: WorkQueue) -> bool:
    """Returns whether the queue exists, and prints a notice if it does not. Commands call this first, because
    a write would create a queue under a mistyped name or namespace. Inside a transaction's step the check is
    impossible, so this always returns True there."""
    if queue._port.gathering.step is not None or await queue.exists():
        return True
    notice(f"there is no work queue {format_name(queue.name)} in the namespace {queue.namespace!r}")
    return False


@commands.change
async def clear(queue: WorkQueue, /, *, waiting_only: Flag = False) -> Answer:
    """Remove all tasks.

    Parameters
    ----------
    waiting_only
        Remove only ready, delayed and blocked tasks, and print how many.
    """
    removed = await queue.clear(waiting_only=waiting_only)
    if removed is None:
        return Answer({"name": queue.name, "cleared": True})
    return answer_with(name=queue.name, removed=removed)


_NO_LIMIT: Final = -1


def _parse_limit(text: str, least: int) -> int:
    if text == "none":
        return _NO_LIMIT
    if (count := parse_whole(text)) < least:
        raise ValueError(f"{text}: expected a number from {least} up, or none")
    return count


_Rate = Annotated[int, read_by(partial(_parse_limit, least=1), "N|none")]
_Running = Annotated[int, read_by(partial(_parse_limit, least=0), "N|none")]


@commands.create
async def set_limits(
    queue: WorkQueue,
    /,
    *,
    rate: _Rate | None = None,
    per: Seconds = 1.0,
    burst: Positive | None = None,
    running: _Running | None = None,
    each_lane: Flag = False,
    lane: str | None = None,
) -> Answer:
    """Limit the rate and concurrency of all workers together. A limit that you leave out stays as it is, and
    `none` removes one.

    Parameters
    ----------
    rate
        Start at most this many tasks in each --per period, at even intervals.
    per
        The time to which --rate refers.
    burst
        The maximum number of tasks that may start together after an idle period.
    running
        Workers have at most this many tasks at once.
    each_lane
        Limit each lane separately, instead of the whole queue.
    lane
        Set this lane's own limits, which replace those of --each-lane.
    """
    named = {name: limit for name, limit in {"rate": rate, "running": running}.items() if limit is not None}
    if not named:
        raise UsageError("name a limit; to remove both, pass --rate none --running none")
    changes: dict[str, Any] = {name: None if limit == _NO_LIMIT else limit for name, limit in named.items()}
    setter = partial(queue.set_lane_limits, lane) if _is_of_lanes(each_lane, lane) else queue.set_limits
    await setter(per=per, burst=burst, **changes)
    return Answer(
        {"name": queue.name, **changes, **({"per": per, "burst": burst} if changes.get("rate") else {})}
    )


def _is_of_lanes(each_lane: bool, lane: str | None) -> bool:
    if each_lane and lane is not None:
        raise UsageError("give either --each-lane or --lane")
    return each_lane or lane is not None


@commands.query
async def limits(queue: WorkQueue, /, *, each_lane: Flag = False, lane: str | None = None) -> Answer:
    """Print the limits on the rate of tasks, and on how many run at once.

    Parameters
    ----------
    each_lane
        Print the limits of each lane that has none of its own.
    lane
        Print the limits that apply to this lane.
    """
    found = await (queue.lane_limits(lane) if _is_of_lanes(each_lane, lane) else queue.limits())
    return Answer({"name": queue.name, **asdict(found)}, parts=True)


@commands.query
async def lanes(queue: WorkQueue, /, *, limit: Positive = 10) -> Rows:
    """List the lanes that have the most tasks."""
    columns = ("ready", "delayed", "blocked", "assigned")

    async def list_rows() -> AsyncIterator[dict[str, Any]]:
        for lane in await queue.busiest_lanes(limit):
            yield {"lane": lane.name} | {name: getattr(lane, name) for name in columns}

    return Rows(("lane", *columns), list_rows())


@commands.change
async def pause(queue: WorkQueue) -> Answer | None:
    """Give workers no further task until `resume`.

    Exit code 3: there is no such queue.
    """
    if not await _queue_exists(queue):
        return None
    await queue.pause()
    return Answer({"name": queue.name, "paused": True})


@commands.change
async def resume(queue: WorkQueue) -> Answer | None:
    """End a pause.

    Exit code 3: there is no such queue.
    """
    if not await _queue_exists(queue):
        return None
    await queue.resume()
    return Answer({"name": queue.name, "paused": False})


@commands.wait
async def result(queue: WorkQueue, id: Whole, /) -> Answer | None:
    """Wait for a task that was submitted with --keep-result, and print its result.

    Without --timeout, it waits indefinitely. Exit code 1: the task is a dead letter, has expired or was
    removed. Exit code 3: the queue keeps no outcome of this task.
    """
    try:
        value = await queue.result(id)
    except KeyError as error:
        notice(error.args[0])
        return None
    return answer_with(name=queue.name, id=id, value=value)


declare_size(commands, "tasks")
declare_watch(commands)

"""The features that need more than plain calls of a handle, for the Python clients."""

from __future__ import annotations

import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import count
from random import randrange
from typing import Any, Final, NamedTuple

import trio

from quorate.bench.load.wide import subjects as s
from quorate.bench.load.wide.subjects import TEXT, Subject
from quorate.bench.load.wide.trials import CALLERS, Like, Trial, in_thread
from quorate.primitives.handles.handle import run_concurrently
from quorate.primitives.handles.steps import step
from quorate.router.client.client import Client

TASKS: Final = 400
"""How many tasks a job submits and serves. So a queue's backlog keeps its size."""
CHANGES: Final = 50
"""How many changes or messages a job waits for, so that opening a stream hardly counts."""
_CONSUMERS: Final = count()


class Threads(NamedTuple):
    """The blocking client, and the threads that share it."""

    client: Any
    pool: ThreadPoolExecutor

    def run[T](self, caller: Callable[[], T], callers: int) -> list[T]:
        """Runs a function in several threads at once, and returns the results."""
        return [future.result() for future in [self.pool.submit(caller) for _ in range(callers)]]


async def _serve_tasks(jobs: Any) -> int:
    served, enough = count(1), trio.Event()

    async def handle(task: object) -> str:
        if next(served) == TASKS:
            enough.set()
        return TEXT

    await jobs.serve(handle, concurrency=CALLERS, until=enough.wait)
    return next(served) - 1


async def _serve(subject: Subject, client: Client, size: int) -> int:
    jobs = subject.open(client, size)
    assert subject.fill is not None
    await subject.fill(jobs, TASKS)
    return TASKS + await _serve_tasks(jobs)


def _serve_blocking(threads: Threads, size: int) -> int:
    jobs, served, enough = s.WORK_QUEUE.open(threads.client, size), count(1), threading.Event()

    def handle(task: object) -> None:
        if next(served) == TASKS:
            enough.set()

    jobs.submit_many([TEXT] * TASKS)
    jobs.serve(handle, concurrency=CALLERS, until=enough.wait)
    return TASKS + next(served) - 1


async def _wait_for_results(client: Client, size: int) -> int:
    jobs, numbers = s.RESULTS.open(client, size), iter(range(TASKS))

    async def caller() -> None:
        for _ in numbers:
            await jobs.result(await jobs.submit(TEXT, keep_result=60))

    await run_concurrently([partial(_serve_tasks, jobs), partial(_for_all_callers, caller)])
    return 3 * TASKS


async def _for_all_callers(call: Callable[[], Awaitable[object]]) -> int:
    return len(await run_concurrently([call] * CALLERS))


def _transfer_steps(accounts: Any) -> list[Any]:
    payer = 2 * randrange(500)
    return [step(accounts.increment, payer, -1), step(accounts.increment, payer + 1, 1)]


async def _transact(subject: Subject, client: Client, size: int) -> int:
    accounts = subject.open(client, size)
    return await _for_all_callers(lambda: client.transact(*_transfer_steps(accounts), across_groups=True))


def _transact_blocking(threads: Threads, size: int) -> int:
    accounts = s.NUMBERS.open(threads.client, size)
    return len(threads.run(lambda: threads.client.transact(*_transfer_steps(accounts)), CALLERS))


async def _atomically(subject: Subject, client: Client, size: int) -> int:
    accounts = subject.open(client, size)

    async def transfer(tx: Any, payer: int) -> None:
        had = await tx.get_many(accounts, [payer, payer + 1])
        tx.put(accounts, payer, had.get(payer, 0) - 1)
        tx.put(accounts, payer + 1, had.get(payer + 1, 0) + 1)

    return await _for_all_callers(lambda: client.atomically(transfer, 2 * randrange(500)))


async def _compute(client: Client, size: int) -> int:
    numbers = s.NUMBERS.open(client, size)
    return await _for_all_callers(lambda: numbers.compute(randrange(1000), lambda old: old + 1, 0))


async def _hold(open_block: Callable[[], Any]) -> None:
    async with open_block():
        pass


async def _share_lock(client: Client, size: int) -> int:
    return 2 * await _for_all_callers(partial(_hold, s.READ_WRITE_LOCK.open(client, size).read))


async def _lead(client: Client, size: int) -> int:
    await _hold(s.ELECTION.open(client, size).campaign)
    return 2


async def _cache(client: Client, size: int) -> int:
    await _hold(s.MAP.open(client, size).cached)
    return size


async def _watch(client: Client, size: int) -> int:
    entries = s.MAP.open(client, size)
    async with entries.watch() as events:
        for _ in range(CHANGES):
            await entries.put(0, TEXT)
            await anext(events)
    return CHANGES


def _watch_blocking(threads: Threads, size: int) -> int:
    entries = s.MAP.open(threads.client, size)
    with entries.watch() as events:
        for _ in range(CHANGES):
            entries.put(0, TEXT)
            next(events)
    return CHANGES


async def _tail(client: Client, size: int) -> int:
    log = s.LOG.open(client, size)
    entries = log.tail((await log.info()).next)
    for _ in range(CHANGES):
        await run_concurrently([partial(anext, entries), partial(log.append, TEXT)])
    return CHANGES


async def _consume(client: Client, size: int) -> int:
    entries = s.LOG.open(client, size).consume(str(next(_CONSUMERS)))
    for _ in range(size):
        await anext(entries)
    return size


async def _send(client: Client, size: int) -> int:
    group = s.GROUP.open(client, size)
    all_answered = trio.Event()

    async def reply(_message: object) -> str:
        return TEXT

    async with await group.join("member") as membership, trio.open_nursery() as nursery:
        nursery.start_soon(partial(membership.serve, reply, until=all_answered.wait))
        sent = sum([await _for_all_callers(partial(group.send_any, TEXT)) for _ in range(TASKS // CALLERS)])
        all_answered.set()
    return 2 * sent


ASYNC: Final = (
    *(
        Trial(f"{subject.label} submit_many, serve", subject, Like.PUT, partial(_serve, subject))
        for subject in (s.WORK_QUEUE, s.LANES, s.SEQUENCES)
    ),
    Trial("results submit, serve, result", s.RESULTS, Like.PUT, _wait_for_results),
    *(
        Trial(f"{subject.label} {name} of 2 keys", subject, Like.PUT, partial(job, subject))
        for name, job in (("transact", _transact), ("atomically", _atomically))
        for subject in (s.NUMBERS, s.PARTITIONED_MAP)
    ),
    Trial("map of numbers compute", s.NUMBERS, Like.PUT, _compute),
    Trial("read-write lock read, release", s.READ_WRITE_LOCK, Like.PUT, _share_lock),
    Trial("election campaign, resign", s.ELECTION, Like.LONE_PUT, _lead),
    Trial("map cached, each", s.MAP, Like.GET, _cache),
    Trial("map put and its event", s.MAP, Like.LONE_PUT, _watch),
    Trial("log append and its tail", s.LOG, Like.LONE_PUT, _tail),
    Trial("log consume, each", s.LOG, Like.GET, _consume),
    Trial("group send_any, serve", s.GROUP, Like.PUT, _send),
)
BLOCKING: Final = (
    Trial("work queue submit_many, serve", s.WORK_QUEUE, Like.PUT, in_thread(_serve_blocking)),
    Trial("map of numbers transact of 2 keys", s.NUMBERS, Like.PUT, in_thread(_transact_blocking)),
    Trial("map put and its event", s.MAP, Like.LONE_PUT, in_thread(_watch_blocking)),
)

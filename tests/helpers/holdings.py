"""Everything that a session can hold: how a client takes it, and how another client sees that it is held."""

from __future__ import annotations

from collections.abc import Callable
from inspect import isawaitable
from typing import NamedTuple

import anyio

from quorate.router.session.settings import SessionSettings

IDLE_S = SessionSettings().idle_ms / 1000
"""After this time, a client gives up a lease that it does not use."""
_DAY_S = 86_400
_OPTIONS = {
    "latch": {"count": 1},
    "machine": {"kind": "Room"},
    "map": {"pinned": True},
    "rate_limit": {"rate": 1, "per": _DAY_S, "pinned": True},
    "semaphore": {"permits": 1},
    "sorted_map": {"pinned": True},
}


async def result_of(it):
    return await it if isawaitable(it) else it


class Holding(NamedTuple):
    """Each function gets a handle. ``take`` only chains calls, so it works with any kind of client."""

    type: str
    take: Callable
    look: Callable | None
    """Returns something true while it is held. None for a wait that no call shows: it must just not fail."""
    prepare: Callable = lambda it: None
    """The other client does this first."""
    waits: bool = False
    """Whether it is a place in a line, so that ``take`` does not return. ``look`` may serve that line."""

    def open(self, client, name):
        return getattr(client, self.type)(name, **_OPTIONS.get(self.type, {}))


async def _listed(items):
    return [item async for item in items]


async def _create_map(it):
    await it.put("other", "")
    await it.remove("other")


async def _has_waiting_writer(it):
    grant = await it.read().try_acquire()
    return grant is None or not await grant.release()


async def _has_rate_waiter(it):
    return (await it.try_acquire("key")).retry_after > 1.5 * _DAY_S


def _acquire_key(it):
    return it.acquire("key")


async def _has_waiting_permit(it):
    return (await it.counts()).waiting


async def _has_candidate(it):
    return (await it.leadership()).candidates


async def _has_assigned(it):
    return (await it.stats()).assigned


async def _has_worker(it):
    await it.submit("task")
    return await _has_assigned(it)


async def _has_taker(it):
    await it.offer("element")
    return not await it.size()


async def _has_round(it):
    with anyio.move_on_after(1) as limit:  # No query tells, but the next round waits for this one.
        await (await it.enter()).release()
    return limit.cancelled_caught


def _of_maps(type):
    def entry(take, prepare=_create_map):
        return Holding(type, take, lambda it: it.size(), prepare)

    def lock(it):
        return it.lock("key").acquire()

    return {
        f"{type} put": entry(lambda it: it.put("key", "value", session=True)),
        f"{type} put_many": entry(lambda it: it.put_many({"key": "value"}, session=True)),
        f"{type} put_if_absent": entry(lambda it: it.put_if_absent("key", "value", session=True)),
        f"{type} compare_and_set": entry(
            lambda it: it.compare_and_set("key", "old", "new", session=True), lambda it: it.put("key", "old")
        ),
        f"{type} increment": entry(lambda it: it.increment("key", session=True)),
        f"{type} add_once": entry(lambda it: it.add_once("key", "member", session=True)),
        f"{type} key lock": Holding(type, lock, lambda it: it.lock("key").holder(), _create_map),
        f"{type} wait for a key": Holding(type, lock, lambda it: it.lock("key").waiting(), lock, waits=True),
    }


def _acquire(it):
    return it.acquire()


def _read(it):
    return it.read().acquire()


def _write(it):
    return it.write().acquire()


HOLDINGS = {
    "hold of a machine": Holding("machine", lambda it: it.call("occupy"), lambda it: it.ask("is_used")),
    "session in a machine": Holding("machine", lambda it: it.call("visit"), lambda it: it.ask("is_used")),
    **_of_maps("map"),
    **_of_maps("sorted_map"),
    "appended entry": Holding(
        "sorted_map", lambda it: it.append("job", "value", session=True), lambda it: it.size(), _create_map
    ),
    "node": Holding("tree", lambda it: it.create("/a", session=True), lambda it: _listed(it.children())),
    "lease": Holding("kv", lambda it: it.grant(), lambda it: _listed(it.leases())),
    "lock": Holding("lock", _acquire, lambda it: it.holder()),
    "read lock": Holding("read_write_lock", _read, lambda it: _listed(it.holders())),
    "write lock": Holding("read_write_lock", _write, lambda it: _listed(it.holders())),
    "permit": Holding("semaphore", _acquire, lambda it: _listed(it.holders())),
    "term": Holding("election", lambda it: it.stand(), lambda it: it.leader()),
    "membership": Holding("group", lambda it: it.join("id"), lambda it: it.member("id")),
    "task": Holding("work_queue", lambda it: it.take(), _has_assigned, lambda it: it.submit("task")),
    "round": Holding("barrier", lambda it: it.enter(), _has_round, lambda it: it.configure(parties=1)),
    "wait for a lock": Holding("lock", _acquire, lambda it: it.waiting(), _acquire, waits=True),
    "wait to write": Holding("read_write_lock", _write, _has_waiting_writer, _read, waits=True),
    "wait for a permit": Holding("semaphore", _acquire, _has_waiting_permit, _acquire, waits=True),
    "candidacy": Holding(
        "election", lambda it: it.stand(), _has_candidate, lambda it: it.stand(), waits=True
    ),
    "wait for a task": Holding("work_queue", lambda it: it.take(), _has_worker, waits=True),
    "wait for an element": Holding("queue", lambda it: it.take(), _has_taker, waits=True),
    "wait at a barrier": Holding("barrier", lambda it: it.wait(), lambda it: it.waiting(), waits=True),
    "wait at a latch": Holding("latch", lambda it: it.wait(), None, lambda it: it.reset(), waits=True),
    "wait for a rate": Holding("rate_limit", _acquire_key, _has_rate_waiter, _acquire_key, waits=True),
    "message": Holding("group", lambda it: it.send("id", "text"), None, lambda it: it.join("id"), waits=True),
}

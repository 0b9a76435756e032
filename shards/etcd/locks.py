"""etcd's services Lock and Election: the same keys and steps as in its Go package ``concurrency``, so that
programs with that package and clients of these services exclude each other.

Everybody who wants the lock puts a key of its own below the name, bound to its lease. Whose key was created
first has the lock; the others wait until all keys before theirs are gone. """

from __future__ import annotations

from collections import OrderedDict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from random import Random
from typing import Final

import trio

from quorate.primitives.etcd_steps import (
    EtcdCheck,
    EtcdDelete,
    EtcdEntry,
    EtcdPut,
    EtcdRange,
    EtcdRelation,
    EtcdTarget,
    EtcdTransaction,
)
from quorate.router.grpc.status import Status
from quorate.shards.etcd import leases
from quorate.shards.etcd.calls import Failure
from quorate.shards.etcd.candidates import Lines, Observer, below, created_at
from quorate.shards.etcd.feed import patiently
from quorate.shards.etcd.messages import CLASSES, Fields, Message, decode
from quorate.shards.etcd.methods import Exchange
from quorate.shards.etcd.space import KeySpace
from quorate.shards.etcd.translation import encode_entry
from quorate.shards.process.logs import log

TTL_S: Final = 60
"""The lease of a caller that has brought none."""
WITHDRAW_S: Final = 5.0
"""If the cluster removes no key for so long, those of callers that gave up stay. A caller may have come back
through another node by then, and hold the lock by the same key."""
KEYS_MAX: Final = 64
KEY_BYTES_MAX: Final = 256 << 10
"""One command removes so many of them. As many callers enter at a time."""
NOT_LEADER: Final = "election: not leader"
NO_LEADER: Final = "election: no leader"
NO_KEY: Final = '"leader" field must be provided'
EXPIRED: Final = "mutex: session is expired"


def _created_at(key: bytes, revision: int) -> EtcdCheck:
    return EtcdCheck(key, EtcdTarget.CREATE, EtcdRelation.EQUAL, revision)


def _leaving(key: bytes, created: int) -> EtcdTransaction:
    return EtcdTransaction((_created_at(key, created),), (EtcdDelete(key),))


class Queues:
    """The callers that wait for locks and leaderships of one key space, each with its own key."""

    def __init__(self, space: KeySpace, lines: Lines, random: Random) -> None:
        self._space: Final = space
        self._lines: Final = lines
        self._random: Final = random
        self._entering: Final = trio.Semaphore(KEYS_MAX)
        self._given_up: Final[OrderedDict[bytes, int]] = OrderedDict()
        """The keys to remove, each with the revision that created it."""
        self._removing: Final = trio.Lock()

    async def _enter(self, name: bytes, lease: int, value: bytes) -> tuple[bytes, int, int, EtcdEntry | None]:
        """Puts the caller's key, unless its lease has one here already. Returns the key, the revision at
        which it was created, the lease, and the former entry."""
        if not lease:
            granted = await leases.grant(self._space, CLASSES["LeaseGrantRequest"](TTL=TTL_S), self._random)
            lease = granted["ID"]
        key = b"%b/%x" % (name, lease & 0xFFFFFFFFFFFFFFFF if lease >= 0 else lease)
        self._given_up.pop(key, None)
        async with self._entering:
            revision, outcome = await self._space.transact(
                EtcdTransaction((_created_at(key, 0),), (EtcdPut(key, value, lease),), (EtcdRange(key),))
            )
        if outcome.held:
            return key, revision, lease, None
        entry: EtcdEntry = outcome.results[0].entries[0]
        return key, entry.create_revision, lease, entry

    @asynccontextmanager
    async def _withdrawing(self, key: bytes, created: int) -> AsyncIterator[None]:
        """Removes the caller's key if the block fails or is cancelled."""
        try:
            yield
        except (trio.Cancelled, Failure):
            self._given_up[key] = created
            with trio.CancelScope(shield=True):
                async with self._removing:
                    while key in self._given_up:
                        await self._remove_some()
            raise

    async def _remove_some(self) -> None:
        """Removes the first keys of callers that have given up."""
        steps: list[EtcdTransaction] = []
        size = 0
        while self._given_up and len(steps) < KEYS_MAX and size < KEY_BYTES_MAX:
            key, created = self._given_up.popitem(last=False)
            steps.append(_leaving(key, created))
            size += len(key)
        with trio.move_on_after(WITHDRAW_S) as limit:
            await patiently(partial(self._space.transact, EtcdTransaction(then=tuple(steps))))
        if limit.cancelled_caught:
            count = len(steps) + len(self._given_up)
            self._given_up.clear()
            log.warning("keys of etcd's clients that gave up a lock stay until their leases end", keys=count)

    # --- Lock -----------------------------------------------------------------------------------------

    async def lock(self, request: Message) -> Fields:
        """``Lock``"""
        key, created, _, _ = await self._enter(request.name, request.lease, b"")
        async with self._withdrawing(key, created):
            await self._lines.wait(self._space, request.name, created)
            found = await patiently(partial(self._space.range, EtcdRange(key)))
        if [entry.create_revision for entry in found.page.entries] != [created]:
            raise Failure(Status.UNKNOWN, EXPIRED)  # The lease has ended while the caller waited.
        return {"header": self._space.header(found.revision), "key": key}

    async def unlock(self, request: Message) -> Fields:
        """``Unlock``"""
        revision, _ = await self._space.transact(EtcdTransaction(then=(EtcdDelete(request.key),)))
        return {"header": self._space.header(revision)}

    # --- Election -------------------------------------------------------------------------------------

    async def campaign(self, request: Message) -> Fields:
        """``Campaign``"""
        name, value = request.name, request.value
        key, created, lease, former = await self._enter(name, request.lease, value)
        if former is not None and former.value != value:
            await self._proclaim(key, created, lease, value)
        async with self._withdrawing(key, created):
            revision = await self._lines.wait(self._space, name, created)
        leader = {"name": name, "key": key, "rev": created, "lease": lease}
        return {"header": self._space.header(revision), "leader": leader}

    async def _proclaim(self, key: bytes, created: int, lease: int, value: bytes) -> int:
        revision, outcome = await self._space.transact(
            EtcdTransaction((_created_at(key, created),), (EtcdPut(key, value, lease),))
        )
        if not outcome.held:
            raise Failure(Status.UNKNOWN, NOT_LEADER)
        return revision

    async def proclaim(self, request: Message) -> Fields:
        """``Proclaim``"""
        leader = _leader_key(request)
        revision = await self._proclaim(leader.key, leader.rev, leader.lease, request.value)
        return {"header": self._space.header(revision)}

    async def resign(self, request: Message) -> Fields:
        """``Resign``"""
        leader = _leader_key(request)
        revision, _ = await self._space.transact(_leaving(leader.key, leader.rev))
        return {"header": self._space.header(revision)}

    async def leader(self, request: Message) -> Fields:
        """``Leader``"""
        found = await self._space.range(EtcdRange(*below(request.name)))
        if not found.page.entries:
            raise Failure(Status.UNKNOWN, NO_LEADER)
        entry = min(found.page.entries, key=created_at)
        return {"header": self._space.header(found.revision), "kv": encode_entry(entry)}

    async def observe(self, exchange: Exchange) -> None:
        """``Observe``"""
        name: bytes = decode("LeaderRequest", await exchange.receive() or b"").name
        await Observer(name, self._lines.feed, exchange).run(self._space)


def _leader_key(request: Message) -> Message:
    if not request.HasField("leader"):
        raise Failure(Status.INVALID_ARGUMENT, NO_KEY)
    return request.leader

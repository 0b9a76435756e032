"""etcd's services Lock and Election: the same keys and steps as in its Go package ``concurrency``, so that
programs with that package and clients of these services exclude each other.

Everybody who wants the lock puts a key of its own below the name, bound to its lease. Whose key was created
first has the lock; the others wait until all keys before theirs are gone. """

from __future__ import annotations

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

TTL_S: Final = 60
"""The lease of a caller that has brought none."""
WITHDRAW_S: Final = 2.0
NOT_LEADER: Final = "election: not leader"
NO_LEADER: Final = "election: no leader"
NO_KEY: Final = '"leader" field must be provided'
EXPIRED: Final = "mutex: session is expired"


def _created_at(key: bytes, revision: int) -> EtcdCheck:
    return EtcdCheck(key, EtcdTarget.CREATE, EtcdRelation.EQUAL, revision)


class Queues:
    """The callers that wait for locks and leaderships of one key space, each with its own key."""

    def __init__(self, space: KeySpace, lines: Lines, random: Random) -> None:
        self._space: Final = space
        self._lines: Final = lines
        self._random: Final = random

    async def _enter(self, name: bytes, lease: int, value: bytes) -> tuple[bytes, int, int, EtcdEntry | None]:
        """Puts the caller's key, unless its lease has one here already. Returns the key, the revision at
        which it was created, the lease, and the former entry."""
        if not lease:
            granted = await leases.grant(self._space, CLASSES["LeaseGrantRequest"](TTL=TTL_S), self._random)
            lease = granted["ID"]
        key = b"%b/%x" % (name, lease & 0xFFFFFFFFFFFFFFFF if lease >= 0 else lease)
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
            with trio.CancelScope(shield=True, deadline=trio.current_time() + WITHDRAW_S):
                await patiently(partial(self._leave, key, created))
            raise

    async def _leave(self, key: bytes, created: int) -> int:
        revision, _ = await self._space.transact(
            EtcdTransaction((_created_at(key, created),), (EtcdDelete(key),))
        )
        return revision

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
        return {"header": self._space.header(await self._leave(leader.key, leader.rev))}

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

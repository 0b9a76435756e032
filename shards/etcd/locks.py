"""etcd's services Lock and Election: the same keys and steps as in its Go package ``concurrency``, so that
programs with that package and clients of these services exclude each other.

Everybody who wants the lock puts a key of its own below the name, bound to its lease. Whose key was created
first has the lock; the others wait until all keys before theirs are gone. """

from __future__ import annotations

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
    Refusal,
)
from quorate.router.grpc.status import Status
from quorate.shards.etcd import leases
from quorate.shards.etcd.calls import Failure
from quorate.shards.etcd.feed import Awaited, Feed
from quorate.shards.etcd.messages import CLASSES, Fields, Message, decode, encode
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


def _below(name: bytes) -> tuple[bytes, bytes]:
    """The range of the keys below a name."""
    return name + b"/", name + b"0"  # which follows the slash


class Queues:
    """The callers that wait for locks and leaderships of one key space, each with its own key."""

    def __init__(self, space: KeySpace, feed: Feed, random: Random) -> None:
        self._space: Final = space
        self._feed: Final = feed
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

    async def _wait_for_turn(self, name: bytes, key: bytes, created: int) -> int:
        """Waits until no key below the name is older. Returns the revision at which that was seen. If the
        caller is cancelled, its key goes."""
        start, end = _below(name)
        try:
            while True:
                found = await self._space.range(EtcdRange(start, end, max_create=created - 1))
                if not found.page.entries:
                    return found.revision
                last = max(found.page.entries, key=_created)
                await self._feed.wait_for(Awaited(last.key, b"", found.revision, removal=True))
        except (trio.Cancelled, Failure):
            with trio.CancelScope(shield=True, deadline=trio.current_time() + WITHDRAW_S):
                await self._leave(key, created)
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
        await self._wait_for_turn(request.name, key, created)
        found = await self._space.range(EtcdRange(key))
        if not found.page.entries:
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
        revision = await self._wait_for_turn(name, key, created)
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

    async def _leader(self, name: bytes, revision: int = 0) -> tuple[int, EtcdEntry | None]:
        """Reads the leader at a revision, or now if that is 0 or compacted. Returns the revision, too."""
        try:
            found = await self._space.range(EtcdRange(*_below(name), revision))
        except Failure as failure:
            if not revision or failure.text != Refusal.COMPACTED:
                raise
            return await self._leader(name)
        return revision or found.revision, min(found.page.entries, key=_created, default=None)

    async def leader(self, request: Message) -> Fields:
        """``Leader``"""
        revision, entry = await self._leader(request.name)
        if entry is None:
            raise Failure(Status.UNKNOWN, NO_LEADER)
        return {"header": self._space.header(revision), "kv": encode_entry(entry)}

    async def observe(self, exchange: Exchange) -> None:
        """``Observe``: sends the leader, and each later one, or what it proclaims."""
        data = await exchange.receive()
        name: bytes = decode("LeaderRequest", data or b"").name
        last = revision = 0
        while True:
            revision, entry = await self._leader(name, revision)
            if entry is not None and entry.mod_revision != last:
                last = entry.mod_revision
                answer = {"header": self._space.header(revision), "kv": encode_entry(entry)}
                exchange.send(encode("LeaderResponse", answer))
            change = Awaited(*_below(name), revision)
            await self._feed.wait_for(change)
            revision = change.revision  # A read of the present would skip values.


def _created(entry: EtcdEntry) -> int:
    return entry.create_revision


def _leader_key(request: Message) -> Message:
    if not request.HasField("leader"):
        raise Failure(Status.INVALID_ARGUMENT, NO_KEY)
    return request.leader

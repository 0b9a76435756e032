"""Implements etcd's Lock and Election services. They use the same keys and steps as etcd's Go package
``concurrency``, so that users of that package and clients of these services exclude each other.

Each contender puts its own key under the lock's name, bound to its lease. The contender whose key was created
first holds the lock; the others wait until all keys before theirs are gone.

If about 6,000 callers give up on a lock at the same time, the node stalls for about a second."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from random import Random
from typing import Final, NamedTuple

import trio

from quorate.primitives.types.etcd.wire import (
    EtcdCheck,
    EtcdDelete,
    EtcdFlag,
    EtcdPut,
    EtcdRange,
    EtcdRelation,
    EtcdTarget,
    EtcdTransaction,
)
from quorate.shards.frontends.etcd.services import leases
from quorate.shards.frontends.etcd.services.candidates import Observer, WaitQueues, created_at, prefix_range
from quorate.shards.frontends.etcd.space import KeySpace
from quorate.shards.frontends.etcd.watching.feed import retry_read
from quorate.shards.frontends.etcd.wire.messages import CLASSES, Fields, Message, decode
from quorate.shards.frontends.etcd.wire.translation import encode_entry
from quorate.shards.frontends.grpc.calls import Failure
from quorate.shards.frontends.grpc.methods import Exchange
from quorate.shards.frontends.grpc.wire.status import Status
from quorate.shards.logs import log

DEFAULT_TTL_S: Final = 60
"""The TTL of the lease that is granted for a caller whose request names no lease."""
WITHDRAW_S: Final = 5.0
"""The timeout for removing the keys of callers that gave up waiting. If the removal times out, the keys stay
until their leases end."""
KEYS_MAX: Final = 64
KEY_BYTES_MAX: Final = 256 << 10
"""The limits on the number and total size of the keys that one command removes. ``KEYS_MAX`` also limits how
many callers put their keys at once."""
NOT_LEADER: Final = "election: not leader"
NO_LEADER: Final = "election: no leader"
NO_KEY: Final = '"leader" field must be provided'
EXPIRED: Final = "mutex: session is expired"


def _check_created_at(key: bytes, revision: int) -> EtcdCheck:
    return EtcdCheck(key, EtcdTarget.CREATE, EtcdRelation.EQUAL, revision)


def _delete_if(check: EtcdCheck) -> EtcdTransaction:
    return EtcdTransaction((check,), (EtcdDelete(check.key),))


class _QueueEntry(NamedTuple):
    """The key that represents a caller in the queue for a lock or an election."""

    key: bytes
    lease: int
    created: int
    put: int
    """The revision at which this call put the key."""
    had_lock: bool = False
    """Whether the lease already held the lock before this call. If so, the key must stay even if the call
    fails."""


class Queues:
    """Serves etcd's Lock and Election methods for one key space. Each caller queues by putting a key of its
    own."""

    def __init__(self, space: KeySpace, wait_queues: WaitQueues, random: Random) -> None:
        self._space: Final = space
        self._lines: Final = wait_queues
        self._random: Final = random
        self._entering: Final = trio.Semaphore(KEYS_MAX)
        self._abandoned_keys: Final[OrderedDict[bytes, int]] = OrderedDict()
        """The keys of callers that gave up waiting, which are to be removed. Maps each key to the revision at
        which it was put."""
        self._removing: Final = trio.Lock()

    async def _enqueue(self, name: bytes, lease: int, value: bytes | None) -> _QueueEntry:
        """Joins the queue by putting the caller's key. If the lease already has a key, that key keeps its
        place in the queue. It also keeps its value if ``value`` is None. Even an existing key is put again,
        to give it a new mod revision. An earlier call, at any node, may have given up and be about to remove
        the key. The new mod revision makes that removal fail."""
        if not lease:
            granted = await leases.grant(
                self._space, CLASSES["LeaseGrantRequest"](TTL=DEFAULT_TTL_S), self._random
            )
            lease = granted["ID"]
        key = b"%b/%x" % (name, lease & 0xFFFFFFFFFFFFFFFF if lease >= 0 else lease)
        put = EtcdPut(key, value or b"", lease)
        put_again = put._replace(flags=EtcdFlag.KEEP_VALUE) if value is None else put
        async with self._entering:
            # Shielded, since a caller that is cancelled now must still learn which key to remove. Each
            # request has its own timeout.
            with trio.CancelScope(shield=True):
                revision, outcome = await self._space.transact(
                    EtcdTransaction((_check_created_at(key, 0),), (put,), (put_again, EtcdRange(key)))
                )
                if outcome.held:
                    return _QueueEntry(key, lease, revision, revision)
                created: int = outcome.results[1].entries[0].create_revision
                earlier_keys = EtcdRange(
                    *prefix_range(name), limit=1, flags=EtcdFlag.KEYS_ONLY, max_create=created - 1
                )
                ahead = (await self._space.range(earlier_keys)).page.entries
        return _QueueEntry(key, lease, created, revision, had_lock=not ahead)

    @asynccontextmanager
    async def _withdraw_on_failure(self, place: _QueueEntry) -> AsyncIterator[None]:
        """Removes the caller's key if the block fails or is cancelled."""
        try:
            yield
        except trio.Cancelled, Failure:
            if not place.had_lock and place.put > self._abandoned_keys.get(place.key, 0):
                self._abandoned_keys[place.key] = place.put
                with trio.CancelScope(shield=True):
                    async with self._removing:
                        while place.key in self._abandoned_keys:
                            await self._remove_abandoned_keys()
            raise

    async def _remove_abandoned_keys(self) -> None:
        """Removes one batch of the keys of callers that have given up waiting. This uses the node's own
        rights, since a caller may have lost its rights."""
        steps: list[EtcdTransaction] = []
        size = 0
        while self._abandoned_keys and len(steps) < KEYS_MAX and size < KEY_BYTES_MAX:
            key, put_revision = self._abandoned_keys.popitem(last=False)
            steps.append(_delete_if(EtcdCheck(key, EtcdTarget.MOD, EtcdRelation.EQUAL, put_revision)))
            size += len(key)
        with trio.move_on_after(WITHDRAW_S) as limit:
            await retry_read(partial(self._space.keeper.transact, EtcdTransaction(then=tuple(steps))))
        if limit.cancelled_caught:
            count = len(steps) + len(self._abandoned_keys)
            self._abandoned_keys.clear()
            log.warning("keys of etcd's clients that gave up a lock stay until their leases end", keys=count)

    async def _wait_for_turn(self, name: bytes, place: _QueueEntry) -> int:
        """Waits until the caller's key is the oldest under ``name``. Returns a revision at which the key was
        the oldest."""
        async with self._withdraw_on_failure(place):
            await self._lines.wait(self._space, name, place.created)
            result = await retry_read(partial(self._space.range, EtcdRange(place.key)))
        if [entry.mod_revision for entry in result.page.entries] == [place.put]:
            return result.revision
        # A later call with the same lease may have put the key again, and would remove the key if it gave up.
        # Put the key once more, so that such a removal fails.
        put_again = EtcdPut(place.key, b"", place.lease, flags=EtcdFlag.KEEP_VALUE)
        revision, outcome = await self._space.transact(
            EtcdTransaction((_check_created_at(place.key, place.created),), (put_again,))
        )
        if not outcome.held:
            raise Failure(Status.UNKNOWN, EXPIRED)  # The lease has ended while the caller waited.
        return revision

    # --- Lock -----------------------------------------------------------------------------------------

    async def lock(self, request: Message) -> Fields:
        place = await self._enqueue(request.name, request.lease, None)
        revision = await self._wait_for_turn(request.name, place)
        return {"header": self._space.header(revision), "key": place.key}

    async def unlock(self, request: Message) -> Fields:
        revision, _ = await self._space.transact(EtcdTransaction(then=(EtcdDelete(request.key),)))
        return {"header": self._space.header(revision)}

    # --- Election -------------------------------------------------------------------------------------

    async def campaign(self, request: Message) -> Fields:
        place = await self._enqueue(request.name, request.lease, request.value)
        revision = await self._wait_for_turn(request.name, place)
        leader = {"name": request.name, "key": place.key, "rev": place.created, "lease": place.lease}
        return {"header": self._space.header(revision), "leader": leader}

    async def proclaim(self, request: Message) -> Fields:
        leader = _leader_key(request)
        put = EtcdPut(leader.key, request.value, leader.lease)
        revision, outcome = await self._space.transact(
            EtcdTransaction((_check_created_at(leader.key, leader.rev),), (put,))
        )
        if not outcome.held:
            raise Failure(Status.UNKNOWN, NOT_LEADER)
        return {"header": self._space.header(revision)}

    async def resign(self, request: Message) -> Fields:
        leader = _leader_key(request)
        revision, _ = await self._space.transact(_delete_if(_check_created_at(leader.key, leader.rev)))
        return {"header": self._space.header(revision)}

    async def leader(self, request: Message) -> Fields:
        result = await self._space.range(EtcdRange(*prefix_range(request.name)))
        if not result.page.entries:
            raise Failure(Status.UNKNOWN, NO_LEADER)
        entry = min(result.page.entries, key=created_at)
        return {"header": self._space.header(result.revision), "kv": encode_entry(entry)}

    async def observe(self, exchange: Exchange) -> None:
        name: bytes = decode("LeaderRequest", await exchange.receive() or b"").name
        await Observer(name, self._lines.feed, exchange).run(self._space)


def _leader_key(request: Message) -> Message:
    if not request.HasField("leader"):
        raise Failure(Status.INVALID_ARGUMENT, NO_KEY)
    return request.leader

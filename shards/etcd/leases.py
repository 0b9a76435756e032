"""etcd's service Lease."""

from __future__ import annotations

from random import Random
from typing import Final

import trio

from quorate.primitives.errors import Code
from quorate.primitives.etcd_leases import TTL_S_MAX
from quorate.primitives.etcd_machine import RENEWED_MAX, Op, QueryOp
from quorate.primitives.etcd_reading import read_lease_keys, read_leases
from quorate.primitives.etcd_steps import Refusal
from quorate.primitives.limits import INT_MAX
from quorate.primitives.records import U64
from quorate.shards.etcd.calls import Failure
from quorate.shards.etcd.messages import Fields, Message, decode, encode
from quorate.shards.etcd.methods import Exchange
from quorate.shards.etcd.refusals import refusal
from quorate.shards.etcd.space import KeySpace

TTL_S_MIN: Final = 2
"""What etcd grants at least, with its usual settings."""


async def grant(space: KeySpace, request: Message, random: Random) -> Fields:
    """``LeaseGrant``"""
    if request.TTL > TTL_S_MAX:
        raise refusal(Refusal.TTL_TOO_LARGE)
    ttl_s = max(TTL_S_MIN, request.TTL)
    while True:
        lease = request.ID or random.randint(1, INT_MAX)
        answer = await space.command(Op.GRANT, [lease, ttl_s])
        if answer.code == Code.OK:
            return {"header": space.header(U64.unpack_from(answer.result)[0]), "ID": lease, "TTL": ttl_s}
        if request.ID:
            raise refusal(Refusal.LEASE_EXISTS)


async def revoke(space: KeySpace, request: Message) -> Fields:
    """``LeaseRevoke``"""
    answer = await space.command(Op.REVOKE, [request.ID]) if request.ID else None
    if answer is None or answer.code != Code.OK:
        raise refusal(Refusal.LEASE_NOT_FOUND)
    return {"header": space.header(U64.unpack_from(answer.result)[0])}


async def has_lease(space: KeySpace, lease: int) -> bool:
    """Whether a lease exists; 0 stands for none."""
    answer = await space.query(QueryOp.LEASE, [lease]) if lease else None
    return not lease or (answer is not None and answer.code == Code.OK)


async def time_to_live(space: KeySpace, request: Message) -> Fields:
    """``LeaseTimeToLive``"""
    lease: int = request.ID
    state = await space.state()
    answer = await space.query(QueryOp.LEASE, [lease]) if lease else None
    if answer is None or answer.code != Code.OK:
        return {"header": space.header(state.revision), "ID": lease, "TTL": -1}
    granted_s, left_s = (int.from_bytes(answer.result[at : at + 8], "big", signed=True) for at in (0, 8))
    found: Fields = {
        "header": space.header(state.revision), "ID": lease, "TTL": left_s, "grantedTTL": granted_s,
    }  # fmt: skip
    if request.keys:
        found["keys"] = await read_lease_keys(space.query, lease)
    return found


async def leases(space: KeySpace, request: Message) -> Fields:
    """``LeaseLeases``"""
    state = await space.state()
    found = [{"ID": lease} for lease in await read_leases(space.query)]
    return {"header": space.header(state.revision), "leases": found}


class Renewals:
    """Renews leases, those of one moment by one command."""

    def __init__(self, space: KeySpace) -> None:
        self._space: Final = space
        self._next: _Renewal | None = None

    async def renew(self, lease: int) -> tuple[int, int]:
        """Renews a lease. Returns the revision and the lease's time to live in seconds; 0: it has ended."""
        renewal = self._next
        is_new = renewal is None or len(renewal.leases) >= RENEWED_MAX
        if renewal is None or is_new:
            renewal = self._next = _Renewal()
        renewal.leases.setdefault(lease, len(renewal.leases))
        if is_new:
            await self._run(renewal)
        await renewal.done.wait()
        if renewal.failure is not None:
            raise Failure(renewal.failure.code, renewal.failure.text)
        at = U64.size * (1 + renewal.leases[lease])
        left_s = int.from_bytes(renewal.answer[at : at + 8], "big", signed=True)
        return U64.unpack_from(renewal.answer)[0], left_s

    async def _run(self, renewal: _Renewal) -> None:
        # Others wait for it, so it goes on if the call that has begun it is cancelled.
        with trio.CancelScope(shield=True):
            await trio.lowlevel.checkpoint()  # They join in this moment.
            if self._next is renewal:
                self._next = None
            try:
                answer = await self._space.command(Op.RENEW, list(renewal.leases))
                renewal.answer = answer.result
            except Failure as failure:
                renewal.failure = failure
            finally:
                renewal.done.set()


class _Renewal:
    """One command that renews leases."""

    def __init__(self) -> None:
        self.leases: Final[dict[int, int]] = {}
        """Their places in the command."""
        self.done: Final = trio.Event()
        self.answer = b""
        self.failure: Failure | None = None


async def keep_alive(exchange: Exchange, space: KeySpace, renewals: Renewals) -> None:
    """``LeaseKeepAlive``"""
    while (data := await exchange.receive()) is not None:
        lease: int = decode("LeaseKeepAliveRequest", data).ID
        revision, ttl_s = await renewals.renew(lease) if lease else ((await space.state()).revision, 0)
        answer = {"header": space.header(revision), "ID": lease, "TTL": ttl_s}
        exchange.send(encode("LeaseKeepAliveResponse", answer))

"""Implements etcd's Lease service, except keepalives, which are in ``renewals.py``."""

from __future__ import annotations

from random import Random
from typing import Final

import trio

from quorate.primitives.errors import Code
from quorate.primitives.types.etcd.handle_lease_endings import (
    grant_etcd_lease,
    is_fully_revoked,
    wait_for_etcd_lease,
)
from quorate.primitives.types.etcd.handle_reading import read_lease_keys, read_leases
from quorate.primitives.types.etcd.machine import Op, QueryOp
from quorate.primitives.types.etcd.machine_leases import TTL_S_MAX
from quorate.primitives.types.etcd.wire import Refusal
from quorate.primitives.wire.limits import ELECTION_MS, INT_MAX
from quorate.primitives.wire.records import U64
from quorate.router.session.settings import shortest_timeout_ms
from quorate.shards.frontends.etcd.space import KeySpace
from quorate.shards.frontends.etcd.wire.messages import Fields, Message, encode
from quorate.shards.frontends.etcd.wire.refusals import refusal

TTL_S_MIN: Final = 2
"""The shortest lease that etcd grants with its default settings."""
_LEASES_PER_CHECKPOINT: Final = 2000
"""The number of leases that a listing encodes before it lets other tasks run."""


async def grant(space: KeySpace, request: Message, random: Random, election_ms: int = ELECTION_MS) -> Fields:
    """Serves ``LeaseGrant``. A TTL that is too short is raised to the minimum session timeout. That minimum
    depends on the election timeout ``election_ms``."""
    if request.TTL > TTL_S_MAX:
        raise refusal(Refusal.TTL_TOO_LARGE)
    ttl_s = max(TTL_S_MIN, -(-shortest_timeout_ms(election_ms) // 1000), request.TTL)
    while True:
        lease = request.ID or random.randint(1, INT_MAX)
        answer = await grant_etcd_lease(space.command, space.query, lease, ttl_s)
        if answer.code == Code.OK:
            return {"header": space.header(U64.unpack_from(answer.result)[0]), "ID": lease, "TTL": ttl_s}
        if request.ID:
            raise refusal(Refusal.LEASE_EXISTS)


async def revoke(space: KeySpace, request: Message) -> Fields:
    """Serves ``LeaseRevoke``. Returns only once all the lease's entries are removed, even if the lease had
    already ended."""
    if not request.ID:
        raise refusal(Refusal.LEASE_NOT_FOUND)
    answer = await space.command(Op.REVOKE, [request.ID])
    if is_fully_revoked(answer):
        return {"header": space.header(U64.unpack_from(answer.result)[0])}
    await wait_for_etcd_lease(space.query, request.ID)
    if answer.code != Code.OK:
        raise refusal(Refusal.LEASE_NOT_FOUND)
    return {"header": space.header((await space.state()).revision)}


async def has_lease(space: KeySpace, lease: int) -> bool:
    """Whether the lease exists. Returns True for the id 0, which means "no lease"."""
    answer = await space.query(QueryOp.LEASE, [lease]) if lease else None
    return not lease or (answer is not None and answer.code == Code.OK)


async def time_to_live(space: KeySpace, request: Message) -> Fields:
    lease: int = request.ID
    state = await space.state()
    answer = await space.query(QueryOp.LEASE, [lease]) if lease else None
    if answer is None or answer.code != Code.OK:
        return {"header": space.header(state.revision), "ID": lease, "TTL": -1}
    granted_s, left_s = (
        int.from_bytes(answer.result[offset : offset + 8], "big", signed=True) for offset in (0, 8)
    )
    response: Fields = {
        "header": space.header(state.revision),
        "ID": lease,
        "TTL": left_s,
        "grantedTTL": granted_s,
    }
    if request.keys:
        response["keys"] = await read_lease_keys(space.query, lease)
    return response


async def leases(space: KeySpace, request: Message) -> Fields:
    state = await space.state()
    ids = await read_leases(space.query)
    statuses: list[bytes] = []
    for start in range(0, len(ids), _LEASES_PER_CHECKPOINT):
        statuses += [
            encode("LeaseStatus", {"ID": lease}) for lease in ids[start : start + _LEASES_PER_CHECKPOINT]
        ]
        await trio.lowlevel.checkpoint()
    return {"header": space.header(state.revision), "leases": statuses}

"""etcd's service Lease, but for its renewals: see ``renewals``."""

from __future__ import annotations

from random import Random
from typing import Final

from quorate.primitives.errors import Code
from quorate.primitives.etcd_leases import TTL_S_MAX
from quorate.primitives.etcd_machine import Op, QueryOp
from quorate.primitives.etcd_reading import read_lease_keys, read_leases
from quorate.primitives.etcd_steps import Refusal
from quorate.primitives.limits import INT_MAX
from quorate.primitives.records import U64
from quorate.shards.etcd.messages import Fields, Message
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

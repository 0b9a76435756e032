"""etcd's service KV: keys, transactions and compactions."""

from __future__ import annotations

from quorate.primitives.types.etcd.machine import Op
from quorate.primitives.types.etcd.wire import EtcdTransaction, Refusal
from quorate.primitives.wire.records import U64
from quorate.shards.etcd.services.leases import has_lease
from quorate.shards.etcd.space import KeySpace
from quorate.shards.etcd.wire.answers import Answer
from quorate.shards.etcd.wire.messages import Fields, Message
from quorate.shards.etcd.wire.refusals import refusal
from quorate.shards.etcd.wire.translation import (
    count_steps,
    delete_of,
    is_serializable,
    put_of,
    range_of,
    transaction_of,
)
from quorate.shards.serving.calls import Failure


async def read_range(space: KeySpace, request: Message) -> bytes:
    """``Range``"""
    if not request.key:
        raise refusal(Refusal.EMPTY_KEY)
    found = await space.range(range_of(request), is_local=request.serializable)
    answer = Answer()
    return await answer.joined(await answer.range(space.header(found.revision), request, found.page))


async def put(space: KeySpace, request: Message) -> bytes:
    """``Put``"""
    try:
        revision, outcome = await space.transact(EtcdTransaction(then=(put_of(request),)))
    except Failure as failure:
        # Of a put alone etcd judges the lease first, and in a transaction the key.
        if failure.text == Refusal.KEY_NOT_FOUND and not await has_lease(space, request.lease):
            raise refusal(Refusal.LEASE_NOT_FOUND) from None
        raise
    return b"".join(await Answer().put(space.header(revision), outcome.results[0]))


async def delete_range(space: KeySpace, request: Message) -> bytes:
    """``DeleteRange``"""
    revision, outcome = await space.transact(EtcdTransaction(then=(delete_of(request),)))
    answer = Answer()
    return await answer.joined(await answer.delete(space.header(revision), outcome.results[0]))


async def transact(space: KeySpace, request: Message, width_max: int) -> bytes:
    """``Txn``. ``width_max`` is etcd's ``--max-txn-ops``."""
    count_steps(request, width_max)
    revision, outcome = await space.transact(transaction_of(request), is_local=is_serializable(request))
    answer = Answer()
    return await answer.joined(await answer.transaction(space.header(revision), revision, request, outcome))


async def compact(space: KeySpace, request: Message) -> Fields:
    """``Compact``"""
    answer = await space.command(Op.COMPACT, [max(0, request.revision)])
    return {"header": space.header(U64.unpack_from(answer.result)[0])}

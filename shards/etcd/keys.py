"""etcd's service KV: keys, transactions and compactions."""

from __future__ import annotations

from typing import Any

from quorate.primitives.etcd_machine import Op
from quorate.primitives.etcd_steps import EtcdDeleted, EtcdOutcome, EtcdPage, EtcdTransaction, Refusal
from quorate.primitives.records import U64
from quorate.shards.etcd.calls import Failure
from quorate.shards.etcd.leases import has_lease
from quorate.shards.etcd.messages import Fields, Message
from quorate.shards.etcd.refusals import refusal
from quorate.shards.etcd.space import KeySpace
from quorate.shards.etcd.translation import (
    delete_answer,
    delete_of,
    put_answer,
    put_of,
    range_answer,
    range_of,
    transaction_answer,
    transaction_of,
)


async def read_range(space: KeySpace, request: Message) -> Fields:
    """``Range``"""
    if not request.key:
        raise refusal(Refusal.EMPTY_KEY)
    found = await space.range(range_of(request), is_local=request.serializable)
    return range_answer(space.header(found.revision), request, found.page)


async def put(space: KeySpace, request: Message) -> Fields:
    """``Put``"""
    try:
        revision, outcome = await space.transact(EtcdTransaction(then=(put_of(request),)))
    except Failure as failure:
        # Of a put alone etcd judges the lease first, and in a transaction the key.
        if failure.text == Refusal.KEY_NOT_FOUND and not await has_lease(space, request.lease):
            raise refusal(Refusal.LEASE_NOT_FOUND) from None
        raise
    return put_answer(space.header(revision), outcome.results[0])


async def delete_range(space: KeySpace, request: Message) -> Fields:
    """``DeleteRange``"""
    step = delete_of(request)
    revision, outcome = await space.transact(EtcdTransaction(then=(step,)))
    return delete_answer(space.header(revision), await space.deleted(step, outcome.results[0], revision))


async def transact(space: KeySpace, request: Message) -> Fields:
    """``Txn``"""
    transaction = transaction_of(request)
    revision, outcome = await space.transact(transaction)
    outcome = await _completed(space, transaction, outcome, revision)
    return transaction_answer(space.header(revision), revision, request, outcome)


async def _completed(
    space: KeySpace, transaction: EtcdTransaction, outcome: EtcdOutcome, revision: int
) -> EtcdOutcome:
    """The outcome with what did not fit into one answer of the cluster: the rest of long ranges, and the
    number of entries of those that were removed at once."""
    results: list[Any] = []
    steps = transaction.then if outcome.held else transaction.otherwise
    for step, result in zip(steps, outcome.results, strict=True):
        if isinstance(result, EtcdOutcome):
            results.append(await _completed(space, step, result, revision))
        elif isinstance(result, EtcdDeleted):
            results.append(await space.deleted(step, result, revision))
        elif isinstance(result, EtcdPage):
            results.append(await space.completed(step, result, revision))
        else:
            results.append(result)
    return EtcdOutcome(outcome.held, tuple(results))


async def compact(space: KeySpace, request: Message) -> Fields:
    """``Compact``"""
    answer = await space.command(Op.COMPACT, [max(0, request.revision)])
    return {"header": space.header(U64.unpack_from(answer.result)[0])}

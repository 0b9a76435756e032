"""Implements etcd's KV service: keys, transactions and compactions."""

from __future__ import annotations

from collections.abc import Iterator

from quorate.primitives.types.etcd.handle_sorting import SortedRange
from quorate.primitives.types.etcd.machine import Op
from quorate.primitives.types.etcd.wire import EtcdOutcome, EtcdTransaction, Refusal
from quorate.primitives.wire.records import U64
from quorate.shards.frontends.etcd.services.leases import has_lease
from quorate.shards.frontends.etcd.space import KeySpace
from quorate.shards.frontends.etcd.wire.answers import ResponseEncoder
from quorate.shards.frontends.etcd.wire.messages import Fields, Message
from quorate.shards.frontends.etcd.wire.refusals import refusal
from quorate.shards.frontends.etcd.wire.translation import (
    count_steps,
    delete_of,
    has_negative_revision,
    is_compacted,
    is_serializable,
    put_of,
    read_of,
    transaction_of,
)
from quorate.shards.frontends.grpc.calls import Failure


async def read_range(space: KeySpace, request: Message) -> bytes:
    if not request.key:
        raise refusal(Refusal.EMPTY_KEY)
    query = read_of(request)
    read = space.read_for_sorting if isinstance(query, SortedRange) else space.range
    result = await read(query, is_local=request.serializable)
    answer = ResponseEncoder()
    return await answer.join(await answer.encode_range(space.header(result.revision), request, result.page))


async def put(space: KeySpace, request: Message) -> bytes:
    try:
        revision, outcome = await space.transact(EtcdTransaction(then=(put_of(request),)))
    except Failure as failure:
        # For a single put, etcd checks the lease before the key. In a transaction it checks the key first.
        if failure.text == Refusal.KEY_NOT_FOUND and not await has_lease(space, request.lease):
            raise refusal(Refusal.LEASE_NOT_FOUND) from None
        raise
    return b"".join(await ResponseEncoder().put(space.header(revision), outcome.results[0]))


async def delete_range(space: KeySpace, request: Message) -> bytes:
    revision, outcome = await space.transact(EtcdTransaction(then=(delete_of(request),)))
    answer = ResponseEncoder()
    return await answer.join(await answer.encode_delete(space.header(revision), outcome.results[0]))


async def transact(space: KeySpace, request: Message, width_max: int) -> bytes:
    """Serves ``Txn``. ``width_max`` limits the number of operations, like etcd's ``--max-txn-ops``."""
    count_steps(request, width_max)
    if has_negative_revision(request):
        revision, outcome = await _transact_negative(space, request)
    else:
        revision, outcome = await space.transact(transaction_of(request), is_local=is_serializable(request))
    answer = ResponseEncoder()
    return await answer.join(await answer.encode_txn(space.header(revision), revision, request, outcome))


async def _transact_negative(space: KeySpace, request: Message) -> tuple[int, EtcdOutcome]:
    """Runs a transaction that contains a negative revision. Such a transaction needs special handling,
    because log entries cannot store a negative revision."""
    is_local = is_serializable(request)
    oldest = (await space.state(is_local=is_local)).oldest
    transaction = transaction_of(request, oldest)
    try:
        return await space.transact(transaction, is_local=is_local)
    except Failure as failure:
        if failure.text != Refusal.FUTURE:
            raise
    # The first unreadable range determines the error, so find out which branches of the transaction ran.
    current_revision, outcome = await space.transact(_strip_to_checks(transaction), is_local=is_local)
    for revision in _revisions_read(request, outcome):
        if is_compacted(revision, oldest) or 0 < revision < oldest:
            raise refusal(Refusal.COMPACTED)
        if revision > current_revision:
            break
    raise refusal(Refusal.FUTURE)


def _strip_to_checks(transaction: EtcdTransaction) -> EtcdTransaction:
    then, otherwise = (
        tuple(_strip_to_checks(step) for step in steps if isinstance(step, EtcdTransaction))
        for steps in (transaction.then, transaction.otherwise)
    )
    return EtcdTransaction(transaction.checks, then, otherwise)


def _revisions_read(request: Message, outcome: EtcdOutcome) -> Iterator[int]:
    """Yields the revision that each range request in the transaction ``request`` reads, in order. Only the
    branches that run are included. ``outcome`` is the result of running only the transaction's comparisons
    (see :func:`_strip_to_checks`)."""
    nested_outcomes = iter(outcome.results)
    for operation in request.success if outcome.held else request.failure:
        if operation.HasField("request_txn"):
            yield from _revisions_read(operation.request_txn, next(nested_outcomes))
        elif operation.HasField("request_range"):
            yield operation.request_range.revision


async def compact(space: KeySpace, request: Message) -> Fields:
    if request.revision < 0:
        raise refusal(Refusal.COMPACTED)
    answer = await space.command(Op.COMPACT, [request.revision])
    return {"header": space.header(U64.unpack_from(answer.result)[0])}

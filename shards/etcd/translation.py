"""etcd's requests about keys as steps of a transaction, and their outcomes as etcd's answers."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from operator import attrgetter
from typing import Any, Final

from quorate.primitives.etcd_steps import (
    EtcdCheck,
    EtcdDelete,
    EtcdDeleted,
    EtcdEntry,
    EtcdFlag,
    EtcdOutcome,
    EtcdPage,
    EtcdPut,
    EtcdRange,
    EtcdTarget,
    EtcdTransaction,
    Refusal,
)
from quorate.primitives.limits import INT_MAX
from quorate.shards.etcd.messages import Fields, Message
from quorate.shards.etcd.refusals import refusal
from quorate.shards.etcd.varints import varint

_LIMIT_MAX: Final = (1 << 32) - 1
_DESCENDING: Final = 2
_BY_KEY: Final = 0
_FILTERS: Final = ("min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision")
_SORTED_BY: Final = {
    1: attrgetter("version"), 2: attrgetter("create_revision"), 3: attrgetter("mod_revision"),
    4: attrgetter("value"),
}  # fmt: skip
_COMPARED: Final = {
    EtcdTarget.VERSION: "version", EtcdTarget.CREATE: "create_revision", EtcdTarget.MOD: "mod_revision",
    EtcdTarget.LEASE: "lease",
}  # fmt: skip


def encode_entry(entry: EtcdEntry) -> bytes:
    """Encodes an entry as ``mvccpb.KeyValue``."""
    key, value, mod, create, version, lease = entry
    parts = [b"\x0a", varint(len(key)), key]
    if create:
        parts += (b"\x10", varint(create))
    parts += (b"\x18", varint(mod))
    if version:
        parts += (b"\x20", varint(version))
    if value:
        parts += (b"\x2a", varint(len(value)), value)
    if lease:
        parts += (b"\x30", varint(lease))
    return b"".join(parts)


# --- Requests ---------------------------------------------------------------------------------------------


def put_of(request: Message) -> EtcdPut:
    """The step for a ``PutRequest``."""
    flags = (
        request.prev_kv * EtcdFlag.PREVIOUS
        | request.ignore_value * EtcdFlag.KEEP_VALUE
        | request.ignore_lease * EtcdFlag.KEEP_LEASE
    )
    return EtcdPut(request.key, request.value, request.lease, flags)


def delete_of(request: Message) -> EtcdDelete:
    """The step for a ``DeleteRangeRequest``."""
    return EtcdDelete(request.key, request.range_end, request.prev_kv * EtcdFlag.PREVIOUS)


def is_sorted(request: Message) -> bool:
    """Whether a ``RangeRequest`` wants another order than that of the keys, so that all entries are needed
    before the first can be sent."""
    return bool(request.sort_target != _BY_KEY)


def range_of(request: Message) -> EtcdRange:
    """The step for a ``RangeRequest``, but for its order: see :func:`arranged`."""
    flags = request.keys_only * EtcdFlag.KEYS_ONLY | request.count_only * EtcdFlag.COUNT_ONLY
    if request.keys_only and request.sort_target == EtcdTarget.VALUE + 1:
        flags &= ~EtcdFlag.KEYS_ONLY  # Their values are needed for their order.
    if not is_sorted(request) and request.sort_order == _DESCENDING:
        flags |= EtcdFlag.REVERSE
    limit = min(max(0, request.limit), _LIMIT_MAX - 1)
    if is_sorted(request):
        # Without an order, etcd only sorts the first entries by key, and one more.
        is_filtered = any(getattr(request, name) for name in _FILTERS)
        limit = 0 if request.sort_order or is_filtered else limit and limit + 1
    return EtcdRange(
        request.key, request.range_end, _number(request.revision), limit, flags,
        _number(request.min_mod_revision), _number(request.max_mod_revision),
        _number(request.min_create_revision), _number(request.max_create_revision),
    )  # fmt: skip


def _number(given: int) -> int:
    return min(max(0, given), INT_MAX)


def check_of(request: Message) -> EtcdCheck:
    """The check for a ``Compare``."""
    target = request.target
    number = getattr(request, _COMPARED[target]) if target in _COMPARED else 0
    return EtcdCheck(
        request.key, target, request.result, number, request.value, request.range_end
    )


def transaction_of(request: Message) -> EtcdTransaction:
    """The transaction for a ``TxnRequest``. Raises Failure."""
    return EtcdTransaction(
        tuple(map(check_of, request.compare)), tuple(map(_step_of, request.success)),
        tuple(map(_step_of, request.failure)),
    )  # fmt: skip


def _step_of(operation: Message) -> Any:
    for name, make in (
        ("request_put", put_of), ("request_range", range_of), ("request_delete_range", delete_of),
        ("request_txn", transaction_of),
    ):  # fmt: skip
        if operation.HasField(name):
            return make(getattr(operation, name))
    raise refusal(Refusal.KEY_NOT_FOUND)  # As etcd says about an operation that is none.


def changes_nothing(transaction: EtcdTransaction) -> bool:
    """Whether a transaction only reads, whatever its checks say."""
    return all(
        isinstance(step, EtcdRange) or (isinstance(step, EtcdTransaction) and changes_nothing(step))
        for step in (*transaction.then, *transaction.otherwise)
    )


# --- Answers ----------------------------------------------------------------------------------------------


def arranged(
    request: Message, entries: Sequence[EtcdEntry], *, has_more: bool
) -> tuple[Sequence[EtcdEntry], bool]:
    """The entries that answer a ``RangeRequest``, in its order, and whether there are more."""
    if not is_sorted(request):
        return entries, has_more
    by = _SORTED_BY.get(request.sort_target)
    if by is not None:
        entries = sorted(entries, key=by, reverse=request.sort_order == _DESCENDING)
    if request.keys_only:
        entries = [entry._replace(value=b"") for entry in entries]
    limit = request.limit
    return (entries[:limit], True) if 0 < limit < len(entries) else (entries, False)


def range_answer(header: bytes, request: Message, page: EtcdPage) -> Fields:
    """A ``RangeResponse``."""
    shown, more = arranged(request, page.entries, has_more=bool(page.after))
    return {"header": header, "kvs": list(map(encode_entry, shown)), "more": more, "count": page.total}


def put_answer(header: bytes, previous: EtcdEntry | None) -> Fields:
    """A ``PutResponse``."""
    return {"header": header, "prev_kv": None if previous is None else encode_entry(previous)}


def delete_answer(header: bytes, deleted: EtcdDeleted) -> Fields:
    """A ``DeleteRangeResponse``."""
    previous = list(map(encode_entry, deleted.entries))
    return {"header": header, "deleted": deleted.deleted, "prev_kvs": previous}


class _Revisions:
    """The revision that each step of a transaction has seen, as etcd tells it: the one before the
    transaction, until a step changes something."""

    def __init__(self, after: int, outcome: EtcdOutcome) -> None:
        """``after``: the revision after the transaction."""
        self.now = after - _changes(outcome)
        self._after: Final = after

    def header(self, result: Any) -> bytes:
        """The header of the answer to the next step, which only has a revision."""
        if _changes(result):
            self.now = self._after
        return b"\x18" + varint(self.now)


def _changes(result: Any) -> bool:
    """Whether a step with this result has changed something."""
    if isinstance(result, EtcdOutcome):
        return any(map(_changes, result.results))
    return result.deleted > 0 if isinstance(result, EtcdDeleted) else not isinstance(result, EtcdPage)


def transaction_answer(header: bytes, revision: int, request: Message, outcome: EtcdOutcome) -> Fields:
    """A ``TxnResponse``. ``revision``: the one after the transaction."""
    return _whole_answer(header, _Revisions(revision, outcome), request, outcome)


def _whole_answer(
    header: bytes, revisions: _Revisions, request: Message, outcome: EtcdOutcome
) -> Fields:
    operations: Iterable[Message] = request.success if outcome.held else request.failure
    answers = [
        _answer_to(revisions, operation, result)
        for operation, result in zip(operations, outcome.results, strict=True)
    ]
    return {"header": header, "succeeded": outcome.held, "responses": answers}


def _answer_to(revisions: _Revisions, operation: Message, result: Any) -> Fields:
    if isinstance(result, EtcdOutcome):
        return {"response_txn": _whole_answer(b"", revisions, operation.request_txn, result)}
    header = revisions.header(result)
    if isinstance(result, EtcdPage):
        return {"response_range": range_answer(header, operation.request_range, result)}
    if isinstance(result, EtcdDeleted):
        return {"response_delete_range": delete_answer(header, result)}
    return {"response_put": put_answer(header, result)}

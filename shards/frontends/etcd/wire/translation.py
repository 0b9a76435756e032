"""etcd's requests about keys as steps of a transaction, and entries as etcd's answers have them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from quorate.primitives.types.etcd.handle_sorting import SortedRange
from quorate.primitives.types.etcd.wire import (
    LARGE_STEPS_MAX,
    EtcdCheck,
    EtcdDelete,
    EtcdEntry,
    EtcdFlag,
    EtcdPut,
    EtcdRange,
    EtcdTarget,
    EtcdTransaction,
    Refusal,
)
from quorate.primitives.wire.limits import INT_MAX
from quorate.shards.frontends.etcd.wire.messages import ENUMERATIONS, Message
from quorate.shards.frontends.etcd.wire.refusals import BAD_SORT, refusal
from quorate.shards.frontends.etcd.wire.varints import varint

_LIMIT_MAX: Final = (1 << 32) - 1
DESCENDING: Final = 2
_BY_KEY: Final = 0
_FILTERS: Final = ("min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision")
_COMPARED: Final = {
    EtcdTarget.VERSION: "version",
    EtcdTarget.CREATE: "create_revision",
    EtcdTarget.MOD: "mod_revision",
    EtcdTarget.LEASE: "lease",
}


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


def encode_entries(
    tag: bytes, entries: Sequence[EtcdEntry], bytes_max: int, *, values: bool
) -> tuple[bytes, int]:
    """Encodes the first entries as a repeated field, until they have ``bytes_max``. Also returns their
    number."""
    parts: list[bytes] = []
    size = count = 0
    for entry in entries:
        data = encode_entry(entry if values or not entry.value else entry._replace(value=b""))
        parts += (tag, varint(len(data)), data)
        size, count = size + len(data), count + 1
        if size >= bytes_max:
            break
    return b"".join(parts), count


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
    """The step for a ``RangeRequest``, but for an order other than that of the keys. Raises Failure."""
    if not _is_named("SortOrder", request.sort_order) or not _is_named("SortTarget", request.sort_target):
        raise refusal(BAD_SORT)
    flags = request.keys_only * EtcdFlag.KEYS_ONLY | request.count_only * EtcdFlag.COUNT_ONLY
    if request.keys_only and request.sort_target == EtcdTarget.VALUE + 1:
        flags &= ~EtcdFlag.KEYS_ONLY  # Their values are needed for their order.
    if request.max_mod_revision < 0 or request.max_create_revision < 0:
        flags |= EtcdFlag.COUNT_ONLY  # No entry passes such a filter.
    if not is_sorted(request) and request.sort_order == DESCENDING:
        flags |= EtcdFlag.REVERSE
    limit = min(max(0, request.limit), _LIMIT_MAX - 1)
    if is_sorted(request):
        # Without an order, etcd only sorts the first entries by key, and one more.
        is_filtered = any(getattr(request, name) for name in _FILTERS)
        limit = 0 if request.sort_order or is_filtered else limit and limit + 1
    return EtcdRange(
        request.key,
        request.range_end,
        _number(request.revision),
        limit,
        flags,
        _number(request.min_mod_revision),
        _number(request.max_mod_revision),
        _number(request.min_create_revision),
        _number(request.max_create_revision),
    )


def read_of(request: Message, negative: int = 0) -> Any:
    """The step for a ``RangeRequest``: a ``SortedRange`` if its order needs more than its answer has, else an
    ``EtcdRange``. ``negative`` replaces a revision below 0. Raises Failure."""
    asked = range_of(request)
    if request.revision < 0:
        asked = asked._replace(revision=negative)
    if not is_sorted(request) or not asked.range_end or asked.flags & EtcdFlag.COUNT_ONLY:
        return asked
    target, limit = request.sort_target - 1, max(0, request.limit)
    if (limit and not asked.limit) or (request.keys_only and target == EtcdTarget.VALUE):
        return SortedRange(asked, target, request.sort_order == DESCENDING, limit, not request.keys_only)
    return asked


def _is_named(enumeration: str, number: int) -> bool:
    return 0 <= number < len(ENUMERATIONS[enumeration])


def _number(given: int) -> int:
    return min(max(0, given), INT_MAX)


def check_of(request: Message) -> EtcdCheck:
    """The check for a ``Compare``. Raises Failure."""
    target = request.target
    if not _is_named("CompareTarget", target) or not _is_named("CompareResult", request.result):
        raise refusal(f"etcdserver: no compare has the target {target} and the result {request.result}")
    number = getattr(request, _COMPARED[target]) if target in _COMPARED else 0
    return EtcdCheck(request.key, target, request.result, number, request.value, request.range_end)


def count_steps(request: Message, width_max: int, left: int = LARGE_STEPS_MAX) -> int:
    """Counts the checks and steps of a ``TxnRequest``, before anything is made of them. Returns how many are
    left of ``left``. Raises Failure if they are too many, or if a list is longer than ``width_max``."""
    sizes = (len(request.compare), len(request.success), len(request.failure))
    left -= sum(sizes)
    if left < 0 or max(sizes) > width_max:
        raise refusal(Refusal.TOO_MANY_STEPS)
    for operations in (request.success, request.failure):
        for operation in operations:
            if operation.HasField("request_txn"):
                left = count_steps(operation.request_txn, width_max - max(sizes), left)
    return left


def is_serializable(request: Message) -> bool:
    """Whether a ``TxnRequest`` has steps, all of which are ranges that need no leader."""
    operations = [*request.success, *request.failure]
    return bool(operations) and all(operation.request_range.serializable for operation in operations)


def has_negative_revision(request: Message) -> bool:
    """Whether a range in a ``TxnRequest`` asks for a revision below 0."""
    for operations in (request.success, request.failure):
        for operation in operations:
            if operation.HasField("request_range"):
                if operation.request_range.revision < 0:
                    return True
            elif operation.HasField("request_txn") and has_negative_revision(operation.request_txn):
                return True
    return False


def is_compacted(revision: int, oldest: int) -> bool:
    """Whether etcd refuses a negative revision in a transaction. It compares the revision with that of the
    last compaction, which is -1 before the first one. A range alone reads the present instead."""
    return revision < (0 if oldest else -1)


def transaction_of(request: Message, oldest: int = 0) -> EtcdTransaction:
    """The transaction for a ``TxnRequest``. ``oldest`` is the revision of the last compaction. A range that
    :func:`is_compacted` asks for the highest revision, so that the cluster refuses the whole transaction if
    that step is to run. Raises Failure."""
    return EtcdTransaction(
        tuple(map(check_of, request.compare)),
        tuple([_step_of(one, oldest) for one in request.success]),
        tuple([_step_of(one, oldest) for one in request.failure]),
    )


def _step_of(operation: Message, oldest: int) -> Any:
    if operation.HasField("request_put"):
        return put_of(operation.request_put)
    if operation.HasField("request_range"):
        request = operation.request_range
        return read_of(request, INT_MAX if is_compacted(request.revision, oldest) else 0)
    if operation.HasField("request_delete_range"):
        return delete_of(operation.request_delete_range)
    if operation.HasField("request_txn"):
        return transaction_of(operation.request_txn, oldest)
    raise refusal(Refusal.KEY_NOT_FOUND)  # As etcd says about an operation that is none.

"""Converts etcd's key-value requests to the steps of a transaction, and encodes entries for etcd's
responses."""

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
_COMPARE_FIELDS: Final = {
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
    """Encodes entries from the start of ``entries`` as a repeated field, stopping once the output reaches
    ``bytes_max``. Returns the bytes and the number of entries encoded."""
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
    """Converts a ``PutRequest`` to a transaction step."""
    flags = (
        request.prev_kv * EtcdFlag.PREVIOUS
        | request.ignore_value * EtcdFlag.KEEP_VALUE
        | request.ignore_lease * EtcdFlag.KEEP_LEASE
    )
    return EtcdPut(request.key, request.value, request.lease, flags)


def delete_of(request: Message) -> EtcdDelete:
    """Converts a ``DeleteRangeRequest`` to a transaction step."""
    return EtcdDelete(request.key, request.range_end, request.prev_kv * EtcdFlag.PREVIOUS)


def needs_sorting(request: Message) -> bool:
    """Whether a ``RangeRequest`` sorts by something other than the key, so that all entries must be read
    before the first can be sent."""
    return bool(request.sort_target != _BY_KEY)


def range_of(request: Message) -> EtcdRange:
    """Converts a ``RangeRequest`` to a step that reads in key order. Any other sort order must be applied
    afterwards. Raises Failure."""
    if not _is_valid_enum("SortOrder", request.sort_order) or not _is_valid_enum(
        "SortTarget", request.sort_target
    ):
        raise refusal(BAD_SORT)
    flags = request.keys_only * EtcdFlag.KEYS_ONLY | request.count_only * EtcdFlag.COUNT_ONLY
    if request.keys_only and request.sort_target == EtcdTarget.VALUE + 1:
        flags &= ~EtcdFlag.KEYS_ONLY  # Sorting by value needs the values.
    if request.max_mod_revision < 0 or request.max_create_revision < 0:
        flags |= EtcdFlag.COUNT_ONLY  # No entry passes such a filter.
    if not needs_sorting(request) and request.sort_order == DESCENDING:
        flags |= EtcdFlag.REVERSE
    limit = min(max(0, request.limit), _LIMIT_MAX - 1)
    if needs_sorting(request):
        # If a request has a sort target but no sort order, etcd sorts only the first ``limit + 1`` entries in
        # key order.
        is_filtered = any(getattr(request, name) for name in _FILTERS)
        limit = 0 if request.sort_order or is_filtered else limit and limit + 1
    return EtcdRange(
        request.key,
        request.range_end,
        _clamp(request.revision),
        limit,
        flags,
        _clamp(request.min_mod_revision),
        _clamp(request.max_mod_revision),
        _clamp(request.min_create_revision),
        _clamp(request.max_create_revision),
    )


def read_of(request: Message, negative_replacement: int = 0) -> Any:
    """Converts a ``RangeRequest`` to a transaction step. Returns a ``SortedRange`` if sorting needs more data
    than the response will contain, and otherwise an ``EtcdRange``. If the request's revision is negative, the
    step reads the revision ``negative_replacement`` instead. Raises Failure."""
    key_range = range_of(request)
    if request.revision < 0:
        key_range = key_range._replace(revision=negative_replacement)
    if not needs_sorting(request) or not key_range.range_end or key_range.flags & EtcdFlag.COUNT_ONLY:
        return key_range
    target, limit = request.sort_target - 1, max(0, request.limit)
    if (limit and not key_range.limit) or (request.keys_only and target == EtcdTarget.VALUE):
        return SortedRange(key_range, target, request.sort_order == DESCENDING, limit, not request.keys_only)
    return key_range


def _is_valid_enum(enumeration: str, number: int) -> bool:
    return 0 <= number < len(ENUMERATIONS[enumeration])


def _clamp(number: int) -> int:
    return min(max(0, number), INT_MAX)


def check_of(request: Message) -> EtcdCheck:
    """Converts a ``Compare`` message to a transaction's check. Raises Failure."""
    target = request.target
    if not _is_valid_enum("CompareTarget", target) or not _is_valid_enum("CompareResult", request.result):
        raise refusal(f"etcdserver: no compare has the target {target} and the result {request.result}")
    number = getattr(request, _COMPARE_FIELDS[target]) if target in _COMPARE_FIELDS else 0
    return EtcdCheck(request.key, target, request.result, number, request.value, request.range_end)


def count_steps(request: Message, width_max: int, budget: int = LARGE_STEPS_MAX) -> int:
    """Counts the comparisons and operations of a ``TxnRequest`` before they are converted. Returns the
    remaining budget, which is ``budget`` minus that count. Raises Failure if the count exceeds the budget, or
    if a list is longer than ``width_max``."""
    sizes = (len(request.compare), len(request.success), len(request.failure))
    budget -= sum(sizes)
    if budget < 0 or max(sizes) > width_max:
        raise refusal(Refusal.TOO_MANY_STEPS)
    for operations in (request.success, request.failure):
        for operation in operations:
            if operation.HasField("request_txn"):
                budget = count_steps(operation.request_txn, width_max - max(sizes), budget)
    return budget


def is_serializable(request: Message) -> bool:
    """Whether a ``TxnRequest`` has at least one step, and all its steps are serializable range reads, which
    need no leader."""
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
    """Whether etcd would refuse the negative ``revision`` as compacted, inside a transaction. etcd compares
    ``revision`` with the revision of the last compaction, which is -1 if there has been no compaction.
    Outside a transaction, a negative revision just reads the current revision."""
    return revision < (0 if oldest else -1)


def transaction_of(request: Message, oldest: int = 0) -> EtcdTransaction:
    """Converts a ``TxnRequest`` to a transaction. ``oldest`` is the revision of the last compaction. Raises
    Failure.

    In a transaction, etcd refuses to read a range at some negative revisions (see :func:`is_compacted`). Such
    a range is converted to a read at ``INT_MAX``, the highest possible revision. The cluster then refuses the
    whole transaction, but only if it runs the branch with that read."""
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
    raise refusal(Refusal.KEY_NOT_FOUND)  # This is etcd's error for an empty operation.

"""Encodes and decodes transactions: calls to several primitives of one slot, sent as a single command.

The command's body has a *part* for each call: a header, the encoded arguments and the body. If the
transaction succeeds, its answer is ``APPLIED`` followed by an outcome for each call. If it fails, the answer
is CONDITION with the failure of one call.

A primitive's id consists of a slot and a creation revision. A part normally stores only the revision, because
the slot is the transaction's slot. But the partitions of a partitioned primitive are in other slots than the
one in its id. So parts and outcomes for such a primitive also have a :class:`Partition`.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from quorate.primitives.errors import TooLarge
from quorate.primitives.wire.binary import u16_at, u32_at, u64_at
from quorate.primitives.wire.codec import pack, unpack
from quorate.primitives.wire.ids import PrimitiveId
from quorate.primitives.wire.limits import ARGUMENT_BYTES_MAX, ENVELOPE_BYTES_MAX, REQUEST_BYTES_MAX
from quorate.primitives.wire.operations import Operation, Operations
from quorate.primitives.wire.records import BadRecord, Command, Type

CALLS_MAX: Final = 64
"""The maximum number of calls in one transaction."""
NAME_LOOKUP: Final = (1 << 64) - 1
"""A special value for ``Part.created``. It marks a call that looks up a name in the slot's catalog, and so
has no primitive."""
APPLIED: Final = b"\xff"
"""The first byte of a successful transaction's answer. No other answer from the catalog begins with this
byte."""
FAILURE: Final = struct.Struct(">BB")
"""The header of a failed transaction's answer: the index of the call that failed, and that call's code. The
call's result follows the header."""
USER_MACHINE_REASON: Final = (
    "it runs a class of yours, which only the leader does: keep all that must change together in its tables"
)
_PART_HEADER: Final = struct.Struct(">QBBBHI")
_OUTCOME_HEADER: Final = struct.Struct(">QBI")
_PARTITION: Final = struct.Struct(">HH")
_HAS_PARTITION: Final = 128
"""A flag that is added to a part's kind or an outcome's code if a partition follows the header."""


class PartKind:
    """The kinds of calls in a transaction. Never renumber."""

    COMMAND: Final = 0
    QUERY: Final = 1
    GRANT: Final = 2
    """A command that acquires something, such as a lock. The grant is released if the client cancels the
    transaction."""


class Partition(NamedTuple):
    """The partition that a call uses."""

    home: int
    """The slot of the primitive's name. That slot is part of the primitive's id."""
    number: int


class Part(NamedTuple):
    """A call of a transaction."""

    created: int
    """The revision at which the call's primitive was created; see :func:`target_of`."""
    type: int
    op: int
    kind: int
    args: list[Any]
    body: bytes
    partition: Partition | None = None
    """None if the primitive has no partitions."""


class Outcome(NamedTuple):
    """The answer of one call in a transaction that took effect."""

    granted_by: int
    """For a call of the kind ``GRANT``, the creation revision of the primitive that made the grant
    (:attr:`Part.created`). Otherwise 0."""
    code: int
    result: bytes
    partition: Partition | None = None


def target_of(slot: int, created: int, partition: Partition | None) -> tuple[int, PrimitiveId, int]:
    """Returns the slot, primitive and partition that a call addresses in a transaction of ``slot``."""
    if partition is None:
        return slot, tuple.__new__(PrimitiveId, (slot, created)), 0
    return slot, tuple.__new__(PrimitiveId, (partition.home, created)), partition.number


def is_catalog_query(part: Part) -> bool:
    """Returns whether a call is a query to the slot's catalog."""
    is_query = part.kind == PartKind.QUERY and part.partition is None
    return part.type == Type.CATALOG and part.created == NAME_LOOKUP and is_query


def primitive_of(transaction: Command, part: Part) -> PrimitiveId:
    """Returns the id of the primitive that a call addresses."""
    return target_of(transaction.slot, part.created, part.partition)[1]


def encode_parts(parts: Sequence[Part]) -> bytes:
    """Encodes the body of a transaction. Raises TooLarge."""
    pieces: list[bytes] = []
    total_args_bytes = 0
    for part in parts:
        args = pack(part.args)
        total_args_bytes += len(args)
        if len(args) > ARGUMENT_BYTES_MAX or total_args_bytes > ENVELOPE_BYTES_MAX:
            raise TooLarge(
                f"keys and other arguments of {total_args_bytes} bytes: make the transaction smaller"
            )
        partition = part.partition
        kind = part.kind if partition is None else part.kind + _HAS_PARTITION
        head = _PART_HEADER.pack(part.created, part.type, part.op, kind, len(args), len(part.body))
        if partition is not None:
            head += _PARTITION.pack(partition.home, partition.number)
        pieces += (head, args, part.body)
    body = b"".join(pieces)
    if len(body) > REQUEST_BYTES_MAX:
        raise TooLarge(f"a transaction of {len(body)} bytes; at most {REQUEST_BYTES_MAX} are allowed")
    return body


def _decode_partition(data: bytes, offset: int) -> Partition:
    return tuple.__new__(Partition, _PARTITION.unpack_from(data, offset))


def decode_parts(body: bytes, may_mix: bool = False) -> list[Part]:
    """Decodes the body of a transaction. Raises BadRecord. If one call addresses a partition, all calls must
    address that same partition, unless ``may_mix`` is true."""
    parts: list[Part] = []
    offset = total_args_bytes = 0
    while offset < len(body):
        if len(parts) == CALLS_MAX:
            raise BadRecord(f"more than {CALLS_MAX} calls")
        args_offset = offset + _PART_HEADER.size
        if args_offset > len(body):
            raise BadRecord(f"call {len(parts) + 1} is cut short")
        created, type_, op, kind = u64_at(body, offset), body[offset + 8], body[offset + 9], body[offset + 10]
        args_bytes, body_bytes = u16_at(body, offset + 11), u32_at(body, offset + 13)
        partition: Partition | None = None
        if kind >= _HAS_PARTITION and args_offset + _PARTITION.size <= len(body):
            partition = _decode_partition(body, args_offset)
            kind -= _HAS_PARTITION
            args_offset += _PARTITION.size
        body_offset = args_offset + args_bytes
        offset = body_offset + body_bytes
        total_args_bytes += args_bytes
        if offset > len(body) or kind > PartKind.GRANT or not created:
            raise BadRecord(f"call {len(parts) + 1} is cut short, or has no valid kind or primitive")
        first_part = parts[0] if parts and not may_mix else None
        if first_part is not None and (
            partition != first_part.partition or (partition and created != first_part.created)
        ):
            raise BadRecord(f"call {len(parts) + 1} is for another partition than call 1")
        if args_bytes > ARGUMENT_BYTES_MAX or total_args_bytes > ENVELOPE_BYTES_MAX:
            raise BadRecord(f"call {len(parts) + 1} has too many bytes of arguments")
        try:
            args = unpack(body[args_offset:body_offset])
        except ValueError:
            raise BadRecord(f"the arguments of call {len(parts) + 1} are no flat array of CBOR") from None
        parts.append(
            tuple.__new__(Part, (created, type_, op, kind, args, body[body_offset:offset], partition))
        )
    if not parts:
        raise BadRecord("no call")
    return parts


def encode_outcome(part: Part, code: int, result: bytes) -> bytes:
    """Encodes the answer of one call."""
    granted_by, partition = part.created if part.kind == PartKind.GRANT else 0, part.partition
    if partition is None:
        return _OUTCOME_HEADER.pack(granted_by, code, len(result)) + result
    head = _OUTCOME_HEADER.pack(granted_by, code + _HAS_PARTITION, len(result))
    return head + _PARTITION.pack(partition.home, partition.number) + result


def decode_outcomes(answer: bytes) -> list[Outcome]:
    """Decodes the result of a transaction that took effect."""
    outcomes: list[Outcome] = []
    offset = len(APPLIED)
    while offset < len(answer):
        granted_by, code, size = _OUTCOME_HEADER.unpack_from(answer, offset)
        partition: Partition | None = None
        if code >= _HAS_PARTITION:
            partition = _decode_partition(answer, offset + _OUTCOME_HEADER.size)
            code -= _HAS_PARTITION
            offset += _PARTITION.size
        offset += _OUTCOME_HEADER.size + size
        outcomes.append(tuple.__new__(Outcome, (granted_by, code, answer[offset - size : offset], partition)))
    return outcomes


def as_command(transaction: Command, part: Part) -> Command:
    """Converts a call of a transaction to the equivalent standalone command."""
    slot, primitive, partition = target_of(transaction.slot, part.created, part.partition)
    return tuple.__new__(
        Command,
        (
            transaction.session_id,
            transaction.number,
            slot,
            transaction.epoch,
            transaction.sequence,
            0,
            primitive,
            partition,
            part.type,
            part.op,
            (),
            part.args,
            part.body,
        ),
    )


def operation_of(operations: Operations, part: Part) -> Operation | None:
    """Returns the description of a call's operation, or None if its type has no such operation."""
    return (operations.queries if part.kind == PartKind.QUERY else operations.commands).get(part.op)


def has_same_target(part: Part, other: Part) -> bool:
    """Returns whether two calls are for the same partition of the same primitive. Comparing the creation
    revisions is not enough, since primitives of different slots may have equal revisions."""
    return part.created == other.created and part.partition == other.partition


def may_be_changed_by(part: Part, others: Sequence[Part]) -> bool:
    """Returns whether one of ``others`` may change the partition that ``part`` addresses."""
    return any(has_same_target(part, other) and other.kind != PartKind.QUERY for other in others)


def find_refusal_reason(operations: Operations, part: Part, earlier_parts: Sequence[Part]) -> str:
    """Returns the reason why the call ``part`` is not allowed in a transaction after ``earlier_parts``, or
    ``""`` if it is allowed. ``operations`` describes the operations of the call's primitive type."""
    if operations.has_class:
        return USER_MACHINE_REASON
    if part.kind == PartKind.QUERY:
        return ""
    operation = operations.commands.get(part.op)
    if operation is not None and operation.may_wait(part.args):
        return "it may wait, and a transaction takes effect at one moment"
    if operations.is_once_per_transaction(part.op):
        for other in earlier_parts:
            if (
                has_same_target(part, other)
                and other.kind != PartKind.QUERY
                and operations.is_once_per_transaction(other.op)
            ):
                return (
                    "an earlier call changes the same primitive, which makes a token or a version of the "
                    "revision, and a transaction has only one"
                )
    return ""

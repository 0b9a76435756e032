"""Finds the commands that change the alarms of an etcd key space, and audits them.

These commands need the right ``admin``. The engine checks this, and not the etcd API, because a client can
also send them over the native protocol: alone, in a batch or in a transaction.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.host.transactions import decode_shares, has_shares
from quorate.primitives.types.etcd.machine import EtcdMachine, Op
from quorate.primitives.types.etcd.machine_alarms import CORRUPT, NO_SPACE
from quorate.primitives.wire.records import (
    OPERATION_AT,
    TYPE_AT,
    BadRecord,
    Kind,
    decode_batch,
    decode_command,
)
from quorate.primitives.wire.transaction_records import PartKind, primitive_of
from quorate.shards.engine.access.audit import Audit, Caller, Outcome

ETCD: Final[int] = EtcdMachine.TYPE
ALARM: Final[int] = Op.ALARM
_ALARM_MARKER: Final = bytes((ETCD, ALARM))
"""Every ALARM call contains these bytes, so a transaction without them need not be decoded."""
_OUTCOMES: Final[dict[int, str]] = {
    Code.OK: Outcome.DONE,
    Code.BATCH: Outcome.UNKNOWN,
    Code.LOST: Outcome.UNKNOWN,
    Code.REFUSED: Outcome.REFUSED,
}
"""The audit outcome for each answer code. Any other code means that nothing changed, and is not audited."""


class AlarmChange(NamedTuple):
    """A command that raises or disarms an etcd alarm, such as "out of space". It has the id of the key space,
    and the command's arguments, which are not validated yet."""

    id: bytes
    args: list[Any]


def is_alarm_change(record: bytes) -> bool:
    """Whether a client's request changes an etcd alarm. Most other requests are ruled out without
    decoding."""
    if len(record) <= OPERATION_AT:
        return False
    type_, op = record[TYPE_AT], record[OPERATION_AT]
    if has_shares(type_, op):
        return _ALARM_MARKER in record and bool(_decode_changes(record))
    return type_ == ETCD and op == ALARM and bool(_decode_changes(record))


def find_alarm_changes(record: bytes) -> list[AlarmChange]:
    """Returns the commands in a client's encoded request that raise or disarm an etcd alarm."""
    return _decode_changes(record) if is_alarm_change(record) else []


def _decode_changes(record: bytes) -> list[AlarmChange]:
    try:
        if record[0] == Kind.BATCH and record[TYPE_AT] == ETCD:
            batch = decode_batch(record)
            return [AlarmChange(batch.primitive.to_bytes(), args) for args in batch.args]
        if record[0] != Kind.COMMAND:
            return []
        command = decode_command(record)
        if command.type == ETCD:
            return [AlarmChange(command.primitive.to_bytes(), command.args)]
        return [
            AlarmChange(primitive_of(share, part).to_bytes(), part.args)
            for share, parts in decode_shares(command)
            for part in parts
            if part.type == ETCD and part.op == ALARM and part.kind != PartKind.QUERY
        ]
    except BadRecord:
        return []  # The leader refuses a malformed record.


def outcome_of(record: bytes, code: int) -> str | None:
    """The audit outcome of a request whose answer has ``code``; None if nothing changed."""
    if code == Code.OK and record[TYPE_AT] != ETCD and record[OPERATION_AT] == CatalogOp.PREPARE:
        # Another slot decides the transaction's outcome, which this node may never learn.
        return Outcome.UNKNOWN
    return _OUTCOMES.get(code)


def audit_change(audit: Audit, caller: Caller, namespace: str, args: list[Any], outcome: str | None) -> None:
    """Adds a command that raises or disarms an etcd alarm to the audit log. ``args`` is
    ``[member id, kind of alarm, whether to raise it]``."""
    if outcome is None or [type(item) for item in args] != [int, int, bool]:
        return
    member = f"memberID:{args[0] % (1 << 64)} " if args[0] else ""
    kind = {NO_SPACE: "NOSPACE", CORRUPT: "CORRUPT"}.get(args[1], "?")
    target = f"{member}alarm:{kind} in the namespace {namespace!r}"
    audit.note(caller, "alarm-raise" if args[2] else "alarm-disarm", target, outcome)

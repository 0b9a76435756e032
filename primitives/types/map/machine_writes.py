"""Finds the bytes that the earlier calls of a transaction write to a map entry, or to a primitive of the type
``value``.

A later call, such as a compare-and-set, compares its expected value with these bytes, not with the stored
bytes. The client and the leader both need these bytes to choose the encoding of the expected value.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from quorate.primitives.types.map.machine import MapMachine, Op
from quorate.primitives.types.sorted_map.machine import SortedMapMachine
from quorate.primitives.types.value.machine import Op as ValueOp
from quorate.primitives.types.value.machine import ValueMachine
from quorate.primitives.wire.transaction_records import Part, PartKind


def find_earlier_write(call: Part, earlier: Sequence[Part]) -> bytes | None:
    """Returns the last bytes that the ``earlier`` calls write to the target of ``call``, or None if they do
    not write to it. The target is a map entry or a ``value`` primitive. All calls must be for the same
    primitive. Their arguments need not be valid."""
    for part in reversed(earlier):
        if part.kind != PartKind.QUERY and (written := _find_written_value(part, call.args[:1])) is not None:
            return written
    return None


def _find_written_value(part: Part, key: list[Any]) -> bytes | None:
    if part.type == ValueMachine.TYPE:
        if part.op == ValueOp.COMPARE_AND_SET:
            return part.body[_read_length_arg(part, 1) :]
        return part.body if part.op == ValueOp.SET else None
    if part.type not in (MapMachine.TYPE, SortedMapMachine.TYPE):
        return None
    if part.op in (Op.PUT_MANY, Op.PUT_MANY_FOR):
        last_value: bytes | None = None
        start = 0
        for arg_index in range(1 if part.op == Op.PUT_MANY else 2, len(part.args), 2):
            end = start + _read_length_arg(part, arg_index + 1)
            if [part.args[arg_index]] == key:
                last_value = part.body[start:end]
            start = end
        return last_value
    if part.args[:1] != key:
        return None
    if part.op in (Op.COMPARE_AND_SET, Op.COMPARE_AND_SET_FOR):
        return part.body[_read_length_arg(part, 2) :]
    return part.body if part.op in (Op.PUT, Op.PUT_FOR) else None


def _read_length_arg(part: Part, index: int) -> int:
    """Returns the length argument at position ``index``, or 0 if it is missing or is not a valid length
    within the body."""
    length = part.args[index] if index < len(part.args) else None
    return length if type(length) is int and 0 <= length <= len(part.body) else 0

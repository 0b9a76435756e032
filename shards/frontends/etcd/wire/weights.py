"""Estimates a request's cost before it is decoded: the number of its parts, and the size of its answer."""

from __future__ import annotations

from typing import Final

from quorate.primitives.types.etcd.wire import Refusal
from quorate.shards.frontends.etcd.wire.messages import FIELDS
from quorate.shards.frontends.etcd.wire.varints import read_varint
from quorate.shards.frontends.grpc.calls import Failure, Malformed
from quorate.shards.frontends.grpc.wire.status import Status

PARTS_MAX: Final = 65_536
"""The maximum total number of fields and list items in a request, including those of nested messages."""
DEPTH_MAX: Final = 100
UNBOUNDED: Final = 1 << 32
"""The entry count that stands for a response of unbounded size."""
_FIXED_ENTRY_COUNTS: Final[dict[str, int]] = {"LeaseLeasesRequest": UNBOUNDED, "LeaderRequest": 1}
"""The maximum number of entries in the response, by request type. Only the types for which this number is
fixed are listed."""
_NESTED_FIELDS: Final[dict[str, dict[int, str]]] = {
    kind: {field.number: field.kind for field in fields if field.kind in FIELDS or field.is_list}
    for kind, fields in FIELDS.items()
}
"""The type of each field that is a nested message or a list, by message name and field number."""


def too_many_parts(kind: str) -> Failure:
    """Returns etcd's error for a request of type ``kind`` that has too many fields and list items."""
    text = Refusal.TOO_MANY_STEPS if kind == "TxnRequest" else Refusal.TOO_LARGE
    return Failure(Status.INVALID_ARGUMENT, text)


def check_parts(path: bytes, message: bytes) -> None:
    """Raises Failure if a request to the method at ``path`` has too many fields and list items. May raise
    Malformed."""
    if len(message) > PARTS_MAX:
        RequestCost(path, message)


class RequestCost:
    """The estimated cost of one request, found by scanning its encoded form."""

    __slots__ = ("_kind", "_parts", "entries", "is_local")

    def __init__(self, path: bytes, message: bytes) -> None:
        """Scans ``message``, a request to the method at ``path``. Raises Failure if it has too many fields
        and list items, and Malformed if it cannot be parsed."""
        kind = path.rpartition(b"/")[2].decode("latin-1") + "Request"
        self._kind: Final = kind
        self._parts = 0
        self.entries = _FIXED_ENTRY_COUNTS.get(kind, 0)
        """An upper bound on the number of entries in the response."""
        self.is_local = False
        """Whether the request is a range that needs no leader."""
        if kind in _NESTED_FIELDS:  # Other methods take only a few plain fields.
            self._walk(kind, message, 0, len(message), 0)

    def _walk(self, kind: str, data: bytes, offset: int, end: int, depth: int) -> None:
        if depth > DEPTH_MAX:
            raise Malformed(f"messages are nested more than {DEPTH_MAX} deep")
        nested_fields = _NESTED_FIELDS[kind]
        set_fields = 0  # Bit N is set if field N (below 16) has a nonzero value or length.
        field_3 = 0  # The value of field 3.
        while offset < end:
            self._parts += 1
            tag, offset = read_varint(data, offset)
            number, wire_type, value = tag >> 3, tag & 7, 0
            if wire_type == 0 or wire_type == 2:
                value, offset = read_varint(data, offset)
            elif wire_type == 1 or wire_type == 5:
                offset += 8 if wire_type == 1 else 4
            if wire_type == 2:
                start, offset = offset, offset + value
                if offset > end:
                    raise Malformed("a field is cut off")
                if number in nested_fields:
                    if nested_fields[number] in _NESTED_FIELDS:
                        self._walk(nested_fields[number], data, start, offset, depth + 1)
                    else:
                        self._parts += value  # A packed list.
            if self._parts > PARTS_MAX:
                raise too_many_parts(self._kind)
            if number < 16:
                set_fields = set_fields | 1 << number if value else set_fields & ~(1 << number)
            if number == 3:
                field_3 = value
        self._count_entries(kind, set_fields, field_3, depth)

    def _count_entries(self, kind: str, set_fields: int, field_3: int, depth: int) -> None:
        has_field_2 = bool(set_fields & 1 << 2)
        if kind == "RangeRequest":  # 2: range_end, 3: limit, 7: serializable, 9: count_only
            self.is_local = not depth and bool(set_fields & 1 << 7)
            if not set_fields & 1 << 9:
                self.entries += min(field_3 or UNBOUNDED, UNBOUNDED) if has_field_2 else 1
        elif kind == "DeleteRangeRequest" and field_3:  # 2: range_end, 3: prev_kv
            self.entries += UNBOUNDED if has_field_2 else 1
        elif kind == "PutRequest" and set_fields & 1 << 4:  # prev_kv
            self.entries += 1
        elif kind == "LeaseTimeToLiveRequest" and has_field_2:  # keys
            self.entries += UNBOUNDED

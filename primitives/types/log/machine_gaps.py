"""Converts between the indexes that a log's clients see and the ordinals under which it stores entries.

Ordinals are consecutive. Indexes have a gap wherever the log has skipped numbers that may have been used:
after a restore, a recovery, or the deletion of a log of the same name. Without gaps, the two are equal.

The gaps are a series of ``_GAP``, in ascending order. Each has the ordinal and the index of the first entry
behind the gap.
"""

from __future__ import annotations

import struct
from typing import Final

_GAP: Final = struct.Struct(">QQ")


def index_of(gaps: bytes, ordinal: int) -> int:
    """Returns the index of the entry with this ordinal."""
    for offset in range(len(gaps) - _GAP.size, -1, -_GAP.size):
        first_ordinal, first_index = _GAP.unpack_from(gaps, offset)
        if ordinal >= first_ordinal:
            return int(first_index + ordinal - first_ordinal)
    return ordinal


def end_before(gaps: bytes, ordinal: int) -> int:
    """Returns the index that follows the previous entry's. If a gap precedes the entry with this ordinal,
    that is the start of the gap."""
    return index_of(gaps, ordinal - 1) + 1


def ordinal_of(gaps: bytes, index: int) -> int:
    """Returns the ordinal of the first entry whose index is at least ``index``."""
    ordinal = index
    for first_ordinal, first_index in _GAP.iter_unpack(gaps):
        if index < first_index:
            return int(min(ordinal, first_ordinal))
        ordinal = first_ordinal + index - first_index
    return ordinal


def with_index(gaps: bytes, ordinal: int, index: int) -> bytes:
    """Returns the gaps with which the log's next entry, which has this ordinal, gets ``index``. The index
    must be above that of the previous entry."""
    if gaps and _GAP.unpack_from(gaps, len(gaps) - _GAP.size)[0] == ordinal:
        gaps = gaps[: -_GAP.size]
    return gaps if index_of(gaps, ordinal) == index else gaps + _GAP.pack(ordinal, index)

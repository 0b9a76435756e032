"""Reads any key of a map as it was during an earlier transaction, from the map's history."""

from __future__ import annotations

from functools import partial
from typing import Final, NamedTuple

from quorate.primitives.errors import Code, Deleted, TooLarge
from quorate.primitives.handles.handle import ClientPort, together
from quorate.primitives.handles.late_reads import LateReads
from quorate.primitives.handles.many import everywhere
from quorate.primitives.handles.reference import Reference, Resolved
from quorate.primitives.types.map.machine import QueryOp
from quorate.primitives.wire.operations import ENTRY_HEADER

_REPLACED: Final = ENTRY_HEADER.pack(1, 1, 0)
"""The header of a value that has been replaced. No entry has this revision, so its check fails."""


class Moment(NamedTuple):
    """A map, and one transaction's revision in each of its partitions."""

    found: Resolved
    revisions: list[int]


async def moment_of(port: ClientPort, ref: Reference) -> Moment | None:
    """A step that reserves the whole map. Returns None if the map was deleted meanwhile."""
    found = ref.last
    answers = await everywhere(port, ref, lambda at: port.query(ref, QueryOp.SIZE, [], partition=at))
    revisions: list[int] = [answer.revision for answer in answers if answer is not None]
    if found is None or found != ref.last or len(revisions) != max(1, found.spread):
        return None
    return Moment(found, revisions)


async def rows_at(
    port: ClientPort, ref: Reference, moment: Moment, keys: list[bytes]
) -> dict[bytes, bytes | None]:
    """Returns each key's entry with its header, or None if it was absent. Returns no keys if the history
    cannot tell."""

    async def read(key: bytes) -> bytes | None:
        late = LateReads(port, ref.fixed(moment.found), QueryOp.GET, "get")
        partition = port._locate(moment.found, key)[1]
        since = moment.revisions[partition]
        answer = await late.query(QueryOp.GET, [key], b"", partition, since, False)
        row = answer.result if answer.code == Code.OK else None
        if row is None or ENTRY_HEADER.unpack_from(row)[0] > since:
            for value in (await late.former_values([key])).values():
                row = None if value is None else _REPLACED + value
        return row

    try:
        return dict(zip(keys, await together([partial(read, key) for key in keys]), strict=True))
    except (Deleted, TooLarge):
        return {}

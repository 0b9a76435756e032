"""Follows one key of a map. This code runs in the client's thread."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from quorate.primitives.errors import Code
from quorate.primitives.handles.handle import LINEARIZABLE
from quorate.primitives.handles.many import QuerySource
from quorate.primitives.handles.watching import Watch
from quorate.primitives.types.map.handle import Map, value_of_row
from quorate.primitives.types.map.machine import QueryOp
from quorate.primitives.wire.codec import encode_key
from quorate.primitives.wire.position import Position

Report = Callable[[dict[str, Any]], None]
"""Receives a key with its value, or nothing if a read has shown that the key is missing."""


async def follow(entries: Map, key: str, report: Report) -> None:
    """Reports the key's value, if it has one, and each later value. Runs until it is cancelled or fails."""
    await _report_values(entries.watch(key, initial=True), report)


async def read_or_follow(entries: Map, key: str, report: Report) -> dict[str, Any]:
    """Reads a key, and returns it with its value, as ``get_many`` does. But if the map lacks the key, this
    reports that, and continues like :func:`follow`. The watch begins at the revision of the read, so it needs
    neither a listing nor a lookup of the map's name."""
    port, encoded_key = entries._port, encode_key(key)
    source = QuerySource(port, entries._ref, LINEARIZABLE)
    answer = await source.query(QueryOp.GET, [encoded_key], key=encoded_key)
    cluster, primitive = port._get_cluster_id(), source.ref.only
    if answer is None or cluster is None or primitive is None:
        return {}
    if answer.code == Code.OK:
        return {key: entries._check_readable(key, value_of_row(entries._codec, answer.result))}
    report({})
    # The revision is right only for the key's partition, but the watch uses no other.
    position = Position.at(cluster, primitive, [answer.revision] * source.partitions)
    shape = entries._shape(entries._codec)
    await _report_values(Watch(port, source.ref, shape, key=encoded_key, position=position), report)
    return {}


async def _report_values(watch: Watch, report: Report) -> None:
    async with watch as events:
        async for event in events:
            if event.kind in ("listed", "put"):
                report({event.key: event.value})

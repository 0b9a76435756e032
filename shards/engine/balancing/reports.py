"""The reports in which each node describes the groups that it leads to the leader of group 0.

A report is ``group u32 | voters u64 | load u32`` for each group. ``voters`` is the sum of its voters' replica
ids if the group has the replicas that it should have, and otherwise 0. ``load`` is in commands a second.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from quorate.primitives.errors import ProtocolError
from quorate.primitives.wire.ids import GroupId
from quorate.shards.engine.balancing.steps import voters_sum
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.system.known_cluster import KnownCluster

_GROUP: Final = struct.Struct(">IQI")
GROUPS_A_REPORT: Final = 32_768
LOAD_MAX: Final = 1_000_000
"""Commands a second. More means that the revision has jumped, because slots have arrived."""


class Reporter:
    """Describes the groups that this node leads."""

    __slots__ = ("_cluster", "_groups", "_revisions", "_since_ms")

    def __init__(self, cluster: KnownCluster, groups: Mapping[GroupId, GroupDriver]) -> None:
        self._cluster: Final = cluster
        self._groups: Final = groups
        self._revisions: dict[GroupId, int] = {}
        self._since_ms = 0
        """When the revisions were noted."""

    def reports(self, now_ms: int, unfinished: Iterable[GroupId]) -> Iterator[bytes]:
        """The node's reports. The load is that since the last call."""
        cluster = self._cluster.state
        if cluster is None:
            return
        changing = frozenset(unfinished)
        elapsed_ms = max(1, now_ms - self._since_ms)
        revisions: dict[GroupId, int] = {}
        rows: list[bytes] = []
        for group, driver in self._groups.items():
            if driver.leads:
                revision = revisions[group] = driver.applying.revision
                placed = cluster.placements.get(group, ())
                voters = 0 if group in changing else voters_sum(placed)
                load = (revision - self._revisions.get(group, revision)) * 1000 // elapsed_ms
                rows.append(_GROUP.pack(group, voters, load if load <= LOAD_MAX else 0))
        self._revisions, self._since_ms = revisions, now_ms
        for start in range(0, len(rows), GROUPS_A_REPORT):
            yield b"".join(rows[start : start + GROUPS_A_REPORT])


def decode_report(payload: bytes) -> Iterator[tuple[GroupId, int, int]]:
    """Each group with its voters and load. Raises ProtocolError."""
    if len(payload) % _GROUP.size:
        raise ProtocolError("a malformed REPORT section")
    for group, voters, load in _GROUP.iter_unpack(payload):
        yield GroupId(group), voters, load

"""Determines the feature level for log entries that do not carry a level themselves.

A replica applies such entries at the cluster's level. But a leader may log a command that needs a new level
before this node has learned of that level. So before a replica refuses such a command, the node asks the
leader of group 0 for its revision. The node then waits until its own replica of group 0 has reached that
revision.
"""

from __future__ import annotations

from typing import Final

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import lookup_id_query
from quorate.primitives.wire.ids import GROUP_SLOT, SYSTEM_GROUP, GroupId
from quorate.primitives.wire.records import decode_answer, encode_query
from quorate.raftgroup.types import Index
from quorate.shards.engine.context import NodeContext
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.interfaces.requests import NodePart, Origin, SendRequest

_QUERY: Final = encode_query(lookup_id_query(GROUP_SLOT, 0, 0))
"""The query that fetches group 0's current revision. Any linearizable query would do, since every answer
carries that revision."""


class LevelChecks:
    """Confirms the cluster's feature level with group 0, for replicas on this node that cannot apply further
    entries until they know that level."""

    def __init__(self, context: NodeContext, send_request: SendRequest) -> None:
        self._groups: Final = context.groups
        self._send_request: Final = send_request
        self._last_number = 0
        self._sent: dict[int, tuple[GroupId, Index]] = {}
        """The queries in flight, by request number. Each value has the waiting group, and the index of the
        last entry that the group had committed when the query was sent."""
        self._awaiting_revision: list[tuple[GroupId, Index, int]] = []
        """The answered queries: the group and index as in ``_sent``, and the revision that this node's
        replica of group 0 must reach before the group continues."""
        self._unsent: list[GroupId] = []

    def take(self, driver: GroupDriver) -> None:
        """Starts confirming the cluster's feature level. Call it when a replica's next log entry needs a
        higher level than this node knows of. This method asks the leader of group 0 for its revision. Once
        the local replica of group 0 has reached that revision, this node knows the current level."""
        driver.applying.needs_level_check = False
        self._last_number += 1
        self._sent[self._last_number] = driver.group, driver.applying.last_queued_index
        self._send_request(NodePart.LEVELS, self._last_number, SYSTEM_GROUP, _QUERY)

    def on_answer(self, origin: Origin, answer: bytes) -> None:
        """Records the current revision of group 0, from its leader's answer. This node's replica of group 0
        must reach that revision before the feature level counts as confirmed. A failed query is retried at
        the next tick."""
        query = self._sent.pop(origin.request, None)
        if query is None:
            return
        code, revision, _ = decode_answer(answer)
        if code in (Code.OK, Code.CONDITION):
            self._awaiting_revision.append((*query, revision))
        else:
            self._unsent.append(query[0])

    def tick(self) -> None:
        """Retries failed queries, and lets groups apply entries again once the feature level is confirmed."""
        unsent, self._unsent = self._unsent, []
        for group in unsent:
            driver = self._groups.all.get(group)
            if driver is not None and driver.applying.is_level_unconfirmed:
                self.take(driver)
        checks, self._awaiting_revision = self._awaiting_revision, []
        for group, last_index, revision in checks:
            driver = self._groups.all.get(group)
            if revision > self._groups.all[SYSTEM_GROUP].applying.revision:
                self._awaiting_revision.append((group, last_index, revision))
            elif driver is not None:
                driver.applying.confirm_level(last_index)
                self._groups.touch(driver)

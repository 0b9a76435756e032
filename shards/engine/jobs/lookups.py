"""Looks up primitives for groups that must open a partition (see ``group/opening.py``)."""

from __future__ import annotations

from typing import Final

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import decode_found, lookup_id_query
from quorate.primitives.wire.ids import GroupId
from quorate.primitives.wire.records import Read, decode_answer, encode_query
from quorate.router.shardmap import ShardMap
from quorate.router.slots import holds
from quorate.shards.engine.context import NodeContext
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.group.opening import PartitionLookup, Place, name_unreachable
from quorate.shards.replica.interfaces.requests import NodePart, Origin, SendRequest


class PartitionLookups:
    """Fetches a primitive's type and configuration for a group that must open (create on first use) one of
    the primitive's partitions. The query goes to the group that has the primitive's catalog entry."""

    def __init__(self, context: NodeContext, send_request: SendRequest) -> None:
        self._cluster: Final = context.cluster
        self._groups: Final = context.groups
        self._outbox: Final = context.outbox
        self._send_request: Final = send_request
        self._again: list[tuple[GroupId, Place, str]] = []
        """The partitions whose opening has failed and is retried at the next tick, each with its group and
        the reason for the failure."""
        self._asked: dict[int, tuple[GroupId, PartitionLookup, int]] = {}
        """The unanswered catalog lookups by request number, each with its group and its consistency level.
        Every lookup gets an answer, even if that only says that the outcome is unknown."""
        self._next = 0

    def take(self, driver: GroupDriver) -> None:
        """Sends the catalog queries that a group has queued. The group needs a primitive's type and
        configuration before it can create one of its partitions on first use."""
        shard_map = self._cluster.shard_map
        lookups, driver.intake.openings.lookups = driver.intake.openings.lookups, []
        for lookup in lookups:
            if shard_map is None:
                self._again.append((driver.group, lookup.place, "this node has no shard map yet"))
            else:
                self._ask(shard_map, driver.group, lookup, Read.LINEARIZABLE)

    def _ask(self, shard_map: ShardMap, group: GroupId, lookup: PartitionLookup, read: int) -> None:
        self._next += 1
        self._asked[self._next] = group, lookup, read
        slot = lookup.primitive.slot
        query = lookup_id_query(slot, shard_map.epoch(slot), lookup.primitive.revision)._replace(read=read)
        self._send_request(NodePart.LOOKUPS, self._next, shard_map.group(slot), encode_query(query))

    def answered(self, origin: Origin, answer: bytes) -> None:
        """Continues creating a partition on its first use. ``answer`` is either the catalog's answer with the
        primitive's type and configuration, or the result of the log record that creates the partition."""
        if origin.connection == NodePart.OPENINGS:
            self._opened(GroupId(origin.request >> 32), origin.request & 0xFFFF_FFFF, answer)
            return
        asked = self._asked.pop(origin.request, None)
        if asked is None:
            return
        group, lookup, read = asked
        driver = self._groups.all.get(group)
        if driver is None or not driver.leads or driver.intake.openings.asking(lookup.place) != lookup:
            return  # The leadership was lost meanwhile. If regained, another lookup may be running.
        code, _, result = decode_answer(answer)
        shard_map, is_current = self._cluster.shard_map, read == Read.LINEARIZABLE
        if code == Code.OK:
            entry = decode_found(result)
            is_there = shard_map is None or holds(
                shard_map.salt, lookup.slot, lookup.primitive, lookup.partition, entry.partitions
            )
            opened = (entry.type, entry.config) if is_there else None
            driver.intake.lookup_answered(lookup.place, opened, self._outbox, is_current=is_current)
        elif code == Code.CONDITION and is_current:
            driver.intake.lookup_answered(lookup.place, None, self._outbox)
        elif is_current and shard_map is not None and not driver.applier.deleted_behind(lookup.slot, 0):
            self._ask(shard_map, group, lookup, Read.SEQUENTIAL)
        else:
            owner = 0 if shard_map is None else shard_map.group(lookup.primitive.slot)
            self._again.append((group, lookup.place, name_unreachable(owner)))
        self._groups.touch(driver)

    def _opened(self, group: GroupId, number: int, answer: bytes) -> None:
        driver = self._groups.all.get(group)
        place = None if driver is None else driver.intake.openings.take_proposal(number)
        if driver is None or place is None or not driver.leads:
            return
        if answer[0] in (Code.OK, Code.CONDITION, Code.UNKNOWN_PRIMITIVE):
            driver.intake.opened(place, self._outbox)
        else:
            self._again.append((group, place, f"group {group} cannot open a partition now"))
        self._groups.touch(driver)

    def tick(self) -> None:
        """Retries the catalog lookups that have failed, for the groups that this node still leads."""
        again, self._again = self._again, []
        for group, place, reason in again:
            driver = self._groups.all.get(group)
            if driver is not None and driver.leads:
                driver.intake.lookup_failed(place, reason, self._outbox)
                self.take(driver)

"""Looks up primitives for groups that must open a partition (see ``group/opening.py``)."""

from __future__ import annotations

from typing import Final

from quorate.primitives.errors import Code
from quorate.primitives.host.partitions.catalog import decode_catalog_entry, lookup_id_query
from quorate.primitives.wire.ids import GroupId
from quorate.primitives.wire.records import Read, decode_answer, encode_query
from quorate.router.shardmap import ShardMap
from quorate.router.slots import is_partition_in_slot
from quorate.shards.engine.context import NodeContext
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.group.opening import PartitionLookup, Place, format_name_unreachable
from quorate.shards.replica.interfaces.requests import NodePart, Origin, SendRequest


class PartitionLookups:
    """Fetches a primitive's type and configuration for a group that must open (create on first use) one of
    the primitive's partitions. The query goes to the group that has the primitive's catalog entry."""

    def __init__(self, context: NodeContext, send_request: SendRequest) -> None:
        self._cluster: Final = context.cluster
        self._groups: Final = context.groups
        self._outbox: Final = context.outbox
        self._send_request: Final = send_request
        self._retries: list[tuple[GroupId, Place, str]] = []
        """The partitions whose opening has failed and is retried at the next tick, each with its group and
        the reason for the failure."""
        self._in_flight: dict[int, tuple[GroupId, PartitionLookup, int]] = {}
        """The unanswered catalog lookups by request number, each with its group and its consistency level.
        Every lookup gets an answer, although the answer may only be "outcome unknown"."""
        self._last_number = 0

    def take(self, driver: GroupDriver) -> None:
        """Sends the catalog queries that a group has queued. The group needs a primitive's type and
        configuration before it can create one of its partitions on first use."""
        shard_map = self._cluster.shard_map
        lookups, driver.intake.openings.lookups = driver.intake.openings.lookups, []
        for lookup in lookups:
            if shard_map is None:
                self._retries.append((driver.group, lookup.place, "this node has no shard map yet"))
            else:
                self._send_lookup(shard_map, driver.group, lookup, Read.LINEARIZABLE)

    def _send_lookup(
        self, shard_map: ShardMap, group: GroupId, lookup: PartitionLookup, consistency: int
    ) -> None:
        self._last_number += 1
        self._in_flight[self._last_number] = group, lookup, consistency
        slot = lookup.primitive.slot
        query = lookup_id_query(slot, shard_map.epoch(slot), lookup.primitive.revision)._replace(
            read=consistency
        )
        self._send_request(NodePart.LOOKUPS, self._last_number, shard_map.group(slot), encode_query(query))

    def on_answer(self, origin: Origin, answer: bytes) -> None:
        """Continues creating a partition on its first use. ``answer`` is either the catalog's answer with the
        primitive's type and configuration, or the result of the log record that creates the partition."""
        if origin.connection == NodePart.OPENINGS:
            self._on_opening_answer(GroupId(origin.request >> 32), origin.request & 0xFFFF_FFFF, answer)
            return
        pending = self._in_flight.pop(origin.request, None)
        if pending is None:
            return
        group, lookup, consistency = pending
        driver = self._groups.all.get(group)
        if driver is None or not driver.leads or driver.intake.openings.get_lookup(lookup.place) != lookup:
            # This node has lost the leadership since. If it leads again, a newer lookup may be running.
            return
        code, _, result = decode_answer(answer)
        shard_map, is_current = self._cluster.shard_map, consistency == Read.LINEARIZABLE
        if code == Code.OK:
            entry = decode_catalog_entry(result)
            has_partition = shard_map is None or is_partition_in_slot(
                shard_map.salt, lookup.slot, lookup.primitive, lookup.partition, entry.partitions
            )
            type_and_config = (entry.type, entry.config) if has_partition else None
            driver.intake.on_lookup_answered(
                lookup.place, type_and_config, self._outbox, is_current=is_current
            )
        elif code == Code.CONDITION and is_current:
            driver.intake.on_lookup_answered(lookup.place, None, self._outbox)
        elif is_current and shard_map is not None and not driver.applier.has_deletion_after(lookup.slot, 0):
            self._send_lookup(shard_map, group, lookup, Read.SEQUENTIAL)
        else:
            owner = 0 if shard_map is None else shard_map.group(lookup.primitive.slot)
            self._retries.append((group, lookup.place, format_name_unreachable(owner)))
        self._groups.touch(driver)

    def _on_opening_answer(self, group: GroupId, number: int, answer: bytes) -> None:
        driver = self._groups.all.get(group)
        place = None if driver is None else driver.intake.openings.take_proposal(number)
        if driver is None or place is None or not driver.leads:
            return
        if answer[0] in (Code.OK, Code.CONDITION, Code.UNKNOWN_PRIMITIVE):
            driver.intake.on_partition_opened(place, self._outbox)
        else:
            self._retries.append((group, place, f"group {group} cannot open a partition now"))
        self._groups.touch(driver)

    def tick(self) -> None:
        """Retries the catalog lookups that have failed, for the groups that this node still leads."""
        retries, self._retries = self._retries, []
        for group, place, reason in retries:
            driver = self._groups.all.get(group)
            if driver is not None and driver.leads:
                driver.intake.on_lookup_failed(place, reason, self._outbox)
                self.take(driver)

"""Decides when a transaction may do without reserving its slots one by one.

There are two shortcuts: one COMMIT_ALL for all slots, and PREPAREs for several slots at once. Neither waits
for reserved data. So under contention they only add work, and the client gives them up for a while.
"""

from __future__ import annotations

from typing import Final

from quorate.primitives.wire.attempt_records import SLOTS_MAX, SlotSteps
from quorate.router.session.delivery.pipelines import Pipeline
from quorate.router.session.dispatcher import Dispatcher
from quorate.router.shardmap import ShardMap

ATTEMPTS_PER_CONFLICT: Final = 128
"""In the long run, a slot's shortcuts fail at most once in this many of a client's attempts there."""


def is_in_one_group(shard_map: ShardMap, shares: list[SlotSteps]) -> bool:
    """Whether one group owns the slots of all ``shares``."""
    group = shard_map.group(shares[0].slot)
    return all(shard_map.group(share.slot) == group for share in shares)


class Shortcuts:
    """Tracks a session's conflicts, and tells whether its state allows a shortcut."""

    __slots__ = ("_debts", "_dispatcher")

    def __init__(self, dispatcher: Dispatcher) -> None:
        self._dispatcher: Final = dispatcher
        self._debts: Final[dict[int, int]] = {}
        """For each slot with recent conflicts, the number of attempts after which they are forgotten."""

    def note_conflict(self, slot: int) -> None:
        """Records that a shortcut has failed because of reserved data in ``slot``."""
        self._debts[slot] = min(self._debts.get(slot, 0), ATTEMPTS_PER_CONFLICT) + ATTEMPTS_PER_CONFLICT

    def count_attempt(self, shares: list[SlotSteps]) -> bool:
        """Counts an attempt. Returns whether its slots are calm: none has more than one recent conflict."""
        is_calm = True
        for share in shares if self._debts else []:
            debt = self._debts.pop(share.slot, 0)
            if debt > 1:
                self._debts[share.slot] = debt - 1
            is_calm = is_calm and debt <= ATTEMPTS_PER_CONFLICT
        return is_calm

    def find_carrier(self, shares: list[SlotSteps]) -> SlotSteps | None:
        """Returns the share to whose slot a COMMIT_ALL can be sent; None if the shares need two phases."""
        shard_map = self._dispatcher.context.shard_map
        if shard_map is None or not 1 < len(shares) <= SLOTS_MAX or not is_in_one_group(shard_map, shares):
            return None
        granting = [share for share in shares if share.grants]
        carrier = granting[0] if granting else shares[-1]
        if len(granting) > 1 or any(
            share is not carrier and self._has_writes(share.slot) for share in shares
        ):
            return None
        return carrier

    def _has_writes(self, slot: int) -> bool:
        """Whether a command in another slot could overtake an earlier write of this client to ``slot``.
        Attempts do not count, since they keep no order among themselves."""
        pipeline = self._find_pipeline(slot)
        if pipeline is None or pipeline.is_idle:
            return False
        return not all(
            call.owner is not None or call.is_answered or call.is_only_a_wait for call in pipeline.calls()
        )

    def can_send_at_once(self, shares: list[SlotSteps]) -> bool:
        """Whether the send windows have room for all PREPAREs. A full window may be waiting for reserved
        data, and a PREPARE behind it would wait, too."""
        dispatcher = self._dispatcher
        settings, size = dispatcher.context.settings, dispatcher.call_bytes
        for share in shares:
            size += len(share.body)
            pipeline = self._find_pipeline(share.slot)
            if pipeline is not None and len(pipeline.plain) + len(pipeline.waiting) >= settings.window:
                return False
        return size < settings.link_bytes_max

    def _find_pipeline(self, slot: int) -> Pipeline | None:
        shard_map = self._dispatcher.context.shard_map
        group = None if shard_map is None else self._dispatcher.groups.get(shard_map.group(slot))
        return None if group is None else group.commands_of(slot).pipelines.get(slot)

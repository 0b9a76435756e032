"""Finds stuck reservations of cross-group transactions, and the groups that these reservations wait for.

The node itself formats the finding, as one of its warnings.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from quorate.primitives.wire.ids import GroupId
from quorate.router.shardmap import ShardMap
from quorate.shards.engine.health.wording import format_groups, join_names
from quorate.shards.replica.group.group_driver import GroupDriver
from quorate.shards.replica.system.timing import Timing

STUCK_MS: Final = 5000
"""A reservation counts as stuck after this long, with the default election timeout. A healthy cluster ends
every reservation sooner, even if its client has died."""
WARNINGS_MAX: Final = 16


def count_stuck_reservations(
    drivers: Iterable[GroupDriver], shard_map: ShardMap | None, timing: Timing
) -> dict[GroupId, dict[GroupId, int]]:
    """Counts stuck transaction reservations. The result's outer key is the group that decides the
    transaction, and its inner key is the group that holds the reserved data. Only groups that this node leads
    are counted, since a follower may not have applied a reservation's end yet."""
    counts_by_decider: dict[GroupId, dict[GroupId, int]] = {}
    for driver in drivers:
        applier = driver.applying.opened
        if applier is None or shard_map is None or not driver.leads:
            continue
        for slot, reserved in applier.two_phase.reservations.slots.items():
            if applier.slots.is_frozen(slot):  # The slot is being moved, and the move has its own finding.
                continue
            moved = applier.slots.moved.get(slot)
            now_ms = applier.log_time_ms + (0 if moved is None else moved.offset_ms)
            for reservation in reserved.held.values():
                if now_ms - reservation.prepared_ms >= STUCK_MS * timing.timeout_scale:
                    counts = counts_by_decider.setdefault(shard_map.group(reservation.decider), {})
                    counts[driver.group] = counts.get(driver.group, 0) + 1
    return counts_by_decider


def build_reservation_warnings(
    drivers: Iterable[GroupDriver], shard_map: ShardMap, timing: Timing
) -> list[str]:
    """Returns a warning for each group that holds up stuck reservations, because it has not yet decided their
    transactions."""
    stuck = count_stuck_reservations(drivers, shard_map, timing)
    warnings = []
    for decider in sorted(stuck)[:WARNINGS_MAX]:
        nodes = sorted(shard_map.nodes[node].name for _, node in shard_map.groups[decider].replicas)
        warnings.append(
            f"a transaction's reservation blocks data in {format_groups(sorted(stuck[decider])).lower()}, "
            f"and waits for group {decider} on {join_names(nodes)}; "
            "check that those nodes are up and connected, and see docs/runbook.md#quoratereservationstuck"
        )
    return warnings

"""Computes a placement's fault tolerance: how many nodes, hosts and zones may fail.

A group survives a failure if a majority of its voters is still up afterwards. The planner uses this measure
to choose between steps, command-line tools base their warnings on it, and ``status`` reports it. Hosts
without a zone count as one zone.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple


class Location(NamedTuple):
    """A voter's host and zone, and whether its node is up."""

    host: str
    zone: str
    is_up: bool = True


class Survival(NamedTuple):
    """A group's fault tolerance: how many more nodes, hosts or zones may fail in the worst case without
    costing its majority. A greater tuple is better."""

    nodes: int
    """How many more nodes may fail. Negative if the group has no majority now."""
    hosts: int
    zones: int


def compute_survival(voters: Sequence[Location]) -> Survival:
    """Returns how many more nodes, hosts or zones may fail, in the worst case, while a group with these
    voters keeps its majority."""
    up = [voter for voter in voters if voter.is_up]
    margin = len(up) - (len(voters) // 2 + 1)
    hosts, zones = [voter.host for voter in up], [voter.zone for voter in up]
    return Survival(
        margin, _count_tolerated_failures(hosts, margin), _count_tolerated_failures(zones, margin)
    )


def critical_zones(voters: Sequence[Location]) -> set[str]:
    """Returns the zones whose failure would leave a group with these voters without a majority."""
    margin = compute_survival(voters).nodes
    counts = Counter([voter.zone for voter in voters if voter.is_up])
    return {zone for zone, count in counts.items() if count > margin}


def best_survival(zone_by_host: Mapping[str, str], copies: int) -> Survival:
    """Returns how many failures of nodes, hosts and zones a group with ``copies`` voters survives, if the
    voters are on different hosts of ``zone_by_host`` and spread evenly over the zones."""
    hosts_in_zone: dict[str, int] = {}
    ranked: list[tuple[int, str, str]] = []
    for host, zone in zone_by_host.items():
        hosts_in_zone[zone] = hosts_in_zone.get(zone, 0) + 1
        ranked.append((hosts_in_zone[zone], zone, host))
    return compute_survival([Location(host, zone) for _, zone, host in sorted(ranked)[:copies]])


def _count_tolerated_failures(domains: Iterable[str], margin: int) -> int:
    """Returns how many failure domains (hosts or zones) may fail in the worst case, if the group can lose
    ``margin`` voters. ``domains`` lists each voter's domain."""
    failures = 0
    for voters in sorted(Counter(domains).values(), reverse=True):
        margin -= voters
        if margin < 0:
            break
        failures += 1
    return failures

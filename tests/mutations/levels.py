"""Planted bugs in clusters of mixed releases: a node is given what its release does not know."""

from __future__ import annotations

from quorate.primitives.host import requests
from quorate.shards.engine.balancing import balancer
from quorate.shards.replica.system import levels
from tests.mutations.registry import Patch, mutation, swap
from tests.mutations.suites import RELEASES

RULE = "nodes are given only what their releases know"


@mutation(
    "new-types-at-every-level",
    "Commands of new types are logged whatever the cluster's level.",
    rule=RULE,
    suites=RELEASES,
)
def _new_types_at_every_level(patch: Patch) -> None:
    swap(patch, requests, "check_level", lambda level, type, op, args: None)


@mutation(
    "balancer-ignores-the-level",
    "The balancer asks nodes for reports in clusters of the first level, too.",
    rule=RULE,
    suites=RELEASES,
)
def _balancer_ignores_the_level(patch: Patch) -> None:
    patch.setattr(balancer, "LEVEL_OF_CHANGES", levels.LEVEL_MIN)


@mutation(
    "level-raised-too-early",
    "The cluster's level is raised while nodes run a former release.",
    rule=RULE,
    suites=RELEASES,
)
def _level_raised_too_early(patch: Patch) -> None:
    swap(patch, levels, "find_upgrade_obstacle", lambda state, here, connected, level: "")

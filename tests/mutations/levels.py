"""Planted bugs in clusters of mixed releases: a node is given what its release does not know."""

from __future__ import annotations

from quorate.primitives.host import requests
from quorate.primitives.host.levels import Levels
from quorate.primitives.levels import LEVEL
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
    "entries-of-the-newest-level",
    "A leader stamps its entries with its release's level, not with the cluster's.",
    rule=RULE,
    suites=RELEASES,
)
def _entries_of_the_newest_level(patch: Patch) -> None:
    patch.setattr(Levels, "entry_level", property(lambda self: LEVEL))


@mutation(
    "level-raised-too-early",
    "The cluster's level is raised while nodes run the previous release.",
    rule=RULE,
    suites=RELEASES,
)
def _level_raised_too_early(patch: Patch) -> None:
    swap(patch, levels, "find_upgrade_obstacle", lambda state, here, connected, level: "")

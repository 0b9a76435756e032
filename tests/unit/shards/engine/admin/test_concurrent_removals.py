"""The check of a removal counts the removals that are under way, also those that arrive with it."""

from __future__ import annotations

import pytest

from quorate.primitives.wire.ids import SYSTEM_GROUP
from tests.unit.shards.engine.admin.administered_stage import Administered

pytestmark = pytest.mark.interpreted


def data_groups(stage: Administered) -> list[int]:
    return [int(group) for group in stage.leader.cluster.placements if group != SYSTEM_GROUP]


def test_one_node_stays() -> None:
    removals = [("member-remove", node, False) for node in (1, 2, 3)]
    assert Administered().together(*removals) == [True, True, False]


def test_one_group_stays() -> None:
    stage = Administered()
    *others, last = data_groups(stage)
    assert stage.together(("group-remove", -1, *others), ("group-remove", -1, last)) == [True, False]


def test_two_groups_are_not_merged_into_each_other() -> None:
    assert Administered().together(("group-remove", 1, 2), ("group-remove", 2, 1)) == [True, False]


def test_a_split_and_an_addition_create_a_group_each() -> None:
    stage = Administered()
    before = data_groups(stage)
    assert stage.together(("group-split", 1), ("group-add", 1)) == [True, True]
    assert len(data_groups(stage)) == len(before) + 2

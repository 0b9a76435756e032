"""With ``groups = "auto"``, the groups double as nodes join, but only while that harms nothing."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

import pytest

from quorate.primitives.levels import LEVEL
from quorate.primitives.wire.ids import SLOTS, SYSTEM_GROUP
from quorate.shards.replica.system.records import setting_record
from quorate.shards.replica.system.state import NodeState, Setting
from tests.unit.shards.engine.administered import Administered

GROW_AFTER_MS = 5000
LONG_MS = 45_000
"""Longer than that and the balancer's idle interval together."""


class Automatic(Administered):
    def __init__(self, founders=1):
        super().__init__(founders, groups=founders, replicas=founders, balanced=True)

    def settings_of(self, node):
        return replace(super().settings_of(node), grow_after_s=GROW_AFTER_MS / 1000)

    def enter(self, engine):
        self._founding = self._founding._replace(grows=True, level=LEVEL)
        super().enter(engine)

    @property
    def groups(self):
        return len(self.state.placements) - 1

    def forecast(self):
        return "".join(step for step in self.ask(1, "plan", True)["steps"] if "doubl" in step)

    def run_until_even(self, groups):
        self.run_until(lambda: self.groups == groups and Setting.SLOTS not in self.state.settings, 200_000)
        assert max(Counter(self.state.shard_map.owners).values()) <= SLOTS // groups + 1

    def back_up(self, ms):
        """Keeps a transfer of group 1 open."""
        for _ in range(ms // 500):
            for engine in self.up.values():
                if 1 in engine.groups and engine.groups[1].leads:
                    engine.snapshots.backups.ask(
                        self.clock.now_ms, engine.groups[1], 1, 0, lambda piece: None
                    )
            self.run(500)


def test_a_doubling_is_announced_stops_at_a_pause_and_is_logged():
    engines = Automatic()
    assert not engines.forecast()
    engines.ask(1, "pause", True)
    engines.join(2)
    engines.run(3000)
    reason = "2 nodes outnumber the groups, which double from 1 to 2"
    assert engines.forecast().startswith(f"{reason} in about")
    engines.run(LONG_MS)
    assert (engines.groups, engines.forecast()) == (1, reason)
    engines.ask(1, "pause", False)
    engines.run_until_even(2)
    assert engines.news.count(reason) == 1
    assert not engines.forecast()


def test_a_new_leader_finishes_a_doubling_of_which_only_a_part_was_logged():
    engines = Automatic(3)
    engines.log(setting_record(Setting.PAUSED, True))
    engines.log(setting_record(Setting.AUTO_GROUPS, 6))
    engines.create_group([1, 2, 3])
    leader = engines.leader_of(SYSTEM_GROUP).node
    engines.crash(leader, kept=True)
    engines.run(3000)
    engines.start(leader)
    engines.log(setting_record(Setting.PAUSED, None))
    engines.run_until_even(6)
    assert max(engines.state.shard_map.epochs) == 2, "a slot has moved twice"


def test_spares_do_not_count_and_neither_do_nodes_that_would_not_lead():
    engines = Automatic()
    engines.join(2, NodeState.SPARE)
    assert not engines.forecast()
    engines.join(3)
    assert engines.forecast()
    engines.log(setting_record(Setting.LEADERS, Setting.TOGETHER))
    assert not engines.forecast()


def test_a_doubling_waits_for_a_node_that_is_down():
    engines = Automatic(3)
    engines.join(4)
    engines.crash(4)
    engines.run(LONG_MS)
    assert engines.groups == 3
    assert "once n4 is restarted" in engines.forecast()


def test_a_doubling_does_not_wait_for_an_absent_node():
    engines = Automatic(3)
    engines.log(setting_record(Setting.COPY_AFTER, 5.0))
    engines.join(4)
    engines.join(5)
    engines.crash(3)
    engines.run_until_even(6)


def test_a_doubling_waits_for_a_client_that_cannot_follow_moves():
    engines = Automatic()
    engines.join(2)
    for _ in range(LONG_MS // 1000):
        engines.write(1)
        engines.run(1000)
    assert engines.groups == 1
    assert "clients that cannot follow slot moves" in engines.forecast()


def test_a_backup_delays_a_doubling_and_suspends_its_moves():
    engines = Automatic()
    engines.join(2)
    engines.back_up(LONG_MS)
    assert engines.groups == 1
    assert "once the backup" in engines.forecast()
    engines.run_until(lambda: engines.groups == 2)
    engines.back_up(5000)
    moves = engines.state.next_move
    engines.back_up(5000)
    assert engines.state.next_move == moves
    assert Setting.SLOTS in engines.state.settings
    engines.run_until_even(2)


@pytest.mark.parametrize("change", [("group-add", 1), ("group-split", 1), ("group-remove", -1, 1)])
def test_a_manual_change_of_groups_ends_auto(change):
    engines = Automatic(2)
    assert engines.ask(1, "cluster")["auto_groups"]
    engines.ask(1, *change)
    assert not engines.ask(1, "cluster")["auto_groups"]

"""A node that is much slower than the others is named and drained; a busy one is not."""

import pytest

from quorate.primitives.wire.ids import SYSTEM_GROUP
from quorate.shards.engine.balancing.delays import PERIODS, DelayMeter, Period, decode_delays
from quorate.shards.engine.balancing.preview import simulate_steps
from quorate.shards.engine.balancing.slow_nodes import FORGET_S, HOLD_S, find_slow, plan_drain
from quorate.shards.engine.balancing.steps import Observations
from quorate.shards.engine.health.drains import find_drain_problems
from quorate.shards.replica.system.drains import drained_nodes
from tests.unit.shards.engine.administered import Administered

WELL, STARVED, SLOW_DISK = Period(1, 10, 100), Period(1, 800, 80), Period(120, 10, 100)
HOSTS = {1: "a", 2: "b", 3: "c"}


class Sick(Administered):
    """A cluster in which a node runs for a tenth of the time, or its syncs take up to 200 ms."""

    starved = slow_disk = 0

    def turn(self, number):
        engine, now_ms = self.up[number], self.clock.now_ms
        if number == self.starved and now_ms % 300 >= 30:
            return
        if number != self.slow_disk:
            super().turn(number)
            return
        while self.syncs and self.syncs[0][0] <= now_ms:
            self.disks[number].sync(self.disks[number].written)
            engine.sync_done(self.syncs.pop(0)[1])
        engine.probe_disk(1000)
        effects = engine.round()
        self.wakes_ms[number] = now_ms + min(50, effects.wake_in_ms)
        for other, sections in effects.peers.items():
            self.up[other].peer_sections(number, b"".join(data for _, data in sections))
        if effects.sync_round is not None:
            self.syncs.append((now_ms + 150, effects.sync_round))


def sick_leader_of_group_0(fault):
    engines = Sick(3, groups=3, balanced=True)
    engines.syncs = []
    engines.ask(1, "upgrade")
    node = engines.leader_of(SYSTEM_GROUP).node
    setattr(engines, fault, node)
    return engines, node


@pytest.mark.parametrize(("fault", "cause"), [("starved", "it waits for a CPU"), ("slow_disk", "its disk")])
def test_a_slow_leader_of_group_0_is_named_and_drained_within_a_minute(fault, cause):
    engines, node = sick_leader_of_group_0(fault)
    engines.run_until(lambda: node in drained_nodes(engines.state) and not engines.leading(node), ms=50_000)
    engines.run(7000)
    (reason,) = find_drain_problems(engines.ask(2, "cluster"))
    assert reason.text.startswith(f"n{node} is slow: {cause}")


def test_a_repaired_node_is_not_drained_again_for_its_old_delays():
    engines, node = sick_leader_of_group_0("starved")
    engines.run_until(lambda: node in drained_nodes(engines.state) and not engines.leading(node), ms=50_000)
    engines.run(7000)
    engines.starved = 0
    engines.ask(2, "member-undrain", node)
    engines.run(40_000)
    assert not drained_nodes(engines.state)


def test_a_paused_balancer_only_shows_the_drain():
    engines, node = sick_leader_of_group_0("starved")
    engines.ask(2, "pause", True)
    engines.run(40_000)
    assert not drained_nodes(engines.state)
    assert engines.ask(2, "plan", False)["steps"][0].startswith(f"n{node} is drained of its leaderships")


@pytest.mark.parametrize(
    "periods",
    [
        pytest.param([STARVED] * 3, id="all starved"),
        pytest.param([SLOW_DISK, SLOW_DISK, WELL], id="most disks slow"),
        pytest.param(
            [Period(1, 800, 160), Period(1, 40, 10), Period(1, 40, 10)], id="busiest on shared CPUs"
        ),
        pytest.param([Period(1, 500, 500), WELL, WELL], id="busy at its CPU limit"),
        pytest.param([STARVED, WELL], id="a report is missing"),
    ],
)
def test_no_node_is_slow_unless_the_others_would_do_better(periods):
    assert not find_slow(HOSTS, {node: [period] * PERIODS for node, period in enumerate(periods, 1)})


def test_a_short_spell_does_not_count():
    assert not find_slow(HOSTS, {1: [WELL] * 2 + [STARVED] * 4, 2: [WELL], 3: [WELL]})


def test_long_rounds_count_against_neither_disk_nor_cpu():
    class Busy:
        def queued_ms(self):
            return 0

        def cpu_ms(self):
            return now_ms

    now_ms, reports = 0, []
    meter = DelayMeter(0, Busy(), lambda _, report: reports.append(report))
    while not reports:
        meter.on_sync_requested(now_ms, now_ms)
        now_ms += 200
        meter.on_synced(now_ms, now_ms)
        meter.tick(now_ms, now_ms - 150)
    assert decode_delays(reports[0]) == [Period(0, 0, 1000)]


def test_one_host_is_drained_at_a_time_and_for_longer_each_time():
    state = Administered(5).state

    def drained_after(calm_s, *slow):
        nonlocal state
        seen = Observations({}, None, {}, slow=dict.fromkeys(slow, "why"), calm_s=calm_s)
        state = simulate_steps(state, plan_drain(state, seen))
        return list(drained_nodes(state))

    for calm_s, hold_s in ((0, HOLD_S), (0, 2 * HOLD_S), (FORGET_S, HOLD_S)):
        assert drained_after(calm_s, 2, 3) == [2]
        assert drained_after(hold_s - 1, 3) == [2]
        assert drained_after(hold_s) == []

"""A node that was away is ready once it has what it missed, whatever is written meanwhile."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quorate.primitives.levels import LEVEL
from quorate.primitives.wire.ids import NodeId
from quorate.shards.engine.engine import Engine
from quorate.shards.engine.health.readiness import is_ready
from quorate.shards.frontends.monitoring.health import run_engine_checks
from quorate.shards.replica.interfaces.settings import EngineSettings
from quorate.shards.replica.system.orderings import NOPAXOS, RAFT
from tests.helpers.stepped_engines import GROUP, SETTINGS, Engines

SLOW = NodeId(3)
STEPS_MAX = 600


class SlowNode(Engines):
    """Logs stay whole, and node 3 receives a few entries at a time."""

    def __init__(self, ordering: str) -> None:
        self._ordering = ordering
        self.is_slow = False
        super().__init__()

    def settings_of(self, node: NodeId) -> EngineSettings:
        raft = replace(SETTINGS.raft, append_bytes_max=300, inflight_messages_max=1)
        return replace(SETTINGS, log_tail_entries=10_000, raft=raft)

    def enter(self, engine: Engine) -> None:
        engine.form(self._founding._replace(level=LEVEL, ordering=self._ordering))

    def turn(self, number: int) -> None:
        if number != SLOW or not self.is_slow or self.clock.now_ms % 20 == 0:
            super().turn(number)

    @property
    def is_ready(self) -> bool:
        return is_ready(run_engine_checks(self.up[SLOW]))


def leave(engines: SlowNode, absence: str) -> None:
    engine = engines.up[SLOW]
    if absence == "restart":
        engines.crash(SLOW)
        return
    for other in (1, 2):
        engines.lost_sections |= {(SLOW, NodeId(other)), (NodeId(other), SLOW)}
        engines.up[NodeId(other)].peer_down(SLOW)
        engine.peer_down(NodeId(other))


def come_back(engines: SlowNode, absence: str) -> None:
    engines.is_slow = True
    if absence == "restart":
        engines.start(SLOW)
        return
    engines.lost_sections.clear()
    for other in (1, 2):
        engines.reconnect(SLOW, other)


@pytest.mark.parametrize("ordering", [RAFT, NOPAXOS])
@pytest.mark.parametrize("absence", ["restart", "partition"])
@pytest.mark.parametrize("missed", [0, 100])
def test_a_node_is_ready_from_when_it_has_applied_what_it_missed(
    ordering: str, absence: str, missed: int
) -> None:
    """A node that missed entries returns under load. The other returns to an idle group."""
    engines = SlowNode(ordering)
    leave(engines, absence)
    engines.run(2500)
    engines.write(missed)
    committed = engines.leader.groups[GROUP].replica.commit
    come_back(engines, absence)
    engine, said = engines.up[SLOW], set()
    for _ in range(STEPS_MAX):
        if engines.is_ready:
            break
        said |= {check.problem for check in run_engine_checks(engine)}
        engines.write(1) if missed else engines.run(5)
    assert engines.is_ready
    assert engine.groups[GROUP].replica.applied >= committed
    assert not engine.snapshots.receiver.installed
    assert not missed or f"catching up in group {GROUP}" in said
    for _ in range(50):
        engines.write(1)
        assert engines.is_ready


@pytest.mark.parametrize(
    ("down", "was_ready", "stays_ready"),
    [((4, 5), True, True), ((4, 5), False, False), ((2, 4, 5), True, False), ((2, 3, 4, 5), True, False)],
    ids=["a survivor", "a restarted node", "a minority", "a lone node"],
)
def test_groups_without_a_quorum_leave_only_survivors_in_the_majority_ready(
    down: tuple[int, ...], was_ready: bool, stays_ready: bool
) -> None:
    engines = Engines(nodes=range(1, 6), groups=5)
    engines.run(2500)
    for node in down:
        engines.crash(NodeId(node))
    engines.run(5000)
    found = run_engine_checks(engines.up[NodeId(1)], was_ready=was_ready)
    assert [check.name for check in found if check.problem] == ["groups"]
    assert is_ready(found) == stays_ready

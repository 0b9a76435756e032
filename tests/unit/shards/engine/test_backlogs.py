"""A replica that catches up leaves its node time for everything else."""

from __future__ import annotations

from quorate.primitives.wire.ids import NodeId
from quorate.shards.replica.interfaces.settings import EngineSettings
from tests.helpers.stepped_engines import GROUP, Engines


class Counted(Engines):
    """Counts the entries that a node applies in one round."""

    most = 0

    def settings_of(self, node: NodeId) -> EngineSettings:
        return EngineSettings(apply_bytes=1000)

    def turn(self, number: int) -> None:
        before = self.up[NodeId(number)].counts.entries
        super().turn(number)
        self.most = max(self.most, self.up[NodeId(number)].counts.entries - before)


def test_a_long_backlog_is_applied_in_parts() -> None:
    engines = Counted()
    engines.crash(3, kept=True)
    engines.write(200)
    engines.most = 0
    engines.start(3)
    engines.run(3000)
    applied = {engine.groups[GROUP].applying.applied for engine in engines.up.values()}
    assert len(applied) == 1
    assert 0 < engines.most <= 12

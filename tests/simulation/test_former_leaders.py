"""A former leader that was frozen during an election and still considers itself the leader.

The scenario is scripted. The leader's node freezes, cut off from its peers. One client now reaches only this
node, and keeps sending to it. Meanwhile the others elect a leader and serve another client. Then the node
resumes: it finds the client's frames in its inbox, and has not heard of its successor.
"""

from __future__ import annotations

from typing import Final

import pytest

from quorate.bench.verify.workloads.lock import HELD
from quorate.primitives.wire.ids import NodeId
from tests.mutations.bugs import plant
from tests.simulation.cut_off_leader import GROUP, TIMEOUT_MS, Stage

KEEPALIVE_MS: Final = TIMEOUT_MS // 3 + TIMEOUT_MS // 12
"""The time within which a client sends a keepalive in any case."""
SEEDS: Final = 3
"""Seeds for delays and election timeouts. The scenario is the same for all."""


def holders(number: int) -> int:
    """How many clients consider themselves the holder when the second one is granted the lock. The new leader
    has expired the first one's lease, while its keepalive lay in the former leader's inbox."""
    stage = Stage(number)
    kept = stage.outcome(stage.begin(stage.inside, stage.inside.lock("guard").acquire()))
    stage.stand_still()
    waiting = stage.begin(stage.outside, stage.outside.lock("guard").acquire())
    stage.run(KEEPALIVE_MS)
    assert kept.state in HELD, "its lease was to last until the former leader goes on"
    assert not waiting.is_done
    stage.go_on()
    granted = stage.outcome(waiting)
    found = [kept, granted]
    believing = sum(one.state in HELD for one in found)
    assert granted.token > kept.token
    stage.heal()
    return believing


def counts(number: int) -> tuple[int, int]:
    """A counter's value as the new leader returned it to the second client, and then as the first client
    reads it from the former leader."""
    stage = Stage(number)
    stage.outcome(stage.begin(stage.inside, stage.inside.counter("count").increment()))
    stage.stand_still()
    returned = stage.outcome(stage.begin(stage.outside, stage.outside.counter("count").increment()))
    asking = stage.begin(stage.inside, stage.inside.counter("count").get())
    stage.run(100)
    stage.go_on()
    stage.run(1000)
    stage.heal()
    return returned, stage.outcome(asking)


@pytest.mark.parametrize("number", range(SEEDS))
def test_a_former_leader_confirms_no_lease_beyond_its_expiry(number: int) -> None:
    assert holders(number) == 1


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
@pytest.mark.parametrize("number", range(SEEDS))
def test_planted_lease_confirmation_by_a_former_leader_is_noticed(
    monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    plant(monkeypatch, "renewal-by-a-stale-leader")
    assert holders(number) == 2


@pytest.mark.parametrize("number", range(SEEDS))
def test_a_session_expires_that_a_new_leader_applies_after_its_election(number: int) -> None:
    stage = Stage(number)

    def sessions(node: NodeId) -> int:
        return len(list(stage.cluster.up[node].engine.groups[GROUP].applier.sessions))

    stage.begin(stage.inside, stage.inside.counter("count").increment())
    stage.until(lambda: sessions(stage.former) == 1)
    stage.inside.die()
    stage.stand_still()
    (successor,) = set(stage.leaders()) - {stage.former}
    assert sessions(successor) == 0, "the registration was to be applied after the election"
    stage.until(lambda: sessions(successor) == 1)
    stage.until(lambda: sessions(successor) == 0)


def test_a_leader_forgets_the_lease_of_a_session_that_its_client_closed() -> None:
    stage = Stage(0)
    driver = stage.cluster.up[stage.former].engine.groups[GROUP]
    stage.outcome(stage.begin(stage.inside, stage.inside.counter("count").increment()))
    ((number, _, _),) = driver.applier.sessions
    stage.inside.close()
    stage.until(lambda: not driver.applier.sessions)
    stage.until(lambda: driver.leases.due_ms is None)
    assert driver.leads and not driver.leases.is_expiring(number)


@pytest.mark.parametrize("number", range(SEEDS))
def test_a_former_leader_serves_no_outdated_read(number: int) -> None:
    assert counts(number) == (2, 2)


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
@pytest.mark.parametrize("number", range(SEEDS))
def test_planted_reads_without_a_quorum_round_are_noticed(
    monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    plant(monkeypatch, "readindex-without-a-quorum")
    assert counts(number) == (2, 1)

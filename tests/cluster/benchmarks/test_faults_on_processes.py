"""A short episode of faults on real nodes in namespaces; the long ones are ``quorate.bench.processes``."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.bench.verify.processes.client import RUNNABLE
from quorate.bench.verify.processes.episode import Plan, play
from quorate.bench.verify.processes.faults import REGISTRY
from quorate.bench.verify.processes.network import CannotRun, Network, create_network
from quorate.bench.verify.processes.planning import FAULT_NAMES
from quorate.bench.verify.processes.report import Run, page
from tests.helpers.waiting import GUARD_S

pytestmark = [pytest.mark.cluster, pytest.mark.long("faults")]
NAMES = ("n1", "n2", "n3")
FAULTS = ("halves", "kill-minority", "disk-full", "one-way", "loss", "freeze")
LONGEST = 2.0
"""Of a fault, in seconds."""
PAUSE = 0.3
"""Between the calls of a caller, in seconds. The long episodes call five times as often."""


@pytest.fixture(scope="module")
def network() -> Iterator[Network]:
    try:
        with create_network(NAMES) as made:
            yield made
    except CannotRun as error:
        pytest.skip(str(error))


def test_histories_are_valid_under_faults_and_work_goes_on_after_healing(
    network: Network, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorate.bench.verify.processes.episode.PROGRESS_SECONDS", GUARD_S)
    assert set(FAULTS) <= set(FAULT_NAMES)
    kinds = [REGISTRY[name] for name in FAULTS]
    plan = Plan(1, "short", len(NAMES), kinds, RUNNABLE, 20.0, LONGEST, pause=PAUSE)
    outcome = play(plan, network, tmp_path)
    assert outcome.problems == []
    assert {one.name for one in outcome.faults} == set(FAULTS)
    found = {name: verdict["verdict"] for name, verdict in outcome.verdicts.items()}
    assert found == dict.fromkeys(RUNNABLE, "valid")
    assert any(sample["writes"] for sample in outcome.samples if sample["at"] > outcome.faults[0].begin)
    assert outcome.progress_seconds is not None, "writes work everywhere after healing"
    run = Run.begin(seed=1, minutes=1.0)
    run.outcomes.append(outcome)
    assert str(tmp_path) not in page(run)

"""A state machine that is not deterministic, in simulated clusters; and a planted bug.

Each acknowledged call must count once, with the result that its caller got. So must each timer that is not
cancelled, and the end of each session that holds something. The test ends sessions while calls are in flight,
so that their effects become stale.

This command runs the 300 seeds of ``make test-long PART=seeds``, on all three back ends. It prints the
numbers of failovers, moves, snapshots and stale effects::

    QUORATE_TEST_TIMES=3 make test ARGS="-s tests/simulation/test_dice_world.py -k through_failovers"
"""

from collections import Counter

import pytest

from quorate.bench.verify.workloads import dice
from quorate.bench.verify.world.run import World
from quorate.primitives.host.effects.applying import EffectsApplier
from quorate.primitives.wire.ids import SYSTEM_GROUP
from tests.helpers.chance import TIMES
from tests.mutations.bugs import planted
from tests.mutations.suites import DICE, run_dice
from tests.simulation.noticing import first_violation

pytestmark = pytest.mark.interpreted
SEEDS = {"raft": range(50), "nopaxos": range(50, 75), "postgres": range(75, 100)}
"""Each further multiple of ``TIMES`` adds as many, from the next hundred."""
USUAL = ("acknowledged", "ring", "cancelled timers", "session_ended", "events", "refusals", "discarded runs")


class Figures:
    """Runs seeds, and counts what happens in them."""

    def __init__(self, patch):
        self.counts = Counter()
        self._stale, self._epochs = set(), set()
        is_stale = EffectsApplier.is_stale

        def noting(effects, instance, expected):
            self._epochs.add(effects._owned_epochs[instance.key[0]])
            if found := is_stale(effects, instance, expected):
                self._stale.add(expected)  # Each replica finds the same.
            return found

        patch.setattr(EffectsApplier, "is_stale", noting)

    def run(self, backend, seed):
        self._stale.clear()
        self._epochs.clear()
        try:
            world = run_dice(backend, seed)
        except BaseException as error:
            error.add_note(f"in run_dice({backend!r}, {seed})")
            raise
        self.counts += world.workloads[0].counts + count_recoveries(world)
        self.counts.update({"seeds": 1, "stale": len(self._stale), "moves": len(self._epochs) - 1})


def count_recoveries(world: World) -> Counter:
    cluster = world.cluster
    if world.setting.backend == "postgres":  # The first process takes over from nobody.
        return Counter(failovers=cluster.events["takeovers"] - 1, snapshots=cluster.events["copies"])
    groups = [checks for group, checks in cluster.ledgers.groups.items() if group != SYSTEM_GROUP]
    return Counter(failovers=sum(len(one.leaders) - 1 for one in groups), snapshots=cluster.installed)


def check_seeds(backend, seeds, patch, demanded):
    figures = Figures(patch)
    for seed in seeds:
        figures.run(backend, seed)
    print(backend, dict(sorted(figures.counts.items())))
    assert [what for what in demanded if not figures.counts[what]] == []


@pytest.mark.parametrize("backend", DICE)
def test_calls_and_timers_count_once_although_each_run_differs(backend, monkeypatch):
    check_seeds(backend, SEEDS[backend][:3], monkeypatch, USUAL)


@pytest.mark.long("seeds")
@pytest.mark.parametrize("backend", DICE)
@pytest.mark.parametrize("first", range(0, 100 * TIMES, 100))
def test_calls_and_timers_count_once_through_failovers_moves_and_snapshots(first, backend, monkeypatch):
    demanded = (*USUAL, "stale", "failovers", "snapshots", *["moves"] * (backend != "postgres"))
    check_seeds(backend, [first + seed for seed in SEEDS[backend]], monkeypatch, demanded)


@pytest.mark.long("seeds")
@pytest.mark.parametrize("backend", DICE)
def test_effects_that_the_log_has_in_parts_count_whole_and_once(backend, monkeypatch):
    monkeypatch.setattr(dice, "LOAD_TURNS", 20)
    check_seeds(backend, SEEDS[backend][: 2 * TIMES], monkeypatch, ("load", "unload"))


def test_a_seed_repeats_although_its_class_is_not_deterministic():
    assert run_dice("raft", 1).trace.digest() == run_dice("raft", 1).trace.digest()


@pytest.mark.long("planted-bugs")
@pytest.mark.parametrize("backend", DICE)
def test_planted_replicas_that_ignore_the_stamp_are_noticed(backend):
    with planted("stamp-unchecked"):
        assert first_violation(lambda seed: run_dice(backend, seed), SEEDS[backend], saying="dice: ")

"""Transactions across groups in simulated clusters; and planted bugs."""

from collections import Counter
from dataclasses import replace

import pytest

from quorate.bench.verify.world.run import run_seed
from quorate.bench.verify.world.setting import Setting
from quorate.bench.verify.world.target import Fault
from tests.helpers.chance import TIMES
from tests.mutations.bugs import planted
from tests.mutations.suites import SUITES, run_paused_bank
from tests.simulation.noticing import first_violation

BANK = Setting(workloads=("bank",), fault_ms=4000, faults=("client", "crash", "isolate", "transfer_storm"))
SETTINGS = {
    "moves": replace(BANK, groups=1, faults=("client", "crash", "move", "new_group", "merge")),
    "raft": BANK,
    "hung disk": replace(BANK, faults=("client", "hung_disk")),
    "nopaxos": replace(BANK, backend="nopaxos"),
    "postgres": replace(BANK, backend="postgres", nodes=2, replicas=1, faults=("client", "depose", "outage")),
}


@pytest.mark.long("seeds", but_first=True)
@pytest.mark.parametrize("name", SETTINGS)
def test_the_bank_is_strictly_serializable_under_faults(name):
    counts = Counter()
    for seed in range(2 * TIMES):
        counts += run_seed(seed, SETTINGS[name]).workloads[0].counts
    assert all(counts[what] for what in ("transfer", "fenced transfer", "audit", "refused", "unknown"))
    assert counts["atomic transfer"] and any(what.startswith("claim") for what in counts)


@pytest.mark.parametrize("audit", ["backup", "get_many"])
def test_the_bank_audits_reads_of_one_moment(audit):
    setting = replace(BANK, faults=(), fault_ms=3000)
    assert any(run_seed(seed, setting).workloads[0].counts[audit] for seed in range(10))


@pytest.mark.parametrize("session_ms", [1000, 10_000])
def test_nodes_end_the_transactions_of_paused_clients(session_ms):
    for seed in range(TIMES):
        assert run_paused_bank(session_ms, seed).workloads[0].counts["transfer"]


@pytest.mark.long("seeds")
@pytest.mark.parametrize("how", ["die", "pause"])
def test_a_lost_client_of_many_tasks_delays_other_calls_by_at_most_five_seconds(how):
    """A paused client keeps its connections, like one whose host is gone. It dies before the healing."""
    setting = replace(BANK, replicas=1, clients=2, callers=6, fault_ms=7000, sessions_ms=(10_000,))
    faults = {1700: how, setting.fault_ms - 1: "die"} if how == "pause" else {1700: how}
    plan = tuple(
        Fault(at, "client", 0, {"pick": 0, "how": one, "length_ms": 9000}) for at, one in faults.items()
    )
    waits_ms = []
    for seed in range(3 * TIMES):
        calls = run_seed(seed, setting, plan=plan).workloads[0].calls
        waits_ms.append(max(call.ended_ms - call.begun_ms for call in calls if call.ended_ms))
    assert 2000 < max(waits_ms) <= 5000, waits_ms


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
@pytest.mark.parametrize(
    ("bug", "said"),
    [
        ("absent-key-unchecked", "write skew"),
        ("range-unchecked", "write skew"),
        ("writer-passes-readers", "steps failed"),
        ("creation-passes-readers", "steps failed"),
        ("torn-view-returned", "no serial order"),
        ("backup-of-several-moments", "not one moment"),
        ("pages-of-get-many-unchecked", "get_many"),
        ("no-floor", "bank: "),
        ("early-forget", "bank: "),
        ("read-ignores-reservation", "no serial order"),
        ("finish-needs-its-session", "steps failed"),
        ("reserved-entry-expires", "steps failed"),
        ("cleanup-ignores-reservation", "steps failed"),
        ("timers-return-after-finish", "no receipt"),
        ("timers-stay-parked", "parked timer is left"),
        ("decisions-stay", "every transaction ends"),
        ("refused-prepare-ignored", "bank: "),
        ("one-entry-ignores-reservation", "steps failed"),
        ("one-entry-ignores-move", "bank: "),
        ("first-read-unchecked", "no serial order"),
    ],
)
def test_planted_bugs_across_groups_are_noticed(bug, said):
    with planted(bug) as found:
        assert first_violation(SUITES[found.suites[0]].run, range(40), saying=said)

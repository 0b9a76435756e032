"""Transactions over several types under faults, judged by the checker; and planted bugs."""

from __future__ import annotations

from collections import Counter

import pytest

from quorate.bench.verify.workloads.transactions import TransactionWorkload
from quorate.bench.verify.world.outcomes import check_history, judge, play
from quorate.bench.verify.world.run import World
from quorate.bench.verify.world.setting import Setting
from quorate.primitives.host.commands import Commands
from quorate.primitives.host.partitions.catalog import CatalogOp
from quorate.primitives.wire.records import Command, Type
from tests.helpers.chance import TIMES
from tests.mutations.bugs import plant
from tests.simulation.noticing import first_violation

ROUGH = Setting(
    workloads=("transactions",),
    callers=3,
    fault_ms=4000,
    faults=("move", "crash", "isolate", "transfer_storm", "weather", "client"),
)
CALM = Setting(workloads=("transactions",), groups=1, callers=3, fault_ms=2000, faults=())
WANTED = (
    "leader changes",
    "snapshots",
    "applied after a move",
    "repeated",
    "transact",
    "read",
    "single",
    "failed after a change",
    "taken",
    "events",
)


def counted(seed: int, setting: Setting) -> Counter[str]:
    """Runs a seed, which must be valid, and counts what happened to its transactions."""
    apply = Commands.apply
    moved, repeated = set(), set()

    def counting(self: Commands, command: Command) -> bytes | None:
        if command.type == Type.CATALOG and command.op == CatalogOp.TRANSACT:
            session = self._sessions.find_for_client(command.slot, command.session_id, command.number)
            dedup = None if session is None else session.dedups.get(command.slot)
            if dedup is not None and self._epochs.get(command.slot) == command.epoch:
                if command.sequence <= dedup.last:
                    repeated.add(command.body)
                elif command.slot not in self._original_epochs:
                    moved.add(command.body)
        return apply(self, command)

    lines: list[str] = []
    world = World(seed, setting, history=lines.append)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Commands, "apply", counting)
        world.run()
    verdicts, violation = check_history(lines)
    assert violation is None
    (workload,) = world.workloads
    assert isinstance(workload, TransactionWorkload)
    ledgers = [ledger for group, ledger in world.cluster.ledgers.groups.items() if group]
    return (
        workload.counts
        + verdicts
        + Counter(
            {
                "leader changes": sum(max(0, len(ledger.leaders) - 1) for ledger in ledgers),
                "snapshots": world.cluster.installed,
                "applied after a move": len(moved),
                "repeated": len(repeated),
            }
        )
    )


@pytest.mark.interpreted
def test_transactions_are_linearizable_under_faults() -> None:
    counts: Counter[str] = Counter()
    for seed in range(2, 12):
        counts += counted(seed, ROUGH)
        if all(counts[what] for what in ("valid", "transact", "leader changes", "repeated")):
            return
    pytest.fail(f"the runs lack a kind of event: {counts}")


@pytest.mark.long("seeds")
@pytest.mark.interpreted
def test_transactions_are_linearizable_across_leaders_moves_snapshots_and_repetitions() -> None:
    counts: Counter[str] = Counter()
    for seed in range(3, 23):
        counts += counted(seed, ROUGH)
        if seed > TIMES and all(counts[what] for what in (*WANTED, "valid")):
            return
    pytest.fail(f"the runs lack one of {WANTED}: {counts}")


@pytest.mark.long("planted-bugs")
@pytest.mark.interpreted
@pytest.mark.parametrize(
    ("bug", "said"),
    [
        ("failed-transaction-not-undone", "fits nowhere"),
        ("failed-transaction-sends-events", "a watch got"),
        ("step-reads-the-former-state", "fits nowhere"),
    ],
)
def test_planted_bugs_in_transactions_are_noticed(
    bug: str, said: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    plant(monkeypatch, bug)
    assert first_violation(lambda seed: judge(seed, CALM), range(1, 11), saying=said)


def test_a_primitive_that_lies_together_is_not_taken_for_another_workloads_of_its_name() -> None:
    """Both workloads have a set called "tags"."""
    outcome = play(1, Setting(workloads=("set", "transactions"), faults=(), fault_ms=500))
    assert outcome.violation is None

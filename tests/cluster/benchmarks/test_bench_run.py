"""``quorate bench run`` on real nodes, for a moment, and every load that it can ask for."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest
import trio

from quorate.bench.load.runs.choices import pair_chooser
from quorate.bench.load.runs.loader import MODULE, WORKLOADS, measure
from quorate.bench.load.runs.operations import ENTRIES, make_operation, open_accounts, open_entries, prepare
from quorate.bench.load.runs.quorate_subject import QUORATE, QUORATE_EMBEDDED, Embedded
from quorate.bench.load.runs.recording import INTERRUPTED_WARNING, LoaderArguments, key_names
from quorate.bench.load.runs.results import Load, Shape, read_run
from quorate.bench.load.runs.runner import CostObserver, LoadInterrupted, run_load
from quorate.bench.load.runs.scenarios import run_fanout
from quorate.router.client.client import connect
from quorate.testing import Node
from tests.helpers.devprocess import environment, quorate
from tests.helpers.waiting import GUARD_S

pytestmark = [pytest.mark.cluster, pytest.mark.long("laboratory")]

NOT_HERE = {"fanout", "recovery"}
"""Workloads that have tests of their own below."""


def asked(node: Node, workload: str, rate: float | None = None) -> LoaderArguments:
    shape = Shape(workload=workload, callers=4, keys=20, rate=rate)
    return LoaderArguments(target=node.url, shape=shape, seconds=0.3, warm_up=0.05)


@pytest.mark.parametrize("workload", [name for name in WORKLOADS if name not in NOT_HERE])
async def test_every_load_is_answered_without_an_error(node: Node, workload: str) -> None:
    begun: list[None] = []
    load = await measure(asked(node, workload), lambda: begun.append(None))
    assert load.operations > 0
    assert load.errors == 0
    assert begun == [None]


@pytest.mark.parametrize("workload", ["transfer", "transfer-pinned"])
async def test_each_of_many_conflicting_transfers_takes_effect_once(node: Node, workload: str) -> None:
    shape = Shape(workload=workload, callers=12, keys=4)
    expected = dict.fromkeys(key_names(shape.keys), 0)
    async with connect(node.url) as client:
        with trio.fail_after(GUARD_S):
            await prepare(client, shape)
            async with trio.open_nursery() as nursery:
                for caller in range(shape.callers):
                    payer, payee = pair_chooser(shape, caller)()
                    expected[payer] -= 1
                    expected[payee] += 1
                    nursery.start_soon(make_operation(client, node.url, shape, caller))
        assert any(expected.values())
        assert await open_accounts(client, shape).get_many(expected) == expected


async def test_with_many_groups_each_has_a_partition(node: Node) -> None:
    shape = Shape(workload="write", callers=1, groups=64, keys=500)
    name = f"{ENTRIES}-64"
    async with connect(node.url) as client:
        with trio.fail_after(GUARD_S):
            await prepare(client, shape)
        assert [one.partitions async for one in client.primitives(name)] == [64]
        assert await open_entries(client, shape).size() == 500


async def test_at_a_rate_every_due_call_is_made(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorate.bench.load.runs.recording.LATE_SECONDS", GUARD_S)
    load = await measure(asked(node, "mixed", rate=100.0), lambda: None)
    assert load.operations == 30
    assert load.seconds >= 0.29


async def test_every_change_reaches_every_watcher_once(node: Node) -> None:
    shape = Shape(workload="fanout", callers=2, watchers=30)
    arguments = LoaderArguments(target=node.url, shape=shape, seconds=0.3, warm_up=0.05)
    load = await run_fanout(arguments, lambda: None)
    assert load.operations > 0
    assert load.operations == pytest.approx(30 * load.extra["writes_per_s"] * load.seconds)


def test_a_run_with_a_killed_node_keeps_its_results(tmp_path: Path) -> None:
    file = tmp_path / "run.json"
    done = quorate(
        "bench",
        "run",
        "--subjects",
        "quorate",
        "--workloads",
        "write,recovery",
        "--callers",
        "4",
        "--groups",
        "2",
        "--seconds",
        "1s",
        "--warm-up",
        "100ms",
        "--output",
        str(file),
        "--data",
        str(tmp_path),
        timeout=2 * GUARD_S,
    )
    assert done.returncode == 0, done.stderr
    assert f"quorate: the results are in {file}" in done.stderr
    assert "write" in done.stdout
    found = read_run(file)
    assert found.failed == []
    assert found.command.startswith("quorate bench run --subjects quorate --workloads write,recovery")
    assert [one.name for one in found.subjects] == ["quorate"]
    write, recovery = found.measurements
    assert write.shape == Shape(workload="write", callers=4, groups=2)
    assert (write.load.errors, recovery.load.errors) == (0, 0)
    assert write.load.operations > 0
    assert write.cost is not None
    assert write.cost.cpu_seconds > 0
    assert [megabytes > 20 for megabytes in write.cost.resident_mb] == [True] * 3
    assert write.cost.syncs is not None
    assert write.cost.syncs > write.load.operations / 8, "four share a sync, which two nodes have to do"
    assert write.cost.written_bytes is not None
    assert write.cost.written_bytes > 128 * write.load.operations
    assert recovery.cost is None
    assert recovery.load.extra["gap_s"] > 0
    assert recovery.load.extra["serving_s"] > 0
    assert [entry.name for entry in tmp_path.iterdir()] == [file.name], "clusters leave nothing behind"


async def test_the_same_load_runs_on_a_node_within_the_process(tmp_path: Path) -> None:
    cluster = QUORATE_EMBEDDED.start(tmp_path, 3, 2)
    for workload in ("write", "read"):
        shape = Shape(workload=workload, callers=4, groups=2, keys=20)
        command = QUORATE_EMBEDDED.load(cluster, shape, 0.2, 0.05)
        done = await trio.run_process(command, capture_stdout=True, env=environment())
        assert msgspec.json.decode(done.stdout.splitlines()[-1], type=Load).operations > 0


def test_a_cluster_that_does_not_start_says_why(tmp_path: Path) -> None:
    (tmp_path / "data").write_text("in the way")
    with pytest.raises(RuntimeError, match=r"quorate dev ended instead of serving: quorate: .*data"):
        QUORATE.start(tmp_path, 1, 2)


def test_leaders_count_as_spread_if_no_node_has_every_group(tmp_path: Path, capsys, monkeypatch) -> None:
    monkeypatch.setattr("quorate.bench.load.runs.quorate_subject.SETTLE_SECONDS", GUARD_S)
    QUORATE.start(tmp_path, 5, 5).stop()
    assert "not spread" not in capsys.readouterr().err


async def test_recovery_without_matching_processes_is_refused(node: Node) -> None:
    wrong = LoaderArguments(
        target=node.url, shape=Shape(workload="recovery", callers=1), seconds=0.1, warm_up=0.0, pids=(1, 2)
    )
    refused = pytest.raises(ValueError, match="recovery needs --pids, one for each of 1 nodes, not 2")
    with refused, trio.fail_after(GUARD_S):
        await measure(wrong, lambda: None)


@pytest.mark.parametrize("processes", [1, 2])
def test_an_interrupted_load_has_the_results_of_all_its_processes(node: Node, processes: int) -> None:
    def interrupt(line: str) -> None:
        if "p99" in line and not lines:
            lines.append(line)
            raise KeyboardInterrupt

    lines: list[str] = []
    shape = Shape(workload="mixed", callers=16, keys=20, read_share=0.5, processes=processes)
    command = LoaderArguments(target=node.url, shape=shape, seconds=GUARD_S, warm_up=0.05).command(MODULE)
    with pytest.raises(KeyboardInterrupt) as raised:
        run_load(command, GUARD_S, CostObserver(Embedded(node.url)), [], interrupt)
    assert isinstance(raised.value, LoadInterrupted)
    load = raised.value.load
    assert INTERRUPTED_WARNING in load.warnings
    assert load.operations == sum(second.operations for second in load.series)
    assert load.operations == load.kinds["read"].operations + load.kinds["write"].operations

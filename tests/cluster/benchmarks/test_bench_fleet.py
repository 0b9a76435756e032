"""Fleets of clients and of lock holders on real servers."""

from __future__ import annotations

import signal
from pathlib import Path

import pytest
import trio

from quorate.bench.load.fleet import checks
from quorate.bench.load.fleet.systems import SYSTEMS
from quorate.bench.load.runs.loader import CALL_WORKLOADS, measure
from quorate.bench.load.runs.recording import LoaderArguments
from quorate.bench.load.runs.registry import SUBJECTS
from quorate.bench.load.runs.results import Shape, read_run
from quorate.bench.load.runs.workloads import SESSION_WORKLOADS
from quorate.router.client.client import connect
from quorate.testing import Node
from tests.helpers.devprocess import quorate
from tests.helpers.waiting import GUARD_S

pytestmark = [pytest.mark.cluster, pytest.mark.long("laboratory")]


@pytest.mark.parametrize("workload", [name for name in CALL_WORKLOADS if name not in SESSION_WORKLOADS])
async def test_every_load_is_answered_through_several_clients(node: Node, workload: str) -> None:
    shape, marks = Shape(workload=workload, callers=4, clients=3, keys=20), list[str]()
    arguments = LoaderArguments(target=node.url, shape=shape, seconds=0.1, warm_up=0.0)
    load = await measure(arguments, lambda: marks.append("begun"), lambda: marks.append("ended"))
    assert load.operations > 0
    assert (load.errors, marks) == (0, ["begun", "ended"])


async def test_holders_of_several_processes_count_exactly_the_lost_locks(node: Node) -> None:
    program = SYSTEMS["quorate"](node.url).program
    with trio.fail_after(GUARD_S):
        async with checks.start_holders(program, node.url, 5, clients_each=3) as holders:
            first = await holders.check()
            async with connect(node.url) as client:
                assert await client.lock("bench-held-3-1").delete()
            second = await holders.check()
            while not second.lost:  # A deleted lock stays with its holder until that learns of the deletion.
                second = await holders.check()
    assert (len(first.seconds), first.lost, second.lost) == (5, 0, 1)


async def test_bare_holders_count_the_locks_that_expired_while_they_were_frozen(node: Node) -> None:
    program = SYSTEMS["quorate-bare"](node.url).program
    with trio.fail_after(GUARD_S + checks.SESSION_SECONDS):
        async with checks.start_holders(program, node.url, 5, clients_each=3) as holders:
            first = await holders.check()
            frozen, _ = holders._processes[1]
            frozen.send_signal(signal.SIGSTOP)
            async with connect(node.url) as client:
                for name in ("bench-held-3-0", "bench-held-3-1"):
                    await client.lock(name).acquire()
            frozen.send_signal(signal.SIGCONT)
            second = await holders.check()
    assert (len(first.seconds), first.lost, second.lost) == (5, 0, 2)


@pytest.mark.parametrize("system", ["quorate", "quorate-bare"])
async def test_a_process_of_holders_exits_at_the_end_of_its_input(node: Node, system: str) -> None:
    options = ["--target", node.url, "--clients", "2", "--holders", "orphan-"]
    with trio.fail_after(GUARD_S):
        await trio.run_process([*SYSTEMS[system](node.url).program, *options], stdin=b"")


@pytest.mark.parametrize("workload", ["hold-kill", "hold-restart"])
@pytest.mark.parametrize("subject", ["quorate", "quorate-bare", "etcd-native"])
def test_holders_are_served_again_after_servers_exit(subject: str, workload: str, tmp_path: Path) -> None:
    if missing := SUBJECTS[subject].why_unavailable():
        pytest.skip(missing)
    file = tmp_path / "run.json"
    done = quorate(
        "bench",
        "run",
        "--subjects",
        subject,
        "--workloads",
        workload,
        "--clients",
        "6",
        "--groups",
        "2",
        "--seconds",
        "200ms",
        "--warm-up",
        "100ms",
        "--output",
        str(file),
        timeout=4 * GUARD_S,
    )
    assert done.returncode == 0, done.stderr
    [found] = read_run(file).measurements
    assert found.cost is None, "a server was replaced"
    assert found.load.extra.keys() == {
        "servers_cores",
        "per_client_bytes",
        "served_s",
        "serving_s",
        "locks_lost",
    }
    assert found.load.extra["locks_lost"] == 0

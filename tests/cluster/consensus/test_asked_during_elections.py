"""The dashboard and the command line are asked about the cluster while groups have no leader."""

from __future__ import annotations

import json
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
import trio

import quorate
from quorate.bench.harness.nodes.cluster import NAMES
from quorate.ops.cli.common import Naming, administer
from quorate.ops.commands.cluster import group, slot
from quorate.ops.commands.cluster.status import status
from quorate.ops.commands.data import primitive
from tests.helpers.dashboard_page import Page
from tests.helpers.devprocess import quorate as run_quorate
from tests.helpers.nodeprocess import Cluster, a_cluster
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with a_cluster(tmp_path, groups=3) as nodes:
        nodes.start("n1", more=("--admin", f"127.0.0.1:{nodes.port + 5}"))
        nodes.start("n2", "n3")
        nodes.wait_until_ready(*NAMES)
        yield nodes


async def lead_at_n3(page: Page) -> None:
    for number in range(4):
        await page.answer("/api/move-leader", {"group": number, "node": 3})


@pytest.mark.long("faults")
async def test_the_dashboard_waits_for_new_leaders_and_says_when_there_are_none(cluster: Cluster) -> None:
    page = Page(cluster.port + 5)
    statuses = {}

    async def ask(question: str) -> None:
        code, _, text = await page.ask(f"/api/{question}")
        statuses[question] = code
        assert ("error" in json.loads(text)) == (code != 200), text

    async def ask_all(*questions: str) -> None:
        async with trio.open_nursery() as nursery:
            for question in questions:
                nursery.start_soon(ask, question)

    async with quorate.connect(cluster.url("n1"), session_timeout=GUARD_S) as client:
        await client.admin("pause", True)
        await client.lock("held").acquire()
        await lead_at_n3(page)
        session = f"session?id={client.session.id[:12]}"
        questions = ("sessions", session, "primitive?name=held", "group?group=1")
        cluster.kill("n3")
        await ask_all(*questions)
        assert statuses == dict.fromkeys(questions, 200)
    cluster.kill("n2")
    await ask_all("sessions", session)
    assert {statuses["sessions"], statuses[session]} <= {503, 504}


@pytest.mark.long("faults")
async def test_commands_succeed_while_leaders_change_and_after_one_is_lost(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They run in this process, since an election may be over before another process has started."""
    monkeypatch.setattr("quorate.ops.cli.common.ELECTION_WAIT_S", 60.0)
    common = Naming(url=cluster.url("n1"), timeout=GUARD_S)
    commands = (status, group.ls, partial(primitive.info, "kept"), partial(slot.locate, "kept"))

    async def succeed(command) -> None:
        assert await command(common=common) == 0

    async with quorate.connect(cluster.url("n1")) as client:
        await client.admin("pause", True)
        await client.counter("kept").increment()
        for node in (2, 3, 2, 3):
            async with trio.open_nursery() as nursery:
                for number in range(4):
                    nursery.start_soon(administer, client, "group-transfer", number, node)
                for command in (*commands, partial(status, hashes=True)):
                    nursery.start_soon(succeed, command)
    await lead_at_n3(Page(cluster.port + 5))
    cluster.kill("n3")
    async with trio.open_nursery() as nursery:
        for command in commands:
            nursery.start_soon(succeed, command)


@pytest.mark.long("faults")
def test_status_says_which_groups_have_no_leader(cluster: Cluster) -> None:
    cluster.kill("n2", "n3")

    def said() -> tuple[int, str]:
        done = run_quorate("status", url=cluster.url("n1"))
        return done.returncode, done.stderr

    wait_until(lambda: said() == (5, "quorate: no leader in group 0, 1, 2, 3\n"), state=said)
    done = run_quorate("status", "--hashes", "--timeout", "8", url=cluster.url("n1"))
    assert (done.returncode, done.stderr) == said() and "n3" in done.stdout

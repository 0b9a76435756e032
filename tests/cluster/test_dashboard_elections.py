"""The dashboard is asked about holders and sessions while groups have no leader."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio

import quorate
from quorate.bench.nodes.cluster import NAMES
from tests.helpers.dashboard_page import Page
from tests.helpers.nodeprocess import Cluster, a_cluster

pytestmark = pytest.mark.cluster


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with a_cluster(tmp_path, groups=3) as nodes:
        nodes.start("n1", more=("--admin", f"127.0.0.1:{nodes.port + 5}"))
        nodes.start("n2", "n3")
        nodes.wait_until_ready(*NAMES)
        yield nodes


async def lead_at_n3(page: Page) -> None:
    for group in range(4):
        await page.answer("/api/move-leader", {"group": group, "node": 3})


async def test_the_dashboard_waits_for_new_leaders_and_says_when_there_are_none(cluster: Cluster) -> None:
    page = Page(cluster.port + 5)
    statuses = {}

    async def ask(question: str) -> None:
        status, _, text = await page.ask(f"/api/{question}")
        statuses[question] = status
        assert ("error" in json.loads(text)) == (status != 200), text

    async def ask_all(*questions: str) -> None:
        async with trio.open_nursery() as nursery:
            for question in questions:
                nursery.start_soon(ask, question)

    async with quorate.connect(cluster.url("n1"), session_timeout=60) as client:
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

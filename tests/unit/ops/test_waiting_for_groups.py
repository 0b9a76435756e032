"""``group move-leader`` and ``status --hashes`` on a cluster that does not do at once what they ask for."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any, cast

import pytest
import trio
from trio.testing import MockClock

from quorate.ops.cli.common import CommonOptions
from quorate.ops.cli.exits import FAILED, UNAVAILABLE, Failure
from quorate.ops.commands.cluster import status
from quorate.primitives.errors import Unavailable
from quorate.router.client.client import Client
from quorate.shards.frontends.monitoring.leader_moves import ATTEMPTS_MAX, move_leadership


class Group:
    """A group led by node 1. After each transfer it has the next of ``leaders``; None means no leader."""

    def __init__(self, *leaders: int | None) -> None:
        self.leader: int | None = 1
        self.leaders = list(leaders)

    async def admin(self, operation: str, group: int, node: int = 0) -> Any:
        await trio.lowlevel.checkpoint()
        if self.leader is None:
            raise Unavailable("this node cannot reach a leader of the group")
        if operation == "group":
            return {"leader": self.leader}
        if self.leader == node:
            return False
        self.leader = self.leaders.pop(0)
        return True

    async def move_to(self, node: int) -> bool:
        with trio.fail_after(10):
            return await move_leadership(cast(Client, self), self.admin, 7, node)


@pytest.mark.parametrize("leaders", [(2,), (1, 2), (3, 1, 2)])
async def test_a_transfer_that_fails_or_is_undone_unseen_is_repeated(
    leaders: tuple[int, ...], autojump_clock: MockClock
) -> None:
    group = Group(*leaders)
    assert await group.move_to(2)
    assert (group.leader, group.leaders) == (2, [])
    assert not await group.move_to(2)


async def test_a_slow_election_is_waited_for(nursery: trio.Nursery, autojump_clock: MockClock) -> None:
    group = Group(None)

    async def elect() -> None:
        await trio.sleep(6)
        group.leader = 2

    nursery.start_soon(elect)
    assert await group.move_to(2)


async def test_a_node_that_does_not_take_over_stops_writes_only_a_few_times(
    autojump_clock: MockClock,
) -> None:
    group = Group(*[1] * (ATTEMPTS_MAX + 1))
    with pytest.raises(trio.TooSlowError):
        await group.move_to(2)
    assert group.leaders == [1]


@pytest.mark.parametrize(
    ("up", "limit_s", "hashes", "code", "text"),
    [
        (1, 60, "", UNAVAILABLE, "no leader in group 0, 1"),
        (1, 5, "", UNAVAILABLE, "no leader in group 0, 1"),
        (1, 60, "ab", FAILED, "replicas differ in group 0"),
        (2, 60, "aa", UNAVAILABLE, "no hash from group 1 on node 3"),
        (2, 5, "aa", UNAVAILABLE, "the hashes did not arrive within 5 s; these nodes are down: n3"),
        (3, 5, "aa", UNAVAILABLE, "the hashes did not arrive within 5 s; a large state"),
    ],
)
async def test_status_prints_its_report_and_names_the_cause_of_missing_hashes(
    up: int,
    limit_s: float,
    hashes: str,
    code: int,
    text: str,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    autojump_clock: MockClock,
) -> None:
    nodes = [{"node": node, "name": f"n{node}", "connected": node <= up} for node in (1, 2, 3)]
    rows = [{"group": 0, "revision": 1, "rows": 1, "hash": digest} for digest in hashes]

    async def report(*, hashes: bool) -> dict[str, Any]:
        await trio.sleep(20 if hashes else 0.01)
        more = {"hashes": rows, "hashes_missing": [[1, 3]]} if hashes else {}
        return {"node": 1, "ready": up > 1, "nodes": nodes, **more}

    async def condition(*_: object) -> dict[str, Any]:
        return {"led": {"leaderless": [] if up > 1 else [0, 1]}}

    @asynccontextmanager
    async def within(common: CommonOptions, *, changes: bool) -> AsyncIterator[Any]:
        with trio.fail_after(common.limit_s):
            yield SimpleNamespace(status=report)

    monkeypatch.setattr(status, "within_limit", within)
    monkeypatch.setattr(status, "HealthCheck", lambda *_: SimpleNamespace(ask=condition, with_versions=dict))
    common = CommonOptions(write="json", url="quorate://never-dialed.invalid", timeout=limit_s)
    with pytest.raises(Failure, match=text) as caught:
        await status.status(hashes=True, common=common)
    assert caught.value.code == code
    assert '"n3"' in capsys.readouterr().out

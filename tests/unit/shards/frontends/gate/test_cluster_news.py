"""Every node can learn that it knows all that group 0 has logged, but only from a leader."""

from __future__ import annotations

import pytest
import trio
import trio.testing

from quorate.primitives.errors import Code
from quorate.primitives.wire.ids import SYSTEM_GROUP, NodeId
from quorate.shards.frontends.gate.cluster_news import CATCH_UP_QUERY, CATCH_UP_TIMEOUT_S, ClusterNews
from quorate.shards.replica.system.records import access_switch_record
from quorate.shards.replica.system.state import SYSTEM_VOTERS_MAX
from quorate.shards.replica.system.timing import Timing
from tests.helpers.growing_engines import Growing
from tests.helpers.stepped_engines import Engines


def ask(engines: Engines, node: NodeId) -> int | None:
    """The code of the answer, once it has come."""
    codes: list[int] = []
    engines.up[node].propose(CATCH_UP_QUERY, lambda code, result: codes.append(code))
    engines.run(1000)
    return codes[0] if codes else None


@pytest.mark.parametrize("count", [1, 3])
def test_each_founder_hears_of_all_that_was_logged(count: int) -> None:
    engines = Engines(range(1, count + 1), replicas=count)
    assert [ask(engines, node) for node in engines.up] == [Code.OK] * count


def test_a_node_that_has_no_vote_in_group_0_hears_of_all_that_was_logged() -> None:
    engines = Growing(SYSTEM_VOTERS_MAX)
    engines.join(SYSTEM_VOTERS_MAX + 1)
    engines.run(5000)
    last = NodeId(SYSTEM_VOTERS_MAX + 1)
    assert not engines.up[last].groups[SYSTEM_GROUP].replica.is_voter
    assert ask(engines, last) == Code.OK


def test_a_node_that_comes_back_first_has_no_news_until_a_leader_has_told_it_what_it_missed() -> None:
    engines = Engines()
    leader = next(node for node, engine in engines.up.items() if engine.groups[SYSTEM_GROUP].leads)
    stale = next(node for node in engines.up if node != leader)
    engines.crash(stale)
    engines.up[leader].propose(access_switch_record(on=True), lambda code, result: None)
    engines.run(1000)
    others = list(engines.up)
    for node in others:
        engines.crash(node)
    engines.start(stale)
    assert ask(engines, stale) not in (None, Code.OK)
    for node in others:
        engines.start(node)
    engines.run(3000)
    codes: list[bool] = []

    def answered(code: int, result: bytes) -> None:
        state = engines.up[stale].cluster
        codes.append(code == Code.OK and state is not None and state.access.is_on)

    engines.up[stale].propose(CATCH_UP_QUERY, answered)
    engines.run(1000)
    assert codes == [True]


@pytest.mark.parametrize(("election_ms", "is_in_time"), [(500, False), (2000, True)])
async def test_news_from_far_away_count_even_if_a_client_gave_up(election_ms, is_in_time, autojump_clock):
    async def answer(answered):
        await trio.sleep(2 * CATCH_UP_TIMEOUT_S)
        answered(Code.OK, b"")

    async with trio.open_nursery() as nursery:
        news = ClusterNews(
            lambda question, answered: nursery.start_soon(answer, answered),
            lambda: None,
            lambda: Timing(election_ms),
        )
        assert await news.catch_up() == is_in_time
    assert news.has_caught_up


async def test_callers_share_a_question_but_never_one_from_before_they_came(autojump_clock):
    asked, informed = [], []
    news = ClusterNews(lambda question, answered: asked.append(answered), lambda: None, lambda: Timing(500))

    async def catch_up():
        informed.append(await news.catch_up())

    async with trio.open_nursery() as nursery:
        for count in (1, 100):
            for _ in range(count):
                nursery.start_soon(catch_up)
            await trio.testing.wait_all_tasks_blocked()
        for number, served in enumerate((1, 101)):
            assert len(asked) == number + 1
            asked[number](Code.OK, b"")
            await trio.testing.wait_all_tasks_blocked()
            assert informed == [True] * served

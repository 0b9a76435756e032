"""What the check of a token costs, and whom a flood of wrong ones delays."""

import pytest
import trio
import trio.testing
from argon2 import PasswordHasher

from quorate.ops.nodes.new_tokens import new_token
from quorate.primitives.errors import Code
from quorate.shards.engine.access.audit import Caller
from quorate.shards.engine.access.standing import BAD_TOKEN
from quorate.shards.frontends.gate.cluster_news import ClusterNews
from quorate.shards.frontends.gate.gate import CHECK_S, LOCAL_CALLER, NO_NEWS, START_S, Gate, Pass
from quorate.shards.replica.system.access import NO_ACCESS, Access
from quorate.shards.replica.system.timing import DEFAULT_TIMING
from tests.unit.shards.frontends.gate.gates import gate_of, older_token

HERE, THERE = Caller("10.0.0.1"), Caller("10.0.0.2")


@pytest.fixture
def hashed(monkeypatch):
    """The secrets that argon2 has checked, in order."""
    secrets, verify = [], PasswordHasher.verify

    def counted(hasher, stored, secret):
        secrets.append(secret)
        return verify(hasher, stored, secret)

    monkeypatch.setattr(PasswordHasher, "verify", counted)
    return secrets


def test_a_new_token_needs_no_slow_check_and_older_releases_can_still_check_it():
    text, token = new_token("alice")
    gate = gate_of(token)
    assert gate.look(HERE, text) == HERE._replace(user="alice", token=token.id)
    for wrong in (text[:-1], text + "a", text.upper(), "", "quorate_" + "a" * 5000 + "_a"):
        assert not isinstance(gate.look(HERE, wrong), Caller | None)
    assert PasswordHasher().verify(token.hash, text.split("_")[2])


def test_a_bad_token_beside_a_certificate_is_noted_while_access_control_is_off():
    text, token = new_token("alice")
    gate = Gate(lambda: Access(False, {"alice": ()}, {}, {token.id: token}, {token.id: 1}))
    certified = HERE._replace(user="alice")
    assert gate.look(certified, text) == certified._replace(has_bad_token=True)


def test_an_expired_older_token_needs_no_slow_check():
    text, token = older_token("alice")
    assert gate_of(token, expires={token.id: 1}).look(HERE, text) == BAD_TOKEN


async def test_an_older_token_is_hashed_once_and_wrong_secrets_are_then_refused_at_once(hashed):
    text, token = older_token("alice")
    gate = gate_of(token)
    async with trio.open_nursery() as nursery:
        for _ in range(50):
            nursery.start_soon(gate.identify, HERE, text)
    assert gate.look(HERE, text + "a") == BAD_TOKEN
    assert len(hashed) == 1


@pytest.mark.parametrize("shares", ["the address", "the token's id"])
async def test_a_flood_of_wrong_secrets_for_an_older_token_does_not_keep_a_user_waiting(hashed, shares):
    (flooded, one), (other, two) = older_token("alice"), older_token("bob")
    gate = gate_of(one, two)
    shown, text = (HERE, other) if shares == "the address" else (THERE, flooded)
    async with trio.open_nursery() as nursery:
        for number in range(500):
            nursery.start_soon(gate.decide, HERE, f"{flooded}{number}")
        await trio.lowlevel.checkpoint()
        assert (await gate.identify(shown, text)).token
        nursery.cancel_scope.cancel()
    assert hashed.index(text.split("_")[2]) < 5


async def test_the_cluster_is_asked_only_once_about_a_token_that_it_lacks():
    asked = []

    def ask(question, answered):
        asked.append(question)
        answered(Code.OK, b"")

    gate = gate_of(new_token("alice")[1], news=ClusterNews(ask, lambda: None, lambda: DEFAULT_TIMING))
    unknown, _ = new_token("alice")
    assert await gate.decide(HERE, unknown) == gate.look(HERE, unknown) == BAD_TOKEN
    assert len(asked) == 1


async def test_a_node_with_users_gets_its_news_before_the_first_caller_comes(autojump_clock):
    codes = [Code.OK, Code.UNAVAILABLE]
    text, token = new_token("alice")
    news = ClusterNews(
        lambda question, answered: answered(codes.pop(), b""), lambda: None, lambda: DEFAULT_TIMING
    )
    gate = gate_of(token, news=news)
    assert gate.look(HERE, text) is None
    with trio.move_on_after(10):
        await gate.run()
    assert isinstance(gate.look(HERE, text), Caller)


def gate_without_news(timing=DEFAULT_TIMING):
    news = ClusterNews(
        lambda question, answered: answered(Code.UNAVAILABLE, b""), lambda: None, lambda: timing
    )
    return Gate(lambda: NO_ACCESS, news=news)


async def test_without_news_a_node_serves_only_until_a_peer_may_have_access_control_on(autojump_clock):
    gate, ended = gate_without_news(), []
    assert await gate.decide(HERE, "") == NO_NEWS
    with trio.move_on_after(START_S + CHECK_S):
        await gate.run()
    assert gate.look(HERE, "") == HERE
    gate.issue("connection", Pass(HERE, None, ended.append))
    gate.require_news()
    assert ended == [NO_NEWS]
    assert gate.look(LOCAL_CALLER, "") == LOCAL_CALLER
    assert gate.look(HERE, "", needs_news=False) == HERE
    assert await gate.decide(HERE, "") == NO_NEWS


async def test_without_news_a_node_that_knows_users_serves_only_a_nodes_certificate(autojump_clock):
    text, token = new_token("alice")
    gate, node = gate_of(token, news=gate_without_news()._news), HERE._replace(user="n1", is_trusted=True)
    assert await gate.decide(node, "") == node
    assert await gate.decide(node, text) == await gate.decide(HERE._replace(user="alice"), "") == NO_NEWS


async def test_a_node_serves_no_client_before_it_has_the_clusters_state(autojump_clock):
    gate = gate_without_news(timing=None)
    with trio.move_on_after(START_S + CHECK_S):
        await gate.run()
    assert await gate.decide(HERE, "") == NO_NEWS

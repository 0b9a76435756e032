"""Who may read a key space, and when streams end."""

from __future__ import annotations

import pytest
import trio
import trio.testing

from quorate.ops.nodes.new_tokens import new_token
from quorate.shards.engine.access.audit import Caller
from quorate.shards.frontends.etcd.logins import Logins
from quorate.shards.frontends.etcd.wire.refusals import BAD_TOKEN, PERMISSION_DENIED
from quorate.shards.frontends.gate.gate import CHECK_S, Gate
from quorate.shards.frontends.grpc.calls import Failure, Peer
from quorate.shards.frontends.grpc.wire.status import Status
from quorate.shards.replica.system.access import ANY_TYPE, Access, Grant, Right, Token

TOKEN = Token("t", "alice", "", 0)
ALICE = Caller("10.0.0.1", "alice")


class Cluster:
    """The users of a cluster, which a test can change."""

    def __init__(self) -> None:
        self.access = Access(
            True,
            {"alice": ("shop",), "bob": ()},
            {"shop": (Grant(Right.READ, "shop", ANY_TYPE, "", True),)},
            {"t": TOKEN},
        )
        self.gate = Gate(lambda: self.access)

    def logins(self, namespace: str = "shop") -> Logins:
        return Logins(self.gate, namespace)


def test_a_role_is_for_its_namespace_only() -> None:
    cluster = Cluster()
    assert cluster.logins().may_read(ALICE)
    assert not cluster.logins("other").may_read(ALICE)
    for user in ("bob", "nobody", ""):
        assert not cluster.logins().may_read(Caller("10.0.0.1", user))


def test_a_token_must_still_exist_even_if_access_control_is_off_where_it_replaces_a_certificate() -> None:
    cluster = Cluster()
    logins = cluster.logins()
    caller = Caller("10.0.0.1", "alice", "t", needs_token=True)
    assert logins.may_read(caller)
    cluster.access = cluster.access._replace(is_on=False, tokens={})
    with pytest.raises(Failure, match=BAD_TOKEN), logins.while_permitted(caller, logins.read_need):
        pytest.fail("it has begun")
    assert logins.may_read(ALICE)


def test_a_stream_ends_when_the_right_is_lost_and_others_go_on() -> None:
    cluster = Cluster()
    logins = cluster.logins()
    node = Caller("", is_trusted=True)

    async def stream(caller: Caller, ended: dict[Caller, str]) -> None:
        try:
            with logins.while_permitted(caller, logins.read_need):
                await trio.sleep_forever()
        except Failure as failure:
            ended[caller] = failure.text

    async def main() -> None:
        ended: dict[Caller, str] = {}
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.gate.run)
            for caller in (ALICE, node):
                nursery.start_soon(stream, caller, ended)
            await trio.sleep(10 * CHECK_S)
            assert ended == {}
            cluster.access = cluster.access._replace(roles={})
            await trio.sleep(2 * CHECK_S)
            assert ended == {ALICE: PERMISSION_DENIED}
            nursery.cancel_scope.cancel()

    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))


async def test_a_stream_from_before_access_control_ends_so_that_its_client_retries(autojump_clock) -> None:
    cluster = Cluster()
    cluster.access = cluster.access._replace(is_on=False)
    logins = cluster.logins()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(cluster.gate.run)
        with pytest.raises(Failure) as ended, logins.while_permitted(Caller("10.0.0.1"), logins.read_need):
            cluster.access = cluster.access._replace(is_on=True)
            await trio.sleep_forever()
        nursery.cancel_scope.cancel()
    assert ended.value.code == Status.UNAVAILABLE


def test_without_access_control_a_valid_token_counts_and_no_token_is_refused() -> None:
    text, token = new_token("alice")
    cluster = Cluster()
    cluster.access = cluster.access._replace(is_on=False, tokens={token.id: token})
    shown = Caller("10.0.0.1")
    assert cluster.logins().find_permitted_reader(Peer(shown, 0, text)) == ALICE._replace(token=token.id)
    for wrong in (text + "a", new_token("alice")[0], "anything"):
        assert cluster.logins().find_permitted_reader(Peer(shown, 0, wrong)) == shown


async def test_without_access_control_only_a_client_without_a_certificate_logs_in() -> None:
    text, token = new_token("alice")
    cluster = Cluster()
    cluster.access = cluster.access._replace(is_on=False, tokens={token.id: token})
    peer = Peer(Caller("10.0.0.1", needs_token=True), 0, "")
    assert (await cluster.logins().log_in(peer, "alice", text)).user == "alice"
    with pytest.raises(Failure, match="authentication is not enabled"):
        await cluster.logins().log_in(Peer(ALICE, 0, ""), "alice", text)


def test_a_stream_does_not_begin_without_the_right() -> None:
    logins = Cluster().logins("other")
    with pytest.raises(Failure, match="permission denied"), logins.while_permitted(ALICE, logins.read_need):
        pytest.fail("it has begun")

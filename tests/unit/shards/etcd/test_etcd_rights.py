"""Who may read a key space, and when streams end."""

from __future__ import annotations

import pytest
import trio
import trio.testing

from quorate.router.grpc.status import Status
from quorate.shards.access.audit import Caller
from quorate.shards.etcd.rights import CHECK_S, Rights
from quorate.shards.etcd.wire.refusals import BAD_TOKEN, PERMISSION_DENIED
from quorate.shards.process.authenticator import Authenticator
from quorate.shards.serving.calls import Failure
from quorate.shards.system.access import ANY_TYPE, Access, Grant, Right, Token

TOKEN = Token("t", "alice", "", 0)
ALICE = Caller("10.0.0.1", "alice")


class Cluster:
    """The users of a cluster, which a test can change."""

    def __init__(self) -> None:
        self.access = Access(
            True, {"alice": ("shop",), "bob": ()}, {"shop": (Grant(Right.READ, "shop", ANY_TYPE, "", True),)},
            {"t": TOKEN},
        )

    def rights(self, namespace: str = "shop") -> Rights:
        return Rights(Authenticator(lambda: self.access), namespace)


def test_a_role_is_for_its_namespace_only() -> None:
    cluster = Cluster()
    assert cluster.rights().denial(ALICE) == ""
    assert cluster.rights("other").denial(ALICE) == PERMISSION_DENIED
    for user in ("bob", "nobody", ""):
        assert cluster.rights().denial(Caller("10.0.0.1", user)) == PERMISSION_DENIED


def test_a_token_must_still_exist_even_if_access_control_is_off_where_it_replaces_a_certificate() -> None:
    cluster = Cluster()
    rights = cluster.rights()
    caller = Caller("10.0.0.1", "alice", "t", needs_token=True)
    assert rights.denial(caller) == ""
    cluster.access = cluster.access._replace(is_on=False, tokens={})
    assert rights.denial(caller) == BAD_TOKEN
    assert rights.denial(ALICE) == ""


def test_a_stream_ends_when_the_right_is_lost_and_others_go_on() -> None:
    cluster = Cluster()
    rights = cluster.rights()
    node = Caller("", is_trusted=True)

    async def stream(caller: Caller, ended: dict[Caller, str]) -> None:
        try:
            with rights.kept(caller):
                await trio.sleep_forever()
        except Failure as failure:
            ended[caller] = failure.text

    async def main() -> None:
        ended: dict[Caller, str] = {}
        async with trio.open_nursery() as nursery:
            nursery.start_soon(rights.run)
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
    rights = cluster.rights()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(rights.run)
        with pytest.raises(Failure) as ended, rights.kept(Caller("10.0.0.1")):
            cluster.access = cluster.access._replace(is_on=True)
            await trio.sleep_forever()
        nursery.cancel_scope.cancel()
    assert ended.value.code == Status.UNAVAILABLE


def test_a_stream_does_not_begin_without_the_right() -> None:
    with pytest.raises(Failure, match="permission denied"), Cluster().rights("other").kept(ALICE):
        pytest.fail("it has begun")

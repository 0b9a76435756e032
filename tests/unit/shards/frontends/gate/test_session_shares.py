"""One user cannot take all sessions of a port."""

from __future__ import annotations

from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

import quorate.blocking
from quorate.shards.engine.access.audit import Caller
from quorate.shards.frontends.api import port
from quorate.shards.frontends.api.service import NODE_SESSIONS_MAX, SESSIONS_MAX
from quorate.shards.frontends.etcd import gateway
from quorate.shards.frontends.gate.connection_limits import ClientLimits, SessionShares
from tests.helpers.devprocess import free_port
from tests.helpers.etcd_client import Refused
from tests.languages.api import Api, Failed, Stream, message
from tests.unit.shards.frontends.etcd_node import running

pytestmark = pytest.mark.cluster


@pytest.mark.parametrize("api", ["grpc", "etcd"])
def test_a_user_leaves_sessions_for_others(api: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(port, "NODE_SESSIONS_MAX", 10)
    monkeypatch.setattr(gateway, "CALLERS_MAX", 10)
    monkeypatch.setattr(gateway, "NEARLY_FULL", 2.0)  # Idle callers stay.
    address = f"127.0.0.1:{free_port(1)}"
    with running(tmp_path, grpc=address) as node, ExitStack() as kept:

        def open_session(user: str) -> None:
            token = node.add_user(user, "admin")
            if api == "grpc":
                kept.enter_context(Api(address, token)).open()
            else:
                kept.enter_context(node.client(token)).values(b"key")

        with quorate.blocking.connect(node.url, token=node.add_user("root", "admin")) as client:
            client.admin("access-switch", True)
        for _ in range(9):
            open_session("shop")
        with pytest.raises((Failed, Refused), match=r"'shop' already has 9 sessions|too many requests"):
            open_session("shop")
        open_session("billing")


def test_one_user_gets_the_sessions_that_the_manual_states() -> None:
    shares = SessionShares(NODE_SESSIONS_MAX, ClientLimits(10_000, 9000, 9000))
    caller = Caller(address="", user="shop")
    assert not any(shares.take(caller) for _ in range(SESSIONS_MAX))
    assert shares.take(caller)


@pytest.mark.interpreted
def test_sessions_that_open_together_keep_to_the_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(port, "NODE_SESSIONS_MAX", 5)
    monkeypatch.setattr(SessionShares, "take", lambda *_: "")
    monkeypatch.setattr(SessionShares, "release", lambda *_: None)
    address, opened = f"127.0.0.1:{free_port(1)}", 0
    with running(tmp_path, grpc=address), Api(address) as api:
        streams = [Stream(api, "Session.Open") for _ in range(20)]
        for stream in streams:
            api.grpc.send(stream.number, message("Session.Open", "Request")(timeout=600).SerializeToString())
        api.socket.sendall(api.grpc.take())
        for stream in streams:
            with suppress(Failed):
                opened += bool(next(iter(stream)).session)
    assert opened == 5

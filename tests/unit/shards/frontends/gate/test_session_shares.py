"""One user cannot take all sessions of a port."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

import pytest

import quorate.blocking
from quorate.shards.frontends.api import port
from quorate.shards.frontends.etcd import gateway
from tests.helpers.devprocess import free_port
from tests.helpers.etcd_client import Refused
from tests.helpers.etcd_node import running
from tests.languages.api import Api, Failed

pytestmark = pytest.mark.cluster


@pytest.mark.parametrize("api", ["grpc", "etcd"])
def test_a_user_leaves_sessions_for_others(api: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(port, "SESSIONS_MAX", 10)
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

"""The clients inside a node by which callers of etcd's interface act."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio

import quorate
from quorate.shards.engine.access.audit import Caller
from quorate.shards.frontends.etcd import gateway as gateway_module
from quorate.shards.frontends.etcd.gateway import Gateway
from quorate.shards.frontends.grpc.calls import Failure
from tests.helpers.devprocess import free_port
from tests.helpers.waiting import guard_each_wait

pytestmark = pytest.mark.cluster
CALLER = Caller("127.0.0.1")


@asynccontextmanager
async def serving(folder: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Gateway]:
    """The gateway of a new node."""
    found: list[Gateway] = []
    run = Gateway.run

    async def run_found(self: Gateway, listeners: Sequence[Any]) -> None:
        found.append(self)
        await run(self, listeners)

    monkeypatch.setattr(Gateway, "run", run_found)
    port = free_port(1)
    config = quorate.ReplicaConfig(
        name="n1", data=folder / "n1", listen=f"127.0.0.1:{port}", groups=1, etcd=(f"127.0.0.1:{port + 300}",)
    )
    with guard_each_wait():
        async with quorate.Replica(config) as replica:
            await replica.ready()
            yield found[0]


async def test_calls_that_begin_together_share_a_client_until_nobody_uses_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(gateway_module, "SWEEP_INTERVAL_S", 0.05)
    async with serving(tmp_path, monkeypatch) as gateway:
        first = await gateway._open_session(CALLER)
        assert await gateway._open_session(CALLER) is first
        with monkeypatch.context() as impatient:  # Only now, or a client could end before its first call.
            impatient.setattr(gateway_module, "IDLE_S", 0.0)
            while CALLER in gateway._sessions:  # noqa: ASYNC110  # There is no event for it.
                await trio.sleep(0.01)
        assert await gateway._open_session(CALLER) is not first


async def test_a_caller_whose_client_fails_can_call_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    async with serving(tmp_path, monkeypatch) as gateway:
        with monkeypatch.context() as fault:
            fault.setattr(Gateway, "_make_session", lambda *_: 1 // 0)
            with pytest.raises(Failure):
                await gateway._open_session(CALLER)
        assert "ZeroDivisionError" in capsys.readouterr().err
        assert await gateway._open_session(CALLER)

"""A fault ends one connection, request or run of a job, and the node serves on."""

from __future__ import annotations

import errno
import os
import socket
import threading
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing

import quorate
import quorate.blocking
from quorate.primitives.errors import InvariantViolation
from quorate.router.links.link import SocketLink
from quorate.router.links.network import SYSTEM
from quorate.router.links.poller import SystemPoller
from quorate.shards.replica.interfaces.store import StoreDamaged, StoreFailed
from quorate.shards.runtime.peers.handshake import Refusal, RefusalCode, encode_refused
from quorate.shards.runtime.process.config import NodeFailed, StartError
from quorate.shards.runtime.process.faults import PAUSE_S_MAX, PAUSE_S_MIN, ErrorBoundary, keep_running
from tests.helpers.devprocess import free_port
from tests.helpers.waiting import GUARD_S

ENDING = (StoreFailed, StoreDamaged, StartError, NodeFailed, InvariantViolation, KeyboardInterrupt)


def test_a_fault_ends_its_block_and_is_logged_with_its_traceback(capsys: pytest.CaptureFixture[str]) -> None:
    ended: list[str] = []
    for _ in range(3):
        with ErrorBoundary("making tea", lambda: ended.append("cleared up")) as block:
            raise TypeError("str object expected; got None")
        assert block.has_failed
    assert ended == ["cleared up"] * 3
    said = capsys.readouterr().err
    assert said.count("quorate: making tea failed, and the node goes on: TypeError('str object exp") == 1
    assert 'raise TypeError("str object expected; got None")' in said


@pytest.mark.parametrize("kind", ENDING)
def test_a_failed_store_or_a_broken_invariant_ends_the_node(kind: type[BaseException]) -> None:
    with pytest.raises(kind), ErrorBoundary("a connection"):
        raise kind("x")
    with pytest.raises(BaseExceptionGroup) as raised, ErrorBoundary("a connection"):
        raise BaseExceptionGroup("", [ValueError("y"), kind("x")])
    assert [type(error) for error in raised.value.exceptions] == [kind]


async def test_a_block_that_is_cancelled_while_it_fails_ends_as_cancelled() -> None:
    async def fail() -> None:
        try:
            await trio.sleep_forever()
        finally:
            raise ValueError("at the end")

    with trio.move_on_after(0) as scope, ErrorBoundary("a connection") as block:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(fail)
            nursery.start_soon(trio.sleep_forever)
    assert block.has_failed and scope.cancelled_caught


async def test_a_job_goes_on_after_failures_with_growing_pauses(
    autojump_clock: trio.testing.MockClock,
) -> None:
    began: list[float] = []

    async def job(lasts_s: float) -> None:
        began.append(trio.current_time())
        if len(began) == 12:
            await trio.sleep(lasts_s)
        if len(began) == 14:
            return
        raise OSError("the directory is gone")

    await keep_running("measuring", job, PAUSE_S_MAX)
    pauses = [round(after - before, 3) for before, after in pairwise(began)]
    assert pauses[:3] == [PAUSE_S_MIN, 2 * PAUSE_S_MIN, 4 * PAUSE_S_MIN]
    assert pauses[7:11] == [PAUSE_S_MAX] * 4
    assert pauses[11:] == [PAUSE_S_MAX + PAUSE_S_MIN, 2 * PAUSE_S_MIN]


class _Failing:
    """Moves the bytes of a link, until something unexpected happens."""

    fails = False

    def writev(self, descriptor: int, parts: object, /) -> int:
        raise TypeError("bytes expected")

    def read(self, descriptor: int, size: int, /) -> bytes:
        raise TypeError("bytes expected") if self.fails else BlockingIOError

    wait_readable = staticmethod(SYSTEM.wait_readable)
    wait_writable = staticmethod(SYSTEM.wait_writable)


@pytest.mark.parametrize("act", [lambda link, far: link.send(b"x"), lambda link, far: far.send(b"x")])
async def test_an_unexpected_error_of_a_link_goes_to_its_receiver(
    act: Callable[[SocketLink, socket.socket], object],
) -> None:
    near, far = socket.socketpair()
    poller = SystemPoller()
    stream = trio.SocketStream(trio.socket.from_stdlib_socket(near))
    transfer = _Failing()
    link = SocketLink(stream, transfer, poller=poller)
    ended: list[BaseException | None] = []
    with far:
        assert link.watch(lambda data: True, ended.append)
        transfer.fails = True
        act(link, far)
        poller.run_callbacks()
        assert link.is_lost
        assert [type(error) for error in ended] == [TypeError]
        with pytest.raises(TypeError):
            await link.receive()
    link.close()
    poller.close()


@pytest.mark.cluster
@pytest.mark.parametrize("code", [RefusalCode.REMOVED, RefusalCode.UPGRADE, RefusalCode.STOP])
def test_only_a_node_of_the_cluster_can_tell_another_one_to_stop(code: str, tmp_path: Path) -> None:
    port = free_port(2)
    config = quorate.ReplicaConfig(
        name="n1", data=tmp_path, listen=f"127.0.0.1:{port}", cluster=f"n1=127.0.0.1:{port + 1}", groups=1
    )
    with quorate.blocking.Replica(config) as replica, replica.client() as client:
        replica.ready(timeout=GUARD_S)
        with socket.create_connection(("127.0.0.1", port + 1)) as connection:
            connection.sendall(encode_refused(Refusal(code, "go away")))
            assert connection.recv(1000) == b""
        assert client.counter("n").add(1, timeout=GUARD_S) == 1
    assert not (tmp_path / "removed").exists()


@pytest.mark.cluster
async def test_a_request_that_fails_is_answered_and_the_node_goes_on(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def fail(path: object) -> os.statvfs_result:
        if threading.current_thread() is not threading.main_thread():
            return statvfs(path)  # The store's, which would end the node.
        raise OSError(errno.EIO, "the disk does not say how much space it has")

    statvfs: Any = os.statvfs

    config = quorate.ReplicaConfig(name="n1", data=tmp_path, listen=f"127.0.0.1:{free_port(1)}", groups=1)
    async with quorate.Replica(config) as replica, replica.client() as client:
        await replica.ready()
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(os, "statvfs", fail)
            with pytest.raises(quorate.ProtocolError, match=r"the disk does not say.*; its log says where"):
                await client.admin("observe", 1, "", 0)
        assert (await client.admin("observe", 1, "", 0))["disk"]
        assert await client.counter("n").add(1) == 1
    assert "the request 'observe' failed, and the node goes on: OSError" in capsys.readouterr().err

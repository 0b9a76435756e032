"""A pod stops in time unless it leaves the cluster, says why it waits, and stays if it is wanted again."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
import trio

from quorate.ops.cli.exits import Failure, notice
from quorate.ops.kubernetes import cluster_client, leaving
from quorate.ops.kubernetes.api import ApiError, Object, Unreachable
from quorate.ops.kubernetes.first_process import redirect_notices_to_pod_log
from quorate.ops.kubernetes.leaving import cancel_removal, explain_pending_removal, leave
from quorate.ops.kubernetes.pods import PodIdentity
from tests.helpers.devprocess import environment, free_port
from tests.helpers.waiting import GUARD_S
from tests.unit.ops.kubernetes_errors import NO_ANSWERS

PLACE = PodIdentity("q-1", "{pod}")
HOUR_S = 3600

# --- Process 1 ----------------------------------------------------------------------------------------------

_CONTAINER = """
import os, signal, sys
from quorate.ops.kubernetes import first_process

first_process.STOP_TIMEOUT_S = int(sys.argv[1])
own_pid, os.getpid = os.getpid, lambda: 1
first_process.continue_as_child()
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
print(own_pid(), flush=True)
signal.sigwait([signal.SIGTERM])
sys.exit(7)
"""


@contextmanager
def container(hanging_s: int) -> Iterator[tuple[subprocess.Popen[str], int]]:
    """Process 1, and the process id of a node that exits with code 7 at SIGTERM."""
    command = [sys.executable, "-P", "-c", _CONTAINER, str(hanging_s)]
    pipe = subprocess.PIPE
    with subprocess.Popen(
        command, stdout=pipe, stderr=pipe, text=True, env=environment(), start_new_session=True
    ) as first:
        try:
            assert first.stdout is not None
            yield first, int(first.stdout.readline())
        finally:
            if first.poll() is None:
                with suppress(ProcessLookupError):
                    os.killpg(first.pid, signal.SIGKILL)


def test_a_node_that_hangs_is_killed_after_the_signal_to_stop() -> None:
    with container(hanging_s=1) as (first, node):
        os.kill(node, signal.SIGSTOP)
        first.terminate()
        assert "has not stopped within 1 s" in first.communicate(timeout=GUARD_S)[1]
        assert first.returncode == 128 + signal.SIGKILL


def test_a_node_gets_the_signal_to_stop_and_keeps_its_exit_code() -> None:
    with container(hanging_s=HOUR_S) as (first, _):
        first.terminate()
        assert first.wait(GUARD_S) == 7


def test_a_container_ends_with_its_node() -> None:
    with container(hanging_s=HOUR_S) as (first, node):
        os.kill(node, signal.SIGKILL)
        assert first.wait(GUARD_S) == 128 + signal.SIGKILL


@pytest.mark.parametrize(
    ("command", "is_node"), [("python quorate kubernetes node --hosts={pod}", True), ("/sbin/init", False)]
)
def test_a_hook_writes_only_to_the_log_of_a_node(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], command: str, is_node: bool
) -> None:
    (tmp_path / "cmdline").write_text(command.replace(" ", "\0"))
    log = tmp_path / "fd" / "2"
    log.parent.mkdir()
    log.touch()
    with redirect_notices_to_pod_log(tmp_path):
        notice("waiting")
    said = "quorate: waiting\n"
    assert (log.read_text(), capsys.readouterr().err) == ((said, "") if is_node else ("", said))


# --- Leaving and staying ------------------------------------------------------------------------------------


class World:
    """The API server and a cluster of two nodes, after a scale-down to one."""

    def __init__(self) -> None:
        self.replicas = 1
        self.error: Exception | None = None
        """How each request to the API server fails."""
        self.first_pod_listens = True
        self.refusal = ""
        self.nodes: list[Object] = [
            {"node": at + 1, "name": f"q-{at}", "state": "active", "connected": True, "replicas": 2}
            for at in range(2)
        ]
        self.cluster: Any = {"nodes": self.nodes, "paused": False}

    async def find(self, path: str) -> Object:
        if self.error is not None:
            raise self.error.with_traceback(None)
        return {"metadata": {}, "spec": {"replicas": self.replicas}}

    async def admin(self, operation: str, *arguments: Any) -> Any:
        if operation == "member-remove":
            if self.refusal:
                raise Failure(self.refusal)
            node, cancel = arguments
            self.nodes[node - 1]["state"] = "active" if cancel else "leaving"
        return self.cluster


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> Any:
    world = World()

    @asynccontextmanager
    async def reached(*_: object) -> AsyncIterator[World]:
        yield world

    async def any_listens(*_: object) -> bool:
        return world.first_pod_listens

    monkeypatch.setattr(cluster_client, "connect_to_cluster", reached)
    monkeypatch.setattr(leaving, "_any_listens", any_listens)
    return world


@pytest.mark.parametrize("refusal", ["", "the balancer is paused"], ids=["begun", "refused"])
async def test_a_surplus_pod_waits_only_until_it_is_wanted_again(
    world: Any, autojump_clock: object, refusal: str
) -> None:
    world.refusal = refusal
    with trio.fail_after(HOUR_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(leave, world, "default", PLACE, 7400, None)
            await trio.sleep(60)
            assert nursery.child_tasks
            world.replicas = 2


ERRORS = {name: ApiError(*refusal, name) for name, refusal in NO_ANSWERS.items()} | {
    "unreachable": Unreachable("unreachable")
}


@pytest.mark.parametrize("after_s", [0, 10], ids=["before the removal", "during the removal"])
@pytest.mark.parametrize("error", ERRORS)
async def test_a_surplus_pod_runs_until_it_has_left_however_the_api_server_fails(
    world: Any, autojump_clock: object, capsys: pytest.CaptureFixture[str], error: str, after_s: int
) -> None:
    with trio.fail_after(HOUR_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(leave, world, "default", PLACE, 7400, None)
            if after_s:
                await trio.sleep(after_s)
            world.error = ERRORS[error]
            await trio.sleep(120)
            assert nursery.child_tasks
            if not after_s:
                assert world.nodes[1]["state"] == "active"
                world.error = None
                await trio.sleep(10)
            assert world.nodes.pop()["state"] == "leaving"
    assert capsys.readouterr().err.count(f"so it keeps running: {error}") == 1


@pytest.mark.parametrize("after_s", [0, 10], ids=["before the removal", "during the removal"])
@pytest.mark.parametrize("error", ERRORS)
async def test_the_pods_of_an_uninstalled_release_stop_in_order(
    world: Any, autojump_clock: object, error: str, after_s: int
) -> None:
    """A pod that is only cut off from the API server and from the other pods keeps running."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(leave, world, "default", PLACE, 7400, None)
        if after_s:
            await trio.sleep(after_s)
        world.error = ERRORS[error]
        with trio.fail_after(HOUR_S):
            await leave(world, "default", PodIdentity("q-0", "{pod}"), 7400, None)
        await trio.sleep(10)
        assert nursery.child_tasks
        world.first_pod_listens = False
        await trio.sleep(10)
        assert bool(nursery.child_tasks) == (error not in ("token refused", "no rights"))
        nursery.cancel_scope.cancel()


async def test_a_pod_sees_whether_another_pod_listens() -> None:
    [listener] = await trio.open_tcp_listeners(free_port(1), host="127.0.0.1")
    port = listener.socket.getsockname()[1]
    async with listener:
        assert await leaving._any_listens(["127.0.0.1", "127.0.0.1"], port)
    assert not await leaving._any_listens(["127.0.0.1"], port)


async def test_a_surplus_pod_gives_each_reason_to_wait_once(
    world: Any, autojump_clock: object, capsys: pytest.CaptureFixture[str]
) -> None:
    world.refusal = "group 1 has no quorum"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(leave, world, "default", PLACE, 7400, None)
        await trio.sleep(60)
        world.refusal = ""
        await trio.sleep(60)
        world.cluster["paused"] = True
        await trio.sleep(60)
        world.nodes.pop()
    assert capsys.readouterr().err.splitlines() == [
        "quorate: q-1 leaves the cluster before it stops; to keep it, scale back up",
        "quorate: q-1 cannot leave the cluster yet: group 1 has no quorum",
        "quorate: q-1 is still leaving the cluster: replicas left to move: 2; see `quorate status`",
        "quorate: q-1 is still leaving the cluster: the balancer is paused; run `quorate resume`",
    ]


def test_a_surplus_pod_names_the_nodes_that_cannot_take_its_data() -> None:
    world = World()
    world.nodes[0]["connected"] = False
    world.cluster["without_room"] = ["q-2"]
    assert "q-0 cannot be reached; there is no room on q-2" in explain_pending_removal(world.cluster, "q-1")


async def test_a_pod_that_starts_cancels_only_its_own_removal(world: Any, autojump_clock: object) -> None:
    for node in world.nodes:
        node["state"] = "leaving"
    world.refusal = "group 0 has no leader"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(cancel_removal, PLACE, 7400, None)
        await trio.sleep(60)
        world.refusal = ""
    assert [node["state"] for node in world.nodes] == ["leaving", "active"]

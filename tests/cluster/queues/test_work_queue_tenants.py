"""Lanes, sequences, results and removals of work queues on a real node: in every client, in the shell, in an
export, and through gRPC."""

from __future__ import annotations

import json
import threading
from functools import partial

import anyio
import pytest

import quorate.blocking
from quorate.primitives.wire.codec import encode_value as cbor
from tests.helpers.waiting import GUARD_S, wait_until
from tests.languages.api import Api, Failed, proxy

pytestmark = pytest.mark.cluster


@pytest.mark.parametrize("backend", ["trio", "asyncio"])
def test_a_removal_cancels_the_block_and_the_next_task_waits_for_its_end(node, backend) -> None:
    async def main() -> None:
        async with quorate.connect(node.url, namespace=backend) as client:
            jobs = client.work_queue("jobs")
            *_, last = await jobs.submit_many(range(3), sequence="s", keep_result=3600)
            # The first removal comes before the client waits for notices, and the second after it.
            for _ in range(2):
                with pytest.raises(quorate.SessionLost, match="it was removed"):
                    async with await jobs.take() as task:
                        assert await jobs.remove(task.id)
                        try:
                            await anyio.sleep_forever()
                        finally:
                            with anyio.CancelScope(shield=True):
                                assert task.lost and await jobs.try_take() is None
                with pytest.raises(quorate.TaskFailed, match="was removed"):
                    await jobs.result(task.id)

            async def work() -> None:
                await (await jobs.take()).complete("done")

            async with anyio.create_task_group() as group:
                group.start_soon(work)
                assert await jobs.result(last) == "done"

    anyio.run(main, backend=backend)


def test_a_thread_loses_a_removed_task_and_has_it_until_it_leaves_the_block(node) -> None:
    with quorate.blocking.connect(node.url, namespace="threads", session_timeout=3600) as client:
        jobs = client.work_queue("jobs")
        _, second, last = jobs.submit_many(range(3), sequence="s", keep_result=3600)
        with pytest.raises(quorate.SessionLost, match="it was removed"), jobs.take() as task:
            jobs.remove(task.id)
            wait_until(lambda: task.lost)
            assert jobs.try_take() is None
        task = jobs.take(timeout=GUARD_S)
        jobs.remove(second)
        with pytest.raises(quorate.NotApplied):
            client.transact(quorate.step(task.complete))
        assert jobs.take(timeout=GUARD_S).complete("done") and jobs.result(last) == "done"


def test_the_blocking_serve_lets_go_of_a_removed_task_whose_thread_is_stuck(node) -> None:
    with quorate.blocking.connect(node.url, namespace="stuck", session_timeout=3) as client:
        jobs, stop, handled = client.work_queue("jobs"), threading.Event(), []
        jobs.submit_many(["stuck", "next"], sequence="s")

        def handle(task) -> None:
            if task.value == "stuck":
                jobs.remove(task.id)
                stop.wait(GUARD_S)
            handled.append(task.value)
            stop.set()

        jobs.serve(handle, concurrency=2, until=stop.wait)
        assert handled == ["next", "stuck"]


def test_the_shell_manages_lanes_and_an_export_keeps_everything(node, run, tmp_path) -> None:
    def shell(command: str, *words: str, namespace: str = "old", code: int = 0) -> str:
        done = run("work-queue", command, "jobs", *words, "--namespace", namespace)
        assert done[0] == code, done
        return done[1]

    assert shell("pause", code=3) == ""
    assert shell("submit", "done", "removed", "--keep-result", "1h") == "1\n"
    with quorate.blocking.connect(node.url, namespace="old") as client:
        client.work_queue("jobs").take().complete({"n": 1})
    shell("remove", "2")
    shell("submit", *map(str, range(40)), "--lane", "a", "--sequence", "s", "--keep-result", "1h")
    shell("submit", "x", "y", "z")
    shell("set-limits", "--each-lane", "--running", "2", "--rate", "100000")
    shell("set-limits", "--each-lane", "--rate", "none")
    shell("set-limits", "--lane", "a", "--running", "7")
    shell("set-limits", code=2)
    shell("pause")
    code, exported, _ = run("export", "--namespace", "old")
    assert code == 0
    (tmp_path / "export").write_text(exported)
    assert run("import", str(tmp_path / "export"), "--namespace", "new")[0] == 0
    shell = partial(shell, namespace="new")
    assert shell("result", "1") == '{"n": 1}\n'
    assert shell("result", "2", code=1) == shell("result", "99", code=3) == ""
    assert shell("lanes", "-w", "simple").split() == ["a", "1", "0", "39", "0"]
    assert json.loads(shell("stats", "-w", "json"))["paused"] is True
    for words, running in (["--each-lane"], 2), (["--lane", "a"], 7), ([], None):
        limits = json.loads(shell("limits", *words, "-w", "json"))
        assert (limits["rate"], limits["running"]) == (None, running)
    shell("resume")
    with quorate.blocking.connect(node.url, namespace="new") as client:
        jobs, values = client.work_queue("jobs"), {"a": [], "": []}
        while task := jobs.try_take():
            values[task.lane].append(task.value)
            task.complete(task.id)
        assert values["a"] == list(range(40)) and sorted(values[""]) == ["x", "y", "z"]
        assert jobs.result(3) == 3


def test_grpc_has_lanes_limits_and_results(node) -> None:
    with proxy(node.url) as process, Api(process.address) as api:
        api.open(3600, namespace="grpc")
        api.call("WorkQueue.SetLaneLimits", "jobs", rate=1000, running=0)
        id = api.call("WorkQueue.Submit", "jobs", value=cbor(1), lane="a", sequence="s", keep_result=3600)
        assert api.call("WorkQueue.TryTake", "jobs") is None
        api.call("WorkQueue.SetLaneLimits", "jobs", running=-1)
        assert api.call("WorkQueue.LaneLimits", "jobs", lane="a").rate == 1000
        task = api.call("WorkQueue.Take", "jobs")
        assert (task.lane, task.sequence, task.keeps_result, task.is_limited) == ("a", "s", True, True)
        assert api.call("Task.Complete", {"held": task.held}, result=cbor("done"))
        assert api.call("WorkQueue.Result", "jobs", id=id) == cbor("done")
        with pytest.raises(Failed) as failed:
            api.call("WorkQueue.Result", "jobs", id=id + 1)
        assert failed.value.error.kind == "NotFound"
        api.close()

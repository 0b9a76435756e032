"""A program stays connected while its cluster is restored from a backup, or recovered from a lost quorum."""

from __future__ import annotations

import os
import signal
from functools import partial
from pathlib import Path

import pytest
import trio

import quorate
import quorate.blocking
from tests.helpers.devprocess import free_port
from tests.helpers.devprocess import quorate as command
from tests.helpers.restored_nodes import run, serve
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


@pytest.mark.long("faults")
@pytest.mark.parametrize("way", ["restored", "recovered"])
def test_a_connected_program_goes_on_with_the_cluster_that_took_over(way: str, tmp_path: Path) -> None:
    port, data = free_port(1), tmp_path / "data"
    url, peer = f"quorate://127.0.0.1:{port}", f"127.0.0.1:{port + 100}"
    nodes = [serve(data, port, "--cluster", f"n1={peer}", "--groups", "4")]

    def take_over() -> None:
        if way == "restored":
            run("snapshot", "save", str(tmp_path / "backup"), url=url)
        nodes[0].end(signal.SIGKILL)
        if way == "restored":
            run(
                "snapshot",
                "restore",
                "--lock-wait=0",
                str(tmp_path / "backup"),
                str(tmp_path / "new"),
                "--name",
                "n1",
            )
            nodes[0] = serve(tmp_path / "new", port, "--peer", peer)
        else:
            run("recover", str(data), "--lock-wait=0", "--yes")
            nodes[0] = serve(data, port, "--cluster", f"n1={peer}", "--groups", "4")

    async def main() -> None:
        ends: list[Exception] = []

        async def watch(task_status: trio.TaskStatus[None]) -> None:
            async with users.watch() as events:
                task_status.started()
                with pytest.raises(quorate.Compacted) as ended:
                    async for _ in events:
                        pass
                ends.append(ended.value)

        async def wait() -> None:
            with pytest.raises(quorate.SessionLost) as ended:
                async with client.lock("l"):
                    pass
            ends.append(ended.value)

        async with quorate.connect(url) as client, trio.open_nursery() as nursery:
            users, visits, held = client.map("users"), client.counter("visits"), client.lock("l")
            await users.put("alice", 1)
            assert await visits.add(2) == 2
            grant = await held.acquire()
            await nursery.start(watch)
            nursery.start_soon(wait)
            await trio.to_thread.run_sync(take_over)
            with trio.fail_after(GUARD_S):
                assert await users.get("alice") == 1
                assert await visits.add(1) == 3
                assert grant.lost
                async with held as again:
                    assert again.token > grant.token
                await users.put("bob", 2)
                while len(ends) < 2:
                    await trio.sleep(0.01)
                async with users.watch(initial=True) as events:
                    seen = {(await anext(events)).key for _ in range(2)}
                assert seen == {"alice", "bob"}

    try:
        trio.run(main)
    finally:
        nodes[0].end()


@pytest.mark.long("faults", but_first=True)
@pytest.mark.parametrize("way", ["restored", "recovered"])
def test_revisions_and_positions_that_were_lost_are_refused_with_the_reason(way: str, tmp_path: Path) -> None:
    port, data = free_port(1), tmp_path / "data"
    url, peer = f"quorate://127.0.0.1:{port}", f"127.0.0.1:{port + 100}"
    node = serve(data, port, "--cluster", f"n1={peer}", "--groups", "4")
    try:
        with quorate.blocking.connect(url) as client:
            kept = client.kv("k").put("a", 1)
            client.map("m").put("a", 1)
            run("snapshot", "save", str(tmp_path / "backup"), url=url)
            lost = client.kv("k").put("a", 2)
            with client.map("m").watch() as events:
                position = events.position
            assert position is not None
        node.end(signal.SIGKILL)
        if way == "restored":
            run(
                "snapshot",
                "restore",
                "--lock-wait=0",
                str(tmp_path / "backup"),
                str(tmp_path / "new"),
                "--name",
                "n1",
            )
            node = serve(tmp_path / "new", port, "--peer", peer)
        else:  # Other nodes had more than the one that is left.
            lost += 1000
            run("recover", str(data), "--lock-wait=0", "--yes")
            node = serve(data, port, "--cluster", f"n1={peer}", "--groups", "4")
        with quorate.blocking.connect(url) as client:
            space, text = client.kv("k"), f"revision {lost} was lost when the cluster was restored"
            for begin in (lambda: list(space.items(revision=lost)), lambda: space.get("a", revision=lost)):
                with pytest.raises(quorate.Compacted, match=text):
                    begin()
            with pytest.raises(quorate.Compacted, match=text), space.watch(revision=lost):
                pass
            assert space.get("a", revision=kept) == 1
            now = space.put("b", 3)
            with space.watch(revision=kept) as events:
                assert next(iter(events)).key == ("b" if way == "restored" else "a")
            assert dict(space.items(revision=now))["b"] == 3
            before = "from before this cluster was restored"
            with pytest.raises(quorate.BadPosition, match=before), client.map("m").watch(position=position):
                pass
            with pytest.raises(quorate.BadPosition, match=before):
                client.map("m", read=quorate.Causal(position)).get("a")
    finally:
        node.end()


@pytest.mark.long("faults")
def test_a_second_restore_of_a_backup_repeats_no_revision_of_the_etcd_api(tmp_path: Path) -> None:
    port = free_port(1)
    url, peer = f"quorate://127.0.0.1:{port}", f"127.0.0.1:{port + 100}"
    node = serve(tmp_path / "data", port, "--cluster", f"n1={peer}", "--groups", "1")
    try:
        with quorate.blocking.connect(url) as client:
            revisions = {"saved": client.etcd("saved").put("a", "1"), "later": 0}
        run("snapshot", "save", str(tmp_path / "backup"), url=url)
        # The last two take a backup whose revisions are the clock's already.
        for name, backup in (("a", "backup"), ("b", "backup"), ("c", "after a"), ("d", "after a")):
            node.end()
            run(
                "snapshot",
                "restore",
                "--lock-wait=0",
                str(tmp_path / backup),
                str(tmp_path / name),
                "--name",
                "n1",
            )
            node = serve(tmp_path / name, port, "--peer", peer)
            with quorate.blocking.connect(url) as client:
                for space, before in list(revisions.items()):
                    revisions[space] = client.etcd(space).put("a", "2")
                    assert before < revisions[space] < 10**14, "Lua's cjson writes only 14 digits"
            run("snapshot", "save", str(tmp_path / f"after {name}"), url=url)
    finally:
        node.end()


@pytest.mark.long("faults")
def test_a_backup_goes_through_a_link_and_replaces_no_pipe(tmp_path: Path) -> None:
    port, link, pipe = free_port(1), tmp_path / "link", tmp_path / "pipe"
    url = f"quorate://127.0.0.1:{port}"
    link.symlink_to(tmp_path / "backup")
    os.mkfifo(pipe)
    node = serve(tmp_path / "data", port, "--cluster", f"n1=127.0.0.1:{port + 100}", "--groups", "1")
    try:
        run("snapshot", "save", str(link), url=url)
        refused = command("snapshot", "save", str(pipe), url=url)
    finally:
        node.end()
    assert link.is_symlink() and (tmp_path / "backup").stat().st_size
    assert refused.returncode == 1 and "is a device or a pipe" in refused.stderr and pipe.is_fifo()


@pytest.mark.long("faults")
def test_a_consumer_gets_the_entries_that_follow_lost_ones(tmp_path: Path) -> None:
    port, data = free_port(1), tmp_path / "data"
    url, peer = f"quorate://127.0.0.1:{port}", f"127.0.0.1:{port + 100}"
    nodes = [serve(data, port, "--cluster", f"n1={peer}", "--groups", "4")]

    def restore() -> None:
        nodes[0].end(signal.SIGKILL)
        run(
            "snapshot",
            "restore",
            "--lock-wait=0",
            str(tmp_path / "backup"),
            str(tmp_path / "new"),
            "--name",
            "n1",
        )
        nodes[0] = serve(tmp_path / "new", port, "--peer", peer)

    async def main() -> None:
        got: list[object] = []
        ends: list[str] = []

        async def until(count: int) -> None:
            with trio.fail_after(GUARD_S):
                while len(got) < count:
                    await trio.sleep(0.01)

        async with quorate.connect(url) as client, trio.open_nursery() as nursery:
            log = client.log("l")

            async def consume() -> None:
                async for entry in log.consume("c"):
                    got.append(entry.value)

            async def tail() -> None:
                with pytest.raises(quorate.Compacted) as ended:
                    async for _ in log.tail(0):
                        pass
                ends.append(str(ended.value))

            await log.append_many(["a", "b"])
            nursery.start_soon(consume)
            nursery.start_soon(tail)
            await until(2)
            while await log.saved("c") != 2:
                await trio.sleep(0.01)
            await trio.to_thread.run_sync(partial(run, "snapshot", "save", str(tmp_path / "backup"), url=url))
            await log.append_many(["lost"] * 3)
            await until(5)
            while await log.saved("c") != 5:
                await trio.sleep(0.01)
            await trio.to_thread.run_sync(restore)
            with trio.fail_after(GUARD_S):
                await log.append("new")
            await until(6)
            assert got == ["a", "b", "lost", "lost", "lost", "new"]
            await log.append("newer")
            await until(7)
            while not ends:
                await trio.sleep(0.01)
            assert "that were read may be lost" in ends[0]
            nursery.cancel_scope.cancel()

    try:
        trio.run(main)
    finally:
        nodes[0].end()


@pytest.mark.long("faults")
def test_a_function_that_reads_a_snapshot_across_a_restore_runs_again(tmp_path: Path) -> None:
    port, backup, new = free_port(1), str(tmp_path / "backup"), tmp_path / "new"
    url, peer = f"quorate://127.0.0.1:{port}", f"127.0.0.1:{port + 100}"
    nodes = [serve(tmp_path / "data", port, "--cluster", f"n1={peer}", "--groups", "2")]
    seen: list[tuple[str, str]] = []

    def report(tx) -> tuple[str, str]:
        at = tx.get(last)
        before = tx.get(entries, 2 * at)
        if len(seen) < 2:  # The third run then has a snapshot of the whole map.
            last.set(at + 1)
        elif len(seen) == 2:
            nodes[0].end(signal.SIGKILL)
            run("snapshot", "restore", "--lock-wait=0", backup, str(new), "--name", "n1")
            nodes[0] = serve(new, port, "--peer", peer)
        seen.append((before, tx.get(entries, 2 * at + 1)))
        return seen[-1]

    try:
        with quorate.blocking.connect(url) as client:
            entries, last = client.map("entries"), client.value("last")
            last.set(0)
            entries.put_many(dict.fromkeys(range(6), "saved"))
            run("snapshot", "save", backup, url=url)
            entries.put_many(dict.fromkeys(range(6), "lost"))
            assert client.atomically(report, timeout=4 * GUARD_S) == ("saved", "saved")
            assert seen[2] == ("lost", "saved")
    finally:
        nodes[0].end()

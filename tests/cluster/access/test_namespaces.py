"""Namespaces on a real node: listed and deleted, from Python and from the command line."""

from __future__ import annotations

import asyncio
import io
import json
from pathlib import Path

import pytest
import trio

import quorate
import quorate.blocking
from quorate.router.client import namespaces
from quorate.router.client.namespaces import Namespaces
from quorate.shards.engine.admin.observing import NAMESPACES_MAX
from quorate.testing import Node, cluster
from tests.helpers.devprocess import Run
from tests.helpers.waiting import GUARD_S, guard_each_wait, wait_until

pytestmark = pytest.mark.cluster


async def counts(client: quorate.Client, prefix: str) -> list[tuple[str, int]]:
    return [(one.name, one.primitives) async for one in client.namespaces() if one.name.startswith(prefix)]


async def create(client: quorate.Client, namespace: str, count: int) -> None:
    async with trio.open_nursery() as nursery:
        for number in range(count):
            nursery.start_soon(client.counter(f"c{number:04}", namespace=namespace).increment)


def fill(node: Node, namespace: str, *names: str) -> None:
    with quorate.blocking.connect(node.url, namespace=namespace) as client:
        for name in names:
            client.counter(name).increment(timeout=GUARD_S)


async def test_a_namespace_is_deleted_with_all_kinds_of_names_and_no_other_is(node: Node) -> None:
    with guard_each_wait():
        async with quorate.connect(node.url, namespace="all é") as client:
            users, stock = client.map("users"), client.together("shop").counter("stock")
            await users.put("bob", 3)
            await stock.increment()
            await client.lock("held").acquire()
            await create(client, "all é", 2 * namespaces.CONCURRENT_DELETIONS_MAX)
            for neighbour in ("all", "all é2"):
                await create(client, neighbour, 1)
            count = 2 * namespaces.CONCURRENT_DELETIONS_MAX + 3
            assert await counts(client, "all") == [("all", 1), ("all é", count), ("all é2", 1)]
            assert await client.delete_namespace("all e\u0301") == count
            assert await counts(client, "all") == [("all", 1), ("all é2", 1)]
            assert (await users.get("bob"), await stock.increment()) == (None, 1)
            assert await client.delete_namespace("all gone") == 0
            with pytest.raises(TypeError, match="namespace"):
                await client.delete_namespace(None)  # type: ignore[arg-type]


async def test_holders_in_a_deleted_namespace_are_told_before_another_client_gets_their_lock(
    node: Node,
) -> None:
    with guard_each_wait():
        async with (
            quorate.connect(node.url, namespace="held", session_timeout=GUARD_S) as holder,
            quorate.connect(node.url, namespace="held") as client,
        ):
            grant = await holder.lock("theirs").acquire()
            async with client.lock("own"), client.map("own keys").lock("key"):
                assert await client.delete_namespace("held") == 3
                await trio.lowlevel.checkpoint()
            assert await counts(client, "held") == []
            assert await client.lock("theirs").try_acquire() is None
            with trio.fail_after(GUARD_S):
                while not grant.lost:
                    await trio.sleep(0.05)
            await grant.release()
            assert (await client.lock("theirs").acquire()).token > grant.token


async def test_namespaces_beyond_a_page_are_listed_once() -> None:
    names = [f"n{number:03}" for number in range(NAMESPACES_MAX + 5)]
    with cluster(1, groups=1) as running, guard_each_wait():
        async with quorate.connect(running.url) as client:
            async with trio.open_nursery() as nursery:
                for name in names:
                    nursery.start_soon(create, client, name, 2)
            assert await counts(client, "") == [(name, 2) for name in names]


async def test_a_cancelled_deletion_is_finished_by_the_next_one(node: Node) -> None:
    with trio.fail_after(GUARD_S):
        async with quorate.connect(node.url) as client:
            await create(client, "halved", 2 * namespaces.CONCURRENT_DELETIONS_MAX)
            with trio.CancelScope() as scope:
                await Namespaces(client.driver).delete("halved", lambda _: scope.cancel())
            assert scope.cancelled_caught
            assert await client.delete_namespace("halved") >= namespaces.CONCURRENT_DELETIONS_MAX // 2
            assert await counts(client, "halved") == []


def test_threads_and_asyncio_list_and_delete_namespaces(node: Node) -> None:
    async def delete() -> int:
        async with asyncio.timeout(GUARD_S), quorate.connect(node.url) as client:
            assert await counts(client, "styles") == [("styles 2", 1)]
            return await client.delete_namespace("styles 2")

    fill(node, "styles 1", "a", "b")
    fill(node, "styles 2", "a")
    with quorate.blocking.connect(node.url) as client:
        assert ("styles 1", 2) in list(client.namespaces(timeout=GUARD_S))
        assert client.delete_namespace("styles 1", timeout=GUARD_S) == 2
    assert asyncio.run(delete()) == 1


def test_the_command_deletes_the_default_namespace_only_if_told_so(run: Run, node: Node) -> None:
    fill(node, "", "a")
    fill(node, "named", "a", "b")
    assert {"namespace": "", "primitives": 1} in json.loads(run("namespace", "ls", "-w", "json")[1])
    assert "(default)" in run("namespace", "ls")[1]
    for wrong in [(), ("",), ("", "--yes"), ("named", "--default"), ("a\nb",), ("x" * 600,)]:
        assert run("namespace", "delete", *wrong, "--url", f"{node.url}/named")[:2] == (2, ""), wrong
    code, output, errors = run("namespace", "delete", "named", "-w", "json")
    assert (code, json.loads(output), errors) == (0, {"namespace": "named", "deleted": 2}, "")
    code, _, errors = run("namespace", "delete", "named")
    assert code == 3 and "'named' has no primitives" in errors
    assert run("namespace", "delete", "--default") == (0, "1\n", "")


def test_at_a_terminal_the_command_asks_first(run: Run, node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    fill(node, "asked", "a", "b")
    monkeypatch.setattr("quorate.ops.cli.confirming.can_ask", lambda: True)
    monkeypatch.setattr("quorate.ops.commands.data.namespace.can_ask", lambda: True)
    monkeypatch.setattr("sys.stdin", io.StringIO("\ny\n"))
    code, _, errors = run("namespace", "delete", "asked")
    assert code == 4 and "Delete the namespace 'asked' and everything in it (2 primitives)? [y/N]" in errors
    assert run("namespace", "delete", "asked")[:2] == (0, "2\n")
    fill(node, "asked", "a")
    assert run("namespace", "delete", "asked", "--yes") == (0, "1\n", "")


@pytest.mark.long("scenarios")
def test_deleting_needs_the_right_admin_and_works_at_a_quota(run: Run, node: Node, tmp_path: Path) -> None:
    def user(name: str, right: str) -> tuple[str, str]:
        if right:
            assert run("role", "set", name, right, "--namespace", "guarded")[0] == 0
        assert run("user", "set", name, name)[0] == 0
        assert run("token", "create", name, "--file", str(tmp_path / name))[0] == 0
        return "--token-file", str(tmp_path / name)

    fill(node, "guarded", "a", "b")
    fill(node, "foreign", "a")
    root, writer, owner = user("admin", ""), user("writer", "write"), user("owner", "admin")
    assert run("quota", "set", "guarded", "--keys", "1")[0] == 0
    assert run("access", "on", *root)[0] == 0
    try:
        wait_until(lambda: json.loads(run("quota", "ls", "-w", "json", *root)[1])[0]["reached"])
        code, _, errors = run("namespace", "ls", *owner)
        assert code == 7 and "needs the right read for everything" in errors
        code, _, errors = run("namespace", "delete", "guarded", *writer)
        assert code == 7 and "needs the right admin" in errors
        assert run("namespace", "delete", "foreign", *owner)[0] == 7
        assert run("namespace", "delete", "guarded", *owner) == (0, "2\n", "")
        assert "guarded" in run("quota", "ls", *root)[1]
    finally:
        assert run("access", "off", *root)[0] == 0


@pytest.mark.long("scenarios")
async def test_no_namespace_is_missed_and_none_is_left_while_slots_move() -> None:
    names = [f"n{number:02}" for number in range(50)]
    with cluster(1, groups=2) as running, guard_each_wait(3 * GUARD_S):
        async with quorate.connect(running.url) as client:
            for name in names:
                await create(client, name, 1)
            for operation, arguments in [("group-add", [2]), ("group-remove", [-1, 1, 2])]:
                await create(client, "passing", 1200)
                await client.admin(operation, *arguments)
                assert await client.delete_namespace("passing") == 1200
                is_moving = True
                with trio.fail_after(3 * GUARD_S):
                    while is_moving:
                        state = await client.admin("cluster")
                        is_moving = state["moves"] or state["evening_out_slots"] or state["emptied_groups"]
                        assert [name for name, _ in await counts(client, "n")] == names
                assert await counts(client, "") == [(name, 1) for name in names]

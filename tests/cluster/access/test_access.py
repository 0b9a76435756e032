"""Access control on real nodes: who gets in, what is refused, and what ends when a right is taken away."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio

import quorate
import quorate.blocking
from quorate.primitives.errors import OutcomeUnknown, PermissionDenied, QuorateError, SessionLost
from quorate.testing import Cluster
from tests.helpers.devprocess import Dev, free_port
from tests.helpers.devprocess import quorate as command
from tests.helpers.steady import steady_cluster
from tests.helpers.waiting import GUARD_S, guard_each_wait, wait_until
from tests.languages.api import Api

pytestmark = pytest.mark.cluster

LASTING_S = 3600.0
"""A session timeout whose keepalives are further apart than the guard, so they explain nothing that ends."""


class Secured:
    """A cluster with access control, and tokens for its users."""

    def __init__(self, running: Cluster, folder: Path) -> None:
        self.running, self.folder = running, folder
        self.url = running.url
        for words in (
            ("user", "set", "root", "admin"),
            ("role", "set", "shop", "write", "--prefix", "shop-"),
            ("role", "set", "reader", "read", "--prefix", "shop-"),
            ("user", "set", "alice", "shop"),
            ("user", "set", "bob", "reader"),
            ("user", "set", "carol", "shop"),
        ):
            self.run(*words, user=None)
        for user in ("root", "alice", "bob", "carol"):
            self.run("token", "create", user, "--file", str(folder / user), user=None)
        self.run("access", "on")

    def run(self, *words: str, user: str | None = "root", code: int = 0) -> str:
        """Runs a command as a user. Returns what it printed."""
        token = () if user is None else ("--token-file", str(self.folder / user))
        done = command(*words, *token, url=self.url)
        assert done.returncode == code, done.stderr
        return done.stdout + done.stderr

    def client(self, user: str, session_timeout: float = LASTING_S) -> Any:
        return quorate.connect(self.url, token=self.folder / user, session_timeout=session_timeout)


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secured]:
    with steady_cluster(3, directory=tmp_path_factory.mktemp("data")) as running:
        yield Secured(running, tmp_path_factory.mktemp("tokens"))


def test_clients_without_a_valid_token_are_refused_in_every_style(secured: Secured) -> None:
    async def strangers() -> None:
        with trio.fail_after(GUARD_S):
            async with quorate.connect(secured.url) as client:
                with pytest.raises(PermissionDenied, match="show a token"):
                    await client.map("shop-a").get("x")
            forged = (secured.folder / "alice").read_text().strip() + "a"
            async with quorate.connect(secured.url, token=forged) as client:
                with pytest.raises(PermissionDenied, match="the token is not valid"):
                    await client.map("shop-a").put("x", 1)

    trio.run(strangers)

    async def under_asyncio() -> None:
        async with asyncio.timeout(GUARD_S):
            async with quorate.connect(secured.url) as client:
                with pytest.raises(PermissionDenied, match="show a token"):
                    await client.map("shop-a").get("x")
            async with quorate.connect(secured.url, token=secured.folder / "alice") as client:
                await client.map("shop-a").put("x", 2)

    asyncio.run(under_asyncio())
    with quorate.blocking.connect(secured.url) as client, pytest.raises(PermissionDenied, match="a token"):
        client.map("shop-a").get("x")
    with quorate.blocking.connect(secured.url, token=secured.folder / "alice") as client:
        client.map("shop-a").put("x", 1)
        assert client.map("shop-a").get("x") == 1
    assert "show a token" in secured.run("map", "get", "shop-a", "x", user=None, code=7)


def test_completion_uses_the_token_file_of_its_line(
    secured: Secured, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("QUORATE_COMPLETION_TIMEOUT", f"{GUARD_S}s")
    monkeypatch.setenv("HOME", str(secured.folder))
    for line in (["user", "remove", "--token-file", "~/root"], ["--token-file=~/root", "user", "remove"]):
        assert command("completion", "next", "--", *line, "ali", url=secured.url).stdout == "alice\n"


def test_a_call_is_denied_alike_after_every_node_has_refused_the_client(secured: Secured) -> None:
    async def main() -> None:
        with trio.fail_after(GUARD_S):
            async with quorate.connect(secured.url) as client:
                while sum("show a token" in reason for reason in client.failures.values()) < 3:
                    await trio.sleep(0.01)
                for call in (client.counter("shop-n").increment, client.status, client.reach):
                    with pytest.raises(PermissionDenied, match="show a token"):
                        await call()

    trio.run(main)


def test_a_refusal_names_the_operation_the_primitive_and_the_missing_right(secured: Secured) -> None:
    async def main() -> None:
        with guard_each_wait():
            async with secured.client("alice") as alice, secured.client("bob") as bob:
                await alice.map("shop-b").put("x", 1)
                assert await bob.map("shop-b").get("x") == 1
                expected = "PUT of a map needs the right write, which bob does not have for 'shop-b'"
                with pytest.raises(PermissionDenied, match=expected):
                    await bob.map("shop-b").put("x", 2)
                with pytest.raises(PermissionDenied, match="for 'other'"):
                    await alice.map("other").put("x", 2)
                with pytest.raises(PermissionDenied, match="right admin"):
                    await alice.map("shop-b").delete()
                with pytest.raises(PermissionDenied, match="lacks"):
                    await alice.status()
                assert await alice.map("shop-b").get("x") == 1

    trio.run(main)


def test_a_first_write_is_refused_for_lack_of_the_right_to_write(secured: Secured) -> None:
    for name in ("shop-first", "first"):
        secured.run("map", "put", name, "x", "1")
    for name in ("shop-first", "shop-missing", "first", "missing"):
        assert "needs the right write" in secured.run("map", "put", name, "x", "2", user="bob", code=7)


def test_a_user_sees_the_names_only_of_what_it_may_read(secured: Secured) -> None:
    secured.run("map", "put", "secret", "x", "1")
    secured.run("map", "put", "shop-c", "x", "1")
    assert "secret" in secured.run("primitive", "ls")
    seen = secured.run("primitive", "ls", user="bob")
    assert "shop-c" in seen and "secret" not in seen


def test_who_may_read_everything_sees_the_clusters_health_and_no_session(secured: Secured) -> None:
    secured.run("role", "set", "watcher", "read")
    secured.run("user", "set", "dora", "watcher")
    secured.run("token", "create", "dora", "--file", str(secured.folder / "dora"))

    async def sees_the_waiter(user: str) -> bool:
        arguments = partial(secured.run, "status", "-w", "json", user=user)
        status = json.loads(await trio.to_thread.run_sync(arguments))
        assert isinstance(status["health"], list)
        return any(one["name"] == "shop-l" for one in status["waiting"])

    async def main() -> None:
        with guard_each_wait():
            async with (
                secured.client("alice") as alice,
                secured.client("carol") as carol,
                await alice.lock("shop-l").acquire(),
                trio.open_nursery() as nursery,
            ):
                nursery.start_soon(carol.lock("shop-l").acquire)
                with trio.fail_after(GUARD_S):
                    while await alice.lock("shop-l").waiting() == 0:
                        await trio.sleep(0.01)
                # A status leaves out the waiters of a group that answers late, or has just got a new leader.
                with trio.fail_after(GUARD_S):
                    while not await sees_the_waiter("root"):
                        await trio.sleep(0.01)
                assert not await sees_the_waiter("dora")
                async with secured.client("dora") as dora:
                    with pytest.raises(PermissionDenied, match="contended needs the right admin"):
                        await dora.admin("contended", 1)
                nursery.cancel_scope.cancel()

    trio.run(main)


def test_a_role_that_is_taken_away_ends_watches_waiting_calls_and_what_is_held(secured: Secured) -> None:
    async def main() -> None:
        ended: dict[str, type] = {}

        async def wait(client: quorate.Client, name: str, task_status: trio.TaskStatus[None]) -> None:
            task_status.started()
            await client.lock(name).acquire()

        async def until_ended(
            name: str, call: Any, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
        ) -> None:
            try:
                await call(task_status)
            except QuorateError as error:
                ended[name] = type(error)

        with guard_each_wait():
            async with secured.client("carol") as carol, secured.client("root") as root:
                await carol.map("shop-d").put("x", 1)
                await root.lock("shop-taken").acquire()

                async def watch(task_status: trio.TaskStatus[None]) -> None:
                    async with carol.map("shop-d").watch() as events:
                        task_status.started()
                        async for _ in events:
                            pass

                busy = await root.lock("shop-busy").acquire()
                # The test waits for this session to expire. It also passes if that happens early.
                async with secured.client("carol", 2) as brief:
                    async with trio.open_nursery() as nursery:
                        await nursery.start(until_ended, "watch", watch)
                        nursery.start_soon(until_ended, "wait", partial(wait, carol, "shop-taken"))
                        with trio.fail_after(GUARD_S):
                            while not await root.lock("shop-taken").waiting():
                                await trio.sleep(0.01)
                        held = await brief.lock("shop-held").acquire()
                        nursery.start_soon(until_ended, "brief", partial(wait, brief, "shop-busy"))
                        with trio.fail_after(GUARD_S):
                            while not await root.lock("shop-busy").waiting() and "brief" not in ended:
                                await trio.sleep(0.01)
                        assert ended.keys() <= {"brief"}
                        await trio.to_thread.run_sync(secured.run, "user", "set", "carol")
                    # A node refuses a wait, and also ends its session. Either can come first.
                    assert {ended.pop("brief"), ended.pop("wait")} <= {PermissionDenied, SessionLost}
                    assert ended == {"watch": PermissionDenied}
                    # Mutual exclusion holds: the lock is free once its holder knows that it has lost it.
                    async with root.lock("shop-held"):
                        assert held.state == "lost"
                    await busy.release()
                    async with root.lock("shop-busy"):
                        pass

    try:
        trio.run(main)
    finally:
        secured.run("user", "set", "carol", "shop")


@pytest.mark.parametrize("timeout", [10 * GUARD_S, LASTING_S])
def test_who_holds_a_lock_learns_soon_that_the_right_is_gone(secured: Secured, timeout: float) -> None:
    """Before the session's next keepalive, which is due later than the guard."""

    async def main() -> None:
        with trio.fail_after(GUARD_S):
            token = secured.folder / "carol"
            async with quorate.connect(secured.url, token=token, session_timeout=timeout) as carol:
                with pytest.raises(SessionLost):
                    async with carol.lock(f"shop-held-{timeout}"):
                        await trio.to_thread.run_sync(secured.run, "user", "set", "carol")
                        await trio.sleep_forever()

    trio.run(main)
    secured.run("user", "set", "carol", "shop")


def test_a_command_that_cuts_off_its_own_caller_reports_success(secured: Secured) -> None:
    secured.run("user", "set", "leaver", "admin")
    ids = [secured.run("token", "create", "leaver", "--file", str(secured.folder / name)) for name in "ab"]
    secured.run("token", "revoke", ids[0].strip(), user="a")
    secured.run("token", "revoke", ids[0].strip(), user="a", code=7)
    assert ids[0].strip() not in secured.run("token", "ls")
    secured.run("user", "remove", "leaver", user="b")
    assert "leaver" not in secured.run("user", "ls")


def test_a_revoked_token_ends_its_clients(secured: Secured, tmp_path: Path) -> None:
    file = tmp_path / "token"
    id = secured.run("token", "create", "alice", "--file", str(file)).strip()

    async def main() -> None:
        with trio.fail_after(GUARD_S):
            token = file.read_text()
            async with quorate.connect(secured.url, token=token, session_timeout=LASTING_S) as client:
                await client.map("shop-e").put("x", 1)
                await trio.to_thread.run_sync(secured.run, "token", "revoke", id)
                with pytest.raises((PermissionDenied, OutcomeUnknown, SessionLost)):
                    while True:
                        await client.map("shop-e").put("x", 1)
                        await trio.sleep(0.05)
                with pytest.raises(PermissionDenied):
                    await client.map("shop-e").get("x")

    trio.run(main)


async def until_refused(url: str, token: str) -> None:
    """Waits until a node refuses a token."""
    while True:
        async with quorate.connect(url, token=token) as client:
            try:
                await client.reach()
            except PermissionDenied:
                return
        await trio.sleep(0.05)


@pytest.mark.long("scenarios")
def test_a_token_that_is_changed_in_its_file_ends_nothing(secured: Secured, tmp_path: Path) -> None:
    file = tmp_path / "token"
    old = secured.run("token", "create", "alice", "--file", str(file)).strip()
    new = tmp_path / "new"
    calls = 0

    async def main() -> None:
        with guard_each_wait():
            async with (
                secured.client("carol") as carol,
                quorate.connect(secured.url, token=file, session_timeout=GUARD_S) as client,
            ):
                got: dict[str, Any] = {}

                async def watch(task_status: trio.TaskStatus[None]) -> None:
                    async with client.map("shop-w").watch() as events:
                        task_status.started()
                        got["event"] = (await anext(events)).key

                async def take() -> None:
                    got["element"] = await client.queue("shop-q").take()

                async def wait() -> None:
                    async with client.lock("shop-busy"):
                        got["lock"] = True

                async def call() -> None:
                    nonlocal calls
                    with trio.fail_after(GUARD_S):
                        while len(got) < 3:
                            calls += await client.counter("shop-n").add(1) > 0

                held = await client.lock("shop-held").acquire()
                busy = await carol.lock("shop-busy").acquire()
                async with trio.open_nursery() as nursery:
                    await nursery.start(watch)
                    for one in (take, wait, call):
                        nursery.start_soon(one)
                    with trio.fail_after(GUARD_S):
                        while not (calls and await carol.lock("shop-busy").waiting()):
                            await trio.sleep(0.01)
                    revoked = file.read_text()
                    await trio.to_thread.run_sync(secured.run, "token", "create", "alice", "--file", str(new))
                    new.replace(file)
                    await trio.to_thread.run_sync(secured.run, "token", "revoke", old)
                    for node in secured.running.nodes:
                        await until_refused(node.url, revoked)
                    await carol.map("shop-w").put("x", 1)
                    await carol.queue("shop-q").offer("y")
                    await busy.release()
                assert got == {"event": "x", "element": "y", "lock": True}
                assert await client.counter("shop-n").get() == calls
                assert held.state == "connected"

    trio.run(main)


@pytest.mark.long("scenarios")
def test_clients_without_a_user_are_listed_before_access_control_is_switched_on(secured: Secured) -> None:
    secured.run("access", "off")

    async def main() -> dict[str, Any]:
        with trio.fail_after(GUARD_S):
            async with quorate.connect(secured.url) as stranger, secured.client("alice") as alice:
                await stranger.map("shop-f").put("x", 1)
                await alice.map("shop-f").put("x", 1)
                shown = await trio.to_thread.run_sync(secured.run, "access", "show", "-w", "json")
                return json.loads(shown)

    shown = trio.run(main)
    assert (shown["on"], shown["you"], list(shown["without_user"])) == (False, "root", ["127.0.0.1"])
    secured.run("access", "on")
    assert json.loads(secured.run("access", "show", "-w", "json"))["without_user"] == {}


@pytest.mark.long("gate")
def test_callers_of_the_grpc_api_are_listed_by_their_connections() -> None:
    """They share one client inside the node, which ends when they are idle."""
    port = free_port(1)
    with Dev("--grpc", str(port), groups=1) as dev, ExitStack() as stack:
        client = stack.enter_context(quorate.blocking.connect(dev.wait_for(r"ready: (\S+)")[1]))
        for _ in range(5):
            stack.enter_context(Api(f"127.0.0.1:{port}", "")).call("Map.Size", "users")
        assert client.status()["without_user"]["127.0.0.1"] >= 6  # With its own, at the native port.


def test_each_command_finds_a_user_whose_accent_is_typed_apart(secured: Secured) -> None:
    for line in ("user set {} reader", "token create {}", "user remove {}"):
        secured.run(*line.format("rene\u0301").split())
    assert "ren\xe9" not in secured.run("user", "ls")


def test_the_last_administrator_stays_and_access_control_can_be_switched_off(secured: Secured) -> None:
    assert "no administrator could get in" in secured.run("user", "remove", "root", code=1)
    assert "needs the right admin" in secured.run("access", "off", user="alice", code=7)
    secured.run("access", "off")
    assert secured.run("map", "put", "anything", "x", "1", user=None)
    assert "you have shown no token" in secured.run("access", "on", user=None, code=1)
    secured.run("access", "on")
    get = ("map", "get", "anything", "x")
    wait_until(lambda: command(*get, url=secured.url).returncode == 7)


@pytest.mark.long("scenarios")
def test_a_restore_says_that_revoked_tokens_are_valid_again(secured: Secured, tmp_path: Path) -> None:
    secured.run("snapshot", "save", str(tmp_path / "backup"))
    data = tmp_path / "data"
    restore = ("snapshot", "restore", "--lock-wait=0", str(tmp_path / "backup"), str(data), "--name", "n1")
    printed = secured.run(*restore, user=None)
    for words in ("revoked since then are valid again", "`quorate token ls`", "`quorate token revoke`"):
        assert words in printed
    assert f"`quorate access recover {data}`" in printed


@pytest.mark.long("scenarios")
def test_one_who_is_locked_out_gets_back_in_on_a_nodes_machine(
    secured: Secured, tmp_path_factory: pytest.TempPathFactory
) -> None:
    data = next(tmp_path_factory.getbasetemp().glob("data*/**/store")).parent
    secured.run("user", "set", "recovery", "reader")
    secured.run("token", "create", "recovery", "--file", str(secured.folder / "namesake"))
    done = command("access", "recover", str(data), url=None)
    assert done.returncode == 0, done.stderr
    (secured.folder / "recovery").write_text(done.stdout)
    show = ("access", "show", "--token-file", str(secured.folder / "recovery"))
    wait_until(lambda: command(*show, url=secured.url).returncode == 0)
    assert "recovery" in secured.run("access", "show", user="recovery")
    secured.run("user", "remove", "recovery", user="namesake", code=7)
    secured.run("user", "remove", "recovery", user="recovery")
    assert "not the directory of a node" in command("access", "recover", str(secured.folder), url=None).stderr

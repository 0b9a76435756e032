"""An export shows one moment and loses no timer, or it fails."""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Iterator
from itertools import count
from typing import Any

import pytest
import trio

from quorate import blocking
from quorate.ops.backups.saving import BackupJob
from quorate.ops.transfer.sources import LiveSource
from quorate.primitives.errors import PermissionDenied
from quorate.testing import Node
from tests.helpers import devprocess
from tests.helpers.steady import steady_cluster
from tests.helpers.waiting import wait_until

pytestmark = pytest.mark.cluster

TOKENS: dict[str, tuple[Callable[[Any], object], Callable[[Any], object]]] = {
    "map": (lambda one: one.put("k", "token"), lambda one: one.remove("k")),
    "sorted_map": (lambda one: one.put("k", "token"), lambda one: one.remove("k")),
    "set": (lambda one: one.add("token"), lambda one: one.remove("token")),
    "sorted_set": (lambda one: one.add("token"), lambda one: one.remove("token")),
    "multimap": (lambda one: one.put("k", "token"), lambda one: one.remove("k", "token")),
    "counter_map": (lambda one: one.set("token", 1), lambda one: one.remove("token")),
    "value": (lambda one: one.set("token"), lambda one: one.set(None)),
    "tree": (lambda one: one.create("/token", 1), lambda one: one.remove("/token")),
    "queue": (lambda one: one.offer("token"), lambda one: one.poll()),
    "list": (lambda one: one.append("token"), lambda one: one.clear()),
    "kv": (lambda one: one.put("k", "token"), lambda one: one.remove("k")),
    "etcd": (lambda one: one.put("k", "token"), lambda one: one.remove("k")),
    "counter": (lambda one: one.set(777), lambda one: one.set(0)),
}
"""For each type: how to give it a token, and how to take the token away again."""
_NUMBERS = count()


@pytest.fixture(scope="module")
def node() -> Iterator[Node]:
    with steady_cluster(1, machines=["tests.cluster.desk"]) as running:
        yield running.nodes[0]


@pytest.fixture
def client(run, node: Node, monkeypatch: pytest.MonkeyPatch) -> Iterator[blocking.Client]:
    url = f"{node.url}/space{next(_NUMBERS)}"
    monkeypatch.setenv("QUORATE_URL", url)
    with blocking.connect(url) as connected:
        yield connected


def forbid_backups(monkeypatch: pytest.MonkeyPatch) -> None:
    async def refuse(_):
        raise PermissionDenied("it needs the right admin")

    monkeypatch.setattr(BackupJob, "run", refuse)


def before_each_lookup(monkeypatch: pytest.MonkeyPatch, action: Callable[[str], object]) -> None:
    """Runs ``action`` whenever a live export is about to read a primitive."""
    find = LiveSource.find

    async def acting(self, name):
        await trio.to_thread.run_sync(action, name)
        return await find(self, name)

    monkeypatch.setattr(LiveSource, "find", acting)


@pytest.mark.parametrize("may_back_up", [True, False])
@pytest.mark.parametrize(("name", "counters"), [*((name, 0) for name in TOKENS), ("counter", 100)])
def test_a_token_that_evades_every_read_is_not_lost(
    run, client, monkeypatch, name, counters, may_back_up
) -> None:
    """The token is always in the primitive that is not being read, so two reads give the same lines."""
    for number in range(counters):
        client.counter(f"c{number}").set(1)
    give, take = TOKENS[name]
    handles = {one: getattr(client, name)(one) for one in "ab"}
    give(handles["b"]), take(handles["b"]), give(handles["a"])

    def evade(read: str) -> None:
        if read in handles:
            give(handles["b" if read == "a" else "a"])
            take(handles[read])

    before_each_lookup(monkeypatch, evade)
    if not may_back_up:
        forbid_backups(monkeypatch)
    code, text, err = run("export")
    if may_back_up:
        assert (code, text.count("777" if name == "counter" else "token")) == (0, 1), err
    else:
        assert (code, text) == (4, "")
        assert ("64 at a time" if counters else "changed during the export") in err and "right admin" in err


def test_writes_to_other_data_and_the_passing_of_time_need_no_backup(run, client, monkeypatch) -> None:
    for name, (give, _) in TOKENS.items():
        give(getattr(client, name)(f"mine {name}"))
    client.map("mine map").put("expiring", 1, ttl=3600)
    client.work_queue("mine work").submit("task", delay=3600)
    client.log("mine log").append(1)
    names = [one.name for one in client.primitives()]
    before_each_lookup(monkeypatch, lambda _: client.map("other").put_many(dict.fromkeys(range(40), 1)))
    forbid_backups(monkeypatch)
    code, text, err = run("export", *names)
    assert (code, text.count("token")) == (0, len(TOKENS) - 1), err


@pytest.mark.parametrize("may_back_up", [True, False])
def test_more_counters_than_a_transaction_can_read_are_exported(
    run, client, monkeypatch, may_back_up
) -> None:
    for number in range(100):
        client.counter(f"c{number}").set(1)
    if not may_back_up:
        forbid_backups(monkeypatch)
    client.close()

    def export_at_rest():
        done = run("export")
        return (may_back_up or "the cluster is in use" not in done[2]) and done

    code, text, err = wait_until(export_at_rest)  # Sessions end in the background.
    assert (code, sum(json.loads(line).get("value", 0) for line in text.splitlines())) == (0, 100), err


def test_a_primitive_that_is_deleted_meanwhile_is_left_out(run, client, monkeypatch) -> None:
    for name in "ab":
        client.value(name).set(name)
    before_each_lookup(monkeypatch, lambda name: name == "b" and client.value("a").delete())
    code, text, _ = run("export")
    assert (code, json.loads(text.splitlines()[-1])["primitives"]) == (0, 1)


@pytest.mark.parametrize("kind", ["timers", "holds", "failed calls", "nothing"])
def test_a_state_machine_loses_its_timers_only_on_request(run, client, tmp_path, kind) -> None:
    for name, what in (("desk", kind), ("other", "nothing")):
        client.machine(name, kind="Desk").call("start", what)
    if kind == "failed calls":
        wait_until(lambda: "failed calls" in run("export")[2])
    assert run("snapshot", "save", str(tmp_path / "backup"))[0] == 0
    for export in (("export",), ("export", "--snapshot", str(tmp_path / "backup"))):
        code, text, err = run(*export)
        if kind == "nothing":
            assert code == 0, err
        else:
            assert code == 4 and '"end"' not in text
            assert f"'desk' has {kind}, " in err and "snapshot save" in err
        assert run(*export, "other")[0] == run(*export, "--without-timers")[0] == 0


def test_a_user_who_cannot_look_for_timers_is_told_the_remedy(run, client, monkeypatch) -> None:
    client.machine("desk", kind="Desk").call("start", "timers")
    forbid_backups(monkeypatch)
    code, text, err = run("export")
    assert (code, text) == (4, "") and "--without-timers" in err
    assert run("export", "--without-timers")[0] == 0


def test_replace_refuses_a_pipe_and_accepts_a_redirected_file(run, client, tmp_path, monkeypatch) -> None:
    client.value("v").set("old")
    text = run("export")[1].replace("old", "new")
    for source in ("-", "/dev/stdin"):
        done = devprocess.quorate("import", source, "--replace", url=os.environ["QUORATE_URL"], stdin=text)
        assert (done.returncode, client.value("v").get()) == (2, "old")
        assert "Write the export to a file" in done.stderr
    (tmp_path / "export").write_text(text)
    with (tmp_path / "export").open() as file:
        monkeypatch.setattr("sys.stdin", file)
        assert run("import", "-", "--replace")[0] == 0
    assert client.value("v").get() == "new"

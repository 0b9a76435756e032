"""A link between two nodes is cut, while both still reach a third; or a node lags with all links up."""

import math
import os
import threading
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection

import pytest

import quorate
from quorate.blocking import Replica, connect
from quorate.ops.cli import app
from quorate.shards.node import cut_links
from quorate.shards.runtime.peers.mux import Mux
from quorate.shards.storage.store.rocks import RocksStore
from quorate.shards.storage.store.space import DiskSpace
from tests.helpers.devprocess import free_port
from tests.helpers.waiting import GUARD_S, wait_until
from tests.languages.api import Api, clock

pytestmark = [pytest.mark.cluster, pytest.mark.long("faults"), pytest.mark.interpreted]


@pytest.fixture
def cut(monkeypatch):
    """The two nodes whose names are added to this set lose their link."""
    names, send, dial = set(), Mux.send, Mux._dial

    def send_unless_cut(mux, name, sections):
        if {mux._name, name} == names:
            mux.drop(name, "cut")
        else:
            send(mux, name, sections)

    async def dial_unless_cut(mux, name, purpose):
        return {mux._name, name} != names and await dial(mux, name, purpose)

    monkeypatch.setattr(Mux, "send", send_unless_cut)
    monkeypatch.setattr(Mux, "_dial", dial_unless_cut)
    return names


@pytest.fixture
def probes():
    """The address of each node's health checks."""
    port = free_port(3)
    return {f"n{at + 1}": f"127.0.0.1:{port + at}" for at in range(3)}


@pytest.fixture
def api():
    """The address of n1's gRPC API."""
    return f"127.0.0.1:{free_port(1)}"


@pytest.fixture
def urls(cut, probes, api, tmp_path):
    """Three nodes in this process. n1 leads group 0 and group 1, and n2 group 2."""
    port = free_port(3)
    peers = {f"n{at + 1}": f"127.0.0.1:{port + 100 + at}" for at in range(3)}
    addresses = [f"127.0.0.1:{port + at}" for at in range(3)]
    with ExitStack() as stack:
        replicas = [
            stack.enter_context(
                Replica(
                    quorate.ReplicaConfig(
                        name=name,
                        data=tmp_path / name,
                        listen=address,
                        health=probes[name],
                        grpc=api if name == "n1" else None,
                        cluster=peers,
                        groups=3,
                    )
                )
            )
            for name, address in zip(peers, addresses, strict=True)
        ]
        for replica in replicas:
            replica.ready(timeout=GUARD_S)
        found = [f"quorate://{address}" for address in addresses]
        run(found[0], "pause")
        for group, node in (("0", "n1"), ("1", "n1"), ("2", "n2")):
            run(found[0], "group", "move-leader", group, node)
        yield found


@pytest.fixture
def leaders_stay(monkeypatch):
    """As where no node reaches all others."""
    monkeypatch.setattr(cut_links, "CHECKS_MIN", math.inf)


def run(url, *words):
    assert app.run([*map(str, words), "--url", url]) == 0


def wait_for_the_cut(url, **options):
    with connect(url, **options) as client:
        wait_until(lambda: not client.status()["ready"])


def test_the_node_that_reaches_both_ends_leads_until_the_link_is_back(cut, urls):
    def leaders():
        with connect(urls[2]) as client:
            return [one.get("leader") for one in client.admin("groups")]

    run(urls[0], "resume")
    cut.update(("n1", "n2"))
    wait_until(lambda: leaders() == [3, 3, 3, 3], state=leaders)
    for url in urls:  # Each group must ask another what a new name stands for.
        with connect(url) as client:
            client.map(url).put_many(dict.fromkeys(range(30), 1), timeout=GUARD_S)
    run(urls[2], "rebalance")
    cut.clear()
    wait_until(lambda: leaders()[1:] == [1, 2, 3], state=leaders)


def test_a_new_client_finds_a_node_that_reaches_the_leader(cut, urls, leaders_stay):
    with connect(urls[2]) as client:
        names = [f"counter {number}" for number in range(30)]
        groups = {client.counter(name).add(1) and group_of(client, name): name for name in names}
    cut.update(("n1", "n2"))
    wait_for_the_cut(urls[0])
    with connect(urls[0]) as client:
        assert client.counter(groups[2]).get(timeout=GUARD_S) == 1


def test_a_grpc_program_is_sent_elsewhere_only_if_it_needs_a_leader_behind_the_cut(
    cut, urls, api, leaders_stay
):
    with connect(urls[2]) as client:
        names = [f"lock {number}" for number in range(30)]
        groups = {client.lock(name).acquire().release() and group_of(client, name): name for name in names}
    with Api(api, secret="") as near, Api(api, secret="") as far:
        held = [one.open().call("Lock.Acquire", groups[at]).held for one, at in ((near, 1), (far, 2))]
        cut.update(("n1", "n2"))
        assert "no leader of group 2" in wait_until(lambda: far.ping(held[1]).trouble)
        assert not near.ping(held[0]).trouble


def test_a_session_that_moves_behind_the_cut_reaches_its_leader_through_another_node(
    cut, urls, api, leaders_stay
):
    with connect(urls[2]) as client:
        names = [f"lock {number}" for number in range(30)]
        groups = {client.lock(name).acquire().release() and group_of(client, name): name for name in names}
    with Api(api, secret="") as before, Api(api, secret="") as after:
        grant = before.open(secret=(secret := os.urandom(32))).call("Lock.Acquire", groups[2])
        cut.update(("n1", "n2"))
        after.open(secret=secret, generation=1, claims=[{"held": grant.held, "ticket": grant.ticket}])
        assert wait_until(lambda: list(after.ping(grant.held).held_until))[0] > clock()


def group_of(client, name):
    return client.admin("primitive-info", name)["partitions"][0]["group"]


def test_a_node_that_has_missed_a_revocation_serves_nobody_until_it_has_caught_up(
    cut, urls, probes, leaders_stay, tmp_path
):
    root, leaked, n2 = tmp_path / "root", tmp_path / "leaked", urls[1].removeprefix("quorate://")
    run(urls[0], "user", "set", "root", "admin")
    for file in (root, leaked):
        run(urls[0], "token", "create", "root", "--file", file)
    run(urls[0], "access", "on", "--token-file", root)
    with connect(urls[1], token=leaked.read_text(), session_timeout=GUARD_S) as thief:
        thief.map("m").put("before", 1, timeout=GUARD_S)
        cut.update(("n1", "n2"))
        wait_for_the_cut(urls[1], token=root)
        run(urls[0], "token", "revoke", leaked.read_text().split("_")[1], "--token-file", root)
        wait_until(lambda: "no news" in thief.failures.get(n2, ""))
        assert "[-] users: it has missed a change" in readiness(probes["n2"])
        cut.clear()
        wait_until(lambda: "not valid" in thief.failures.get(n2, ""))
        wait_until(lambda: readiness(probes["n2"]) == "ok\n")


@pytest.fixture(params=["almost full", "full", "stalls"])
def bad_disk(request, monkeypatch):
    """In this block n3's disk takes no entries, has no room at all, or refuses writes though it has
    space. With ``hangs`` it finishes no sync."""
    is_well, shortages = threading.Event(), []
    look, check, has_room, sync = (
        DiskSpace._measure_free,
        DiskSpace.check,
        DiskSpace.has_room,
        RocksStore.sync,
    )
    is_well.set()

    def look_at_little(space):
        if is_well.is_set() or "n3" not in space._directory.parts:
            return look(space)
        space.free = space.reserve // 7 if request.param == "almost full" else 0
        return space.free

    def check_and_note(space, previous):
        if previous:
            shortages.append(previous)
        return check(space, previous)

    def has_room_if_well(space, size=0):
        return (is_well.is_set() or "n3" not in space._directory.parts) and has_room(space, size)

    def sync_later(store):
        if "n3" in store.space._directory.parts:
            is_well.wait()
        sync(store)

    @contextmanager
    def failing():
        is_well.clear()
        try:
            if "full" in request.param:
                wait_until(lambda: shortages)
            yield
        finally:
            is_well.set()

    if request.param == "hangs":
        monkeypatch.setattr(RocksStore, "sync", sync_later)
    elif request.param == "stalls":
        monkeypatch.setattr(DiskSpace, "has_room", has_room_if_well)
    else:
        monkeypatch.setattr(DiskSpace, "_measure_free", look_at_little)
        monkeypatch.setattr(DiskSpace, "check", check_and_note)
    return failing


def is_denied(client):
    try:
        client.map("m").get("before", timeout=GUARD_S)
    except quorate.PermissionDenied:
        return True
    return False


def readiness(address):
    with closing(HTTPConnection(address, timeout=GUARD_S)) as connection:
        connection.request("GET", "/readyz")
        return connection.getresponse().read().decode()


def has_no_news(url, token):
    """Asks with a new client, which knows no other node. Waits until the node greets or refuses it."""
    with connect(url, token=token) as client:
        seen = []

        def has_answered():
            seen[:] = client.failures.values()
            return not seen or "no news" in seen[0]

        wait_until(has_answered, state=lambda: seen)
        return bool(seen)


def read_at(url, token):
    with connect(url, token=token) as client:
        return client.map("m").get("before", timeout=GUARD_S)


@pytest.mark.parametrize(
    ("bad_disk", "change"),
    [
        *(("almost full", change) for change in ("token", "right", "access on")),
        *((fault, "token") for fault in ("full", "stalls", "hangs")),
    ],
    indirect=["bad_disk"],
)
def test_a_node_with_a_bad_disk_serves_no_withdrawn_access(bad_disk, urls, tmp_path, change):
    root, bob = tmp_path / "root", tmp_path / "bob"
    run(urls[0], "group", "move-leader", "3", "n1")  # A stalled leader answers no read.
    run(urls[0], "role", "set", "app", "write")
    for user, role, file in (("root", "admin", root), ("bob", "app", bob)):
        run(urls[0], "user", "set", user, role)
        run(urls[0], "token", "create", user, "--file", file)
    if change != "access on":
        run(urls[0], "access", "on", "--token-file", root)
    withdrawal = {
        "token": ("token", "revoke", bob.read_text().split("_")[1]),
        "right": ("role", "set", "app", "none"),
        "access on": ("access", "on"),
    }[change]
    with connect(urls[2], token=None if change == "access on" else bob, session_timeout=GUARD_S) as client:
        client.map("m").put("before", 1, timeout=GUARD_S)
        with bad_disk():
            run(urls[0], *withdrawal, "--token-file", root)
            wait_until(lambda: is_denied(client))
    assert read_at(urls[2], root) == 1


def test_a_node_with_a_bad_disk_serves_reads_while_its_users_are_current(
    bad_disk, urls, tmp_path, monkeypatch
):
    root, spare = tmp_path / "root", tmp_path / "spare"
    run(urls[0], "group", "move-leader", "3", "n1")  # A stalled leader answers no read.
    run(urls[0], "user", "set", "root", "admin")
    run(urls[0], "token", "create", "root", "--file", root)
    run(urls[0], "access", "on", "--token-file", root)
    lagging, check = [], cut_links.PartitionWatcher._check_access

    async def check_and_note(links, views, *, lags):
        await check(links, views, lags=lags)
        if lags and views and links._engine.node == 3:
            lagging.append(links._missed_version)

    monkeypatch.setattr(cut_links.PartitionWatcher, "_check_access", check_and_note)
    with connect(urls[2], token=root, session_timeout=GUARD_S) as client:
        client.map("m").put("before", 1, timeout=GUARD_S)
        with bad_disk():
            run(urls[0], "quota", "set", "shop", "--keys", "5", "--token-file", root)
            wait_until(lambda: lagging)
            assert lagging[0] == 0
            assert read_at(urls[2], root) == 1
            run(urls[0], "token", "create", "root", "--file", spare, "--token-file", root)
            wait_until(lambda: has_no_news(urls[2], root))
            run(urls[0], "token", "revoke", spare.read_text().split("_")[1], "--token-file", root)
            wait_until(lambda: lagging[-1] == 0)
            assert read_at(urls[2], root) == 1

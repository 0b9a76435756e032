"""A link between two nodes is cut, while both still reach a third."""

import math
from contextlib import ExitStack

import pytest

import quorate
from quorate.blocking import Replica, connect
from quorate.ops.cli import app
from quorate.shards.node import cut_links
from quorate.shards.runtime.peers.mux import Mux
from tests.helpers.devprocess import free_port
from tests.helpers.waiting import GUARD_S, wait_until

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
def urls(cut, tmp_path):
    """Three nodes in this process. n1 leads group 0 and group 1, and n2 group 2."""
    port = free_port(3)
    peers = {f"n{at + 1}": f"127.0.0.1:{port + 100 + at}" for at in range(3)}
    addresses = [f"127.0.0.1:{port + at}" for at in range(3)]
    with ExitStack() as stack:
        replicas = [
            stack.enter_context(
                Replica(
                    quorate.ReplicaConfig(
                        name=name, data=tmp_path / name, listen=address, cluster=peers, groups=3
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
    monkeypatch.setattr(cut_links, "LOOKS_MIN", math.inf)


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


def group_of(client, name):
    return client.admin("primitive-info", name)["partitions"][0]["group"]


def test_a_node_that_has_missed_a_revocation_serves_nobody_until_it_has_caught_up(
    cut, urls, leaders_stay, tmp_path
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
        cut.clear()
        wait_until(lambda: "not valid" in thief.failures.get(n2, ""))

"""A cluster of release 1.2 takes its state machines to feature level 16, which accepts edits."""

from __future__ import annotations

import json
import signal
from contextlib import ExitStack, contextmanager

import pytest

from quorate import blocking
from tests.compat.upgrading import Counting
from tests.helpers import databases, sealed
from tests.helpers.devprocess import quorate
from tests.helpers.machine_hosts import some_hosts
from tests.helpers.nodeprocess import refused
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster

ORDERS = """
import prometheus_client
import quorate

FEE = 1
prometheus_client.Counter("imports", "A second import in one process fails here.")

class Orders(quorate.StateMachine, version=1):
    counts = quorate.StateTable()
    clerks = quorate.StateTable()

    def count(self, key, amount=1):
        self.counts[key] = self.counts.get(key, 0) + amount
        return self.counts[key]

    @quorate.command
    def add(self):
        self.count("fees", FEE)
        self.after(0.2, self.count, "shipped")
        return self.count("orders")

    @quorate.command
    def tick(self, number):
        if self.count("ticks") != number:
            raise ValueError("a timer ran twice")
        self.after(0.1, self.tick, number + 1)

    @quorate.command
    def enter(self, clerk):
        self.clerks[self.session] = clerk
        self.hold()

    def session_ended(self, session):
        self.count(self.clerks.pop(session) + " left")

    @quorate.query
    def get(self, key):
        return self.counts.get(key, 0)
"""
EDITED = ORDERS.replace("FEE = 1", "FEE = 100").replace("import quorate", "import quorate, uuid")
EDITED = EDITED.replace(
    'self.count("fees", FEE)', 'self.count("fees", FEE); self.counts["id"] = uuid.uuid4().hex'
)
"""The rules of level 15 forbid the second edit, also for a new class."""


def orders_of(client):
    return client.machine("shop", kind="Orders")


class Shop:
    """Uses a state machine through an upgrade. It always has calls, timers and holds in progress."""

    def __init__(self, url, ends):
        self._url = url
        self._ann, self._bob, self._client = (
            ends.enter_context(blocking.connect(url, session_timeout=GUARD_S)) for _ in range(3)
        )
        self._orders = orders_of(self._client)
        self._counting = Counting(url, lambda client: orders_of(client).call("add", timeout=GUARD_S))
        orders_of(self._ann).call("enter", "ann")
        orders_of(self._bob).call("enter", "bob")
        self._orders.call("tick", 1)

    def _get(self, key):
        return self._orders.ask("get", key, timeout=GUARD_S)

    @contextmanager
    def under_load(self):
        with self._counting.running():
            self.wait_for_more()
            yield

    def wait_for_more(self):
        self._counting.wait_for_more()
        ticks = self._get("ticks")
        wait_until(lambda: self._get("ticks") > ticks)

    def raise_level(self):
        """Also ends one hold, which release 1.2 has stored, just before that."""
        self._ann.close()
        # A busy node may be ready before the leader of group 0 has a connection to it.
        wait_until(lambda: quorate("cluster", "upgrade", url=self._url).returncode == 0)

    def check(self):
        """Checks that each call, timer and hold has counted once, and that the edit is in effect."""
        count, fees = self._counting.count, self._get("fees")
        assert fees > count and (fees - count) % 99 == 0
        assert (self._orders.call("add"), self._get("fees")) == (count + 1, fees + 100)
        assert self._get("bob left") == 0
        self._bob.close()
        wait_until(lambda: self._get("shipped") > count and self._get("bob left"))
        assert [self._get(key) for key in ("shipped", "ann left", "bob left")] == [count + 1, 1, 1]
        assert (list(self._orders.failed()), self._client.status()["alarms"]) == ([], [])


@pytest.fixture
def hosts(tmp_path):
    with some_hosts(tmp_path) as hosts:
        yield hosts


def succeed(hosts, *words):
    done = quorate(*words, url=hosts.url)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def check_replicas(hosts, count):
    """Checks that each group has this many replicas, all equal."""
    status = json.loads(succeed(hosts, "status", "--hashes", "-w", "json"))
    assert (status["hashes_missing"], status["alarms"]) == ([], [])
    hashes = [(replica["group"], replica["hash"]) for replica in status["hashes"]]
    assert (len(hashes), len(set(hashes))) == (3 * count, 3)


def test_an_upgraded_cluster_takes_an_edited_class_and_an_empty_node_at_once(hosts, release_1_2):
    nodes = hosts.start_three(ORDERS, code=release_1_2)
    with ExitStack() as ends:
        shop = Shop(hosts.url, ends)

        def restart(host, source, how):
            nodes[host].end(how)
            nodes[host] = hosts.start(source, *hosts.together, host=host)
            shop.wait_for_more()

        with shop.under_load():
            for host in range(3):
                restart(host, ORDERS, signal.SIGTERM)
            shop.raise_level()
            restart(0, EDITED, signal.SIGKILL)
            nodes.append(hosts.start(EDITED, "--join", hosts.peers[0], host=3))
            succeed(hosts, "member", "remove", "n2")  # So the new node gets a replica of each group.
            restart(1, EDITED, signal.SIGKILL)
        shop.check()
    check_replicas(hosts, 3)
    assert [nodes[host].process.poll() for host in (0, 1, 3)] == [None] * 3


@pytest.mark.long("releases")
def test_an_upgraded_cluster_on_postgres_takes_an_edited_class_and_an_empty_cache_at_once(
    tmp_path, monkeypatch, release_1_2
):
    monkeypatch.chdir(tmp_path)
    module = tmp_path / "orders.py"
    module.write_text(ORDERS)
    with (
        databases.a_server() as server,
        databases.a_cluster(server.url, tmp_path, "--machine", "orders") as cluster,
        ExitStack() as ends,
    ):
        for number in range(2):
            cluster.launch(number, *cluster.cache(number), code=release_1_2).wait_until_ready()
        shop = Shop(cluster.url, ends)
        with shop.under_load():
            for number in 1, 0:
                assert cluster.end(number) == 0
                cluster.start(number, *cluster.cache(number))
                shop.wait_for_more()
            shop.raise_level()
            module.write_text(EDITED)
            cluster.end(0, signal.SIGKILL)
            cluster.end(1, signal.SIGKILL)
            cluster.start(2)
            shop.wait_for_more()
            cluster.start(0, *cluster.cache(0))
            cluster.end(2, signal.SIGKILL)
            assert cluster.active() == 0
            shop.wait_for_more()
        shop.check()


@pytest.mark.long("releases")
def test_a_node_joins_a_cluster_of_release_1_2_only_with_an_unedited_class(hosts, release_1_2):
    hosts.start(sealed.ORDERS, code=release_1_2)
    assert hosts.add() == 1
    join = "--join", hosts.peers[0]
    assert sealed.REFUSAL in refused(hosts.launch(sealed.EDITED, *join, host=1))
    assert "`quorate cluster upgrade`" in refused(hosts.launch(EDITED, *join, host=1))
    assert "n1" not in succeed(hosts, "member", "ls")
    for host in 1, 2:
        hosts.start(sealed.ORDERS, *join, host=host)
    succeed(hosts, "rebalance")
    assert hosts.add() == 2
    check_replicas(hosts, 3)


@pytest.mark.long("releases")
def test_a_node_that_joins_a_cluster_of_release_1_2_runs_its_module_once(hosts, release_1_2):
    hosts.start(ORDERS, code=release_1_2)
    hosts.start(ORDERS, "--join", hosts.peers[0], host=1)
    with blocking.connect(hosts.url) as client:
        assert orders_of(client).call("add", timeout=GUARD_S) == 1


@pytest.mark.long("releases")
def test_a_backup_of_level_15_is_restored_and_starts_with_an_edited_class(hosts, release_1_2):
    node = hosts.start(sealed.ORDERS, code=release_1_2)
    assert hosts.add() == 1
    assert hosts.run("", "snapshot", "save", "backup", host=1).returncode == 0
    node.end()
    done = hosts.run("", "snapshot", "restore", "backup", "data", "--name", "n1", "--lock-wait", "0", host=1)
    assert done.returncode == 0, done.stderr
    hosts.start(sealed.EDITED, host=1)
    assert hosts.add() == 101

"""A node with an edited version of a state machine stops before it does harm."""

import subprocess
import sys
from contextlib import ExitStack

import pytest

import quorate.blocking
from quorate.bench.harness.launcher import COMMAND
from quorate.bench.harness.nodes.process import NodeProcess
from quorate.bench.harness.ports import PEER_PORTS
from tests.compat.former import VERSIONS, take_former_release
from tests.helpers.devprocess import Dev, environment, free_port
from tests.helpers.nodeprocess import refused
from tests.helpers.sealed import EDITED, ORDERS, PLAIN, REFUSAL, REWORDED, SECOND
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.slow]
RESEAL = "--reseal", "Orders:1"


class Hosts:
    """Three hosts, each with its own copy of the module."""

    def __init__(self, folder, ends):
        self._folder, self._ends, self._port, self._starts = folder, ends, free_port(3), 0
        self.peers = [f"127.0.0.1:{self._port + PEER_PORTS + host}" for host in range(3)]
        self.url = "quorate://" + ",".join(f"127.0.0.1:{self._port + host}" for host in range(3))
        self.together = "--cluster", ",".join(f"n{host}={peer}" for host, peer in enumerate(self.peers))

    def _deploy(self, source, host):
        folder = self._folder / str(host)
        folder.mkdir(exist_ok=True)
        (folder / "orders.py").write_text(source)
        return folder

    def launch(self, source, *flags, host=0, **options):
        self._starts += 1
        flags += "--name", f"n{host}", "--data", "data", "--machine", "orders", "--peer", self.peers[host]
        flags += "--listen", f"127.0.0.1:{self._port + host}"
        flags += () if "--join" in flags else ("--groups", "2")
        log = self._folder / f"{self._starts}.log"
        node = NodeProcess(flags, log, folder=self._deploy(source, host), **options)
        self._ends.callback(node.end)
        return node

    def start(self, source, *flags, **options):
        node = self.launch(source, *flags, **options)
        node.wait_until_ready()
        return node

    def run(self, source, *words, host=0):
        options = {"cwd": self._deploy(source, host), "env": environment(QUORATE_URL=self.url)}
        return subprocess.run([*COMMAND, *words], capture_output=True, text=True, check=False, **options)

    def add(self, version=1):
        with quorate.blocking.connect(self.url) as client:
            return client.machine("shop", kind=f"Orders:{version}").call("add", timeout=GUARD_S)


@pytest.fixture
def hosts(tmp_path):
    with ExitStack() as ends:
        yield Hosts(tmp_path, ends)


def test_a_refused_start_after_a_crash_changes_nothing(hosts):
    node = hosts.start(ORDERS)
    assert hosts.add() == 1
    node.process.kill()
    node.end()
    said = refused(hosts.launch(EDITED + SECOND))
    assert REFUSAL in said
    assert "--reseal Orders:1" in said
    assert "put the keyword back" in refused(hosts.launch(PLAIN))
    assert "name one of Orders:1" in refused(hosts.launch(EDITED, "--reseal", "Orders"))
    hosts.start(ORDERS + SECOND)
    assert hosts.add(2) == 11


def test_a_class_without_the_keyword_may_be_edited_but_cannot_get_it(hosts):
    node = hosts.start(PLAIN, log_level="info")
    assert hosts.add() == 1
    node.end()
    assert node.said().count("`upgraded`") == 1
    assert "derive a class with version=2" in refused(hosts.launch(ORDERS))
    hosts.start(PLAIN.replace("FEE = 1", "FEE = 2 - 1") + SECOND)
    assert hosts.add(2) == 11


def test_a_version_that_was_rolled_back_before_it_ran_may_return_edited(hosts):
    node = hosts.start(ORDERS + SECOND)
    assert hosts.add() == 1
    node.end()
    hosts.start(ORDERS).end()
    node = hosts.start(ORDERS + SECOND.replace("10", "20"))
    assert hosts.add(2) == 21
    node.end()
    assert "version 2 of Orders is deployed" in refused(hosts.launch(ORDERS + SECOND))


def test_a_node_with_an_edit_is_not_admitted(hosts):
    hosts.start(ORDERS)
    assert hosts.add() == 1
    assert REFUSAL in refused(hosts.launch(EDITED, "--join", hosts.peers[0], host=1))
    assert "n1" not in hosts.run(ORDERS, "member", "ls").stdout
    hosts.start(ORDERS + SECOND, "--join", hosts.peers[0], host=1)
    assert hosts.add() == 2


@pytest.mark.parametrize(
    ("source", "lacks"), [(ORDERS, 2), (ORDERS.replace("Orders", "Other"), 1)], ids=["older", "other"]
)
def test_a_node_that_lacks_a_deployed_version_is_not_admitted(hosts, source, lacks):
    hosts.start(ORDERS + SECOND)
    first = hosts.add(2)
    said = refused(hosts.launch(source, "--join", hosts.peers[0], host=1))
    assert f"version {lacks} of Orders is deployed, but this node lacks it" in said
    assert hosts.add(2) == first + 1


def test_of_initial_members_with_different_code_only_one_kind_runs(hosts):
    sources = ORDERS, ORDERS, EDITED
    nodes = [hosts.launch(source, *hosts.together, host=host) for host, source in enumerate(sources)]
    wait_until(lambda: [REFUSAL in one.said() for one in nodes] in ([0, 0, 1], [1, 1, 0]))


def test_an_edit_is_accepted_node_by_node_while_calls_go_on(hosts):
    nodes = [hosts.launch(ORDERS, *hosts.together, host=host) for host in range(3)]
    for node in nodes:
        node.wait_until_ready()
    for host in range(3):
        nodes[host].end()
        nodes[host] = hosts.start(REWORDED, *hosts.together, *RESEAL, host=host)
        assert hosts.add() == host + 1
    nodes[0].end()
    assert REFUSAL in refused(hosts.launch(ORDERS, *hosts.together))
    hosts.start(REWORDED, *hosts.together)


def test_all_processes_of_a_host_refuse_an_edit_or_accept_it(hosts):
    node = hosts.start(ORDERS, "--processes", "2")
    assert hosts.add() == 1
    node.end()
    node = hosts.launch(REWORDED, "--processes", "2")
    assert node.process.wait(GUARD_S) == 1
    assert REFUSAL in node.said()
    hosts.start(REWORDED, "--processes", "2", "--reseal", "all")
    assert hosts.add() == 2


def test_seals_outlast_a_restore_and_a_recovery(hosts):
    node = hosts.start(ORDERS)
    assert hosts.add() == 1
    assert hosts.run(ORDERS, "snapshot", "save", "backup", host=1).returncode == 0
    node.end()
    restore = "snapshot", "restore", "backup", "data", "--name", "n1", "--lock-wait", "0"
    assert hosts.run(ORDERS, *restore, host=1).returncode == 0
    assert REFUSAL in refused(hosts.launch(EDITED, host=1))
    recover = "recover", "data", "--machine", "orders", "--yes", "--lock-wait", "0"
    assert REFUSAL in hosts.run(REWORDED, *recover).stderr
    assert hosts.run(REWORDED, *recover, *RESEAL).returncode == 0
    hosts.start(REWORDED)
    assert hosts.add() == 2


@pytest.mark.long("releases")
def test_a_class_of_release_1_1_runs_beside_it_and_cannot_get_the_keyword(hosts, tmp_path):
    old = take_former_release(tmp_path / "code", VERSIONS["1.1"])
    first = hosts.start(PLAIN, code=old)
    hosts.start(PLAIN + SECOND, "--join", hosts.peers[0], host=1)
    assert hosts.add() == 1
    first.end()
    assert "without version=" in refused(hosts.launch(ORDERS))
    hosts.start(PLAIN + SECOND)
    with quorate.blocking.connect(hosts.url) as client:
        orders = client.machine("shop", kind="Orders:2")
        with pytest.raises(quorate.UpgradeNeeded, match="cluster upgrade"):
            orders.call("add")
        wait_until(lambda: hosts.run(PLAIN, "cluster", "upgrade", host=2).returncode == 0)
        assert orders.call("add") == 11


def test_dev_accepts_every_edit(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for count, source in enumerate((PLAIN, ORDERS, REWORDED), start=1):
        (tmp_path / "orders.py").write_text(source)
        with Dev("--data", "data", "--machine", "orders") as dev:
            dev.wait_until_ready()
            with quorate.blocking.connect(dev.url) as client:
                assert client.machine("shop", kind="Orders").call("add") == count


def test_an_embedded_node_accepts_an_edit_only_with_reseal(tmp_path):
    program = """
import sys, quorate.blocking
with quorate.blocking.embedded("data", machines=["orders"], reseal=sys.argv[1:]) as client:
    print(client.machine("shop", kind="Orders").call("add"))
"""

    def run(source, *reseal):
        (tmp_path / "orders.py").write_text(source)
        words = sys.executable, "-c", program, *reseal
        return subprocess.run(words, cwd=tmp_path, env=environment(), capture_output=True, check=False)

    assert run(ORDERS).stdout == b"1\n"
    assert f"StartError: {REFUSAL}".encode() in run(REWORDED).stderr
    assert run(REWORDED, "Orders:1").stdout == b"2\n"
    assert run(REWORDED).stdout == b"3\n"

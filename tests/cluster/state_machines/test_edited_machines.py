"""A team fixes a state machine by editing its class and restarting the nodes."""

import signal
import subprocess
import sys

import pytest

import quorate.blocking
from tests.helpers.devprocess import Dev, environment
from tests.helpers.machine_hosts import some_hosts
from tests.helpers.nodeprocess import refused

pytestmark = [pytest.mark.cluster, pytest.mark.slow]
ORDERS = """
import quorate

FEE = 1

class Orders(quorate.StateMachine, version=1):
    rows = quorate.StateTable()

    @quorate.command
    def add(self):
        self.rows["sum"] = self.rows.get("sum", 0) + FEE
        return self.rows["sum"]
"""
EDITED = ORDERS.replace("FEE = 1", "FEE = 100")
REWORDED = ORDERS.replace("FEE = 1", "FEE = 2 - 1")
PLAIN = ORDERS.replace(", version=1", "")
SECOND = """
class Orders2(Orders, version=2):
    def from_1(self):
        self.rows["sum"] *= 10
"""


@pytest.fixture
def hosts(tmp_path):
    with some_hosts(tmp_path) as hosts:
        yield hosts


@pytest.mark.long("scenarios", but_first=True)
@pytest.mark.parametrize("flags", [(), ("--processes", "2")], ids=" ".join)
def test_an_edit_after_a_crash_changes_only_later_calls(hosts, flags):
    node = hosts.start(ORDERS, *flags)
    assert [hosts.add(), hosts.add()] == [1, 2]
    node.end(signal.SIGTERM if "--processes" in flags else signal.SIGKILL)
    hosts.start(EDITED, *flags)
    assert hosts.add() == 102


@pytest.mark.long("scenarios")
def test_replicas_stay_equal_while_an_edit_goes_from_node_to_node(hosts):
    nodes, total = hosts.start_three(ORDERS), 0
    for host, node in enumerate(nodes):
        node.end()
        hosts.start(EDITED, *hosts.together, host=host)
        before, total = total, hosts.add()
        assert total - before in (1, 100), "the leader has either class"
    assert hosts.add() == total + 100
    compared = hosts.run(EDITED, "status", "--hashes")
    assert compared.returncode == 0, compared.stdout + compared.stderr


@pytest.mark.long("scenarios")
def test_a_node_joins_with_an_edit_but_not_without_a_deployed_version(hosts):
    hosts.start(ORDERS + SECOND)
    first = hosts.add(2)
    said = refused(hosts.launch(EDITED, "--join", hosts.peers[0], host=1))
    assert "version 2 of Orders is deployed, but this node lacks it" in said
    hosts.start(EDITED + SECOND, "--join", hosts.peers[0], host=1)
    assert hosts.add(2) - first in (1, 100)


@pytest.mark.long("scenarios")
def test_recover_with_an_edited_class_keeps_the_effects_of_logged_calls(hosts):
    node = hosts.start(ORDERS)
    assert [hosts.add(), hosts.add()] == [1, 2]
    node.end(signal.SIGKILL)
    done = hosts.run(EDITED, "recover", "data", "--machine", "orders", "--yes", "--lock-wait", "0")
    assert done.returncode == 0, done.stderr
    hosts.start(EDITED)
    assert hosts.add() == 102


def test_dev_accepts_every_edit(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for count, source in enumerate((ORDERS, REWORDED), start=1):
        (tmp_path / "orders.py").write_text(source)
        with Dev("--data", "data", "--machine", "orders") as dev:
            dev.wait_until_ready()
            with quorate.blocking.connect(dev.url) as client:
                assert client.machine("shop", kind="Orders").call("add") == count


def test_nodes_refuse_a_class_without_a_version_before_they_create_a_directory(hosts, tmp_path, monkeypatch):
    assert "--machine orders: Orders lacks version=" in refused(hosts.launch(PLAIN))
    assert not (tmp_path / "0" / "data").exists()
    (tmp_path / "plain_orders.py").write_text(PLAIN)
    monkeypatch.syspath_prepend(tmp_path)
    with (
        pytest.raises(quorate.StartError, match=r"Orders lacks version=.*copy a row"),
        quorate.blocking.embedded(tmp_path / "data", machines=["plain_orders"]),
    ):
        pass
    assert not (tmp_path / "data").exists()


def test_an_embedded_node_accepts_an_edit(tmp_path):
    program = """
import quorate.blocking
with quorate.blocking.embedded("data", machines=["orders"]) as client:
    print(client.machine("shop", kind="Orders").call("add"))
"""
    for source, printed in (ORDERS, b"1\n"), (EDITED, b"101\n"):
        (tmp_path / "orders.py").write_text(source)
        words = sys.executable, "-c", program
        assert subprocess.check_output(words, cwd=tmp_path, env=environment()) == printed

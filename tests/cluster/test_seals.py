"""Below feature level 16, a node with an edited version of a state machine stops before it does harm."""

import subprocess
import sys

import pytest

import quorate.blocking
from tests.compat.former import VERSIONS, take_former_release
from tests.helpers.devprocess import environment
from tests.helpers.machine_hosts import some_hosts
from tests.helpers.nodeprocess import refused
from tests.helpers.sealed import EDITED, ORDERS, PLAIN, REFUSAL, REWORDED, SECOND
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.slow]
RESEAL = "--reseal", "Orders:1"


@pytest.fixture(scope="module")
def release_1_2(tmp_path_factory):
    return take_former_release(tmp_path_factory.mktemp("release"), VERSIONS["1.2"])


@pytest.fixture
def empty_hosts(tmp_path):
    with some_hosts(tmp_path) as hosts:
        yield hosts


@pytest.fixture
def hosts(empty_hosts, release_1_2):
    """The first host has a cluster of level 15, without state machines."""
    empty_hosts.start("", code=release_1_2).end()
    return empty_hosts


@pytest.fixture
def three_hosts(empty_hosts, release_1_2):
    """Three hosts have a cluster of level 15, without state machines."""
    for node in empty_hosts.start_three("", code=release_1_2):
        node.end()
    return empty_hosts


def test_a_refused_start_after_a_crash_changes_nothing(hosts):
    node = hosts.start(ORDERS)
    assert hosts.add() == 1
    node.process.kill()
    node.end()
    said = refused(hosts.launch(EDITED + SECOND))
    assert REFUSAL in said
    assert "--reseal Orders:1" in said
    assert "`quorate cluster upgrade`" in said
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


def test_of_members_that_get_different_code_at_once_only_one_kind_runs(three_hosts):
    hosts = three_hosts
    sources = ORDERS, ORDERS, EDITED
    nodes = [hosts.launch(source, *hosts.together, host=host) for host, source in enumerate(sources)]
    wait_until(lambda: [REFUSAL in one.said() for one in nodes] in ([0, 0, 1], [1, 1, 0]))


def test_an_edit_is_accepted_node_by_node_while_calls_go_on(three_hosts):
    hosts = three_hosts
    nodes = hosts.start_three(ORDERS)
    for host in range(3):
        nodes[host].end()
        nodes[host] = hosts.start(REWORDED, *hosts.together, *RESEAL, host=host)
        assert hosts.add() == host + 1
    nodes[0].end()
    assert REFUSAL in refused(hosts.launch(ORDERS, *hosts.together))
    hosts.start(REWORDED, *hosts.together)


def test_all_processes_of_a_host_refuse_an_edit_or_accept_it(empty_hosts, release_1_2):
    hosts = empty_hosts
    hosts.start("", "--processes", "2", code=release_1_2).end()
    node = hosts.start(ORDERS, "--processes", "2")
    assert hosts.add() == 1
    node.end()
    node = hosts.launch(REWORDED, "--processes", "2")
    assert node.process.wait(GUARD_S) == 1
    assert REFUSAL in node.said()
    hosts.start(REWORDED, "--processes", "2", "--reseal", "all")
    assert hosts.add() == 2


def test_a_recovery_replays_old_calls_only_with_the_sealed_class(hosts):
    node = hosts.start(ORDERS)
    assert hosts.add() == 1
    node.end()
    recover = "recover", "data", "--machine", "orders", "--yes", "--lock-wait", "0"
    assert REFUSAL in hosts.run(REWORDED, *recover).stderr
    assert hosts.run(REWORDED, *recover, *RESEAL).returncode == 0
    hosts.start(REWORDED)
    assert hosts.add() == 2


@pytest.mark.long("releases")
def test_a_class_of_release_1_1_runs_beside_it_and_cannot_get_the_keyword(empty_hosts, tmp_path):
    hosts = empty_hosts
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


def test_an_embedded_node_accepts_an_edit_only_with_reseal(tmp_path, release_1_2):
    program = """
import sys, quorate.blocking
with quorate.blocking.embedded("data", machines=["orders"], reseal=sys.argv[1:]) as client:
    print(client.machine("shop", kind="Orders").call("add"))
"""

    def run(source, *reseal, **variables):
        (tmp_path / "orders.py").write_text(source)
        words = sys.executable, "-c", program, *reseal
        env = environment(**variables)
        return subprocess.run(words, cwd=tmp_path, env=env, capture_output=True, check=False)

    assert run(ORDERS, PYTHONPATH=str(release_1_2)).stdout == b"1\n"
    assert f"StartError: {REFUSAL}".encode() in run(REWORDED).stderr
    assert run(REWORDED, "Orders:1").stdout == b"2\n"
    assert run(REWORDED).stdout == b"3\n"

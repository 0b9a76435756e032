"""A real node whose syncs hang: clients go on, and operators learn which node it is."""

from __future__ import annotations

from contextlib import closing
from http.client import HTTPConnection

import pytest

from quorate import SEQUENTIAL
from quorate.blocking import connect
from tests.helpers.devprocess import quorate
from tests.helpers.hanging_disks import hanging_while
from tests.helpers.nodeprocess import a_cluster
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster


def page(port: int, path: str) -> tuple[int, str]:
    with closing(HTTPConnection("127.0.0.1", port, timeout=GUARD_S)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()


@pytest.mark.long("faults", but_first=True)
@pytest.mark.parametrize("ordering", ["raft", "nopaxos"])
def test_a_node_with_a_hung_disk_is_named_and_passed_over_until_the_disk_returns(ordering, tmp_path) -> None:
    hang, options = tmp_path / "hang", ["--ordering", ordering, "--leaders", "together"]
    with a_cluster(tmp_path, groups=2) as cluster:
        admin, others = cluster.port + 200, cluster.url("n2", "n3")
        with pytest.MonkeyPatch.context() as patch:
            for name, value in hanging_while(hang).items():
                patch.setenv(name, value)
            cluster.start("n1", more=[*options, "--admin", f"127.0.0.1:{admin}"])
        cluster.start("n2", "n3", more=options)
        cluster.wait_until_ready(*cluster.names)
        wait_until(lambda: all(group["leader"] == 1 for group in cluster.status(name="n1")["groups"][1:]))
        with connect(cluster.url("n1"), session_timeout=GUARD_S) as client, connect(others) as writer:
            prices = client.map("prices")
            prices.put("apple", 1)
            with client.lock("kept"), prices.watch() as events:
                hang.touch()  # No client writes now, so only the node's own probe can notice.
                wait_until(lambda: "[-] sync: " in page(admin, "/readyz")[1])
                assert page(admin, "/readyz")[0] == 503
                assert "\nquorate_disk_hung 1" in page(admin, "/metrics")[1]
                writer.map("prices").put("apple", 2, timeout=GUARD_S)
                assert next(events).value == 2
                assert prices.get("apple", read=SEQUENTIAL, timeout=GUARD_S) == 2
                assert writer.lock("kept").try_acquire() is None

                for url in (others, cluster.url("n1")):
                    done = quorate("status", "--replicas", url=url)
                    assert done.returncode == 5
                    assert "The disk of n1 hangs." in done.stdout
                assert "n1 cannot store data" in quorate("member", "remove", "n2", url=others).stderr

                hang.unlink()
                wait_until(lambda: quorate("status", "--replicas", url=others).returncode == 0)
                cluster.kill("n2")
                prices.put("apple", 3, timeout=GUARD_S)
                assert next(events).value == 3

"""The database has the seals of state machines, so a process with an empty cache knows them."""

import signal

import pytest

import quorate.blocking
from tests.helpers.sealed import ORDERS, REFUSAL, REWORDED
from tests.helpers.waiting import GUARD_S

pytestmark = [pytest.mark.cluster, pytest.mark.slow]
MACHINE = "--machine", "orders"


def test_a_standby_with_other_code_exits_at_its_start_or_at_its_takeover(cluster, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "orders.py").write_text(ORDERS)
    cluster.start(0, *MACHINE)
    previous = cluster.start(2, *MACHINE, "--takeover", "30s")
    with quorate.blocking.connect(cluster.url, session_timeout=GUARD_S) as client:
        orders = client.machine("shop", kind="Orders")
        assert orders.call("add") == 1
        (tmp_path / "orders.py").write_text(REWORDED)
        edited = cluster.launch(1, *MACHINE)
        assert edited.process.wait(GUARD_S) == 1
        assert (REFUSAL in edited.said(), edited.last_line()) == (True, "")
        cluster.end(1, signal.SIGTERM)
        cluster.start(1, *MACHINE, "--reseal", "Orders:1")
        cluster.end(0, signal.SIGKILL)
        assert cluster.active() == 1
        assert orders.call("add") == 2
    cluster.end(1, signal.SIGTERM)
    assert previous.process.wait(GUARD_S) == 1
    assert REFUSAL in previous.said()
    cluster.end(2, signal.SIGTERM)

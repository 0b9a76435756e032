"""From feature level 16 on, no seal binds a standby. ``tests/compat`` has the test for level 15."""

import signal

import pytest

import quorate.blocking
from tests.helpers.sealed import EDITED, ORDERS
from tests.helpers.waiting import GUARD_S

pytestmark = [pytest.mark.cluster, pytest.mark.slow]
MACHINE = "--machine", "orders"


def test_a_standby_with_an_edited_class_takes_over_and_changes_only_later_calls(
    cluster, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "orders.py").write_text(ORDERS)
    cluster.start(0, *MACHINE)
    with quorate.blocking.connect(cluster.url, session_timeout=GUARD_S) as client:
        orders = client.machine("shop", kind="Orders")
        assert orders.call("add") == 1
        (tmp_path / "orders.py").write_text(EDITED)
        cluster.start(1, *MACHINE)
        assert orders.call("add") == 2
        cluster.end(0, signal.SIGKILL)
        assert cluster.active() == 1
        assert orders.call("add") == 102

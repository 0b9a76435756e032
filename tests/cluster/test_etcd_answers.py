"""A node answers as a real etcd has answered.

``tests/fixtures/etcd_answers.gz`` has the answers of etcd 3.6.17, from
``python -m quorate.bench.etcd_api --record tests/fixtures/etcd_answers.gz --requests 800``.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from quorate.bench.etcd_api.client import Connection
from quorate.bench.etcd_api.comparing import compare
from quorate.bench.etcd_api.recording import load
from quorate.bench.nodes.process import NodeProcess
from quorate.bench.peers.serving import free_ports
from tests.helpers.devprocess import ROOT
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


def test_every_field_of_every_answer_is_that_of_etcd(tmp_path: Path) -> None:
    port, etcd_port = free_ports(2)
    address = f"127.0.0.1:{etcd_port}"
    options = ["--name", "n1", "--data", str(tmp_path / "n1"), "--listen", f"127.0.0.1:{port}"]
    node = NodeProcess([*options, "--etcd", address], tmp_path / "n1.log")
    try:
        node.wait_until_ready()
        seen = load(ROOT / "tests" / "fixtures" / "etcd_answers.gz").exchanges
        assert len(seen) > 800
        with Connection(address, GUARD_S) as client:
            assert list(compare(seen, client)) == []
    finally:
        node.end()

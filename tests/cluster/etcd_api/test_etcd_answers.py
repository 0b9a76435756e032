"""A node answers as a real etcd has answered.

``tests/fixtures/etcd_answers.gz`` has the answers of etcd 3.6.17, from
``python -m quorate.bench.etcd_api --record tests/fixtures/etcd_answers.gz --requests 800``.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

import pytest

from quorate.bench.harness.nodes.process import NodeProcess
from quorate.bench.verify.etcd_api.client import EtcdConnection
from quorate.bench.verify.etcd_api.comparing import Difference, compare
from quorate.bench.verify.etcd_api.known import find_documented_row
from quorate.bench.verify.etcd_api.recording import Recording, load
from quorate.bench.verify.etcd_api.trials import TRIALS, mismatches, run_all
from quorate.shards.frontends.etcd.wire.messages import encode
from quorate.shards.frontends.grpc.link import FAILED
from tests.helpers.devprocess import ROOT
from tests.helpers.etcd_client import EtcdClient, Refused
from tests.helpers.ports import free_ports
from tests.helpers.waiting import GUARD_S

pytestmark = pytest.mark.cluster


class Asked(NamedTuple):
    """A node that was sent the recorded requests while it was new."""

    address: str
    recording: Recording
    differences: list[Difference]


@pytest.fixture(scope="module")
def asked(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Asked]:
    folder = tmp_path_factory.mktemp("node")
    port, etcd_port = free_ports(2)
    address = f"127.0.0.1:{etcd_port}"
    options = ["--name", "n1", "--data", str(folder / "n1"), "--listen", f"127.0.0.1:{port}", "--groups", "1"]
    node = NodeProcess([*options, "--etcd", address], folder / "n1.log")
    try:
        recording = load(ROOT / "tests" / "fixtures" / "etcd_answers.gz")
        node.wait_until_ready()
        with EtcdConnection(address, GUARD_S) as client:
            differences = list(compare(recording.exchanges, client))
        yield Asked(address, recording, differences)
    finally:
        node.end()


def test_every_field_of_every_answer_is_that_of_etcd(asked: Asked) -> None:
    assert len(asked.recording.exchanges) > 800
    assert asked.differences == []


@pytest.mark.parametrize("name", TRIALS)
def test_a_trial_sees_what_it_saw_on_etcd_but_for_documented_differences(asked: Asked, name: str) -> None:
    expected = [result for result in asked.recording.results if result.trial == name]
    got = run_all([TRIALS[name]], asked.address, asked.recording.seed, is_short=True)
    assert [one for one in mismatches(expected, got) if find_documented_row(one) is None] == []


@pytest.mark.parametrize("size", [1_580_000, 1_620_000, 2_000_000])
def test_a_request_that_grpc_takes_but_etcd_does_not_leaves_the_node_running(asked, size):
    large = b"x" * size
    with EtcdClient(asked.address, GUARD_S) as client:
        for fields in ({"key": b"k", "value": large}, {"key": large}):
            with pytest.raises(Refused, match="request is too large"):
                client.ask("Put", **fields)
        for service, method, fields in [
            ("etcdserverpb.KV", "Range", {"key": large}),
            ("etcdserverpb.KV", "Range", {"key": b"a", "range_end": large, "limit": 1}),
            ("etcdserverpb.KV", "DeleteRange", {"key": large}),
            ("etcdserverpb.KV", "Txn", {"success": [{"request_put": {"key": b"k", "value": large}}]}),
            ("etcdserverpb.KV", "Txn", {"compare": [{"key": large}]}),
            ("v3lockpb.Lock", "Lock", {"name": large}),
            ("v3electionpb.Election", "Leader", {"name": large}),
            ("v3electionpb.Election", "Campaign", {"name": b"e", "value": large}),
        ]:
            _, text, _ = client.call(f"/{service}/{method}", encode(f"{method}Request", fields))
            assert FAILED not in text, method
            assert client.values(b"never written") == [], method

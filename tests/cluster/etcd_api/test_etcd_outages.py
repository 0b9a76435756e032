"""A node that has no leader tells clients of etcd so, and answers what it can by itself."""

from __future__ import annotations

import base64
import json
import signal
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection, HTTPResponse
from pathlib import Path
from typing import Any

import pytest

from quorate import blocking
from quorate.bench.harness.nodes.cluster import NAMES, Cluster
from quorate.shards.frontends.etcd.leaders import NO_LEADER
from quorate.shards.frontends.etcd.watching.source import CUT_OFF
from quorate.shards.frontends.etcd.wire.messages import encode
from tests.helpers.etcd_client import EtcdClient
from tests.helpers.ports import free_port
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.long("scenarios")]
ETCD_PORTS = 200
KEY = base64.b64encode(b"k").decode()


class Nodes(Cluster):
    """Three nodes with a port for etcd each."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, free_port(len(NAMES)), 1)
        self.links = ExitStack()

    def address(self, name: str) -> str:
        return f"127.0.0.1:{self._port(name) + ETCD_PORTS}"

    def serve(self, *names: str, replicas: int = 3) -> None:
        for name in names:
            self.start(name, more=["--etcd", self.address(name), "--replicas", str(replicas)])

    def ask(self, name: str, method: str, **fields: Any) -> dict[str, Any]:
        with EtcdClient(self.address(name), GUARD_S) as client:
            return client.ask(method, **fields)

    def send(self, name: str, path: str, body: Any = None, *, needs_leader: bool = False) -> HTTPConnection:
        link = self.links.enter_context(closing(HTTPConnection(self.address(name), timeout=GUARD_S)))
        headers = {"grpc-metadata-hasleader": "true"} if needs_leader else {}
        link.request("GET" if body is None else "POST", path, body and json.dumps(body), headers)
        return link

    def status(self, name: str, path: str) -> int:
        """That of a page; 0 if the node does not listen yet."""
        with suppress(ConnectionError), closing(self.send(name, path)) as link:
            return link.getresponse().status
        return 0

    def watch(self, name: str, *, needs_leader: bool) -> HTTPConnection:
        asked = {"create_request": {"key": KEY, "start_revision": 3}}
        return self.send(name, "/v3/watch", asked, needs_leader=needs_leader)


def line(answer: HTTPResponse) -> Any:
    return json.loads(answer.readline())


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    found = Nodes(tmp_path)
    try:
        with found.links:
            yield found
    finally:
        found.stop()


def begin(nodes: Nodes, replicas: int) -> str:
    """Starts the cluster, and puts a key. Returns the leader."""
    nodes.serve(*NAMES, replicas=replicas)
    nodes.wait_until_ready(*NAMES)
    nodes.ask("n1", "Put", key=b"k", value=b"1")
    wait_until(lambda: all(nodes.status(one, "/health") == 200 for one in NAMES))
    return NAMES[nodes.ask("n1", "Status")["leader"] - 1]


@pytest.mark.parametrize("replicas", [3, 1], ids=["the former leader", "a node without a replica"])
def test_a_node_that_is_cut_off_ends_its_watches_and_refuses_what_requires_a_leader(
    nodes: Nodes, replicas: int
) -> None:
    leader = begin(nodes, replicas)
    name = leader if replicas == 3 else next(one for one in NAMES if one != leader)
    wait_until(lambda: nodes.ask(name, "Status")["header"]["revision"] == 2)
    strict, patient = (nodes.watch(name, needs_leader=one).getresponse() for one in (True, False))
    assert line(strict)["result"]["created"] and line(patient)["result"]["created"]
    others = [nodes.nodes[one].process for one in NAMES if one != name]
    for process in others:
        process.send_signal(signal.SIGSTOP)
    assert line(strict)["error"]["message"] == NO_LEADER
    assert line(patient)["error"]["message"] == CUT_OFF
    refused = nodes.send(name, "/v3/kv/put", {"key": KEY}, needs_leader=True).getresponse()
    assert json.load(refused)["message"] == NO_LEADER
    with EtcdClient(nodes.address(name), GUARD_S) as client:  # A put by gRPC takes a shorter way.
        put = client.begin("/etcdserverpb.KV/Put", {"hasleader": "true"})
        put.send(encode("PutRequest", {"key": b"k"}), is_end=True)
        assert (list(put.messages()), put.text) == ([], NO_LEADER)
    status = nodes.ask(name, "Status")
    assert (status["leader"], status["errors"], status["header"]["revision"]) == (0, [NO_LEADER], 2)
    assert len(nodes.ask(name, "MemberList")["members"]) == 3
    pages = ("/health", "/readyz", "/health?serializable=true", "/livez", "/readyz?exclude=linearizable_read")
    assert [nodes.status(name, page) for page in pages] == [503, 503, 200, 200, 200]
    for process in others:
        process.send_signal(signal.SIGCONT)
    wait_until(lambda: nodes.status(name, "/health") == 200)
    nodes.ask(name, "Put", key=b"k", value=b"2")
    resumed = nodes.watch(name, needs_leader=False).getresponse()
    assert line(resumed)["result"]["created"]
    assert line(resumed)["result"]["events"][0]["kv"]["mod_revision"] == "3"


def term_at(nodes: Nodes, name: str) -> int:
    return int(nodes.ask(name, "Status")["header"]["raft_term"])


def test_a_node_that_missed_an_election_answers_with_a_lower_term(nodes: Nodes) -> None:
    leader = begin(nodes, 3)
    others = [one for one in NAMES if one != leader]
    before = term_at(nodes, leader)
    with blocking.connect(nodes.url(leader)) as client:  # A node stores its state before it hashes it.
        wait_until(lambda: client.status(hashes=True)["hashes_missing"] == [])
    nodes.nodes[leader].process.send_signal(signal.SIGSTOP)
    wait_until(lambda: term_at(nodes, others[0]) > before)
    later = nodes.ask(others[0], "Put", key=b"k", value=b"2")["header"]["raft_term"]
    nodes.nodes[leader].process.kill()
    for name in NAMES:
        nodes.nodes.pop(name).end()
    nodes.serve(leader)
    wait_until(lambda: nodes.status(leader, "/readyz/serializable_read") == 200)
    assert before <= nodes.ask(leader, "Range", key=b"k", serializable=True)["header"]["raft_term"] < later


def test_a_node_without_a_replica_learns_the_term_of_each_election(nodes: Nodes) -> None:
    leader = begin(nodes, 1)
    other = next(one for one in NAMES if one != leader)
    before = term_at(nodes, leader)
    assert nodes.ask(other, "Put", key=b"k")["header"]["raft_term"] == before
    nodes.nodes.pop(leader).end()
    nodes.serve(leader, replicas=1)
    nodes.wait_until_ready(leader)
    wait_until(lambda: before < term_at(nodes, other) == term_at(nodes, leader))


@pytest.mark.parametrize("replicas", [3, 1], ids=["a follower", "a node without a replica"])
def test_status_is_never_behind_a_put_that_the_node_has_acknowledged(nodes: Nodes, replicas: int) -> None:
    leader = begin(nodes, replicas)
    with EtcdClient(nodes.address(next(one for one in NAMES if one != leader)), GUARD_S) as client:
        for number in range(30):
            put = client.ask("Put", key=b"k", prev_kv=bool(number % 2))
            assert client.ask("Status")["header"]["revision"] == put["header"]["revision"]


def test_a_node_that_starts_without_a_majority_serves_what_it_has_and_sends_watches_away(
    nodes: Nodes,
) -> None:
    begin(nodes, 3)
    wait_until(lambda: nodes.ask("n1", "Status")["header"]["revision"] == 2)
    # A node stores its state a moment after a change, or before it hashes it. Only a leader commits the rest.
    with blocking.connect(nodes.url("n1")) as client:
        wait_until(lambda: client.status(hashes=True)["hashes_missing"] == [])
    for name in NAMES:
        nodes.nodes.pop(name).end()
    nodes.serve("n1")
    wait_until(lambda: nodes.status("n1", "/readyz/serializable_read") == 200)
    patient = nodes.watch("n1", needs_leader=False)
    assert line(nodes.watch("n1", needs_leader=True).getresponse())["error"]["message"] == NO_LEADER
    assert nodes.ask("n1", "Status")["errors"] == [NO_LEADER]
    assert [one["value"] for one in nodes.ask("n1", "Range", key=b"k", serializable=True)["kvs"]] == [b"1"]
    read = nodes.ask("n1", "Txn", success=[{"request_range": {"key": b"k", "serializable": True}}])
    assert read["responses"][0]["response_range"]["kvs"][0]["value"] == b"1"
    assert json.load(nodes.send("n1", "/v3/maintenance/hashkv", {"revision": 2}).getresponse())["hash"]
    assert json.loads(patient.getresponse().readlines()[-1])["error"]["message"] == CUT_OFF
    nodes.serve("n2", "n3")
    nodes.wait_until_ready(*NAMES)
    nodes.ask("n2", "Put", key=b"k", value=b"2")
    wait_until(lambda: nodes.ask("n1", "Status")["header"]["revision"] == 3)
    answer = nodes.watch("n1", needs_leader=False).getresponse()
    assert line(answer)["result"]["created"]
    assert line(answer)["result"]["events"][0]["kv"]["mod_revision"] == "3"

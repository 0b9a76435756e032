"""Clients of etcd use a real cluster of three nodes, some of which are killed and stopped meanwhile."""

from __future__ import annotations

import json
import signal
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from quorate.bench.harness.nodes.cluster import NAMES, Cluster
from quorate.bench.verify.etcd_api.requests import fields_of
from quorate.shards.frontends.etcd.wire.messages import encode
from quorate.shards.frontends.grpc.wire.status import Status
from tests.helpers.etcd_client import EtcdClient, Refused
from tests.helpers.ports import free_port
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster

PORTS = {"": 200, "billing": 300}
"""From a node's client port to those for clients of etcd, by namespace."""
CHANGES = 400


class Nodes(Cluster):
    """The cluster, with two namespaces for clients of etcd."""

    def address(self, name: str, namespace: str = "") -> str:
        return f"127.0.0.1:{self._port(name) + PORTS[namespace]}"

    def serve(self, *names: str) -> None:
        for name in names:
            billing = f"{self.address(name, 'billing')}/billing"
            self.start(name, more=["--etcd", self.address(name), "--etcd", billing])
        self.wait_until_ready(*names)

    def client(self, name: str, namespace: str = "") -> EtcdClient:
        return EtcdClient(self.address(name, namespace), GUARD_S)

    def leader(self) -> str:
        """The node that leads the key space of the default namespace."""
        with self.client("n1") as client:
            return NAMES[client.ask("Status")["leader"] - 1]


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    found = Nodes(tmp_path_factory.mktemp("nodes"), free_port(len(NAMES)), 4)
    try:
        found.serve(*NAMES)
        yield found
    finally:
        found.stop()


@pytest.mark.long("scenarios")
def test_a_namespace_sees_nothing_of_another(nodes: Nodes) -> None:
    with nodes.client("n1") as here, nodes.client("n2", "billing") as there:
        assert here.ask("Put", key=b"mine", value=b"1")["header"]["revision"] > 1
        found = there.ask("Range", key=b"\0", range_end=b"\0")
        assert (found["kvs"], found["header"]["revision"]) == ([], 1)
        members = [one.ask("MemberList")["members"] for one in (here, there)]
    for space, told in zip(PORTS, members, strict=True):
        addresses = [f"http://{nodes.address(name, space)}" for name in NAMES]
        assert [one["clientURLs"] for one in told] == [[address] for address in addresses]


def test_each_node_tells_the_term_of_the_key_spaces_group(nodes: Nodes) -> None:
    for name in NAMES:
        with nodes.client(name) as client:
            assert client.ask("Status")["raftTerm"] >= 1


def test_what_only_quorate_can_do_is_refused_with_its_command(nodes: Nodes) -> None:
    for path, command in (("cluster/member/add", "member add"), ("auth/enable", "access on")):
        with pytest.raises(urllib.error.HTTPError) as refused:
            urllib.request.urlopen(f"http://{nodes.address('n1')}/v3/{path}", b"{}", timeout=GUARD_S)
        assert refused.value.code == 501
        assert f"use `quorate {command}`" in json.load(refused.value)["message"]


def count_up(nodes: Nodes, name: str, reached: threading.Event) -> None:
    """Sets ``count`` to 1, 2, 3 … through one node, each once: a change that failed is sent again."""
    with nodes.client(name) as client:
        number = 1
        while number <= CHANGES:
            former = {"target": 3, "key": b"count", "value": b"%d" % (number - 1)}
            change = {"request_put": {"key": b"count", "value": b"%d" % number}}
            try:
                client.ask("Txn", compare=[former], success=[change])
            except Refused as refused:
                assert refused.status == Status.UNAVAILABLE, refused
                continue
            number += 1
            if number == CHANGES // 4:
                reached.set()


def test_a_watch_gets_each_change_made_elsewhere_once_while_the_leader_is_killed(nodes: Nodes) -> None:
    with nodes.client("n1") as client:
        first = client.ask("Put", key=b"count", value=b"0")["header"]["revision"]
    leader = nodes.leader()
    watching, writing = (name for name in NAMES if name != leader)
    reached = threading.Event()
    with nodes.client(watching) as client, ThreadPoolExecutor() as threads:
        events = client.watch(b"count", start_revision=first).events()
        written = threads.submit(count_up, nodes, writing, reached)
        assert reached.wait(GUARD_S)
        nodes.nodes.pop(leader).end(signal.SIGKILL)
        seen = [next(events)["kv"] for _ in range(CHANGES + 1)]
        written.result()
    nodes.serve(leader)
    assert [int(entry["value"]) for entry in seen] == list(range(CHANGES + 1))
    revisions = [entry["mod_revision"] for entry in seen]
    assert revisions == sorted(set(revisions))


def test_a_watch_does_not_tell_what_was_before_the_oldest_revision(nodes: Nodes) -> None:
    with nodes.client("n1") as client, nodes.client("n1") as early, nodes.client("n1") as late:
        recent = early.watch(b"old", prev_kv=True).events()
        _, second, _ = [
            client.ask("Put", key=b"old", value=value)["header"]["revision"] for value in (b"1", b"2", b"3")
        ]
        assert [next(recent)["kv"]["value"] for _ in range(3)] == [b"1", b"2", b"3"]
        compaction = encode("CompactionRequest", {"revision": second})
        assert client.call("/etcdserverpb.KV/Compact", compaction).status == Status.OK
        events = late.watch(b"old", start_revision=second, prev_kv=True).events()
        assert [next(events)["prev_kv"], next(events)["prev_kv"]["value"]] == [None, b"2"]


@pytest.mark.long("faults")
def test_a_watch_that_a_compaction_ends_can_begin_again_where_it_is_told(nodes: Nodes) -> None:
    with nodes.client("n1", "billing") as client, nodes.client("n1", "billing") as watching:
        for number in range(300):
            client.ask("Put", key=b"many/%d" % number)
        removed = client.ask("DeleteRange", key=b"many/", range_end=b"many0")
        assert removed["deleted"] == 300
        revision = removed["header"]["revision"]
        compaction = encode("CompactionRequest", {"revision": revision})
        assert client.call("/etcdserverpb.KV/Compact", compaction).status == Status.OK

        def compacted() -> int:
            with nodes.client("n1", "billing") as other:
                return other.watch(b"many/", range_end=b"many0", start_revision=revision).compacted()

        wait_until(compacted)  # The removed keys are kept for a few seconds.
        again = compacted()
        assert again == revision + 1
        events = watching.watch(b"many/", range_end=b"many0", start_revision=again).events()
        client.ask("Put", key=b"many/1", value=b"new")
        assert next(events)["kv"]["value"] == b"new"


def test_a_connection_keeps_a_watchs_events_while_it_waits_for_other_answers(nodes: Nodes) -> None:
    values = [b"%d" % number for number in range(20)]
    with nodes.client("n1") as client:
        events = client.watch(b"beside").events()
        for value in values:
            client.ask("Put", key=b"beside", value=value)
        assert [next(events)["kv"]["value"] for _ in values] == values


def test_leases_never_end_early_even_if_the_leader_is_killed(nodes: Nodes) -> None:
    leader = nodes.leader()
    other = next(name for name in NAMES if name != leader)
    with nodes.client(other) as client:
        events = client.watch(b"leased").events()
        began = time.monotonic()
        lease = client.ask("LeaseGrant", TTL=4)["ID"]
        client.ask("Put", key=b"leased", value=b"1", lease=lease)
        nodes.nodes.pop(leader).end(signal.SIGKILL)
        assert next(events)["type"] == 0
        assert next(events)["type"] == 1
        assert time.monotonic() - began >= 4
    nodes.serve(leader)


def test_locks_pass_on_when_they_are_released_and_when_their_lease_ends(nodes: Nodes) -> None:
    with nodes.client("n1") as one, nodes.client("n2") as two, ThreadPoolExecutor() as threads:
        leases = [client.ask("LeaseGrant", TTL=600)["ID"] for client in (one, two)]
        for give_up in ("Unlock", "LeaseRevoke"):
            key = one.ask("Lock", name=b"l", lease=leases[0])["key"]
            waiting = threads.submit(two.ask, "Lock", name=b"l", lease=leases[1])
            with nodes.client("n3") as client:
                while len(client.values(b"l/", b"l0")) < 2:
                    assert not waiting.done()
            one.ask(give_up, **({"key": key} if give_up == "Unlock" else {"ID": leases[0]}))
            held = waiting.result(GUARD_S)["key"]
            assert held != key
            two.ask("Unlock", key=held)


def test_an_observer_gets_each_value_that_the_leader_proclaims(nodes: Nodes) -> None:
    values = [b"%d" % number for number in range(50)]
    with nodes.client("n1") as client, nodes.client("n2") as observer:
        lease = client.ask("LeaseGrant", TTL=600)["ID"]
        leader = client.ask("Campaign", name=b"e", lease=lease, value=b"first")["leader"]
        stream = observer.begin("/v3electionpb.Election/Observe")
        stream.send(encode("LeaderRequest", {"name": b"e"}))
        seen = (fields_of("LeaderResponse", one)["kv"]["value"] for one in stream.messages())
        assert next(seen) == b"first"
        for value in values:
            client.ask("Proclaim", leader=leader, value=value)
        for value in values:
            assert next(seen) == value
        client.ask("LeaseRevoke", ID=lease)
        client.ask("Campaign", name=b"e", value=b"second")
        assert next(seen) == b"second"


@pytest.mark.parametrize("path", ["/v3/kv/range", "/v3beta/kv/range", "/v3/kv/range?from=test"])
def test_json_is_served_at_the_paths_that_etcd_takes(nodes: Nodes, path: str) -> None:
    url = f"http://{nodes.address('n1')}{path}"
    with urllib.request.urlopen(url, b'{"key":"YQ=="}', GUARD_S) as answer:
        assert "header" in json.load(answer)


@pytest.mark.long("faults")
def test_a_node_that_stops_sends_its_clients_elsewhere(nodes: Nodes) -> None:
    request = urllib.request.Request(
        f"http://{nodes.address('n3')}/v3/watch", json.dumps({"create_request": {"key": "YQ=="}}).encode()
    )
    with urllib.request.urlopen(request, timeout=GUARD_S) as answer:
        assert json.loads(answer.readline())["result"]["created"]
        nodes.nodes["n3"].process.terminate()
        told: dict[str, Any] = json.loads(answer.readline())["error"]
        assert (told["grpc_code"], told["message"]) == (Status.UNAVAILABLE, "etcdserver: server stopped")
        assert answer.readline() == b""
    nodes.nodes.pop("n3").end()
    with nodes.client("n1") as client:
        client.ask("Put", key=b"goes on", value=b"1")
    nodes.serve("n3")


@pytest.mark.long("faults")
def test_a_node_without_a_majority_says_that_it_is_not_healthy(nodes: Nodes) -> None:
    def health() -> str:
        try:
            with urllib.request.urlopen(f"http://{nodes.address('n1')}/health", timeout=GUARD_S) as answer:
                return str(json.load(answer)["health"])
        except urllib.error.HTTPError as error:
            return str(json.load(error)["health"])

    assert health() == "true"
    for name in ("n2", "n3"):
        nodes.nodes.pop(name).end(signal.SIGKILL)
    wait_until(lambda: health() == "false", GUARD_S)
    nodes.serve("n2", "n3")
    wait_until(lambda: health() == "true", GUARD_S)

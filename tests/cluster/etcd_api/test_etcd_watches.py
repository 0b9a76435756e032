"""Watches of etcd's clients at real nodes: without a replica, in quotas, and of whole transactions."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import islice
from pathlib import Path

import pytest

from quorate import blocking
from quorate.bench.harness.nodes.cluster import Cluster
from quorate.bench.verify.etcd_api.requests import fields_of
from quorate.shards.frontends.etcd.logins import LOG_IN
from quorate.shards.frontends.etcd.services.locks import EXPIRED
from quorate.shards.frontends.etcd.watching.source import NO_EVENTS
from quorate.shards.frontends.etcd.wire.messages import encode
from quorate.shards.frontends.etcd.wire.refusals import TOO_MANY_REQUESTS
from quorate.shards.frontends.grpc.wire.status import Status
from tests.helpers.devprocess import quorate
from tests.helpers.etcd_client import EtcdClient, Refused, path_of, request_of
from tests.helpers.ports import free_port
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = [pytest.mark.cluster, pytest.mark.long("scenarios")]
ETCD_PORTS = 200


class Nodes(Cluster):
    """Four nodes, of which three have a replica of the key space."""

    def address(self, name: str) -> str:
        return f"127.0.0.1:{self._port(name) + ETCD_PORTS}"

    def client(self, name: str) -> EtcdClient:
        return EtcdClient(self.address(name), GUARD_S)

    def run(self, *command: str) -> str:
        done = quorate(*command, url=self.url())
        assert done.returncode == 0, done.stderr
        return done.stdout


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    found = Nodes(tmp_path_factory.mktemp("nodes"), free_port(4), 1, 4)
    try:
        for name in found.names:
            found.start(name, more=["--etcd", found.address(name)])
        found.wait_until_ready(*found.names)
        yield found
    finally:
        found.stop()


def test_every_node_serves_watches_whether_it_has_a_replica_or_not(nodes: Nodes) -> None:
    for name in nodes.names:
        with nodes.client(name) as client:
            first = client.ask("Put", key=b"everywhere", value=b"1")["header"]["revision"]
            events = client.watch(b"everywhere", start_revision=first).events()
            client.ask("Put", key=b"everywhere", value=b"2")
            assert [event["kv"]["value"] for event in islice(events, 2)] == [b"1", b"2"]


def test_each_key_of_a_large_removal_has_one_event_whatever_earlier_steps_did(nodes: Nodes) -> None:
    keys = [b"z/%03d" % number for number in range(600)]
    with nodes.client("n1") as client, blocking.connect(nodes.url()) as python:
        for first in range(0, 600, 100):
            client.ask("Txn", success=[{"request_put": {"key": key}} for key in keys[first : first + 100]])
        events = client.watch(b"z/", range_end=b"z0").events()
        with python.etcd().watch(prefix=b"z/") as all_keys, python.etcd().watch(keys[7]) as one_key:
            client.ask(
                "Txn",
                success=[
                    {"request_delete_range": {"key": keys[5]}},
                    {"request_put": {"key": b"z/new"}},
                    {"request_delete_range": {"key": b"z/", "range_end": keys[300]}},
                    {"request_delete_range": {"key": b"z/", "range_end": b"\x00"}},
                ],
            )
            client.ask("Put", key=keys[7])
            expected = [keys[5], b"z/new", *keys[:5], *keys[6:], b"z/new", keys[7]]
            assert [event["kv"]["key"] for event in islice(events, len(expected))] == expected
            assert [event.key for event in islice(all_keys, len(expected))] == expected
            assert [event.kind for event in islice(one_key, 2)] == ["removed", "put"]


def test_watches_and_waiting_calls_count_in_the_quotas_of_their_namespace(nodes: Nodes) -> None:
    with nodes.client("n1") as first, nodes.client("n2") as second:
        watches = [client.watch(b"counted") for client in (first, second, second)]
        held = first.ask("Lock", name=b"counted")["key"]
        waiting = second.begin("/v3lockpb.Lock/Lock")
        waiting.send(encode("LockRequest", {"name": b"counted"}), is_end=True)
        nodes.run("quota", "set", "", "--watches", "3", "--waiting-calls", "1")

        def counted() -> tuple[int, int, bool]:
            (row,) = json.loads(nodes.run("quota", "ls", "-w", "json"))
            return row["watches"], row["waiting_calls"], row["reached"]

        wait_until(lambda: counted()[2] or time.sleep(1), GUARD_S, counted)  # Nodes count every ten seconds.
        assert counted() == (len(watches), 1, True)
        with pytest.raises(Refused, match=TOO_MANY_REQUESTS):
            first.ask("Lock", name=b"counted")
        first.ask("Unlock", key=held)
        assert fields_of("LockResponse", next(waiting.messages()))["key"] == b"".join(
            entry["key"] for entry in first.ask("Range", key=b"counted/", range_end=b"counted0")["kvs"]
        )
        nodes.run("quota", "remove", "")


def test_deleting_the_key_space_ends_watches_and_waiting_calls_without_another_write(nodes: Nodes) -> None:
    with ExitStack() as stack:
        clients = [stack.enter_context(nodes.client(name)) for name in nodes.names]
        clients[0].ask("Lock", name=b"held")
        waiting = []
        for client in clients:
            for method in ("Lock", "Campaign"):
                waiting.append(client.begin(path_of(method)))
                waiting[-1].send(request_of(method, {"name": b"held"}), is_end=True)
        wait_until(lambda: len(clients[0].values(b"held/", b"held0")) == 1 + len(waiting), GUARD_S)
        watches = [client.watch(b"settings") for client in clients]
        with blocking.connect(nodes.url()) as native:
            native.delete_namespace("")
        assert all(watch.compacted() for watch in watches)
        for stream in waiting:
            assert (list(stream.messages()), stream.text) == ([], EXPIRED)
        watches = [client.watch(b"settings") for client in clients]
        clients[0].ask("Put", key=b"settings", value=b"new")
        assert [next(watch.events())["kv"]["value"] for watch in watches] == [b"new"] * len(clients)


def test_a_node_that_can_get_no_events_ends_its_watches(nodes: Nodes, tmp_path: Path) -> None:
    """It runs last, since it switches access control on."""
    nodes.run("user", "set", "root", "admin")
    token = nodes.run("token", "create", "root").strip()
    (tmp_path / "token").write_text(token)
    with ExitStack() as stack:
        clients = [
            stack.enter_context(EtcdClient(nodes.address(name), GUARD_S, token=token)) for name in nodes.names
        ]
        watches = [client.watch(b"guarded").events() for client in clients]
        nodes.run("access", "on", "--token-file", str(tmp_path / "token"))

        def outcome(client: EtcdClient) -> tuple[int, str]:
            try:
                client.watch(b"guarded")
            except Refused as refused:
                return refused.status, refused.text
            return Status.OK, ""

        wait_until(lambda: any(outcome(client)[0] for client in clients), GUARD_S)
        outcomes = [outcome(client) for client in clients]
        assert sorted(outcomes) == [(Status.OK, "")] * 3 + [(Status.UNAVAILABLE, NO_EVENTS)]
        with pytest.raises(Refused) as ended:
            next(watches[outcomes.index((Status.UNAVAILABLE, NO_EVENTS))])
        # The watch began without a user, so either reason may come first.
        assert ended.value.status == Status.UNAVAILABLE
        assert ended.value.text in (NO_EVENTS, LOG_IN)

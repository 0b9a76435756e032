"""The audit log and the limits on connections of a node with TLS, as administrators and clients meet them."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest

import quorate
import quorate.blocking
from quorate.ops.cli import app
from quorate.ops.nodes.issuing import create_ca, create_client, create_node
from tests.helpers.devprocess import free_port
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster


class Node(NamedTuple):
    address: str
    certs: Path
    log: Path

    def tls(self, name: str) -> quorate.Tls:
        return quorate.Tls(self.certs / "ca.crt", self.certs / f"{name}.crt", self.certs / f"{name}.key")

    def run(self, *command: str, user: str = "alice") -> int:
        own = f"cert={self.certs}/{user}.crt&key={self.certs}/{user}.key"
        return app.run(["--url", f"quorates://{self.address}?ca={self.certs}/ca.crt&{own}", *command])

    def lines(self) -> list[dict[str, Any]]:
        return [json.loads(line) for line in self.log.read_text().splitlines()]


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """A node that takes three connections of each user."""
    certs = tmp_path_factory.mktemp("certs")
    create_ca(certs, 1)
    create_node(certs, "n1", ("n1.test",), 1)
    create_client(certs, "alice", 1)
    create_client(certs, "bob", 1)
    port, log = free_port(1), certs / "audit.log"
    config = quorate.ReplicaConfig(
        name="n1",
        data=certs / "data",
        listen=f"127.0.0.1:{port}",
        groups=1,
        audit=log,
        clients_per_user=3,
        tls=quorate.Tls(certs / "ca.crt", certs / "n1.crt", certs / "n1.key"),
    )
    with quorate.blocking.Replica(config) as replica:
        replica.ready(timeout=GUARD_S)
        yield Node(f"127.0.0.1:{port}", certs, log)


def test_the_log_tells_who_changed_what_and_with_which_outcome(
    node: Node, capsys: pytest.CaptureFixture[str]
) -> None:
    before = len(node.lines())
    assert node.run("pause") == 0
    assert node.run("resume") == 0
    assert node.run("status") == 0
    assert node.run("member", "remove", "n1") != 0
    logged = [(line["operation"], line["object"], line["outcome"]) for line in node.lines()[before:]]
    assert logged == [
        ("pause", "paused: True", "done"),
        ("pause", "paused: False", "done"),
        ("member-remove", "n1, cancelled: False", "refused"),
    ]
    last = node.lines()[-1]
    assert (last["node"], last["address"], last["user"]) == ("n1", "127.0.0.1", "alice")
    assert "the only node that keeps data" in last["reason"]


def test_a_backup_is_one_line_since_it_reads_everything(node: Node, tmp_path: Path) -> None:
    before = len(node.lines())
    assert node.run("snapshot", "save", str(tmp_path / "saved")) == 0
    assert [(line["operation"], line["object"]) for line in node.lines()[before:]] == [("backup", "cluster")]


def test_no_value_key_or_name_of_a_call_is_logged(node: Node) -> None:
    assert node.run("map", "put", "accounts", "sesame", '"opens"') == 0
    text = node.log.read_text()
    assert not any(word in text for word in ("accounts", "sesame", "opens"))


def test_a_user_cannot_take_all_connections(node: Node) -> None:
    clients = [quorate.blocking.connect(f"quorate://{node.address}", tls=node.tls("bob")) for _ in range(4)]
    try:
        for client in clients[:3]:
            client.counter("c").increment()

        def reason() -> str:
            with pytest.raises(TimeoutError) as caught:
                clients[3].counter("c").increment(timeout=0.2)
            return str(caught.value)

        wait_until(lambda: "'bob' already has 3 connections" in reason(), state=reason)
        assert node.run("counter", "get", "c") == 0
    finally:
        for client in clients:
            client.close()
    refused = [line for line in node.lines() if line["user"] == "bob"]
    assert [(line["operation"], line["outcome"]) for line in refused[:1]] == [("connect", "refused")]


def test_refused_looks_are_in_the_log_and_exit_with_7(node: Node) -> None:
    assert node.run("user", "set", "alice", "admin") == 0
    assert node.run("user", "set", "bob") == 0
    assert node.run("access", "on") == 0
    before = len(node.lines())
    try:
        looks = ("status",), ("member", "ls"), ("group", "ls"), ("session", "ls"), ("access", "show")
        assert [node.run(*words, user="bob") for words in looks] == [7] * len(looks)
    finally:
        assert node.run("access", "off") == 0
    logged = [(line["user"], line["operation"], line["outcome"]) for line in node.lines()[before:]]
    refused = ("status", "cluster", "group", "sessions", "access")
    assert [line for line in logged if line[0] == "bob"] == [("bob", one, "refused") for one in refused]


def test_names_in_certificates_without_a_user_are_listed(
    node: Node, capsys: pytest.CaptureFixture[str]
) -> None:
    node.run("user", "remove", "bob")
    with quorate.blocking.connect(f"quorate://{node.address}", tls=node.tls("bob")) as client:
        client.counter("c").increment()
        capsys.readouterr()
        assert node.run("access", "show", "-w", "json") == 0
    assert set(json.loads(capsys.readouterr().out)["unknown_names"]) >= {"bob"}

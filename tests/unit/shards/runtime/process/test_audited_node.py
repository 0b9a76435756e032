"""The audit log and the limits on connections of a node with TLS, as administrators and clients meet them."""

from __future__ import annotations

import json
import socket
import ssl
import tarfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, NamedTuple

import pytest

import quorate
import quorate.blocking
from quorate.ops.cli import app
from quorate.ops.nodes.issuing import create_ca, create_client, create_node
from quorate.ops.nodes.new_tokens import new_token
from quorate.router.wire.connection import encode_hello
from quorate.shards.engine.admin.status import ADDRESSES_SHOWN_MAX
from tests.helpers.audit_log import request_lines
from tests.helpers.certificates import turn_access_off
from tests.helpers.devprocess import free_port
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster


class Node(NamedTuple):
    address: str
    certs: Path
    log: Path
    peer: str

    def tls(self, name: str) -> quorate.Tls:
        return quorate.Tls(self.certs / "ca.crt", self.certs / f"{name}.crt", self.certs / f"{name}.key")

    def run(self, *command: str, user: str = "alice") -> int:
        own = f"cert={self.certs}/{user}.crt&key={self.certs}/{user}.key"
        return app.run(["--url", f"quorates://{self.address}?ca={self.certs}/ca.crt&{own}", *command])

    def connect(self, name: str, **options: Any) -> quorate.blocking.Client:
        return quorate.blocking.connect(f"quorate://{self.address}", tls=self.tls(name), **options)

    def greet(self, address: str, name: str, source: str = "127.0.0.1") -> ssl.SSLSocket:
        """A connection on which a client's greeting has been answered."""
        context = ssl.create_default_context(cafile=self.certs / "ca.crt")
        context.load_cert_chain(self.certs / f"{name}.crt", self.certs / f"{name}.key")
        host, _, port = address.partition(":")
        link = context.wrap_socket(
            socket.create_connection((host, int(port)), GUARD_S, (source, 0)), server_hostname=host
        )
        link.sendall(encode_hello("test"))
        link.recv(1)
        return link

    def lines(self) -> list[dict[str, Any]]:
        return request_lines(self.log)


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
        cluster={"n1": f"127.0.0.1:{port + 100}"},
        groups=1,
        audit=log,
        clients_per_user=3,
        tls=quorate.Tls(certs / "ca.crt", certs / "n1.crt", certs / "n1.key"),
    )
    with quorate.blocking.Replica(config) as replica:
        turn_access_off(replica)
        node = Node(f"127.0.0.1:{port}", certs, log, f"127.0.0.1:{port + 100}")
        assert node.run("user", "remove", "root") == 0  # The tests choose the administrators.
        yield node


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


def test_a_backup_is_logged_as_done_even_if_its_first_request_failed(node: Node) -> None:
    before = len(node.lines())
    with node.connect("alice") as client:
        with pytest.raises(quorate.QuorateError):
            client.admin("backup", 99, 1, 0)
        with suppress(quorate.QuorateError):  # A piece is no value that this call could decode.
            client.admin("backup", 1, 1, 0)
    assert [line["outcome"] for line in node.lines()[before:]] == ["refused", "done"]


def test_each_backup_on_one_connection_has_its_line(node: Node) -> None:
    before = len(node.lines())
    with node.connect("alice") as client:
        for count in (1, 2, 3):
            for group in (1, 0):
                with suppress(quorate.QuorateError):  # A piece is no value that this call could decode.
                    client.admin("backup", group, 100 + count, 0)
            assert [line["outcome"] for line in node.lines()[before:]] == ["done"] * count


def test_only_a_change_that_concerns_administrators_counts_as_a_lockout(node: Node) -> None:
    """The only administrator has a certificate, and the caller is a node."""
    token = new_token("carl")[1]
    assert node.run("user", "set", "alice", "admin") == node.run("access", "on") == 0
    try:
        with node.connect("n1") as client:
            client.admin("role-set", "guest", "read", None, "", "", True)
            client.admin("user-set", "carl", ["guest"])
            client.admin("token-add", *token)
            client.admin("token-revoke", token.id)
            client.admin("user-remove", "carl")
            for change in (("user-remove", "alice"), ("user-set", "alice", ["guest"])):
                with pytest.raises(quorate.QuorateError, match="no administrator could get in"):
                    client.admin(*change)
            client.admin("user-set", "dora", ["admin"])
    finally:
        assert node.run("user", "remove", "dora") in (0, 3)
        assert node.run("access", "off") == 0


def test_a_reader_learns_that_waiting_for_a_latch_needs_write(node: Node) -> None:
    assert node.run("role", "set", "reader", "read") == node.run("user", "set", "bob", "reader") == 0
    assert node.run("user", "set", "alice", "admin") == node.run("access", "on") == 0
    try:
        with node.connect("bob") as client, pytest.raises(quorate.PermissionDenied) as caught:
            client.latch("started").wait(timeout=GUARD_S)
    finally:
        assert node.run("access", "off") == 0
    assert "waiting for a latch needs the right write" in str(caught.value)


def test_an_expired_token_does_not_count_as_a_way_in(node: Node) -> None:
    (text, valid), (_, expired) = new_token("alice"), new_token("alice")
    assert node.run("user", "set", "alice", "admin") == 0
    with node.connect("alice") as client:
        client.admin("token-add", *valid)
        client.admin("token-add", *expired._replace(created_s=1), int(time.time()) - 1)
    with node.connect("alice", token=text) as client:
        client.admin("access-switch", True)
        try:
            with pytest.raises(quorate.QuorateError, match="no administrator could get in"):
                client.admin("token-revoke", valid.id)
        finally:
            assert node.run("access", "off") == 0


def test_removing_no_right_succeeds_with_a_notice(node: Node, capfd: pytest.CaptureFixture[str]) -> None:
    def notice(*words: str) -> str:
        assert node.run("role", "set", *words) == 0
        return capfd.readouterr().err

    notice("billing", "write", "--namespace", "billing")
    assert "no right with exactly these options" in notice("billing", "none")
    assert "there was no role 'biling'" in notice("biling", "none", "--namespace", "billing")
    assert "nothing was removed" not in notice("billing", "none", "--namespace", "billing")


def test_a_support_bundle_has_no_names_or_addresses_of_clients(node: Node, tmp_path: Path) -> None:
    create_client(node.certs, "jane.doe", 1)
    with node.greet(node.address, "jane.doe", "127.0.0.77"):
        assert node.run("support-bundle", str(tmp_path / "b.tar.gz")) == 0
    with tarfile.open(tmp_path / "b.tar.gz") as archive:
        text = b"".join(archive.extractfile(one).read() for one in archive)
    assert [word for word in (b"map_version", b"jane.doe", b"127.0.0.77") if word in text] == [b"map_version"]


def test_access_show_says_how_many_clients_it_leaves_out(
    node: Node, capfd: pytest.CaptureFixture[str]
) -> None:
    assert node.run("user", "set", "alice", "admin") == 0
    with ExitStack() as stack:
        for number in range(ADDRESSES_SHOWN_MAX + 2):
            create_client(node.certs, f"guest{number}", 1)
            stack.enter_context(node.greet(node.address, f"guest{number}", f"127.0.1.{number + 1}"))
        assert node.run("access", "show") == 0
    assert capfd.readouterr().err.count("(2 more)") == 2


def test_the_log_has_refusals_at_the_peer_port_and_nodes_that_join(node: Node, tmp_path: Path) -> None:
    """It is the last test of its file, since the cluster keeps the new member."""

    def logged(operation: str) -> list[tuple[str, ...]]:
        lines = [line for line in node.lines()[before:] if line["operation"] == operation]
        return [(line["address"], line["user"], line["object"], line["outcome"]) for line in lines]

    before = len(node.lines())
    node.greet(node.peer, "bob").close()
    wait_until(lambda: logged("connect"))
    assert logged("connect") == [("127.0.0.1", "bob", "peer port", "refused")]
    create_node(node.certs, "n2", (), 1)
    port = free_port(1)
    config = quorate.ReplicaConfig(
        name="n2",
        data=tmp_path,
        listen=f"127.0.0.1:{port}",
        peer=f"127.0.0.1:{port + 100}",
        join=node.peer,
        tls=node.tls("n2"),
    )
    with quorate.blocking.Replica(config):
        wait_until(lambda: ("127.0.0.1", "n2", "n2", "done") in logged("member-add"))

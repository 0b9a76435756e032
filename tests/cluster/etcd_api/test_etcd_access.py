"""Clients of etcd use a node with TLS and access control: certificates, tokens, and rights that end."""

from __future__ import annotations

import json
import ssl
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.bench.harness.nodes.process import NodeProcess
from quorate.ops.nodes.issuing import create_ca, create_client, create_node
from quorate.shards.frontends.grpc.wire.status import Status
from tests.helpers.devprocess import quorate
from tests.helpers.etcd_client import EtcdClient, Refused
from tests.helpers.ports import free_ports
from tests.helpers.waiting import GUARD_S, wait_until

pytestmark = pytest.mark.cluster

DENIED = (Status.PERMISSION_DENIED, "etcdserver: permission denied")


class Secured:
    """A node with the users root, writer and reader, and certificates for them and for a stranger."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.certs = folder / "certs"
        create_ca(self.certs, 1)
        create_node(self.certs, "n1", (), 1)
        for name in ("root", "writer", "reader", "stranger"):
            create_client(self.certs, name, 1)
        port, etcd_port = free_ports(2)
        self.address = f"127.0.0.1:{etcd_port}"
        files = {"ca": "ca.crt", "cert": "root.crt", "key": "root.key"}
        query = "&".join(f"{name}={self.certs / file}" for name, file in files.items())
        self.url = f"quorates://127.0.0.1:{port}?{query}"
        self.audit = folder / "audit.log"
        self.node = NodeProcess(
            [
                "--name",
                "n1",
                "--data",
                str(folder / "n1"),
                "--listen",
                f"127.0.0.1:{port}",
                "--etcd",
                self.address,
                "--audit",
                str(self.audit),
                f"--tls-cert={self.certs / 'n1.crt'}",
                f"--tls-key={self.certs / 'n1.key'}",
                f"--tls-ca={self.certs / 'ca.crt'}",
            ],
            folder / "n1.log",
        )

    def prepare(self) -> None:
        self.node.wait_until_ready()
        for command in (
            "role set team write --type etcd",
            "role set viewers read --type etcd",
            "user set writer team",
            "user set reader viewers",
        ):
            self.run(command)

    def run(self, command: str) -> str:
        """Runs a command as the administrator. Returns what it printed."""
        done = quorate(*command.split(), url=self.url)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def wait_for_audit(self, text: str) -> None:
        """Waits until the audit log has a text."""
        wait_until(lambda: text in self.audit.read_text(), GUARD_S, self.audit.read_text)

    def client(self, name: str, token: str = "") -> EtcdClient:
        tls = ssl.create_default_context(cafile=str(self.certs / "ca.crt"))
        tls.load_cert_chain(self.certs / f"{name}.crt", self.certs / f"{name}.key")
        tls.set_alpn_protocols(["h2"])
        return EtcdClient(self.address, GUARD_S, tls=tls, token=token)


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secured]:
    found = Secured(tmp_path_factory.mktemp("secured"))
    try:
        found.prepare()
        yield found
    finally:
        found.node.end()


def test_the_user_of_a_certificate_has_its_rights(secured: Secured) -> None:
    with secured.client("writer") as client:
        assert client.protocol == "h2"
        client.ask("Put", key=b"a", value=b"1")
    with secured.client("reader") as client:
        assert client.values(b"a") == [b"1"]
        with pytest.raises(Refused) as refused:
            client.ask("Put", key=b"a", value=b"2")
        assert refused.value.args == DENIED


def test_a_client_without_a_user_sees_nothing_and_is_in_the_audit_log(secured: Secured) -> None:
    with secured.client("stranger") as client:
        for call in (lambda: client.ask("Range", key=b"a"), lambda: client.watch(b"a")):
            with pytest.raises(Refused) as refused:
                call()
            assert refused.value.args == DENIED
    secured.wait_for_audit("there is no user stranger")


def test_a_name_and_a_token_log_in(secured: Secured) -> None:
    token = secured.run("token create writer").strip()
    with secured.client("stranger") as client:
        for name, password in (("reader", token), ("writer", "secret")):
            with pytest.raises(Refused, match="authentication failed"):
                client.ask("Authenticate", name=name, password=password)
        secured.wait_for_audit("authentication failed")
        refused = [line for line in secured.audit.read_text().splitlines() if "authentication failed" in line]
        assert json.loads(refused[0])["user"] == "reader"
        answer = client.ask("Authenticate", name="writer", password=token)
    with secured.client("stranger", answer["token"]) as client:
        assert client.ask("Range", key=b"b")["header"] == answer["header"]
        client.ask("Put", key=b"b", value=b"1")
    with secured.client("writer", "secret") as client, pytest.raises(Refused, match="invalid auth token"):
        client.ask("Range", key=b"b")


def test_a_watch_ends_when_its_user_may_not_read_any_more(secured: Secured) -> None:
    with secured.client("reader") as client, secured.client("writer") as writer:
        events = client.watch(b"c").events()
        writer.ask("Put", key=b"c", value=b"1")
        assert next(events)["kv"]["value"] == b"1"
        secured.run("user set reader")
        with pytest.raises(Refused) as refused:
            next(events)
        assert refused.value.args == DENIED

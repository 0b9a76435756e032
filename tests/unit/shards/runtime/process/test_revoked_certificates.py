"""Certificates that `quorate cert revoke` has listed in the CA's file are refused, and cut off."""

from __future__ import annotations

import ssl
from functools import partial
from pathlib import Path

import pytest
import trio

import quorate
import quorate.blocking
from quorate.ops.cli import app
from quorate.ops.cli.exits import Failure
from quorate.ops.nodes.issuing import create_ca, create_client, create_node, revoke
from quorate.router.links.network import SYSTEM, open_stream
from quorate.router.links.tlslink import dial_secured
from quorate.router.tls.certificates import CertificateError, Credentials
from quorate.router.tls.x509 import Certificate
from tests.helpers.certificates import turn_access_off
from tests.helpers.devprocess import free_port
from tests.helpers.waiting import GUARD_S


@pytest.fixture
def certs(tmp_path: Path) -> Path:
    """A directory with a CA, and certificates of n1, alice and bob."""
    create_ca(tmp_path, 1)
    create_node(tmp_path, "n1", (), 1)
    for name in ("alice", "bob"):
        create_client(tmp_path, name, 1)
    return tmp_path


def files(certs: Path, name: str) -> quorate.Tls:
    return quorate.Tls(certs / "ca.crt", certs / f"{name}.crt", certs / f"{name}.key")


def configured(certs: Path, address: str) -> quorate.ReplicaConfig:
    tls = files(certs, "n1")
    return quorate.ReplicaConfig(name="n1", data=certs / "n1", listen=address, groups=1, tls=tls)


@pytest.mark.cluster
@pytest.mark.parametrize("damaged", ["nothing", "n1.key"])
def test_a_running_node_cuts_off_and_refuses_a_revoked_client(certs: Path, damaged: str) -> None:
    address = f"127.0.0.1:{free_port(1)}"
    with quorate.blocking.Replica(configured(certs, address)) as replica:
        turn_access_off(replica)
        connect = partial(quorate.blocking.connect, f"quorate://{address}", session_timeout=10 * GUARD_S)
        with connect(tls=files(certs, "bob")) as bob, connect(tls=files(certs, "alice")) as alice:
            bob.map("m").put("x", 1)
            cut_off = pytest.raises(quorate.PermissionDenied, match="certificate was revoked; create a new")
            events = bob.map("m").watch(timeout=GUARD_S)
            with cut_off, events:
                (certs / damaged).write_text("no key")
                assert app.run(["cert", "revoke", "bob", "--dir", str(certs)]) == 0
                next(events)
            assert alice.map("m").get("x") == 1
        refused = pytest.raises(quorate.PermissionDenied, match="was revoked")
        with connect(tls=files(certs, "bob")) as bob, refused:
            bob.map("m").get("x", timeout=GUARD_S)
        create_client(certs, "bob", 1, force=True)
        with connect(tls=files(certs, "bob")) as bob:
            assert bob.map("m").get("x", timeout=GUARD_S) == 1


@pytest.mark.cluster
def test_a_client_whose_files_have_a_new_certificate_outlives_the_old_one(certs: Path) -> None:
    address = f"127.0.0.1:{free_port(1)}"
    with quorate.blocking.Replica(configured(certs, address)) as replica:
        turn_access_off(replica)
        connect = partial(quorate.blocking.connect, f"quorate://{address}", session_timeout=10 * GUARD_S)
        with (
            connect(tls=files(certs, "bob")) as bob,
            connect(tls=files(certs, "alice")) as alice,
            bob.map("m").watch() as events,
            bob.lock("l") as held,
        ):
            for kind in ("crt", "key"):
                (certs / f"old.{kind}").write_bytes((certs / f"bob.{kind}").read_bytes())
            create_client(certs, "bob", 1, force=True)
            revoke(certs, "old")
            with pytest.raises(quorate.PermissionDenied, match="was revoked"):
                while True:  # The node reads the list within two seconds, and cuts off whom it names.
                    with connect(tls=files(certs, "old")) as old:
                        old.map("m").get("x", timeout=GUARD_S)
            alice.map("m").put("x", 1, timeout=GUARD_S)
            assert next(iter(events)).key == "x"
            assert bob.map("m").get("x", timeout=GUARD_S) == 1
            assert held.state == "connected"


@pytest.mark.cluster
async def test_who_dials_refuses_a_revoked_node(certs: Path) -> None:
    address = f"127.0.0.1:{free_port(1)}"
    async with quorate.Replica(configured(certs, address)):
        (certs / "old.crt").write_bytes((certs / "ca.crt").read_bytes())
        former = quorate.Tls(certs / "old.crt", certs / "alice.crt", certs / "alice.key")
        host, port = address.split(":")
        dial = partial(open_stream, host, int(port), GUARD_S)
        with trio.fail_after(GUARD_S):
            stream, _ = await dial_secured(dial, SYSTEM, Credentials(former), host)
            stream.socket.close()
            await trio.to_thread.run_sync(revoke, certs, "n1")
            with pytest.raises(OSError, match="the node's certificate was revoked"):
                await dial_secured(dial, SYSTEM, Credentials(files(certs, "alice")), host)


def test_the_list_grows_and_other_cas_in_the_file_stay(
    certs: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    other = tmp_path_factory.mktemp("other")
    create_ca(other, 1)
    create_client(other, "eve", 1)
    assert revoke(other, "eve") == 1
    mine = certs / "ca.crt"
    mine.write_bytes((other / "ca.crt").read_bytes())
    with pytest.raises(Failure, match="belongs to no certificate"):
        revoke(certs, "alice")
    mine.write_bytes(mine.read_bytes() + (certs / "ca-certificates-only.pem").read_bytes())
    assert [revoke(certs, name) for name in ("alice", "bob", "bob")] == [1, 2, 2]
    assert mine.read_bytes().count(b"BEGIN CERTIFICATE") == 2
    credentials = Credentials(files(certs, "n1"))
    for path, expected in ((certs / "bob", True), (other / "eve", True), (certs / "n1", False)):
        certificate = ssl.PEM_cert_to_DER_cert(path.with_suffix(".crt").read_text())
        assert credentials.is_revoked(Certificate(certificate)) == expected
    with pytest.raises(Failure, match="was not signed by the CA"):
        (certs / "eve.crt").write_bytes((other / "eve.crt").read_bytes())
        revoke(certs, "eve")


def test_a_list_of_another_ca_is_an_error(certs: Path, tmp_path_factory: pytest.TempPathFactory) -> None:
    other = tmp_path_factory.mktemp("other")
    create_ca(other, 1)
    create_client(other, "eve", 1)
    revoke(other, "eve")
    mine, content = certs / "ca.crt", (other / "ca.crt").read_bytes()
    mine.write_bytes(mine.read_bytes() + content[content.index(b"-----BEGIN X509 CRL") :])
    with pytest.raises(CertificateError, match="list of revoked certificates is from another CA"):
        Credentials(files(certs, "n1"))

"""New certificates name hosts that programs can reach, or none are made. Etcd's clients can read the CA's."""

from __future__ import annotations

import fcntl
import os
import re
import ssl
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest
from cryptography import x509

from quorate.ops.cli import app
from quorate.ops.cli.exits import Failure, UsageError
from quorate.ops.nodes import issuing
from quorate.ops.nodes.hosts import parse_host
from quorate.ops.nodes.issuing import create_ca, create_client, create_node, revoke
from quorate.shards.storage.store.atomic_files import write_atomically


@pytest.mark.parametrize(
    ("given", "named"),
    [
        ("n1", "n1"),
        ("N1.Example.com.", "n1.example.com"),
        ("n1.example.com:7400", "n1.example.com"),
        ("127.0.0.2:7400", "127.0.0.2"),
        ("::1", "::1"),
        ("[::1]", "::1"),
        ("[fd00::1]:7400", "fd00::1"),
        ("::ffff:10.0.0.1", "10.0.0.1"),
        ("fe80::1%eth0", "fe80::1"),
        ("*.shop.svc", "*.shop.svc"),
        ("münchen.example", "xn--mnchen-3ya.example"),
        ("my_host-1", "my_host-1"),
    ],
)
def test_a_host_may_come_as_programs_dial_it(tmp_path: Path, given: str, named: str) -> None:
    create_ca(tmp_path, 1)
    assert create_node(tmp_path, "n1", (given,), 1).names[0] == named


@pytest.mark.parametrize(
    "given",
    [
        "",
        " ",
        "http://n1",
        "quorates://n1:7400",
        "n1 n2",
        "10.0.0.1 n2",
        "10.0.0.1\tn2",
        "n1,n2",
        "n1/",
        "n1:",
        "n1:port",
        "10.0.0.256",
        "n1..example",
        "-n1",
        "n1-",
        "fd00::1::2",
        "*",
        "a.*.b",
        "0.0.0.0",
        "[::]:7400",
    ],
)
def test_no_certificate_is_made_for_what_is_no_host(tmp_path: Path, given: str) -> None:
    create_ca(tmp_path, 1)
    with pytest.raises(UsageError, match="--host "):
        create_node(tmp_path, "n1", (given,), 1)
    assert not (tmp_path / "n1.crt").exists()


def test_only_a_certificate_names_many_hosts_at_once() -> None:
    with pytest.raises(UsageError, match="expected a host name"):
        parse_host("*.shop.svc")


def test_no_certificate_outlives_its_ca(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    ca = create_ca(tmp_path, 10)
    assert create_node(tmp_path, "n1", (), 11).expires == ca.expires
    assert create_client(tmp_path, "alice", 1825).expires == ca.expires
    assert f"alice.crt ends with its CA, on {ca.expires:%Y-%m-%d}" in capsys.readouterr().err
    assert create_client(tmp_path, "bob", 9).expires < ca.expires
    assert capsys.readouterr().err == ""


def test_an_expired_ca_signs_nothing(tmp_path: Path) -> None:
    create_ca(tmp_path, 0)
    with pytest.raises(Failure, match="has expired on"):
        create_client(tmp_path, "alice", 1)
    assert not (tmp_path / "alice.crt").exists()


def read_as_go(path: Path) -> list[bytes]:
    """The certificates in a file, in DER format, as etcd's client for Go reads it: every block, whatever its
    type, has to be a certificate. Raises ValueError."""
    blocks = re.findall(r"-----BEGIN ([^-]+)-----\n(.*?)-----END \1-----\n", path.read_text(), re.DOTALL)
    assert blocks
    found = [ssl.PEM_cert_to_DER_cert(f"{ssl.PEM_HEADER}\n{text}{ssl.PEM_FOOTER}") for _, text in blocks]
    for one in found:
        x509.load_der_x509_certificate(one)
    return found


def test_clients_of_etcd_can_read_the_ca_after_a_certificate_was_revoked(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    mine, other = tmp_path / "mine", tmp_path / "other"
    for directory in (mine, other):
        create_ca(directory, 1)
        create_client(directory, "alice", 1)
    readable, ca = mine / "ca-certificates-only.pem", mine / "ca.crt"
    first = read_as_go(ca)
    assert read_as_go(readable) == first
    revoke(other, "alice")
    ca.write_bytes(ca.read_bytes() + (other / "ca.crt").read_bytes())  # as when the CA changes
    assert app.run(["cert", "revoke", "alice", "--dir", str(mine)]) == 0
    assert str(readable) in capsys.readouterr().out
    assert b"BEGIN X509 CRL" in ca.read_bytes()
    with pytest.raises(ValueError, match="error parsing asn1"):
        read_as_go(ca)
    assert read_as_go(readable) == first + read_as_go(other / "ca-certificates-only.pem")
    create_ca(mine, 1, force=True)
    assert read_as_go(readable) == read_as_go(ca) != first


def test_concurrent_revocations_all_count(tmp_path: Path) -> None:
    create_ca(tmp_path, 1)
    names = [create_client(tmp_path, f"u{number}", 1).certificate.stem for number in range(6)]
    with ThreadPoolExecutor(len(names)) as pool:
        assert sorted(pool.map(partial(revoke, tmp_path), names)) == [1, 2, 3, 4, 5, 6]


@pytest.mark.parametrize("command", ["ca", "node n1", "client alice", "revoke alice"])
def test_a_command_changes_files_only_while_others_must_wait(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    create_ca(tmp_path, 1)
    create_client(tmp_path, "alice", 1)
    written, folder = [], os.open(tmp_path, os.O_RDONLY)

    def check_lock(path: Path, *arguments: object, **options: object) -> None:
        with pytest.raises(BlockingIOError):
            fcntl.flock(folder, fcntl.LOCK_SH | fcntl.LOCK_NB)
        written.append(path)
        write_atomically(path, *arguments, **options)

    monkeypatch.setattr(issuing, "write_atomically", check_lock)
    commands = {
        "ca": partial(create_ca, tmp_path, 1, force=True),
        "node n1": partial(create_node, tmp_path, "n1", (), 1),
        "client alice": partial(create_client, tmp_path, "alice", 1, force=True),
        "revoke alice": partial(revoke, tmp_path, "alice"),
    }
    try:
        commands[command]()
    finally:
        os.close(folder)
    assert written

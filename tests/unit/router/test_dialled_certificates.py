"""A node that dials accepts only a node's certificate. A client accepts any server's."""

import re
from pathlib import Path

import pytest

import quorate
from quorate.ops.nodes.issuing import create_ca, create_client, create_node
from quorate.router.tls import TlsFailed
from quorate.router.tls.certificates import Credentials, Tls
from quorate.router.tls.tlssession import TlsSession
from tests.helpers.odd_certificates import sign_without_usage


def dial(own: Credentials, other: Tls) -> None:
    dialling, dialled = TlsSession(own, "127.0.0.1"), TlsSession(Credentials(other), None)
    dialling.advance(dialled.advance(dialling.advance(b"")))
    assert dialling.is_open


def test_only_a_node_demands_the_certificate_of_a_node(tmp_path):
    create_ca(tmp_path, 1)
    create_node(tmp_path, "n1", ("127.0.0.1",), 1)
    create_client(tmp_path, "alice", 1)
    node, client = (
        Tls(tmp_path / "ca.crt", tmp_path / f"{name}.crt", tmp_path / f"{name}.key")
        for name in ("n1", "alice")
    )
    of_node = Credentials(node, is_of_node=True)
    dial(of_node, node)
    with pytest.raises(TlsFailed, match="its certificate is not a node's"):
        dial(of_node, sign_without_usage(tmp_path))
    dial(Credentials(client), sign_without_usage(tmp_path))


def test_no_dial_passes_by_that_check():
    package = Path(quorate.__file__).parent
    users = {
        path.name
        for folder in ("router", "shards", "ops")
        for path in (package / folder).rglob("*.py")
        if re.search(r"\.dialling\b", path.read_text())
    }
    # The first builds the context, and the second judges a node's own certificate in memory.
    assert users == {"certificates.py", "certificate.py", "tlssession.py"}

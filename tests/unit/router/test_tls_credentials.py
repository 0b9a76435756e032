"""Credentials follow their files, and a handshake has a timeout."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
import trio

from quorate.ops.nodes.issuing import create_ca, create_node
from quorate.router.links.network import SYSTEM
from quorate.router.links.tlslink import accept_secured
from quorate.router.tls import TlsFailed
from quorate.router.tls.certificates import CertificateError, Credentials
from quorate.shards.runtime.process.certificate_expiry import read_certificate_expiries
from tests.helpers.certificates import files

pytestmark = pytest.mark.slow


async def test_a_silent_connection_is_closed(tmp_path: Path) -> None:
    create_ca(tmp_path, 1)
    create_node(tmp_path, "n1", (), 1)
    near, far = trio.socket.socketpair()
    credentials = Credentials(files(tmp_path, "n1"))
    with near, pytest.raises(TlsFailed, match=r"no TLS handshake within 0\.1 s"):
        await accept_secured(trio.SocketStream(far), SYSTEM, credentials, 0.1, refused=str.encode)
    assert far.fileno() == -1


def test_changed_files_are_used_and_broken_ones_reported_once(tmp_path: Path) -> None:
    create_ca(tmp_path, 1)
    create_node(tmp_path, "n1", (), 1)
    credentials = Credentials(files(tmp_path, "n1"))
    first = credentials.accepting
    assert not credentials.refresh()
    create_node(tmp_path, "n1", (), 1, force=True)
    assert credentials.refresh()
    second = credentials.accepting
    assert second is not first
    (tmp_path / "n1.key").write_text("half a ke")
    assert not credentials.refresh()  # It may still be being written.
    with pytest.raises(CertificateError, match=r"n1\.key has no private key"):
        credentials.refresh()
    assert not credentials.refresh()
    assert credentials.accepting is second
    create_node(tmp_path, "n1", (), 1, force=True)
    assert credentials.refresh()


_UNREADABLE_FOR_A_WHILE = """
import os, sys, pytest
from quorate.router.tls.certificates import CertificateError, Credentials, Tls

credentials, name = Credentials(Tls("ca.crt", "n1.crt", "n1.key")), sys.argv[1]
if os.geteuid() == 0:  # Root reads every file.
    for path in (".", *os.listdir()):
        os.chown(path, 65534, -1)
    os.seteuid(65534)
os.utime(name, (1, 1))
os.chmod(name, 0)
assert not credentials.refresh()
with pytest.raises(CertificateError, match="let the user of this process read it"):
    credentials.refresh()
os.chmod(name, 0o600)
assert credentials.refresh()
"""


@pytest.mark.parametrize("name", ["ca.crt", "n1.key"])
def test_a_new_file_is_used_as_soon_as_it_becomes_readable(tmp_path, name):
    create_ca(tmp_path, 1)
    create_node(tmp_path, "n1", (), 1)
    subprocess.run([sys.executable, "-c", _UNREADABLE_FOR_A_WHILE, name], cwd=tmp_path, check=True)


@pytest.mark.parametrize("name", ["ca.crt", "n1.crt", "n1.key"])
@pytest.mark.parametrize("kind", ["pipe", "too large"])
def test_a_file_that_never_ends_leaves_the_former_certificate_in_use(
    tmp_path: Path, name: str, kind: str
) -> None:
    create_ca(tmp_path, 1)
    create_node(tmp_path, "n1", (), 1)
    credentials = Credentials(files(tmp_path, "n1"))
    first, path = credentials.accepting, tmp_path / name
    good = path.rename(tmp_path / "good")
    if kind == "pipe":
        os.mkfifo(path)
    else:
        path.touch()
        os.truncate(path, 1 << 40)
    reason = "it is a pipe; put a regular" if kind == "pipe" else "it has more than 16,777,216 bytes"
    assert not credentials.refresh()
    with pytest.raises(CertificateError, match=f"cannot read {path}: {reason}"):
        credentials.refresh()
    if name != "n1.key":
        with pytest.raises(CertificateError, match=reason):
            read_certificate_expiries(credentials.files)
    assert credentials.accepting is first
    good.replace(path)
    assert not credentials.refresh()  # The same files as at the start.
    create_node(tmp_path, "n1", (), 1, force=True)
    assert credentials.refresh()

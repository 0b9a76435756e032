"""Only the node's own job takes new certificates, since it also closes the connections of revoked ones."""

from __future__ import annotations

import socket
from types import SimpleNamespace

import pytest

from quorate.ops.cli import app
from quorate.router.tls.certificates import Credentials
from quorate.shards.frontends.etcd.watching.source import EventSource
from tests.helpers.certificates import files


@pytest.fixture
def outdated(tmp_path):
    """A node's credentials, whose files have a revocation that it has not read yet."""

    def cert(*words):
        assert app.run(["cert", *words, "--dir", str(tmp_path)]) == 0

    cert("ca")
    cert("node", "n1")
    cert("client", "alice")
    credentials = Credentials(files(tmp_path, "n1"))
    cert("revoke", "alice")
    return credentials


async def test_a_watch_at_another_node_does_not_hide_a_revocation(outdated):
    view, gate = SimpleNamespace(driver=None), SimpleNamespace(credentials=outdated)
    source = EventSource(view, "here:1", "", connect=None, gate=gate, soon=None)
    with socket.socket() as unserved:
        unserved.bind(("127.0.0.1", 0))
        with pytest.raises(OSError, match=r"(?i)refused"):
            await source._dial(f"127.0.0.1:{unserved.getsockname()[1]}")
    assert not outdated.revoked
    assert outdated.refresh()
    assert outdated.revoked

"""Listening on all addresses of a computer, in a network namespace that has only loopback."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.helpers.devprocess import ISOLATED, environment
from tests.helpers.waiting import GUARD_S

LISTENING = """
import socket, sys
import trio
from quorate.router.links.network import SYSTEM

async def main():
    for port, host in enumerate(sys.argv[1:], start=7400):
        listeners = await SYSTEM.listen(host, port)
        for client in ("127.0.0.1", "::1"):
            try:
                socket.create_connection((client, port)).close()
                print(host, "accepts", client)
            except ConnectionRefusedError:
                pass

trio.run(main)
"""


@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux, for a network namespace")
def test_the_ipv6_wildcard_accepts_ipv4_clients_too() -> None:
    if subprocess.run([*ISOLATED, "true"], capture_output=True, check=False).returncode:
        pytest.skip("needs the right to make a network namespace")
    hosts = ["::", "0:0:0:0:0:0:0:0", "0", "::ffff:0.0.0.0"]
    done = subprocess.run(
        [*ISOLATED, sys.executable, "-P", "-c", LISTENING, *hosts],
        env=environment(),
        stdout=subprocess.PIPE,
        text=True,
        timeout=GUARD_S,
        check=True,
    )
    assert done.stdout.splitlines() == [
        ":: accepts 127.0.0.1",
        ":: accepts ::1",
        "0:0:0:0:0:0:0:0 accepts 127.0.0.1",
        "0:0:0:0:0:0:0:0 accepts ::1",
        "0 accepts 127.0.0.1",
        "::ffff:0.0.0.0 accepts 127.0.0.1",
    ]

"""The settings of every connection that a load makes to Quorate.

The target's URL has the addresses, the namespace and the TLS files. The auth token comes from the
environment, since other users of the host can read a command line. ``connect(target)`` applies all these
settings. This module applies them to connections that go to one particular node.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Final

import anyio
import trio

from quorate.primitives.errors import Unavailable
from quorate.router.addresses import parse_url
from quorate.router.client.client import Client, connect
from quorate.router.client.trio_driver import dial_tcp
from quorate.router.links.link import ByteLink
from quorate.router.session.network.node_requests import format_failures
from quorate.router.tls.certificates import Credentials, with_environment
from quorate.router.tokens import find_token
from quorate.router.wire.connection import encode_hello

REACH_SECONDS: Final = 10
"""How long to wait for a cluster to answer the first calls."""


async def check_reachable(target: str) -> None:
    """Raises QuorateError unless a node answers within ``REACH_SECONDS``. Without this check, a load's calls
    would wait forever."""
    async with connect(target) as client:
        with anyio.move_on_after(REACH_SECONDS):
            await client.reach()
            return
        raise make_timeout_error(client, REACH_SECONDS)


def make_timeout_error(client: Client, seconds: int) -> Unavailable:
    """Returns the error to raise after a timeout. Its message says why each address failed."""
    reason = (
        format_failures(client.failures)
        if client.failures
        else "`quorate status` shows the nodes that are up"
    )
    return Unavailable(f"no answer within {seconds} s: {reason}")


def connect_node(target: str, address: str) -> AbstractAsyncContextManager[Client]:
    """Connects a client that uses ``address`` as its only seed node, with the target's namespace and TLS
    settings."""
    cluster = parse_url(target)
    return connect(f"quorate://{address}", namespace=cluster.namespace, tls=cluster.tls)


class Dialer:
    """Opens connections without a client, for loads that speak the protocol themselves."""

    def __init__(self, target: str) -> None:
        """Raises ValueError if the certificates or the token cannot be used."""
        files = parse_url(target).tls
        self._credentials: Final = None if files is None else Credentials(with_environment(files))
        self._token: Final = find_token(None, has_tls=files is not None)

    def hello(self, address: str, name: str) -> bytes:
        """Returns the HELLO frame, including the token. Raises PermissionDenied if the token would be sent
        where others could read it."""
        return encode_hello(name, token="" if self._token is None else self._token.token_for(address))

    @asynccontextmanager
    async def link(self, address: str) -> AsyncIterator[ByteLink]:
        """Opens a connection for the duration of a ``with`` block. Raises OSError."""
        link = await dial_tcp(address, self._credentials)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(link.run)
            try:
                yield link
            finally:
                link.close()

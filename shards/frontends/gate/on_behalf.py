"""Lets a node connect to another node on behalf of a caller, and lets the receiving node identify that
caller.

The greeting has the caller's address, and a text with its user in place of a token. The text is not a secret.
The receiver accepts the text only together with a node's certificate. The connection then gets the user's
rights instead of the node's. Without TLS a node cannot prove that it is a node, so it sends the caller's own
token.

The text is ``quorate_for_TOKENID:USER``. The caller's host, for the audit log, is the sixth item of HELLO's
blob, after the fifth or an empty list. Nodes trust that item only with a node's certificate or, without TLS,
from the host of a connected node.
"""

from __future__ import annotations

from functools import partial
from typing import Final
from urllib.parse import quote, unquote

from quorate.primitives.errors import ProtocolError
from quorate.router.addresses import split_address
from quorate.router.client.driver import CONNECT_SECONDS
from quorate.router.links.link import LinkLost, SocketLink
from quorate.router.links.network import SYSTEM, NetworkStream, Transfer, open_stream
from quorate.router.links.tlslink import TlsTransfer, dial_secured
from quorate.router.tls.certificates import Credentials
from quorate.router.wire.connection import Hello, decode_hello, decode_refused, encode_hello
from quorate.router.wire.frames import HEADER_BYTES, FrameKind, Splitter
from quorate.shards.engine.access.audit import SHOWN_CHARS_MAX, Caller
from quorate.shards.engine.access.control import DENIED
from quorate.shards.runtime.process.faults import faults

ON_BEHALF_PREFIX: Final = "quorate_for_"
NOT_SERVED: Final = (
    "another node refuses a caller of --grpc, so its watches there wait; unless the caller's token has just "
    "ended, give that node its certificate"
)


def on_behalf_of(caller: Caller) -> str:
    """Returns the text that a node sends in place of a token, to act on behalf of a caller that it has
    identified."""
    return f"{ON_BEHALF_PREFIX}{caller.token}:{quote(caller.user)}"


def caller_from_hello(peer_identity: Caller, hello: Hello, is_from_node: bool) -> tuple[Caller, str]:
    """Returns the caller and the token that the greeting ``hello`` presents. The greeting may name the
    original caller's address. That address is trusted if ``is_from_node`` is set, or if the connection has a
    node's certificate."""
    caller, token = peer_identity, hello.token
    if peer_identity.is_trusted and token.startswith(ON_BEHALF_PREFIX):
        id, _, user = token.removeprefix(ON_BEHALF_PREFIX).partition(":")
        caller, token = Caller(peer_identity.address, unquote(user), id, via=peer_identity.via), ""
    if hello.caller_address and (is_from_node or peer_identity.is_trusted):
        caller = caller._replace(address=hello.caller_address[:SHOWN_CHARS_MAX], via=peer_identity.address)
    return caller, token


async def dial_for(caller: Caller, token: str, address: str, credentials: Credentials | None) -> SocketLink:
    """Connects to the node at ``address`` on behalf of ``caller``. ``token`` is the caller's own token.
    Raises ``OSError``."""
    try:
        host, port = split_address(address)
    except ValueError as error:  # A node may advertise an invalid address.
        raise ConnectionRefusedError(str(error)) from error
    dial = partial(open_stream, host, port, CONNECT_SECONDS)
    stream, transfer = await dial_secured(dial, SYSTEM, credentials, host)
    # With --allow-plaintext, the connection may have no TLS. This node then has no certificate with which to
    # vouch for the caller, so send the caller's own token.
    if not isinstance(transfer, TlsTransfer) or caller.is_trusted:
        return _OnBehalfLink(stream, transfer, caller.address, token)
    return _OnBehalfLink(stream, transfer, caller.address, on_behalf_of(caller))


class _OnBehalfLink(SocketLink):
    """A link that inserts the caller's identity into the client's greeting, and logs if the other node
    denies the caller."""

    __slots__ = ("_address", "_is_answered", "_is_introduced", "_token")

    def __init__(self, stream: NetworkStream, transfer: Transfer, address: str, token: str) -> None:
        super().__init__(stream, transfer)
        self._address: Final = address
        self._token: Final = token
        self._is_answered = False
        self._is_introduced = False

    def send(self, data: bytes) -> bool:
        if not self._is_introduced:
            self._is_introduced = True
            hello = decode_hello(data[HEADER_BYTES:])
            data = encode_hello(hello.name, hello.capabilities, self._token, hello.seen, self._address)
        return super().send(data)

    async def receive(self) -> bytes:
        data = await super().receive()
        if self._is_answered:
            return data
        splitter = Splitter()
        try:
            splitter.push(data)
            while (frame := splitter.pop()) is None:
                splitter.push(piece := await super().receive())
                data += piece
            if frame[0] == FrameKind.REFUSED and decode_refused(frame[1])[0] == DENIED:
                faults.log(NOT_SERVED, is_misuse=True)
        except ProtocolError as error:
            raise LinkLost(str(error)) from error
        self._is_answered = True
        return data

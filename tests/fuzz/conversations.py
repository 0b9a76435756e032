"""What clients, nodes and browsers say to each port of a node, message by message."""

from __future__ import annotations

from typing import Final

from quorate.router.wire.connection import encode_hello
from quorate.router.wire.frames import encode_frame
from quorate.shards.replica.messages.wire import (
    PeerFrameKind,
    SectionKind,
    encode_peer_frame,
    encode_read_ask,
    encode_section,
)
from quorate.shards.replica.system.levels import OWN_LEVELS
from quorate.shards.runtime.peers.bootstrap import BootstrapStatement, encode_statement
from quorate.shards.runtime.peers.handshake import (
    PEER_VERSION,
    Hello,
    Purpose,
    Refusal,
    RefusalCode,
    encode_refused,
)
from quorate.shards.runtime.peers.handshake import encode_hello as encode_peer_hello
from quorate.shards.runtime.peers.membership import JoinRequest, encode_join_request
from tests.fuzz.targets import TARGETS
from tests.fuzz.whole_nodes import pieces

NODE: Final = "n1"
"""The node that they talk to."""


def of_clients() -> list[list[bytes]]:
    """A greeting, and frames of each kind."""
    examples = TARGETS["node-frames"].examples
    frames = [encode_frame(kind, payload) for data in examples for kind, payload in pieces(data)]
    hello = encode_hello("someone")
    unknown = encode_hello("", token="quorate_abcd_2345")
    return [[hello, *frames], [hello, frames[0]], [hello, hello], [unknown, frames[0]]]


def of_nodes() -> list[list[bytes]]:
    """Handshakes of nodes that may dial this one, or not, and of one that wants to join."""
    found = []
    for name, purpose, node in (
        ("a", Purpose.CARRY, 0),
        ("z", Purpose.CARRY, 0),
        ("a", Purpose.PROBE, 0),
        ("a", Purpose.CARRY, 7),
        (NODE, Purpose.CARRY, 0),
        ("b", Purpose.JOIN, 0),
    ):
        hello = Hello(PEER_VERSION, purpose, name, NODE, b"s" * 16, b"b" * 16, b"", OWN_LEVELS, node)
        place, cluster = "127.0.0.1:1", (("a", "127.0.0.1:1"), (NODE, "127.0.0.1:2"))
        statement = BootstrapStatement(name, b"s" * 16, place, place, cluster, 1, 1, (), False, (), 5)
        joining = JoinRequest(place, place, True, (("zone", "x"),))
        found.append(
            [
                encode_peer_hello(PeerFrameKind.HELLO, hello),
                encode_peer_frame(PeerFrameKind.JOIN, encode_join_request(joining))
                if purpose == Purpose.JOIN
                else encode_statement(statement),
                encode_peer_frame(PeerFrameKind.PING, b""),
                encode_peer_frame(
                    PeerFrameKind.SECTIONS, encode_section(SectionKind.READ_ASK, encode_read_ask(1, 5)[5:])
                ),  # type: ignore[arg-type]  # an int stands for a GroupId
            ]
        )
    codes = (RefusalCode.STOP, RefusalCode.DISCONNECT, RefusalCode.REMOVED, RefusalCode.UPGRADE)
    return [*found, *([encode_refused(Refusal(code, "no"))] for code in codes)]


def of_browsers() -> list[list[bytes]]:
    """Requests to the HTTP ports."""
    paths = ("/livez", "/readyz?verbose", "/metrics", "/", "/api/live", "/api/node", "/%ff%00", "*")
    plain = [
        f"GET {path} HTTP/1.1\r\nhost: localhost\r\naccept: */*\r\n\r\n".encode("latin-1") for path in paths
    ]
    return [
        plain,
        plain[:1],
        plain[2:3],
        [b"GET /livez HTTP/1.0\r\n\r\n"],
        [b"POST /api/balance HTTP/1.1\r\nhost: localhost\r\ncontent-length: 9\r\n\r\n", b"a=1&b=%ff"],
        [
            b"POST / HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: chunked\r\n\r\n",
            b"5\r\nhello\r\n",
            b"0\r\n\r\n",
        ],
        [
            b"GET / HTTP/1.1\r\nhost: localhost\r\nupgrade: websocket\r\nconnection: upgrade\r\n"
            b"sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
        ],
        [
            b"GET / HTTP/1.1\r\nhost: localhost\r\nupgrade: h2c\r\nconnection: upgrade, http2-settings\r\n"
            b"http2-settings: AAMAAABkAAQCAAAAAAIAAAAA\r\n\r\n"
        ],
        [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", b"\0\0\0\4\0\0\0\0\0", b"\0\0\x04\x08\0\0\0\0\0\0\0\0\1"],
    ]

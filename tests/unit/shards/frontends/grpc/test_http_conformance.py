"""Small rules of HTTP/1, HTTP/2 and WebSockets at a gRPC port."""

from __future__ import annotations

import hpack
import pytest

from quorate.shards.frontends.grpc.plain_http import PlainHttp
from quorate.shards.frontends.grpc.wire.connection import (
    ACK,
    PING,
    PREFACE,
    SETTINGS,
    Broken,
    Http2Connection,
    encode_frame,
)
from quorate.shards.frontends.grpc.wire.headers import Encoder
from quorate.shards.frontends.grpc.wire.requests import Malformed, Request


def asked(target: bytes, headers: bytes = b"") -> PlainHttp:
    http = PlainHttp()
    http.receive(b"GET %b HTTP/1.1\r\nHost: x\r\n%b\r\n" % (target, headers))
    http.advance()
    return http


@pytest.mark.parametrize("first", [encode_frame(PING, 0, 0, bytes(8)), encode_frame(SETTINGS, ACK, 0, b"")])
def test_a_connection_begins_with_the_clients_settings(first: bytes) -> None:
    with pytest.raises(Broken, match="must be SETTINGS"):
        Http2Connection().receive(PREFACE + first, 0.0)


@pytest.mark.parametrize("byte", [b"\r", b"\n", b"\0"])
def test_a_header_has_no_line_break_or_nul(byte: bytes) -> None:
    needed = [(b":method", b"GET"), (b":scheme", b"http"), (b":path", b"/")]
    Request([*needed, (b"a", " \tgrößer ".encode())])
    for field in ((b"a", byte), (b"a" + byte, b""), (b":authority", byte)):
        with pytest.raises(Malformed):
            Request([*needed, field])


@pytest.mark.parametrize(
    ("target", "path"),
    [(b"http://x:1/health?a", b"/health?a"), (b"HTTPS://x", b"/"), (b"/a?http://x/", b"/a?http://x/")],
)
def test_a_target_may_have_the_absolute_form(target: bytes, path: bytes) -> None:
    assert asked(target).call.request.path == path


@pytest.mark.parametrize(
    ("options", "status"),
    [([], b"400"), ([b"close"], b"400"), ([b"keep-alive, Upgrade"], b"101"), ([b"upgrade", b"te"], b"101")],
)
def test_a_websocket_needs_the_connection_option_upgrade(options: list[bytes], status: bytes) -> None:
    headers = b"Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: a2V5\r\n"
    headers += b"".join(b"Connection: %b\r\n" % one for one in options)
    assert asked(b"/v3/watch", headers).take().split()[1] == status


@pytest.mark.parametrize("status", [401, 403])
def test_only_a_401_names_the_scheme_of_its_login(status: int) -> None:
    http = asked(b"/")
    http.begin_reply(http.call, status, b"text/plain", 0)
    assert (b"www-authenticate: Bearer" in http.take()) == (status == 401)
    fields = hpack.Decoder().decode(Encoder().encode_plain(status, b"text/plain", 0))
    assert (("www-authenticate", "Bearer") in fields) == (status == 401)


def test_a_request_with_two_lengths_is_refused_and_its_connection_ends() -> None:
    http = PlainHttp()
    head = b"POST /v3/kv/range HTTP/1.1\r\nhost: a\r\ncontent-length: 5\r\ntransfer-encoding: chunked\r\n\r\n"
    http.receive(head + b"0\r\n\r\n")
    assert not http.advance()
    assert not http.is_open


@pytest.mark.parametrize("size", [1, 3, 1000])
@pytest.mark.parametrize("empty", [b"\r\n", b"\n", b"\r\n\r\n"])
def test_empty_lines_before_a_request_are_ignored_and_those_in_a_body_kept(empty: bytes, size: int) -> None:
    data = (empty + b"POST /a HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\n\r\na") * 3
    http, bodies = PlainHttp(), b""
    for at in range(0, len(data), size):
        http.receive(data[at : at + size])
        while events := http.advance():
            for call, piece, is_end in events:
                bodies += piece
                if is_end:
                    http.begin_reply(call, 200, b"text/plain", 0)
                    http.end(call)
    assert (bodies, http.take().count(b"HTTP/1.1 200"), http.is_open) == (b"\r\na" * 3, 3, True)


def test_a_405_names_the_allowed_methods() -> None:
    http = asked(b"/")
    http.begin_reply(http.call, 405, b"text/plain", 0)
    assert b"allow: GET, POST\r\n" in http.take()
    assert ("allow", "GET, POST") in hpack.Decoder().decode(Encoder().encode_plain(405, b"text/plain", 0))

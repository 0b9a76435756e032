"""Fuzzing targets: what clients of gRPC send."""

from __future__ import annotations

import gzip
from typing import Final

import hpack

from quorate.shards.frontends.grpc.wire.connection import (
    ACK,
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    PING,
    PREFACE,
    RST_STREAM,
    SETTINGS,
    WINDOW_UPDATE,
    Broken,
    Http2Connection,
    encode_frame,
)
from quorate.shards.frontends.grpc.wire.headers import ENTRY_BYTES, LIST_BYTES_MAX, BadHeaders, Decoder
from tests.fuzz.target import Misread, read, same, target

_FIELDS: Final = [
    (b":method", b"POST"),
    (b":scheme", b"http"),
    (b":path", b"/etcdserverpb.KV/Range"),
    (b":authority", b"127.0.0.1:2379"),
    (b"content-type", b"application/grpc"),
    (b"te", b"trailers"),
    (b"grpc-timeout", b"4999812u"),
]
_ENCODER: Final = hpack.Encoder()
_FIRST: Final = _ENCODER.encode(_FIELDS)
_LATER: Final = _ENCODER.encode(_FIELDS)
_MESSAGE: Final = b"\0\0\0\0\5hello"
_ZIPPED: Final = gzip.compress(b"hello" * 50, mtime=0)


@target("grpc-headers", "header blocks of clients of gRPC", (_FIRST, _FIRST + _LATER, b"\x3f\x45" + _FIRST))
def grpc_headers(data: bytes) -> None:
    """A block gives headers within the limit, or the documented error. The next one does so, too."""
    decoder = Decoder()
    for block in (data, _FIRST, data):
        fields = read(decoder.decode, block, BadHeaders)
        if fields is None:
            return
        size = sum(len(name) + len(value) + ENTRY_BYTES for name, value in fields)
        if size > LIST_BYTES_MAX:
            raise Misread(f"{size} bytes of headers")
        if block == _FIRST:
            same(fields, _FIELDS, "later headers")


@target(
    "grpc",
    "a connection of a client of gRPC, behind its greeting",
    (
        encode_frame(HEADERS, END_HEADERS, 1, _FIRST)
        + encode_frame(DATA, END_STREAM, 1, _MESSAGE)
        + encode_frame(HEADERS, END_HEADERS, 3, _LATER)
        + encode_frame(DATA, 0, 3, _MESSAGE * 2 + _MESSAGE[:7])
        + encode_frame(DATA, END_STREAM, 3, _MESSAGE[7:]),
        encode_frame(SETTINGS, 0, 0, b"\0\4\0\0\0\7")
        + encode_frame(HEADERS, END_HEADERS | END_STREAM, 1, _FIRST)
        + encode_frame(WINDOW_UPDATE, 0, 1, b"\0\0\0\7")
        + encode_frame(RST_STREAM, 0, 1, bytes(4)),
        encode_frame(SETTINGS, ACK, 0, b"")
        + encode_frame(PING, 0, 0, bytes(8))
        + encode_frame(HEADERS, 0, 1, _FIRST[:9])
        + encode_frame(9, END_HEADERS, 1, _FIRST[9:]),
        encode_frame(HEADERS, END_HEADERS, 1, hpack.Encoder().encode([*_FIELDS, (b"grpc-encoding", b"gzip")]))
        + encode_frame(DATA, END_STREAM, 1, b"\1" + len(_ZIPPED).to_bytes(4, "big") + _ZIPPED + _MESSAGE),
    ),
)
def grpc(data: bytes) -> None:
    """Calls do not depend on the pieces in which a stream arrives, and all that was answered is sent."""
    whole, piecemeal = _received(data, len(data) or 1), _received(data, 1 + len(data) % 7)
    same(whole[1], piecemeal[1], "the end of a connection that arrives in other pieces")
    if not whole[1]:
        same(whole[0], piecemeal[0], "calls that arrive in other pieces")


def _received(data: bytes, piece: int) -> tuple[list[tuple[int, bytes | None, bool]], str]:
    """What a connection makes of data in pieces of that size, and why it ended."""
    connection = Http2Connection()
    found = []
    try:
        connection.receive(PREFACE + encode_frame(SETTINGS, 0, 0, b""), 1.0)
        for at in range(0, len(data), piece):
            found += connection.receive(data[at : at + piece], 1.0)
    except Broken as error:
        return [], str(error)
    for call, message, _ in found:
        connection.answer(call, message or b"")
    while connection.take():
        pass
    waiting = sum(call.unsent_bytes for call in connection.active_calls())
    if connection.queued_bytes != waiting:
        raise Misread(f"{connection.queued_bytes} bytes are queued, of which {waiting} wait for the client")
    return [(call.stream, message, is_end) for call, message, is_end in found], ""

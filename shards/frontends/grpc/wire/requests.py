"""Parses the headers of a request."""

from __future__ import annotations

import math
import re
from typing import Final

from quorate.router.tokens import token_from_header
from quorate.shards.frontends.grpc.wire.headers import Field

_PSEUDO_HEADER_BITS: Final[dict[bytes, int]] = {b":method": 1, b":scheme": 2, b":path": 4, b":authority": 8}
_REQUIRED_BITS: Final = 7
_CONNECTION_HEADERS: Final = frozenset(
    {b"connection", b"proxy-connection", b"keep-alive", b"transfer-encoding", b"upgrade"}
)
"""Headers of HTTP/1, which HTTP/2 forbids."""
_FORBIDDEN_CHARS: Final = re.compile(rb"[\r\n\0]")
_UNITS: Final[dict[bytes, float]] = {b"H": 3600, b"M": 60, b"S": 1, b"m": 1e-3, b"u": 1e-6, b"n": 1e-9}
_DIGITS_MAX: Final = 8
_GRPC: Final = b"application/grpc"
PLAIN_PREFIX: Final = b"grpc-metadata-"
"""The prefix of the names of metadata in a plain HTTP request."""


class Malformed(Exception):
    """Raised when a request's headers are invalid."""


class Request:
    """The parsed headers of a request. Calls with identical headers share one instance."""

    __slots__ = (
        "body_bytes",
        "encoding",
        "headers",
        "is_grpc",
        "method",
        "needs_leader",
        "path",
        "timeout_s",
        "token",
    )

    def __init__(self, headers: list[Field]) -> None:
        """Parses and validates ``headers``. Raises :class:`Malformed`."""
        self.headers: Final = headers
        self.method: Final = _validate_headers(headers)
        self.path: Final = self.get(b":path")
        content_type = self.get(b"content-type")
        self.is_grpc: Final = (
            self.method == b"POST"
            and content_type.startswith(_GRPC)
            and content_type[len(_GRPC) :][:1] in (b"", b"+", b";")
        )
        """Whether this is a call of gRPC. Other requests are plain HTTP."""
        metadata = read_metadata(headers, b"" if self.is_grpc else PLAIN_PREFIX)
        self.token: Final = metadata[0]
        self.needs_leader: Final = metadata[1]
        self.encoding: Final = self.get(b"grpc-encoding")
        self.timeout_s: Final = _parse_timeout(self.get(b"grpc-timeout"))
        """How long the client waits for the answer; infinite if it does not say."""
        length = self.get(b"content-length")
        if length and not length.isdigit():
            raise Malformed("the length is no number")
        self.body_bytes: Final = int(length[:16]) if length else -1
        """The content length that the client has announced; -1 if it has announced none."""

    def get(self, name: bytes) -> bytes:
        """The value of a header; empty if it is missing."""
        for field_name, value in self.headers:
            if field_name == name:
                return value
        return b""


def read_metadata(headers: list[Field], prefix: bytes) -> tuple[str, bool]:
    """Returns a call's token, and whether the call requires a leader. It reads the ``authorization`` header,
    and the headers whose names start with ``prefix``."""
    token = authorization = b""
    needs_leader = False
    for name, value in headers:
        if name == b"authorization":
            authorization = authorization or value
        elif name.startswith(prefix):
            key = name[len(prefix) :]
            if key == b"token":
                token = token or value
            elif key == b"authorization":
                authorization = authorization or value
            elif key == b"hasleader":
                needs_leader = value == b"true"
    return token_from_header(token or authorization), needs_leader


def _validate_headers(headers: list[Field]) -> bytes:
    """Validates a request's headers by the rules of HTTP/2, and returns its method. Raises
    :class:`Malformed`."""
    seen, method, has_regular_header = 0, b"", False
    for name, value in headers:
        if _FORBIDDEN_CHARS.search(name) or _FORBIDDEN_CHARS.search(value):
            raise Malformed(f"the header {name!r} has CR, LF or NUL in it")
        if name[:1] != b":":
            has_regular_header = True
            if not name or name in _CONNECTION_HEADERS or name != name.lower():
                raise Malformed(f"a request cannot have the header {name!r}")
            if name == b"te" and value != b"trailers":
                raise Malformed("the header 'te' can only be 'trailers'")
            continue
        bit = _PSEUDO_HEADER_BITS.get(name, 0)
        if has_regular_header or not bit or seen & bit or not value:
            raise Malformed(f"the header {name!r} is wrong here")
        seen |= bit
        if bit == 1:
            method = value
    if seen & _REQUIRED_BITS != _REQUIRED_BITS:
        raise Malformed("a request needs a method, a scheme and a path")
    return method


def _parse_timeout(text: bytes) -> float:
    if not text:
        return math.inf
    digits, unit = text[:-1], text[-1:]
    if not digits.isdigit() or len(digits) > _DIGITS_MAX or unit not in _UNITS:
        raise Malformed("grpc-timeout has up to 8 digits and a unit")
    return int(digits) * _UNITS[unit]

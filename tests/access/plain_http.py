"""HTTP/1.1 for the ways in that speak it."""

from __future__ import annotations

import http.client
import itertools
from contextlib import contextmanager

from tests.access.sites import HOST
from tests.access.way import CLOSED, Refused, closing_is_refusal

PIPELINED = 16


def request(method, path, token, body=b"", *headers):
    """The bytes of a request."""
    lines = [
        f"{method} {path} HTTP/1.1",
        f"Host: {HOST}",
        f"Content-Length: {len(body)}",
        *headers,
        *([f"Authorization: Bearer {token}"] if token else ()),
    ]
    return "\r\n".join([*lines, "", ""]).encode() + body


def pipelined(tokens, method, path, body=b"", *headers):
    """A request for each of ``PIPELINED`` tokens."""
    return b"".join(request(method, path, one, body, *headers) for one in itertools.islice(tokens, PIPELINED))


def unfinished_requests(path, body_bytes):
    """A request whose head does not end, and one whose body does not."""
    return [
        request("POST", path, "", b"", f"Padding: {'a' * 15_000}")[:-2],
        request("POST", path, "", b'{"key": "' + b"a" * body_bytes)[:-1],
    ]


@contextmanager
def translated():
    """Raises Refused if the server closes the connection."""
    try:
        with closing_is_refusal():
            yield
    except http.client.HTTPException as error:  # A response is cut off, or TLS has refused the client.
        raise Refused(CLOSED, repr(error)) from error


def exchange(way, link, data):
    """Sends a request. Returns the response, whose body is still to be read."""
    link.sendall(data)
    response = way.enter_context(http.client.HTTPResponse(link))
    response.begin()
    return response

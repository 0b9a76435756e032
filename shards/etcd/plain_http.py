"""Requests of HTTP/1 on the port for gRPC: pages such as ``/health``, and etcd's interface as JSON."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Final

import h11

from quorate.router.grpc.requests import PLAIN_PREFIX, read_metadata

HEAD_BYTES_MAX: Final = 16 * 1024
BODY_BYTES_MAX: Final = 3 << 20
"""A request of 1.5 MiB is a third longer as JSON."""

Http = Callable[[str], tuple[int, bytes] | None]
"""Answers a GET request for a path, with its query, by a status and a body: an object of JSON, or else plain
text. None: there is no such page."""
TYPE: Final = "application/json"


def answer_plain(http: Http | None, method: str, path: str) -> tuple[int, bytes]:
    """Returns the status and the body of an answer."""
    if method != "GET":
        return 405, b'{"error":"only GET is served"}'
    found = None if http is None else http(path)
    return (404, b'{"error":"not found"}') if found is None else found


def type_of(body: bytes) -> str:
    """The content type of a page."""
    return TYPE if body[:1] in (b"{", b"") else "text/plain; charset=utf-8"


class PlainCall:
    """A POST request, which a task answers."""

    def __init__(self, path: str, body: bytes, token: str, needs_leader: bool) -> None:
        self.path: Final = path
        self.body: Final = body
        self.token: Final = token
        """What the client shows as its authorization; empty if nothing."""
        self.needs_leader: Final = needs_leader
        self.cancel: Callable[[], object] | None = None
        """Ends the task."""
        self.leave: Callable[[], object] | None = None
        """Tells the client to go on elsewhere, if the answer has no end of its own."""
        self.drained: Callable[[], object] | None = None
        """Called when the client has taken everything."""


class PlainHttp:
    """One connection of HTTP/1, without input or output."""

    def __init__(self, http: Http | None) -> None:
        self._pages: Final = http
        self._http: Final = h11.Connection(h11.SERVER, max_incomplete_event_size=HEAD_BYTES_MAX)
        self._request: h11.Request | None = None
        self._body: list[bytes] = []
        self._body_bytes = 0
        self._early_bytes = 0
        """What the client has sent before the answer to its last request."""
        self.call: PlainCall | None = None
        """The request that a task answers. Later ones wait."""
        self.is_open = True
        """Whether the client may send another request."""

    def receive(self, data: bytes) -> bytes:
        """Handles what arrived, and returns what to send. Afterwards there may be a new :attr:`call`."""
        self._http.receive_data(data)
        if self.call is not None:
            self._early_bytes += len(data)
            self.is_open = self._early_bytes <= HEAD_BYTES_MAX
            return b""
        return self._advance()

    def _advance(self) -> bytes:
        """Handles requests up to one that needs a task."""
        sent: list[bytes] = []
        try:
            while self.is_open and self.call is None and self._take(sent):
                pass
        except h11.RemoteProtocolError as error:
            self.is_open = False
            if self._http.our_state in (h11.IDLE, h11.SEND_RESPONSE):
                self._answer(sent, error.error_status_hint, json.dumps({"error": str(error)}).encode())
        return b"".join(sent)

    def _take(self, sent: list[bytes]) -> bool:
        """Handles one event. Returns False if there is none."""
        event = self._http.next_event()
        if isinstance(event, h11.Request):
            self._request, self._body, self._body_bytes = event, [], 0
            if self._http.they_are_waiting_for_100_continue:
                self._send(sent, h11.InformationalResponse(status_code=100, headers=[]))
            return True
        if isinstance(event, h11.Data):
            self._body_bytes += len(event.data)
            if self._body_bytes > BODY_BYTES_MAX:
                raise h11.RemoteProtocolError("the request is too large", 413)
            self._body.append(bytes(event.data))
            return True
        if isinstance(event, h11.EndOfMessage) and self._request is not None:
            method, path = self._request.method.decode(), self._request.target.decode("latin-1")
            if method == "POST":
                token, needs_leader = read_metadata(list(self._request.headers), PLAIN_PREFIX)
                self.call = PlainCall(path, b"".join(self._body), token, needs_leader)
                self._body = []
            else:
                self._answer(sent, *answer_plain(self._pages, method, path))
                self._end_cycle()
            return True
        self.is_open = event is h11.NEED_DATA
        return False

    def _end_cycle(self) -> None:
        self.is_open = self.is_open and self._http.our_state is h11.DONE
        if self.is_open:
            self._http.start_next_cycle()
            self._request = None

    def _answer(self, sent: list[bytes], status: int, body: bytes) -> None:
        headers = [("content-type", type_of(body)), ("content-length", str(len(body)))]
        response = h11.Response(status_code=status, headers=headers)
        if self._request is not None and self._request.method == b"HEAD":
            body = b""  # The answer to HEAD has only headers.
        self._send(sent, response, h11.Data(body), h11.EndOfMessage())

    def _send(self, sent: list[bytes], *events: h11.Event) -> None:
        for event in events:
            sent.append(self._http.send(event) or b"")

    # --- The answer to a call -------------------------------------------------------------------------------

    def answer(self, status: int, body: bytes) -> bytes:
        """Answers the call. Returns what to send, with the answers to later requests."""
        sent: list[bytes] = []
        self._answer(sent, status, body)
        return b"".join(sent) + self._go_on()

    def begin(self, status: int) -> bytes:
        """Begins an answer of many parts."""
        headers = [("content-type", TYPE), ("transfer-encoding", "chunked")]
        return self._http.send(h11.Response(status_code=status, headers=headers)) or b""

    def part(self, data: bytes) -> bytes:
        """Goes on with it."""
        return self._http.send(h11.Data(data)) or b""

    def end(self) -> bytes:
        """Ends it. Returns what to send, with the answers to later requests."""
        return (self._http.send(h11.EndOfMessage()) or b"") + self._go_on()

    def _go_on(self) -> bytes:
        self.call, self._early_bytes = None, 0
        self._end_cycle()
        return self._advance()

"""The admin endpoint: the dashboard's questions, its changes and its live stream."""

from __future__ import annotations

import functools
import json
from typing import ClassVar

from quorate.shards.frontends.grpc.wire.status import Status
from tests.access import plain_http
from tests.access.sites import GUEST, HOST
from tests.access.way import CLOSED, DEPTH, READS, Caller, Refused, Way, push

_CHANGE = "/api/end-session"
_STATUSES = {
    400: Status.INVALID_ARGUMENT,
    401: Status.UNAUTHENTICATED,
    403: Status.PERMISSION_DENIED,
    413: Status.INVALID_ARGUMENT,
}


class AdminCaller(Caller):
    @functools.cached_property
    def _link(self):
        return self.dial()

    @plain_http.translated()
    def _ask(self, link, method, path, body=b""):
        headers = f"Origin: https://{HOST}", "Content-Type: application/json"
        response = plain_http.exchange(
            self.way, link, plain_http.request(method, path, self.token, body, *headers)
        )
        if response.status != 200:
            raise Refused(_STATUSES.get(response.status, Status.UNKNOWN), response.read().decode())
        return response

    @plain_http.translated()
    def read(self):
        path = f"/api/primitive?namespace={self.namespace}&name={self.way.name}"
        return bool(json.load(self._ask(self._link, "GET", path)).get("size"))

    @plain_http.translated()
    def write(self, value=b"1"):
        """Ends a session that does not exist, since the dashboard cannot set keys."""
        body = json.dumps({"id": "0" * 12, "padding": value.decode()}).encode()
        self._ask(self._link, "POST", _CHANGE, body).read()

    @plain_http.translated()
    def watch(self):
        response = self._ask(self.dial(), "GET", "/api/live")

        def events():
            with plain_http.translated():
                yield from (line for line in response if line.startswith(b"data:"))
            raise Refused(CLOSED, "the stream has ended")

        return events()

    def nested(self):
        body = b'{"id":' + b"[" * DEPTH + b"]" * DEPTH + b"}"
        return [plain_http.translated()(lambda: self._ask(self._link, "POST", _CHANGE, body))]

    def leave_events_unread(self):
        """A connection has one stream."""
        self.watch()

    def leave_answers_unread(self):
        push(self._link, READS * plain_http.request("GET", "/metrics", self.token))


class Admin(Way):
    caller, option, role = AdminCaller, "admin", "admin"
    certificate = GUEST
    """It takes no token without a certificate."""
    forbidden: ClassVar = {Status.UNAUTHENTICATED, Status.PERMISSION_DENIED}
    """The first makes the page ask for another token."""
    unread_events_mib = unread_answers_mib = 1

    def cut_off(self, cause, use):
        return {CLOSED} if use == "watch" else set()  # Server-sent events have no status.

    def unfinished(self):
        return plain_http.unfinished_requests(_CHANGE, 60_000)

    def logins(self, tokens):
        return plain_http.pipelined(tokens, "GET", "/api/slots")

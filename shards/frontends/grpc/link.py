"""One client's connection: hands its calls to their methods, and sends the answers.

Each call passes through this module, so it is compiled, unlike the tasks in
:mod:`quorate.shards.frontends.grpc.port`.

A link begins *unauthenticated*. HTTP/2 has no login: the token comes in the headers of each call. So the link
parses a little at a time, and *screens* the calls that it has parsed: it asks the gate about their tokens.
Three things can happen:

- The gate knows the caller. The link is *admitted*, and parses without screening from now on.
- The gate refuses. The link stays, and may have a few small calls, which are enough to log in.
- The gate cannot tell yet. The link is *being checked*: it reads nothing until the port calls
  :meth:`Link.resume_screening`.

Admission only lifts limits. It grants no right, since the next call may carry another token: each method asks
the gate again. When the token that admitted the link expires or is revoked, :meth:`Link.revoke_admission`
restores the limits.

Restoring the limits needs care. A refusal tells the client that its call has had no effect, so the link must
never refuse a call that began while it was admitted.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Final, Protocol

from quorate.shards.engine.access.audit import Caller
from quorate.shards.frontends.gate.connection_limits import (
    UNAUTHENTICATED_CALL_BYTES_MAX,
    UNAUTHENTICATED_CALLS_MAX,
    UNREAD_BYTES_MAX,
)
from quorate.shards.frontends.gate.host_names import OwnHosts
from quorate.shards.frontends.grpc.calls import Failure, Peer, failure_in
from quorate.shards.frontends.grpc.dialect import Dialect
from quorate.shards.frontends.grpc.plain_http import Http, PlainHttp, answer_plain, content_type_of
from quorate.shards.frontends.grpc.wire.connection import (
    MESSAGE_BYTES_MAX,
    Broken,
    Call,
    Event,
    Http2Connection,
    NotHttp2,
)
from quorate.shards.frontends.grpc.wire.requests import Request
from quorate.shards.frontends.grpc.wire.status import Status
from quorate.shards.runtime.process.faults import faults, is_fatal

if TYPE_CHECKING:
    from quorate.router.links.link import ByteLink

SLICE_BYTES: Final = 1 << 20
"""After sending this many bytes to one client, the node does other work."""
DIRECT_READS_MAX: Final = 512
"""The maximum number of calls in progress on a connection whose reads still run without a task. Above this
limit, the connection's reads run in tasks and wait for a permit. Otherwise they would delay the reads of all
other users."""
SCREENED_BYTES: Final = 1024
"""On an unauthenticated connection, the link parses this many bytes at a time, and then checks the tokens of
the parsed calls. The value is small because a call can take as few as a dozen bytes."""
CALL_BYTES: Final = 10 * 1024
HEADER_BYTES: Final = 128
"""Estimates of memory use: ``CALL_BYTES`` for a call and its task, and ``HEADER_BYTES`` for each of its
headers."""
FAILED: Final = "the server could not answer this call; its log says why"


class Carrier(Protocol):
    """The transport for non-gRPC HTTP requests and their responses: HTTP/2, or HTTP/1 with WebSockets. Each
    method does nothing for a call that is over. The methods only queue output; :meth:`Link.flush` sends
    it."""

    def mark_consumed(self, call: Call, size: int) -> None:
        """Reports that ``size`` bytes of the request body have been processed, so that the client may send
        more."""

    def begin_reply(self, call: Call, status: int, kind: bytes, length: int) -> None:
        """Sends the response's status and headers. ``kind`` is the content type, and ``length`` is -1 if it
        is not known."""

    def write(self, call: Call, parts: list[bytes]) -> None:
        """Sends one message of the answer."""

    def end(self, call: Call) -> None:
        """Ends the answer."""


class Tasks(Protocol):
    """The services that a link needs from its port, such as starting tasks and authenticating callers."""

    def now(self) -> float:
        """Returns the current time in seconds."""

    def begin(self, link: Link, call: Call, message: bytes | None, is_end: bool) -> None:
        """Starts a task that answers a call."""

    def is_streaming(self, call: Call) -> bool:
        """Whether the call is to a streaming method."""

    def begin_plain(self, link: Link, call: Call, piece: bytes, is_end: bool) -> None:
        """Starts a task that answers a JSON request. ``piece`` is the first part of its body."""

    def resume(self, link: Link) -> None:
        """Resumes reading from a link that was paused."""

    def send_soon(self, link: Link) -> None:
        """Schedules a call of :meth:`Link.push` for after the tasks that are ready to run now."""

    def wait_for_reader(self, link: Link) -> None:
        """Starts a task that calls :meth:`Link.push` again whenever the client has read what was sent."""

    def screen(self, link: Link, peer: Peer, is_call: bool) -> Failure | None:
        """Asks the gate to authenticate a caller on an unauthenticated link. Returns the failure if the gate
        refuses the caller, and otherwise None. If the gate accepts at once, this calls :meth:`Link.admit`. If
        the gate needs time, this sets ``is_awaiting_gate``, and calls :meth:`Link.resume_screening` when the
        gate has decided."""

    def note_refusal(self, link: Link, peer: Peer) -> None:
        """Records that a call is refused before its method has begun."""

    def set_buffered_bytes(self, link: Link, size: int) -> None:
        """Reports that the node buffers ``size`` bytes for an unauthenticated link. If the total is too
        large, this may close any unauthenticated link."""

    def on_finished(self, link: Link) -> None:
        """Closes the link, because it has nothing more to do."""


class Link:
    """A client's connection."""

    __slots__ = (
        "_admitted_calls",
        "_direct",
        "_has_called",
        "_held_bytes",
        "_hosts",
        "_http",
        "_is_sending",
        "_peer",
        "_plain",
        "_tasks",
        "_unscreened",
        "connection",
        "dialect",
        "is_admitted",
        "is_awaiting_gate",
        "is_draining",
        "is_leaving",
        "is_paused",
        "last_received_s",
        "on_uncongested",
        "sent_bytes",
        "wire",
    )

    def __init__(
        self,
        wire: ByteLink,
        caller: Caller,
        number: int,
        direct: Mapping[bytes, Direct],
        http: Http | None,
        tasks: Tasks,
        dialect: Dialect,
        hosts: OwnHosts,
    ) -> None:
        """``direct`` has, by path, the methods that run without a task."""
        self.wire: Final = wire
        self.connection: Final = Http2Connection(dialect.overloaded, dialect.streams_max)
        self.dialect: Final = dialect
        self.connection.restrict(UNAUTHENTICATED_CALL_BYTES_MAX)
        self.is_admitted = False
        """Whether the gate has identified a caller on this connection. Methods still check each call."""
        self.is_awaiting_gate = False
        """Whether the link is waiting for the gate to authenticate a caller. The link reads nothing
        meanwhile. So the limits for unauthenticated clients never hit a valid user's first calls."""
        self._unscreened = b""
        """Received bytes that are not parsed yet, because the link is waiting for the gate."""
        self._held_bytes = 0
        """The estimated memory of an unauthenticated client's calls, as last counted."""
        self._admitted_calls: set[Call] = set()
        """The calls that began before the link's admission was revoked. They must not be refused, since a
        refusal tells the client that the call had no effect."""
        self._has_called = False
        self._peer = Peer(caller, number, "", False)
        """The caller of the last call."""
        self._direct: Final = direct
        self._http: Final = http
        self._hosts: Final = hosts
        self._tasks: Final = tasks
        self._plain: PlainHttp | None = None
        """The HTTP/1 state of the connection; None unless the client speaks HTTP/1."""
        self._is_sending = False
        """Whether a :meth:`push` is already running or scheduled, so that :meth:`flush` need not schedule
        one."""
        self.is_draining = False
        """Whether a task waits for the client to read."""
        self.is_paused = False
        """Whether the client's requests are left unread for now."""
        self.on_uncongested: Callable[[], object] | None = None
        """A callback to run once, when the connection is no longer congested."""
        self.sent_bytes = 0
        """The total number of bytes passed to ``wire`` for sending."""
        self.is_leaving = False
        self.last_received_s = tasks.now()
        """When data last arrived from the client."""

    @property
    def has_greeted(self) -> bool:
        """Whether the client has sent the preface of HTTP/2, or the head of a request of HTTP/1."""
        return self.connection.is_greeted if self._plain is None else self._plain.has_request

    @property
    def is_used(self) -> bool:
        """Whether any call is in progress."""
        return self.connection.calls > 0 or (self._plain is not None and self._plain.call is not None)

    @property
    def caller(self) -> Caller:
        """The program at the other end."""
        return self._peer.caller

    @property
    def carrier(self) -> Carrier:
        """The protocol object, HTTP/1 or HTTP/2, that carries the client's non-gRPC requests."""
        return self.connection if self._plain is None else self._plain

    @property
    def last_peer(self) -> Peer | None:
        """The caller of the last call, if there was one."""
        return self._peer if self._has_called else None

    def peer(self, call: Call) -> Peer:
        """Returns the ``Peer`` that makes ``call``, and remembers it as the link's last caller."""
        request, last = call.request, self._peer
        self._has_called = True
        if request.token != last.token or request.needs_leader != last.needs_leader:
            self._peer = Peer(last.caller, last.connection, request.token, request.needs_leader)
        return self._peer

    # --- What comes in --------------------------------------------------------------------------------------

    def take(self, data: bytes) -> bool:
        """Handles received bytes. Returns False if reading must stop: temporarily if ``is_paused`` is set,
        and otherwise because the connection must be closed."""
        self.last_received_s = self._tasks.now()
        if not self._process_input(data):
            return False
        self.is_paused = self._is_full()
        return not self.is_paused

    def _process_input(self, data: bytes) -> bool:
        """Parses and handles received bytes, and sends what is ready. Returns False if the client has
        violated the protocol."""
        self._is_sending = True
        try:
            if self.is_admitted and data and not self._unscreened:
                self._handle(self._receive(data))
            else:
                self._process_screened(self._unscreened + data)
        except Broken:
            self.push()
            return False
        if self.connection.needing_leader:
            self._begin_leader_streams()
        self.push()
        return True

    def _receive(self, data: bytes) -> list[Event]:
        if self._plain is not None:
            self._plain.receive(data)
            return []
        try:
            return self.connection.receive(data, self.last_received_s)
        except NotHttp2 as not_http2:
            # A bound method would form a cycle, which keeps the buffers of a closed connection.
            self._plain = PlainHttp(partial(_may_upgrade, self.dialect, self._hosts, self.caller))
            self._plain.receive(not_http2.data)
            return []

    def _is_full(self) -> bool:
        if self.is_awaiting_gate:
            return True
        if self._plain is not None:
            return self._plain.is_full
        return self.connection.ready_bytes > UNREAD_BYTES_MAX

    def _active_calls(self) -> list[Call]:
        return self.connection.active_calls() if self._plain is None else self._plain.active_calls()

    # --- While the client is unauthenticated ----------------------------------------------------------------

    def _process_screened(self, data: bytes) -> None:
        offset = 0
        self._screen()  # Screen before parsing more, so that unchecked calls cannot pile up.
        while not (self.is_awaiting_gate or self.wire.is_lost):
            end = len(data) if self.is_admitted or self._plain is not None else offset + SCREENED_BYTES
            events, offset = self._receive(data[offset:end]), end
            self._screen()
            self._handle(events + self.connection.resume())
            if offset >= len(data):
                break
        self._unscreened = data[offset:]

    def _screen(self) -> None:
        """Checks the tokens of the calls that have arrived so far. The first valid token admits the link,
        which lifts the limits for unauthenticated clients. Until then, this method refuses calls that are too
        large or too many, even before their requests are complete."""
        if self.is_admitted or self.is_awaiting_gate or not self.has_greeted:
            return
        calls = self._active_calls()
        if not calls:  # Try without a token: a certificate may suffice, or access control is off.
            self._tasks.screen(self, Peer(self._peer.caller, self._peer.connection, "", False), False)
        refusals: dict[str, Failure | None] = {}
        for call in calls:
            if call.request.token not in refusals and not (self.is_admitted or self.is_awaiting_gate):
                refusals[call.request.token] = self._tasks.screen(self, self.peer(call), True)
        if self.is_admitted:
            return
        screened = [call for call in calls if call not in self._admitted_calls]
        for number, call in enumerate(screened):
            refusal = refusals.get(call.request.token)
            is_large = call.request.is_grpc and call.held > UNAUTHENTICATED_CALL_BYTES_MAX
            if refusal is not None and (is_large or number >= UNAUTHENTICATED_CALLS_MAX):
                self._refuse(call, refusal)

    def _refuse(self, call: Call, refusal: Failure) -> None:
        self._tasks.note_refusal(self, self.peer(call))
        call.is_answered = True
        if call.request.is_grpc:
            self.connection.fail(call, refusal.code, refusal.text, refusal.trailers)
        # Also reset the stream, since the refusal itself may be stuck behind unread answers.
        self.connection.cancel(call)
        if call.cancel is not None:
            call.cancel()

    def refusal_of_body(self, call: Call) -> Failure | None:
        """Returns the failure with which to refuse a non-gRPC request whose body is too large for an
        unauthenticated client. Returns None if the body may be buffered."""
        if self.is_admitted or self.is_awaiting_gate or call.held <= UNAUTHENTICATED_CALL_BYTES_MAX:
            return None
        refusal = None if call in self._admitted_calls else self._tasks.screen(self, self.peer(call), True)
        if refusal is not None:
            self._tasks.note_refusal(self, self.peer(call))
        return refusal

    def admit(self) -> None:
        """Lifts the limits for unauthenticated clients, because the gate has identified a caller on this
        connection."""
        self.is_admitted = True
        self._admitted_calls = set()
        self.connection.inflated_bytes_max = MESSAGE_BYTES_MAX

    def revoke_admission(self) -> None:
        """Restores the limits for unauthenticated clients, because the caller that was admitted has lost
        access. The connection stays open, since its client may have a new token."""
        self.is_admitted = False
        self._admitted_calls = {call for call in self._active_calls() if call.is_answered}
        self.connection.restrict(UNAUTHENTICATED_CALL_BYTES_MAX)
        self.resume_screening()

    def resume_screening(self) -> None:
        """Checks the calls' tokens again, and handles the data that was waiting for the gate's decision."""
        if not self._process_input(b""):
            self._tasks.on_finished(self)

    def _report_buffered(self) -> None:
        connection, plain = self.connection, self._plain
        buffered = (
            connection.queued_bytes + connection.unparsed_bytes if plain is None else plain.buffered_bytes
        )
        self._tasks.set_buffered_bytes(
            self, self._held_bytes + len(self._unscreened) + buffered + self.wire.queued_bytes
        )

    def turn_away(self, reason: str) -> None:
        """Tells an HTTP/2 client why the gate is closing its connection, and which of its calls have had no
        effect."""
        connection = self.connection
        if connection.is_greeted:
            for call in connection.active_calls():
                if call.request.is_grpc and not call.is_answered:
                    connection.fail(call, Status.RESOURCE_EXHAUSTED, reason)
            connection.leave(reason)
            self.wire.send(connection.take())

    # --- Calls ----------------------------------------------------------------------------------------------

    def _handle(self, events: list[Event]) -> None:
        for call, message, is_end in events:
            if message is None and not is_end:
                if call.cancel is not None:
                    call.cancel()
            elif call.take is not None:
                call.take(message, is_end)
            elif not (call.is_answered or call.is_over):  # Screening may have ended the call.
                call.is_answered = True
                if call.request.is_grpc:
                    self._begin(call, message, is_end)
                else:
                    self._begin_plain(call, message or b"", is_end)

    def _begin(self, call: Call, message: bytes | None, is_end: bool) -> None:
        direct = self._direct.get(call.path)
        is_read = call.path == self.dialect.direct_read
        if direct is None or message is None or (is_read and self.connection.calls > DIRECT_READS_MAX):
            self._tasks.begin(self, call, message, is_end)
            return
        if is_read:
            call.read = message
        try:
            check = self.dialect.check
            if check is not None:
                check(call.path, message)
            direct(self, call, message)
        except Exception as error:
            failure = failure_in(error)
            if failure is not None:
                self.connection.fail(call, failure.code, failure.text, failure.trailers)
                return
            if is_fatal(error):
                raise
            faults.note(f"the call {call.path.decode('latin-1')}", error)
            self.connection.fail(call, Status.INTERNAL, FAILED)

    def _begin_leader_streams(self) -> None:
        """Starts the streams that require a leader, even if their first message has not arrived. This lets a
        silent stream fail too when there is no leader."""
        for call in self.connection.needing_leader:
            if not call.is_answered and self._tasks.is_streaming(call):
                call.is_answered = True
                self._tasks.begin(self, call, None, False)
        self.connection.needing_leader.clear()

    def _begin_plain(self, call: Call, piece: bytes, is_end: bool) -> None:
        method = call.request.method.decode("latin-1")
        if self.dialect.no_http:
            status, body = 415, self.dialect.no_http
        elif objection := _find_origin_objection(self._hosts, self.caller, call.request):
            status, body = 403, json.dumps({"error": objection}).encode()
        elif method == "POST":
            self._tasks.begin_plain(self, call, piece, is_end)
            return
        else:
            status, body = answer_plain(self._http, method, call.path.decode("latin-1"))
        if method == "HEAD":
            body = b""
        carrier = self.carrier
        carrier.begin_reply(call, status, content_type_of(body), len(body))
        carrier.write(call, [body])
        carrier.end(call)

    def leave(self) -> None:
        """Tells the client to make further calls elsewhere, and ends its streams."""
        self.is_leaving = True
        if self._plain is None:
            self.connection.leave()
        for call in self._active_calls():
            if call.leave is not None:
                call.leave()
        self.push()

    # --- What goes out --------------------------------------------------------------------------------------

    def flush(self) -> None:
        """Schedules the pending output to be sent soon, together with other answers that become ready
        meanwhile."""
        # Report the buffered bytes now, since many calls may answer before the next push.
        if not self.is_admitted:
            self._report_buffered()
        if not self._is_sending:
            self._is_sending = True
            self._tasks.send_soon(self)

    def push(self) -> None:
        """Sends part of the pending output, limited by ``SLICE_BYTES`` and by how fast the client reads.
        Arranges for the rest to be sent later."""
        self._is_sending = False
        wire, plain = self.wire, self._plain
        if plain is not None:
            events = plain.advance()
            self._screen()
            self._handle(events)
        elif self.connection.postponed:
            self._retry_postponed()
        slice_end = self.sent_bytes + SLICE_BYTES
        while not wire.queued_bytes:
            data = self.connection.take() if plain is None else plain.take()
            if not data:
                if (plain is not None and not plain.is_open) or (self.is_leaving and not self.is_used):
                    self._tasks.on_finished(self)
                elif plain is not None and plain.has_work:
                    self.flush()
                break
            wire.send(data)
            self.sent_bytes += len(data)
            if self.sent_bytes >= slice_end:
                self.flush()
                break
        else:
            self._wait_for_reader()
        if not self.is_admitted:
            self._held_bytes = sum([_estimate_memory(call) for call in self._active_calls()])
            self._report_buffered()
        on_uncongested = self.on_uncongested
        if on_uncongested is not None and not self.connection.congested_bytes:
            self.on_uncongested = None
            on_uncongested()
        if self.is_paused and (wire.is_lost or not self._is_full()):
            self.is_paused = False
            self._tasks.resume(self)

    def _retry_postponed(self) -> None:
        """Reruns the reads whose answers were dropped for lack of room. They now run in tasks, whose
        concurrency is limited."""
        for call in self.connection.postponed:
            self._tasks.begin(self, call, call.read, True)
        self.connection.postponed.clear()

    def _wait_for_reader(self) -> None:
        if not self.is_draining:
            self.is_draining = True
            self._tasks.wait_for_reader(self)

    def abandon(self) -> None:
        """Cancels all calls, because the connection has ended."""
        for call in self.connection.abandon() if self._plain is None else self._plain.abandon():
            if call.cancel is not None:
                call.cancel()


def _find_origin_objection(hosts: OwnHosts, caller: Caller, request: Request) -> str:
    """Returns why a request is refused as one of another site's web page, or an empty string. Calls of gRPC
    need no check: a browser would first ask for permission with a plain request."""
    origin, host = request.get(b"origin"), request.get(b":authority") or request.get(b"host")
    if not origin:
        return ""
    return hosts.find_objection(origin.decode("latin-1"), host.decode("latin-1"), caller.uses_tls)


def _may_upgrade(dialect: Dialect, hosts: OwnHosts, caller: Caller, request: Request) -> bool:
    return not dialect.no_http and not _find_origin_objection(hosts, caller, request)


def _estimate_memory(call: Call) -> int:
    headers = sum([HEADER_BYTES + len(name) + len(value) for name, value in call.request.headers])
    return CALL_BYTES + headers + call.held


Direct = Callable[[Link, Call, bytes], None]
"""A handler that answers a call without a task, for the most frequent methods. It answers now or later, by
calling ``link.connection.answer`` or ``fail``, and then ``link.flush``. May raise
:class:`~quorate.shards.frontends.grpc.calls.Failure`."""

"""One client's connection: hands its calls to their methods, and sends the answers.

Each call passes through here, so this is compiled, unlike the tasks in
:mod:`quorate.shards.serving.port`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final, Protocol

from quorate.router.grpc.connection import Broken, Call, Connection, Event, NotHttp2
from quorate.router.grpc.status import Status
from quorate.shards.access.audit import Caller
from quorate.shards.process.faults import ends_node, faults
from quorate.shards.serving.calls import Peer, failure_in
from quorate.shards.serving.dialect import Dialect
from quorate.shards.serving.plain_http import Http, PlainHttp, answer_plain, type_of

if TYPE_CHECKING:
    from quorate.router.links.link import ByteLink

UNREAD_BYTES_MAX: Final = 1 << 20
"""If a client leaves this much unread that no window holds back, the node stops reading its requests."""
SLICE_BYTES: Final = 1 << 20
"""After sending so much to one client, the node does other work."""
STRANGER_CALLS_MAX: Final = 16
STRANGER_BYTES_MAX: Final = 4096
"""A stranger may have so many calls under way, each with so many bytes: enough for health checks."""
FAILED: Final = "the server could not answer this call; its log says why"


class Carrier(Protocol):
    """Carries plain requests of HTTP and their answers: HTTP/2, or HTTP/1 with its WebSockets. Each method
    does nothing for a call that is over. :meth:`Link.flush` sends the result."""

    def consumed(self, call: Call, size: int) -> None:
        """So many bytes of the body are done with, so the client may send more."""

    def begin_reply(self, call: Call, status: int, kind: bytes, length: int) -> None:
        """Begins the answer. ``length`` is -1 if it is not known."""

    def write(self, call: Call, parts: list[bytes]) -> None:
        """Sends one message of the answer."""

    def end(self, call: Call) -> None:
        """Ends the answer."""


class Tasks(Protocol):
    """What a port does for its links."""

    def now(self) -> float:
        """The present time in seconds."""

    def begin(self, link: Link, call: Call, message: bytes | None, is_end: bool) -> None:
        """Starts a task that answers a call."""

    def is_streaming(self, call: Call) -> bool:
        """Whether a call is one with many messages."""

    def begin_plain(self, link: Link, call: Call, piece: bytes, is_end: bool) -> None:
        """Starts a task that answers a request with JSON, of whose body a piece has come."""

    def resume(self, link: Link) -> None:
        """Reads from a link again that was paused."""

    def send_soon(self, link: Link) -> None:
        """Calls :meth:`Link.push` when other work of the moment is done."""

    def wait_for_reader(self, link: Link) -> None:
        """Starts a task that calls :meth:`Link.push` again whenever the client has read what was sent."""

    def weigh(self, link: Link) -> None:
        """Counts what the node keeps for an unauthenticated client. May close its connection."""

    def finished(self, link: Link) -> None:
        """The connection has nothing more to do."""


class Link:
    """A client's connection."""

    __slots__ = (
        "_direct", "_http", "_is_sending", "_peer", "_plain", "_tasks", "connection", "dialect",
        "is_draining", "is_leaving", "is_paused", "is_stranger", "room", "seen_s", "sent_bytes", "wire",
    )

    def __init__(
        self, wire: ByteLink, caller: Caller, number: int, direct: Mapping[bytes, Direct], http: Http | None,
        tasks: Tasks, dialect: Dialect,
    ) -> None:
        """``direct`` has the methods that need no task."""
        self.wire: Final = wire
        self.connection: Final = Connection(dialect.overloaded)
        self.dialect: Final = dialect
        self.is_stranger = dialect.screen is not None
        """Whether no call has passed the dialect's screen yet."""
        self._peer = Peer(caller, number, "", False)
        """Who has made the last call."""
        self._direct: Final = direct
        self._http: Final = http
        self._tasks: Final = tasks
        self._plain: PlainHttp | None = None
        """Given if the client speaks HTTP/1."""
        self._is_sending = False
        """Whether what is ready will be sent anyway."""
        self.is_draining = False
        """Whether a task waits for the client to read."""
        self.is_paused = False
        """Whether the client's requests are left unread for now."""
        self.room: Callable[[], object] | None = None
        """Is called once, when the connection is not crowded any more."""
        self.sent_bytes = 0
        """How much was given to ``wire``."""
        self.is_leaving = False
        self.seen_s = tasks.now()
        """When something last arrived."""

    @property
    def is_known(self) -> bool:
        """Whether the client has shown which protocol it speaks."""
        return self.connection.is_greeted or self._plain is not None

    @property
    def is_used(self) -> bool:
        """Whether a call is under way."""
        return self.connection.calls > 0 or (self._plain is not None and self._plain.call is not None)

    @property
    def caller(self) -> Caller:
        """The program at the other end."""
        return self._peer.caller

    @property
    def carrier(self) -> Carrier:
        """What carries the client's plain requests."""
        return self.connection if self._plain is None else self._plain

    def peer(self, call: Call) -> Peer:
        """Who has made a call."""
        request, last = call.request, self._peer
        if request.token != last.token or request.needs_leader != last.needs_leader:
            self._peer = Peer(last.caller, last.connection, request.token, request.needs_leader)
        return self._peer

    # --- What comes in --------------------------------------------------------------------------------------

    def take(self, data: bytes) -> bool:
        """Handles what arrived. Returns False if nothing more shall be received for now. Then the connection
        has to end, unless it ``is_paused``."""
        self.seen_s = self._tasks.now()
        self._is_sending = True
        if self._plain is not None:
            self._plain.receive(data)
        else:
            try:
                events = self.connection.receive(data, self.seen_s)
                if self.is_stranger:
                    self._screen()
                self._handle(events)
            except NotHttp2 as other:
                self._plain = PlainHttp(not self.dialect.no_http)
                self._plain.receive(other.data)
            except Broken:
                self.push()
                return False
            if self.connection.needing_leader:
                self._begin_silent()
        self.push()
        self.is_paused = self._is_full()
        return not self.is_paused

    def _screen(self) -> None:
        """Refuses what a stranger would make the port keep, before its requests are complete."""
        screen = self.dialect.screen
        assert screen is not None
        for number, call in enumerate(self.connection.under_way()):
            refusal = screen(self.peer(call))
            if refusal is None:
                self.is_stranger = False
                return
            if number >= STRANGER_CALLS_MAX or call.held > STRANGER_BYTES_MAX:
                call.is_answered = True
                self.connection.fail(call, refusal.code, refusal.text, refusal.trailers)
                self.connection.cancel(call)  # If answers are unread, the refusal would wait behind them.
                if call.cancel is not None:
                    call.cancel()

    def _is_full(self) -> bool:
        if self._plain is not None:
            return self._plain.is_full
        return self.connection.ready_bytes > UNREAD_BYTES_MAX

    def _handle(self, events: list[Event]) -> None:
        for call, message, is_end in events:
            if message is None and not is_end:
                if call.cancel is not None:
                    call.cancel()
            elif call.take is not None:
                call.take(message, is_end)
            elif not call.is_answered:
                call.is_answered = True
                if call.request.is_grpc:
                    self._begin(call, message, is_end)
                else:
                    self._begin_plain(call, message or b"", is_end)

    def _begin(self, call: Call, message: bytes | None, is_end: bool) -> None:
        direct = self._direct.get(call.path)
        if direct is None or message is None:
            self._tasks.begin(self, call, message, is_end)
            return
        if call.path == self.dialect.direct_read:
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
            if ends_node(error):
                raise
            faults.note(f"the call {call.path.decode('latin-1')}", error)
            self.connection.fail(call, Status.INTERNAL, FAILED)

    def _begin_silent(self) -> None:
        """Begins streams that need a leader before their first message, so that they end without one."""
        for call in self.connection.needing_leader:
            if not call.is_answered and self._tasks.is_streaming(call):
                call.is_answered = True
                self._tasks.begin(self, call, None, False)
        self.connection.needing_leader.clear()

    def _begin_plain(self, call: Call, piece: bytes, is_end: bool) -> None:
        method = call.request.method.decode("latin-1")
        if self.dialect.no_http:
            status, body = 415, self.dialect.no_http
        elif method == "POST":
            self._tasks.begin_plain(self, call, piece, is_end)
            return
        else:
            status, body = answer_plain(self._http, method, call.path.decode("latin-1"))
        if method == "HEAD":
            body = b""
        carrier = self.carrier
        carrier.begin_reply(call, status, type_of(body), len(body))
        carrier.write(call, [body])
        carrier.end(call)

    def leave(self) -> None:
        """Has the client make further calls elsewhere, and ends its streams."""
        self.is_leaving = True
        if self._plain is None:
            self.connection.leave()
        for call in self.connection.under_way() if self._plain is None else self._plain.under_way():
            if call.leave is not None:
                call.leave()
        self.push()

    # --- What goes out --------------------------------------------------------------------------------------

    def flush(self) -> None:
        """Sends what was answered, soon, together with other answers of the moment."""
        if self.is_stranger:
            self._tasks.weigh(self)
        if not self._is_sending:
            self._is_sending = True
            self._tasks.send_soon(self)

    def push(self) -> None:
        """Sends a slice of what is ready, as far as the client reads it, and sees to the rest."""
        self._is_sending = False
        wire, plain = self.wire, self._plain
        if plain is not None:
            self._handle(plain.advance())
        elif self.connection.postponed:
            self._read_again()
        last = self.sent_bytes + SLICE_BYTES
        while not wire.queued_bytes:
            data = self.connection.take() if plain is None else plain.take()
            if not data:
                if (plain is not None and not plain.is_open) or (self.is_leaving and not self.is_used):
                    self._tasks.finished(self)
                elif plain is not None and plain.has_work:
                    self.flush()
                break
            wire.send(data)
            self.sent_bytes += len(data)
            if self.sent_bytes >= last:
                self.flush()
                break
        else:
            self._wait_for_reader()
        room = self.room
        if room is not None and not self.connection.crowded_bytes:
            self.room = None
            room()
        if self.is_paused and (wire.is_lost or not self._is_full()):
            self.is_paused = False
            self._tasks.resume(self)

    def _read_again(self) -> None:
        """Leaves reads to tasks, of which only some run at a time."""
        for call in self.connection.postponed:
            self._tasks.begin(self, call, call.read, True)
        self.connection.postponed.clear()

    def _wait_for_reader(self) -> None:
        if not self.is_draining:
            self.is_draining = True
            self._tasks.wait_for_reader(self)

    def abandon(self) -> None:
        """The connection has ended: ends all calls."""
        for call in self.connection.abandon() if self._plain is None else self._plain.abandon():
            if call.cancel is not None:
                call.cancel()


Direct = Callable[[Link, Call, bytes], None]
"""Answers a call without a task, for the hottest methods: now or later, by ``link.connection.answer`` or
``fail``, and then ``link.flush``. May raise :class:`~quorate.shards.serving.calls.Failure`."""

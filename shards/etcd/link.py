"""One client's connection: hands its calls to their methods, and sends the answers.

Each call passes through here, so this is compiled, unlike the tasks in :mod:`quorate.shards.etcd.port`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final, Protocol

from quorate.router.grpc.connection import Broken, Call, Connection, NotHttp2
from quorate.router.grpc.status import Status
from quorate.shards.access.audit import Caller
from quorate.shards.etcd.calls import Failure, Peer
from quorate.shards.etcd.plain_http import Http, PlainCall, PlainHttp, answer_plain, type_of
from quorate.shards.process.faults import ends_node, faults

if TYPE_CHECKING:
    from quorate.router.link import ByteLink

UNREAD_BYTES_MAX: Final = 1 << 20
"""If a client leaves more answers than this unread, the node stops reading its requests."""
FAILED: Final = "the node could not answer this call; its log says why"


class Tasks(Protocol):
    """What a port does for its links."""

    def now(self) -> float:
        """The present time in seconds."""

    def begin(self, link: Link, call: Call, message: bytes | None, is_end: bool) -> None:
        """Starts a task that answers a call."""

    def begin_plain(self, link: Link, plain: PlainHttp, call: PlainCall) -> None:
        """Starts a task that answers a request of HTTP/1."""

    def send_soon(self, link: Link) -> None:
        """Calls :meth:`Link.push` when other work of the moment is done."""

    def wait_for_reader(self, link: Link) -> None:
        """Starts a task that calls :meth:`Link.push` again whenever the client has read what was sent."""

    def finished(self, link: Link) -> None:
        """The client was told to go, and has all its answers."""


class Link:
    """A client's connection."""

    __slots__ = (
        "_direct", "_http", "_is_sending", "_peer", "_plain", "_tasks", "connection", "is_draining",
        "is_leaving", "is_paused", "seen_s", "wire",
    )  # fmt: skip

    def __init__(
        self, wire: ByteLink, caller: Caller, number: int, direct: Mapping[bytes, Direct], http: Http | None,
        tasks: Tasks,
    ) -> None:  # fmt: skip
        """``direct`` has the methods that need no task."""
        self.wire: Final = wire
        self.connection: Final = Connection()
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
        """Whether the client's requests are left unread meanwhile."""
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

    def peer(self, call: Call) -> Peer:
        """Who has made a call."""
        return self.peer_with(call.request.token, call.request.needs_leader)

    def peer_with(self, token: str, needs_leader: bool) -> Peer:
        """Who makes a call with this metadata."""
        last = self._peer
        if token != last.token or needs_leader != last.needs_leader:
            self._peer = Peer(last.caller, last.connection, token, needs_leader)
        return self._peer

    # --- What comes in --------------------------------------------------------------------------------------

    def take(self, data: bytes) -> bool:
        """Handles what arrived. Returns False if nothing more shall be received for now. Then the connection
        has to end, unless it ``is_paused``."""
        self.seen_s = self._tasks.now()
        if self._plain is not None:
            return self._take_plain(self._plain, data)
        self._is_sending = True
        try:
            events = self.connection.receive(data, self.seen_s)
        except NotHttp2 as other:
            self._plain = PlainHttp(self._http)
            return self._take_plain(self._plain, other.data)
        except Broken:
            self.push()
            return False
        for call, message, is_end in events:
            if message is None and not is_end:
                if call.cancel is not None:
                    call.cancel()
            elif call.take is not None:
                call.take(message, is_end)
            elif not call.is_answered:
                call.is_answered = True
                self._begin(call, message, is_end)
        self.push()
        self.is_paused = self.is_draining and self.connection.queued_bytes > UNREAD_BYTES_MAX
        return not self.is_paused

    def _begin(self, call: Call, message: bytes | None, is_end: bool) -> None:
        direct = self._direct.get(call.path)
        if direct is not None and message is not None and call.request.is_grpc:
            try:
                direct(self, call, message)
            except Failure as failure:
                self.connection.fail(call, failure.code, failure.text)
            except Exception as error:
                if ends_node(error):
                    raise
                faults.note(f"the call {call.path.decode('latin-1')}", error)
                self.connection.fail(call, Status.INTERNAL, FAILED)
        elif call.request.is_grpc:
            self._tasks.begin(self, call, message, is_end)
        else:
            method, path = call.request.method.decode("latin-1"), call.path.decode("latin-1")
            status, body = answer_plain(self._http, method, path)
            self.connection.reply(call, status, type_of(body).encode(), b"" if method == "HEAD" else body)

    def _take_plain(self, plain: PlainHttp, data: bytes) -> bool:
        former = plain.call
        self.send_plain(plain.receive(data))
        if plain.call is not None and plain.call is not former:
            self._tasks.begin_plain(self, plain, plain.call)
        return plain.is_open

    def leave(self, text: str) -> None:
        """Has the client make further calls elsewhere. Streams fail with ``text``."""
        self.is_leaving = True
        if self._plain is not None:
            if self._plain.call is not None and self._plain.call.leave is not None:
                self._plain.call.leave()
            self._push_plain(self._plain)
            return
        self.connection.leave()
        for call in self.connection.under_way():
            if call.take is not None:
                self.connection.fail(call, Status.UNAVAILABLE, text)
                if call.cancel is not None:
                    call.cancel()
        self.push()

    # --- What goes out --------------------------------------------------------------------------------------

    def flush(self) -> None:
        """Sends what was answered, soon, together with other answers of the moment."""
        if not self._is_sending:
            self._is_sending = True
            self._tasks.send_soon(self)

    def push(self) -> None:
        """Sends what is ready, as far as the client reads it."""
        self._is_sending = False
        wire = self.wire
        if self._plain is not None:
            self._push_plain(self._plain)
            return
        while not wire.queued_bytes:
            data = self.connection.take()
            if not data:
                if self.is_leaving and not self.connection.calls:
                    self._tasks.finished(self)
                return
            wire.send(data)
        self._wait_for_reader()

    def _push_plain(self, plain: PlainHttp) -> None:
        """Goes on when a client of HTTP/1 has taken everything."""
        if self.wire.queued_bytes:
            return
        if plain.call is None:
            if self.is_leaving or not plain.is_open:
                self._tasks.finished(self)
        elif plain.call.drained is not None:
            plain.call.drained()

    def send_plain(self, data: bytes) -> None:
        """Sends to a client of HTTP/1."""
        if data:
            self.wire.send(data)
        if self.wire.queued_bytes:
            self._wait_for_reader()

    def _wait_for_reader(self) -> None:
        if not self.is_draining:
            self.is_draining = True
            self._tasks.wait_for_reader(self)

    def abandon(self) -> None:
        """The connection has ended: ends all calls."""
        for call in self.connection.abandon():
            if call.cancel is not None:
                call.cancel()
        if self._plain is not None and self._plain.call is not None and self._plain.call.cancel is not None:
            self._plain.call.cancel()


Direct = Callable[[Link, Call, bytes], None]
"""Answers a call without a task, for the hottest methods: now or later, by ``link.connection.answer`` or
``fail``, and then ``link.flush``. May raise :class:`~quorate.shards.etcd.calls.Failure`."""

"""A port for gRPC: accepts connections, and runs the calls that need a task.

A connection has no task of its own. If a client breaks the protocol, its connection is closed. If a call
fails, nothing else is affected.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final, NoReturn

import trio

from quorate.router.grpc.connection import Call, encode_refusal
from quorate.router.grpc.status import Status
from quorate.router.interrupts import uninterrupted
from quorate.router.links.dialing import plain_reason
from quorate.router.links.link import LinkLost, SocketLink
from quorate.router.links.network import SYSTEM, Poller, Transfer
from quorate.router.links.tlslink import TlsTransfer, accept_secured
from quorate.router.tls.certificates import REVOKED, Credentials
from quorate.router.tls.tlssession import TlsSession
from quorate.shards.access.audit import Caller
from quorate.shards.process.accepting import accept_all
from quorate.shards.process.connection_limits import ConnectionLimit, counted_host
from quorate.shards.process.faults import Contained
from quorate.shards.process.logs import log
from quorate.shards.process.refused_clients import RefusedClients
from quorate.shards.serving.calls import failure_in
from quorate.shards.serving.dialect import Dialect
from quorate.shards.serving.grpc_exchange import GrpcExchange
from quorate.shards.serving.lanes import Lanes
from quorate.shards.serving.link import FAILED, Direct, Link
from quorate.shards.serving.methods import Drain, Streaming, Unary
from quorate.shards.serving.plain_http import Http

CONNECTIONS_MAX: Final = 10_000
CROWDED: Final = 0.9
"""From this part of them on, connections that are not used are closed."""
GREETING_S: Final = 5.0
"""A client has this long for its TLS handshake, and then for its first bytes."""
IDLE_S: Final = 60.0
"""A connection is not used if there was no call for this time."""
UNREAD_S: Final = 40.0
"""If a client reads nothing for this time although there is something to read, its connection is closed."""
CERTIFICATES_S: Final = 1.0
"""How often the port looks whether certificates were revoked."""
LEAVE_S: Final = 1.0
"""When the node stops, calls under way may take this long."""
LATE: Final = "the time that the client gave is over"
STRANGERS_MAX: Final = 64
"""So many connections of strangers may stay for longer than a greeting takes."""
STRANGERS_BYTES_MAX: Final = 16 << 20
"""The unread answers of all of them."""
SILENT_CALLS_MAX: Final = 64
"""And so many calls of a connection for which no request has come, if the dialect screens its callers."""
Plain = Callable[[Link, Call, Lanes], Callable[[], Awaitable[None]]]
"""Takes a POST request that is not gRPC: sets ``call.take``, and returns the work that answers it."""


class _Client:
    """A connection, and what is counted for it."""

    __slots__ = ("address", "lanes", "link", "session", "silent", "since_s", "user")

    def __init__(self, link: Link, address: str, user: str, session: TlsSession | None) -> None:
        self.link: Final = link
        self.address: Final = address
        self.user: Final = user
        self.session: Final = session
        self.lanes: Final = Lanes(link)
        self.since_s: Final = link.seen_s
        self.silent: set[int] = set()
        """The streams that had no request at the last look."""


@uninterrupted
class Port:
    """All connections of clients to one address."""

    def __init__(
        self, dialect: Dialect, unary: Mapping[bytes, Unary], streaming: Mapping[bytes, Streaming],
        direct: Mapping[bytes, Direct] | None = None, http: Http | None = None, *, plain: Plain | None = None,
        credentials: Credentials | None = None, connections_max: int = CONNECTIONS_MAX,
        per_address_max: int | None = None, per_user_max: int | None = None, transfer: Transfer = SYSTEM,
        poller: Poller | None = None, unread_s: float = UNREAD_S,
    ) -> None:
        """The methods are named by their paths, such as ``b"/package.Service/Put"``. With ``credentials``,
        clients need TLS; they should offer the protocol ``h2``. ``per_address_max`` and ``per_user_max``
        limit the connections from an address, and those with a user's certificate. ``transfer`` reads and
        writes connections, and ``poller`` polls them."""
        self._unary: Final = unary
        self._streaming: Final = streaming
        self._direct: Final = direct or {}
        self._http: Final = http
        self._plain: Final = plain
        self._dialect: Final = dialect
        self._what: Final = f"a connection to the port for {dialect.name}"
        self._credentials: Final = credentials
        self._connections_max: Final = connections_max
        self._addresses: Final = ConnectionLimit(per_address_max)
        self._users: Final = ConnectionLimit(per_user_max)
        self._transfer: Final = transfer
        self._poller: Final = poller
        self._unread_s: Final = unread_s
        self.refused: Final = RefusedClients()
        self._open: Final[dict[Link, _Client]] = {}
        self._unread: Final[dict[Link, int]] = {}
        """The bytes that unauthenticated clients have left unread, oldest first."""
        self._securing = 0
        """Connections in their TLS handshake."""
        self._next = 0
        self._nursery: trio.Nursery | None = None
        self._ready: list[Link] = []
        """Links with something to send."""
        self._sender: trio.lowlevel.Task | None = None
        self._left: trio.Event | None = None
        """Exists from :meth:`leave` on; set when no connection is left."""

    @property
    def connections(self) -> int:
        """Number of open connections, including those in their handshake."""
        return len(self._open) + self._securing

    @property
    def connections_max(self) -> int:
        """How many there may be."""
        return self._connections_max

    async def _follow_certificates(self, credentials: Credentials) -> NoReturn:
        known = credentials.accepting_clients
        while True:
            await trio.sleep(CERTIFICATES_S)
            if credentials.accepting_clients is not known:  # The node has read its files again.
                known = credentials.accepting_clients
                self.drop_revoked()

    def drop_revoked(self) -> None:
        """Closes the connections whose certificates were revoked meanwhile."""
        for client in list(self._open.values()):
            if client.session is not None and client.session.is_revoked:
                self.refused.note_failed(client.link.caller.address, REVOKED, client.user)
                self._close(client.link)

    async def run(
        self, listeners: Sequence[trio.abc.Listener[Any]], *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Serves until cancelled. Closes ``listeners``."""
        plain_poller = self._poller if self._credentials is None else None
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            try:
                for listener in listeners:
                    nursery.start_soon(accept_all, listener, plain_poller, self._accept)
                if self._credentials is not None:
                    nursery.start_soon(self._follow_certificates, self._credentials)
                nursery.start_soon(self._end_silent)
                task_status.started()
                await self._send_ready()
            finally:
                self._nursery = None
                for link in list(self._open):
                    link.connection.leave()
                    link.push()
                    self._close(link)

    async def _end_silent(self) -> NoReturn:
        """Closes connections that only take room."""
        while True:
            await trio.sleep(GREETING_S)
            now = trio.current_time()
            is_crowded = self.connections >= CROWDED * self._connections_max
            for link in list(self._open):
                silent_s = now - link.seen_s
                if not link.is_known and silent_s >= GREETING_S:
                    self._close(link)
                elif is_crowded and silent_s >= IDLE_S and not link.is_used:
                    link.leave()
            if self._dialect.screen is not None:
                self._end_surplus(now)

    def _end_surplus(self, now: float) -> None:
        """Ends the oldest connections of strangers, and the newest calls without a request."""
        settled = [client for client in self._open.values() if now - client.since_s >= GREETING_S]
        for link in [client.link for client in settled if client.link.is_stranger][:-STRANGERS_MAX]:
            self._close(link)
        for client in settled:
            connection = client.link.connection
            silent = [call for call in connection.under_way() if not (call.is_answered or call.held)]
            for call in silent[SILENT_CALLS_MAX:]:
                if call.stream in client.silent:
                    connection.fail(call, Status.RESOURCE_EXHAUSTED, "too many calls have sent no request")
                    client.link.flush()
            client.silent = {call.stream for call in silent}

    async def leave(self) -> None:
        """The node is about to stop: has clients make further calls elsewhere, and waits for those under way,
        for up to ``LEAVE_S``. Streams end at once, so that clients go on with them at another node."""
        self._left = trio.Event()
        for link in list(self._open):
            link.leave()
        if self._open:
            with trio.move_on_after(LEAVE_S):
                await self._left.wait()

    # --- For links ------------------------------------------------------------------------------------------

    now = staticmethod(trio.current_time)

    def begin(self, link: Link, call: Call, message: bytes | None, is_end: bool) -> None:
        """Starts a task that answers a call."""
        unary = self._unary.get(call.path)
        streaming = self._streaming.get(call.path)
        client = self._open.get(link)
        if client is None:
            return
        call.read = None  # From here on, the lanes bound the answers.
        if unary is not None and message is not None:
            self._start(self._run, link, call, partial(self._answer, client, call, unary, message))
        elif streaming is not None:
            exchange = GrpcExchange(link, call, client.lanes)
            exchange.take(message, is_end)
            self._start(self._run, link, call, partial(self._converse, exchange, link, streaming))
        elif unary is not None or call.path in self._direct:
            link.connection.fail(call, Status.INTERNAL, "the call has no message")
        else:
            service, _, method = call.path.decode("latin-1").removeprefix("/").rpartition("/")
            text = f"unknown method {method} for service {service}"
            link.connection.fail(call, Status.UNIMPLEMENTED, text)

    def is_streaming(self, call: Call) -> bool:
        """Whether a call is one with many messages."""
        return call.path in self._streaming

    async def _run(self, link: Link, call: Call, work: Callable[[], Awaitable[None]]) -> None:
        """Does the work for a call, in the time that its client gives it. An error ends only this call."""
        if call.is_over:  # Its client has cancelled it already.
            return
        fail = partial(link.connection.fail, call)
        what = f"the call {call.path.decode('latin-1')}"
        limit = trio.CancelScope(deadline=trio.current_time() + call.request.timeout_s)
        call.cancel = limit.cancel
        with Contained(what, partial(fail, Status.INTERNAL, FAILED)):
            try:
                with limit:  # It takes the cancellation out of a group that also has a failure.
                    await work()
            except Exception as error:
                failure = failure_in(error)
                if failure is None:
                    raise
                fail(failure.code, failure.text, failure.trailers)
        if limit.cancelled_caught:
            fail(Status.DEADLINE_EXCEEDED, LATE)
            if trio.current_time() >= limit.deadline:
                link.connection.cancel(call)  # Nobody waits for what is still unsent.
        link.flush()

    def begin_plain(self, link: Link, call: Call, piece: bytes, is_end: bool) -> None:
        """Starts a task that answers a request with JSON, of whose body a piece has come."""
        client = self._open.get(link)
        if client is not None:
            assert self._plain is not None, "a dialect without no_http needs it"
            work = self._plain(link, call, client.lanes)
            assert call.take is not None
            call.take(piece, is_end)
            self._start(self._run_plain, call, work, end=partial(self._close, link))

    @staticmethod
    async def _run_plain(call: Call, work: Callable[[], Awaitable[None]]) -> None:
        if not call.is_over:
            with trio.CancelScope() as scope:
                call.cancel = scope.cancel
                await work()

    @staticmethod
    async def _answer(client: _Client, call: Call, unary: Unary, message: bytes) -> None:
        link = client.link
        with await client.lanes.enter(call.path, message):
            link.connection.answer(call, await unary(link.peer(call), message))
            if call.unsent_bytes:
                drain = Drain()
                call.drained = drain.wake
                link.flush()
                await drain.wait(lambda: call.unsent_bytes)

    @staticmethod
    async def _converse(exchange: GrpcExchange, link: Link, streaming: Streaming) -> None:
        await streaming(exchange)
        link.connection.end(exchange.call)

    def send_soon(self, link: Link) -> None:
        """Calls :meth:`Link.push` when other work of the moment is done."""
        self._ready.append(link)
        if self._sender is not None:
            sender, self._sender = self._sender, None
            trio.lowlevel.reschedule(sender)

    async def _send_ready(self) -> NoReturn:
        def abort(_: object) -> trio.lowlevel.Abort:
            self._sender = None
            return trio.lowlevel.Abort.SUCCEEDED

        while True:
            ready, self._ready = self._ready, []
            for link in ready:
                link.push()
            if self._ready:
                await trio.lowlevel.checkpoint()
            else:
                self._sender = trio.lowlevel.current_task()
                await trio.lowlevel.wait_task_rescheduled(abort)

    def wait_for_reader(self, link: Link) -> None:
        """Starts a task that calls :meth:`Link.push` whenever the client has read what was sent."""
        self._start(self._drain, link, end=partial(self._close, link))

    async def _drain(self, link: Link) -> None:
        wire = link.wire
        if not wire.queued_bytes:  # The client has read it before this task began, and more may be ready.
            link.push()
        while unread := wire.queued_bytes:
            read = link.sent_bytes - unread
            with trio.move_on_after(self._unread_s):
                await wire.drained()
            if link.sent_bytes - wire.queued_bytes == read:
                text = f"the client has read none of {unread} bytes for {self._unread_s:g} s"
                log.warning(f"connection of a client of {self._dialect.name} closed", reason=text)
                self._close(link)
                return
            link.push()
        link.is_draining = False

    def resume(self, link: Link) -> None:
        """Reads from a link again that was paused."""
        self._start(self._resume, link, end=partial(self._close, link))

    async def _resume(self, link: Link) -> None:
        if link in self._open:
            self._receive(link)

    def weigh(self, link: Link) -> None:
        """Closes the oldest unauthenticated connections while they have too much unread."""
        if link in self._open:
            self._unread[link] = link.connection.queued_bytes + link.wire.queued_bytes
        while sum(self._unread.values()) > STRANGERS_BYTES_MAX:
            oldest = next(iter(self._unread))
            del self._unread[oldest]
            if oldest.is_stranger:
                self._close(oldest)

    def finished(self, link: Link) -> None:
        """The connection has nothing more to do."""
        self._close(link)

    # --- Connections ----------------------------------------------------------------------------------------

    def _start(
        self,
        work: Callable[..., Awaitable[None]],
        *arguments: object,
        end: Callable[[], object] | None = None,
    ) -> None:
        """Starts a task. If it fails, ``end`` is called."""
        if self._nursery is not None:  # Else the port is being closed.
            self._nursery.start_soon(_contain, self._what, end, work, arguments)

    def _accept(self, stream: Any, host: str) -> None:
        if self._nursery is None or self._left is not None:  # The node stops.
            stream.socket.close()
            return
        address = counted_host(host)
        if self.connections >= self._connections_max:
            self.refused.note_crowded(
                f"the port for {self._dialect.name} already has {self._connections_max} clients"
            )
            stream.socket.close()
        elif not self._addresses.take(address):
            self.refused.note_crowded(
                f"{address} already has {self._addresses.most} connections to this port"
            )
            stream.socket.close()
        elif self._credentials is None:
            self._serve(stream, self._transfer, Caller(host), address, "", None)
        else:
            self._securing += 1
            self._start(self._secure, stream, host, address, self._credentials, end=stream.socket.close)

    async def _secure(self, stream: Any, host: str, address: str, credentials: Credentials) -> None:
        """Shakes hands over TLS, and serves the client."""
        try:
            transfer = await accept_secured(
                stream, self._transfer, credentials, GREETING_S, refused=encode_refusal, accepts_tokens=True,
                is_for_etcd=self._dialect.may_use_tls_1_2,
            )
        except BaseException as error:
            self._addresses.release(address)
            if not isinstance(error, OSError):
                raise
            self.refused.note_failed(host, plain_reason(error))
            return
        finally:
            self._securing -= 1
        if not isinstance(transfer, TlsTransfer):
            self._serve(stream, transfer, Caller(host), address, "", None)
            return
        session = transfer.session
        session.trust()
        certificate = session.certificate
        user = "" if certificate is None else certificate.name
        is_node = certificate is not None and certificate.is_for_servers
        caller = Caller(host, user, is_trusted=is_node, needs_token=certificate is None)
        if self._users.take(user):
            self._serve(stream, transfer, caller, address, user, session)
            return
        self._addresses.release(address)
        self.refused.note_crowded(f"{user!r} already has {self._users.most} connections to this port")
        stream.socket.close()

    def _serve(
        self, stream: Any, transfer: Transfer, caller: Caller, address: str, user: str,
        session: TlsSession | None,
    ) -> None:
        wire = SocketLink(
            stream, transfer, poller=self._poller, start=lambda run: self._start(run, end=wire.close)
        )
        link = Link(wire, caller, self._next, self._direct, self._http, self, self._dialect)
        self._next += 1
        self._open[link] = _Client(link, address, user, session)
        if self._nursery is None or self._left is not None:  # The node stops.
            self._close(link)
        else:
            self._receive(link)

    def _receive(self, link: Link) -> None:
        """Handles what arrives from now on."""
        ended = partial(self._ended, link)
        if link.wire.is_lost:
            self._close(link)
        elif not link.wire.watch(link.take, ended):
            self._start(self._wait, link, ended, end=partial(self._close, link))

    @staticmethod
    async def _wait(link: Link, ended: Callable[[BaseException | None], object]) -> None:
        """Does the same in a task, for links that cannot be watched."""
        try:
            await link.wire.receive_into(link.take)
        except LinkLost as lost:
            ended(lost)
        else:
            ended(None)

    def _ended(self, link: Link, error: BaseException | None) -> None:
        """Nothing more is received for now."""
        if error is not None and not isinstance(error, LinkLost):
            with Contained(self._what, partial(self._close, link)):
                raise error
        elif error is not None or not link.is_paused:
            self._close(link)

    def _close(self, link: Link) -> None:
        """Ends a connection and its calls. May be called again."""
        client = self._open.pop(link, None)
        if client is None:
            return
        self._unread.pop(link, None)
        link.abandon()
        link.wire.close()
        self._addresses.release(client.address)
        self._users.release(client.user)
        if self._left is not None and not self._open:
            self._left.set()


async def _contain(
    what: str, end: Callable[[], object] | None, work: Callable[..., Awaitable[None]],
    arguments: Sequence[object],
) -> None:
    with Contained(what, end):
        await work(*arguments)

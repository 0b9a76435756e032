"""A gRPC server: accepts connections, and runs the calls that need a task.

A connection has no task of its own. If a client breaks the protocol, its connection is closed. If a call
fails, nothing else is affected.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final, NoReturn

import trio

from quorate.router.interrupts import uninterrupted
from quorate.router.links.dialing import SILENCE_S, HasSocketOptions, set_dead_peer_timeout
from quorate.router.links.link import LinkLost, SocketLink
from quorate.router.links.network import SYSTEM, Poller, Transfer
from quorate.router.links.tlslink import TlsTransfer
from quorate.shards.engine.access.audit import Caller
from quorate.shards.engine.access.standing import Denial
from quorate.shards.frontends.gate.connection_limits import UNREAD_S
from quorate.shards.frontends.gate.door import Door, Entrance, Visit
from quorate.shards.frontends.gate.gate import Denied
from quorate.shards.frontends.gate.host_names import OwnHosts
from quorate.shards.frontends.grpc.call_limits import CallLimits
from quorate.shards.frontends.grpc.calls import Failure, Peer, failure_in
from quorate.shards.frontends.grpc.dialect import Dialect
from quorate.shards.frontends.grpc.grpc_exchange import GrpcExchange
from quorate.shards.frontends.grpc.link import FAILED, Direct, Link
from quorate.shards.frontends.grpc.methods import Streaming, Unary
from quorate.shards.frontends.grpc.plain_http import Http
from quorate.shards.frontends.grpc.wire.connection import Call, encode_refusal
from quorate.shards.frontends.grpc.wire.status import Status
from quorate.shards.logs import log
from quorate.shards.runtime.process.faults import ErrorBoundary, run_contained
from quorate.shards.runtime.process.listeners import Listeners

NEARLY_FULL: Final = 0.9
"""Once this fraction of a port's connection limit is in use, the port closes idle connections."""
IDLE_S: Final = 60.0
"""A connection counts as idle after this many seconds without a call."""
DEADLINE_TEXT: Final = "the time that the client gave is over"
SILENT_CALLS_MAX: Final = 64
"""Limits the silent calls of a connection. A silent call is a stream that the client has opened, but on which
it has sent no request. Calls beyond this limit fail if they stay silent for longer than the greeting
timeout."""
Plain = Callable[[Link, Call, CallLimits], Callable[[], Awaitable[None]]]
"""A function that accepts a POST request that is not gRPC. It sets ``call.take``, and returns the async
function that answers the request."""


class _Client:
    """The port's state for one connection: its link, its limits and its cached denials."""

    __slots__ = ("denials", "limits", "link", "patience_s", "silent", "stream", "visit")

    def __init__(self, link: Link, visit: Visit, stream: HasSocketOptions) -> None:
        self.stream: Final = stream
        self.patience_s = 0.0
        """The longest timeout among the connection's sessions. The client may stop reading for that long."""
        self.link: Final = link
        self.visit: Final = visit
        self.limits: Final = CallLimits(link)
        self.denials: Final[dict[str, Denial]] = {}
        """Recent denials, by token. They are cached because asking the gate again would make the link
        wait."""
        self.silent: set[int] = set()
        """The ids of the streams that had sent no request at the last periodic check."""

    def allow_pause(self, seconds: float) -> None:
        """Keeps the connection open even if its client reads nothing for ``seconds``."""
        if seconds > self.patience_s:
            self.patience_s = seconds
            if seconds > SILENCE_S:  # The kernel, too, times out a peer that reads nothing.
                set_dead_peer_timeout(self.stream, math.ceil(seconds))


@uninterrupted
class Port:
    """Serves all gRPC connections to one address. It implements the ``Tasks`` protocol for their links."""

    def __init__(
        self,
        dialect: Dialect,
        door: Door,
        unary: Mapping[bytes, Unary],
        streaming: Mapping[bytes, Streaming],
        *,
        direct: Mapping[bytes, Direct] | None = None,
        http: Http | None = None,
        plain: Plain | None = None,
        poller: Poller | None = None,
        transfer: Transfer = SYSTEM,
        unread_s: float = UNREAD_S,
        hosts: Sequence[str] = (),
    ) -> None:
        """``unary``, ``streaming`` and ``direct`` map method paths to handlers, with paths such as
        ``b"/package.Service/Put"``. The gate's credentials should offer the protocol ``h2``. ``poller`` polls
        the connections. ``hosts`` has the names of this host."""
        self._hosts: Final = OwnHosts(hosts)
        self.door: Final = door
        self._unary: Final = unary
        self._streaming: Final = streaming
        self._direct: Final = direct or {}
        self._http: Final = http
        self._plain: Final = plain
        self._dialect: Final = dialect
        self._description: Final = f"a connection to the port for {dialect.name}"
        self._poller: Final = poller
        self._transfer: Final = transfer
        self._unread_s: Final = unread_s
        self.unauthenticated_calls = 0
        """The number of calls that were refused because the gate could not identify their callers."""
        self._open: Final[dict[Link, _Client]] = {}
        self._next_connection = 0
        self._nursery: trio.Nursery | None = None
        self._ready: list[Link] = []
        """Links with something to send."""
        self._sender: trio.lowlevel.Task | None = None
        self._all_closed: trio.Event | None = None
        """None until :meth:`leave` is called; then an event that is set when the last connection has
        closed."""

    async def run(
        self, listeners: Listeners, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Serves until cancelled. Closes ``listeners``."""
        entrance = Entrance(
            self._serve,
            lambda denial: encode_refusal(denial.text),
            self._transfer,
            self._poller,
            self._dialect.may_use_tls_1_2,
        )
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            try:
                nursery.start_soon(self.door.run, listeners, entrance)
                nursery.start_soon(self._end_unused)
                task_status.started()
                await self._send_ready()
            finally:
                self._nursery = None
                for link in list(self._open):
                    with self._contain_faults(link):
                        link.connection.leave()
                        link.push()
                    self._close(link)

    def _contain_faults(self, link: Link) -> ErrorBoundary:
        """Returns a context manager in which an unexpected exception closes only ``link``, and leaves the
        port's task running."""
        return ErrorBoundary(self._description, partial(self._close, link))

    async def _end_unused(self) -> NoReturn:
        """Periodically closes idle connections if the port is nearly full. Also fails calls that have sent no
        request, if a connection has too many of them."""
        while True:
            await trio.sleep(self.door.greeting_s)
            idle_since_s = trio.current_time() - IDLE_S
            is_nearly_full = self.door.connections >= NEARLY_FULL * self.door.limits.all
            for link, client in list(self._open.items()):
                client.denials.clear()
                if is_nearly_full and link.last_received_s <= idle_since_s and not link.is_used:
                    with self._contain_faults(link):
                        link.leave()
                elif not self._dialect.has_silent_streams:
                    self._end_silent_calls(client)

    @staticmethod
    def _end_silent_calls(client: _Client) -> None:
        connection = client.link.connection
        silent = [call for call in connection.active_calls() if not (call.is_answered or call.held)]
        for call in silent[SILENT_CALLS_MAX:]:
            if call.stream in client.silent:
                connection.fail(call, Status.RESOURCE_EXHAUSTED, "too many calls have sent no request")
                client.link.flush()
        client.silent = {call.stream for call in silent}

    async def leave(self) -> None:
        """Prepares for the node to stop. It tells clients to make further calls at other nodes. Then it waits
        up to ``Dialect.leave_s`` for the calls in progress. Most streams end at once, so that clients
        continue them elsewhere."""
        self._all_closed = trio.Event()
        for link in list(self._open):
            with self._contain_faults(link):
                link.leave()
        if self._open:
            with trio.move_on_after(self._dialect.leave_s):
                await self._all_closed.wait()

    # --- For links ------------------------------------------------------------------------------------------

    now = staticmethod(trio.current_time)

    def begin(self, link: Link, call: Call, message: bytes | None, is_end: bool) -> None:
        unary = self._unary.get(call.path)
        streaming = self._streaming.get(call.path)
        client = self._open.get(link)
        if client is None:
            return
        call.read = None  # From here on, ``CallLimits`` bounds the answers.
        if unary is not None and message is not None:
            self._start(self._run, link, call, partial(self._answer, client, call, unary, message))
        elif streaming is not None:
            exchange = GrpcExchange(link, call, client.limits, client.allow_pause)
            exchange.take(message, is_end)
            self._start(self._run, link, call, partial(self._run_stream, exchange, link, streaming))
        elif unary is not None or call.path in self._direct:
            link.connection.fail(call, Status.INTERNAL, "the call has no message")
        else:
            service, _, method = call.path.decode("latin-1").removeprefix("/").rpartition("/")
            text = f"unknown method {method} for service {service}"
            link.connection.fail(call, Status.UNIMPLEMENTED, text)

    def is_streaming(self, call: Call) -> bool:
        return call.path in self._streaming

    async def _run(self, link: Link, call: Call, work: Callable[[], Awaitable[None]]) -> None:
        """Runs ``work`` for a call, within the deadline that its client has set. An error ends only this
        call."""
        if call.is_over:  # Its client has cancelled it already.
            return
        fail = partial(link.connection.fail, call)
        description = f"the call {call.path.decode('latin-1')}"
        limit = trio.CancelScope(deadline=trio.current_time() + call.request.timeout_s)
        call.cancel = limit.cancel
        with ErrorBoundary(description, partial(fail, Status.INTERNAL, FAILED)):
            try:
                with limit:  # Inside the try, to strip Cancelled from a mixed exception group.
                    await work()
            except Exception as error:
                failure = failure_in(error)
                if failure is None:
                    raise
                fail(failure.code, failure.text, failure.trailers)
        if limit.cancelled_caught:
            fail(Status.DEADLINE_EXCEEDED, DEADLINE_TEXT)
            if trio.current_time() >= limit.deadline:
                # The deadline has passed, so drop the part of the answer that is still unsent.
                link.connection.cancel(call)
        link.flush()

    def begin_plain(self, link: Link, call: Call, piece: bytes, is_end: bool) -> None:
        client = self._open.get(link)
        if client is not None:
            assert self._plain is not None, "a dialect without no_http needs it"
            work = self._plain(link, call, client.limits)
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
        await client.limits.serve(call, message, partial(unary, client.link.peer(call), message))

    @staticmethod
    async def _run_stream(exchange: GrpcExchange, link: Link, streaming: Streaming) -> None:
        await streaming(exchange)
        link.connection.end(exchange.call)

    def send_soon(self, link: Link) -> None:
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
                try:
                    link.push()  # With HTTP/1 it also parses the next request.
                except Exception:
                    with self._contain_faults(link):  # Entered only on error, since this loop is hot.
                        raise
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
        if not wire.queued_bytes:  # The client read it all before this task began; more may be ready.
            link.push()
        while unread := wire.queued_bytes:
            read_bytes, client = link.sent_bytes - unread, self._open.get(link)
            unread_s = max(self._unread_s, client.patience_s if client and link.is_admitted else 0)
            with trio.move_on_after(unread_s):
                await wire.wait_drained()
            if link.sent_bytes - wire.queued_bytes == read_bytes:
                text = f"the client has read none of {unread} bytes for {unread_s:g} s"
                log.warning(f"connection of a client of {self._dialect.name} closed", reason=text)
                self._close(link)
                return
            link.push()
        link.is_draining = False

    def resume(self, link: Link) -> None:
        self._start(self._resume, link, end=partial(self._close, link))

    async def _resume(self, link: Link) -> None:
        if link in self._open:
            self._receive(link)

    def on_finished(self, link: Link) -> None:
        self._close(link)

    # --- The gate -------------------------------------------------------------------------------------------

    def screen(self, link: Link, peer: Peer, is_call: bool) -> Failure | None:
        """Authenticates a caller on an unauthenticated link. Returns the failure if the gate refuses;
        otherwise admits the link, or makes it wait for the gate."""
        client = self._open.get(link)
        if client is None:
            return None
        client.visit.is_greeted = True
        client.visit.has_called |= is_call
        verdict = self._decide_nowait(client, peer)
        if verdict is None:
            link.is_awaiting_gate = True
            self._start(self._await_gate, client, peer, end=partial(self._close, link))
        elif isinstance(verdict, Denial):
            return self._dialect.refuse(verdict)
        else:
            self._admit(client, verdict)
        return None

    def callers(self) -> list[Caller]:
        """Returns the caller of each connection's last call. Callers that the gate refuses are left out."""
        verdicts = [
            self._decide_nowait(client, peer)
            for link, client in self._open.items()
            if (peer := link.last_peer)
        ]
        return [one for one in verdicts if isinstance(one, Caller)]

    def _decide_nowait(self, client: _Client, peer: Peer) -> Caller | Denial | None:
        # Admission only lifts limits, so it need not wait for the node to catch up with group 0. Each method
        # asks the gate again.
        verdict = self.door.gate.look(peer.caller, peer.token, needs_news=False)
        return verdict or client.denials.get(peer.token)

    async def _await_gate(self, client: _Client, peer: Peer) -> None:
        verdict = await self.door.decide(client.visit, peer.caller, peer.token, needs_news=False)
        if verdict is None:
            return
        link = client.link
        link.is_awaiting_gate = False
        if isinstance(verdict, Caller):
            self._admit(client, verdict)
        elif self._decide_nowait(client, peer) is None:
            client.denials[peer.token] = verdict
        if link in self._open:
            link.resume_screening()

    def _admit(self, client: _Client, caller: Caller) -> None:
        try:
            self.door.admit(
                client.visit, caller, lambda denial: client.link.revoke_admission(), needs_news=False
            )
        except Denied as denied:
            self._deny(client.link, denied.denial)
        else:
            client.link.admit()

    def note_refusal(self, link: Link, peer: Peer) -> None:
        client = self._open.get(link)
        verdict = None if client is None else self._decide_nowait(client, peer)
        if isinstance(verdict, Denial):
            self.unauthenticated_calls += 1
            self.door.gate.refuse(peer.caller, verdict, token=peer.token)

    def set_buffered_bytes(self, link: Link, size: int) -> None:
        client = self._open.get(link)
        if client is not None:
            self.door.set_buffered_bytes(client.visit, size)

    def _deny(self, link: Link, denial: Denial) -> None:
        link.turn_away(denial.text)
        self._close(link)

    # --- Connections ----------------------------------------------------------------------------------------

    def _start(
        self,
        work: Callable[..., Awaitable[None]],
        *arguments: object,
        end: Callable[[], object] | None = None,
    ) -> None:
        """Runs ``work`` in a new task. If the task fails, ``end`` is called."""
        if self._nursery is not None:  # Otherwise the port is closing.
            self._nursery.start_soon(run_contained, self._description, end, work, arguments)

    def _serve(self, stream: Any, transfer: Transfer, visit: Visit) -> None:
        if isinstance(transfer, TlsTransfer):
            transfer.session.trust()  # No greeting to wait for; the link limits its own buffers.
        wire = SocketLink(
            stream, transfer, poller=self._poller, start=lambda run: self._start(run, end=wire.close)
        )
        link = Link(
            wire,
            visit.shown,
            self._next_connection,
            direct=self._direct,
            http=self._http,
            tasks=self,
            dialect=self._dialect,
            hosts=self._hosts,
        )
        self._next_connection += 1
        self._open[link] = _Client(link, visit, stream)
        visit.end = partial(self._deny, link)
        if self._nursery is None or self._all_closed is not None:  # The node stops.
            self._close(link)
        else:
            self._receive(link)

    def _receive(self, link: Link) -> None:
        """Starts passing the connection's incoming data to ``link``."""
        on_ended = partial(self._on_receive_ended, link)
        if link.wire.is_lost:
            self._close(link)
        elif not link.wire.watch(link.take, on_ended):
            self._start(self._receive_in_task, link, on_ended, end=partial(self._close, link))

    @staticmethod
    async def _receive_in_task(link: Link, on_ended: Callable[[BaseException | None], object]) -> None:
        """Passes incoming data to ``link`` from a task, for connections that the poller cannot watch. Calls
        ``on_ended`` when reading stops."""
        try:
            await link.wire.receive_into(link.take)
        except LinkLost as lost:
            on_ended(lost)
        else:
            on_ended(None)

    def _on_receive_ended(self, link: Link, error: BaseException | None) -> None:
        """Handles the end of reading from ``link``: closes it, unless it is only paused."""
        if error is not None and not isinstance(error, LinkLost):
            with self._contain_faults(link):
                raise error
        elif error is not None or not link.is_paused:
            self._close(link)

    def _close(self, link: Link) -> None:
        """Closes a connection and ends its calls. Calling it again has no effect."""
        client = self._open.pop(link, None)
        if client is None:
            return
        self.door.leave(client.visit)
        link.abandon()
        link.wire.close()
        if self._all_closed is not None and not self._open:
            self._all_closed.set()

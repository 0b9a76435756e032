"""The admin endpoint's HTTP server. Nothing here is imported unless the node has that endpoint.

Starlette answers the requests, and hypercorn speaks HTTP. Connections have a maximum number and timeouts,
since they share the process with the node.
"""

from __future__ import annotations

import ssl
from collections.abc import Awaitable, Callable, MutableMapping, Sequence
from contextlib import suppress
from functools import cache, partial
from typing import Any, Final, cast

import trio
from hypercorn.app_wrappers import ASGIWrapper
from hypercorn.config import Config
from hypercorn.trio.tcp_server import TCPServer
from hypercorn.trio.worker_context import WorkerContext
from hypercorn.typing import ConnectionState
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Route

from quorate.primitives.levels import LEVEL_OF_SECURE_DEFAULTS
from quorate.primitives.runtime.tls_objects import ssl_object_of
from quorate.router.links.network import host_of
from quorate.router.tls.certificates import explain_tls_error
from quorate.shards.engine.access.audit import Caller
from quorate.shards.engine.access.standing import Cause, Denial
from quorate.shards.engine.health.readiness import Check, is_ready
from quorate.shards.frontends.gate.connection_limits import ClientLimits
from quorate.shards.frontends.gate.door import Door, Visit
from quorate.shards.frontends.gate.gate import Denied, Gate
from quorate.shards.frontends.gate.host_names import OwnHosts
from quorate.shards.frontends.monitoring.dashboard.console import ClusterPoller
from quorate.shards.frontends.monitoring.dashboard.pages import Pages
from quorate.shards.frontends.monitoring.dashboard.permission import VISIT_KEY, find_metrics_refusal
from quorate.shards.frontends.monitoring.health import (
    format_checks,
    format_standby_page,
    run_node_checks,
    run_standby_checks,
)
from quorate.shards.frontends.monitoring.measured import CertificateState, DatabaseStatus, MeasuredNode
from quorate.shards.frontends.monitoring.metrics import encode_metrics, encode_standby_metrics
from quorate.shards.frontends.monitoring.queue_survey import NodeSurveys
from quorate.shards.runtime.process.faults import ErrorBoundary, keep_running

CONNECTIONS_MAX: Final = 64
"""The maximum number of connections that the endpoint keeps open. A connection counts as authenticated only
while a user's request is in progress on it. So at the limit, a new connection evicts the connection that has
been idle longest. Silent clients therefore cannot lock out health checks."""
REQUEST_S: Final = 10.0
"""The timeout from the first byte of a request to the first byte of its response."""
IDLE_S: Final = 90.0
"""A connection without a request is closed after this time. Prometheus asks at least once a minute."""
SEND_S: Final = 10.0
"""A client that reads nothing for this time is disconnected."""
REQUESTS_MAX: Final = 8
"""The maximum number of requests in progress on one HTTP/2 connection. Requests that the client has reset
count until their handler ends."""
HEAD_BYTES_MAX: Final = 16 << 10
BODY_BYTES_MAX: Final = 64 << 10
METRICS_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"
"""The version of the format that every scraper reads. No metric here needs a later one."""

Scope = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[MutableMapping[str, Any]]]
Send = Callable[[MutableMapping[str, Any]], Awaitable[None]]
App = Callable[[Scope, Receive, Send], Awaitable[None]]


class HttpPort:
    """The HTTP server of a node's admin endpoint: health checks, metrics and the dashboard."""

    def __init__(
        self,
        node: MeasuredNode | None,
        hosts: Sequence[str],
        gate: Gate | None = None,
        *,
        needs_tls: bool = False,
        has_open_metrics: bool = False,
        only_health: bool = False,
        console: ClusterPoller | None = None,
        standby: DatabaseStatus | None = None,
        certificates: CertificateState | None = None,
        conditions: Callable[[], Sequence[Check]] | None = None,
    ) -> None:
        """``node`` is None until the node has been created. Until then, only health checks can be answered.
        ``hosts`` has the names of this host. Requests for other names are refused, so that a web page cannot
        make a browser send requests here (DNS rebinding). Numeric addresses always work.

        With ``needs_tls`` the port serves HTTPS with the gate's credentials, to clients with a certificate.
        With ``has_open_metrics`` it serves the metrics to all its clients, even under access control.
        With ``only_health`` it has only the two health checks. With a ``console`` it serves the dashboard.
        A standby process passes ``standby`` and ``certificates`` instead of ``node``. The port then serves
        metrics, and a page at ``/`` that says what the process is waiting for. If ``conditions`` is given,
        ``/readyz`` uses it instead of the checks of the node or the standby."""
        self._standby: Final = standby
        self._certificates: Final = certificates or CertificateState()
        self._conditions: Final = conditions
        self._node: Final = node
        self._has_open_metrics: Final = has_open_metrics
        name = "the port for health checks" if only_health else "the admin endpoint"
        self._door: Final = Door(gate or Gate(), name, ClientLimits(CONNECTIONS_MAX))
        self._credentials: Final = self._door.gate.credentials if needs_tls else None
        self._config: Final = Config()
        self._config.errorlog = None  # Errors go to the node's own log.
        self._config.h11_max_incomplete_size = HEAD_BYTES_MAX
        self._config.h2_max_header_list_size = HEAD_BYTES_MAX
        self._config.h2_max_concurrent_streams = REQUESTS_MAX
        self._config.ssl_handshake_timeout = REQUEST_S
        self._config.keep_alive_timeout = IDLE_S
        self._config.include_server_header = False
        routes = [Route("/livez", self._serve_livez), Route("/readyz", self._serve_readyz)]
        if not only_health and node is not None:
            routes.append(Route("/metrics", partial(self._serve_metrics, NodeSurveys(node.engine))))
        elif not only_health and standby is not None:
            routes += [Route("/metrics", self._serve_standby_metrics), Route("/", self._serve_standby_page)]
        self._console: Final = console
        if console is not None:
            routes += Pages(console, self._door).routes
        self._app: Final = Guard(cast(App, Starlette(routes=routes)), hosts)
        self._open_streams: Final[set[LimitedStream]] = set()

    @trio.lowlevel.enable_ki_protection
    async def run(self, listeners: Sequence[trio.abc.Listener[Any]]) -> None:
        """Serves until cancelled. Closes ``listeners``."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.serve_listeners, self._serve, list(listeners))
            if self._console is not None:
                nursery.start_soon(keep_running, "the dashboard", self._console.run)
            try:
                await trio.sleep_forever()
            finally:
                # hypercorn shields its sends from cancellation. Closing the sockets is the only way to stop
                # them.
                for stream in self._open_streams:
                    stream.socket.close()

    @trio.lowlevel.enable_ki_protection
    async def _serve(self, accepted: trio.SocketStream) -> None:
        context = WorkerContext(None)
        # Tell hypercorn when the client has closed the connection. Otherwise it would keep the connection
        # until the idle timeout.
        stream = LimitedStream(accepted, context.terminated.set)
        try:
            visit = self._door.enter(Caller(host_of(accepted)), lambda denial: stream.abort())
        except Denied:
            accepted.socket.close()
            return
        self._open_streams.add(stream)
        try:
            # Each request handles its own errors. Those caught here come from hypercorn, which raises all
            # kinds of errors for malformed requests.
            with (
                ErrorBoundary("a connection to the port for operators", misuse=Exception),
                stream.cancel_scope,
            ):
                transport: Any = stream
                if self._credentials is not None:
                    tls = self._credentials.accepting
                    transport = trio.SSLStream(
                        cast(Any, stream), tls, server_side=True, https_compatible=True
                    )
                    if not await self._try_handshake(visit, transport):
                        return
                check_certificate = cache(partial(self._check_certificate, visit, transport))
                app = ASGIWrapper(cast(Any, partial(self._handle, stream, visit, check_certificate)))
                await TCPServer(app, self._config, context, ConnectionState({}), transport).run()
        finally:
            self._door.leave(visit)
            self._open_streams.discard(stream)
            stream.socket.close()

    async def _try_handshake(self, visit: Visit, tls_stream: Any) -> bool:
        """Performs the TLS handshake and returns whether it succeeded. If the client's certificate is
        refused, this records the refusal; hypercorn's own handshake would not."""
        try:
            with trio.fail_after(REQUEST_S):
                await tls_stream.do_handshake()
        except (trio.BrokenResourceError, trio.TooSlowError) as error:
            if isinstance(error.__cause__, ssl.SSLCertVerificationError):
                self._door.refuse(visit, Denial(Cause.CERTIFICATE, explain_tls_error(error.__cause__, None)))
            return False
        return True

    def _check_certificate(self, visit: Visit, tls_stream: Any) -> str | None:
        """Passes the client's certificate to the connection's admission control, after the handshake. Returns
        why the certificate is refused, or None if it is accepted or TLS is off."""
        if self._credentials is None:
            return None
        try:
            objection = self._door.record_certificate(
                visit, self._credentials.read_peer_certificate(ssl_object_of(tls_stream))
            )
        except ValueError as error:
            objection = str(error)
        if objection:
            self._door.refuse(visit, Denial(Cause.CERTIFICATE, objection))
        return objection

    async def _handle(
        self,
        stream: LimitedStream,
        visit: Visit,
        check_certificate: Callable[[], str | None],
        scope: Scope,
        receive: Receive,
        send: Send,
    ) -> None:
        """Handles a request."""
        app: Any = self._app
        if objection := check_certificate():
            app = _text_response(f"the client is refused: {objection}\n", 403)
        elif stream.requests >= REQUESTS_MAX:
            app = _text_response(f"the connection already has {REQUESTS_MAX} requests under way\n", 429)
        scope[VISIT_KEY] = visit
        stream.requests += 1
        try:
            await app(scope, receive, partial(stream.send_response, send))
        finally:
            stream.requests -= 1
            if not stream.requests:
                self._door.mark_unauthenticated(visit)

    # --- Pages ----------------------------------------------------------------------------------------------

    async def _serve_metrics(self, surveys: NodeSurveys, request: Request) -> Response:
        assert self._node is not None
        state = self._node.engine.cluster
        is_guarded = state is not None and state.access.is_on and state.level >= LEVEL_OF_SECURE_DEFAULTS
        if is_guarded and not self._has_open_metrics:
            refusal = await find_metrics_refusal(self._door.gate, request)
            if refusal:
                return _text_response(f"{refusal}\n", 403)
        # Only the node that leads the cluster reports the cluster's health, since that requires asking all
        # other nodes.
        console = self._console if self._node.cluster.leads_cluster else None
        health = () if console is None else await console.health()
        parts = []
        for part in encode_metrics(self._node, health, await surveys.take()):
            parts.append(part)
            await trio.lowlevel.checkpoint()  # Let the node's other tasks run between the parts.
        return Response(b"".join(parts), media_type=METRICS_TYPE)

    async def _serve_standby_metrics(self, request: Request) -> Response:
        assert self._standby is not None
        parts = encode_standby_metrics(self._standby, self._certificates)
        return Response(b"".join(parts), media_type=METRICS_TYPE)

    async def _serve_standby_page(self, request: Request) -> Response:
        assert self._standby is not None
        page = _text_response(format_standby_page(self._standby.describe()))
        # The page quotes text from the database, so browsers must not treat it as HTML.
        page.headers["x-content-type-options"] = "nosniff"
        return page

    async def _serve_livez(self, request: Request) -> Response:
        """Always answers ``ok``: any response proves that the event loop is running."""
        return _text_response("ok\n")

    async def _serve_readyz(self, request: Request) -> Response:
        if self._conditions is not None:
            results = self._conditions()
        elif self._standby is not None:
            results = run_standby_checks(self._standby)
        else:
            assert self._node is not None
            results = run_node_checks(self._node)
        text = format_checks(results, verbose="verbose" in request.query_params)
        return _text_response(text, 200 if is_ready(results) else 503)


def _text_response(text: str, status: int = 200) -> Response:
    return PlainTextResponse(text, status, {"cache-control": "no-store"})


class LimitedStream:
    """A socket stream with timeouts for receiving a request, for sending and for idling."""

    def __init__(self, stream: trio.SocketStream, on_eof: Callable[[], Awaitable[None]]) -> None:
        """``on_eof`` is called when no more data will arrive."""
        self.socket: Final = stream.socket
        self.cancel_scope: Final = trio.CancelScope()
        """Encloses all tasks that serve the connection. It is needed because hypercorn's HTTP/2 tasks do not
        end when the connection closes."""
        self._on_eof: Final = on_eof
        self._stream: Final = stream
        self._deadline_s = trio.current_time() + REQUEST_S
        self._has_open_request = True
        """Whether a request has begun that has no response yet. Initially True, so the first request must
        arrive within ``REQUEST_S``."""
        self._receive_scope: trio.CancelScope | None = None
        self.requests = 0
        """How many requests are in progress."""

    async def receive_some(self, bytes_max: int | None = None) -> bytes:
        """Receives data from the client. Returns empty bytes at the end of the connection, or if the client
        has taken too long."""
        with (
            trio.CancelScope(deadline=self._deadline_s) as self._receive_scope,
            suppress(trio.BrokenResourceError),
        ):
            data = await self._stream.receive_some(bytes_max)
            if data:
                if not self._has_open_request:
                    self._has_open_request = True
                    self._deadline_s = trio.current_time() + REQUEST_S
                return bytes(data)
        # Give a request that is in progress time to finish.
        self.cancel_scope.deadline = min(self.cancel_scope.deadline, trio.current_time() + REQUEST_S)
        await self._on_eof()
        return b""

    def abort(self) -> None:
        """Closes the connection and cancels the tasks that serve it."""
        self.socket.close()
        self.cancel_scope.cancel()

    async def send_response(self, send: Send, message: MutableMapping[str, Any]) -> None:
        """Sends a part of a response, and aborts the connection on a timeout. An HTTP/2 client can stall a
        response even while it keeps reading from the socket."""
        with trio.move_on_after(SEND_S) as limit:
            await send(message)
        if limit.cancelled_caught:
            self.abort()

    async def send_all(self, data: bytes) -> None:
        """Sends ``data``. Raises ``trio.BrokenResourceError`` if the client does not read it within
        ``SEND_S``."""
        with trio.move_on_after(SEND_S) as limit:
            await self._stream.send_all(data)
        if limit.cancelled_caught:
            self.abort()
            raise trio.BrokenResourceError("the client does not read")
        self._has_open_request = False
        self._deadline_s = trio.current_time() + IDLE_S
        if self._receive_scope is not None:
            self._receive_scope.deadline = self._deadline_s

    async def wait_send_all_might_not_block(self) -> None:
        """Waits until the underlying stream can take more data. Required by trio's stream interface."""
        await self._stream.wait_send_all_might_not_block()

    async def send_eof(self) -> None:
        """Closes the sending side of the connection."""
        await self._stream.send_eof()

    async def aclose(self) -> None:
        """Closes the connection."""
        await self._stream.aclose()


class _Unsent(Exception):
    """The response could not be sent, because the client disconnected or violated the protocol."""


class Guard:
    """ASGI middleware that refuses requests with an unknown host name or a large body, before the application
    sees them."""

    def __init__(self, app: App, hosts: Sequence[str]) -> None:
        self._app: Final = app
        self._hosts: Final = OwnHosts(hosts)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handles one request."""
        if scope["type"] != "http":
            return  # No page here takes a WebSocket.
        headers: dict[bytes, bytes] = dict(scope["headers"])
        # Browsers always send a Host header. HTTP 1.0 health checks, such as HAProxy's, may omit it.
        host = headers.get(b"host", b"localhost").decode("latin-1")
        size = headers.get(b"content-length", b"0")
        # In HTTP/2 a body needs neither content-length nor transfer-encoding. Only the bodies of POST
        # requests are read, so only those must state a length.
        needs_size = scope["http_version"] == "2" and scope["method"] == "POST"
        refusal: Response | None = None
        if not self._hosts.has(host):
            refusal = _text_response(f"this node is not known as {host!r}: use its address\n", 421)
        elif b"transfer-encoding" in headers or (needs_size and b"content-length" not in headers):
            refusal = _text_response("the request needs a content-length\n", 411)
        elif not size.isdigit() or int(size) > BODY_BYTES_MAX:
            refusal = _text_response(f"the request may have a body of up to {BODY_BYTES_MAX} bytes\n", 413)
        if refusal is not None:
            await refusal(scope, cast(Any, receive), cast(Any, send))
            return

        async def send_or_raise(message: MutableMapping[str, Any]) -> None:
            try:
                await send(message)
            except Exception as error:
                raise _Unsent(repr(error)) from error

        with ErrorBoundary(f"the answer to {scope['path']!r}", misuse=_Unsent):  # Starlette sends status 500.
            await self._app(scope, receive, send_or_raise)

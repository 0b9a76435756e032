"""Serves clients: their connections and handshakes, and the frames to and from the engine.

If a client breaks the protocol, its own connection is closed, and nothing else is affected.

A connection has no task of its own, since that would cost more than all the rest: the node's poller invokes a
callback when data arrives. A task is started only when the connection must wait: for the gate's decision, or
for a client that does not read.
"""

from __future__ import annotations

import socket
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Final, Protocol

import trio

from quorate.primitives.errors import ProtocolError
from quorate.primitives.wire.ids import NodeId
from quorate.router.interrupts import uninterrupted
from quorate.router.links.dialing import set_dead_peer_timeout
from quorate.router.links.link import ByteLink, LinkLost, SocketLink
from quorate.router.links.memorylink import memory_pair
from quorate.router.links.network import SYSTEM, Poller, Transfer
from quorate.router.links.tlslink import TlsTransfer
from quorate.router.shardmap import ShardMap
from quorate.router.tls.certificates import REVOKED
from quorate.router.tls.tlssession import TlsSession
from quorate.router.wire.connection import (
    CAPABILITIES,
    JOINS,
    MOVES,
    SPARE,
    Capabilities,
    Connection,
    Hello,
    NoCommonVersion,
    Role,
    State,
    Welcome,
    decode_hello,
    encode_refused,
    encode_welcome,
    negotiate,
    with_spare,
)
from quorate.router.wire.frames import FrameKind, encode_control
from quorate.shards.engine.access.audit import Caller
from quorate.shards.engine.access.control import DENIED
from quorate.shards.engine.access.standing import BAD_TOKEN, Cause, Denial
from quorate.shards.frontends.gate.connection_limits import UNREAD_BYTES_MAX, UNREAD_S
from quorate.shards.frontends.gate.door import Door, Entrance, Visit
from quorate.shards.frontends.gate.gate import LOCAL_CALLER, Denied
from quorate.shards.frontends.gate.on_behalf import caller_from_hello
from quorate.shards.logs import log
from quorate.shards.replica.messages.congestion import CONGESTED_BYTES
from quorate.shards.runtime.process.faults import ErrorBoundary, run_contained
from quorate.shards.runtime.process.listeners import Listeners

CLIENT_QUEUE_BYTES_MAX: Final = 32 << 20
"""If a client leaves more than this many bytes of answers unread, its connection is closed."""
DISMISS_BATCH_SIZE: Final = 100
DISMISS_PAUSE_S: Final = 0.1
DISMISS_S: Final = 15.0
"""The timeout for disconnecting clients gradually. A stopping node closes 1,000 client connections a second.
After this timeout it closes all remaining connections at once, since the deployment files allow only 25 or 30
seconds for stopping."""
_SMALL_BYTES: Final = 4096
"""Answers up to this size skip the congestion check when they are sent. They pile up only as fast as requests
arrive, and the node stops reading the requests of a congested client."""
_ERROR_CONTEXT: Final = "a client's connection"
_STOPPING: Final = "the node is stopping"
_DENIAL_CODES: Final = {Cause.NO_NEWS: "unavailable", Cause.CROWDED: "overloaded", Cause.LATE: "unavailable"}
"""The protocol's error code for each cause of a denial. Causes that are not listed get ``DENIED``."""


class Inbox(Protocol):
    """The part of the engine that the server uses."""

    @property
    def shard_map(self) -> ShardMap | None:
        """The shard map; None before the cluster has formed."""

    def client_opened(self, connection: int, caller: Caller) -> None:
        """Reports that a client has completed its handshake."""

    def client_frame(self, connection: int, kind: int, payload: bytes) -> None:
        """Passes on a frame that has arrived from a client."""

    def client_congested(self, connection: int, is_congested: bool) -> None:
        """Reports that a client's connection has become congested with unread answers, or is no longer
        congested."""

    def client_closed(self, connection: int) -> None:
        """Reports that a client's connection has closed."""


class _Client:
    """The state of one client connection, from accept to close."""

    __slots__ = (
        "caller",
        "connection",
        "is_congested",
        "is_paused",
        "link",
        "name",
        "protocol",
        "session",
        "visit",
    )

    def __init__(self, connection: int, link: ByteLink, visit: Visit, session: TlsSession | None) -> None:
        self.connection: Final = connection
        self.link: Final[ByteLink] = link
        self.protocol: Final = Connection(Role.NODE)
        self.visit: Final = visit
        self.session = session
        """The server's end of the TLS connection; None without TLS, and once the connection is closed."""
        self.name = ""
        """The name that the client has given."""
        self.caller = visit.shown
        """The client's identity. After the handshake, this is the caller that the gate has authenticated."""
        self.is_congested = False
        """Whether a task is waiting for the client to read its answers. Meanwhile the engine holds back the
        client's read requests."""
        self.is_paused = False
        """Whether the server has stopped reading the client's requests until the client reads its answers."""


@uninterrupted
class ClientServer:
    """All client connections of a node."""

    def __init__(
        self,
        engine: Inbox,
        door: Door,
        *,
        node: NodeId,
        boot_id: bytes,
        wake: Callable[[], None],
        unread_s: float = UNREAD_S,
        transfer: Transfer = SYSTEM,
        poller: Poller | None = None,
        capabilities: Capabilities = CAPABILITIES,
        refusal: Callable[[Hello], str] | None = None,
        is_peer: Callable[[str], bool] = lambda host: False,
    ) -> None:
        """``wake`` tells the engine's driver that there is something in the inbox. ``transfer`` reads and
        writes accepted connections, and ``poller`` polls them after the handshake. ``capabilities`` has the
        protocol versions and features that the node offers. ``refusal`` returns why a client is temporarily
        refused, or an empty string to serve it. ``is_peer`` takes a host, and returns whether another node of
        the cluster is connected from that host."""
        self._engine: Final = engine
        self.door: Final = door
        self._node: Final = node
        self._boot_id: Final = boot_id
        self._wake: Final = wake
        self._unread_s: Final = unread_s
        self._transfer: Final = transfer
        self._poller: Final = poller
        self._capabilities: Final = capabilities
        self._refusal: Final = refusal
        self._is_peer: Final = is_peer
        self._clients: Final[dict[int, _Client]] = {}
        """The connections that have completed their handshake and that the node has not ended yet."""
        self._open_clients: Final[dict[int, _Client]] = {}
        """All connections that are not closed."""
        self._connection_counter = 0
        self._last_welcome: tuple[Welcome | None, bytes] = None, b""
        """The last WELCOME message and its encoded frame, cached because most clients get the same one."""
        self.refused: Final = door.refused
        self._nursery: trio.Nursery | None = None
        self._accept_scope: Final = trio.CancelScope()

    def name_of(self, connection: int) -> str:
        """The name that a client has given; empty if its connection is closed."""
        client = self._clients.get(connection)
        return "" if client is None else client.name

    def callers(self) -> list[Caller]:
        """The caller of each connection that the port has accepted. Clients inside the node are left out."""
        return [client.caller for client in self._clients.values() if client.visit.address]

    # --- For the engine's driver: never blocks ------------------------------------------------------

    def send(self, connection: int, frames: Sequence[bytes]) -> None:
        """Sends whole frames to a client. The frames are dropped if the connection is closed, or if the
        client was already sent REFUSED. That can happen because the engine may still answer requests that
        arrived before the refusal."""
        client = self._clients.get(connection)
        if client is not None:
            try:
                sent = client.protocol.prepare_send_all(frames)
                if sent:
                    client.link.send(sent)
                    if len(sent) > _SMALL_BYTES and client.link.queued_bytes > CONGESTED_BYTES:
                        self._mark_congested(client)
            except Exception as error:
                self._fail(client, error)

    def finish(self, connection: int) -> None:
        """Closes a connection. Earlier frames are still delivered, unless the client does not read them."""
        client = self._clients.pop(connection, None)
        if client is not None:
            with ErrorBoundary(_ERROR_CONTEXT, partial(self._close, client)):
                if client.link.queued_bytes:
                    client.link.close()
                else:
                    client.link.finish()

    # --- Tasks --------------------------------------------------------------------------------------

    async def run(
        self, listeners: Listeners, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Serves until cancelled, then sends GOODBYE to every client and closes ``listeners``. ``listeners``
        may be empty. :meth:`connect` needs no listener, and works once ``task_status`` is started."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            task_status.started()
            try:
                entrance = Entrance(self._accept, _encode_denial, self._transfer, self._poller)
                with self._accept_scope:
                    await self.door.run(listeners, entrance)
                await trio.sleep_forever()
            finally:
                self._nursery = None
                for client in list(self._open_clients.values()):
                    self._close(client, _STOPPING)

    async def dismiss(self) -> None:
        """Disconnects the clients in batches before the node stops, so that they move to other nodes
        gradually. Meanwhile the remaining clients are served, and new connections are refused.

        If thousands of clients reconnected at once, they would delay one another, and their leases could
        expire.
        """
        remaining = list(self._open_clients.values())
        with trio.move_on_after(DISMISS_S):
            while len(remaining) > DISMISS_BATCH_SIZE:
                self._accept_scope.cancel()  # Otherwise dismissed clients could come back to this node.
                await trio.sleep(DISMISS_PAUSE_S)
                for _ in range(DISMISS_BATCH_SIZE):
                    self._close(remaining.pop(), _STOPPING)

    def connect(self, caller: Caller = LOCAL_CALLER) -> ByteLink:
        """Opens a connection inside this process, without a network, and returns the client's end. Raises
        ConnectionRefusedError if the server is not running. ``caller`` is the client's identity; the default
        has all permissions."""
        if self._nursery is None:
            raise ConnectionRefusedError("the node is not running")
        client_end, server_end = memory_pair(far_bytes_max=CLIENT_QUEUE_BYTES_MAX)
        self._start_task(server_end.close, server_end.run)
        self._serve_local(server_end, caller)
        return client_end

    def serve(self, connected: socket.socket) -> None:
        """Serves the client at the other end of a socket, and closes the socket in the end. The socket may be
        one of a pair, whose other end belongs to another thread. Raises ConnectionRefusedError if the server
        is not running."""
        if self._nursery is None:
            connected.close()
            raise ConnectionRefusedError("the node is not running")
        stream = trio.SocketStream(trio.socket.from_stdlib_socket(connected))
        set_dead_peer_timeout(stream)
        self._serve_local(self._make_link(stream, self._transfer), LOCAL_CALLER)

    def _make_link(self, stream: Any, transfer: Transfer) -> SocketLink:
        link = SocketLink(
            stream,
            transfer,
            queue_bytes_max=CLIENT_QUEUE_BYTES_MAX,
            poller=self._poller,
            start=lambda run: self._start_task(link.close, run),
        )
        return link

    def _accept(self, stream: Any, transfer: Transfer, visit: Visit) -> None:
        session = transfer.session if isinstance(transfer, TlsTransfer) else None
        self._serve(self._make_link(stream, transfer), visit, session)

    def _serve_local(self, link: ByteLink, caller: Caller) -> None:
        try:
            visit = self.door.enter(caller, lambda denial: link.close())
        except Denied as denied:
            link.send(_encode_denial(denied.denial))
            link.close()
        else:
            self._serve(link, visit, None)

    # --- One connection ---------------------------------------------------------------------------------

    def _serve(self, link: ByteLink, visit: Visit, session: TlsSession | None) -> None:
        """Serves a client until the connection ends."""
        client = self._open_clients[self._connection_counter] = _Client(
            self._connection_counter, link, visit, session
        )
        self._connection_counter += 1
        visit.end = partial(self._deny, client)
        if self._nursery is None:  # The node is stopping.
            self._close(client)
        else:
            self._start_receiving(client)

    def _start_receiving(self, client: _Client) -> None:
        """Starts handling the data that arrives on the client's connection."""
        on_data, on_end = partial(self._on_data, client), partial(self._on_receive_end, client)
        if client.link.is_lost:
            self._close(client)
        elif not client.link.watch(on_data, on_end):
            self._start_task(
                partial(self._close, client), self._receive_in_task, client.link, on_data, on_end
            )

    async def _receive_in_task(
        self,
        link: ByteLink,
        on_data: Callable[[bytes], bool],
        on_end: Callable[[BaseException | None], object],
    ) -> None:
        """Passes received data to ``on_data`` from a task, for links that the poller cannot watch. Calls
        ``on_end`` if the link is lost."""
        try:
            await link.receive_into(on_data)
        except LinkLost as lost:
            on_end(lost)

    def _on_receive_end(self, client: _Client, error: BaseException | None) -> None:
        """Handles the end of receiving on a connection. ``error`` is None if :meth:`_on_data` asked to stop;
        that method has then already closed or paused the connection."""
        if isinstance(error, LinkLost):
            self._close(client)
        elif error is not None:
            self._fail(client, error)

    def _fail(self, client: _Client, error: BaseException) -> None:
        """Logs an unexpected error on a connection, and closes the connection."""
        with ErrorBoundary(_ERROR_CONTEXT, partial(self._close, client)):
            raise error

    def _close(self, client: _Client, why: str = "the node has had an error; see its log") -> None:
        """Closes a connection; repeated calls do nothing. A client that is still being served gets a GOODBYE
        frame with ``why``."""
        connection, link = client.connection, client.link
        if self._open_clients.pop(connection, None) is None:
            return
        is_served = self._clients.pop(connection, None) is not None
        if is_served and client.protocol.is_open and not link.is_lost:
            link.send(client.protocol.prepare_send(encode_control(FrameKind.GOODBYE, [why])))
        self._engine.client_closed(connection)
        self._wake()
        link.close()
        client.session = None
        self.door.leave(client.visit)

    def _on_data(self, client: _Client, data: bytes, greet: Callable[[], None] | None = None) -> bool:
        """Handles received data. If given, ``greet`` is called first, to answer a HELLO that had to wait for
        authentication. Returns False if receiving must stop for now."""
        link, protocol = client.link, client.protocol
        try:
            if greet is not None:
                greet()
            for kind, payload in protocol.receive(data):
                if kind != FrameKind.HELLO:
                    self._engine.client_frame(client.connection, kind, payload)
                elif not self._identify(client, decode_hello(payload)):
                    return False
        except ProtocolError as error:
            self._refuse_protocol(client, error)
            return False
        except Denied as denied:
            self._deny(client, denied.denial)
            return False
        except _NotServing as refusal:
            link.send(protocol.prepare_send(encode_refused("unavailable", str(refusal))))
            self._close(client)
            return False
        self._wake()
        if link.queued_bytes > UNREAD_BYTES_MAX:
            client.is_paused = True
            self._mark_congested(client)
            return False
        return True

    def _deny(self, client: _Client, denial: Denial) -> None:
        """Ends a connection that the gate refuses."""
        if client.protocol.state is not State.CLOSED:
            client.link.send(client.protocol.prepare_send(_encode_denial(denial)))
        self._close(client)

    def _start_task(
        self, end: Callable[[], object], work: Callable[..., Awaitable[None]], *arguments: object
    ) -> None:
        """Starts a task for one connection. If the task fails, ``end`` is called to close the connection."""
        if self._nursery is not None:  # Without a nursery, the node is stopping.
            self._nursery.start_soon(run_contained, _ERROR_CONTEXT, end, work, arguments)

    def _identify(self, client: _Client, hello: Hello) -> bool:
        """Authenticates a HELLO and answers it. Returns False if the gate cannot decide at once; a task then
        waits for the decision and answers."""
        visit, gate = client.visit, self.door.gate
        # Without TLS, the only available proof that the caller is a node is that it comes from a peer's host.
        # That is enough, since the peer port trusts every host in that case anyway.
        is_from_node = (
            bool(hello.caller_address) and gate.credentials is None and self._is_peer(visit.shown.address)
        )
        visit.shown, token = caller_from_hello(visit.shown, hello, is_from_node)
        decision = gate.look(visit.shown, token)
        if decision is None:
            self.door.set_buffered_bytes(visit, client.protocol.buffered_bytes)
            self._start_task(partial(self._close, client), self._authenticate_later, client, hello, token)
            return False
        self._greet(client, hello, token, decision)
        return True

    async def _authenticate_later(self, client: _Client, hello: Hello, token: str) -> None:
        """Waits for the gate's decision about a HELLO, answers it, and resumes receiving."""
        decision = await self.door.decide(client.visit, client.visit.shown, token)
        if decision is not None and self._on_data(
            client, b"", partial(self._greet, client, hello, token, decision)
        ):
            self._start_receiving(client)

    def _mark_congested(self, client: _Client) -> None:
        if not client.is_congested:
            client.is_congested = True
            self._engine.client_congested(client.connection, True)
            self._start_task(partial(self._close, client), self._drain, client)

    async def _drain(self, client: _Client) -> None:
        """Waits until a client has read its answers, then resumes the connection. Closes the connection if
        the client reads nothing for too long."""
        link = client.link
        while unread := link.queued_bytes:
            with trio.move_on_after(self._unread_s):
                await link.wait_drained()
            if link.queued_bytes >= unread:
                text = f"the client has read none of {unread} bytes for {self._unread_s:g} s"
                log.warning("client connection closed", reason=text)
                self._close(client, text)
                return
        was_paused, client.is_paused, client.is_congested = client.is_paused, False, False
        self._engine.client_congested(client.connection, False)
        self._wake()
        if was_paused and client.connection in self._open_clients:
            self._start_receiving(client)

    def _refuse_protocol(self, client: _Client, error: ProtocolError) -> None:
        self.refused.note_failed(client.visit.shown.address, str(error), client.visit.shown.user)
        code = "version" if isinstance(error, NoCommonVersion) else "protocol"
        client.link.send(encode_refused(code, str(error)))
        self._close(client)

    def _greet(self, client: _Client, hello: Hello, token: str, decision: Caller | Denial) -> None:
        """Answers a HELLO according to the gate's decision: the identified caller, or a denial."""
        visit, shard_map = client.visit, self._engine.shard_map
        # Before the cluster has formed, the node knows no tokens either, so ignore the gate's decision.
        if shard_map is None:
            raise _NotServing("the cluster has not formed yet")
        if isinstance(decision, Denial):
            raise self.door.refuse(visit, decision, token)
        if token and not decision.token:
            log.warning(
                "client served although access control would refuse it",
                host=decision.address,
                reason=BAD_TOKEN.text,
            )
        self.door.admit(visit, decision, visit.end)
        if self._refusal is not None and (reason := self._refusal(hello)):
            raise _NotServing(reason)
        self._send_welcome(client, hello, shard_map)
        client.caller = decision
        self._engine.client_opened(client.connection, decision)
        if client.session is not None:
            client.session.trust()

    def _send_welcome(self, client: _Client, hello: Hello, shard_map: ShardMap) -> None:
        protocol, offered, features = client.protocol, self._capabilities, hello.capabilities.features
        # Such a client would renew each moved slot separately, and lose what it holds there.
        if MOVES in features and JOINS not in features:
            raise NoCommonVersion(
                f"the client has the protocol feature {MOVES!r} without {JOINS!r}: "
                "upgrade the client to release 1.3 or later"
            )
        if SPARE in features:
            self.door.mark_spare(client.visit)
            offered = with_spare(offered)
        protocol.negotiated = negotiate(hello.capabilities, offered)
        welcome = Welcome(
            protocol.negotiated.version,
            shard_map.cluster_id,
            self._node,
            self._boot_id,
            shard_map.version,
            capabilities=offered if hello.has_range else None,
        )
        if self._last_welcome[0] != welcome:
            self._last_welcome = welcome, encode_welcome(welcome)
        client.link.send(protocol.prepare_send(self._last_welcome[1]))
        client.name = hello.name
        self._clients[client.connection] = client


def _encode_denial(denial: Denial) -> bytes:
    """Returns the REFUSED frame for a client that the gate denies."""
    # Report a protocol error, since retrying with another token cannot fix a certificate.
    if denial.cause == Cause.CERTIFICATE and denial.text != REVOKED:
        return encode_refused("protocol", denial.text)
    return encode_refused(_DENIAL_CODES.get(denial.cause, DENIED), denial.text)


class _NotServing(Exception):
    """The node cannot serve clients yet."""

"""Serves clients: their connections and handshakes, and the frames to and from the engine.

If a client breaks the protocol, its own connection is closed, and nothing else is affected.

A connection has no task of its own, since that would cost more than all the rest: the node's poller calls
back for what arrives. A task runs only while it has to wait for something else: a TLS handshake, the check of
a token, or a client that does not read.
"""

from __future__ import annotations

import math
import socket
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Final, NoReturn, Protocol

import trio

from quorate.primitives.errors import ProtocolError
from quorate.primitives.wire.ids import NodeId
from quorate.router.interrupts import uninterrupted
from quorate.router.links.dialing import limit_silence, plain_reason
from quorate.router.links.link import ByteLink, LinkLost, SocketLink
from quorate.router.links.memorylink import memory_pair
from quorate.router.links.network import SYSTEM, Poller, Transfer
from quorate.router.links.tlslink import TlsTransfer, accept_secured
from quorate.router.shardmap import ShardMap
from quorate.router.tls.certificates import REVOKED, Credentials
from quorate.router.tls.tlssession import TlsSession
from quorate.router.wire.connection import (
    CAPABILITIES,
    Capabilities,
    Connection,
    Hello,
    NoCommonVersion,
    Role,
    Welcome,
    decode_hello,
    encode_refused,
    encode_welcome,
    negotiate,
)
from quorate.router.wire.frames import FrameKind, encode_control
from quorate.shards.access.audit import Audit, Caller, NoAudit, Outcome
from quorate.shards.access.control import DENIED, NO_TOKEN, TOKEN_ENDED, no_user
from quorate.shards.node.cluster_news import ClusterNews
from quorate.shards.process.accepting import accept_all
from quorate.shards.process.authenticator import Authenticator
from quorate.shards.process.connection_limits import ConnectionLimit, counted_host
from quorate.shards.process.faults import Contained
from quorate.shards.process.logs import log
from quorate.shards.process.on_behalf import ON_BEHALF, narrowed
from quorate.shards.process.refused_clients import RefusedClients
from quorate.shards.system.timing import Timing

HANDSHAKE_S: Final = 5.0
"""A client has this long for its greeting, the TLS handshake included."""
CLIENT_QUEUE_BYTES_MAX: Final = 32 << 20
"""If a client leaves more answers than this unread, its connection is closed."""
UNREAD_BYTES_MAX: Final = 1 << 20
"""If a client leaves more answers than this unread, the node stops reading its requests."""
UNREAD_S: Final = 40.0
"""If it then reads none of them for this time, its connection is closed."""
_WHAT: Final = "a client's connection"
EXPIRY_S: Final = 1.0
"""How often the node looks for tokens that have expired."""
NO_NEWS: Final = "the node has no news from the cluster's leader, so it does not know the present users"
_GOODBYE: Final = encode_control(FrameKind.GOODBYE, ["the node is stopping"])


class Inbox(Protocol):
    """The part of the engine that the server uses."""

    @property
    def shard_map(self) -> ShardMap | None:
        """The shard map; None before the cluster has formed."""

    @property
    def timing(self) -> Timing:
        """This node's election timeout."""

    def propose(self, record: bytes, answered: Callable[[int, bytes], object]) -> None:
        """Sends a request of the node itself to group 0."""

    def client_opened(self, connection: int, caller: Caller) -> None:
        """A client's handshake is complete."""

    def client_frame(self, connection: int, kind: int, payload: bytes) -> None:
        """A frame of a client arrived."""

    def client_closed(self, connection: int) -> None:
        """A client's connection is closed."""


_NO_AUDIT: Final = NoAudit()
_LOCAL: Final = Caller("", is_trusted=True)
"""A client in this process."""


class _Client:
    """A connection from its beginning to its end."""

    __slots__ = (
        "address", "caller", "connection", "link", "name", "protocol", "session", "token", "until", "user",
    )

    def __init__(
        self, connection: int, link: ByteLink, caller: Caller, until: float, address: str, user: str,
        session: TlsSession | None,
    ) -> None:
        self.connection: Final = connection
        self.link: Final[ByteLink] = link
        self.protocol: Final = Connection(Role.NODE)
        self.caller: Final = caller
        self.until: Final = until
        """The time when the greeting must be complete."""
        self.address: Final = address
        """The address and the user under which the connection is counted; empty if it is not."""
        self.user = user
        self.session: Final = session
        """Its end of the TLS connection; None without TLS."""
        self.name = ""
        """What the client calls itself."""
        self.token = ""
        """The id of the token that it has shown."""


@uninterrupted
class ClientServer:
    """All client connections of a node."""

    def __init__(
        self, engine: Inbox, *, node: NodeId, boot_id: bytes, clients_max: int, wake: Callable[[], None],
        handshake_s: float = HANDSHAKE_S, unread_s: float = UNREAD_S, transfer: Transfer = SYSTEM,
        poller: Poller | None = None, capabilities: Capabilities = CAPABILITIES,
        credentials: Credentials | None = None, per_address_max: int | None = None,
        per_user_max: int | None = None, audit: Audit = _NO_AUDIT,
        authenticator: Authenticator | None = None, refusal: Callable[[Hello], str] | None = None,
    ) -> None:
        """``wake`` tells the engine's driver that there is something in the inbox. ``transfer`` reads and
        writes accepted connections, and ``poller`` polls them after the handshake. ``capabilities`` has the
        protocol versions and features that the node offers. With ``credentials``, clients need TLS.
        ``per_address_max`` and ``per_user_max`` limit the connections from an address, and those with a
        user's certificate; None: only ``clients_max`` does. ``authenticator`` checks tokens; without one,
        they are ignored. ``refusal`` says why a client is not served for now, or is empty."""
        self._engine: Final = engine
        self._node: Final = node
        self._boot_id: Final = boot_id
        self._clients_max: Final = clients_max
        self._wake: Final = wake
        self._handshake_s: Final = handshake_s
        self._unread_s: Final = unread_s
        self._transfer: Final = transfer
        self._poller: Final = poller
        self._capabilities: Final = capabilities
        self._credentials: Final = credentials
        self._audit: Final = audit
        self._authenticator: Final = authenticator
        self._refusal: Final = refusal
        self._news: Final = ClusterNews(engine.propose, wake)
        self._addresses: Final = ConnectionLimit(per_address_max)
        self._users: Final = ConnectionLimit(per_user_max)
        self._securing = 0
        """Connections in their TLS handshake."""
        self._clients: Final[dict[int, _Client]] = {}
        """Connections after their handshake, until the node ends them."""
        self._open: Final[dict[int, _Client]] = {}
        """All connections that are not closed."""
        self._greeting: Final[dict[int, _Client]] = {}
        """Connections in their handshake."""
        self._greeting_timer = trio.CancelScope()
        """Ends when the first of them may be late."""
        self._next = 0
        self._last_welcome: tuple[Welcome | None, bytes] = None, b""
        """The last greeting and its frame: most clients get the same."""
        self.refused: Final = RefusedClients()
        self._nursery: trio.Nursery | None = None

    @property
    def connections(self) -> int:
        """Number of open connections, including those in their handshake."""
        return len(self._open) + self._securing

    @property
    def clients_max(self) -> int:
        """How many connections there may be."""
        return self._clients_max

    def name_of(self, connection: int) -> str:
        """What a client calls itself; empty if its connection is closed."""
        client = self._clients.get(connection)
        return "" if client is None else client.name

    # --- For the engine's driver: never blocks ------------------------------------------------------

    def send(self, connection: int, frames: Sequence[bytes]) -> None:
        """Sends whole frames. Drops them if the connection is closed or REFUSED was sent: requests from
        before the client's mistake may be answered after it."""
        client = self._clients.get(connection)
        if client is not None:
            try:
                sent = client.protocol.sending_all(frames)
                if sent:
                    client.link.send(sent)
            except Exception as error:
                self._fail(client, error)

    def finish(self, connection: int) -> None:
        """Closes a connection. Earlier frames are still delivered, unless the client does not read them."""
        client = self._clients.pop(connection, None)
        if client is not None:
            with Contained(_WHAT, partial(self._close, client)):
                if client.link.queued_bytes:
                    client.link.close()
                else:
                    client.link.finish()

    def drop_revoked(self) -> None:
        """Closes the connections whose certificates were revoked meanwhile."""
        for client in list(self._open.values()):
            if client.session is not None and client.session.is_revoked:
                self._deny(client, REVOKED)

    # --- Tasks --------------------------------------------------------------------------------------

    async def run(
        self, listeners: Sequence[trio.abc.Listener[Any]], *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Serves until cancelled, then sends GOODBYE to every client and closes ``listeners``. There may be
        none: :meth:`connect` works without them, once ``task_status`` is started."""
        plain_poller = self._poller if self._credentials is None else None
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            task_status.started()
            try:
                for listener in listeners:
                    nursery.start_soon(accept_all, listener, plain_poller, self._accept)
                if self._authenticator is not None:
                    nursery.start_soon(self._end_expired, self._authenticator)
                await self._end_silent()
            finally:
                self._nursery = None
                for client in list(self._open.values()):
                    self._close(client)

    async def _end_silent(self) -> NoReturn:
        """Ends connections whose greeting is late."""
        while True:
            first = min((client.until for client in self._greeting.values()), default=math.inf)
            self._greeting_timer = trio.CancelScope(deadline=first)
            with self._greeting_timer:
                await trio.sleep_forever()
            now = trio.current_time()
            for client in [client for client in self._greeting.values() if client.until <= now]:
                with Contained(_WHAT, partial(self._close, client)):
                    self._refuse_protocol(
                        client, ProtocolError(f"the client sent no HELLO within {self._handshake_s:g} s")
                    )

    async def _end_expired(self, authenticator: Authenticator) -> NoReturn:
        """Ends the connections of tokens that have expired meanwhile."""
        while True:
            await trio.sleep(EXPIRY_S)
            if authenticator.access().expires:
                for client in list(self._open.values()):
                    if client.token and authenticator.has_expired(client.token):
                        self._deny(client, f"the token {TOKEN_ENDED}")

    def connect(self, caller: Caller = _LOCAL) -> ByteLink:
        """Opens a connection inside this process, without a network, and returns the client's end. Raises
        ConnectionRefusedError if the server is not running. ``caller``: for whom; may do everything by
        default."""
        if self._nursery is None:
            raise ConnectionRefusedError("the node is not running")
        near, far = memory_pair(far_bytes_max=CLIENT_QUEUE_BYTES_MAX)
        self._start(far.close, far.run)
        self._serve(far, caller)
        return near

    def serve(self, connected: socket.socket) -> None:
        """Serves the client at the other end of a socket, and closes the socket in the end. The socket may be
        one of a pair, whose other end belongs to another thread. Raises ConnectionRefusedError if the server
        is not running."""
        if self._nursery is None:
            connected.close()
            raise ConnectionRefusedError("the node is not running")
        stream = trio.SocketStream(trio.socket.from_stdlib_socket(connected))
        limit_silence(stream)
        self._serve(self._link(stream, self._transfer))

    def _link(self, stream: Any, transfer: Transfer) -> SocketLink:
        link = SocketLink(
            stream, transfer, queue_bytes_max=CLIENT_QUEUE_BYTES_MAX, poller=self._poller,
            start=lambda run: self._start(link.close, run),
        )
        return link

    def _accept(self, stream: Any, host: str) -> None:
        if self._nursery is None:  # The node stops.
            stream.socket.close()
            return
        address = counted_host(host)
        if not self._addresses.take(address):
            text = f"{address} already has {self._addresses.most} connections to this node"
            self._audit.note(Caller(host), "connect", "", Outcome.REFUSED, text)
            link = self._link(stream, self._transfer)
            self._refuse(link, text, tell=self._credentials is None)
        elif self._credentials is None:
            self._serve(self._link(stream, self._transfer), Caller(host), address=address)
        elif self.connections >= self._clients_max:
            self._addresses.release(address)
            self._refuse(self._link(stream, self._transfer), self._too_many(), tell=False)
        else:
            self._securing += 1
            self._start(stream.socket.close, self._secure, stream, host, address, self._credentials)

    async def _secure(self, stream: Any, host: str, address: str, credentials: Credentials) -> None:
        """Shakes hands over TLS, and serves the client. ``address`` is what the connection is counted under.
        """
        until = trio.current_time() + self._handshake_s
        try:
            transfer = await accept_secured(
                stream, self._transfer, credentials, self._handshake_s,
                refused=_encode_refusal, accepts_tokens=True,
            )
        except BaseException as error:
            self._addresses.release(address)
            if not isinstance(error, OSError):
                raise
            reason = plain_reason(error)
            self._audit.note(Caller(host), "connect", "", Outcome.REFUSED, reason)
            self.refused.note_failed(host, reason)
            return
        finally:
            self._securing -= 1
        if self._nursery is None:  # The node stops.
            self._addresses.release(address)
            stream.socket.close()
            return
        link = self._link(stream, transfer)
        if not isinstance(transfer, TlsTransfer):
            self._serve(link, Caller(host), until, address)
            return
        certificate = transfer.session.certificate
        user = "" if certificate is None else certificate.name
        is_node = certificate is not None and certificate.is_for_servers
        caller = Caller(host, user, is_trusted=is_node, needs_token=certificate is None)
        if self._users.take(user):
            self._serve(link, caller, until, address, user, transfer.session)
            return
        self._addresses.release(address)
        text = self._too_many_of(user)
        self._audit.note(Caller(host, user), "connect", "", Outcome.REFUSED, text)
        self._refuse(link, text)

    # --- One connection ---------------------------------------------------------------------------------

    def _serve(
        self, link: ByteLink, caller: Caller = _LOCAL, until: float = math.inf, address: str = "",
        user: str = "", session: TlsSession | None = None,
    ) -> None:
        """Serves a client until the connection ends. See :class:`_Client` for the arguments."""
        until = min(until, trio.current_time() + self._handshake_s)
        client = _Client(self._next, link, caller, until, address, user, session)
        if len(self._open) >= self._clients_max:
            self._release(client)
            self._refuse(link, self._too_many())
            return
        self._next += 1
        self._open[client.connection] = self._greeting[client.connection] = client
        if until < self._greeting_timer.deadline:
            self._greeting_timer.deadline = until
        self._receive(client)

    def _release(self, client: _Client) -> None:
        self._addresses.release(client.address)
        self._users.release(client.user)

    def _receive(self, client: _Client) -> None:
        """Handles what arrives from now on."""
        take, ended = partial(self._take, client), partial(self._ended, client)
        if client.link.is_lost:
            self._close(client)
        elif not client.link.watch(take, ended):
            self._start(partial(self._close, client), self._wait, client.link, take, ended)

    async def _wait(
        self, link: ByteLink, take: Callable[[bytes], bool], ended: Callable[[BaseException | None], object]
    ) -> None:
        """Does the same in a task, for links that cannot be watched."""
        try:
            await link.receive_into(take)
        except LinkLost as lost:
            ended(lost)

    def _ended(self, client: _Client, error: BaseException | None) -> None:
        """Nothing more is received for now. ``error``: None if :meth:`_take` wanted that; it has seen to the
        rest."""
        if isinstance(error, LinkLost):
            self._close(client)
        elif error is not None:
            self._fail(client, error)

    def _fail(self, client: _Client, error: BaseException) -> None:
        """Closes a connection for which something unexpected has failed."""
        with Contained(_WHAT, partial(self._close, client)):
            raise error

    def _close(self, client: _Client) -> None:
        """Ends a connection. May be called again."""
        connection, link = client.connection, client.link
        if self._open.pop(connection, None) is None:
            return
        self._greeting.pop(connection, None)
        is_served = self._clients.pop(connection, None) is not None
        if is_served and client.protocol.is_open and not link.is_lost:
            link.send(client.protocol.sending(_GOODBYE))
        self._engine.client_closed(connection)
        self._wake()
        link.close()
        self._release(client)

    def _take(self, client: _Client, data: bytes, checked: Hello | None = None) -> bool:
        """Handles received data, after a greeting whose token was checked meanwhile. Returns False if nothing
        more shall be received for now."""
        link, protocol, authenticator = client.link, client.protocol, self._authenticator
        try:
            if checked is not None:
                self._greet(client, checked)
            for kind, payload in protocol.receive(data):
                if kind != FrameKind.HELLO:
                    self._engine.client_frame(client.connection, kind, payload)
                    continue
                hello = decode_hello(payload)
                if authenticator is not None and self._must_check(authenticator, client, hello.token):
                    self._start(partial(self._close, client), self._check, authenticator, client, hello)
                    return False
                self._greet(client, hello)
        except ProtocolError as error:
            self._refuse_protocol(client, error)
            return False
        except _Denied as refusal:
            self._deny(client, str(refusal))
            return False
        except _TooMany as refusal:
            self._audit.note(client.caller, "connect", "", Outcome.REFUSED, str(refusal))
            self._refuse(link, str(refusal))
            self._close(client)
            return False
        except _NotServing as refusal:
            link.send(protocol.sending(encode_refused("unavailable", str(refusal))))
            self._close(client)
            return False
        self._wake()
        if link.queued_bytes > UNREAD_BYTES_MAX:
            self._start(partial(self._close, client), self._drain, client)
            return False
        return True

    def _deny(self, client: _Client, reason: str) -> None:
        """Ends the connection of a client that has not shown whose it is, or cannot show it any more."""
        self._audit.note(client.caller, "connect", "", Outcome.REFUSED, reason)
        self.refused.note_failed(client.caller.address, reason, client.caller.user)
        client.link.send(client.protocol.sending(encode_refused(DENIED, reason)))
        self._close(client)

    def _start(
        self, end: Callable[[], object], work: Callable[..., Awaitable[None]], *arguments: object
    ) -> None:
        """Starts a task for one connection, which ``end`` closes if the task fails."""
        if self._nursery is not None:  # Else the node stops.
            self._nursery.start_soon(self._run, end, work, arguments)

    async def _run(
        self, end: Callable[[], object], work: Callable[..., Awaitable[None]], arguments: Sequence[object]
    ) -> None:
        with Contained(_WHAT, end):
            await work(*arguments)

    def _must_check(self, authenticator: Authenticator, client: _Client, token: str) -> bool:
        """Whether a greeting needs more than a look: a new token, or the node's first news of the cluster."""
        if token and not token.startswith(ON_BEHALF) and authenticator.recall(token) is None:
            return True
        # Without users there is nothing to miss: an operator can look at a node that has no leader.
        has_users = bool(authenticator.access().users)
        is_own = client.caller is _LOCAL
        return has_users and not (self._news.have_come or is_own or self._engine.shard_map is None)

    async def _check(self, authenticator: Authenticator, client: _Client, hello: Hello) -> None:
        """Checks the token of a greeting, and goes on with the connection."""
        is_known = self._news.have_come and (not hello.token or authenticator.knows(hello.token))
        engine = self._engine
        if not is_known and engine.shard_map is not None and not await self._news.catch_up(engine.timing):
            if client.connection in self._open:
                client.link.send(client.protocol.sending(encode_refused("unavailable", NO_NEWS)))
                self._close(client)
            return
        if authenticator.knows(hello.token):
            await authenticator.check(hello.token, client.caller.address)
        if client.connection in self._open and self._take(client, b"", hello):
            self._receive(client)

    async def _drain(self, client: _Client) -> None:
        """Waits until a client has read its answers, and goes on with the connection. Closes it if the client
        reads none."""
        link = client.link
        while unread := link.queued_bytes:
            with trio.move_on_after(self._unread_s):
                await link.drained()
            if link.queued_bytes >= unread:
                text = f"the client has read none of {unread} bytes for {self._unread_s:g} s"
                log.warning("client connection closed", reason=text)
                self._close(client)
        if client.connection in self._open:
            self._receive(client)

    def _refuse_protocol(self, client: _Client, error: ProtocolError) -> None:
        self.refused.note_failed(client.caller.address, str(error), client.caller.user)
        code = "version" if isinstance(error, NoCommonVersion) else "protocol"
        client.link.send(encode_refused(code, str(error)))
        self._close(client)

    def _greet(self, client: _Client, hello: Hello) -> None:
        """Answers a greeting whose token was checked, if it has one."""
        caller, shard_map = client.caller, self._engine.shard_map
        if shard_map is None:  # Nor does the node know any tokens.
            raise _NotServing("the cluster has not formed yet")
        if self._authenticator is not None:
            caller = self._identified(self._authenticator, caller, hello.token)
            client.token = caller.token
            if client.address and caller.user != client.user:  # The token's user counts.
                if not self._users.take(caller.user):
                    raise _TooMany(self._too_many_of(caller.user))
                self._users.release(client.user)
                client.user = caller.user
        elif caller.needs_token:
            raise _Denied(NO_TOKEN)
        if self._refusal is not None and (reason := self._refusal(hello)):
            raise _NotServing(reason)
        self._welcome(client, hello, shard_map)
        self._engine.client_opened(client.connection, caller)
        del self._greeting[client.connection]
        if client.session is not None:
            client.session.trust()

    def _identified(self, authenticator: Authenticator, caller: Caller, text: str) -> Caller:
        """The caller with the user of the token. Raises :class:`_Denied` if there is no such user, and access
        control is on or the client has no certificate either."""
        if text.startswith(ON_BEHALF):
            caller, text = narrowed(caller, text), ""
        if caller.token:  # Another port has checked the secret. The engine checks that it is not revoked.
            if authenticator.has_expired(caller.token):
                raise _Denied(f"the token {TOKEN_ENDED}")
            return caller
        access, token = authenticator.access(), authenticator.recall(text) if text else None
        if token is not None:
            return caller._replace(user=token.user, token=token.id, is_trusted=False)
        if text:
            reason = (
                "the token is not valid: it has expired or was revoked, is cut off, or belongs to another "
                "cluster; `quorate token create` makes a new one"
            )
            if access.is_on or caller.needs_token:
                raise _Denied(reason)
            log.warning("client served although access control would refuse it", host=caller.address,
                        reason=reason)
        if caller.needs_token:
            raise _Denied(NO_TOKEN)
        if access.is_on and not caller.is_trusted and access.grants_of(caller.user) is None:
            raise _Denied(no_user(caller.user))
        return caller

    def _welcome(self, client: _Client, hello: Hello, shard_map: ShardMap) -> None:
        protocol = client.protocol
        protocol.negotiated = negotiate(hello.capabilities, self._capabilities)
        welcome = Welcome(
            protocol.negotiated.version, shard_map.cluster_id, self._node, self._boot_id, shard_map.version,
            self._capabilities if hello.has_range else None,
        )
        if self._last_welcome[0] != welcome:
            self._last_welcome = welcome, encode_welcome(welcome)
        client.link.send(protocol.sending(self._last_welcome[1]))
        client.name = hello.name
        self._clients[client.connection] = client

    def _too_many(self) -> str:
        return f"the node already has {self._clients_max} clients"

    def _too_many_of(self, user: str) -> str:
        return f"{user!r} already has {self._users.most} connections to this node"

    def _refuse(self, link: ByteLink, text: str, *, tell: bool = True) -> None:
        """Refuses a connection since there are too many. Before a TLS handshake the client is not told: that
        would cost as much as serving it."""
        self.refused.note_crowded(text)
        if tell:
            link.send(encode_refused("overloaded", text))
        link.close()


def _encode_refusal(reason: str) -> bytes:
    """The frame for a client that is refused after its TLS handshake, or for want of one."""
    return encode_refused(DENIED if reason == REVOKED else "protocol", reason)


class _Denied(Exception):
    """The client has not shown that it belongs to a user."""


class _TooMany(Exception):
    """The user has as many connections as it may."""


class _NotServing(Exception):
    """The node cannot serve clients yet."""

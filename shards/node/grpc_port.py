"""Serves ``quorate.v1`` at the node's address ``--grpc``. Other nodes do not load this.

Each session is a client inside this process with its caller's rights, so the engine checks rights and quotas
as for everybody. A node forwards calls, but no watches. So for groups without a replica here, that client
also connects to other nodes, as its caller.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import Any, Final, NamedTuple

import trio

from quorate.primitives.errors import Unavailable
from quorate.primitives.wire.ids import SYSTEM_GROUP
from quorate.router.client.client import Client, attach
from quorate.router.client.trio_driver import dial_tcp
from quorate.router.links.link import ByteLink
from quorate.router.links.network import Poller
from quorate.router.tls.certificates import Credentials
from quorate.router.tokens import TokenSource
from quorate.shards.access.audit import Audit, Caller, Outcome
from quorate.shards.access.control import NO_TOKEN, TOKEN_ENDED, no_user
from quorate.shards.api.dialect import dialect
from quorate.shards.api.errors import Unauthenticated, described, failure
from quorate.shards.api.service import SESSIONS_MAX, Service
from quorate.shards.engine.engine import Engine
from quorate.shards.monitoring.measured import GrpcCounts
from quorate.shards.process.authenticator import Authenticator
from quorate.shards.process.connection_limits import ClientLimits
from quorate.shards.process.on_behalf import on_behalf_of
from quorate.shards.serving.calls import Peer
from quorate.shards.serving.methods import Exchange
from quorate.shards.serving.port import Port

CHECK_S: Final = 1.0
"""How often the node looks whether the caller of a session is still the same."""


class _Login(NamedTuple):
    caller: Caller
    token: str
    """What its client shows to other nodes."""


class GrpcPort:
    """The port, and the service's ``Place``."""

    def __init__(
        self, engine: Engine, address: str, ready: trio.Event, connect: Callable[[Caller], ByteLink],
        authenticator: Authenticator, poller: Poller, credentials: Credentials | None, audit: Audit,
        limits: ClientLimits,
    ) -> None:
        """``connect`` opens a connection to this node, which has ``address`` for its own clients."""
        self._engine: Final = engine
        self._address: Final = address
        self._ready: Final = ready
        self._connect: Final = connect
        self._authenticator: Final = authenticator
        self._credentials: Final = credentials
        self._audit: Final = audit
        self._strangers = 0
        # A session has up to two connections to the node's own port, which must keep room for others.
        self._service: Final = Service(self, max(1, min(SESSIONS_MAX, limits.all // 3)))
        self.port: Final = Port(
            dialect(self._doubt), self._service.unary,
            {path: partial(self._stream, path) for path in self._service.streaming},
            credentials=credentials, poller=poller, connections_max=limits.all,
            per_address_max=limits.per_address, per_user_max=limits.per_user,
        )

    async def run(self, listeners: Sequence[trio.abc.Listener[Any]]) -> None:
        """Serves until cancelled. Closes ``listeners``."""
        async with trio.open_nursery() as nursery:
            await nursery.start(self._service.run)
            await self.port.run(listeners)

    def counts(self) -> GrpcCounts:
        """For the metrics."""
        port = self.port
        return GrpcCounts(
            port.connections, port.connections_max, port.refused.crowded, port.refused.failed,
            self._strangers, len(self._service.sessions),
        )

    def trouble(self) -> str:
        """Why programs should go to another node. Only group 0 counts: the loss of another group's majority
        looks the same from every node."""
        if self._engine.leaderships.is_stopping:
            return "the node is about to stop"
        system = self._engine.groups.get(SYSTEM_GROUP)
        if system is None or not self._ready.is_set():
            return "the node is not ready yet"
        return "" if system.replica.has_leader else "the node has no contact with a majority of the cluster"

    # --- Callers --------------------------------------------------------------------------------------

    def _known(self, peer: Peer) -> Caller | str:
        """Who calls, or why that is not known. A token counts once it has been checked."""
        caller, access = peer.caller, self._authenticator.access()
        token = self._authenticator.recall(peer.token) if peer.token else None
        if token is not None:
            return caller._replace(user=token.user, token=token.id, is_trusted=False)
        if not (access.is_on or caller.needs_token):
            return caller
        if peer.token:
            return f"the token is wrong, or {TOKEN_ENDED}"
        if caller.needs_token:
            return NO_TOKEN
        return caller if caller.is_trusted or caller.user in access.users else no_user(caller.user)

    def _doubt(self, peer: Peer) -> str:
        found = self._known(peer)
        return found if isinstance(found, str) and not self._authenticator.is_slow(peer.token) else ""

    async def identify(self, peer: Peer) -> _Login:
        """Raises Unauthenticated, or Unavailable if the node may not know the present users."""
        found = self._known(peer)
        if isinstance(found, str) or (not found.token and self._authenticator.knows(peer.token)):
            await self._authenticator.check(peer.token, peer.caller.address)
            found = self._known(peer)
        if isinstance(found, str):
            if trouble := self.trouble():
                raise Unavailable(trouble)
            self._strangers += 1
            self._audit.note(peer.caller, "connect", "", Outcome.REFUSED, found)
            raise Unauthenticated(found)
        if self._credentials is None or found.is_trusted:
            return _Login(found, peer.token if found.token else "")
        return _Login(found, on_behalf_of(found))

    async def _stream(self, path: bytes, exchange: Exchange) -> None:
        """A stream ends when its caller's token or user does. That releases nothing."""
        async with trio.open_nursery() as nursery:
            if path.startswith(b"/quorate."):
                nursery.start_soon(self._follow_login, exchange.peer)
            await self._service.streaming[path](exchange)
            nursery.cancel_scope.cancel()

    async def _follow_login(self, peer: Peer) -> None:
        try:
            while True:
                await trio.sleep(CHECK_S)
                await self.identify(peer)
        except (Unauthenticated, Unavailable) as error:
            raise failure(described(error)) from None

    # --- Their clients --------------------------------------------------------------------------------

    def connect(
        self, caller: _Login, timeout_s: float, namespace: str | None, name: str | None
    ) -> AbstractAsyncContextManager[Client]:
        """A client with the rights of that caller."""
        who, token = caller
        return attach(
            [self._address], partial(self._dial, who), session_timeout=timeout_s, namespace=namespace or "",
            name=name or f"gRPC client at {who.address}",
            # So calls outwait the end of a session whose token is revoked. The program may have a new one.
            identity="the gRPC call",
            # It is a real token only if the node has no TLS, so that it has come in plain text, too.
            token=TokenSource(token, has_tls=False, allows_plaintext=True) if token else None,
        )

    async def _dial(self, caller: Caller, address: str) -> ByteLink:
        await trio.lowlevel.checkpoint()
        if address == self._address:
            return self._connect(caller)
        shard_map, own = self._engine.shard_map, self._engine.node
        if shard_map is None or all(
            group == SYSTEM_GROUP or any(node == own for _, node in info.replicas)
            for group, info in shard_map.groups.items()
        ):
            raise ConnectionRefusedError("other nodes are reached through this one")
        return await dial_tcp(address, self._credentials)

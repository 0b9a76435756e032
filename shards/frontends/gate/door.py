"""Limits the number of connections at one port, and the resources that unauthenticated connections can use.

The door never lets unauthenticated connections keep a user out. If it needs room, it closes the oldest
unauthenticated connection. A real user's connection is authenticated within a few round trips, so it is
unlikely to become the oldest.

A *spare* connection is one that its client can do without. Spare connections do not keep a user out either,
because the door closes them well before any limit is reached.

For spare connections, the door compares the number of all its connections with the lowest of its limits: in
all, for an address, and for a user. Above half of that limit it refuses them. From three quarters on, each
new connection closes a spare one. With PostgreSQL, an eighth of the limit for all counts, since a standby has
less room.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from typing import Any, Final, NamedTuple, NoReturn

import trio

from quorate.router.addresses import connection_count_key
from quorate.router.interrupts import uninterrupted
from quorate.router.links.dialing import format_os_error
from quorate.router.links.link import SocketLink
from quorate.router.links.network import Poller, Transfer
from quorate.router.links.tlslink import accept_secured
from quorate.router.tls.certificates import REVOKED
from quorate.router.tls.x509 import Certificate
from quorate.shards.engine.access.audit import Caller
from quorate.shards.engine.access.standing import Cause, Denial
from quorate.shards.frontends.gate.accepting import accept_all
from quorate.shards.frontends.gate.connection_limits import (
    GREETING_S,
    LINGERING_MAX,
    UNAUTHENTICATED_BYTES_MAX,
    UNAUTHENTICATED_MAX,
    ClientLimits,
    ConnectionLimit,
)
from quorate.shards.frontends.gate.gate import Denied, Gate, Pass
from quorate.shards.frontends.gate.refused_clients import RefusedClients
from quorate.shards.frontends.gate.relayed import read_relayed_caller
from quorate.shards.runtime.process.faults import ErrorBoundary
from quorate.shards.runtime.process.listeners import Listeners

_REVOKED: Final = Denial(Cause.CERTIFICATE, REVOKED)
_DISPLACED: Final = Denial(
    Cause.CROWDED, "the port has too many unauthenticated connections, and closes the oldest"
)
_NO_SPARES: Final = Denial(Cause.CROWDED, "the port has no room for spare connections")
_CHECKS_PER_TIMEOUT: Final = 5
"""How many times per greeting timeout the door checks for connections that have exceeded it."""


class Visit:
    """The state that a port's ``Door`` keeps for one connection, from its arrival until it closes."""

    __slots__ = (
        "address",
        "certificate",
        "end",
        "has_called",
        "is_greeted",
        "share_owners",
        "shown",
        "since_s",
        "user",
        "wait",
    )

    def __init__(self, peer_identity: Caller, end: Callable[[Denial], object]) -> None:
        self.shown = peer_identity
        """The caller as identified by the connection alone, without a token: its address and certificate."""
        self.end = end
        """A function that closes the connection, given the reason. Each port replaces this function with its
        own, which also reports the reason in the port's protocol."""
        self.certificate: Certificate | None = None
        self.address = self.user = ""
        """The address and the user under which this connection is counted for the connection limits. Each is
        empty if the connection is not counted that way."""
        self.share_owners = "", ""
        """The (address, user) under which this connection is counted for the share limits. These limit the
        fraction of the port's connections that one address or user may have."""
        self.since_s = trio.current_time()
        self.is_greeted = False
        """Whether the client has sent the first message of the port's protocol. If that takes too long, the
        door closes the connection."""
        self.has_called = False
        self.wait: trio.CancelScope | None = None
        """The cancel scope around the wait for authentication. Closing the connection cancels it, so that no
        task is left behind."""


class Entrance(NamedTuple):
    """The callbacks and settings with which a ``Door`` hands new connections to its port."""

    serve: Callable[[Any, Transfer, Visit], object]
    """Starts serving a connection after its TLS handshake. It gets the stream, the ``Transfer`` that reads
    and writes it, and the visit."""
    refusal: Callable[[Denial], bytes]
    """Encodes the reply to a client that the port does not serve at all."""
    transfer: Transfer
    poller: Poller | None
    may_use_tls_1_2: bool = False


@uninterrupted
class Door:
    """Accepts the connections of one port, enforces the limits on them, and evicts unauthenticated
    connections to make room."""

    def __init__(self, gate: Gate, name: str, limits: ClientLimits, greeting_s: float = GREETING_S) -> None:
        """``name`` describes the port in error messages, for example "this node"."""
        self.gate: Final = gate
        self.limits: Final = limits
        self.greeting_s: Final = greeting_s
        self.refused: Final = RefusedClients()
        self._name: Final = name
        self._addresses: Final = ConnectionLimit(limits.per_address)
        self._users: Final = ConnectionLimit(limits.per_user)
        self._address_shares: Final = ConnectionLimit(limits.share(limits.per_address))
        self._user_shares: Final = ConnectionLimit(limits.share(limits.per_user))
        """Limits each user's share of the port's connections. ``_address_shares`` does the same for each
        address. Unlike ``_addresses`` and ``_users``, these two count every admitted connection, including
        in-process clients. So a caller cannot fill this port by also connecting through another port."""
        self._visits: Final[dict[Visit, None]] = {}
        self._unauthenticated: Final[OrderedDict[Visit, None]] = OrderedDict()
        """The connections whose callers are not authenticated, oldest first."""
        # A standby that relays connections has a lower connection limit than this process, and does not know
        # which connections are unauthenticated. So this door must close unauthenticated connections before
        # the standby is full.
        share = max(LINGERING_MAX, limits.all // 8) if gate.relay_key else UNAUTHENTICATED_MAX
        self._unauthenticated_max: Final = min(share, UNAUTHENTICATED_MAX)
        self._spares: Final[dict[Visit, None]] = {}
        total_limit = limits.all // 8 if gate.relay_key else limits.all
        self._lowest_limit: Final = min(
            total_limit, limits.per_address or total_limit, limits.per_user or total_limit
        )
        self._buffered: Final[OrderedDict[Visit, int]] = OrderedDict()
        """The bytes that the port buffers for each unauthenticated connection. Connections with none are left
        out."""
        self._buffered_bytes = 0
        self._timer: Final = trio.lowlevel.ParkingLot()
        gate.revocation_callbacks.append(self._drop_revoked)

    @property
    def connections(self) -> int:
        """The number of open connections, including those in their handshake."""
        return len(self._visits)

    # --- The steps of a visit -------------------------------------------------------------------------

    def enter(self, peer_identity: Caller, end: Callable[[Denial], object]) -> Visit:
        """Counts a new connection. Raises :class:`Denied` if there is no room."""
        if self._spares and len(self._visits) >= self._lowest_limit * 3 // 4:
            spare, _ = self._spares.popitem()
            self.leave(spare)
            with ErrorBoundary(f"closing a connection to {self._name}"):
                spare.end(_NO_SPARES)
        if len(self._visits) >= self.limits.all and not self._make_room():
            denial = Denial(Cause.CROWDED, f"{self._name} already has {self.limits.all} clients")
            self.refused.note_over_limit(denial.text)
            raise Denied(denial)
        visit = Visit(peer_identity, end)
        self._visits[visit] = None
        self.mark_unauthenticated(visit)
        return visit

    def count_address(self, visit: Visit) -> None:
        """Counts the connection toward its address's limit. :meth:`admit` applies the per-user limit only to
        connections that were counted here. Clients inside the process skip this, since their callers are
        counted at another port. Raises :class:`Denied`."""
        address = connection_count_key(visit.shown.address)
        while not self._addresses.take(address):
            if not self._make_room(address):
                raise self._refuse_over_limit(visit.shown, address, self._addresses)
        visit.address = address

    def record_certificate(self, visit: Visit, certificate: Certificate | None) -> str | None:
        """Records that the connection uses TLS, and the certificate that its client presented, if any.
        Returns why the connection must be refused, or None if it is accepted."""
        visit.certificate, visit.shown = certificate, visit.shown._replace(uses_tls=True)
        if certificate is None:
            visit.shown = visit.shown._replace(needs_token=True)
        else:
            is_trusted, credentials = certificate.is_for_servers, self.gate.credentials
            # Nodes may share one certificate that is named after their application, as may the application's
            # user.
            has_own_name = credentials is not None and certificate.name == credentials.node_name
            visit.shown = visit.shown._replace(
                user=certificate.name, is_trusted=is_trusted, may_be_client=is_trusted and not has_own_name
            )
        return REVOKED if self._is_revoked(visit) else None

    async def decide(
        self, visit: Visit, peer_identity: Caller, token: str, *, needs_news: bool = True
    ) -> Caller | Denial | None:
        """Authenticates the connection's caller with :meth:`Gate.decide`, and returns the caller or a denial.
        Returns None as soon as the connection is closed."""
        if visit in self._visits:
            with trio.CancelScope() as visit.wait:
                verdict = await self.gate.decide(peer_identity, token, needs_news=needs_news)
                if visit in self._visits:
                    return verdict
        return None

    def admit(
        self, visit: Visit, caller: Caller, on_revoked: Callable[[Denial], object], *, needs_news: bool = True
    ) -> None:
        """Marks the connection as authenticated for ``caller``, whom the gate has identified. If the caller
        later loses access, the connection becomes unauthenticated again, and ``on_revoked`` is called. Raises
        :class:`Denied`."""
        if visit not in self._visits:
            raise Denied(_DISPLACED)
        if visit.address and caller.user != visit.user:
            if not self._users.take(caller.user):
                raise self._refuse_over_limit(caller, repr(caller.user), self._users)
            self._users.release(visit.user)
            visit.user = caller.user
        self._take_shares(visit, caller)
        self.gate.issue(visit, Pass(caller, None, partial(self._on_revoked, visit, on_revoked), needs_news))
        self.set_buffered_bytes(visit, 0)
        self._unauthenticated.pop(visit, None)

    def mark_spare(self, visit: Visit) -> None:
        """Marks an admitted connection as spare, which means that its client can do without it. Raises
        :class:`Denied` if the port is more than half full. That is well before the door starts closing spare
        connections, so new spare connections do not displace older ones."""
        if len(self._visits) > self._lowest_limit // 2:
            raise Denied(_NO_SPARES)
        self._spares[visit] = None

    def _take_shares(self, visit: Visit, caller: Caller) -> None:
        self._release_shares(visit)
        address = connection_count_key(caller.address)
        if not self._address_shares.take(address):
            raise self._refuse_over_limit(caller, address, self._address_shares)
        visit.share_owners = address, ""
        if not self._user_shares.take(caller.user):
            raise self._refuse_over_limit(caller, repr(caller.user), self._user_shares)
        visit.share_owners = address, caller.user

    def _release_shares(self, visit: Visit) -> None:
        self._address_shares.release(visit.share_owners[0])
        self._user_shares.release(visit.share_owners[1])
        visit.share_owners = "", ""

    def mark_unauthenticated(self, visit: Visit) -> None:
        """Marks a connection as unauthenticated, and puts it last in the order of eviction."""
        if visit not in self._visits:
            return
        self.gate.release(visit)
        self._users.release(visit.user)
        self._release_shares(visit)
        visit.user, visit.since_s = "", trio.current_time()
        self._unauthenticated[visit] = None
        self._unauthenticated.move_to_end(visit)
        if len(self._unauthenticated) > self._unauthenticated_max:
            self._make_room()
        self._timer.unpark()

    def set_buffered_bytes(self, visit: Visit, size: int) -> None:
        """Records that the port now buffers ``size`` bytes for an unauthenticated connection. If the total is
        over the limit, closes unauthenticated connections, possibly this one."""
        if visit not in self._unauthenticated:
            return
        self._buffered_bytes += size - self._buffered.get(visit, 0)
        if size:
            self._buffered[visit] = size
        else:
            self._buffered.pop(visit, None)
        # Such a large buffer means that the connection's token has lapsed. Close this connection, since
        # closing others would not help.
        if size > UNAUTHENTICATED_BYTES_MAX // 2:
            self.end(visit, _DISPLACED)
        while self._buffered_bytes > UNAUTHENTICATED_BYTES_MAX:
            self.end(next(iter(self._buffered)), _DISPLACED)

    def leave(self, visit: Visit) -> None:
        """Stops counting a connection that has closed. Calling it again has no effect."""
        if visit in self._visits:
            del self._visits[visit]
            self._spares.pop(visit, None)
            self._unauthenticated.pop(visit, None)
            self._buffered_bytes -= self._buffered.pop(visit, 0)
            self._addresses.release(visit.address)
            self._users.release(visit.user)
            self._release_shares(visit)
            self.gate.release(visit)
            if visit.wait is not None:
                visit.wait.cancel()

    # --- Refusals -------------------------------------------------------------------------------------

    def refuse(self, visit: Visit, denial: Denial, token: str = "") -> Denied:
        """Records that a connection is refused because of its credentials, and returns the exception to
        raise."""
        if denial.cause != Cause.NO_NEWS:
            self.refused.note_failed(visit.shown.address, denial.text, visit.shown.user)
        return self.gate.refuse(visit.shown, denial, token=token)

    def end(self, visit: Visit, denial: Denial) -> None:
        """Closes a connection for the reason ``denial``, and records the refusal."""
        if visit not in self._visits:
            return
        self.leave(visit)
        if denial.cause == Cause.CROWDED:
            self.refused.note_over_limit(denial.text)
        elif denial.cause == Cause.LATE:
            self.refused.note_failed(visit.shown.address, denial.text, visit.shown.user)
        else:
            self.refuse(visit, denial)
        with ErrorBoundary(f"closing a connection to {self._name}"):
            visit.end(denial)

    def _refuse_over_limit(self, caller: Caller, owner: str, limit: ConnectionLimit) -> Denied:
        text = f"{owner} already has {limit.most} connections to {self._name}"
        self.refused.note_over_limit(text)
        return self.gate.refuse(caller, Denial(Cause.CROWDED, text))

    def _on_revoked(self, visit: Visit, on_revoked: Callable[[Denial], object], denial: Denial) -> None:
        self.mark_unauthenticated(visit)
        on_revoked(denial)

    def _make_room(self, address: str = "") -> bool:
        """Closes the oldest unauthenticated connection, considering only those from ``address`` if it is
        given. Returns False if there is none."""
        oldest = next((one for one in self._unauthenticated if address in ("", one.address)), None)
        if oldest is not None:
            self.end(oldest, _DISPLACED)
        return oldest is not None

    def _is_revoked(self, visit: Visit) -> bool:
        credentials, certificate = self.gate.credentials, visit.certificate
        return credentials is not None and certificate is not None and credentials.is_revoked(certificate)

    def _drop_revoked(self) -> None:
        for visit in [one for one in self._visits if self._is_revoked(one)]:
            self.end(visit, _REVOKED)

    # --- Tasks ----------------------------------------------------------------------------------------

    async def run(self, listeners: Listeners, entrance: Entrance) -> NoReturn:
        """Accepts connections, and closes those that miss the greeting timeout, until cancelled. Closes
        ``listeners``."""
        is_plain = self.gate.credentials is None and not self.gate.relay_key
        async with trio.open_nursery() as nursery:
            accept = partial(self._accept, entrance, None if is_plain else nursery)
            for listener in listeners:
                nursery.start_soon(accept_all, listener, entrance.poller if is_plain else None, accept)
            while True:
                if not self._unauthenticated:
                    await self._timer.park()
                await trio.sleep(self.greeting_s / _CHECKS_PER_TIMEOUT)
                self._close_overdue()
        raise AssertionError("only a cancellation ends the loop")

    def _close_overdue(self) -> None:
        due_s = trio.current_time() - self.greeting_s
        overdue = [visit for visit in self._unauthenticated if visit.since_s <= due_s]
        late = Denial(Cause.LATE, f"the client sent no greeting within {self.greeting_s:g} s")
        for visit in overdue:
            if not visit.is_greeted:
                self.end(visit, late)
        # Only connections that have made a call are limited here. etcd clients keep a connection to each
        # node, even one that they never call, and would just redial.
        for visit in [one for one in overdue if one.has_called][:-LINGERING_MAX]:
            self.end(visit, _DISPLACED)

    def _accept(self, entrance: Entrance, nursery: trio.Nursery | None, stream: Any, host: str) -> None:
        """Handles a newly accepted connection. ``nursery`` runs its handshake; if it is None, no handshake is
        needed, and the connection is served without a task."""
        if nursery is None:
            visit = self._enter_or_turn_away(entrance, stream, host, lambda denial: stream.socket.close())
            if visit is not None and self._count_or_turn_away(entrance, stream, visit):
                entrance.serve(stream, entrance.transfer, visit)
            return
        scope = trio.CancelScope()
        visit = self._enter_or_turn_away(entrance, stream, host, lambda denial: scope.cancel())
        if visit is not None:
            nursery.start_soon(self._handshake_and_serve, entrance, stream, visit, scope)

    def _enter_or_turn_away(
        self, entrance: Entrance, stream: Any, host: str, end: Callable[[Denial], object]
    ) -> Visit | None:
        try:
            return self.enter(Caller(host), end)
        except Denied as denied:
            self._turn_away(entrance, stream, denied.denial)
            return None

    def _count_or_turn_away(self, entrance: Entrance, stream: Any, visit: Visit) -> bool:
        try:
            self.count_address(visit)
        except Denied as denied:
            self.leave(visit)
            self._turn_away(entrance, stream, denied.denial)
            return False
        return True

    def _turn_away(self, entrance: Entrance, stream: Any, denial: Denial) -> None:
        link = SocketLink(stream, entrance.transfer)
        if self.gate.credentials is None:  # Over TLS, saying why would cost as much as serving the client.
            link.send(entrance.refusal(denial))
        link.close()

    async def _handshake_and_serve(
        self, entrance: Entrance, stream: Any, visit: Visit, scope: trio.CancelScope
    ) -> None:
        is_served = False
        try:
            with ErrorBoundary(f"a connection to {self._name}"), scope:
                transfer = await self._handshake(entrance, stream, visit)
                if transfer is not None and visit in self._visits:
                    entrance.serve(stream, transfer, visit)
                    is_served = True
        finally:
            if not is_served:
                self.leave(visit)
                stream.socket.close()

    async def _handshake(self, entrance: Entrance, stream: Any, visit: Visit) -> Transfer | None:
        """Learns the caller's address and certificate. If a standby relays the connection, this first reads
        the standby's label. If TLS is on, it then performs the TLS handshake. Returns the ``Transfer`` for
        the connection, or None if the connection is refused or lost."""
        credentials, transfer = self.gate.credentials, entrance.transfer
        try:
            if self.gate.relay_key:
                visit.shown = await read_relayed_caller(stream, visit.shown, self.gate.relay_key)
            if visit not in self._visits or not self._count_or_turn_away(entrance, stream, visit):
                return None
            if credentials is not None:
                transfer = await accept_secured(
                    stream,
                    transfer,
                    credentials,
                    self.greeting_s,
                    accepts_tokens=True,
                    refused=lambda text: entrance.refusal(Denial(Cause.CERTIFICATE, text)),
                    check=partial(self.record_certificate, visit),
                    is_for_etcd=entrance.may_use_tls_1_2,
                )
        except OSError as error:
            self.refuse(visit, Denial(Cause.CERTIFICATE, format_os_error(error)))
            return None
        return transfer

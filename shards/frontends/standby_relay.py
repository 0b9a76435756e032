"""A standby's client ports. The standby relays their connections to the active process, byte for byte.

Only the active process can identify the caller, so its gate applies the limits. The standby sends a label
before the client's first byte, which tells the active process the caller's address.

A connection is accepted only once the active process has answered. Until then it waits in the listener's
queue, and the node gets that listener if this process takes over. So programs that start during a takeover
wait for it. And clients of gRPC stay connected to a standby: if it refused them, they would wait up to two
minutes before they try it again.

The active process's status report in the database is not enough to start relaying. That process may be long
dead, and another program may now use its address. Or this database may be a copy, while the process serves
the original. So a standby first waits until that process reports a journal record that was written after the
standby started.

A standby's connection limit is a quarter of its limit on open files. One client address may use nine tenths
of these connections. When the standby is full, it first closes connections whose clients read slowly.
"""

from __future__ import annotations

import math
import resource
import secrets
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

import trio

from quorate.primitives.types.machine.loading import known_versions
from quorate.router.addresses import connection_count_key
from quorate.router.links.dialing import format_os_error, set_dead_peer_timeout
from quorate.router.links.network import SYSTEM, SystemNetwork, host_of, open_stream
from quorate.shards.frontends.gate.connection_limits import ConnectionLimit
from quorate.shards.frontends.gate.relayed import label_of
from quorate.shards.logs import log
from quorate.shards.runtime.process.certificate import certificate_hosts, is_host_covered
from quorate.shards.runtime.process.config import (
    Address,
    NodeConfig,
    StartError,
    format_host_port,
    parse_host_port,
)
from quorate.shards.runtime.process.listeners import Listeners, reachable_address
from quorate.shards.storage.database.journal import ACTIVE, STANDBY, Report
from quorate.shards.storage.database.ports import Ports, etcd_service
from quorate.shards.storage.database.reports import active_report
from quorate.shards.storage.database.roles import REPORT_INTERVAL_MS, Roles

POLL_S: Final = 0.05
"""How often a standby checks which process is active, and tries again to reach it."""
DIAL_S: Final = 1.0
SLOW_S: Final = 1.0
"""If the standby is full, it may close the connection of a client that takes this long to read a chunk."""
_CHUNK_BYTES: Final = 256 << 10


def _service_addresses(config: NodeConfig) -> dict[str, Address]:
    """Returns the process's listen addresses, by service name."""
    addresses = {etcd_service(namespace): address for address, namespace in config.etcd}
    addresses.update((name, one) for name, one in (("grpc", config.grpc), ("clients", config.listen)) if one)
    return addresses


def describe_ports(config: NodeConfig) -> str:
    """Describes this process's ports as JSON, so that standbys can relay to them. Raises
    :class:`StartError`."""
    ports = {name: reachable_address(config, address) for name, address in _service_addresses(config).items()}
    ports["clients"] = format_host_port(config.advertise)
    for address, namespace in config.etcd_settings.advertise:
        ports[etcd_service(namespace, is_advertised=True)] = format_host_port(address)
    try:
        hosts = None if config.tls is None else certificate_hosts(config.tls)
    except ValueError as error:
        raise StartError(str(error)) from error
    flags = {"--allow-plaintext": config.allows_plaintext, "--allow-token-only": config.accepts_tokens}
    lax_flags = tuple(flag for flag, is_given in flags.items() if is_given and hosts is not None)
    return Ports(ports, hosts, secrets.token_bytes(16), allows=lax_flags).encode()


def describe_machines() -> tuple[str, ...]:
    """Names the versions of users' state machines that this process has loaded."""
    return tuple(f"{name} {one}" for name, versions in known_versions().items() for one in versions)


class RelayedConnections:
    """The connections that a standby relays, each identified by the cancel scope that ends it.

    The active process may have closed a connection already. The standby notices that only after the client
    has read all earlier data. So if the standby needs room, it closes the connection that has waited longest
    for its client to read.
    """

    def __init__(self, connections_max: int) -> None:
        self._connections_max: Final = connections_max
        self._host_limit: Final = ConnectionLimit(connections_max - connections_max // 10)
        """The connection limit for one client host. The standby needs its own limit, because the active
        process allows one address more connections than the standby can relay in total."""
        self._host_by_scope: Final[dict[trio.CancelScope, str]] = {}
        """The client's host, for each relayed connection."""
        self._blocked_since: Final[dict[trio.CancelScope, float]] = {}
        """For each connection that waits for its client to read: when the wait began. The longest wait comes
        first."""

    def has_room(self) -> bool:
        """Returns whether there is room for another connection. May close a slow client's connection to make
        room."""
        return len(self._host_by_scope) < self._connections_max or self._make_room()

    def take(self, scope: trio.CancelScope, host: str) -> bool:
        """Registers a connection. Returns False if its host has too many connections."""
        while not self._host_limit.take(host):
            if not self._make_room(host):
                return False
        self._host_by_scope[scope] = host
        return True

    def release(self, scope: trio.CancelScope) -> None:
        """Forgets a connection that has ended. Repeated calls do nothing."""
        self._blocked_since.pop(scope, None)
        if scope in self._host_by_scope:
            self._host_limit.release(self._host_by_scope.pop(scope))

    async def send(self, scope: trio.CancelScope, client: trio.abc.SendStream, data: bytes) -> None:
        """Sends data to the client of a connection."""
        if scope in self._host_by_scope:
            self._blocked_since[scope] = trio.current_time()
        await client.send_all(data)
        self._blocked_since.pop(scope, None)

    def _make_room(self, host: str = "") -> bool:
        slowest = next(
            (scope for scope in self._blocked_since if host in ("", self._host_by_scope[scope])), None
        )
        if slowest is None or trio.current_time() < self._blocked_since[slowest] + SLOW_S:
            return False
        slowest.cancel()
        self.release(slowest)
        return True


class StandbyPorts(SystemNetwork):
    """The client ports of a standby. It extends the system's network: after a takeover, :meth:`listen` gives
    the node the listeners that the standby already has open."""

    __slots__ = (
        "_config",
        "_last_warnings",
        "_listeners",
        "_lowest_heads",
        "_own_addresses",
        "_relayed",
        "_roles",
    )

    def __init__(self, config: NodeConfig, roles: Roles) -> None:
        self._config: Final = config
        self._roles: Final = roles
        self._own_addresses: Final = Ports.decode(roles.settings.ports).addresses
        self._listeners: Final[dict[Address, Listeners]] = {}
        files, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        # Each connection takes two descriptors, and the cache needs some.
        self._relayed: Final = RelayedConnections(1 << 20 if files == resource.RLIM_INFINITY else files // 4)
        self._last_warnings: Final[dict[str, str]] = {}
        self._lowest_heads: Final[dict[bytes, int]] = {}
        """For each cluster id: the lowest sequence number that this standby has seen at the journal's head.
        That is not always the first one seen, because a database failover can move the head back. If the
        active process reports a higher sequence number, it has written since then. So it is alive, and uses
        this database."""

    async def listen(self, host: str, port: int) -> Listeners:
        return self._listeners.pop((host, port), None) or await super().listen(host, port)

    async def aclose(self) -> None:
        """Closes the listeners that the node has not taken."""
        for address in list(self._listeners):
            await self._close(address)

    async def run(self) -> None:
        """Serves the ports until cancelled, and leaves them open."""
        async with trio.open_nursery() as nursery:
            for name, address in _service_addresses(self._config).items():
                nursery.start_soon(self._serve, name, address)

    def _relay_target(self, name: str) -> str | None:
        """Returns the active process's address for the service ``name``. Returns an empty string if
        connections should wait for a takeover, and None if the port should refuse them so that clients try
        another address."""
        roles, active = self._roles, active_report(self._roles.journal_state)
        if roles.problem or roles.role not in (STANDBY, ACTIVE):
            return None
        if active is None or roles.role == ACTIVE:
            return ""
        active_ports = Ports.decode(active.ports)
        address, hosts = active_ports.addresses.get(name), active_ports.hosts
        own_host = self._config.advertise[0]
        if address == self._own_addresses[name]:
            # The report may come from an earlier run of this process.
            if active.silent_ms > REPORT_INTERVAL_MS or active.name == roles.settings.name:
                return "" if active.silent_ms > 2 * REPORT_INTERVAL_MS else None
            reason = f"it has the same address, {address}; give each process its own --advertise"
        elif address is None or parse_host_port(address) is None:
            reason = "it names no such port"
        elif (hosts is None) != (self._config.tls is None):
            reason = "only one of the two uses TLS"
        elif extra_flags := set(active_ports.allows) - set(Ports.decode(roles.settings.ports).allows):
            reason = (
                f"it has {' and '.join(sorted(extra_flags))}, and so would let in clients "
                "that this one refuses"
            )
        elif hosts is not None and not is_host_covered(own_host, hosts):
            reason = f"its certificate does not name {own_host}; give all processes one that names all hosts"
        else:
            return address if self._has_written(active) else ""
        self._warn(name, f"{active.name} is active, but {reason}")
        return None

    def _record_lowest_head(self) -> None:
        """Records the lowest journal head seen so far. The head can move back, because a database failover
        may lose records."""
        state = self._roles.journal_state
        if state is not None:
            cluster, seq = state.head.cluster, state.head.seq
            self._lowest_heads[cluster] = min(self._lowest_heads.get(cluster, seq), seq)

    def _has_written(self, active: Report) -> bool:
        """Whether the active process has written to this database since the standby started. ``active`` is
        that process's status report."""
        state = self._roles.journal_state
        if state is None or active.cluster != state.head.cluster:
            return False
        return active.seen > self._lowest_heads.get(active.cluster, state.head.seq)

    async def _serve(self, name: str, address: Address) -> None:
        """Relays the connections of one service until cancelled. The connections survive a database outage.
        They are closed at a takeover, because the previous active process may be frozen and would then hold
        them open."""
        while True:
            active_id = self._active_id()
            async with trio.open_nursery() as relays:
                while self._active_id() == active_id:
                    await self._serve_until_change(name, address, active_id, relays.start_soon)
                relays.cancel_scope.cancel()

    def _active_id(self) -> bytes:
        active = active_report(self._roles.journal_state)
        return b"" if active is None else active.id

    async def _serve_until_change(
        self, name: str, address: Address, active_id: bytes, start: Callable[..., None]
    ) -> None:
        """Opens or closes a port as needed, and serves it until the relay target or the active process
        changes."""
        self._record_lowest_head()
        target = self._relay_target(name)
        if target is None:
            await self._close(address)
        elif address not in self._listeners:
            try:
                self._listeners[address] = await SYSTEM.listen(*address)
            except OSError as error:
                self._warn(name, f"cannot listen at {format_host_port(address)}: {format_os_error(error)}")
                await trio.sleep(DIAL_S)
                return
        async with trio.open_nursery() as nursery:
            if target and (upstream_address := parse_host_port(target)):
                for listener in self._listeners[address]:
                    nursery.start_soon(self._accept, name, listener, upstream_address, start)
            # Poll, since another thread changes the target and the active process without setting an event.
            while (self._relay_target(name), self._active_id()) == (target, active_id):
                await trio.sleep(POLL_S)
                self._record_lowest_head()
            nursery.cancel_scope.cancel()

    async def _accept(self, name: str, listener: Any, target: Address, start: Callable[..., None]) -> None:
        active = active_report(self._roles.journal_state)
        key = b"" if active is None else Ports.decode(active.ports).relay_key
        patience_s, due_s = self._roles.settings.takeover_ms / 1000 + 2 * DIAL_S, math.inf
        while True:
            await trio.lowlevel.wait_readable(listener.socket)
            try:
                if not self._relayed.has_room():
                    raise OSError("this standby has too many connections")
                upstream = await open_stream(*target, DIAL_S)
            except OSError as error:
                due_s = min(due_s, trio.current_time() + patience_s)
                if trio.current_time() < due_s:
                    await trio.sleep(POLL_S)
                    continue
                # The active process stayed unreachable, and no takeover happened in time.
                self._warn(name, f"{format_host_port(target)}: {format_os_error(error)}")
                while (client := await _accept_pending(listener)) is not None:
                    client.socket.close()
                continue
            due_s, client = math.inf, None
            try:
                client = await _accept_pending(listener)
            finally:
                if client is None:
                    upstream.socket.close()
            if client is not None:
                start(self._relay, client, upstream, key)

    async def _relay(self, client: trio.SocketStream, upstream: trio.SocketStream, key: bytes) -> None:
        host, relayed, scope = host_of(client), self._relayed, trio.CancelScope()
        try:
            with client.socket, upstream.socket, scope, suppress(trio.BrokenResourceError):
                if not relayed.take(scope, connection_count_key(host)):
                    self._warn("any", f"{host} has too many connections")
                    return
                set_dead_peer_timeout(client)
                if key:
                    await upstream.send_all(label_of(host, key))
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(_copy, client, upstream, upstream.send_all)
                    await _copy(upstream, client, partial(relayed.send, scope, client))
                    nursery.cancel_scope.cancel()
        finally:
            relayed.release(scope)

    async def _close(self, address: Address) -> None:
        for listener in self._listeners.pop(address, ()):
            await trio.aclose_forcefully(listener)

    def _warn(self, name: str, reason: str) -> None:
        if self._last_warnings.get(name) != reason:
            self._last_warnings[name] = reason
            log.warning("this standby cannot pass connections on", port=name, reason=reason)


async def _accept_pending(listener: trio.SocketListener) -> trio.SocketStream | None:
    """Accepts the next connection in a listener's queue. Returns None if there is none, or if no file
    descriptor is free."""
    with trio.move_on_after(POLL_S):
        try:
            return await listener.accept()
        except OSError:
            await trio.sleep_forever()
    return None


async def _copy(
    source: trio.SocketStream, sink: trio.SocketStream, send: Callable[[bytes], Awaitable[None]]
) -> None:
    """Copies bytes from ``source`` until either side closes, then sends EOF to ``sink``."""
    with suppress(trio.BrokenResourceError):
        while data := await source.receive_some(_CHUNK_BYTES):
            await send(data)
    with suppress(trio.BrokenResourceError):
        await sink.send_eof()

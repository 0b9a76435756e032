"""The simulated network: hosts, their listeners, the routes between hosts, and faults.

Each client has its own host, and a node gets a new host each time it starts. If only the process dies, its
sockets are closed. If the whole host dies, no peer is notified. A restarted node's new host has the same name
as its old host.
"""

from __future__ import annotations

import errno
import math
import os
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from random import Random
from typing import Any, Final

import trio

from quorate.bench.verify.streams.poller import SimPoller
from quorate.bench.verify.streams.schedule import TrioHeap
from quorate.bench.verify.streams.sockets import Route, Shape, SimSocket, SimStream
from quorate.bench.verify.world.clock import Trace
from quorate.bench.verify.world.network import Weather

RESEND_MS: Final = 200
"""The delay before a lost packet is retransmitted. It is also the longest delay before data flows again after
a blocked route is reopened."""
SYN_RETRY_MS: Final = 250
"""The delay between attempts to reach a host that does not answer."""
_PER_MILLE: Final = 1000
_FIRST_DESCRIPTOR: Final = 1 << 24
"""The first simulated file descriptor. Simulated descriptors must not collide with real ones, because clients
pass descriptors to the real OS to query an upload's progress."""


class SimListener(trio.abc.Listener[SimStream]):
    """A listening socket."""

    def __init__(self, host: Host, port: int) -> None:
        self._host: Final = host
        self._port: Final = port
        self._send, self._receive = trio.open_memory_channel[SimStream](math.inf)

    def offer(self, stream: SimStream) -> None:
        """Queues an incoming connection."""
        self._send.send_nowait(stream)

    async def accept(self) -> SimStream:
        """Accepts the next connection."""
        return await self._receive.receive()

    async def aclose(self) -> None:
        """Stops listening, and closes connections that were not accepted."""
        if self._host.listeners.get(self._port) is self:
            self.drop()
            self._receive.close()
        await trio.lowlevel.checkpoint()

    def drop(self) -> None:
        """Stops listening because the process has died."""
        del self._host.listeners[self._port]
        while self._receive.statistics().current_buffer_used:
            self._receive.receive_nowait().socket.close()


class Host:
    """Holds the sockets and listeners of one simulated process. Implements
    :class:`~quorate.router.links.network.Network`."""

    def __init__(self, internet: Internet, name: str) -> None:
        self.name: Final = name
        self._internet: Final = internet
        self.sockets: Final[dict[int, SimSocket]] = {}
        """The open sockets, keyed by descriptor. A freed descriptor is reused immediately, as in a real
        OS."""
        self.listeners: Final[dict[int, SimListener]] = {}
        self.is_dead = False

    def new_poller(self) -> SimPoller:
        return SimPoller(self.sockets, self._internet.random)

    def writev(self, descriptor: int, parts: Sequence[memoryview], /) -> int:
        return self._socket(descriptor).write(parts)

    def read(self, descriptor: int, size: int, /) -> bytes:
        return self._socket(descriptor).read(size)

    async def wait_readable(self, descriptor: int, /) -> None:
        await self._socket(descriptor).wait_readable()

    async def wait_writable(self, descriptor: int, /) -> None:
        await self._socket(descriptor).wait_writable()

    async def dial(self, host: str, port: int) -> SimStream:
        return await self._internet.dial(self, host, port)

    async def listen(self, host: str, port: int) -> Sequence[trio.abc.Listener[Any]]:
        await trio.lowlevel.checkpoint()
        if port in self.listeners:
            raise OSError(errno.EADDRINUSE, os.strerror(errno.EADDRINUSE))
        self.listeners[port] = SimListener(self, port)
        return [self.listeners[port]]

    def adopt(self, socket: SimSocket) -> None:
        """Gives a socket the lowest free descriptor."""
        numbers = range(_FIRST_DESCRIPTOR, _FIRST_DESCRIPTOR + len(self.sockets) + 1)
        socket.descriptor = next(number for number in numbers if number not in self.sockets)
        self.sockets[socket.descriptor] = socket

    def release(self, descriptor: int) -> None:
        """Frees the descriptor of a closed socket."""
        del self.sockets[descriptor]

    def die(self, *, silently: bool) -> None:
        """Kills the process. With ``silently``, the whole host dies too, so that no peer is notified."""
        self.is_dead = True
        for socket in list(self.sockets.values()):
            if silently:
                socket.vanish()
            else:
                socket.close()
        for listener in list(self.listeners.values()):
            listener.drop()

    def _socket(self, descriptor: int) -> SimSocket:
        socket = self.sockets.get(descriptor)
        if socket is None:
            raise OSError(errno.EBADF, os.strerror(errno.EBADF))
        return socket


class Internet:
    """The simulated network, which holds all hosts and the routes between them."""

    def __init__(self, heap: TrioHeap, random: Random, trace: Trace) -> None:
        self.heap: Final = heap
        self.trace: Final = trace
        self.weather = Weather()
        self.shape: Shape | None = None
        """The buffer limits of new connections. If None, each connection gets random limits."""
        self.random: Final = random
        self._routes: Final[dict[tuple[str, str], Route]] = {}
        self._hosts: Final[dict[str, Host]] = {}
        self._dead_hosts: Final[set[str]] = set()
        """Names of dead hosts: connecting to them gets no answer at all."""
        self._refusal_counts: Final[dict[str, int]] = {}
        self._pairs: Final[list[tuple[SimSocket, SimSocket]]] = []
        self._connection_count = 0

    def host(self, name: str) -> Host:
        """Creates and returns the host for a process that is starting. Replaces any previous host with the
        same name."""
        self._dead_hosts.discard(name)
        self._hosts[name] = Host(self, name)
        return self._hosts[name]

    def kill(self, host: Host, *, silently: bool) -> None:
        """Kills the process on ``host``. With ``silently``, the whole host dies and stops answering."""
        host.die(silently=silently)
        if silently:
            self._dead_hosts.add(host.name)

    def delay_ms(self) -> int:
        """The delay of a packet, including retransmissions."""
        weather = self.weather
        delay = self.random.randint(*weather.delay_ms)
        while self.random.randrange(_PER_MILLE) < weather.drop:
            delay += RESEND_MS
        return delay

    # --- Faults ---------------------------------------------------------------------------------------

    def cut(self, pairs: Iterable[tuple[str, str]]) -> None:
        """Blocks traffic from the first to the second host of each pair. Cuts accumulate, so each cut must be
        undone by its own call to :meth:`open`."""
        for source, target in pairs:
            self.route(source, target).cuts += 1

    def open(self, pairs: Iterable[tuple[str, str]]) -> None:
        """Undoes one :meth:`cut`. Held-back data arrives after a while."""
        for source, target in pairs:
            route = self.route(source, target)
            route.cuts -= 1
            for pair in self._open_pairs():
                for socket in pair:
                    if socket.route is route:
                        self.heap.after(self.random.randint(0, RESEND_MS), socket.advance)

    def refuse(self, name: str, delta: int) -> None:
        """Makes the host ``name`` refuse connections if ``delta`` is 1. A ``delta`` of -1 undoes one such
        call."""
        self._refusal_counts[name] = self._refusal_counts.get(name, 0) + delta

    def reset(self, pick: int, name: str | None = None) -> None:
        """Resets a connection at both ends. ``pick`` is an index into the open connections, taken modulo
        their number. If ``name`` is given, only that host's connections are considered."""
        pair = self._pick_connection(pick, name)
        if pair is not None:
            self.trace("fault", f"resets {pair[0].name}")
            self._reset_both_ends(pair)

    def disconnect(self, name: str) -> None:
        """Breaks all connections of a host."""
        for pair in list(self._open_pairs()):
            if name in (pair[0].route.source, pair[0].route.target):
                self._reset_both_ends(pair)

    def lose(self, pick: int) -> Callable[[], None] | None:
        """Makes the connection chosen by ``pick`` drop all data, without notifying either end. Returns a
        function that resets both ends, or None if no connection is open."""
        pair = self._pick_connection(pick)
        if pair is None:
            return None
        self.trace("fault", f"silences {pair[0].name}")
        for socket in pair:
            socket.lose()
        return partial(self._reset_both_ends, pair)

    def _pick_connection(self, pick: int, name: str | None = None) -> tuple[SimSocket, SimSocket] | None:
        pairs = [
            pair
            for pair in self._open_pairs()
            if name is None or name in (pair[0].route.source, pair[0].route.target)
        ]
        return pairs[pick % len(pairs)] if pairs else None

    def _reset_both_ends(self, pair: tuple[SimSocket, SimSocket]) -> None:
        for socket in pair:
            socket.reset()

    def _open_pairs(self) -> list[tuple[SimSocket, SimSocket]]:
        self._pairs[:] = [pair for pair in self._pairs if any(end.is_alive for end in pair)]
        return self._pairs

    def route(self, source: str, target: str) -> Route:
        """Returns the route from the host ``source`` to the host ``target``, creating it on first use."""
        route = self._routes.get((source, target))
        if route is None:
            route = self._routes[source, target] = Route(
                source, target, self.heap, self.trace, delay_ms=self.delay_ms, silent=self._dead_hosts
            )
        return route

    # --- Connections ----------------------------------------------------------------------------------

    async def dial(self, source: Host, name: str, port: int) -> SimStream:
        """Connects from the host ``source`` to ``port`` on the host ``name``. Raises ``OSError`` if that
        fails."""
        out, back = self.route(source.name, name), self.route(name, source.name)
        await self._deliver_packet(out, name)
        if source.is_dead:
            raise OSError(errno.ENETDOWN, os.strerror(errno.ENETDOWN))
        target = self._hosts.get(name)
        listener = target.listeners.get(port) if target is not None else None
        if target is None or listener is None or self._refusal_counts.get(name, 0) > 0:
            self.trace("net", f"{source.name} is refused by {name}:{port}")
            await self._deliver_packet(back, source.name)
            raise ConnectionRefusedError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))
        self._connection_count += 1
        near, far = self._make_socket_pair(
            source, target, port, f"{source.name}>{name}#{self._connection_count}"
        )
        listener.offer(SimStream(far))
        try:
            await self._deliver_packet(back, source.name)
        except BaseException:
            near.close()
            raise
        return SimStream(near)

    def _make_socket_pair(
        self, source: Host, target: Host, port: int, name: str
    ) -> tuple[SimSocket, SimSocket]:
        shape = self.shape or Shape.draw(self.random)
        self.trace("net", f"{name} is made, {shape}")
        near = SimSocket(
            target.name,
            port,
            self.route(source.name, target.name),
            shape=shape,
            random=self.random,
            name=name,
            release=source.release,
        )
        far = SimSocket(
            source.name,
            40_000 + self._connection_count,
            self.route(target.name, source.name),
            shape=shape,
            random=self.random,
            name=f"{target.name}<{source.name}#{self._connection_count}",
            release=target.release,
        )
        near.other, far.other = far, near
        source.adopt(near)
        target.adopt(far)
        self._pairs.append((near, far))
        return near, far

    async def _deliver_packet(self, route: Route, name: str) -> None:
        """Waits until a packet has reached the host ``name``. Resends the packet while the route is cut or
        the host is dead."""
        wait_ms = route.delay_ms()
        while True:
            await trio.sleep(wait_ms / 1000)
            if not route.cuts and name not in self._dead_hosts:
                return
            wait_ms = SYN_RETRY_MS

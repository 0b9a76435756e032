"""Opens a node's listening sockets, and determines the addresses at which clients and peers reach them."""

from __future__ import annotations

import errno
import os
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, NamedTuple, Protocol

import trio

from quorate.router.addresses import parse_ip_address
from quorate.router.links.network import Network
from quorate.shards.runtime.process.config import Address, NodeConfig, StartError, format_host_port
from quorate.shards.storage.store.forks import cancel_close_in_children, close_in_children

Listeners = Sequence[trio.abc.Listener[Any]]
"""The sockets of one endpoint. A host name may resolve to several addresses."""


class Endpoint(NamedTuple):
    """An address, and the flag that sets it. The address is None if the node does not listen there."""

    flag: str
    address: Address | None


class Server(Protocol):
    """A server for the protocol of one of the node's endpoints."""

    async def run(self, listeners: Listeners) -> None:
        """Serves until cancelled. Closes ``listeners``."""


def endpoints_of(config: NodeConfig) -> list[Endpoint]:
    """All endpoints of a node, in the order in which it opens them."""
    return [
        Endpoint("--listen", config.listen),
        Endpoint("--peer", config.peer),
        Endpoint("--admin", config.admin),
        Endpoint("--health", config.health),
        *(Endpoint("--etcd", address) for address, _ in config.etcd),
        Endpoint("--grpc", config.grpc),
    ]


@asynccontextmanager
async def open_listeners(
    endpoints: Iterable[Endpoint], network: Network
) -> AsyncIterator[Mapping[Endpoint, Listeners]]:
    """Listens at the endpoints for the duration of the ``async with`` block, and yields each endpoint's
    sockets. Raises :class:`StartError` if it cannot listen at one of them."""
    listeners_by_endpoint: dict[Endpoint, Listeners] = {}
    close_copies = partial(_close_copies, listeners_by_endpoint)
    close_in_children(close_copies)
    try:
        for endpoint in endpoints:
            listeners_by_endpoint[endpoint] = await _listen(endpoint, network)
        yield listeners_by_endpoint
    finally:
        cancel_close_in_children(close_copies)
        with trio.CancelScope(shield=True):
            for listeners in listeners_by_endpoint.values():
                for listener in listeners:
                    await listener.aclose()


async def check_ports(config: NodeConfig, network: Network) -> None:
    """Raises :class:`StartError` unless the node could listen at all its endpoints now."""
    async with open_listeners(endpoints_of(config), network):
        pass


async def _listen(endpoint: Endpoint, network: Network) -> Listeners:
    flag, address = endpoint
    if address is None:
        return []
    try:
        return await network.listen(*address)
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        remedy = f"; choose another port with {flag}" if error.errno == errno.EADDRINUSE else ""
        raise StartError(f"cannot listen at {flag} {format_host_port(address)}: {reason}{remedy}") from error


def _close_copies(listeners_by_endpoint: Mapping[Endpoint, Listeners]) -> None:
    """Closes the listeners in a forked child. Otherwise the ports would stay in use while the child runs."""
    for listeners in listeners_by_endpoint.values():
        for listener in listeners:
            if isinstance(listener, trio.SocketListener):
                os.close(listener.socket.detach())


def is_wildcard(host: str) -> bool:
    """Whether ``host`` stands for all interfaces, as ``0.0.0.0`` does."""
    ip = parse_ip_address(host)
    return ip is not None and ip.is_unspecified


def reachable_address(config: NodeConfig, address: Address) -> str:
    """Returns the ``HOST:PORT`` at which other hosts reach an endpoint. If the endpoint listens on a wildcard
    address, the result uses the node's advertised host instead."""
    host, port = address
    return format_host_port((config.advertise[0] if is_wildcard(host) else host, port))


def admin_needs_tls(config: NodeConfig, admin: Address) -> bool:
    """Whether the admin endpoint serves HTTPS. It never does on a loopback address."""
    return requires_tls(config) and not _is_loopback(admin)


def requires_tls(config: NodeConfig) -> bool:
    """Whether the node refuses clients and peers that do not use TLS."""
    return config.tls is not None and not config.allows_plaintext


def admits_any_host(config: NodeConfig) -> bool:
    """Whether another host can join the cluster through this node without a certificate."""
    return config.allows_plaintext and config.peer is not None and not _is_loopback(config.peer)


def _is_loopback(address: Address) -> bool:
    ip = parse_ip_address(address[0])
    return address[0] == "localhost" if ip is None else ip.is_loopback

"""Addresses: cluster URLs (``quorate://host:port[,host:port…]/[namespace]``), ``host:port``, and numeric
hosts. With TLS a URL begins with ``quorates://`` and may end with ``?ca=…&cert=…&key=…``."""

from __future__ import annotations

import ipaddress
import socket
from dataclasses import dataclass
from typing import Final
from urllib.parse import parse_qsl, unquote, urlsplit

from quorate.primitives.errors import TooLarge
from quorate.primitives.wire.codec import check_namespace
from quorate.router.tls.certificates import Tls

URL_ENV_VAR: Final = "QUORATE_URL"
"""The environment variable with the default URL."""
DEFAULT_PORT: Final = 7400
"""The default port."""
ADDRESSES_MAX: Final = 64
ANY_IPV6: Final = ipaddress.IPv6Address("::")
"""The IPv6 wildcard address. A server that binds to it listens on all addresses of the host."""
_TLS_FILE_OPTIONS: Final = ("ca", "cert", "key")
_OPTIONS: Final = (*_TLS_FILE_OPTIONS, "token_file")


@dataclass(frozen=True, slots=True)
class ClusterUrl:
    """A parsed URL."""

    addresses: tuple[str, ...]
    """The ``host:port`` of each node, with IPv6 hosts in brackets; at least one."""
    namespace: str
    """The namespace for primitives that are opened without an explicit namespace. The default is the empty
    string."""
    tls: Tls | None = None
    """The TLS certificate and key files that the URL names; None for a connection without TLS."""


def parse_url(url: str) -> ClusterUrl:
    """Parses a cluster URL. Raises TypeError unless it is a str, and ValueError if it is invalid."""
    if not isinstance(url, str):
        raise TypeError(f"the URL must be a str, not {type(url).__name__}")
    try:
        parts = urlsplit(url.removesuffix("#"), allow_fragments=False)
    except ValueError as error:
        raise ValueError(f"not a URL: {url!r}: {error}") from None
    if parts.scheme not in ("quorate", "quorates") or not url.startswith(f"{parts.scheme}://"):
        raise ValueError(f"the URL must begin with quorate://: {url!r}")
    if parts.path.startswith("#"):
        raise ValueError(f"the URL must not have '#' after its addresses: {url!r}")
    options = _parse_options(url, parts.query)
    _, at_sign, hosts = parts.netloc.rpartition("@")
    if at_sign or "token_file" in options:
        forbidden_part = "a user or a password" if at_sign else "the option 'token_file'"
        raise ValueError(
            f"a URL cannot have {forbidden_part}: pass token=, or set QUORATE_TOKEN or QUORATE_TOKEN_FILE"
        )
    if options and parts.scheme == "quorate":
        raise ValueError(f"the option {min(options)!r} needs TLS: begin the URL with quorates://")
    addresses = tuple(dict.fromkeys(_parse_address(url, host) for host in hosts.split(",")))
    if len(addresses) > ADDRESSES_MAX:
        raise ValueError(f"the URL names {len(addresses)} addresses; at most {ADDRESSES_MAX} are taken")
    tls = Tls(*map(options.get, _TLS_FILE_OPTIONS)) if parts.scheme == "quorates" else None
    return ClusterUrl(addresses, _parse_namespace(parts.path), tls)


def _parse_options(url: str, query: str) -> dict[str, str]:
    if not query:
        return {}
    try:
        options = dict(parse_qsl(query, keep_blank_values=True, strict_parsing=True))
    except ValueError:
        raise ValueError(f"the URL's options are not of the form ?name=value&…: {url!r}") from None
    for name, value in options.items():
        if name not in _OPTIONS:
            known_options = ", ".join(_TLS_FILE_OPTIONS)
            raise ValueError(f"the URL has an unknown option {name!r}; known are {known_options}")
        if not value:
            raise ValueError(f"the URL's option {name!r} is empty: name a file, or leave the option out")
    return options


def _parse_address(url: str, host: str) -> str:
    if not host:
        raise ValueError(f"the URL names no host, or an empty one: {url!r}")
    try:
        parts = urlsplit(f"//{host}")
        name, port = parts.hostname, parts.port
    except ValueError as error:
        raise ValueError(f"{host!r} is not of the form host:port: {error}") from None
    if not name or port == 0 or any(character.isspace() for character in name):
        raise ValueError(f"{host!r} is not of the form host:port")
    if host.endswith(":"):
        raise ValueError(f"{host!r} has no port after the colon")
    try:
        name.encode("idna")
    except UnicodeError:
        raise ValueError(f"{name!r} is not a host name: each label must have 1 to 63 characters") from None
    return f"[{name}]:{port or DEFAULT_PORT}" if ":" in name else f"{name}:{port or DEFAULT_PORT}"


def _parse_namespace(path: str) -> str:
    """Returns the namespace in a URL's path: the whole path, without a slash at either end. The Go and Java
    clients parse it in the same way."""
    try:
        return check_namespace(unquote(path.removeprefix("/").removesuffix("/")))
    except TooLarge as error:
        raise ValueError(str(error)) from None


def split_address(address: str) -> tuple[str, int]:
    """Returns host and port of ``host:port``. Raises ValueError for anything else."""
    host, colon, port = address.rpartition(":")
    if not colon or not host or not port.isdecimal():
        raise ValueError(f"{address!r} is not of the form host:port")
    return host.removeprefix("[").removesuffix("]"), int(port)


def parse_ip_address(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    """Parses ``host`` as an IP address. Returns None if it is a host name. Accepts all spellings that the
    operating system accepts, including some that :mod:`ipaddress` rejects: ``0`` is 0.0.0.0 and ``127.1`` is
    127.0.0.1. An IPv4 address within IPv6, such as ``::ffff:10.0.0.1``, becomes IPv4."""
    try:
        if ":" not in host:
            return ipaddress.IPv4Address(socket.inet_aton(host))
        address = ipaddress.IPv6Address(host)
    except OSError, ValueError:
        return None
    return address.ipv4_mapped or address


def connection_count_key(host: str) -> str:
    """Returns the key under which connections from ``host`` are counted. A host usually has a whole /64
    network of IPv6 addresses, so all addresses in such a network share one key."""
    if ":" not in host:
        return host
    address = parse_ip_address(host.partition("%")[0])
    if not isinstance(address, ipaddress.IPv6Address):
        return host if address is None else str(address)
    return str(ipaddress.IPv6Network((address, 64), strict=False))

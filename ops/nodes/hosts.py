"""Parses and checks the hosts and addresses in flags and configuration files."""

from __future__ import annotations

import re
import socket
from typing import Final, NamedTuple

from quorate.ops.cli.exits import Failure, UsageError
from quorate.router.addresses import parse_ip_address

_ADDRESS: Final = re.compile(r"(\[(?P<inner>[^\s\]]+)\]|(?P<host>[^\s:]+))(:\d+)?")
"""Matches a host with an optional port."""
_LABEL: Final = re.compile(r"[a-z0-9_]([a-z0-9_-]*[a-z0-9_])?")
"""Matches one dot-separated label of a host name."""


class Address(NamedTuple):
    """A host name or IP address, and a port."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def is_wildcard(self) -> bool:
        """Whether the address stands for all interfaces of a host: a node can listen there, but clients
        cannot connect to it."""
        number = parse_ip_address(self.host)
        return number is not None and number.is_unspecified

    @property
    def loopback(self) -> bool:
        """Whether only this host can reach the address. Host names other than ``localhost`` count as
        reachable from other hosts."""
        number = parse_ip_address(self.host)
        return self.host == "localhost" if number is None else number.is_loopback


def parse_address(text: str, flag: str) -> Address:
    """Parses ``HOST:PORT`` or ``[IPV6]:PORT``. Raises Failure."""
    host, colon, port = text.rpartition(":")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    elif ":" in host:
        raise Failure(f"--{flag} {text}: write an IPv6 address in brackets: [{host}]:{port}")
    if not colon or not host or any(character.isspace() for character in host):
        raise Failure(f"--{flag} {text}: expected HOST:PORT")
    if not port.isascii() or not port.isdigit() or not 0 < int(port) < 65536:
        raise Failure(f"--{flag} {text}: the port must be from 1 to 65535")
    return Address(host, int(port))


def parse_host(value: str, *, wildcard: bool = False) -> str:
    """Parses a ``--host`` value, which is a host name or an IP address with an optional port. Returns the
    normalized host. Raises UsageError for any other value. With ``wildcard``, the name may begin with
    ``*.``."""
    text = value.strip()
    address_match = None if ":" in text and parse_ip_address(text) else _ADDRESS.fullmatch(text)
    host = text if address_match is None else address_match["inner"] or address_match["host"]
    # The address parser would ignore everything after a space.
    number = None if host.split() != [host] else parse_ip_address(host)
    if number is not None:
        if number.is_unspecified:
            raise UsageError(f"--host {value}: name the address at which others reach the node")
        return str(number).partition("%")[0]  # Without the interface of a link-local address.
    try:
        name = host.lower().removesuffix(".").encode("idna").decode()
    except UnicodeError:
        name = ""
    labels = (name.removeprefix("*.") if wildcard else name).split(".")
    # A name that ends with a number is a mistyped address.
    if not all(map(_LABEL.fullmatch, labels)) or labels[-1].isdecimal():
        raise UsageError(f"--host {value!r}: expected a host name such as n1.example.com, or an IP address")
    return name


def bind_error(host: str, port: int) -> OSError | None:
    """Tries to bind a port on an IP address. Returns the error, or None if a node could listen there."""
    with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host, port))
        except OSError as error:
            return error
    return None

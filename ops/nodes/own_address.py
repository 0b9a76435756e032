"""Finds the address that a node should advertise if it listens on a wildcard address.

It reads the routing table and sends nothing. It also works in a hardened systemd service. There, ``/proc``
may show only process directories, and netlink sockets may be forbidden, so ``socket.if_nameindex`` would
fail.
"""

from __future__ import annotations

import fcntl
import ipaddress
import socket
import struct
from contextlib import suppress
from pathlib import Path
from typing import Final

_INTERFACES: Final = Path("/proc/self/net/dev")
_ROUTES: Final = Path("/proc/self/net/route")
_ADDRESSES_6: Final = Path("/proc/self/net/if_inet6")
_SIOCGIFADDR: Final = 0x8915
_GLOBAL_SCOPE: Final = "00"
_LOOPBACK: Final = "lo"


def find_own_address(*, ipv6: bool) -> str | None:
    """Returns this host's IP address. With ``ipv6``, prefers an IPv6 address, and falls back to IPv4. Returns
    a loopback address if there is no network, and None on systems other than Linux."""
    try:
        return (_own_ipv6() if ipv6 else None) or _own_ipv4()
    except FileNotFoundError:
        return None


def _own_ipv4() -> str | None:
    """Returns the IPv4 address of the interface with the best default route. If there is none, returns the
    address of the first interface that has an IPv4 address."""
    rows = [line.split() for line in _ROUTES.read_text().splitlines()[1:]]
    default_routes = sorted((int(row[6]), row[0]) for row in rows if row[1] == row[7] == "00000000")
    lines = _INTERFACES.read_text().splitlines()[2:]
    names = [name for name in (line.partition(":")[0].strip() for line in lines) if name != _LOOPBACK]
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as ioctl_socket:
        for name in (*(name for _, name in default_routes), *names, _LOOPBACK):
            with suppress(OSError):  # The interface has no IPv4 address.
                ifreq = fcntl.ioctl(ioctl_socket, _SIOCGIFADDR, struct.pack("256s", name.encode()))
                return socket.inet_ntoa(ifreq[20:24])
    return None


def _own_ipv6() -> str | None:
    """The first address with global scope."""
    if not _ADDRESSES_6.exists():  # IPv6 is off.
        return None
    for line in _ADDRESSES_6.read_text().splitlines():
        digits, _, _, scope, _, _ = line.split()
        if scope == _GLOBAL_SCOPE:
            return str(ipaddress.IPv6Address(int(digits, 16)))
    return None

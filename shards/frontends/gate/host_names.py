"""Keeps the pages of other web sites from using a node through a browser.

Such a page can send a request to the node's address. The browser then names the page's site in the header
``Origin``. Or the page's own host name can point to the node (DNS rebinding). The header ``Host`` then has a
name that the node does not know.
"""

from __future__ import annotations

import socket
from collections.abc import Sequence
from typing import Final

from quorate.router.addresses import parse_ip_address


def host_names(*configured: str) -> list[str]:
    """The names under which clients may reach this host."""
    hostname = socket.gethostname()
    return [*configured, hostname, hostname.partition(".")[0]]


class OwnHosts:
    """The hosts that a request may name: the given ones, ``localhost`` and all IP addresses."""

    def __init__(self, names: Sequence[str] = ()) -> None:
        self._names: Final = frozenset(["localhost", *[name.lower().rstrip(".") for name in names]])

    def has(self, host: str) -> bool:
        """Whether ``host``, the value of a header ``Host``, names this node."""
        name = host.rpartition("]")[0].removeprefix("[") if host.startswith("[") else host.partition(":")[0]
        return name.lower().rstrip(".") in self._names or parse_ip_address(name) is not None

    def find_objection(self, origin: str, host: str, uses_tls: bool) -> str:
        """Returns why a request with these two headers is refused, or an empty string. Some WebSocket
        libraries send the server's own address as the origin, so that one is accepted."""
        if origin.lower() not in (f"http://{host.lower()}", f"https://{host.lower()}"):
            return f"this port serves no web page of another site ({origin}): send no header Origin"
        # With TLS, a browser has checked the host's name against the node's certificate.
        if not uses_tls and not self.has(host):
            return f"this node is not known as {host}: use its address, or send no header Origin"
        return ""

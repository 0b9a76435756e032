"""The hosts that users name on the command line."""

from __future__ import annotations

import re
from typing import Final

from quorate.ops.cli.exits import UsageError
from quorate.router.addresses import numeric_address

_ADDRESS: Final = re.compile(r"(\[(?P<inner>[^\s\]]+)\]|(?P<host>[^\s:]+))(:\d+)?")
"""A host, perhaps with a port."""
_LABEL: Final = re.compile(r"[a-z0-9_]([a-z0-9_-]*[a-z0-9_])?")
"""A part of a host name."""


def host_of(given: str, *, wildcard: bool = False) -> str:
    """The host in ``--host``: a name or an IP address, perhaps with a port, as programs dial it. Raises
    UsageError for anything else. ``wildcard``: whether the name may begin with ``*.``."""
    text = given.strip()
    found = None if ":" in text and numeric_address(text) else _ADDRESS.fullmatch(text)
    host = text if found is None else found["inner"] or found["host"]
    number = None if host.split() != [host] else numeric_address(host)  # It would ignore all after a space.
    if number is not None:
        if number.is_unspecified:
            raise UsageError(f"--host {given}: name the address at which others reach the node")
        return str(number).partition("%")[0]  # Without the interface of a link-local address.
    try:
        name = host.lower().removesuffix(".").encode("idna").decode()
    except UnicodeError:
        name = ""
    labels = (name.removeprefix("*.") if wildcard else name).split(".")
    # A name that ends with a number is a mistyped address.
    if not all(map(_LABEL.fullmatch, labels)) or labels[-1].isdecimal():
        raise UsageError(f"--host {given!r}: expected a host name such as n1.example.com, or an IP address")
    return name

"""The files that ``quorate cert`` writes, as a TLS configuration, and clusters that admit them all."""

from __future__ import annotations

from pathlib import Path

import quorate
import quorate.blocking
from tests.helpers.waiting import GUARD_S


def files(directory: Path, name: str | None) -> quorate.Tls:
    """What ``name`` connects with; without a certificate if there is no name."""
    own = None if name is None else directory / f"{name}.crt"
    return quorate.Tls(directory / "ca.crt", own, own and own.with_suffix(".key"))


def turn_access_off(replica: quorate.blocking.Replica) -> None:
    """Waits for a new node with TLS, and lets every certificate in."""
    replica.ready(timeout=GUARD_S)
    with replica.client() as client:
        client.admin("access-switch", False, timeout=GUARD_S)

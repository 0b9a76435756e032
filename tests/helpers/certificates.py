"""The files that ``quorate cert`` writes, as a TLS configuration."""

from __future__ import annotations

from pathlib import Path

import quorate


def files(directory: Path, name: str | None) -> quorate.Tls:
    """What ``name`` connects with; without a certificate if there is no name."""
    own = None if name is None else directory / f"{name}.crt"
    return quorate.Tls(directory / "ca.crt", own, own and own.with_suffix(".key"))

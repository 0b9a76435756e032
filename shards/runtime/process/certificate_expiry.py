"""Tells when a node's certificates end: its own, and those of all authorities in its files."""

from __future__ import annotations

import os
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple

from quorate.router.tls.certificates import CertificateError, Tls, read_certificates
from quorate.router.tls.x509 import Certificate

REMIND_DAYS: Final = 30
"""The time before its end at which a node begins to warn of a certificate."""


class End(NamedTuple):
    """When a certificate ends."""

    file: str
    name: str
    """The common name in the certificate."""
    at: datetime
    is_own: bool
    """Whether it is the node's own one. All others belong to authorities."""


def certificate_ends(files: Tls) -> list[End]:
    """The ends of all certificates in these files. Raises :class:`CertificateError`."""
    found = []
    for path in (files.cert, files.ca):
        if path is None:
            continue
        file = os.fspath(path)
        for at, encoded in enumerate(read_certificates(file)):
            try:
                certificate = Certificate(encoded)
                end = certificate.expires()
            except ValueError as error:
                raise CertificateError(f"{file} cannot be decoded: {error}") from error
            found.append(End(file, certificate.name, end, is_own=path is files.cert and not at))
    return found


def end_warnings(ends: Iterable[End]) -> list[str]:
    """A line for each certificate that ends within ``REMIND_DAYS``, with its file and the day."""
    now = datetime.now(UTC)
    return [_warning(end, now) for end in ends if end.at - now <= timedelta(days=REMIND_DAYS)]


def _warning(end: End, now: datetime) -> str:
    at, has_ended = f"{end.at:%Y-%m-%d %H:%M} UTC", end.at <= now
    if end.is_own:
        if has_ended:
            return f"{end.file} has expired at {at}, so clients and nodes refuse it; renew it"
        return f"{end.file} is valid until {at}; renew it, since clients and nodes refuse it then"
    what = f"the CA {end.name!r} in {end.file}"
    if has_ended:
        return (
            f"{what} has expired at {at}, so all certificates that it has signed are refused; change the CA, "
            "or remove it from the file if another one has taken its place"
        )
    return (
        f"{what} is valid until {at}, and then all certificates that it has signed are refused; change the "
        "CA before, or remove it from the file if another one has taken its place"
    )


def first_ends(ends: Iterable[End]) -> dict[str, float]:
    """By file: when the first of its certificates ends, in seconds since 1970."""
    found: dict[str, float] = {}
    for end in ends:
        found[end.file] = min(found.get(end.file, end.at.timestamp()), end.at.timestamp())
    return found

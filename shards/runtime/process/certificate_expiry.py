"""Reports when a node's certificates expire: its own certificate, and those of all CAs in its TLS files."""

from __future__ import annotations

import os
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple

from quorate.router.tls.certificates import CertificateError, Tls, read_certificates
from quorate.router.tls.x509 import Certificate

REMIND_DAYS: Final = 30
"""A node starts to warn about a certificate this many days before it expires."""


class End(NamedTuple):
    """A certificate's expiry time, with its file and name."""

    file: str
    name: str
    """The common name in the certificate."""
    at: datetime
    is_own: bool
    """Whether this is the node's own certificate. All other certificates belong to CAs."""


def certificate_ends(files: Tls) -> list[End]:
    """Returns the expiry times of all certificates in the TLS files. Raises :class:`CertificateError` if a
    file cannot be read or decoded."""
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
    """Returns a warning, with the file and the date, for each certificate that has expired or expires within
    ``REMIND_DAYS``."""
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
    """Returns, for each file, the earliest expiry time of its certificates, in seconds since 1970."""
    found: dict[str, float] = {}
    for end in ends:
        found[end.file] = min(found.get(end.file, end.at.timestamp()), end.at.timestamp())
    return found

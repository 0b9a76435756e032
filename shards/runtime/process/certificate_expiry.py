"""Reports when the certificates in a node's TLS files expire. That covers the node's own certificate and all
CA certificates."""

from __future__ import annotations

import os
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple

from quorate.router.tls.certificates import CertificateError, Tls, read_certificates
from quorate.router.tls.x509 import Certificate

REMIND_DAYS: Final = 30
"""A node starts to warn about a certificate this many days before it expires."""


class CertificateExpiry(NamedTuple):
    """A certificate's expiry time, with its file and name."""

    file: str
    name: str
    """The common name in the certificate."""
    at: datetime
    is_own: bool
    """Whether this is the node's own certificate. All other certificates belong to CAs."""


def read_certificate_expiries(files: Tls) -> list[CertificateExpiry]:
    """Returns the expiry times of all certificates in the TLS files. Raises :class:`CertificateError` if a
    file cannot be read or decoded."""
    expiry_list = []
    for path in (files.cert, files.ca):
        if path is None:
            continue
        file = os.fspath(path)
        for position, encoded in enumerate(read_certificates(file)):
            try:
                certificate = Certificate(encoded)
                expires_at = certificate.expires()
            except ValueError as error:
                raise CertificateError(f"{file} cannot be decoded: {error}") from error
            expiry_list.append(
                CertificateExpiry(
                    file, certificate.name, expires_at, is_own=path is files.cert and not position
                )
            )
    return expiry_list


def expiry_warnings(expiries: Iterable[CertificateExpiry]) -> list[str]:
    """Returns a warning, with the file and the date, for each certificate that has expired or expires within
    ``REMIND_DAYS``."""
    now = datetime.now(UTC)
    return [
        _format_warning(expiry, now) for expiry in expiries if expiry.at - now <= timedelta(days=REMIND_DAYS)
    ]


def _format_warning(expiry: CertificateExpiry, now: datetime) -> str:
    expiry_text, has_expired = f"{expiry.at:%Y-%m-%d %H:%M} UTC", expiry.at <= now
    if expiry.is_own:
        if has_expired:
            return f"{expiry.file} has expired at {expiry_text}, so clients and nodes refuse it; renew it"
        return f"{expiry.file} is valid until {expiry_text}; renew it, since clients and nodes refuse it then"
    subject = f"the CA {expiry.name!r} in {expiry.file}"
    if has_expired:
        return (
            f"{subject} has expired at {expiry_text}, so all certificates that it has signed are refused; "
            "change the CA, or remove it from the file if another one has taken its place"
        )
    return (
        f"{subject} is valid until {expiry_text}, and then all certificates that it has signed are refused; "
        "change the CA before, or remove it from the file if another one has taken its place"
    )


def earliest_expiry_by_file(expiries: Iterable[CertificateExpiry]) -> dict[str, float]:
    """Returns, for each file, the earliest expiry time of its certificates, in seconds since 1970."""
    earliest: dict[str, float] = {}
    for expiry in expiries:
        earliest[expiry.file] = min(earliest.get(expiry.file, expiry.at.timestamp()), expiry.at.timestamp())
    return earliest

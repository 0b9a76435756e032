"""Checks certificates: whether they belong to a node or to a client, and whether other nodes and clients
would accept them.

A node's certificate lists server authentication in its extended key usage, as etcd's do.
"""

from __future__ import annotations

import os
import ssl
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final, TypeVar

from quorate.router.addresses import parse_ip_address
from quorate.router.tls import TlsFailed
from quorate.router.tls.certificates import (
    CertificateError,
    Credentials,
    Tls,
    explain_tls_error,
    read_certificates,
)
from quorate.router.tls.tlssession import TlsSession
from quorate.router.tls.x509 import Certificate

T = TypeVar("T")

_ACCEPTED_BY_ALL: Final = 0
_REFUSED_BY_NODES: Final = 1
_REFUSED_BY_ALL: Final = 2
"""These three constants rank the defects of a node's certificate, from none to worst. A certificate that only
other nodes refuse still works in a single-node cluster."""


def find_peer_cert_error(certificate: Certificate | None) -> str | None:
    """Returns the reason why a node refuses this certificate from a peer; None if it accepts the
    certificate."""
    if certificate is not None and certificate.is_for_servers:
        return None
    name = "" if certificate is None else certificate.name
    return (
        f"'CN={name}' is not a node's certificate, and this port serves nodes only; "
        "create one with `quorate cert node`, or connect to the client port"
    )


class CannotReplace(Exception):
    """Raised if new TLS files would replace a working certificate with one that does not work. The new
    certificate may become valid later, so each :meth:`~quorate.router.tls.certificates.Credentials.refresh`
    checks the files again."""


class NodeCertificateCheck:
    """Checks a node's certificate whenever its files are read. At startup it accepts even a certificate that
    has expired, is not signed by the CA, or lacks client authentication. On a reload, it rejects such a
    certificate if the certificate in use works better."""

    def __init__(self) -> None:
        self._current_credentials: Credentials | None = None
        """The credentials that were last accepted, as loaded from the files at that time."""

    def __call__(self, files: Tls) -> None:
        """Raises :class:`CertificateError` if the certificate is not a node's. Raises :class:`CannotReplace`
        if it is worse than the certificate in use."""
        path = _certificate_path(files)
        if not _inspect_certificate(path, lambda certificate: certificate.is_for_servers, waits=True):
            raise CertificateError(f"{path} is not a node's certificate; create one with `quorate cert node`")
        if not _can_be_read_again(files):
            return
        new_credentials = Credentials(files)
        severity, problem = _diagnose_certificate(new_credentials)
        if (
            severity != _ACCEPTED_BY_ALL
            and self._current_credentials is not None
            and _diagnose_certificate(self._current_credentials)[0] < severity
        ):
            raise CannotReplace(f"{path}: {problem}")
        self._current_credentials = new_credentials


def _can_be_read_again(files: Tls) -> bool:
    """True if all the TLS files are regular files; a pipe can be read only once."""
    return all(os.path.isfile(path) for path in (files.ca, files.cert, files.key) if path is not None)


def _diagnose_certificate(credentials: Credentials) -> tuple[int, str]:
    """Tests a node's certificate in an in-memory TLS handshake, in which both ends present it. Host names are
    not checked. Returns a severity and a reason. The severity says who, with the same CA, would refuse the
    certificate: no one, only nodes, or both nodes and clients."""
    credentials.dialling.check_hostname = False
    to_client, to_server = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = credentials.dialling.wrap_bio(to_client, to_server)
    server = credentials.accepting.wrap_bio(to_server, to_client, server_side=True)
    for step, endpoint in enumerate([client, server, client, server]):
        try:
            endpoint.do_handshake()
        except ssl.SSLWantReadError:
            pass  # This end needs more data, so the other end continues the handshake.
        except ssl.SSLError as error:
            if step < 3:  # Only the last step verifies the client's certificate.
                return _REFUSED_BY_ALL, explain_tls_error(error, "", has_ca=credentials.files.ca is not None)
            return _REFUSED_BY_NODES, (
                "its certificate is not valid for client authentication, so other nodes refuse it; create "
                "one whose extended key usage lists both server and client authentication"
            )
    return _ACCEPTED_BY_ALL, ""


def usage_warning(files: Tls) -> str | None:
    """Returns a warning if clients accept the node's certificate but other nodes refuse it; otherwise
    None."""
    if not _can_be_read_again(files):
        return None
    try:
        severity, problem = _diagnose_certificate(Credentials(files))
    except CertificateError:
        return None  # The files have changed since they were loaded. Credentials.refresh reports that.
    return f"{_certificate_path(files)}: {problem}" if severity == _REFUSED_BY_NODES else None


def revocation_warning(files: Tls) -> str | None:
    """Returns a warning if the node's own CA file revokes its certificate; otherwise None."""
    if not _can_be_read_again(files):
        return None
    try:
        credentials = Credentials(files)
    except CertificateError:
        return None  # The files have changed since they were loaded. Credentials.refresh reports that.
    credentials.dialling.check_hostname = False
    client, server = TlsSession(credentials, "localhost"), TlsSession(credentials, None)
    # A revoked certificate also fails the handshake. Other defects have their own warnings.
    with suppress(TlsFailed):
        client.advance(server.advance(client.advance(b"")))
    if not client.is_revoked:
        return None
    return (
        f"{_certificate_path(files)} is revoked, so nodes and clients refuse it; "
        "create one with `quorate cert node`"
    )


def missing_hosts_warning(files: Tls, hosts: Iterable[str]) -> str | None:
    """Returns a warning if the node's certificate does not cover all ``hosts``; otherwise None. ``hosts`` are
    the addresses at which clients and peers dial this node. Raises :class:`CertificateError`."""
    path = _certificate_path(files)
    names = _inspect_certificate(path, Certificate.hosts)
    missing = [host for host in dict.fromkeys(hosts) if not is_host_covered(host, names)]
    if not missing:
        return None
    options = " ".join(f"--host {host}" for host in missing)
    return (
        f"{path} does not name {' and '.join(missing)}, where others are told to reach this node, so they "
        f"refuse it; create one with `quorate cert node NAME {options}`"
    )


def certificate_hosts(files: Tls) -> list[str]:
    """Returns the host names and addresses that a node's certificate covers. Raises
    :class:`CertificateError`."""
    return list(_inspect_certificate(_certificate_path(files), Certificate.hosts))


def is_host_covered(host: str, names: Iterable[str]) -> bool:
    """Whether a certificate with these names is valid for a host."""
    ip = parse_ip_address(host)
    if ip is not None:
        return str(ip) in names
    normalized_host = host.lower().rstrip(".")
    wildcard = f"*.{normalized_host.partition('.')[2]}"
    return any(name.lower() in (normalized_host, wildcard) for name in names)


def _certificate_path(files: Tls) -> str:
    if files.cert is None:
        raise CertificateError("a node with TLS needs a certificate and its key")
    return os.fspath(files.cert)


def _inspect_certificate(path: str, read: Callable[[Certificate], T], *, waits: bool = False) -> T:
    """Applies ``read`` to the first certificate in the file ``path``, and returns the result. With ``waits``,
    the file may be a pipe, and the call waits for its content."""
    try:
        return read(Certificate(next(iter(read_certificates(path, waits=waits)), b"")))
    except CertificateError:
        raise
    except ValueError as error:
        raise CertificateError(f"{path} cannot be decoded: {error}") from error

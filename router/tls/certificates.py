"""Loads TLS certificates from files, reloads them when the files change, and explains what is wrong with
them."""

from __future__ import annotations

import os
import ssl
import stat
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Final

from quorate.primitives.public import publish
from quorate.router.small_files import NotText, read_small
from quorate.router.tls.pem import diagnose_certificate, diagnose_key, parse_certificates
from quorate.router.tls.revoked import Revoked, find_broken_chain, read_revoked
from quorate.router.tls.x509 import Certificate, Origin

ENVIRONMENT: Final = {"ca": "QUORATE_TLS_CA", "cert": "QUORATE_TLS_CERT", "key": "QUORATE_TLS_KEY"}
"""The environment variables that give the default paths of a client's TLS files."""
_TLS_1_2_CIPHERS: Final = "ECDHE+AESGCM:ECDHE+CHACHA20"
"""The ciphers with forward secrecy and authenticated encryption, as HTTP/2 demands."""

Stamp = tuple[tuple[int, int, int], ...]
"""A fingerprint that shows when the TLS files change: the inode, modification time and size of each file. A
missing file has zeros. For a pipe or a device, only the inode is used, because reading it changes its
modification time."""


class CertificateError(ValueError):
    """A certificate or key cannot be used. The message names the file and the remedy."""


@dataclass(frozen=True, slots=True)
class Tls:
    """The files of a TLS connection, in PEM format. They are read again when they change."""

    ca: str | os.PathLike[str] | None = None
    """Certificates of the authorities that sign the other end's certificate. Default: those that the system
    trusts."""
    cert: str | os.PathLike[str] | None = None
    """The certificate that identifies this end, followed by any intermediate certificates. Nodes require it,
    unless they admit clients by their tokens alone."""
    key: str | os.PathLike[str] | None = None
    """The private key of ``cert``. Default: the key is in the ``cert`` file."""


def with_environment(files: Tls) -> Tls:
    """Returns ``files`` with the missing paths filled in from environment variables. Raises CertificateError
    if the CA's path is empty, since that would silently trust all the system's authorities."""
    if files.ca == "":
        raise CertificateError(
            "the name of the CA's file is empty: name it, or leave it out to trust the system's authorities"
        )
    cert, key = files.cert, files.key
    # Take both or neither from the environment: another certificate's key would not match.
    if cert is None and key is None:
        cert = os.environ.get(ENVIRONMENT["cert"]) or None
        key = os.environ.get(ENVIRONMENT["key"]) or None
    return Tls(files.ca or os.environ.get(ENVIRONMENT["ca"]) or None, cert, key)


class Credentials:
    """The SSL contexts and revocation lists of one end of a TLS connection, loaded from certificate files."""

    def __init__(
        self,
        files: Tls,
        *,
        allows_plaintext: bool = False,
        accepts_tokens: bool = False,
        protocols: Sequence[str] = (),
        check: Callable[[Tls], None] | None = None,
        etcd_accepts_tls_1_2: bool = False,
        is_of_node: bool = False,
    ) -> None:
        """Loads ``files``, and raises :class:`CertificateError` if they are unusable. ``check`` is a further
        test of the files, and may raise that error too. If ``allows_plaintext`` is true, this end connects
        without TLS to a node that does not use TLS yet. If ``accepts_tokens`` is true, the context
        ``accepting_clients`` admits programs without a certificate. ``protocols`` are the ALPN names of the
        protocols that such programs may choose. If ``etcd_accepts_tls_1_2`` is true, the context
        ``accepting_etcd`` accepts TLS 1.2; all other contexts need TLS 1.3. If ``is_of_node`` is true, each
        host that this end dials must present a node's certificate. Clients accept any server certificate,
        since a load balancer may terminate their TLS."""
        self.is_of_node: Final = is_of_node
        self._check: Final = check
        self.files: Final = files
        self.allows_plaintext: Final = allows_plaintext
        self._accepts_tokens: Final = accepts_tokens
        self._protocols: Final = tuple(protocols)
        self._etcd_accepts_tls_1_2: Final = etcd_accepts_tls_1_2
        self._stamp: Stamp = _read_stamp(files)
        """The inodes, modification times and sizes of the files that are in use."""
        self._failed_state: tuple[Stamp, bool] | None = None
        """The stamp (inodes, times and sizes) of the files that last failed to load, paired with whether they
        could be opened. The flag is needed because ``chmod`` does not change the stamp."""
        self.fault = ""
        """Why the current files on disk cannot be used. It is set when :meth:`refresh` raises that error, and
        empty otherwise."""
        self.node_name = ""
        """The name in this end's own certificate, if this end is a node."""
        self.revoked: Revoked = frozenset()
        self._intermediates: Final[dict[tuple[bytes, bytes], frozenset[Origin]]] = {}
        """The intermediate CAs seen in TLS 1.2 handshakes, by the issuer's name and key id. A resumed TLS 1.2
        session no longer has its certificate chain."""
        self.dialling, self.accepting, self.accepting_clients, self.accepting_etcd = self._load()
        """The SSL contexts for, in order: outgoing connections to nodes, incoming connections to this node,
        incoming clients that may present a token instead of a certificate, and incoming etcd clients."""

    def refresh(self) -> bool:
        """Reloads the files if they have changed, and returns whether new certificates are now in use. If the
        new files are unusable, the previous certificates stay in use. The first call that finds unusable
        files does not raise, because they may still be being written. The second call that finds the same
        files raises :class:`CertificateError`. Later calls do not raise again."""
        stamp = _read_stamp(self.files)
        if stamp == self._stamp:
            self._failed_state, self.fault = None, ""
            return False
        file_state = stamp, _can_be_opened(self.files)
        if file_state == self._failed_state and self.fault:
            return False
        self.fault = ""
        try:
            # Apply the new revocation lists even if the other files turn out to be unusable.
            self.revoked = self.revoked | _load_revoked(self.files, waits=False)
            for path in (self.files.cert, self.files.key):
                if path is not None:
                    # Reject pipes and devices here: OpenSSL would block on a pipe, and read a device forever.
                    read_file(os.fspath(path))
            contexts = self._load()
        except CertificateError as error:
            if file_state == self._failed_state:
                self.fault = str(error)
                raise
            self._failed_state = file_state
            return False
        self._stamp, self._failed_state = stamp, None
        self.dialling, self.accepting, self.accepting_clients, self.accepting_etcd = contexts
        return True

    def _load(self) -> tuple[ssl.SSLContext, ssl.SSLContext, ssl.SSLContext, ssl.SSLContext]:
        dialling, accepting = (
            _new_context(self.files, is_server=False),
            _new_context(self.files, is_server=True),
        )
        for_clients = (
            self._new_client_facing_context() if self._accepts_tokens or self._protocols else accepting
        )
        for_etcd = for_clients
        if self._etcd_accepts_tls_1_2:
            for_etcd = self._new_client_facing_context()
            for_etcd.minimum_version = ssl.TLSVersion.TLSv1_2
            for_etcd.set_ciphers(_TLS_1_2_CIPHERS)
            for_etcd.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_TICKET
        if self._check is not None:
            self._check(self.files)
        revoked = _load_revoked(self.files, waits=True)
        if revoked:
            _require_whole_chains(os.fspath(self.files.ca or ""), dialling, revoked)
        if self.is_of_node and self.files.cert is not None and os.path.isfile(self.files.cert):
            self.node_name = _read_name(os.fspath(self.files.cert))
        self.revoked = revoked
        return dialling, accepting, for_clients, for_etcd

    def _new_client_facing_context(self) -> ssl.SSLContext:
        context = _new_context(self.files, is_server=True)
        if self._accepts_tokens:
            # A certificate that the client does present is still verified.
            context.verify_mode = ssl.CERT_OPTIONAL
        if self._protocols:
            context.set_alpn_protocols(self._protocols)
        return context

    def read_peer_certificate(self, tls: Any) -> Certificate | None:
        """Returns the other end's certificate after the handshake of the ``ssl.SSLObject`` ``tls``; None if
        it presented none. Raises ValueError, with the remedy, if the certificate is unreadable or has
        expired."""
        encoded = tls.getpeercert(binary_form=True)
        if not encoded:
            return None
        try:
            certificate = self._with_intermediates(Certificate(encoded), tls)
            # OpenSSL checks no date when it resumes a session of TLS 1.2.
            has_expired = tls.session_reused and certificate.expires() < datetime.now(UTC)
        except ValueError as error:
            text = f"its certificate cannot be read ({error}); create one with `quorate cert`"
            raise ValueError(text) from error
        if has_expired:
            raise ValueError(_explain_verification(_EXPIRED, "", None))
        return certificate

    def _with_intermediates(self, certificate: Certificate, tls: Any) -> Certificate:
        issuer = certificate.issuer, certificate.issuer_key_id
        known_intermediates = self._intermediates.get(issuer, frozenset())
        if tls.session_reused:
            certificate.intermediates = known_intermediates
        else:
            certificate.intermediates = _intermediates_of(certificate, tls)
            if tls.version() == "TLSv1.2":
                self._intermediates[issuer] = known_intermediates | certificate.intermediates
        return certificate

    def is_revoked(self, certificate: Certificate) -> bool:
        """Whether a certificate that TLS has accepted, or any intermediate CA in its chain, is revoked."""
        return certificate.origin() in self.revoked or not self.revoked.isdisjoint(certificate.intermediates)


def _intermediates_of(certificate: Certificate, tls: Any) -> frozenset[Origin]:
    """Returns the intermediate CAs in the chain of the other end's certificate. Raises ValueError."""
    chain = [certificate, *_parse_authorities(tls.get_verified_chain()[1:])]
    origins = {one.origin() for one in chain[1:-1]}
    if chain[-1].is_issued_by(chain[-1]):
        return frozenset(origins)
    # OpenSSL ends the chain at the first certificate that is in the CA file. That certificate's issuers may
    # be revoked, too.
    trusted = _parse_authorities(tls.context.get_ca_certs(binary_form=True))
    pending = [chain[-1]]
    while pending:
        certificate = pending.pop()
        if not certificate.is_issued_by(certificate):
            origins.add(certificate.origin())
            pending.extend([one for one in trusted if certificate.is_issued_by(one)])
            trusted = [one for one in trusted if one not in pending]
    return frozenset(origins)


def _parse_authorities(certificates: list[bytes]) -> list[Certificate]:
    try:
        return [Certificate(encoded) for encoded in certificates]
    except ValueError as error:
        raise ValueError(f"the fault is in a CA of its chain or of the CA's file: {error}") from error


def _read_stamp(files: Tls) -> Stamp:
    stamps = []
    for path in (files.ca, files.cert, files.key):
        try:
            status = None if path is None else os.stat(path)
        except OSError:
            status = None
        if status is None:
            stamps.append((0, 0, 0))
        elif stat.S_ISREG(status.st_mode):
            stamps.append((status.st_ino, status.st_mtime_ns, status.st_size))
        else:
            stamps.append((status.st_ino, 0, 0))
    return tuple(stamps)


def _can_be_opened(files: Tls) -> bool:
    try:
        for path in (files.ca, files.cert, files.key):
            if path is not None and os.path.isfile(path):
                os.close(os.open(path, os.O_RDONLY))
    except OSError:
        return False
    return True


def _new_context(files: Tls, *, is_server: bool) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if is_server else ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.verify_mode = ssl.CERT_REQUIRED
    if is_server:
        context.num_tickets = 0  # Connections last long, so resuming one would save nothing.
    if files.ca is None:
        context.load_default_certs(ssl.Purpose.CLIENT_AUTH if is_server else ssl.Purpose.SERVER_AUTH)
    else:
        _load_authorities(context, os.fspath(files.ca))
        # Trust an intermediate CA without its root. Trusting the root would admit every certificate that its
        # other CAs sign.
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if files.cert is not None:
        _load_cert_and_key(
            context, os.fspath(files.cert), None if files.key is None else os.fspath(files.key)
        )
    elif files.key is not None:
        raise CertificateError(f"the key {os.fspath(files.key)} needs its certificate as well")
    return context


def _load_authorities(context: ssl.SSLContext, path: str) -> None:
    certificates = read_certificates(path, waits=True)
    if not certificates:
        raise CertificateError(f"{path} has no certificate in PEM format; name the file of the CA, ca.crt")
    try:
        context.load_verify_locations(cadata=b"".join(certificates))
    except ssl.SSLError as error:
        raise CertificateError(f"{path} is damaged ({reason_of(error)}); copy the CA's file again") from error


def _load_revoked(files: Tls, *, waits: bool) -> Revoked:
    if files.ca is None:
        return frozenset()
    path = os.fspath(files.ca)
    content = read_file(path, waits=waits)
    try:
        return read_revoked(content)
    except ValueError as error:
        raise CertificateError(f"{path} cannot be used: {error}; copy the CA's file again") from error


def _require_whole_chains(path: str, context: ssl.SSLContext, revoked: Revoked) -> None:
    try:
        authorities = [Certificate(encoded) for encoded in context.get_ca_certs(binary_form=True)]
        orphan = find_broken_chain(authorities, revoked)
    except ValueError as error:
        raise CertificateError(f"{path} cannot be used: {error}; copy the CA's file again") from error
    if orphan is not None:
        raise CertificateError(
            f"{path} lacks the issuer of the CA {orphan.name!r}, so its list of revoked certificates may not "
            "reach that CA; add the rest of that CA's chain"
        )


def _read_name(path: str) -> str:
    certificates = read_certificates(path)
    try:
        return Certificate(certificates[0] if certificates else b"").name
    except ValueError as error:
        raise CertificateError(f"{path} cannot be decoded: {error}") from error


def _load_cert_and_key(context: ssl.SSLContext, cert: str, key: str | None) -> None:
    try:
        # Without a password argument, OpenSSL would prompt at the terminal.
        context.load_cert_chain(cert, key, password="")
    except OSError as error:
        key_path = cert if key is None else key
        fault = diagnose_certificate(cert, read_file(cert, waits=True))
        fault = fault or diagnose_key(key_path, read_file(key_path, waits=True))
        if fault is None and reason_of(error) == "KEY_VALUES_MISMATCH":
            fault = (
                f"the key {key_path} does not fit the certificate {cert}; use two that were created together"
            )
        raise CertificateError(
            fault or f"{cert} or {key_path} is damaged ({reason_of(error)}); copy them again"
        ) from error


def read_certificates(path: str, *, waits: bool = False) -> list[bytes]:
    """The certificates in a file, in DER format. Raises :class:`CertificateError`. With ``waits``, the file
    may be a pipe."""
    try:
        return parse_certificates(read_file(path, waits=waits))
    except CertificateError:
        raise
    except NotText as fault:
        raise CertificateError(f"{path}, {fault}") from fault
    except ValueError as error:
        raise CertificateError(f"{path} is damaged: {error}; copy it again") from error


def read_file(path: str, *, waits: bool = False) -> bytes:
    """The content of a file. Raises :class:`CertificateError`. With ``waits``, the file may be a pipe."""
    try:
        return read_small(path, waits=waits)
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        remedy = "; let the user of this process read it" if type(error) is PermissionError else ""
        raise CertificateError(f"cannot read {path}: {reason}{remedy}") from error


def reason_of(error: OSError) -> str:
    """OpenSSL's name for an error."""
    # Some errors have None here, although Python's type stubs declare a string.
    reason = getattr(error, "reason", None)
    return reason if isinstance(reason, str) else (error.strerror or str(error)).partition(" (_ssl.c")[0]


# --- Failed handshakes ------------------------------------------------------------------------------------

_ALERTS: Final = {
    "CERTIFICATE_REQUIRED": (
        "it requires a client certificate; name one with its key (tls-cert, tls-key), or start it with "
        "--allow-token-only to use a token"
    ),
    "UNKNOWN_CA": "it does not trust the CA of this certificate; both ends need the same CA (tls-ca)",
    "CERTIFICATE_EXPIRED": "this certificate has expired; create a new one with `quorate cert`",
    "CERTIFICATE_UNKNOWN": "it does not accept this certificate; check its dates, its hosts and its CA",
    "UNSUPPORTED_CERTIFICATE": "this certificate has another purpose; create one with `quorate cert`",
    "BAD_CERTIFICATE": "it does not accept this certificate; check its dates, its hosts and its CA",
    "PROTOCOL_VERSION": "it does not speak TLS 1.3; upgrade it",
}
"""The error message for each TLS alert that the other end may send, by the alert's name without its
prefix."""
REVOKED: Final = "the certificate was revoked; create a new one with `quorate cert`"
NODE_REVOKED: Final = "the node's certificate was revoked; give it a new one from `quorate cert node`"
"""The error message for a dialling end that finds that the node's certificate is revoked. If the dialling
end's own certificate is revoked, it gets :data:`REVOKED` instead."""
_EXPIRED: Final = 10
_NOT_YET_VALID: Final = 9
_UNKNOWN_ISSUERS: Final = (2, 18, 19, 20, 21)
_WRONG_NAMES: Final = (62, 64)
_WRONG_PURPOSE: Final = 26


def explain_tls_error(error: ssl.SSLError, host: str | None, *, has_ca: bool = True) -> str:
    """Describes a TLS failure, with the remedy. ``host`` is the host that was dialled, or None for an
    incoming connection. ``has_ca`` says whether the user has specified a CA file."""
    if isinstance(error, ssl.SSLCertVerificationError):
        code = getattr(error, "verify_code", None)
        if code in _UNKNOWN_ISSUERS and not has_ca:
            return "this system does not trust the CA of its certificate; name the cluster's (tls-ca)"
        return _explain_verification(code, getattr(error, "verify_message", None) or reason_of(error), host)
    reason = reason_of(error)
    if reason == "PEER_DID_NOT_RETURN_A_CERTIFICATE":
        return "it has sent no client certificate"
    for alert, text in _ALERTS.items():
        if reason.endswith(f"ALERT_{alert}"):
            return text
    return f"the TLS connection failed: {reason.lower().replace('_', ' ')}"


def _explain_verification(code: object, message: object, host: str | None) -> str:
    if code == _EXPIRED:
        return "its certificate has expired; create a new one with `quorate cert`"
    if code == _NOT_YET_VALID:
        return "its certificate is not valid yet; compare the clocks of the two hosts"
    if code in _UNKNOWN_ISSUERS:
        return "its certificate is not signed by the given CA (tls-ca)"
    if code in _WRONG_NAMES:
        return f"its certificate does not name {host}; add it: `quorate cert node NAME --host {host}`"
    if code == _WRONG_PURPOSE:
        expected_owner = "client's" if host is None else "node's"
        return f"its certificate is not a {expected_owner}; create one with `quorate cert`"
    return f"its certificate is not valid: {message}"


publish(Tls)

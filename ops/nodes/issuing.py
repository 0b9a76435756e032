"""Creates a cluster's CA, and the certificates that the CA signs for nodes and clients."""

from __future__ import annotations

import fcntl
import os
import re
import ssl
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from quorate.ops.cli.exits import Failure, UsageError, notice, trying_to
from quorate.ops.nodes.hosts import parse_host
from quorate.router.addresses import parse_ip_address
from quorate.router.tls.pem import parse_certificates
from quorate.router.tls.revoked import read_revoked, remove_crls
from quorate.shards.storage.store.atomic_files import write_atomically

CA: Final = "ca"
"""The base name of the CA's certificate and key files."""
CERTIFICATES_ONLY: Final = "ca-certificates-only.pem"
"""The name of a file that has the CA's certificates without the revocation lists. etcd's Go client needs it,
because that client refuses a file with revocation lists. No node or client certificate can have this name."""
LOCAL_HOSTS: Final = ("localhost", "127.0.0.1", "::1")
"""Host names that every node's certificate includes, for commands on the node's own host."""
_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.@-]{0,62}")
_BACKDATE_BY: Final = timedelta(hours=1)
"""Certificates are valid from this long before their creation, since other hosts' clocks may be behind."""


@dataclass(frozen=True, slots=True)
class IssuedCertificate:
    """A new certificate."""

    certificate: Path
    key: Path
    names: tuple[str, ...]
    """The host names and addresses that the certificate is valid for."""
    expires: datetime


def create_ca(directory: Path, days: int, *, force: bool = False) -> IssuedCertificate:
    """Creates a CA in ``directory``. Raises Failure."""
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC).replace(microsecond=0)
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "Quorate CA")])
    builder = (
        _builder(key.public_key(), name, name, now, now + timedelta(days=days))
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_key_usage(signs_certificates=True), critical=True)
    )
    with trying_to(f"write to {directory}"):
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    with _lock_directory(directory):
        issued = _write(directory, CA, key, builder.sign(key, hashes.SHA256()), (), force=force)
        _write_certificates_only(directory, issued.certificate.read_bytes())
    return issued


def create_node(
    directory: Path, name: str, hosts: tuple[str, ...], days: int, *, force: bool = False
) -> IssuedCertificate:
    """Creates the certificate of a node that others reach at ``hosts``. Raises Failure."""
    names = tuple(dict.fromkeys((*(parse_host(host, wildcard=True) for host in hosts), *LOCAL_HOSTS)))
    return _issue(directory, name, names, days, force=force)


def create_client(
    directory: Path, name: str, days: int, *, force: bool = False, user: str = ""
) -> IssuedCertificate:
    """Creates the certificate of a client. It logs in as ``user``, or else as ``name``. Raises Failure."""
    return _issue(directory, name, (), days, force=force, user=user)


def revoke(directory: Path, name: str) -> int:
    """Adds a certificate to the revocation list in the CA's file. Returns the number of certificates on that
    list. Raises Failure."""
    if name == CA:
        raise UsageError("the CA cannot revoke itself: create another one, and change to it")
    with _lock_directory(directory):
        return _revoke(directory, name)


@contextmanager
def _lock_directory(directory: Path) -> Iterator[None]:
    """Holds an exclusive lock on a CA's directory. Without the lock, concurrent commands could overwrite each
    other's revocations, or leave a key and a certificate that do not match."""
    with ExitStack() as stack:
        with trying_to(f"lock {directory}"):
            try:
                folder = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
            except FileNotFoundError:
                raise _no_ca_error(_paths(directory, CA)[0]) from None
            stack.callback(os.close, folder)
            fcntl.flock(folder, fcntl.LOCK_EX)
        yield


def _no_ca_error(path: Path) -> Failure:
    return Failure(f"there is no {path}; create a CA first: quorate cert ca --dir {path.parent}")


def _revoke(directory: Path, name: str) -> int:
    authority, key = _load_ca(directory)
    path, (ca_path, _) = directory / f"{name}.crt", _paths(directory, CA)
    try:
        certificate = x509.load_pem_x509_certificate(path.read_bytes())
        content = ca_path.read_bytes()
        parse_certificates(content)  # Refuse a file that nodes cannot read before it is changed.
        read_revoked(content)  # Raises if the list is damaged, so that no revocation is lost.
        content, numbers = remove_crls(content, authority)
    except OSError as error:
        raise Failure(f"cannot read {path}: {(error.strerror or str(error)).lower()}") from None
    except ValueError as error:
        raise Failure(f"{path} or {ca_path} cannot be used: {error}") from None
    try:
        certificate.verify_directly_issued_by(authority)
    except InvalidSignature, TypeError, ValueError:
        raise Failure(f"{path} was not signed by the CA in {directory}") from None
    now = datetime.now(UTC).replace(microsecond=0)
    numbers.add(certificate.serial_number)
    builder = (
        x509.CertificateRevocationListBuilder()
        .issuer_name(authority.subject)
        .last_update(now - _BACKDATE_BY)
        .next_update(max(authority.not_valid_after_utc, now + _BACKDATE_BY))
        # Other tools need these extensions to distinguish the lists of two CAs that have the same name (RFC
        # 5280, section 5.2).
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(key.public_key()), critical=False)
        .add_extension(x509.CRLNumber(len(numbers)), critical=False)
    )
    for number in sorted(numbers):
        revoked_entry = x509.RevokedCertificateBuilder().serial_number(number).revocation_date(now).build()
        builder = builder.add_revoked_certificate(revoked_entry)
    content += builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    with trying_to(f"write to {directory}"):
        write_atomically(ca_path, content, 0o644)
    _write_certificates_only(directory, content)
    return len(numbers)


def _issue(
    directory: Path, name: str, hosts: tuple[str, ...], days: int, *, force: bool, user: str = ""
) -> IssuedCertificate:
    """Issues a node certificate if ``hosts`` is not empty, and otherwise a client certificate."""
    if not _NAME.fullmatch(name) or name == CA:
        raise UsageError(
            f"{name!r} cannot name a certificate: use up to 63 letters, digits, '_', '.', '@' and '-', "
            f"but not {CA!r}"
        )
    with _lock_directory(directory):
        return _sign(directory, name, hosts, days, force=force, user=user or name)


def _sign(
    directory: Path, name: str, hosts: tuple[str, ...], days: int, *, force: bool, user: str
) -> IssuedCertificate:
    ca_certificate, ca_key = _load_ca(directory)
    now, ca_expiry = datetime.now(UTC).replace(microsecond=0), ca_certificate.not_valid_after_utc
    if ca_expiry <= now:
        raise Failure(
            f"the CA in {directory} has expired on {ca_expiry:%Y-%m-%d}, so no node "
            "or client would accept the certificate; create another one: quorate cert ca --dir NEW"
        )
    end = min(now + timedelta(days=days), ca_expiry)
    if end < now + timedelta(days=days - 1):
        notice(f"{name}.crt ends with its CA, on {ca_expiry:%Y-%m-%d}")
    key = ec.generate_private_key(ec.SECP256R1())
    purposes = [ExtendedKeyUsageOID.CLIENT_AUTH, *([ExtendedKeyUsageOID.SERVER_AUTH] if hosts else [])]
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, user)])
    authority = x509.AuthorityKeyIdentifier.from_issuer_public_key(ca_key.public_key())
    builder = (
        _builder(key.public_key(), subject, ca_certificate.subject, now, end)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_key_usage(signs_certificates=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
        .add_extension(authority, critical=False)
    )
    if hosts:
        names = x509.SubjectAlternativeName([_general_name(host) for host in hosts])
        builder = builder.add_extension(names, critical=False)
    return _write(directory, name, key, builder.sign(ca_key, hashes.SHA256()), hosts, force=force)


def _builder(
    key: ec.EllipticCurvePublicKey, subject: x509.Name, issuer: x509.Name, now: datetime, end: datetime
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - _BACKDATE_BY)
        .not_valid_after(end)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def _key_usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _general_name(host: str) -> x509.GeneralName:
    number = parse_ip_address(host)
    return x509.DNSName(host) if number is None else x509.IPAddress(number)


def _load_ca(directory: Path) -> tuple[x509.Certificate, ec.EllipticCurvePrivateKey]:
    contents = []
    for path in _paths(directory, CA):
        try:
            contents.append(path.read_bytes())
        except FileNotFoundError:
            raise _no_ca_error(path) from None
        except OSError as error:
            raise Failure(f"cannot read {path}: {(error.strerror or str(error)).lower()}") from None
    try:
        certificates = x509.load_pem_x509_certificates(contents[0])
        key = serialization.load_pem_private_key(contents[1], password=None)
    except (TypeError, ValueError) as error:  # TypeError: the key has a password.
        raise Failure(f"the CA in {directory} cannot be used: {error}") from None
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise Failure(f"the CA in {directory} was created by another tool; sign certificates with that")
    for certificate in certificates:  # During a CA rotation, the file has two certificates.
        if certificate.public_key() == key.public_key():
            return certificate, key
    raise Failure(f"ca.key in {directory} belongs to no certificate in ca.crt; copy both files of the CA")


def _paths(directory: Path, name: str) -> tuple[Path, Path]:
    return directory / f"{name}.crt", directory / f"{name}.key"


def _write(
    directory: Path,
    name: str,
    key: ec.EllipticCurvePrivateKey,
    certificate: x509.Certificate,
    hosts: tuple[str, ...],
    *,
    force: bool,
) -> IssuedCertificate:
    """Writes a certificate and its key. Replaces existing files only with ``force``."""
    encoded = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    certificate_path, key_path = _paths(directory, name)
    for path in (certificate_path, key_path):
        if path.exists() and not force:
            raise Failure(f"{path} exists already; --force replaces it, or choose another --dir")
    with trying_to(f"write to {directory}"):
        write_atomically(key_path, encoded, 0o600, overwrites=force)
        write_atomically(
            certificate_path, certificate.public_bytes(serialization.Encoding.PEM), 0o644, overwrites=force
        )
    return IssuedCertificate(certificate_path, key_path, hosts, certificate.not_valid_after_utc)


def _write_certificates_only(directory: Path, content: bytes) -> None:
    """Copies the certificates in ``content``, which is the CA's file, to a separate file. The revocation
    lists are left out."""
    certificates = "".join(ssl.DER_cert_to_PEM_cert(one) for one in parse_certificates(content))
    with trying_to(f"write to {directory}"):
        write_atomically(directory / CERTIFICATES_ONLY, certificates.encode(), 0o644)

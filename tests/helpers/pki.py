"""Certificates as a company's CAs make them: with intermediate CAs, key ids and small serial numbers."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from quorate import Tls

SERVER, CLIENT = x509.ExtendedKeyUsageOID.SERVER_AUTH, x509.ExtendedKeyUsageOID.CLIENT_AUTH


class Signed:
    """A certificate with its key. Without a ``usage`` it is a CA's, and without ``by`` a root's."""

    def __init__(
        self,
        name: str,
        by: Signed | None = None,
        usage: Sequence[x509.ObjectIdentifier] = (),
        *,
        serial: int = 1,
        days: int = 99,
        names_key: bool = True,
        cas_below: int | None = None,
    ) -> None:
        self.key, self.serial = ec.generate_private_key(ec.SECP256R1()), serial
        self.subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
        signer, now, public = by or self, datetime.now(UTC), self.key.public_key()
        dates = now - timedelta(days=2), now + timedelta(days=days)
        made = x509.CertificateBuilder(signer.subject, self.subject, public, serial, *dates)
        made = made.add_extension(x509.BasicConstraints(not usage, cas_below), critical=True)
        more: list[x509.ExtensionType] = []
        if names_key:
            more.append(x509.SubjectKeyIdentifier.from_public_key(public))
            more.append(x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.key.public_key()))
        if usage:
            more.append(x509.ExtendedKeyUsage(usage))
            more.append(x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))]))
        for extension in more:
            made = made.add_extension(extension, critical=False)
        self.pem = made.sign(signer.key, hashes.SHA256()).public_bytes(Encoding.PEM)
        self.chain: bytes = b"" if by is None else self.pem + by.chain

    def revoking(self, other: Signed) -> bytes:
        """This CA's list with one certificate."""
        now = datetime.now(UTC)
        made = x509.CertificateRevocationListBuilder(self.subject, now, now + timedelta(days=1))
        made = made.add_revoked_certificate(x509.RevokedCertificateBuilder(other.serial, now).build())
        return made.sign(self.key, hashes.SHA256()).public_bytes(Encoding.PEM)

    def save(self, path: Path, trusted: bytes) -> Tls:
        """Writes the files of an end that shows this certificate, and has ``trusted`` in its CA's file."""
        ca, cert, key = (path.with_suffix(suffix) for suffix in (".ca", ".crt", ".key"))
        secret = self.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        for file, content in ((ca, trusted), (cert, self.chain), (key, secret)):
            path.with_suffix(".new").write_bytes(content)
            path.with_suffix(".new").replace(file)
        return Tls(ca, cert, key)

"""Certificates that a CA has signed and OpenSSL accepts, although other libraries cannot read them."""

from __future__ import annotations

import ssl
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

import quorate

_ECDSA_SHA256: Final = bytes.fromhex("300a06082a8648ce3d040302")


def der(tag: int, *parts: bytes) -> bytes:
    """An element in DER format."""
    content = b"".join(parts)
    size = len(content)
    if size < 0x80:
        return bytes((tag, size)) + content
    length = size.to_bytes((size.bit_length() + 7) // 8, "big")
    return bytes((tag, 0x80 + len(length))) + length + content


def common_name(text: bytes, tag: int = 0x0C) -> bytes:
    """A name with a text of this type, UTF-8 unless given."""
    return der(0x30, der(0x31, der(0x30, der(6, b"\x55\x04\x03"), der(tag, text))))


def extension(id: str, value: bytes, critical: bytes = b"") -> bytes:
    """An extension, whose id is in hexadecimal digits."""
    return der(0x30, der(6, bytes.fromhex(id)), critical, der(4, value))


_CLIENTS: Final = extension("551d25", der(0x30, der(6, bytes.fromhex("2b06010505070302"))))
_NAMES: Final = "551d11"
ALICE: Final = common_name(b"alice")
ODD: Final[Mapping[str, tuple[bytes, bytes]]] = {
    "e-mail name in Latin-1": (ALICE, extension(_NAMES, der(0x30, der(0x81, b"zo\xeb@shop.test")))),
    "ediPartyName": (ALICE, extension(_NAMES, der(0x30, der(0xA5, der(0xA1, der(0x0C, b"party")))))),
    "critical=FALSE written out": (ALICE, extension("551d0e", der(4, b"12345678"), der(1, b"\0"))),
    "malformed policies": (ALICE, extension("551d20", b"\x30\x03\x02\x01")),
    "common name in UTF-16": (common_name("alice".encode("utf-16-be"), 0x1E), b""),
    "two common names": (der(0x30, common_name(b"Users")[2:], ALICE[2:]), b""),
}
"""By what is odd: the name and an extension of a client's certificate. All belong to alice."""
REFUSED: Final[Mapping[str, str]] = {
    "e-mail name in Latin-1": "one of its extensions is malformed or unsupported",
    "ediPartyName": "one of its extensions is malformed or unsupported: .*EDIPartyName",
    "critical=FALSE written out": "it is no certificate in strict DER format",
    "malformed policies": "one of its extensions is malformed or unsupported",
}
"""Those of ``ODD`` that Quorate refuses, each with a pattern of the cause that it gives."""
UNREADABLE: Final = common_name(b"\0alice", 0x03)
"""A name that is no text."""


def sign_without_usage(directory: Path) -> quorate.Tls:
    """A client's certificate as openssl makes it: without an extended key usage. It names 127.0.0.1."""
    host = extension(_NAMES, der(0x30, der(0x87, bytes((127, 0, 0, 1)))))
    return sign(directory, "app", common_name(b"app"), host, usage=b"")


def sign(
    directory: Path, file: str, subject: bytes, more: bytes = b"", *, usage: bytes = _CLIENTS
) -> quorate.Tls:
    """Has the CA in ``directory`` sign a client's certificate, and returns the client's files."""
    authority = x509.load_pem_x509_certificate((directory / "ca.crt").read_bytes())
    signer = serialization.load_pem_private_key((directory / "ca.key").read_bytes(), None)
    assert isinstance(signer, ec.EllipticCurvePrivateKey)
    key = ec.generate_private_key(ec.SECP256R1())
    now = datetime.now(UTC)
    dates = [der(0x17, f"{now + timedelta(days=days):%y%m%d%H%M%SZ}".encode()) for days in (-1, 1)]
    public = key.public_key().public_bytes(
        serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
    )
    signed = der(
        0x30,
        der(0xA0, der(2, b"\x02")),
        der(2, b"\x07"),
        _ECDSA_SHA256,
        authority.subject.public_bytes(),
        der(0x30, *dates),
        subject,
        public,
        der(0xA3, der(0x30, usage, more)),
    )
    signature = signer.sign(signed, ec.ECDSA(hashes.SHA256()))
    certificate, secret = directory / f"{file}.crt", directory / f"{file}.key"
    encoded = der(0x30, signed, _ECDSA_SHA256, der(3, b"\0", signature))

    certificate.write_text(ssl.DER_cert_to_PEM_cert(encoded))
    secret.write_bytes(
        key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
    )
    return quorate.Tls(directory / "ca.crt", certificate, secret)

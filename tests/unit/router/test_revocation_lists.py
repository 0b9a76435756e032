"""A list of revoked certificates reaches all that they have signed, and never counts as a shorter one."""

import ssl
from contextlib import suppress
from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from quorate.ops.nodes.issuing import create_ca, create_client, create_node, revoke
from quorate.router.tls.certificates import REVOKED, Credentials, Tls
from quorate.router.tls.revoked import read_revoked
from quorate.router.tls.tlssession import TlsSession


def test_a_file_that_is_cut_off_inside_its_list_is_refused(tmp_path):
    create_ca(tmp_path, 1)
    create_client(tmp_path, "alice", 1)
    revoke(tmp_path, "alice")
    content = (tmp_path / "ca.crt").read_bytes().rstrip()
    assert len(read_revoked(content)) == 1
    for end in range(content.index(b"BEGIN X509 CRL") + 1, len(content)):
        with pytest.raises(ValueError, match="without an end"):
            read_revoked(content[:end])


def create_chain(folder, *names):
    """Writes a root ``ca`` and certificates, each signed by the one before. The last is a client's."""
    now, signer, chain = datetime.now(UTC), None, b""
    for name in ("ca", *names):
        key = ec.generate_private_key(ec.SECP256R1())
        subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
        issuer, signing = signer or (subject, key)
        made = x509.CertificateBuilder(
            issuer,
            subject,
            key.public_key(),
            x509.random_serial_number(),
            now - timedelta(days=1),
            now + timedelta(days=9),
        ).add_extension(x509.BasicConstraints(name != names[-1], None), critical=True)
        text = made.sign(signing, hashes.SHA256()).public_bytes(Encoding.PEM)
        (folder / f"{name}.crt").write_bytes(text + chain)
        secret = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        (folder / f"{name}.key").write_bytes(secret)
        signer, chain = (subject, key), text + chain if signer else b""


def shake_hands(credentials, context, session=None):
    """Returns the node's end and the client's."""
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    node = TlsSession(credentials, None, is_for_etcd=True)
    client = context.wrap_bio(incoming, outgoing, server_hostname="localhost", session=session)
    while not node.is_open:
        with suppress(ssl.SSLWantReadError):
            client.do_handshake()
        incoming.write(node.advance(outgoing.read()))
    client.do_handshake()
    return node, client


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_a_revoked_intermediate_ca_takes_all_certificates_below_it(tmp_path, version):
    create_chain(tmp_path, "upper", "lower", "alice")
    create_node(tmp_path, "n1", (), 1)
    files = Tls(tmp_path / "ca.crt", tmp_path / "n1.crt", tmp_path / "n1.key")
    credentials = Credentials(files, etcd_accepts_tls_1_2=True)
    context = ssl.create_default_context(cafile=files.ca)
    context.verify_flags, context.maximum_version = ssl.VERIFY_DEFAULT, version
    context.load_cert_chain(tmp_path / "alice.crt", tmp_path / "alice.key")
    before, _ = shake_hands(credentials, context)
    assert not before.objection
    revoke(tmp_path, "upper")
    assert credentials.refresh()
    after, client = shake_hands(credentials, context)
    resumed, again = shake_hands(credentials, context, client.session)
    assert again.session_reused == (version == ssl.TLSVersion.TLSv1_2)
    assert before.objection == after.objection == resumed.objection == REVOKED

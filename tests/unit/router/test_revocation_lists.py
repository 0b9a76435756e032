"""A list of revoked certificates reaches all that they have signed, and never counts as a shorter one."""

import re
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
from quorate.router.tls.x509 import Certificate
from tests.helpers.revocations import respelled_list


def test_a_file_that_is_cut_off_inside_its_list_is_refused(tmp_path):
    create_ca(tmp_path, 1)
    create_client(tmp_path, "alice", 1)
    revoke(tmp_path, "alice")
    content = (tmp_path / "ca.crt").read_bytes().rstrip()
    assert len(read_revoked(content)) == 1
    for end in range(content.index(b"BEGIN X509 CRL") + 1, len(content)):
        with pytest.raises(ValueError, match="without an end"):
            read_revoked(content[:end])


def is_listed(path, content):
    certificate = Certificate(ssl.PEM_cert_to_DER_cert(path.read_text()))
    return (certificate.issuer, certificate.serial) in read_revoked(content)


def test_a_list_from_another_tool_counts_or_is_refused(tmp_path):
    authority = create_ca(tmp_path, 1).certificate.read_bytes()
    alice, bob = (create_client(tmp_path, name, 1).certificate for name in ("alice", "bob"))
    listed = respelled_list(tmp_path, ["alice"])
    content = authority + listed.public_bytes(Encoding.PEM)
    assert is_listed(alice, content) and not is_listed(bob, content)
    with pytest.raises(ValueError, match="a part in DER format"):
        read_revoked(authority + listed.public_bytes(Encoding.DER))


def test_each_ca_keeps_its_own_list_while_a_file_has_two(tmp_path):
    old, new = tmp_path / "old", tmp_path / "new"
    authorities = [create_ca(folder, 1).certificate.read_bytes() for folder in (old, new)]
    content = b"".join(authorities)
    for folder, name in ((new, "bob"), (old, "alice")):
        (folder / "ca.crt").write_bytes(content)
        create_client(folder, name, 1)
        assert revoke(folder, name) == 1
        content = (folder / "ca.crt").read_bytes()
    of_new, of_old = re.findall(rb"(?s)-----BEGIN X509 CRL.*?END X509 CRL-----\n", content)
    assert is_listed(old / "alice.crt", authorities[0] + of_old)
    assert is_listed(new / "bob.crt", authorities[1] + of_new)
    signer = x509.load_pem_x509_crl(of_new).extensions.get_extension_for_class(x509.AuthorityKeyIdentifier)
    assert (
        signer.value.key_identifier == Certificate(ssl.PEM_cert_to_DER_cert(authorities[1].decode())).key_id()
    )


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


@pytest.mark.interpreted
def test_a_resumed_session_does_not_outlast_its_certificate(tmp_path, monkeypatch):
    class Later(datetime):
        @classmethod
        def now(cls, tz=None):
            return datetime.now(tz) + timedelta(days=10)

    create_chain(tmp_path, "alice")
    create_node(tmp_path, "n1", (), 1)
    files = Tls(tmp_path / "ca.crt", tmp_path / "n1.crt", tmp_path / "n1.key")
    credentials = Credentials(files, etcd_accepts_tls_1_2=True)
    context = ssl.create_default_context(cafile=files.ca)
    context.verify_flags, context.maximum_version = ssl.VERIFY_DEFAULT, ssl.TLSVersion.TLSv1_2
    context.load_cert_chain(tmp_path / "alice.crt", tmp_path / "alice.key")
    first, client = shake_hands(credentials, context)
    monkeypatch.setattr("quorate.router.tls.certificates.datetime", Later)
    resumed, again = shake_hands(credentials, context, client.session)
    assert again.session_reused and not first.objection
    assert "has expired" in resumed.objection

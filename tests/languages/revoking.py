"""A node with TLS, for clients whose CA file has a list of revoked certificates."""

import shutil
import ssl
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import parse_qsl

from cryptography import x509
from cryptography.hazmat.primitives import serialization as form

from quorate.ops.nodes.issuing import create_client, revoke
from tests.helpers.devprocess import Dev, free_port, quorate
from tests.helpers.pki import CLIENT, SERVER, Signed
from tests.helpers.revocations import respelled_list
from tests.helpers.waiting import wait_until

REVOKED = "the node's certificate was revoked"
NOT_TEXT = "neither UTF-8 nor UTF-16 with a byte order mark; save it as UTF-8"
REASONS = (REVOKED, "that its CA has not signed", REVOKED, "has a part in DER format", NOT_TEXT, NOT_TEXT)
"""Why clients refuse each URL but the first."""


@contextmanager
def revoking(folder):
    """Yields seven URLs with a key of SEC 1, and files as Windows saves them. The first revokes another
    certificate, the second also the node. The third is the first with a wrong signature under its list. The
    next two revoke the node in a list that spells its issuer otherwise, and in one in DER format. The last
    two are the first in Latin-1 and in UTF-32."""
    port = free_port(1)
    with Dev("--tls", "--grpc", str(port), groups=1) as dev:
        ready = dev.wait_for(r"ready: (\S+\?(\S+))")
        files, token = dict(parse_qsl(ready[2])), quorate("token", "create", "root", url=ready[1]).stdout
        shutil.copytree(Path(files["ca"]).parent, folder)
        issued = {one.stem for one in folder.glob("*.crt")} - {"ca"}
        key = form.load_pem_private_key(Path(files["key"]).read_bytes(), None)
        pem = key.private_bytes(form.Encoding.PEM, form.PrivateFormat.TraditionalOpenSSL, form.NoEncryption())
        (folder / "sec1").write_text(pem.decode(), "utf-8-sig")
        (folder / "token").write_text(token.strip() + "\r\n", "utf-16")
        create_client(folder, "stranger", 1)
        revoke(folder, "stranger")
        (folder / "earlier").write_text((folder / "ca.crt").read_text(), "utf-16")
        for encoding in ("latin-1", "utf-32"):
            (folder / encoding).write_text("Zoë\n" + (folder / "ca.crt").read_text(), encoding)
        ca, begin, rest = (folder / "ca.crt").read_text().partition("-----BEGIN X509 CRL")
        listed = x509.load_pem_x509_crl((begin + rest).encode()).public_bytes(form.Encoding.DER)
        forged = x509.load_der_x509_crl(listed[:-1] + bytes([listed[-1] ^ 1]))
        (folder / "forged").write_bytes(ca.encode() + forged.public_bytes(form.Encoding.PEM))
        for name in issued:
            revoke(folder, name)
        other = respelled_list(folder, issued)
        (folder / "respelled").write_bytes(ca.encode() + other.public_bytes(form.Encoding.PEM))
        (folder / "mixed").write_bytes(ca.encode() + other.public_bytes(form.Encoding.DER))
        options = f"cert={files['cert']}&key={folder}/sec1&token_file={folder}/token&ca={folder}"
        url = f"quorates+grpc://127.0.0.1:{port}?{options}"
        names = ("earlier", "ca.crt", "forged", "respelled", "mixed", "latin-1", "utf-32")
        yield [f"{url}/{name}" for name in names]


@contextmanager
def below_intermediates(folder):
    """Yields URLs for a node below two intermediate CAs, which it does not show. Each comes with the reason
    why clients refuse it, which is empty for the first."""
    root, port = Signed("root"), free_port(1)
    upper = Signed("upper", root, serial=2)
    lower, other_key = Signed("lower", upper, serial=1 << 63), Signed("lower", upper, serial=4)
    node = Signed("n1", lower, (SERVER, CLIENT))
    node.chain = node.pem
    rekeyed, sibling = Signed("upper", root, serial=5), Signed("sibling", upper, serial=6)
    cases = {
        "spared": (sibling.pem + lower.pem + sibling.revoking(node), ""),
        "revoked": (root.pem + upper.pem + lower.pem + root.revoking(upper), REVOKED),
        "rekeyed": (rekeyed.pem + lower.pem + rekeyed.revoking(lower), REVOKED),
        "counted": (other_key.pem + lower.pem + other_key.revoking(node), REVOKED),
        "broken": (root.pem + lower.pem + root.revoking(upper), "lacks the issuer of the CA"),
    }
    for name, (content, _) in cases.items():
        (folder / name).write_bytes(content)
    with Dev("--tls", "--grpc", str(port), groups=1) as dev:
        files = dict(parse_qsl(dev.wait_for(r"ready: .*\?(\S+)")[1]))
        ca = Path(files["ca"])
        node.save(ca.with_name("n1"), ca.read_bytes() + lower.pem).ca.replace(ca)
        wait_until(lambda: ssl.get_server_certificate(("127.0.0.1", port)) == node.pem.decode())
        url = f"quorates+grpc://127.0.0.1:{port}?cert={files['cert']}&key={files['key']}&ca={folder}"
        yield [(f"{url}/{name}", reason) for name, (_, reason) in cases.items()]
